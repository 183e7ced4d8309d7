//! Names of the metrics that `raft` records, their labels and descriptions.
//!
//! `describe_metrics` is called once by `logging`. The Raft metrics describe the metadata log, whose kind is `meta`, and no data group.

mod peers;

use std::time::Duration;

use metrics::{Counter, Unit};

pub(crate) use peers::write_peers;
pub(super) use peers::{round_trip, set_peers};

use super::{disk::Found, wire::GROUP};
use crate::{runtime::cgroup::MemoryUse, storage::raft_log::ByteCount};

/// Gauge: 1 when this node knows a leader that a majority follows.
pub(crate) const HAS_LEADER: &str = "mainstay_raft_has_leader";
/// Gauge: groups of this node by its role.
pub(crate) const GROUPS: &str = "mainstay_raft_groups";
/// Gauge: members by role.
pub(crate) const MEMBERS: &str = "mainstay_raft_members";
/// Counter: leader changes seen.
pub(crate) const LEADER_CHANGES: &str = "mainstay_raft_leader_changes_total";
/// Counter: proposals by result.
pub(crate) const PROPOSALS: &str = "mainstay_raft_proposals_total";
/// Gauge: proposals under way.
pub(crate) const PROPOSALS_PENDING: &str = "mainstay_raft_proposals_pending";
/// Histogram, seconds: from the proposal to its commit.
pub(crate) const COMMIT_DURATION: &str = "mainstay_raft_commit_duration_seconds";
/// Gauge: committed and not yet applied entries.
pub(crate) const APPLY_LAG: &str = "mainstay_raft_apply_lag_entries";
/// Gauge, leader only: entries that a peer has not got yet.
pub(crate) const REPLICATION_LAG: &str = "mainstay_raft_replication_lag_entries";
/// Histogram, seconds: heartbeat round trips.
pub(crate) const PEER_RTT: &str = "mainstay_raft_peer_rtt_seconds";
/// Counter: snapshots by direction and result.
pub(crate) const SNAPSHOTS: &str = "mainstay_raft_snapshots_total";
/// Gauge, seconds: how far this node's time of day differs from the leader's.
pub(crate) const CLOCK_DIFFERENCE: &str = "mainstay_clock_difference_seconds";

/// Gauge, bytes: free on the disk of the data folder.
pub(crate) const DISK_FREE: &str = "mainstay_disk_free_bytes";
/// Gauge, bytes: what has to be free there for the state to grow.
pub(crate) const DISK_NEEDED: &str = "mainstay_disk_needed_bytes";
/// Gauge: 1 while this node's disk has less.
pub(crate) const DISK_LOW: &str = "mainstay_disk_low";
/// Gauge: 1 while the cluster refuses what makes its state larger.
pub(crate) const DISKS_FULL: &str = "mainstay_disks_full";

/// Gauge, bytes: the cgroup's memory limit; 0 without one.
pub(crate) const MEMORY_LIMIT: &str = "mainstay_memory_limit_bytes";
/// Gauge, bytes: unreclaimable memory under that limit.
pub(crate) const MEMORY_USED: &str = "mainstay_memory_used_bytes";
/// Gauge, bytes: the limit that the state needs in order to grow.
pub(crate) const MEMORY_NEEDED: &str = "mainstay_memory_needed_bytes";
/// Gauge: 1 while this node's limit is lower.
pub(crate) const MEMORY_LOW: &str = "mainstay_memory_low";
/// Gauge: 1 while the cluster refuses what makes its state larger for that reason.
pub(crate) const MEMORY_FULL: &str = "mainstay_memory_full";

const APPENDED_BYTES: &str = "mainstay_log_appended_bytes_total";
const RECORDS_APPLIED: &str = "mainstay_spool_records_applied_total";

const KIND: (&str, &str) = ("group_kind", "meta");

/// What this node is in the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    Follower,
    /// It only follows.
    Learner,
}

impl Role {
    const ALL: [Self; 3] = [Self::Leader, Self::Follower, Self::Learner];

    fn label(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Learner => "learner",
        }
    }
}

/// Which way a snapshot went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Built,
    Sent,
    Received,
}

