//! Counts the messages that a forwarder has in memory.

use crate::forwarding::Message;

#[derive(Debug, Default)]
pub(super) struct Window {
    pub(super) all: Usage,
    /// Those that were read for keys that catch up.
    pub(super) late: Usage,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) messages: usize,
    pub(super) bytes: usize,
}

impl Window {
    pub(super) fn add(&mut self, message: &Message) {
        for usage in self.usages(message) {
            usage.messages += 1;
            usage.bytes += message.size();
        }
    }

    pub(super) fn remove(&mut self, message: &Message) {
        for usage in self.usages(message) {
            usage.messages -= 1;
            usage.bytes -= message.size();
        }
    }

    fn usages(&mut self, message: &Message) -> impl Iterator<Item = &mut Usage> {
        std::iter::once(&mut self.all).chain(message.is_late.then_some(&mut self.late))
    }
}
