//! Has every member read all its spool files: for `cluster verify` and `cluster skip-damaged`.

use std::time::Duration;

use futures_util::future::join_all;
use mainstay_core::{ids::NodeId, state::spools::ChunkInfo};
use mainstay_proto::internal::v1::CheckSpoolFilesRequest;
use tonic::{Code, Status};

use super::{RaftHandle, shared::SharedRaft, wire};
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
    pub async fn check_chunks(&self) -> Vec<ChunkCheck> {
        let members = self.shared.status().members.into_iter();
        join_all(members.map(|member| async move {
            let lost = match member.node == self.shared.me {
                true => check_own(&self.shared).await,
                false => match ask(&self.shared, member.node).await {
                    // The first call on an idle channel can meet the connection to a process that has since restarted.
                    Err(error) if error.code() != Code::DeadlineExceeded => {
                        ask(&self.shared, member.node).await
                    }
                    result => result,
                },
            };
            ChunkCheck {
                node: member.node,
                name: member.name,
                lost,
            }
        }))
        .await
    }

    /// The chunks that this node needs and has not been able to repair yet.
    pub fn lost_chunks(&self) -> Vec<ChunkInfo> {
        self.shared.chunks.unrepaired()
    }
}

pub(super) async fn check_own(shared: &SharedRaft) -> Result<Vec<ChunkInfo>, Status> {
    let store = shared.chunks.clone();
    let checked = blocking(move || store.check_all()).await;
    let checked = checked.map_err(|error| Status::unavailable(error.to_string()))?;
    checked.map_err(|error| Status::unavailable(WithCauses(&error).to_string()))
}

async fn ask(shared: &SharedRaft, node: NodeId) -> Result<Vec<ChunkInfo>, Status> {
    let place = shared.places.of(node.0);
    let place = place.ok_or_else(|| Status::unavailable("its address is unknown"))?;
    let client = shared.channels.bulk_client(&place.endpoint());
    let mut client = client.map_err(|error| Status::unavailable(error.to_string()))?;
    let call = client.check_spool_files(CheckSpoolFilesRequest { group: wire::GROUP });
    let response = tokio::time::timeout(CHECK_TIMEOUT, call).await;
    let response = response.map_err(|_| Status::deadline_exceeded("no response in time"))?;
    wire::decode(&response?.into_inner().lost)
}
