//! Enforces `limits.max_connections`. A connection counts from its CONNECT until it is closed. The metric
//! `mainstay_connections` is in `metrics.rs`.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

/// The connections of a node, and how many there may be. A clone shares the count.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionCount {
    open: Arc<AtomicUsize>,
    max: usize,
}

/// A connection that is counted until this is dropped.
#[derive(Debug)]
pub struct CountedConnection {
    open: Arc<AtomicUsize>,
}

impl ConnectionCount {
    pub(crate) fn new(max: usize) -> Self {
        Self {
            open: Arc::default(),
            max,
        }
    }

    /// How many there are.
    pub(crate) fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// Counts a connection, unless there are as many as there may be.
    pub(crate) fn add(&self) -> Option<CountedConnection> {
        let add = |open: usize| (open < self.max).then_some(open + 1);
        let added = self
            .open
            .try_update(Ordering::Relaxed, Ordering::Relaxed, add);
        added.ok().map(|_| self.counted())
    }

    /// Counts a connection that takes the place of another: for a moment there is one more than there may be.
    pub(crate) fn add_replacing(&self) -> CountedConnection {
        self.open.fetch_add(1, Ordering::Relaxed);
        self.counted()
    }

    fn counted(&self) -> CountedConnection {
        CountedConnection {
            open: Arc::clone(&self.open),
        }
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_replace_their_connection_let_nobody_else_in() {
        let count = ConnectionCount::new(2);
        let (mut first, second) = (count.add().unwrap(), count.add().unwrap());
        for _ in 0..3 {
            // The new connection is there before the old one is closed.
            first = count.add_replacing();
            assert!(count.add().is_none());
        }
        drop(second);
        assert!(count.add().is_some());
        drop(first);
    }
}
