//! The messages in the queue of one persistent session, or of several sessions with equal queues.
//!
//! [`super::PersistentSessions`] owns the queues. A queue has references to messages, in blocks
//! that other queues may share.

use std::{ops::Range, sync::Arc};

use imbl::OrdMap;

use crate::{
    ids::{ConnId, Incarnation},
    state::persistent_sessions::{
        Message, SessionLimits, WINDOW,
        block::{BLOCK, Block, ExtendedBlocks},
        entry::bytes_of,
        held_messages::HeldMessages,
        reference::Reference,
        tick::Tick,
    },
};

/// A queue. Sessions without a connection that get the same messages share one, so its positions count from its own
/// start.
///
/// - All references have positions from `first` to below `next`.
/// - `last` is empty only if the queue is.
/// - The messages at the positions `dropped` are gone, even if the blocks still have them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionQueue {
    pub limits: SessionLimits,
    pub messages: u32,
    /// Whether its client has no connection.
    pub is_away: bool,
    /// How many messages from `first` on may have been sent; see [`WindowUnit`]. A full queue never drops these.
    pub(super) window: u16,
    /// Bytes in it.
    pub bytes: u64,
    /// The first position that the client has not acknowledged.
    pub(super) first: u64,
    /// The position of the next message.
    pub(super) next: u64,
    /// All blocks but the last, by the position of their last reference.
    blocks: OrdMap<u64, Block>,
    /// The last block, and the position of its first reference.
    last: Block,
    last_at: u64,
    /// What was dropped since the queue was full. It begins at the end of the send window, as counted in `dropped_by`.
    dropped: Range<u64>,
    dropped_by: WindowUnit,
    /// No message that cannot have been sent expires earlier. It only saves searches, and may differ between nodes.
    pub(super) earliest_expiry: Tick,
    /// No message expires more than this many ticks before one in front of it, so a search can stop early. This and the latest
    /// expiry, from which it follows, may differ between nodes too.
    pub(super) expiry_disorder: u32,
    latest_expiry: Tick,
    /// The block with the message that is dropped next, and how many messages before it were dropped.
    oldest: Block,
    oldest_dropped: u8,
}

/// What a send window counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum WindowUnit {
    /// Before feature level 10: also those whose messages were acknowledged or dropped.
    #[default]
    Positions,
    Messages,
}

/// The sum over all persistent sessions of a space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Those that have a session.
    pub logins: u32,
    pub sessions: u32,
    /// Of the messages in their queues.
    pub bytes: u64,
}

/// A session's place in a queue that others may share.
#[derive(Clone, Debug)]
pub(super) struct SharedQueue {
    /// The session's own position where the queue starts.
    pub(super) start: u64,
    pub(super) queue: Arc<SessionQueue>,
    /// The session's owner, which a broadcast would otherwise look up by name for each receiver. Snapshots do not have it.
    pub(super) connection: Option<(Incarnation, ConnId)>,
}

impl SharedQueue {
    pub(super) fn new(start: u64, queue: Arc<SessionQueue>) -> Self {
        Self {
            start,
            queue,
            connection: None,
        }
    }

    /// The first position that the client has not acknowledged.
    pub(super) fn first(&self) -> u64 {
        self.start + self.queue.first
    }

    /// The position of the next message.
    pub(super) fn next(&self) -> u64 {
        self.start + self.queue.next
    }

    /// The position behind the last message that may be sent now.
    pub(super) fn window_end(&self, unit: WindowUnit) -> u64 {
        self.start + self.queue.window_end(unit)
    }

    /// How much of the send window the positions below `end` take.
    pub(super) fn window_below(&self, end: u64, unit: WindowUnit) -> u64 {
        match self.queue.has_gaps() && unit == WindowUnit::Messages {
            true => self.references(0..end).count() as u64,
            false => end.saturating_sub(self.first()),
        }
    }

    /// See [`super::PersistentSessions::set_window`].
    pub(super) fn fit_window(&mut self, asked: u16, sent: u64, unit: WindowUnit) {
        let allowed = u64::from(asked).min((self.queue.limits.messages / 2).into());
        let sent = self.window_below(sent, unit);
        let window = u16::try_from(allowed.max(sent).max(WINDOW)).unwrap_or(u16::MAX);
        if self.queue.window != window {
            self.own().set_window(window);
        }
    }

