//! A client's queue as its shard sees it.
//!
//! Control sends a new [`Backlog`] to the shard whenever the queue has changed. The shard reads the messages from it
//! one by one.

use std::{fmt, ops::Range, sync::Arc};

use crate::{
    protocol::codec::PacketId,
    state::persistent_sessions::{
        DeliveryState, PacketIds, QueueEntry, SessionFilters, SessionNumber,
        held_messages::HeldMessages, session_queue::SharedQueue,
    },
};

/// The queue of one session after one entry of the log. It keeps all messages of that time in memory, so its owner has
/// to drop it when there is nothing left to send.
#[derive(Clone)]
pub struct Backlog {
    pub(super) queue: SharedQueue,
    pub(super) held: HeldMessages,
    pub(super) session: SessionNumber,
    pub(super) delivery: Option<Arc<DeliveryState>>,
    /// The position behind the last message that may be sent now.
    pub(crate) window_end: u64,
    /// Whether the log takes [`crate::state::replica::SessionUpdate::Renumber`].
    pub(crate) can_renumber: bool,
    /// The number of the newest message in any queue. Later ones have higher numbers.
    pub(crate) last_message: u64,
    /// Later messages wait for the next backlog, since QoS 0 messages that precede them are still to come.
    pub(crate) held_after: Option<u64>,
    /// Whether it has no room for another message. A client that lets its queue fill up is closed.
    pub is_full: bool,
    /// Whether it is far from the end of the send window, and from slowing its publishers.
    pub is_short: bool,
    /// The first position that the client has not acknowledged, as far as the log knows.
    pub first: u64,
    /// Below this position, an earlier connection may have sent the messages.
    pub sent: u64,
    /// Below this position, an earlier connection is known to have sent them, so they no longer expire. At most `sent`.
    pub begun: u64,
    /// The position of the next message.
    pub next: u64,
    /// SUBSCRIBEs and UNSUBSCRIBEs of the session that the log has answered.
    pub answered: u64,
    /// Which messages the queue takes; `None` if all subscriptions since the session began were at QoS 0, or all above.
    pub filters: Option<SessionFilters>,
}

impl Backlog {
    /// The first message from this position on that may be sent now, and its position.
    pub(crate) fn at_or_after(&self, position: u64) -> Option<(u64, QueueEntry)> {
        self.entry(position..self.window_end)
    }

    /// The first entry at or after a position, even if it is beyond the send window.
    pub(crate) fn at_or_beyond_window(&self, position: u64) -> Option<(u64, QueueEntry)> {
        self.entry(position..self.next)
    }

    /// The position and number of the first message from this position on, even if it may not be sent yet.
    pub(crate) fn next_message(&self, position: u64) -> Option<(u64, u64)> {
        let mut later =
            (position < self.next).then(|| self.queue.references(position..self.next))?;
        later
            .next()
            .map(|(position, reference)| (position, reference.number()))
    }

    /// Also those beyond the send window.
    pub(crate) fn entries_from(&self, position: u64) -> impl Iterator<Item = QueueEntry> {
        let references = self.queue.references(position..self.next);
        references.filter_map(|(_, reference)| self.held.entry(reference))
    }

    #[inline]
    pub(crate) fn packet_ids(&self) -> &PacketIds {
        self.delivery
            .as_ref()
            .map_or(PacketIds::INITIAL, |state| &state.packet_ids)
    }

    /// Whether retained messages wait for space in it.
    pub(crate) fn awaits_retained(&self) -> bool {
        self.delivery
            .as_ref()
            .is_some_and(|state| !state.retained.is_empty())
    }

    /// The limit on the bytes of the queue.
    pub(crate) fn max_bytes(&self) -> u64 {
        self.queue.queue.limits.bytes
    }

    /// See [`super::SessionLimits::max_withheld`].
    pub(crate) fn max_withheld(&self) -> (u32, u64) {
        self.queue.queue.limits.max_withheld()
    }

    pub(crate) fn window(&self) -> u16 {
        self.queue.queue.window()
    }

    /// The entry at a position.
    pub(crate) fn get(&self, position: u64) -> Option<QueueEntry> {
        let (_, entry) = self.entry(position..position.checked_add(1)?)?;
        Some(entry)
    }

    fn entry(&self, positions: Range<u64>) -> Option<(u64, QueueEntry)> {
        if positions.is_empty() {
            return None;
        }
        let mut found = self.queue.references(positions);
        let (position, reference) = found.next()?;
        Some((position, self.held.entry(reference)?))
    }

    /// The packet identifier of a position, in a queue that was never renumbered.
    pub(crate) fn packet_id(position: u64) -> PacketId {
        PacketIds::INITIAL.of(position)
    }
}

impl fmt::Debug for Backlog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backlog")
            .field("session", &self.session)
            .field("first", &self.first)
            .field("next", &self.next)
            .finish_non_exhaustive()
    }
}
