//! Holds MQTT 5 clients and API calls back while a starting node's cluster is about to reach their feature level.
//!
//! A new or restored cluster serves for a moment before its level rises. The refusal that is right during an upgrade would
//! make clients fall back to MQTT 3.1.1 here, and scripts fail. A single node also stays unready until it has the newest level.

use std::{convert::Infallible, time::Duration};

use mainstay_core::state::replica::FeatureLevel;
use mainstay_server::{
    admin::ProbeState,
    cluster::{
        control,
        raft::{MemberDetails, RaftHandle},
    },
    mqtt::{listener::Gate, shards::Shards},
};
use tokio::time::{sleep, timeout};

const POLL: Duration = Duration::from_millis(20);
/// A level that has not risen by then is held back by a member that is down.
const RISES_WITHIN: Duration = Duration::from_secs(30);

/// Releases the holds of `set_level_rising` on the gate, the probes and control.
pub(super) async fn watch(
    gate: Gate,
    probes: ProbeState,
    shards: Shards,
    control: control::Handle,
) -> Result<(), Infallible> {
    let raft = control.raft();
    await_rise(&shards, raft, FeatureLevel::MQTT5).await;
    gate.set_level_rising(false);
    await_rise(&shards, raft, FeatureLevel::NEWEST).await;
    probes.set_level_rising(false);
    control.set_level_rising(false);
    Ok(())
}

/// Waits for `wanted`, unless the cluster needs an operator to reach it.
async fn await_rise(shards: &Shards, raft: &RaftHandle, wanted: FeatureLevel) {
    let level = serves_at(shards, FeatureLevel::FIRST).await;
    if level < wanted && rises_by_itself(&raft.member_details().await, wanted) {
        let _ = timeout(RISES_WITHIN, serves_at(shards, wanted)).await;
    }
}

/// Waits until the node serves at `least` or above, and returns the level.
async fn serves_at(shards: &Shards, least: FeatureLevel) -> FeatureLevel {
    loop {
        match shards.serving() {
            Some(table) if table.level >= least => return table.level,
            _ => sleep(POLL).await,
        }
    }
}

/// A new cluster needs no operator, and its members may be slow to respond.
fn rises_by_itself(members: &[MemberDetails], level: FeatureLevel) -> bool {
    let mut first_levels = members.iter().filter_map(|member| member.first_level);
    let is_new = first_levels.all(|first| first >= level);
    let agrees = |member: &MemberDetails| !member.holds_level && member.objection(level).is_none();
    is_new || members.iter().all(agrees)
}
