//! The messages of a persistent session's queue that a connection has sent and the log has not removed yet.
//!
//! A window can hold thousands, so nothing that runs for each message or acknowledgement goes through all of them.

use std::collections::{BTreeSet, VecDeque};

use crate::{
    protocol::codec::{PacketId, QoS},
    session::unacked::FIRST_GROUP_ID,
    state::persistent_sessions::WINDOW,
};

/// An empty window keeps its memory if it has room for at most this many.
const KEEP: usize = 16;

/// What has to happen next with a message that was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeliveryStep {
    Puback,
    Pubrec,
    /// The client has it; PUBREL leaves when the log knows that [MQTT-4.3.3-1].
    Log,
    Pubcomp,
    /// The message was not sent, since its subscription is suspended; see [`super::suspension`].
    Withheld,
    Nothing,
}

impl DeliveryStep {
    fn is_of_qos_2(self) -> bool {
        matches!(self, Self::Pubrec | Self::Log | Self::Pubcomp)
    }

    pub(super) fn first(qos: QoS) -> Self {
        match qos {
            QoS::AtMostOnce => Self::Nothing,
            QoS::AtLeastOnce => Self::Puback,
            QoS::ExactlyOnce => Self::Pubrec,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Sent {
    position: u64,
    bytes: u32,
    id: PacketId,
    awaits: DeliveryStep,
    /// The log was asked to remove it ahead of an unacknowledged one.
    is_forgotten: bool,
}

#[derive(Debug, Default)]
pub(super) struct SentWindow {
    /// In the order of their positions. No two have the same identifier.
    sent: VecDeque<Sent>,
    /// Of all these messages.
    bytes: u64,
    /// How many of them await anything.
    unacked: u32,
    /// How many of those are at QoS 2.
    unacked_qos_2: u32,
    /// How many at the front await nothing.
    acked_front: u32,
    /// How many have an identifier that a group could use.
    group_ids: u32,
    /// How many of the unacknowledged messages are withheld, and their bytes.
    withheld: u32,
    withheld_bytes: u64,
    /// How many await the log.
    logging: u32,
    /// None below this position does.
    logging_from: u64,
}

impl SentWindow {
    pub(super) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    pub(super) fn unacked(&self) -> usize {
        (self.unacked - self.withheld) as usize
    }

    pub(super) fn has_withheld(&self) -> bool {
        self.withheld > 0
    }

    /// Whether fewer messages and bytes are withheld than these limits.
    pub(super) fn may_withhold(&self, (messages, bytes): (u32, u64)) -> bool {
        self.withheld < messages && self.withheld_bytes < bytes
    }

    /// Empties a window that has only withheld messages, and returns the first position.
    pub(super) fn take_withheld(&mut self) -> Option<u64> {
        let first = self.sent.front()?.position;
        (self.sent.len() == self.withheld as usize).then(|| {
            *self = Self::default();
            first
        })
    }

    pub(super) fn unacked_qos_2(&self) -> usize {
        self.unacked_qos_2 as usize
    }

    pub(super) fn awaits_log(&self) -> bool {
        self.logging > 0
    }

    /// Whether it has as many messages as the default window, and more than so many bytes.
    pub(super) fn is_above(&self, bytes: u64) -> bool {
        self.sent.len() as u64 >= WINDOW && self.bytes > bytes
    }

    pub(super) fn push(
        &mut self,
        (position, id): (u64, PacketId),
        bytes: usize,
        awaits: DeliveryStep,
    ) {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.bytes += u64::from(bytes);
        self.unacked += 1;
        self.group_ids += u32::from(id.value() >= FIRST_GROUP_ID);
        self.sent.push_back(Sent {
            position,
            bytes,
            id,
            awaits: DeliveryStep::Puback,
            is_forgotten: false,
        });
        self.set(self.sent.len() - 1, awaits);
    }

    /// The index of the message with an identifier.
    pub(super) fn find(&self, id: PacketId) -> Option<usize> {
        if id.value() >= FIRST_GROUP_ID && self.group_ids == 0 {
            return None;
        }
        let is_at = |at: &usize| self.sent.get(*at).is_some_and(|sent| sent.id == id);
        // Identifiers count up, except across gaps. These are mostly near the front, behind a message that is never acknowledged.
        let from_back =
            || (self.sent.len() - 1).checked_sub(id.steps_to(self.sent.back()?.id) as usize);
        Some(self.sent.front()?.id.steps_to(id) as usize)
            .filter(is_at)
            .or_else(|| from_back().filter(is_at))
            .or_else(|| self.sent.iter().position(|sent| sent.id == id))
    }

    /// Whether a message below a position has this identifier.
    #[inline]
    pub(super) fn has_id_below(&self, id: PacketId, position: u64) -> bool {
        let mut earlier = self.sent.iter().take_while(|sent| sent.position < position);
        earlier.any(|sent| sent.id == id)
    }

    pub(super) fn ids(&self) -> BTreeSet<PacketId> {
        self.sent.iter().map(|sent| sent.id).collect()
    }

    /// The position and the next step of the message at an index that [`Self::find`] gave.
    pub(super) fn get(&self, at: usize) -> (u64, DeliveryStep) {
        (self.sent[at].position, self.sent[at].awaits)
    }

    /// The message must await something.
    pub(super) fn set(&mut self, at: usize, to: DeliveryStep) {
        let from = std::mem::replace(&mut self.sent[at].awaits, to);
        if to == DeliveryStep::Log
            && (self.logging == 0 || self.sent[at].position < self.logging_from)
        {
            self.logging_from = self.sent[at].position;
        }
        self.logging += u32::from(to == DeliveryStep::Log);
        self.logging -= u32::from(from == DeliveryStep::Log);
        self.unacked_qos_2 += u32::from(to.is_of_qos_2());
        self.unacked_qos_2 -= u32::from(from.is_of_qos_2());
        if to == DeliveryStep::Withheld {
            self.withheld += 1;
            self.withheld_bytes += u64::from(self.sent[at].bytes);
        } else if from == DeliveryStep::Withheld {
            self.withheld -= 1;
            self.withheld_bytes -= u64::from(self.sent[at].bytes);
        }
        if to == DeliveryStep::Nothing {
            self.unacked -= 1;
            self.extend_acked_front();
        }
    }

    /// Offers the messages that await the log to `release`, in order, until it declines one. The others then await PUBCOMP.
    pub(super) fn release(&mut self, mut release: impl FnMut(u64, PacketId) -> bool) {
        if self.logging == 0 {
            return;
        }
        let from = self
            .sent
            .partition_point(|sent| sent.position < self.logging_from);
        for at in from..self.sent.len() {
            let Sent {
                position,
                id,
                awaits,
                ..
            } = self.sent[at];
            self.logging_from = position;
            if self.logging == 0 || (awaits == DeliveryStep::Log && !release(position, id)) {
                return;
            }
            if awaits == DeliveryStep::Log {
                self.set(at, DeliveryStep::Pubcomp);
            }
        }
    }

    /// The log has removed everything below a position.
    pub(super) fn remove_below(&mut self, first: u64) {
        while let Some(&sent) = self.sent.front().filter(|sent| sent.position < first) {
            if sent.awaits != DeliveryStep::Nothing {
                self.set(0, DeliveryStep::Nothing);
            }
            self.sent.pop_front();
            self.acked_front -= 1;
            self.bytes -= u64::from(sent.bytes);
            self.group_ids -= u32::from(sent.id.value() >= FIRST_GROUP_ID);
        }
        if self.sent.is_empty() && self.sent.capacity() > KEEP {
            self.sent = VecDeque::new();
        }
    }

    pub(super) fn first_unacked(&self) -> Option<u64> {
        self.sent
            .get(self.acked_front as usize)
            .map(|sent| sent.position)
    }

    /// Whether a message is acknowledged although one before it is not.
    pub(super) fn has_acked_behind_unacked(&self) -> bool {
        self.sent.len() > (self.unacked + self.acked_front) as usize
    }

    /// The positions that are acknowledged although one before them is not.
    pub(super) fn acked_behind_unacked(&self) -> Vec<u64> {
        let behind = self.sent.range(self.acked_front as usize..);
        let acked = behind.filter(|sent| sent.awaits == DeliveryStep::Nothing);
        acked.map(|sent| sent.position).collect()
    }

    /// Returns those of [`Self::acked_behind_unacked`], and marks them for [`Self::remove_forgotten`].
    pub(super) fn forget(&mut self) -> Vec<u64> {
        for sent in self.sent.range_mut(self.acked_front as usize..) {
            sent.is_forgotten = sent.awaits == DeliveryStep::Nothing;
        }
        self.acked_behind_unacked()
    }

    pub(super) fn remove_forgotten(&mut self) {
        self.sent.retain(|sent| {
            if sent.is_forgotten {
                self.bytes -= u64::from(sent.bytes);
                self.group_ids -= u32::from(sent.id.value() >= FIRST_GROUP_ID);
            }
            !sent.is_forgotten
        });
        self.acked_front = 0;
        self.extend_acked_front();
    }

    fn extend_acked_front(&mut self) {
        let is_acked = |sent: &Sent| sent.awaits == DeliveryStep::Nothing;
        while self
            .sent
            .get(self.acked_front as usize)
            .is_some_and(is_acked)
        {
            self.acked_front += 1;
        }
    }
}
