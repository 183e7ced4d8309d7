//! Has every member read all its spool files: for `cluster verify` and `cluster skip-damaged`.

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use mainstay_core::{
    ids::NodeId,
    state::{data_groups::DataGroupId, spools::ChunkInfo},
};
use mainstay_proto::internal::v1::CheckSpoolFilesRequest;
use tonic::Status;

use crate::cluster::raft::{RaftHandle, shared::SharedRaft, wire};
use crate::runtime::{causes::WithCauses, tasks::blocking};

/// The default limit of all spools takes this long at 15 MB/s.
const CHECK_TIMEOUT: Duration = Duration::from_secs(280);

/// What one member found.
#[derive(Debug)]
pub struct ChunkCheck {
    pub node: NodeId,
    pub name: String,
    /// The chunks whose files are missing or damaged; it begins to repair them.
    pub lost: Result<Vec<ChunkInfo>, Status>,
}

impl RaftHandle {
    /// Each member checks the metadata log's files and those of its replicas.
    pub async fn check_chunks(&self) -> Vec<ChunkCheck> {
        let (members, state) = (self.shared.status().members, &self.shared.newest.latest());
        join_all(members.into_iter().map(|member| async move {
            let hosted = state.data_groups().iter().filter(|group| {
                let replica = group.replicas.on(member.node);
                replica.is_some_and(|replica| replica.id.is_some())
            });
            let groups = std::iter::once(self.shared.group).chain(hosted.map(|group| group.id.0));
            let checks: Vec<_> = groups
                .map(|group| self.check_group(member.node, group))
                .collect();
            let lost = try_join_all(checks).await.map(|lost| lost.concat());
            ChunkCheck {
                node: member.node,
                name: member.name,
                lost,
            }
        }))
        .await
    }

    /// The chunks that this node needs and has not been able to repair yet.
    pub(crate) fn lost_chunks(&self) -> Vec<ChunkInfo> {
        let mut lost = self.shared.chunks.unrepaired();
        for replica in self.shared.node.replicas() {
            lost.extend(replica.shared.chunks.unrepaired());
        }
        lost
    }

    pub(in crate::cluster::raft) async fn check_group(
        &self,
        node: NodeId,
        group: u32,
    ) -> Result<Vec<ChunkInfo>, Status> {
        if node != self.shared.me {
            return ask(&self.shared, node, group).await;
        }
        if group == self.shared.group {
            return check_own(&self.shared).await;
        }
        let replica = self
            .shared
            .node
            .replica(DataGroupId(group))
            .ok_or_else(|| {
                Status::unavailable(format!("its replica of data group {group} does not run"))
            })?;
        check_own(&replica.shared).await
    }
}

/// Leaves out the files that are only kept for an older snapshot.
pub(in crate::cluster::raft) async fn check_own(
    shared: &SharedRaft,
) -> Result<Vec<ChunkInfo>, Status> {
    let (store, newest) = (shared.chunks.clone(), shared.newest.clone());
    let checked = blocking(move || store.check_all().map(|_| store.lost_of(&newest.state()))).await;
    let checked = checked.map_err(|error| Status::unavailable(error.to_string()))?;
    let lost = checked.map_err(|error| Status::unavailable(WithCauses(&error).to_string()))?;
    Ok(lost.iter().map(|file| *file.info()).collect())
}

async fn ask(shared: &SharedRaft, node: NodeId, group: u32) -> Result<Vec<ChunkInfo>, Status> {
    let place = shared.places.of(node.0);
    let place = place.ok_or_else(|| Status::unavailable("its address is unknown"))?;
    let client = shared.channels.bulk_client(&place.endpoint());
    let mut client = client.map_err(|error| Status::unavailable(error.to_string()))?;
    let call = client.check_spool_files(CheckSpoolFilesRequest { group });
    let response = tokio::time::timeout(CHECK_TIMEOUT, call).await;
    let response = response.map_err(|_| Status::deadline_exceeded("no response in time"))?;
    wire::decode(&response?.into_inner().lost)
}
