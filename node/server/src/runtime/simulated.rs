//! Makes the clock, randomness and blocking work of one thread repeatable, for the Raft simulation.
//!
//! Exists in tests only. Threads that never call [`enter`] behave as in the product.

use std::cell::Cell;

use tokio::time::Instant;

thread_local! {
    static START: Cell<Option<Instant>> = const { Cell::new(None) };
    static RANDOM: Cell<u64> = const { Cell::new(0) };
}

/// From now on this thread follows the paused clock of its Tokio runtime, and draws random numbers from the seed.
pub(crate) fn enter(seed: u64) {
    START.set(Some(Instant::now()));
    RANDOM.set(seed);
}

pub(crate) fn is_active() -> bool {
    START.get().is_some()
}

/// Nanoseconds since [`enter`].
pub(crate) fn nanos() -> Option<u64> {
    START.get().map(|start| start.elapsed().as_nanos() as u64)
}

/// The next number of the seed (SplitMix64).
pub(crate) fn random() -> Option<u64> {
    START.get()?;
    RANDOM.set(RANDOM.get().wrapping_add(0x9e37_79b9_7f4a_7c15));
    let mut z = RANDOM.get();
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    Some(z ^ (z >> 31))
}
