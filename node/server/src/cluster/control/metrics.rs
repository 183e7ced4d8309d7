//! Names of the metrics of the agreed state, and their values.
//!
//! Every node has the same state, so each says the same of the whole cluster: take the maximum over nodes, not the sum.

use mainstay_core::{
    state::{
        data_groups::DataGroupId,
        persistent_sessions::Counts,
        replica::Replica,
        stalls::{StallCause, Stalls},
    },
    time::ClusterTime,
};
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

const SESSIONS: &str = "mainstay_sessions";
const QUEUED: &str = "mainstay_queued_messages";
const QUEUED_BYTES: &str = "mainstay_queued_bytes";
const LEFT: &str = "mainstay_queue_left_total";
const GROUPS: &str = "mainstay_groups";
const MEMBERS: &str = "mainstay_group_members";
const BACKLOG: &str = "mainstay_group_backlog_messages";
const BACKLOG_BYTES: &str = "mainstay_group_backlog_bytes";
const BACKLOG_AGE: &str = "mainstay_group_backlog_age_seconds";
const STALLED_GROUPS: &str = "mainstay_stalled_groups";
const STALLED_INTEGRATIONS: &str = "mainstay_stalled_integrations";
const DATA_GROUPS: &str = "mainstay_data_groups";
const REPARTITIONING: &str = "mainstay_spools_repartitioning";
const DATA_GROUP_UNAVAILABLE: &str = "mainstay_data_group_unavailable";
const DATA_GROUP_BACKLOG: &str = "mainstay_data_group_backlog_bytes";
const DATA_GROUP_RELAY: &str = "mainstay_data_group_relay_bytes";
const RETAINED: &str = "mainstay_retained_messages";
const RETAINED_BYTES: &str = "mainstay_retained_bytes";
const BRIDGES_OFFLINE: &str = "mainstay_bridges_offline";
const LEVEL: &str = "mainstay_feature_level";
const LAST_BACKUP: &str = "mainstay_last_backup_timestamp_seconds";
const FOLLOWER: &str = "mainstay_backup_follower_timestamp_seconds";
const FOLLOWER_DEADLINE: &str = "mainstay_backup_follower_deadline_seconds";
const CLOCK: &str = "mainstay_cluster_clock_seconds";

/// Describes them; called once.
pub fn describe_metrics() {
    describe_gauge!(
        SESSIONS,
        Unit::Count,
        "Persistent sessions in the cluster, by whether the client is connected"
    );
    describe_gauge!(
        QUEUED,
        Unit::Count,
        "Messages in persistent session queues, counted once per queue"
    );
    describe_gauge!(
        QUEUED_BYTES,
        Unit::Bytes,
        "Size of the persistent session queues: topic, payload and 64 bytes per message, counted once per queue"
    );
    describe_counter!(
        LEFT,
        "Messages removed from persistent session queues, cluster-wide, since this node started: acknowledged (consumed), dropped from a full queue (expired) or deleted with the session (ended); mainstay_messages_dropped_total{reason=\"queue_full\"} counts each such drop on one node only"
    );
    describe_gauge!(
        RETAINED,
        Unit::Count,
        "Topics with a retained message or a permanent value"
    );
    describe_gauge!(
        RETAINED_BYTES,
        Unit::Bytes,
        "Size of retained messages and values of permanent topics"
    );
    describe_gauge!(
        BRIDGES_OFFLINE,
        Unit::Count,
        "Bridges of other brokers whose retained state is 0; `mainstay status` names them"
    );
    describe_gauge!(
        LEVEL,
        Unit::Count,
        "Feature level of the cluster; it can be raised once every member supports the next one"
    );
    describe_gauge!(
        CLOCK,
        Unit::Seconds,
        "Cluster time, by which persistent sessions expire; it pauses while the cluster serves no clients"
    );
    describe_gauge!(
        LAST_BACKUP,
        Unit::Seconds,
        "Unix time at which `mainstay backup create` last stored a backup; 0 if it never has"
    );
    describe_gauge!(
        FOLLOWER,
        Unit::Seconds,
        "Latest Unix time that can be restored, as `mainstay backup follow` last confirmed; 0 without a follower"
    );
    describe_gauge!(
        FOLLOWER_DEADLINE,
        Unit::Seconds,
        "Unix time after which the backup follower counts as stopped or lagging; 0 without a follower"
    );
    describe_group_metrics();
    describe_data_group_metrics();
}