/// What became of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Committed,
    Failed,
    Timeout,
    NotLeader,
}

pub(super) fn appended_bytes(group: u32) -> Counter {
    let log = if group == GROUP { "metadata" } else { "data" };
    metrics::counter!(APPENDED_BYTES, "log" => log)
}

pub(super) fn records_applied() -> Counter {
    metrics::counter!(RECORDS_APPLIED)
}

pub(super) fn snapshot(group: u32, direction: Direction, succeeded: bool) {
    if group != GROUP {
        return;
    }
    let direction = match direction {
        Direction::Built => "built",
        Direction::Sent => "sent",
        Direction::Received => "received",
    };
    let result = if succeeded { "ok" } else { "failed" };
    let labels = [KIND, ("direction", direction), ("result", result)];
    metrics::counter!(SNAPSHOTS, &labels).increment(1);
}

pub(super) fn proposal(outcome: Outcome, took: Duration) {
    let result = match outcome {
        Outcome::Committed => "committed",
        Outcome::Failed => "failed",
        Outcome::Timeout => "timeout",
        Outcome::NotLeader => "not_leader",
    };
    metrics::counter!(PROPOSALS, &[KIND, ("result", result)]).increment(1);
    if outcome == Outcome::Committed {
        metrics::histogram!(COMMIT_DURATION, &[KIND]).record(took.as_secs_f64());
    }
}

/// One more proposal is under way, until the value is dropped.
#[derive(Debug)]
pub(super) struct InFlightProposal(());

impl InFlightProposal {
    pub(super) fn new() -> Self {
        metrics::gauge!(PROPOSALS_PENDING, &[KIND]).increment(1.0);
        Self(())
    }
}

impl Drop for InFlightProposal {
    fn drop(&mut self) {
        metrics::gauge!(PROPOSALS_PENDING, &[KIND]).decrement(1.0);
    }
}

pub(super) fn leader_changed() {
    metrics::counter!(LEADER_CHANGES, &[KIND]).increment(1);
}

pub(super) fn has_leader(has_leader: bool) {
    metrics::gauge!(HAS_LEADER, &[KIND]).set(if has_leader { 1.0 } else { 0.0 });
}

/// The state of the group, as this node sees it.
pub(super) fn group(role: Role, voters: usize, learners: usize, apply_lag: u64) {
    for each in Role::ALL {
        let groups = metrics::gauge!(GROUPS, &[KIND, ("role", each.label())]);
        groups.set(if each == role { 1.0 } else { 0.0 });
    }
    metrics::gauge!(MEMBERS, &[KIND, ("role", "voter")]).set(voters as f64);
    metrics::gauge!(MEMBERS, &[KIND, ("role", "learner")]).set(learners as f64);
    metrics::gauge!(APPLY_LAG, &[KIND]).set(apply_lag as f64);
}

/// How full the own disk is.
pub(super) fn disk(found: Found, min_free: ByteCount, is_low: bool) {
    metrics::gauge!(DISK_FREE).set(found.room.free.0 as f64);
    let needed = min_free.0.saturating_add(found.next_snapshot.0);
    metrics::gauge!(DISK_NEEDED).set(needed as f64);
    metrics::gauge!(DISK_LOW).set(if is_low { 1.0 } else { 0.0 });
}

/// Whether the cluster has room.
pub(super) fn disks_full(full: bool) {
    metrics::gauge!(DISKS_FULL).set(if full { 1.0 } else { 0.0 });
}

/// How full the own memory is, and whether any member's is.
pub(super) fn memory(memory: Option<MemoryUse>, needed: u64, is_low: bool, is_full: bool) {
    metrics::gauge!(MEMORY_LIMIT).set(memory.map_or(0, |memory| memory.limit) as f64);
    metrics::gauge!(MEMORY_USED).set(memory.map_or(0, |memory| memory.used) as f64);
    metrics::gauge!(MEMORY_NEEDED).set(needed as f64);
    metrics::gauge!(MEMORY_LOW).set(f64::from(is_low));
    metrics::gauge!(MEMORY_FULL).set(f64::from(is_full));
}

