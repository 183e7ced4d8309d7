//! How many log lines clients can provoke.
//!
//! Whoever logs what a client can make happen as often as it likes (a refused login, a broken rule of the protocol)
//! asks [`client_line`] first. There is one budget for all of them and for the whole node; what goes well, and what
//! belongs to the API, have others, so that neither hides why clients are refused.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::runtime::tasks::clock;

/// Enough to see what goes on; a storm must not be doubled by its own log.
const LINES_PER_SECOND: u64 = 10;

static CLIENTS: Lines = Lines::new();
static LOGINS: Lines = Lines::new();
static CLOSES: Lines = Lines::new();
static API: Lines = Lines::new();
static UNAUTHENTICATED: Lines = Lines::new();
static PANICS: Lines = Lines::new();

/// Whether such a line may be written now, and how many were left out before it: the line must say so. None: it is
/// left out itself.
pub fn client_line() -> Option<u64> {
    CLIENTS.take(second())
}

/// As [`client_line`], for logins that succeed.
pub(crate) fn login_line() -> Option<u64> {
    LOGINS.take(second())
}

/// As [`client_line`], for connections that the node closes.
pub(crate) fn close_line() -> Option<u64> {
    CLOSES.take(second())
}

/// As [`client_line`], for requests of the API that fail.
pub fn api_line() -> Option<u64> {
    API.take(second())
}

/// As [`api_line`], for requests without a valid token. Anybody can send those, so they must not hide other refusals.
pub fn unauthenticated_line() -> Option<u64> {
    UNAUTHENTICATED.take(second())
}

/// As [`client_line`], for panics: what a client made panic once it can make panic again.
pub(super) fn panic_line() -> Option<u64> {
    PANICS.take(second())
}

fn second() -> u64 {
    clock::nanos() / 1_000_000_000
}

/// Log lines of one second. Races between threads cost or give a line, no more.
struct Lines {
    second: AtomicU64,
    count: AtomicU64,
}

impl Lines {
    const fn new() -> Self {
        Self {
            second: AtomicU64::new(0),
            count: AtomicU64::new(0),
        }
    }

    fn take(&self, second: u64) -> Option<u64> {
        if self.second.swap(second, Ordering::Relaxed) != second {
            let count = self.count.swap(1, Ordering::Relaxed);
            return Some(count.saturating_sub(LINES_PER_SECOND));
        }
        (self.count.fetch_add(1, Ordering::Relaxed) < LINES_PER_SECOND).then_some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_has_its_lines_and_the_next_line_says_how_many_were_left_out() {
        let lines = Lines::new();
        let written = (0..100).filter(|_| lines.take(7).is_some()).count();
        assert_eq!(written as u64, LINES_PER_SECOND);
        assert_eq!(lines.take(9), Some(100 - LINES_PER_SECOND));
        assert_eq!(lines.take(9), Some(0));
    }
}