fn describe_data_group_metrics() {
    describe_gauge!(
        DATA_GROUPS,
        Unit::Count,
        "The value of cluster.data_groups that is in effect"
    );
    describe_gauge!(
        REPARTITIONING,
        Unit::Count,
        "Spools that have yet to follow a change of their label or of the number of data groups"
    );
    describe_gauge!(
        DATA_GROUP_UNAVAILABLE,
        Unit::Count,
        "1 while a data group is starting or a majority of its voters is down, otherwise 0, also after its deletion"
    );
    describe_gauge!(
        DATA_GROUP_BACKLOG,
        Unit::Bytes,
        "Size of the partitions in a data group"
    );
    describe_gauge!(
        DATA_GROUP_RELAY,
        Unit::Bytes,
        "Size of the messages, wills, events and commands that wait for a data group; above its share of 256 MiB, new wills and events are dropped"
    );
}

fn describe_group_metrics() {
    describe_gauge!(
        GROUPS,
        Unit::Count,
        "Shared subscription groups in the cluster"
    );
    describe_gauge!(
        MEMBERS,
        Unit::Count,
        "Members of shared subscription groups, counted once per group, by whether the client is connected"
    );
    describe_gauge!(
        BACKLOG,
        Unit::Count,
        "Messages of shared subscription groups that no member has acknowledged yet, counted once per group"
    );
    describe_gauge!(
        BACKLOG_BYTES,
        Unit::Bytes,
        "Size of the spools of all groups"
    );
    describe_gauge!(
        BACKLOG_AGE,
        Unit::Seconds,
        "Age of the oldest unacknowledged message of any group, counted from the first message of its spool chunk; 0 without a backlog"
    );
    describe_gauge!(
        STALLED_GROUPS,
        Unit::Count,
        "Groups with a backlog of which nothing was acknowledged for 20 s, by cause"
    );
    describe_gauge!(
        STALLED_INTEGRATIONS,
        Unit::Count,
        "Integrations that have delivered nothing of their backlog for 20 s, or have been failing for 15 s, by cause"
    );
}

/// What has left the queues since this node started. The replicated state counts from the founding of the cluster on, so its
/// numbers would jump whenever a node starts, since it reads a snapshot and then the log behind it.
#[derive(Debug, Default)]
pub(super) struct QueueCounters {
    /// `None` before the first incarnation of this process.
    last: Option<Counts>,
}

impl QueueCounters {
    /// The node has begun an incarnation. What the state counted before the first one happened before this start.
    pub(super) fn begin(&mut self, state: &Replica) {
        self.begin_at(state.persistent_sessions().counts());
    }

    fn begin_at(&mut self, now: Counts) {
        self.last.get_or_insert(now);
    }

    /// How many copies were consumed, dropped and ended since the last call.
    fn advance(&mut self, now: Counts) -> [u64; 3] {
        let Some(last) = &mut self.last else {
            return [0; 3];
        };
        let last = std::mem::replace(last, now);
        [
            now.consumed.saturating_sub(last.consumed),
            now.dropped.saturating_sub(last.dropped),
            now.ended.saturating_sub(last.ended),
        ]
    }
}

/// Says how the agreed state stands.
pub(super) fn record(state: &Replica, left: &mut QueueCounters) {
    let queues = state.persistent_sessions();
    let offline = queues.offline();
    gauge!(SESSIONS, "state" => "offline").set(offline as f64);
    gauge!(SESSIONS, "state" => "online").set(queues.len().saturating_sub(offline) as f64);
    let counts = queues.counts();
    gauge!(QUEUED).set(counts.present() as f64);
    gauge!(QUEUED_BYTES).set(queues.bytes() as f64);
    let left = left.advance(counts);
    for (reason, copies) in ["consumed", "expired", "ended"].into_iter().zip(left) {
        counter!(LEFT, "reason" => reason).increment(copies);
    }
    gauge!(RETAINED).set(state.retained_count() as f64);
    gauge!(BRIDGES_OFFLINE).set(state.bridge_states().offline.count(|_| true) as f64);
    gauge!(LEVEL).set(f64::from(state.level().0));
    gauge!(RETAINED_BYTES).set(state.retained_bytes() as f64);
    let follower = state.backup_follower();
    for (name, time) in [
        (LAST_BACKUP, state.last_backup()),
        (FOLLOWER, follower.map(|known| known.restorable_until)),
        (FOLLOWER_DEADLINE, follower.map(|known| known.deadline)),
    ] {
        gauge!(name).set(time.map_or(0, |at| at.0 / 1_000_000_000) as f64);
    }
    if let Some(time) = state.time() {
        gauge!(CLOCK).set(time.since(ClusterTime::default()).as_secs_f64());
    }
}

