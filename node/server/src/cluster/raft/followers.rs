//! What a leader has heard from each follower in its term, beyond what openraft tracks.
//!
//! `network` writes and reads it for each append. `upkeep` asks which entries a follower still needs after a snapshot.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_core::ids::NodeId;
use tokio::time::Instant;

/// A follower that has not taken a chunk or an entry for this long is not waited for.
pub(super) const TRANSFER_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// For how many election timeouts late responses count.
const LATE_PERIODS: u32 = 3;

#[derive(Debug)]
pub(super) struct Followers {
    /// The longest that a follower waits for a heartbeat before it starts an election.
    election: Duration,
    term: Mutex<Term>,
}

#[derive(Debug)]
struct Term {
    number: u64,
    began: Instant,
    followers: BTreeMap<u64, Follower>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Follower {
    responded: Option<Instant>,
    /// The same, without late heartbeats.
    responded_in_time: Option<Instant>,
    acknowledged: Option<u64>,
    /// From the beginning of a snapshot until it has caught up: the last entry that it has or is being sent, and when it last
    /// made progress.
    catching_up: Option<(u64, Instant)>,
}

impl Followers {
    pub(super) fn new(election: Duration) -> Self {
        let term = Term {
            number: 0,
            began: Instant::now(),
            followers: BTreeMap::new(),
        };
        Self {
            election,
            term: Mutex::new(term),
        }
    }

    /// The last entry that a follower has acknowledged in this term. Only a later leader can make it drop that entry.
    pub(super) fn acknowledged(&self, term: u64, follower: u64) -> Option<u64> {
        self.in_term(term)?.followers.get(&follower)?.acknowledged
    }

    /// Notes a response that accepts this leader, with the entry that it acknowledges.
    pub(super) fn note_response(&self, term: u64, follower: u64, entry: Option<u64>) {
        let Some(mut term) = self.in_term(term) else {
            return;
        };
        let (known, now) = (term.followers.entry(follower).or_default(), Instant::now());
        (known.responded, known.responded_in_time) = (Some(now), Some(now));
        known.acknowledged = known.acknowledged.max(entry);
        if let (Some((has, _)), Some(entry)) = (known.catching_up, entry)
            && entry >= has
        {
            known.catching_up = Some((entry, now));
        }
    }

    /// As [`Self::note_response`], for a heartbeat that took longer than the interval. A burst of load must not cost the
    /// leadership, but such responses alone must not keep it for long: they may be too late for openraft to accept writes.
    pub(super) fn note_late_response(&self, term: u64, follower: u64, entry: Option<u64>) {
        let Some(mut term) = self.in_term(term) else {
            return;
        };
        let began = term.began;
        let known = term.followers.entry(follower).or_default();
        known.acknowledged = known.acknowledged.max(entry);
        if known.responded_in_time.unwrap_or(began).elapsed() < self.election * LATE_PERIODS {
            known.responded = Some(Instant::now());
        }
    }

    /// Notes that a follower is being sent a chunk of the snapshot that ends with `last`.
    pub(super) fn note_chunk(&self, term: u64, follower: u64, last: u64) {
        if let Some(mut term) = self.in_term(term) {
            term.followers.entry(follower).or_default().catching_up = Some((last, Instant::now()));
        }
    }

    /// Notes that a follower fetches a spool chunk. If that is for a snapshot, the transfer is making progress.
    pub(super) fn note_fetch(&self, follower: u64) {
        let mut term = self.term.lock().unwrap_or_else(PoisonError::into_inner);
        let known = term.followers.get_mut(&follower);
        if let Some((_, at)) = known.and_then(|known| known.catching_up.as_mut()) {
            *at = Instant::now();
        }
    }

    /// How far the log can be purged, up to `wanted`, without sending a follower from one snapshot to the next.
    pub(super) fn purge_limit(&self, wanted: u64) -> u64 {
        let mut term = self.term.lock().unwrap_or_else(PoisonError::into_inner);
        let needs = term.followers.values_mut().filter_map(|follower| {
            let (has, at) = follower.catching_up?;
            let has_caught_up = has > wanted && follower.acknowledged >= Some(has);
            if has_caught_up || at.elapsed() >= TRANSFER_IDLE_TIMEOUT {
                follower.catching_up = None;
                return None;
            }
            Some(has)
        });
        needs.fold(wanted, u64::min)
    }

    /// Whether the leader withholds heartbeats, so that followers that still hear it can elect another. It does so when no
    /// majority has responded for as long as a failover takes, and then in turns: the others may be unable to elect.
    pub(super) fn withholds_heartbeats(
        &self,
        term: u64,
        me: NodeId,
        voters: &BTreeSet<NodeId>,
    ) -> bool {
        let Some(term) = self.in_term(term) else {
            return false;
        };
        let silence = |voter: &NodeId| match *voter == me {
            true => Duration::ZERO,
            false => {
                let responded = term
                    .followers
                    .get(&voter.0)
                    .and_then(|known| known.responded);
                responded.unwrap_or(term.began).elapsed()
            }
        };
        let mut silences: Vec<Duration> = voters.iter().map(silence).collect();
        silences.sort_unstable();
        let of_majority = silences.get(voters.len() / 2).copied().unwrap_or_default();
        // One period of patience, two of silence, and so on.
        !(of_majority.as_millis() / self.election.as_millis()).is_multiple_of(3)
    }

    /// `None` for a term that is over.
    fn in_term(&self, number: u64) -> Option<MutexGuard<'_, Term>> {
        let mut term = self.term.lock().unwrap_or_else(PoisonError::into_inner);
        if number > term.number {
            *term = Term {
                number,
                began: Instant::now(),
                followers: BTreeMap::new(),
            };
        }
        (number == term.number).then_some(term)
    }
}
