//! The way into the log, for those that must not wait.

use metrics::Counter;
use tokio::sync::{
    mpsc::{self, error::TrySendError},
    oneshot,
};

use super::{
    ConnectionEvent,
    metrics::{LeftOutCause, dropped},
};

/// Events that wait for the writer, of at most about 2.3 KiB each: it takes them all every 20 ms, so this is
/// 400,000 a second.
pub(super) const QUEUE: usize = 8 * 1024;

/// What the writer is sent.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly every item is an event")]
pub(super) enum Item {
    Event(ConnectionEvent),
    /// Answered when everything that was pushed before is in the files.
    Flush(oneshot::Sender<()>),
    Stop,
}

/// Takes events. A clone leads into the same log.
#[derive(Clone)]
pub struct EventSink {
    queue: mpsc::Sender<Item>,
    full: Counter,
}

impl Default for EventSink {
    fn default() -> Self {
        Self::none()
    }
}

impl std::fmt::Debug for EventSink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EventSink").finish_non_exhaustive()
    }
}

impl EventSink {
    pub(super) fn new(queue: mpsc::Sender<Item>) -> Self {
        Self {
            queue,
            full: dropped(LeftOutCause::QueueFull),
        }
    }

    /// A sink that forgets everything, for those who run without a log.
    pub(crate) fn none() -> Self {
        let (queue, _) = mpsc::channel(1);
        Self::new(queue)
    }

    /// Takes an event, or drops and counts it where the writer is too far behind. Never waits.
    pub(crate) fn push(&self, event: ConnectionEvent) {
        match self.queue.try_send(Item::Event(event)) {
            // Closed: the node stops, or nobody wants a log.
            Ok(()) | Err(TrySendError::Closed(_)) => {}
            Err(TrySendError::Full(_)) => self.full.increment(1),
        }
    }
}
