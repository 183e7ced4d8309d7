//! What the leader knows of a member when it plans.

use std::time::Duration;

use crate::ids::NodeId;

/// A learner may vote if it lacks no more entries than this …
const READY_LAG: u64 = 1_000;
/// … and has answered within this time: a voter that cannot answer makes a majority dearer.
pub const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// A member of the Raft group, as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberState {
    pub id: NodeId,
    pub name: String,
    /// Whether it votes now.
    pub votes: bool,
    /// Whether it runs an incarnation, by the replicated state.
    pub is_up: bool,
    /// Since when it has not answered this leader; zero for the leader itself.
    pub silent: Duration,
    /// The entries that it lacks.
    pub lag: u64,
    /// Whether it leaves, or is removed.
    pub departs: bool,
    /// Its zone, if that is known. The voters of every log are spread over zones.
    pub zone: Option<String>,
    pub is_disk_low: bool,
    /// For how long it has stored nothing although it responds: its disk is full, or the leader of its data group cannot reach it.
    pub failing: Duration,
}

/// What an operator can set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The most voters. If it is even, there is one less.
    pub max_voters: usize,
    /// A voter that is silent for so long gives its vote to another member, if one is ready.
    pub replace_after: Duration,
    /// A learner that is silent for so long is no member any more. If it comes back, it joins again.
    pub forget_after: Duration,
}

impl MemberState {
    /// One that votes, or could at once: for those who found a cluster.
    pub fn founder(id: NodeId, name: &str) -> Self {
        Self {
            id,
            name: name.to_owned(),
            votes: false,
            is_up: true,
            silent: Duration::ZERO,
            lag: 0,
            departs: false,
            zone: None,
            is_disk_low: false,
            failing: Duration::ZERO,
        }
    }

    pub fn answers(&self) -> bool {
        self.silent < ANSWERS_WITHIN
    }

    /// Whether a quorum can count on it.
    pub(super) fn stores(&self) -> bool {
        self.answers() && self.failing < ANSWERS_WITHIN
    }

    /// Whether it has stored nothing for so long that another member should take its place.
    pub(super) fn is_out_for(&self, limit: Duration) -> bool {
        self.silent.max(self.failing) >= limit
    }

    /// Whether it could vote at once, if it does not already. Of two nodes with one name that both answer, which is a mistake,
    /// the one that votes stays.
    pub(super) fn is_ready(&self, all: &[Self]) -> bool {
        let has_double = |other: &Self| other.votes && other.name == self.name && other.answers();
        self.stores() && self.lag <= READY_LAG && !all.iter().any(has_double)
    }

    /// Whether another member is this node with a newer data folder: it has the same name, and only that one answers.
    pub(super) fn is_replaced(&self, all: &[Self]) -> bool {
        let is_newer =
            |other: &Self| other.id != self.id && other.name == self.name && other.answers();
        !self.answers() && all.iter().any(is_newer)
    }
}

/// The order of names: by the number at their end, else as text.
pub fn ordinal(name: &str) -> (u64, &str) {
    let digits = name.bytes().rev().take_while(u8::is_ascii_digit).count();
    let number = name[name.len() - digits..].parse().unwrap_or(u64::MAX);
    (number, name)
}