    /// The references at these positions, in order.
    pub(super) fn references(
        &self,
        positions: Range<u64>,
    ) -> impl Iterator<Item = (u64, Reference)> {
        let start = self.start;
        let within = positions.start.saturating_sub(start)..positions.end.saturating_sub(start);
        let found = self.queue.references(within);
        found.map(move |(at, reference)| (start + at, reference))
    }

    /// The queue, no longer shared, to be changed for this session alone.
    pub(super) fn own(&mut self) -> &mut SessionQueue {
        Arc::make_mut(&mut self.queue)
    }
}

impl SessionQueue {
    /// An empty queue that begins its next message at position `next`.
    pub(super) fn new(limits: SessionLimits, is_away: bool, next: u64) -> Self {
        Self {
            limits,
            messages: 0,
            is_away,
            window: WINDOW as u16,
            bytes: 0,
            first: 0,
            next,
            blocks: OrdMap::new(),
            last: Block::default(),
            last_at: 0,
            dropped: 0..0,
            dropped_by: WindowUnit::default(),
            earliest_expiry: Tick::NEVER,
            expiry_disorder: 0,
            latest_expiry: Tick::default(),
            oldest: Block::default(),
            oldest_dropped: 0,
        }
    }

    /// Whether it has reached its own bounds. Those of its space do not count: other clients may have caused that.
    pub fn is_full(&self) -> bool {
        self.messages >= self.limits.messages || self.bytes > self.limits.bytes
    }

    /// Whether it has more than these limits allow. That of a connected session may have twice as much.
    pub(super) fn is_above(&self, limits: &SessionLimits) -> bool {
        let times = if self.is_away { 1 } else { 2 };
        self.messages > limits.messages.saturating_mul(times)
            || self.bytes > limits.bytes.saturating_mul(times.into())
    }

    /// Whether a connection could withhold twice its messages. The margin is for messages that one entry adds together.
    pub(crate) fn is_far_from_withholding_limit(&self) -> bool {
        let (messages, bytes) = self.limits.max_withheld();
        self.messages < messages / 2 && self.bytes < bytes / 2
    }

    /// Whether messages that wait in front of others were dropped, since it was full.
    pub fn has_dropped(&self) -> bool {
        !self.dropped.is_empty()
    }

    /// Whether it has a connection and is long, so that answers to its publishers are held back. This begins far below
    /// the bounds: all publishers may have sent many messages already.
    pub(crate) fn is_slow(&self) -> bool {
        let is_long =
            self.messages > self.limits.messages / 16 || self.bytes > self.limits.bytes / 4;
        !self.is_away && is_long
    }

    /// Whether it is within half of the smallest send window, of the limits of [`Self::is_slow`], and of its space.
    pub(super) fn is_short(&self, usage: Usage, unit: WindowUnit) -> bool {
        let length = match unit {
            WindowUnit::Positions => self.next.saturating_sub(self.first),
            WindowUnit::Messages => self.messages.into(),
        };
        usage.bytes <= self.limits.space_bytes / 2
            && length < WINDOW / 2
            && self.messages <= self.limits.messages / 32
            && self.bytes <= self.limits.bytes / 8
    }

    /// Whether there is room for a message of so many bytes, if all bounds were `times` as large.
    pub(super) fn has_room(&self, usage: Usage, bytes: u64, times: u32) -> bool {
        let limits = &self.limits;
        let max = |bound: u64| bound.saturating_mul(u64::from(times));
        let own = self.bytes.saturating_add(bytes);
        // Each session may use its share of the space, even if others have filled the rest.
        let share = || limits.space_bytes / u64::from(usage.sessions.max(1));
        self.messages < limits.messages.saturating_mul(times)
            && own <= max(limits.bytes)
            && (usage.bytes.saturating_add(bytes) <= max(limits.space_bytes) || own <= share())
    }

