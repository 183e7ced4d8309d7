//! Finds the groups and integrations that have work and make no progress.
//!
//! Each node watches its own copy of the state, so this costs no log entry and every node reports the same within a second.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    reason_labels,
    state::{
        groups::Group,
        integrations::{Integration, IntegrationStatus},
        replica::Replica,
        spools::{ChunkInfo, PartitionId, SpoolId},
    },
    time::Moment,
};

/// Longer than a failover or the restart of a worker.
const STALL_AFTER: Duration = Duration::from_secs(20);
/// Shorter, since a forwarder or an inbox has waited before it reports a failure.
const FAILING_AFTER: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StallCause {
    /// No member of a group is connected.
    NoMember,
    /// The rules, or disabled logins, lock all members of a group out.
    Suspended,
    /// The members, or the target, acknowledge nothing.
    Unacknowledged,
    DamagedFile,
    Paused,
    /// The target fails, for all messages or for some, or inbound messages cannot be published.
    Failing,
    /// Under `hold`, which drops none of them.
    DeadLettersFull,
    /// A data group that stores some of its records has no quorum.
    DataGroupUnavailable,
    /// The database of an export has no stream connection.
    NoConnection,
}

impl StallCause {
    reason_labels! {
        pub
        NoMember => "no_member",
        Suspended => "suspended",
        Unacknowledged => "unacknowledged",
        DamagedFile => "damaged_file",
        Paused => "paused",
        Failing => "failing",
        DeadLettersFull => "dead_letters_full",
        DataGroupUnavailable => "data_group_unavailable",
        NoConnection => "no_connection",
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stall {
    pub cause: StallCause,
    pub duration: Duration,
}

/// By the spool of the group, or the backlog of the integration.
pub type Stalls = BTreeMap<SpoolId, Stall>;

#[derive(Debug, Default)]
pub struct StallDetector {
    /// Of each partition with a backlog: how many records were acknowledged, and since when.
    waiting: BTreeMap<PartitionId, (u64, Moment)>,
    /// Of each group with a backlog: when any of its partitions last had an acknowledgement.
    progress: BTreeMap<SpoolId, Moment>,
    failing_since: BTreeMap<SpoolId, Moment>,
    /// Of integrations whose replay needs a lost chunk.
    unreadable_since: BTreeMap<SpoolId, Moment>,
}

impl StallDetector {
    /// To be called about once a second. `lost`: the chunks that this node can neither read nor fetch.
    pub fn observe(&mut self, now: Moment, state: &Replica, lost: &[ChunkInfo]) -> Stalls {
        let (before, mut stalls) = (std::mem::take(self), Stalls::new());
        // The longest wait of a partition; `None` without a backlog.
        let mut waited = |spool: SpoolId| {
            let waits = state.acknowledged(spool).map(|(id, acknowledged)| {
                let known = before
                    .waiting
                    .get(&id)
                    .filter(|(count, _)| *count == acknowledged);
                let since = known.map_or(now, |(_, since)| *since);
                self.waiting.insert(id, (acknowledged, since));
                now.since(since)
            });
            waits.max()
        };
        let storage_fault = |spool: SpoolId| {
            let mut remote = state
                .partitions_of(spool)
                .filter_map(|id| state.data_groups().partition(id));
            let is_damaged = lost.iter().any(|chunk| chunk.partition.spool == spool)
                || remote.any(|partition| partition.status.is_damaged);
            match state.unavailable_group_of(spool) {
                Some(_) => Some(StallCause::DataGroupUnavailable),
                None => is_damaged.then_some(StallCause::DamagedFile),
            }
        };
        let mut report = |spool: SpoolId, cause, duration| {
            let cause = storage_fault(spool).unwrap_or(cause);
            stalls.insert(spool, Stall { cause, duration });
        };
        for (spool, group) in state.groups().iter() {
            let Some(duration) = waited(spool) else {
                continue;
            };
            let progress = before.progress_of(spool, state).unwrap_or(now);
            self.progress.insert(spool, progress);
            // The label declares that a message may take this long.
            let allowed = state
                .catalog()
                .group_ack_timeout(&group.space)
                .filter(|_| group.connected > 0);
            let allowed = STALL_AFTER.max(allowed.unwrap_or_default());
            // The members take messages from the partitions in turn, so each of those may wait for all others.
            let turns = match now.since(progress) < allowed && storage_fault(spool).is_none() {
                true => state.partitions_of(spool).count() as u32,
                false => 1,
            };
            if duration >= allowed * turns {
                report(spool, group_cause(state, group), duration);
            }
        }
        for (integration, status) in state.integrations().iter() {
            let spool = integration.spool;
            let cutoff = Duration::from_millis(integration.settings.batch_cutoff_ms.into());
            // A backlog of withheld messages is no stall, and such a forwarder reports a request without a response as a failure.
            let may_withhold = integration.settings.target.has_subscribers()
                && integration_cause(state, integration, status) == StallCause::Unacknowledged
                && storage_fault(spool).is_none();
            let waiting = waited(spool).filter(|_| !may_withhold);
            let waiting = waiting.filter(|duration| *duration >= STALL_AFTER + cutoff);
            let failing = (status.health.is_failing && !integration.is_paused).then(|| {
                let since = before.failing_since.get(&spool).copied().unwrap_or(now);
                self.failing_since.insert(spool, since);
                now.since(since)
            });
            if let Some(duration) =
                waiting.max(failing.filter(|duration| *duration >= FAILING_AFTER))
            {
                report(
                    spool,
                    integration_cause(state, integration, status),
                    duration,
                );
            } else if has_unreadable_replay(state, spool, lost) {
                let since = before.unreadable_since.get(&spool).copied().unwrap_or(now);
                self.unreadable_since.insert(spool, since);
                if now.since(since) >= STALL_AFTER {
                    report(spool, StallCause::DamagedFile, now.since(since));
                }
            }
        }
        stalls
    }

    /// `None` if a partition of the group has had an acknowledgement since this observation, or the group had no backlog.
    fn progress_of(&self, spool: SpoolId, state: &Replica) -> Option<Moment> {
        let counts = BTreeMap::from_iter(state.acknowledged(spool));
        let is_unchanged = |id| {
            self.waiting
                .get(&id)
                .is_none_or(|(count, _)| counts.get(&id) == Some(count))
        };
        let since = self.progress.get(&spool).copied();
        since.filter(|_| state.partitions_of(spool).all(is_unchanged))
    }
}

fn has_unreadable_replay(state: &Replica, backlog: SpoolId, lost: &[ChunkInfo]) -> bool {
    let replay = state.streams().replay(backlog);
    replay.filter(|one| one.is_running()).is_some_and(|one| {
        let wanted = &one.range.offsets;
        let mut own = lost
            .iter()
            .filter(|info| info.partition.spool == one.stream);
        own.any(|info| info.first < wanted.end && wanted.start < info.offsets().end)
    })
}

fn group_cause(state: &Replica, group: &Group) -> StallCause {
    if group.connected > 0 {
        StallCause::Unacknowledged
    } else if !group.members.is_empty()
        && (group.members.keys()).all(|key| state.is_suspended(group, key))
    {
        StallCause::Suspended
    } else {
        StallCause::NoMember
    }
}

fn integration_cause(
    state: &Replica,
    integration: &Integration,
    status: &IntegrationStatus,
) -> StallCause {
    if integration.lacks_connection() {
        StallCause::NoConnection
    } else if integration.is_paused {
        StallCause::Paused
    } else if state.are_dead_letters_full(integration.spool) {
        StallCause::DeadLettersFull
    } else if status.health.is_failing {
        StallCause::Failing
    } else {
        StallCause::Unacknowledged
    }
}
