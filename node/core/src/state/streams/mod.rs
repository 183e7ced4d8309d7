//! Streams: the history of some topics, and its replays into integrations.
//!
//! A stream is a spool without a consumer. It gets its records as an integration does, and loses them by age or size.

mod edit;
mod range;
mod replay;
mod stream;
#[expect(
    clippy::module_inception,
    reason = "a file has the name of its one main type"
)]
mod streams;

pub use edit::{ReplayBatch, StreamEdit};
pub use range::{RangeError, StreamRange};
pub use replay::{Replay, ReplayState};
pub use stream::{Stream, StreamSettings};
pub use streams::{Record, Streams};
