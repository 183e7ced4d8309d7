//! Streams: the history of some topics, and its replays into integrations.
//!
//! A stream is a spool without a consumer. It gets its records as an integration does, and loses them by age or size.

mod edit;
mod positions;
mod range;
mod replay;
mod stream;
#[expect(
    clippy::module_inception,
    reason = "a file has the name of its one main type"
)]
mod streams;

pub use edit::{ReplayBatch, StreamEdit};
pub(in crate::state) use positions::keys_of;
pub use positions::{
    PositionKey, PositionUpdate, ReaderLag, ReaderProgress, StartTime, StoredPosition,
    StoredPositions,
};
pub use range::ScanOptions;
pub use range::{RangeError, StreamRange};
pub use replay::{Replay, ReplayState};
pub use replay::{ReplayCounts, ReplayDetails};
pub use stream::{Stream, StreamSettings};
pub(crate) use streams::FormerStreams;
pub(crate) use streams::Record;
pub use streams::Streams;
