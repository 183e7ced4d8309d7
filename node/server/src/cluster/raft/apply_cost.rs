//! What apply costs in time: whether an entry may block its thread for long, and how long a restart would replay.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use mainstay_core::state::replica::{Command, Entry, Replica};

/// Messages that an entry may put into queues before it counts as long.
const LONG_ENTRY_COPIES: usize = 200_000;
/// The same for a brief entry.
const BRIEF_ENTRY_COPIES: usize = 20_000;
/// A replay of this length is no reason for a snapshot.
const REPLAY_FLOOR: Duration = Duration::from_secs(1);
/// A snapshot is due when the replay would take this many times as long as writing the last one did, which bounds their cost.
const REPLAY_PER_SNAPSHOT: u64 = 4;

/// How long an entry may take to apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EntryCost {
    /// Ordinary traffic, for which readers of the state can wait.
    Brief,
    Other,
    /// It could delay heartbeats, as a message to many sessions can.
    Long,
}

impl EntryCost {
    pub(super) fn of(state: &Replica, entry: &Entry) -> Self {
        let Entry::Batch {
            incarnation,
            commands,
            ..
        } = entry
        else {
            return Self::Other;
        };
        let kind = commands.iter().map(Self::of_kind).max();
        let kind = kind.unwrap_or(Self::Other);
        // In a small state, no lookup is needed.
        let sessions = state.persistent_sessions().len();
        if commands.len() * sessions.max(state.retained_count()) < BRIEF_ENTRY_COPIES {
            return kind;
        }
        kind.max(match state.max_copies(*incarnation, commands) {
            ..BRIEF_ENTRY_COPIES => Self::Brief,
            LONG_ENTRY_COPIES.. => Self::Long,
            _ => Self::Other,
        })
    }

    fn of_kind(command: &Command) -> Self {
        match command {
            Command::WithToken { command, .. } => Self::of_kind(command),
            Command::Claim(_)
            | Command::ClaimAt { .. }
            | Command::ClaimWithGrant(_)
            | Command::ClaimDated(_)
            | Command::Release { .. }
            | Command::ReleaseAt { .. }
            | Command::DropWill { .. }
            | Command::AddInterest { .. }
            | Command::RemoveInterest { .. }
            | Command::UpdateSession { .. }
            | Command::Publish(_)
            | Command::Append { .. }
            | Command::Progress { .. } => Self::Brief,
            // These end many sessions with their wills, or scan a space.
            Command::Sweep { .. }
            | Command::Expire { .. }
            | Command::Change(_)
            | Command::File(_)
            | Command::EndSession(_) => Self::Long,
            _ => Self::Other,
        }
    }
}

/// The time that this process has spent applying entries, in nanoseconds. Connects are small in the log but slow to apply, so
/// the size of the log does not bound a replay.
#[derive(Debug, Default)]
pub(super) struct ReplayCost {
    total: AtomicU64,
    /// The part of `total` that the newest snapshot covers.
    covered: AtomicU64,
    snapshot_took: AtomicU64,
}

impl ReplayCost {
    pub(super) fn add(&self, nanos: u64) {
        self.total.fetch_add(nanos, Ordering::Relaxed);
    }

    pub(super) fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    /// A snapshot of the state at this [`Self::total`] is stored.
    pub(super) fn handle_snapshot(&self, covered: u64, took_nanos: u64) {
        self.covered.fetch_max(covered, Ordering::Relaxed);
        self.snapshot_took.store(took_nanos, Ordering::Relaxed);
    }

    pub(super) fn is_snapshot_due(&self) -> bool {
        let replay = self
            .total()
            .saturating_sub(self.covered.load(Ordering::Relaxed));
        Duration::from_nanos(replay) >= REPLAY_FLOOR
            && replay / REPLAY_PER_SNAPSHOT >= self.snapshot_took.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: u64 = 1_000_000;

    fn millis_until_due(cost: &ReplayCost) -> usize {
        let add = |_: &u32| {
            cost.add(MILLI);
            !cost.is_snapshot_due()
        };
        (0..60_000).take_while(add).count() + 1
    }

    #[test]
    fn a_long_replay_makes_a_snapshot_due_unless_snapshots_are_slow() {
        let cost = ReplayCost::default();
        assert_eq!(millis_until_due(&cost), 1_000);
        cost.handle_snapshot(cost.total(), 10 * MILLI);
        assert_eq!(millis_until_due(&cost), 1_000);
        cost.handle_snapshot(cost.total(), 2_000 * MILLI);
        assert_eq!(millis_until_due(&cost), 8_000);
    }
}
