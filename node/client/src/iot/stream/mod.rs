//! `mainstay stream`: streams, their messages, and replays into integrations.

mod edit;
mod position;
mod read;
mod replay;
mod tree;

pub(super) use replay::describe as describe_replay;
pub use tree::StreamCommand;

pub(super) const STREAMS: &str = "mainstay.v1.StreamService";
