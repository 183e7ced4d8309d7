//! Whether the memory limits of the nodes leave room for a larger state.
//!
//! As with disks, every node checks its own and tells the leader (`upkeep`), which answers for the cluster. Unlike with disks, one
//! low member is enough to refuse growth: every member holds the whole state, and one that it outgrows is killed at each start.

use std::sync::{
    Mutex, PoisonError,
    atomic::{AtomicBool, Ordering},
};

use mainstay_core::state::replica::Replica;

use super::metrics;
use crate::runtime::cgroup::{MemoryCgroup, MemoryUse};

/// The part of the limit that is kept for bursts, and for what is accepted until all nodes refuse.
const RESERVE_SHARE: u64 = 8;
const MAX_RESERVE: u64 = 1 << 30;

// Memory per item, without topics and payloads. `node/docs/operate/memory-limit.md` lists them.
const RESOURCE_BYTES: u64 = 3_000;
const SESSION_BYTES: u64 = 2_000;
const RETAINED_BYTES: u64 = 300;
const QUEUED_BYTES: u64 = 80;

/// What a node needs to watch its memory limit.
#[derive(Clone, Debug)]
pub struct MemoryLimit {
    pub cgroup: MemoryCgroup,
    /// `limits.queue_memory_bytes`: contents of queued messages beyond it are on disk.
    pub queue_memory: u64,
}

impl MemoryLimit {
    /// Estimates the memory that a copy of the state takes, in constant time.
    pub(super) fn state_bytes(&self, state: &Replica) -> u64 {
        let sessions = state.persistent_sessions();
        let contents = state.retained_bytes() as u64
            + sessions.content_bytes().min(self.queue_memory)
            + state.spools().open_bytes()
            + state.data_groups().relay_bytes() as u64;
        // The allocator rounds sizes up by as much as a quarter.
        contents
            + contents / 4
            + state.catalog().len() as u64 * RESOURCE_BYTES
            + sessions.len() as u64 * SESSION_BYTES
            + state.retained_count() as u64 * RETAINED_BYTES
            + sessions.counts().present() * QUEUED_BYTES
    }
}

/// A node's memory at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemoryCheck {
    pub(super) memory: MemoryUse,
    /// A node holds the state twice while it installs a snapshot, and up to twice while it writes one. This term also makes a
    /// deletion count at once, although the allocator keeps the freed memory for reuse.
    pub(super) state_copy: u64,
}

impl MemoryCheck {
    fn reserve(&self) -> u64 {
        (self.memory.limit / RESERVE_SHARE).min(MAX_RESERVE)
    }

    /// The limit that the state needs in order to grow.
    fn needed(&self) -> u64 {
        self.memory.used + self.state_copy + self.reserve()
    }

    /// A low node needs an eighth of the reserve more to recover, so that it does not flap.
    fn is_low(&self, was_low: bool) -> bool {
        let margin = if was_low { self.reserve() / 8 } else { 0 };
        self.needed() + margin > self.memory.limit
    }
}

/// What this node knows of the members' memory.
#[derive(Debug, Default)]
pub(super) struct Memories {
    is_own_low: AtomicBool,
    is_any_low: AtomicBool,
    low: Mutex<Vec<String>>,
}

impl Memories {
    pub(super) fn is_own_low(&self) -> bool {
        self.is_own_low.load(Ordering::Relaxed)
    }

    /// Whether the state must not grow. A low node does not wait for the leader to say so.
    pub(super) fn is_full(&self) -> bool {
        self.is_own_low() || self.is_any_low.load(Ordering::Relaxed)
    }

    /// The names of the members that are low, as the leader last said.
    pub(super) fn low(&self) -> Vec<String> {
        self.low
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Takes this node's own check; `None` without a limit.
    pub(super) fn set_own(&self, check: Option<MemoryCheck>) {
        let was_low = self.is_own_low();
        let is_low = check.is_some_and(|check| check.is_low(was_low));
        self.is_own_low.store(is_low, Ordering::Relaxed);
        let memory = check.map(|check| check.memory);
        let needed = check.map_or(0, |check| check.needed());
        metrics::memory(memory, needed, is_low, self.is_full());
        match check {
            _ if is_low == was_low => {}
            Some(check) if is_low => tracing::warn!(
                limit = check.memory.limit,
                used = check.memory.used,
                needed,
                "memory is nearly full: the state cannot grow within the cgroup limit; delete data or raise the limit"
            ),
            _ => tracing::info!("memory has room again"),
        }
    }

    /// Takes the leader's list of the members that are low.
    pub(super) fn set_low(&self, low: Vec<String>) {
        let (is_any_low, nodes) = (!low.is_empty(), low.join(", "));
        *self.low.lock().unwrap_or_else(PoisonError::into_inner) = low;
        if self.is_any_low.swap(is_any_low, Ordering::Relaxed) == is_any_low {
            return;
        }
        if is_any_low {
            tracing::warn!(
                nodes,
                "nodes are near their memory limit: writes that grow the state are refused"
            );
        } else {
            tracing::info!("no node is near its memory limit any more");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(limit: u64, used: u64, state_copy: u64) -> MemoryCheck {
        let memory = MemoryUse { limit, used };
        MemoryCheck { memory, state_copy }
    }

    #[test]
    fn a_node_is_low_without_room_for_a_second_state_and_recovers_with_a_margin() {
        let memories = Memories::default();
        let is_full = |used, state_copy| {
            memories.set_own(Some(check(6_400, used, state_copy)));
            memories.is_full()
        };
        assert!(!is_full(3_000, 2_600));
        assert!(is_full(3_001, 2_600));
        assert!(is_full(3_001, 2_500));
        assert!(!is_full(3_001, 2_499), "the allocator has returned nothing");
        assert!(is_full(5_601, 0));
        memories.set_own(None);
        assert!(!memories.is_full(), "the limit was removed");
    }

    #[test]
    fn the_reserve_of_a_large_limit_is_bounded() {
        assert_eq!(check(64 << 30, 0, 0).needed(), MAX_RESERVE);
    }

    #[test]
    fn one_low_member_is_enough() {
        let memories = Memories::default();
        memories.set_low(vec!["n2".to_owned()]);
        assert!(memories.is_full() && !memories.is_own_low());
        memories.set_low(Vec::new());
        assert!(!memories.is_full());
    }
}