/// `now` is the estimate of the cluster clock: the state's own time advances only with entries.
pub(super) fn record_groups(state: &Replica, now: Option<ClusterTime>) {
    let counts = state.groups().counts();
    gauge!(GROUPS).set(counts.groups as f64);
    gauge!(MEMBERS, "state" => "online").set(counts.connected as f64);
    gauge!(MEMBERS, "state" => "offline").set(counts.offline as f64);
    let backlog = state.group_backlog(None);
    gauge!(BACKLOG).set(backlog.messages as f64);
    gauge!(BACKLOG_BYTES).set(backlog.bytes as f64);
    let age = now
        .zip(backlog.oldest)
        .map(|(now, oldest)| now.since(oldest));
    gauge!(BACKLOG_AGE).set(age.unwrap_or_default().as_secs_f64());
    record_data_groups(state, now.unwrap_or_default());
}

fn record_data_groups(state: &Replica, now: ClusterTime) {
    let groups = state.data_groups();
    gauge!(DATA_GROUPS).set(f64::from(groups.count()));
    gauge!(REPARTITIONING).set(state.repartitioning(now).count() as f64);
    // A series cannot be removed, so those of a deleted group are set to 0.
    for id in (1..u32::MAX).map(DataGroupId) {
        match groups.get(id) {
            Some(group) => {
                let is_unavailable = u64::from(!state.is_available(group));
                let (backlog, _) = state.data_group_backlog(group);
                record_data_group(
                    id,
                    [is_unavailable, backlog.bytes, group.relay.bytes() as u64],
                );
            }
            None if groups.is_deleted(id) => record_data_group(id, [0; 3]),
            None => break,
        }
    }
}

fn record_data_group(id: DataGroupId, values: [u64; 3]) {
    for (name, value) in [DATA_GROUP_UNAVAILABLE, DATA_GROUP_BACKLOG, DATA_GROUP_RELAY]
        .into_iter()
        .zip(values)
    {
        gauge!(name, "group" => id.to_string()).set(value as f64);
    }
}

pub(super) fn record_stalls(stalls: &Stalls) {
    use StallCause::{
        DamagedFile, DataGroupUnavailable, DeadLettersFull, Failing, NoConnection, NoMember,
        Paused, Suspended, Unacknowledged,
    };
    let of_groups = [
        NoMember,
        Suspended,
        Unacknowledged,
        DamagedFile,
        DataGroupUnavailable,
    ];
    let of_integrations = [
        Failing,
        Paused,
        DeadLettersFull,
        NoConnection,
        Unacknowledged,
        DamagedFile,
        DataGroupUnavailable,
    ];
    for (name, causes) in [
        (STALLED_GROUPS, &of_groups[..]),
        (STALLED_INTEGRATIONS, &of_integrations),
    ] {
        for cause in causes {
            let own = stalls.iter().filter(|(spool, stall)| {
                stall.cause == *cause && spool.is_of_integration() == (name == STALLED_INTEGRATIONS)
            });
            gauge!(name, "cause" => cause.label()).set(own.count() as f64);
        }
    }
}

/// Records each once, for the page of all metrics.
#[cfg(any(test, feature = "testing"))]
pub fn record_each() {
    record(&Replica::default(), &mut QueueCounters::default());
    record_groups(&Replica::default(), None);
    record_data_group(DataGroupId(1), [0; 3]);
    record_stalls(&Stalls::new());
    gauge!(CLOCK).set(0.0);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_happened_before_the_start_does_not_count_and_a_later_snapshot_does() {
        let state = |consumed| Counts {
            queued: 100,
            consumed,
            dropped: consumed / 2,
            ended: 1,
        };
        let mut left = QueueCounters::default();
        // An empty state, a snapshot and the log behind it, from before this start.
        for consumed in [0, 40, 50] {
            assert_eq!(left.advance(state(consumed)), [0; 3]);
        }
        left.begin_at(state(60));
        assert_eq!(left.advance(state(64)), [4, 2, 0]);
        // It lost the cluster, and gets a snapshot of what happened meanwhile.
        assert_eq!(left.advance(state(64)), [0; 3]);
        assert_eq!(left.advance(state(90)), [26, 13, 0]);
        left.begin_at(state(92));
        assert_eq!(left.advance(state(92)), [2, 1, 0]);
    }
}
