//! Which contents stay in memory: the newest, as far as the bound goes.
//!
//! Owned by the state machine, which shows it each message that comes into queues and lets it relieve memory between
//! two runs of entries. What is consumed soon costs a place in a list and a look, and never the disk.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};

use mainstay_core::state::persistent_sessions::Message;
use tokio::sync::mpsc;

use super::Error;
use crate::storage::queued_messages::disk::Item;

/// What a message counts for beside its content: its own memory, and that of topic and payload as such.
const OWN_BYTES: usize = 192;
/// Bytes that are handed to the writer at once.
const BATCH: usize = 1024 * 1024;

/// The messages whose contents are in memory, as far as is known.
///
/// - `recent` has consumed ones too, until the next look or until they are the oldest.
/// - A look comes with each quarter of the bound that is added, so that a message is looked at four times at most.
#[derive(Debug)]
pub struct ContentCache {
    bound: usize,
    /// Oldest first, with what each counts for.
    recent: VecDeque<(Weak<Message>, u32)>,
    /// Bytes that were added since the last look.
    fresh: usize,
    /// Bytes that the last look found to be too many, and that are not handed over yet.
    surplus: usize,
    writer: mpsc::Sender<Item>,
}

impl ContentCache {
    pub(super) fn new(bound: usize, writer: mpsc::Sender<Item>) -> Self {
        Self {
            bound,
            recent: VecDeque::new(),
            fresh: 0,
            surplus: 0,
            writer,
        }
    }

    /// Keeps all contents in memory, without a disk or a thread.
    #[cfg(test)]
    pub(crate) fn unbounded() -> Self {
        Self::new(usize::MAX, mpsc::channel(1).0)
    }

    /// One for another state, with the same bound and disk.
    pub fn anew(&self) -> Self {
        Self::new(self.bound, self.writer.clone())
    }

    /// A message came into queues.
    pub fn add(&mut self, message: &Arc<Message>) {
        let bytes = message.bytes() + OWN_BYTES;
        self.fresh += bytes;
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.recent.push_back((Arc::downgrade(message), bytes));
    }

    /// Lets the oldest contents go to disk if there are too many. Waits while the disk is behind.
    ///
    /// # Errors
    /// Contents are no longer written.
    pub(crate) async fn relieve(&mut self) -> Result<(), Error> {
        while let Some(batch) = self.surplus() {
            let sent = self.writer.send(Item::Put(batch)).await;
            sent.map_err(|_| Error::Closed)?;
        }
        Ok(())
    }

    /// As [`Self::relieve`], for who is allowed to block.
    ///
    /// # Errors
    /// Contents are no longer written.
    pub(crate) fn relieve_blocking(&mut self) -> Result<(), Error> {
        while let Some(batch) = self.surplus() {
            self.put(batch)?;
        }
        Ok(())
    }

    /// Moves contents together whose neighbours on disk are gone: one message that nobody fetches would keep the place of
    /// a dozen. To be called now and then with all messages, in the order of their numbers, by who is allowed to block.
    ///
    /// # Errors
    /// Contents cannot be read back, or are no longer written.
    pub(crate) fn tidy<'a>(
        &self,
        messages: impl IntoIterator<Item = &'a Arc<Message>>,
    ) -> Result<(), Error> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for message in messages {
            if !message.is_left_over() {
                continue;
            }
            message.bring_back()?;
            bytes += message.bytes();
            batch.push(Arc::downgrade(message));
            if bytes >= BATCH {
                bytes = 0;
                self.put(std::mem::take(&mut batch))?;
            }
        }
        if batch.is_empty() {
            return Ok(());
        }
        self.put(batch)
    }

    fn put(&self, batch: Vec<Weak<Message>>) -> Result<(), Error> {
        let sent = self.writer.blocking_send(Item::Put(batch));
        sent.map_err(|_| Error::Closed)
    }

    /// The next batch that has to go. A look leaves three quarters of the bound, and with them room until the next one.
    fn surplus(&mut self) -> Option<Vec<Weak<Message>>> {
        // A weak reference keeps the message's allocation, which is best reused while it is in the CPU cache.
        let is_gone = |(message, _): &mut (Weak<Message>, u32)| message.strong_count() == 0;
        while let Some((_, size)) = self.recent.pop_front_if(is_gone) {
            self.surplus = self.surplus.saturating_sub(size as usize);
        }
        if self.fresh > self.bound / 4 {
            self.fresh = 0;
            self.recent
                .retain(|(message, _)| message.strong_count() > 0);
            let held: usize = self.recent.iter().map(|(_, bytes)| *bytes as usize).sum();
            self.surplus = held.saturating_sub(self.bound / 4 * 3);
        }
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while self.surplus > 0 && bytes < BATCH {
            let (message, size) = self.recent.pop_front()?;
            self.surplus = self.surplus.saturating_sub(size as usize);
            bytes += size as usize;
            batch.push(message);
        }
        (!batch.is_empty()).then_some(batch)
    }
}

#[cfg(test)]
mod tests {
    use mainstay_core::{
        protocol::{body::Body, topic::TopicName},
        state::persistent_sessions::Content,
    };

    use super::*;

    #[test]
    fn the_oldest_messages_are_forgotten_as_soon_as_they_are_consumed() {
        let mut cache = ContentCache::unbounded();
        let [first, second] = [1, 2].map(|number| {
            let (topic, body) = (TopicName::new("t").unwrap(), Body::default());
            Arc::new(Message::new(number, Content { topic, body }))
        });
        cache.add(&first);
        cache.add(&second);
        drop(first);
        cache.relieve_blocking().unwrap();
        assert_eq!(cache.recent.len(), 1);
        assert_eq!(Arc::weak_count(&second), 1);
    }
}
