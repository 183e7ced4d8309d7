//! A read-only question that runs on a shard's thread, between two steps of its round.
//!
//! The shard's clients wait meanwhile, so a query must be short and must not block.

use std::fmt;

use mainstay_core::{shard::Shard, time::Moment};
use tokio::sync::oneshot;

use super::{conn::Conn, disconnects::DisconnectHistory};

#[derive(Clone, Copy)]
pub(super) struct ShardView<'a> {
    pub(super) core: &'a Shard,
    /// By slot.
    pub(super) conns: &'a [Option<Conn>],
    pub(super) disconnects: &'a DisconnectHistory,
    pub(super) now: Moment,
}

pub(super) struct Query(Box<dyn FnOnce(&ShardView<'_>) + Send>);

impl Query {
    pub(super) fn new<T: Send + 'static>(
        read: impl FnOnce(&ShardView<'_>) -> T + Send + 'static,
    ) -> (Self, oneshot::Receiver<T>) {
        let (reply, result) = oneshot::channel();
        let run = move |view: &ShardView<'_>| {
            // A shard that is behind skips the queries that have timed out.
            if !reply.is_closed() {
                _ = reply.send(read(view));
            }
        };
        (Self(Box::new(run)), result)
    }

    pub(super) fn run(self, view: &ShardView<'_>) {
        (self.0)(view);
    }
}

impl fmt::Debug for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Query")
    }
}
