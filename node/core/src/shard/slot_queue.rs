//! Connections that wait in order: for a step of long work, or for space in a spool.

use std::collections::{BTreeSet, VecDeque};

/// First in, first out. A slot that is queued already keeps its position.
#[derive(Debug, Default)]
pub(super) struct SlotQueue {
    order: VecDeque<u32>,
    queued: BTreeSet<u32>,
}

impl SlotQueue {
    pub(super) fn push(&mut self, slot: u32) {
        if self.queued.insert(slot) {
            self.order.push_back(slot);
        }
    }

    pub(super) fn pop(&mut self) -> Option<u32> {
        let slot = self.order.pop_front()?;
        self.queued.remove(&slot);
        Some(slot)
    }

    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}