pub(super) fn record_clock_difference(seconds: f64) {
    metrics::gauge!(CLOCK_DIFFERENCE).set(seconds);
}

/// Describes every metric of this module.
pub fn describe_metrics() {
    use metrics::{describe_counter, describe_gauge, describe_histogram};
    describe_gauge!(
        HAS_LEADER,
        "1 while this node knows a leader with a quorum, otherwise 0"
    );
    describe_gauge!(GROUPS, "Raft groups on this node, by role");
    describe_gauge!(MEMBERS, "Members of the Raft group, by role");
    describe_counter!(LEADER_CHANGES, "Leader changes seen");
    describe_counter!(PROPOSALS, "Proposals by result");
    describe_gauge!(PROPOSALS_PENDING, "Proposals in progress");
    describe_histogram!(
        COMMIT_DURATION,
        Unit::Seconds,
        "Commit latency of a proposal"
    );
    describe_gauge!(APPLY_LAG, "Committed entries that are not applied yet");
    describe_gauge!(REPLICATION_LAG, peers::LAG_HELP);
    describe_histogram!(PEER_RTT, Unit::Seconds, peers::RTT_HELP);
    describe_gauge!(
        CLOCK_DIFFERENCE,
        Unit::Seconds,
        "Clock skew between this node's wall clock and the leader's; 0 on the leader"
    );
    describe_gauge!(
        DISK_FREE,
        Unit::Bytes,
        "Free disk space in the data directory"
    );
    describe_gauge!(
        DISK_NEEDED,
        Unit::Bytes,
        "Free disk space required for the state to grow: limits.min_free_disk_* plus the next snapshot"
    );
    describe_gauge!(
        DISK_LOW,
        "1 while this node has less than mainstay_disk_needed_bytes free"
    );
    describe_gauge!(
        DISKS_FULL,
        "1 while the cluster refuses writes that grow its state because too many nodes are low on disk space"
    );
    describe_gauge!(
        MEMORY_LIMIT,
        Unit::Bytes,
        "Memory limit of the node's cgroup; 0 without one"
    );
    describe_gauge!(
        MEMORY_USED,
        Unit::Bytes,
        "Memory in use under that limit, without the page cache; 0 without a limit"
    );
    describe_gauge!(
        MEMORY_NEEDED,
        Unit::Bytes,
        "Memory limit required for the state to grow: the memory in use, a second copy of the state and a reserve; 0 without a limit"
    );
    describe_gauge!(
        MEMORY_LOW,
        "1 while this node's memory limit is below mainstay_memory_needed_bytes"
    );
    describe_gauge!(
        MEMORY_FULL,
        "1 while the cluster refuses writes that grow its state because a node is low on memory"
    );
    // Known before they first change.
    disks_full(false);
    memory(None, 0, false, false);
    describe_counter!(SNAPSHOTS, "Snapshots by direction and result");
    describe_counter!(
        APPENDED_BYTES,
        Unit::Bytes,
        "Bytes of entries appended on this node, to the metadata log or the logs of data groups"
    );
    describe_counter!(
        RECORDS_APPLIED,
        "Messages that this node has stored for shared subscriptions, integrations and streams"
    );
}

/// Records each once, for the page of all metrics.
#[cfg(any(test, feature = "testing"))]
pub fn record_each() {
    use crate::storage::raft_log::DiskSpace;
    snapshot(GROUP, Direction::Built, true);
    appended_bytes(GROUP).increment(0);
    records_applied().increment(0);
    proposal(Outcome::Committed, Duration::ZERO);
    drop(InFlightProposal::new());
    leader_changed();
    has_leader(true);
    group(Role::Leader, 1, 0, 0);
    // `peers` writes these two itself.
    metrics::histogram!(PEER_RTT, "peer" => "n1").record(0.0);
    metrics::gauge!(REPLICATION_LAG, &[KIND, ("peer", "n1")]).set(0.0);
    record_clock_difference(0.0);
    let found = Found {
        room: DiskSpace {
            free: ByteCount(1),
            total: ByteCount(1),
        },
        next_snapshot: ByteCount(0),
    };
    disk(found, ByteCount(0), false);
}
