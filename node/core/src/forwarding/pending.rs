//! Messages that were read and are in no batch yet, by their key.
//!
//! A key is busy while a batch has messages of it. Its later ones wait until then, which keeps each key's order.

use std::collections::{HashMap, VecDeque, hash_map::Entry};

use crate::{forwarding::Message, protocol::topic::HashKey, time::Moment};

#[derive(Debug)]
pub(super) struct Pending {
    /// The keys that are busy or have messages. Each message has the time at which it was read.
    keys: HashMap<u64, KeyQueue, HashKey>,
    /// The keys that have messages and are not busy, longest waiting first.
    ready: VecDeque<u64>,
    /// How many messages those have.
    ready_messages: usize,
}

#[derive(Debug, Default)]
struct KeyQueue {
    messages: VecDeque<(Moment, Message)>,
    is_busy: bool,
}

impl Pending {
    pub(super) fn new(hash: HashKey) -> Self {
        Self {
            keys: HashMap::with_hasher(hash),
            ready: VecDeque::new(),
            ready_messages: 0,
        }
    }

    /// Those that are busy or have messages, in any order.
    pub(super) fn keys(&self) -> impl Iterator<Item = u64> {
        self.keys.keys().copied()
    }

    pub(super) fn messages(&self) -> impl Iterator<Item = &Message> {
        let queued = self.keys.values().flat_map(|queue| &queue.messages);
        queued.map(|(_, message)| message)
    }

    pub(super) fn ready_messages(&self) -> usize {
        self.ready_messages
    }

    /// When the first message of the next batch was read.
    pub(super) fn ready_since(&self) -> Option<Moment> {
        let (since, _) = self.keys.get(self.ready.front()?)?.messages.front()?;
        Some(*since)
    }

    pub(super) fn push(&mut self, now: Moment, key: u64, message: Message) {
        let queue = self.keys.entry(key).or_default();
        if !queue.is_busy {
            self.ready_messages += 1;
            if queue.messages.is_empty() {
                self.ready.push_back(key);
            }
        }
        queue.messages.push_back((now, message));
    }

    /// Takes up to `count` messages, of at most `bytes` unless it is a single one. Their keys, which are returned too,
    /// are busy from now on.
    pub(super) fn take(&mut self, count: usize, bytes: usize) -> (Vec<Message>, Vec<u64>) {
        let mut messages = Vec::with_capacity(count.min(self.ready_messages));
        let (mut keys, mut taken_bytes) = (Vec::new(), 0);
        while let Some(&key) = self.ready.front()
            && let Some(queue) = self.keys.get_mut(&key)
        {
            let before = queue.messages.len();
            while let Some((_, message)) = queue.messages.pop_front_if(|(_, next)| {
                messages.is_empty()
                    || messages.len() < count && taken_bytes + next.bytes.len() <= bytes
            }) {
                taken_bytes += message.bytes.len();
                messages.push(message);
            }
            if queue.messages.len() == before {
                break;
            }
            queue.is_busy = true;
            self.ready_messages -= before;
            keys.extend(self.ready.pop_front());
        }
        messages.sort_by_key(Message::offset);
        (messages, keys)
    }

    /// Removes the messages of a busy key that the predicate selects.
    pub(super) fn evict(&mut self, key: u64, mut selects: impl FnMut(&Message) -> bool) {
        if let Some(queue) = self.keys.get_mut(&key).filter(|queue| queue.is_busy) {
            queue.messages.retain(|(_, message)| !selects(message));
        }
    }

    /// The batch with these keys is done.
    pub(super) fn release(&mut self, keys: &[u64]) {
        for &key in keys {
            let Entry::Occupied(mut queue) = self.keys.entry(key) else {
                continue;
            };
            if queue.get().messages.is_empty() {
                queue.remove();
            } else {
                queue.get_mut().is_busy = false;
                self.ready_messages += queue.get().messages.len();
                self.ready.push_back(key);
            }
        }
    }
}