    /// Adds a message at the end, even above the bounds.
    pub(super) fn push(
        &mut self,
        reference: Reference,
        message: &Message,
        extended: &mut ExtendedBlocks,
    ) {
        self.put(self.next, reference, extended);
        self.next += 1;
        self.count(message);
    }

    pub(super) fn count(&mut self, message: &Message) {
        if self.messages == 0 {
            (self.expiry_disorder, self.latest_expiry) = (0, Tick::default());
        }
        self.expiry_disorder = self
            .expiry_disorder
            .max(self.latest_expiry.since(message.expiry));
        self.latest_expiry = self.latest_expiry.max(message.expiry);
        self.messages += 1;
        self.bytes += bytes_of(message);
        self.earliest_expiry = self.earliest_expiry.min(message.expiry);
    }

    /// Puts a reference at a position behind all others.
    pub(super) fn put(
        &mut self,
        position: u64,
        reference: Reference,
        extended: &mut ExtendedBlocks,
    ) {
        let end = self.last_end();
        if self.is_last_full() || position != end {
            let last = std::mem::take(&mut self.last);
            if has_message(&last) {
                self.blocks.insert(end - 1, last);
            }
            self.last_at = position;
        }
        self.last = extended.with(&self.last, reference);
    }

    /// The position behind the last reference.
    pub(super) fn last_end(&self) -> u64 {
        self.last_at + self.last.len() as u64
    }

    /// Whether the next reference begins another block.
    pub(super) fn is_last_full(&self) -> bool {
        self.last.len() == BLOCK
    }

    /// The last block, to be replaced by an equal one.
    pub(super) fn last_mut(&mut self) -> &mut Block {
        &mut self.last
    }

    /// The references at these positions, in order.
    pub(super) fn references(
        &self,
        positions: Range<u64>,
    ) -> impl Iterator<Item = (u64, Reference)> {
        let end = positions.end;
        let from = positions.start.max(self.first);
        let dropped = self.dropped.clone();
        let earlier = (from < self.last_at).then(|| self.blocks.range(from..));
        earlier
            .into_iter()
            .flatten()
            .map(|(end, block)| (start_of(*end, block), block))
            .chain(std::iter::once((self.last_at, &self.last)))
            .flat_map(move |(at, block)| {
                let skipped = from.saturating_sub(at).min(block.len() as u64);
                let rest = &block[usize::try_from(skipped).unwrap_or_default()..];
                (at + skipped..).zip(rest.iter().copied())
            })
            .take_while(move |(at, _)| *at < end)
            .filter(move |(at, reference)| !reference.is_none() && !dropped.contains(at))
    }

    /// Whether there may be a message behind the send window. The client cannot have received it.
    pub(super) fn is_beyond_window(&self, unit: WindowUnit) -> bool {
        match unit {
            WindowUnit::Positions => self.dropped.end.max(self.window_end(unit)) < self.next,
            WindowUnit::Messages => self.messages > self.window.into(),
        }
    }

    /// Removes the oldest message behind the send window, if there is one.
    pub(super) fn drop_oldest(
        &mut self,
        held: &HeldMessages,
        unit: WindowUnit,
    ) -> Option<Reference> {
        if !self.is_beyond_window(unit) {
            return None;
        }
        if self.dropped.is_empty() || self.dropped_by != unit {
            self.clear_dropped();
            let end = self.window_end(unit);
            (self.dropped, self.dropped_by) = (end..end, unit);
        }
        while self.dropped.end < self.next {
            let Some(reference) = self.oldest.get(usize::from(self.oldest_dropped)).copied() else {
                self.find_oldest()?;
                continue;
            };
            self.oldest_dropped += 1;
            self.dropped.end += 1;
            if !reference.is_none() {
                self.messages -= 1;
                self.bytes -= held.bytes(reference.number());
                return Some(reference);
            }
        }
        None
    }

