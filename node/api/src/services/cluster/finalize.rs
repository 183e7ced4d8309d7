//! Raises the feature level after an upgrade: for `mainstay cluster finalize`.

use mainstay_core::state::replica::{Command, FeatureLevel, Replica};
use mainstay_proto::mainstay::v1::FinalizeClusterResponse;
use tonic::Status;

use crate::cluster::{
    control,
    raft::{self, MemberDetails},
};

/// Raises the level to the newest that this node knows, if all members know it. Otherwise it changes nothing, and names the
/// others: no node could go back although the upgrade is not finished.
///
/// # Errors
/// If nothing was raised for want of a quorum. What fails later is in `held_by`, since the level has risen for good.
pub(super) async fn finalize(
    control: &control::Handle,
    raft: &raft::RaftHandle,
) -> Result<FinalizeClusterResponse, Status> {
    // With it comes the newest membership.
    let state = control.linearizable_state().await?;
    let (before, newest) = (state.level(), FeatureLevel::NEWEST);
    let details = raft.patient_member_details().await;
    let state = control.state();
    let mut now = state.level();
    let mut held_by = match now < newest {
        true => objections(&state, &details, newest),
        false => Vec::new(),
    };
    held_by.extend(raft.state_conflict().filter(|_| now < newest));
    while now < newest && held_by.is_empty() {
        let level = now.next();
        // It changes nothing if the leader has done the same meanwhile.
        if let Err(error) = control.propose(Command::RaiseLevel { level }).await {
            // It may have been committed all the same.
            now = now.max(control.state().level());
            if now == before {
                return Err(error.into());
            }
            held_by.push(format!("a step failed, run the command again: {error}"));
            break;
        }
        now = level;
    }
    if now > before && held_by.is_empty() {
        // Commands that need it are often given next, on any node.
        let applied = control.state().applied();
        if let Err(error) = control.wait_for_all_nodes(applied).await {
            held_by.push(format!(
                "not all nodes have confirmed the level yet: {error}"
            ));
        }
    }
    Ok(FinalizeClusterResponse {
        before: before.0,
        now: now.0,
        newest: newest.0,
        held_by,
    })
}

/// The members that keep the cluster below a level. One that has not begun to serve since it started is among them: what
/// answered may be gone, and another release in its place.
fn objections(state: &Replica, details: &[MemberDetails], level: FeatureLevel) -> Vec<String> {
    let objection = |one: &MemberDetails| {
        let running = state.node(one.node).and_then(|node| node.incarnation);
        let serves = running.is_some_and(|running| running.0.0 == one.incarnation);
        let starts = || format!("{} has not begun to serve yet", one.name);
        one.objection(level).or_else(|| (!serves).then(starts))
    };
    details.iter().filter_map(objection).collect()
}
