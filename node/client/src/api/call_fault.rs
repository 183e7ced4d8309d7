//! Why a call has no answer of the server.

use std::time::Duration;

use super::ConnectError;

/// The largest answer that is read: a page of 1,000 resources with labels stays far below.
pub(super) const MAX_ANSWER: usize = 64 * 1024 * 1024;

/// What went wrong on the way to the server or back.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallFault {
    #[error("{0}")]
    NoConnection(ConnectError),
    /// The server took the call, and then nothing came for so long.
    #[error("timed out after {} s", .0.as_secs_f32())]
    Silent(Duration),
    /// The connection broke before the whole answer was there.
    #[error("{0}")]
    Broken(String),
    #[error("the response exceeds {} MiB", MAX_ANSWER / 1024 / 1024)]
    TooLarge,
}

impl CallFault {
    /// The answer has an end, but not that of a whole one.
    pub(super) fn cut() -> Self {
        Self::Broken("the response was truncated".to_owned())
    }
}