    /// Goes on to the block of the next position that is to be dropped.
    fn find_oldest(&mut self) -> Option<()> {
        if let Some(before) = self.dropped.end.checked_sub(1)
            && let Some(passed) = self.blocks.get(&before)
            && start_of(before, passed) >= self.dropped.start
        {
            self.blocks.remove(&before);
        }
        let mut found = (self.last_at, &self.last);
        if self.dropped.end < self.last_at
            && let Some((end, block)) = self.blocks.range(self.dropped.end..).next()
        {
            found = (start_of(*end, block), block);
        }
        let (at, block) = found;
        let is_over = self.dropped.end >= at + block.len() as u64;
        self.oldest = if is_over {
            Block::default()
        } else {
            Arc::clone(block)
        };
        self.dropped.end = self.dropped.end.max(at);
        self.oldest_dropped = u8::try_from(self.dropped.end - at).unwrap_or_default();
        (!is_over).then_some(())
    }

    /// Removes the references at these ascending positions, without counting them.
    pub(super) fn clear(&mut self, mut positions: &[u64]) {
        self.clear_dropped();
        while let Some(&from) = positions.first() {
            let near;
            (near, positions) =
                positions.split_at(positions.partition_point(|at| at - from < BLOCK as u64));
            self.change(from..near[near.len() - 1] + 1, |at, reference| {
                if near.binary_search(&at).is_ok() {
                    *reference = Reference::NONE;
                }
            });
        }
    }

    /// Changes the references at these positions.
    pub(super) fn change(&mut self, positions: Range<u64>, change: impl Fn(u64, &mut Reference)) {
        let changed = |at: u64, block: &Block| -> Block {
            let each = (at..).zip(block.iter().copied());
            each.map(|(at, mut reference)| {
                if positions.contains(&at) {
                    change(at, &mut reference);
                }
                reference
            })
            .collect()
        };
        let touched: Vec<_> = self
            .blocks
            .range(positions.start..)
            .map(|(end, block)| (*end, start_of(*end, block), block))
            .take_while(|(_, at, _)| *at < positions.end)
            .map(|(end, at, block)| (end, changed(at, block)))
            .collect();
        for (end, block) in touched {
            match has_message(&block) {
                true => self.blocks.insert(end, block),
                false => self.blocks.remove(&end),
            };
        }
        if self.last_at < positions.end && positions.start < self.last_end() {
            self.last = changed(self.last_at, &self.last);
        }
        self.oldest = Block::default();
        self.oldest_dropped = 0;
    }

    /// The client has acknowledged everything below a position.
    pub(super) fn advance_to(&mut self, first: u64) {
        self.clear_dropped();
        if first <= self.first {
            return;
        }
        while let Some((end, _)) = self.blocks.get_min()
            && *end < first
        {
            let end = *end;
            self.blocks.remove(&end);
        }
        self.first = first;
        if self.last_end() <= first {
            self.last = Block::default();
            self.last_at = first;
        }
    }

    pub(crate) fn window(&self) -> u16 {
        self.window
    }

    pub(super) fn set_window(&mut self, window: u16) {
        self.clear_dropped();
        self.window = window;
    }

    /// Removes the dropped messages from the blocks. This must precede whatever moves the end of the send window.
    fn clear_dropped(&mut self) {
        let dropped = std::mem::take(&mut self.dropped);
        if !dropped.is_empty() {
            self.change(dropped, |_, reference| *reference = Reference::NONE);
        }
    }

    fn has_gaps(&self) -> bool {
        self.next - self.first != u64::from(self.messages)
    }

    /// Goes through the window only if the queue has gaps.
    fn window_end(&self, unit: WindowUnit) -> u64 {
        if unit == WindowUnit::Positions || !self.has_gaps() {
            self.next.min(self.first.saturating_add(self.window.into()))
        } else if !self.is_beyond_window(unit) {
            self.next
        } else if !self.dropped.is_empty() && self.dropped_by == unit {
            self.dropped.start
        } else {
            let window = self.references(0..u64::MAX).take(self.window.into());
            window
                .last()
                .map_or(self.first, |(position, _)| position + 1)
        }
    }
}

fn has_message(block: &Block) -> bool {
    block.iter().any(|reference| !reference.is_none())
}

/// The position of a block's first reference.
fn start_of(end: u64, block: &Block) -> u64 {
    (end + 1).saturating_sub(block.len() as u64)
}
