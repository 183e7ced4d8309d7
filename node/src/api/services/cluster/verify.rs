//! Compares the states of all members: for `mainstay cluster verify`.

use mainstay_proto::mainstay::v1::{VerifiedMember, VerifyClusterResponse};
use tonic::Status;

use crate::cluster::raft::{MemberResult, RaftHandle};

pub(super) async fn verify(raft: &RaftHandle) -> Result<VerifyClusterResponse, Status> {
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
    Ok(VerifyClusterResponse {
        index: result.index.0,
        members,
        warnings: raft.consistency_warnings(),
    })
}
