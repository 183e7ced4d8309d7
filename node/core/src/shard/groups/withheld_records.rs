//! The records of a partition that its consumer has read and left in the spool, because only the wall clock calls them expired.
//!
//! The consumer reads on, so they stall nothing. Only their offsets stay in memory.

use std::{collections::BTreeMap, ops::Range};

use crate::{
    protocol::body::{Expiry, WithheldBound},
    time::{ClusterTime, MessageTime},
};

/// The records of a run are dropped together, so this bounds the work for one.
const RUN_RECORDS: u64 = 1_024;

#[derive(Debug, Default)]
pub(super) struct WithheldRecords {
    /// By the first of consecutive offsets: their end, and their last deadline by the cluster clock.
    runs: BTreeMap<u64, (u64, ClusterTime)>,
    bound: WithheldBound,
}

impl WithheldRecords {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    pub(super) fn add(&mut self, offset: u64, expiry: Expiry, now: MessageTime) {
        if self.is_empty() {
            self.bound = WithheldBound::default();
        }
        self.bound.add(expiry, now);
        match self.runs.range_mut(..offset).next_back() {
            Some((first, (end, at))) if *end == offset && offset - first < RUN_RECORDS => {
                (*end, *at) = (offset + 1, expiry.at.max(*at));
            }
            _ => _ = self.runs.insert(offset, (offset + 1, expiry.at)),
        }
    }

    /// Whether some may be deliverable again.
    pub(super) fn is_outdated(&self, now: MessageTime) -> bool {
        !self.is_empty() && self.bound.is_outdated(now)
    }

    /// Removes the first run if it begins below `offset`, or has expired by the cluster clock.
    pub(super) fn pop(&mut self, offset: u64, now: ClusterTime) -> Option<Range<u64>> {
        let run = self.runs.first_entry()?;
        let (first, (end, at)) = (*run.key(), *run.get());
        (first < offset || at <= now).then(|| {
            run.remove();
            first..end
        })
    }
}
