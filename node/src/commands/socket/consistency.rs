//! The node's side of `mainstay cluster verify`, and of a backup from a node that is out of service.

use std::sync::Arc;

use mainstay_core::{
    state::{
        catalog::Change,
        replica::{Outcome, Replica},
    },
    time::WallTime,
};
use mainstay_proto::internal::v1::{VerifiedMember, VerifyResponse};
use tonic::Status;

use crate::{
    api::ClusterState,
    cluster::{
        control::{self, Unavailable},
        raft::{MemberResult, RaftHandle},
    },
};

pub(super) async fn verify(raft: &RaftHandle) -> Result<VerifyResponse, Status> {
    let result = raft.verify().await;
    let result = result.map_err(|error| Status::unavailable(error.to_string()))?;
    let member = |one: MemberResult| VerifiedMember {
        name: one.name,
        id: one.node.0,
        result: one.verdict.label().to_owned(),
        digest: one.digest.map(|one| one.to_string()).unwrap_or_default(),
        reason: one.verdict.reason().unwrap_or_default().to_owned(),
    };
    let mut members: Vec<VerifiedMember> = result.members.into_iter().map(member).collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(VerifyResponse {
        index: result.index.0,
        members,
        warnings: raft.consistency_warnings(),
    })
}

/// The last state of a diverged node, read-only. Reading it needs no leader, which such a node no longer has.
#[derive(Debug)]
pub(super) struct DivergedState(pub(super) control::Handle);

#[tonic::async_trait]
impl ClusterState for DivergedState {
    fn now(&self) -> WallTime {
        ClusterState::now(&self.0)
    }

    fn newest(&self) -> Arc<Replica> {
        self.0.state()
    }

    fn names(&self) -> (String, String) {
        self.0.names()
    }

    async fn read(&self) -> Result<Arc<Replica>, Unavailable> {
        let state = self.0.state();
        // Right after the start, control may not have the replayed state yet.
        let is_loaded = state.applied().0 > 0;
        is_loaded.then_some(state).ok_or(Unavailable::NoQuorum)
    }

    async fn change(&self, _: Change) -> Result<(Outcome, Arc<Replica>), Unavailable> {
        Err(Unavailable::NoQuorum)
    }

    async fn propose(&self, _: Change) -> Result<Outcome, Unavailable> {
        Err(Unavailable::NoQuorum)
    }

    async fn wait_for_all_nodes(&self) -> Result<(), Unavailable> {
        Err(Unavailable::NoQuorum)
    }
}
