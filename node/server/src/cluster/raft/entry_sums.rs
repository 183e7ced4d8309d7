//! Checksums over ranges of recently applied entries.
//!
//! The machine adds each entry. A follower sends the sum of its new entries with each lease renewal, and the leader compares
//! it with its own. Nothing is persisted, and a mismatch only starts a state check: see `consistency`.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
};

use mainstay_proto::internal::v1::EntrySum;
use openraft::EntryPayload;

use super::types::LogEntry;

/// Entries whose sums are kept, 4 bytes each. Renewals are 0.3 s apart, so this covers over 100,000 entries a second.
const KEPT: usize = 1 << 16;

/// What the leader finds when it compares a follower's sum with its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SumComparison {
    Equal,
    Different,
    /// This node has not applied the whole range yet.
    Behind,
    /// The range starts before the oldest sum that is kept.
    Forgotten,
}

#[derive(Debug, Default)]
pub(super) struct EntrySums(Mutex<PrefixSums>);

#[derive(Debug, Default)]
struct PrefixSums {
    /// The index of the oldest entry that is covered.
    first: u64,
    /// `sums[n]` is the wrapping sum of the checksums before entry `first + n`.
    sums: VecDeque<u32>,
    /// The leader is done with the entries before this index.
    compared: u64,
}

impl EntrySums {
    pub(super) fn add(&self, entry: &LogEntry) {
        let (index, checksum) = (entry.log_id.index, checksum(entry));
        let mut prefix = self.lock();
        if prefix.sums.is_empty() || index != prefix.end() {
            // The first entry, or the first after a snapshot.
            (prefix.first, prefix.sums) = (index, VecDeque::from([0]));
        }
        let before = prefix.sums.back().copied().unwrap_or_default();
        if prefix.sums.len() == KEPT {
            prefix.sums.pop_front();
            prefix.first += 1;
        }
        prefix.sums.push_back(before.wrapping_add(checksum));
    }

    /// The entries that the leader has not compared yet, if there are any.
    pub(super) fn uncompared(&self) -> Option<EntrySum> {
        let prefix = self.lock();
        let (start, end) = (prefix.compared.max(prefix.first), prefix.end());
        let sum = prefix.sum(start, end).filter(|_| start < end)?;
        Some(EntrySum { start, end, sum })
    }

    pub(super) fn set_compared(&self, range: &EntrySum) {
        let mut prefix = self.lock();
        prefix.compared = prefix.compared.max(range.end);
    }

    pub(super) fn compare(&self, theirs: &EntrySum) -> SumComparison {
        let prefix = self.lock();
        match prefix.sum(theirs.start, theirs.end) {
            Some(ours) if ours == theirs.sum => SumComparison::Equal,
            Some(_) => SumComparison::Different,
            None if theirs.start < prefix.first => SumComparison::Forgotten,
            None => SumComparison::Behind,
        }
    }

    fn lock(&self) -> MutexGuard<'_, PrefixSums> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PrefixSums {
    /// The index after the newest entry.
    fn end(&self) -> u64 {
        self.first + self.sums.len().saturating_sub(1) as u64
    }

    fn sum(&self, start: u64, end: u64) -> Option<u32> {
        let before = |index: u64| {
            let offset = usize::try_from(index.checked_sub(self.first)?).ok()?;
            self.sums.get(offset).copied()
        };
        Some(before(end)?.wrapping_sub(before(start)?))
    }
}

/// Nodes of different releases compare this, so a changed checksum needs a new field in the renewal.
fn checksum(entry: &LogEntry) -> u32 {
    let crc = crc32c::crc32c(&entry.log_id.index.to_le_bytes());
    let crc = crc32c::crc32c_append(crc, &entry.log_id.leader_id.to_le_bytes());
    match &entry.payload {
        EntryPayload::Blank => crc,
        EntryPayload::Normal(payload) => crc32c::crc32c_append(crc, &payload.0),
        EntryPayload::Membership(membership) => {
            let members = membership.nodes().map(|(id, _)| *id);
            let ids = members.chain(membership.voter_ids());
            ids.fold(crc, |crc, id| crc32c::crc32c_append(crc, &id.to_le_bytes()))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use bytes::Bytes;

    use super::*;
    use crate::cluster::raft::types::{CommittedLeaderId, LogId, Payload};

    fn entry(term: u64, index: u64, payload: &'static [u8]) -> LogEntry {
        LogEntry {
            log_id: LogId::new(CommittedLeaderId::new(term), index),
            payload: EntryPayload::Normal(Payload(Bytes::from_static(payload))),
        }
    }

    fn sums(indexes: Range<u64>) -> EntrySums {
        let sums = EntrySums::default();
        indexes.for_each(|index| sums.add(&entry(1, index, b"a")));
        sums
    }

    #[test]
    fn each_entry_is_compared_once_and_another_payload_or_term_is_noticed() {
        let (leader, follower) = (sums(0..12), sums(5..10));
        let range = follower.uncompared().unwrap();
        assert_eq!((range.start, range.end), (5, 10));
        assert_eq!(leader.compare(&range), SumComparison::Equal);
        follower.set_compared(&range);
        assert_eq!(follower.uncompared(), None);
        for other in [entry(1, 10, b"b"), entry(2, 11, b"a")] {
            follower.add(&other);
            let range = follower.uncompared().unwrap();
            assert_eq!(range.end - range.start, 1);
            assert_eq!(leader.compare(&range), SumComparison::Different);
            follower.set_compared(&range);
        }
    }

    #[test]
    fn a_range_that_the_leader_does_not_cover_is_no_difference() {
        let range = sums(5..10).uncompared().unwrap();
        assert_eq!(sums(0..9).compare(&range), SumComparison::Behind);
        assert_eq!(sums(0..0).compare(&range), SumComparison::Behind);
        assert_eq!(sums(6..20).compare(&range), SumComparison::Forgotten);
        let long = sums(0..KEPT as u64 + 20);
        assert_eq!(long.compare(&range), SumComparison::Forgotten);
        let newest = sums(30..KEPT as u64 + 20).uncompared().unwrap();
        assert_eq!(long.compare(&newest), SumComparison::Equal);
    }

    #[test]
    fn sums_start_again_after_a_snapshot() {
        let follower = sums(0..3);
        follower.add(&entry(1, 8, b"a"));
        let range = follower.uncompared().unwrap();
        assert_eq!((range.start, range.end), (8, 9));
        assert_eq!(sums(0..9).compare(&range), SumComparison::Equal);
    }
}
