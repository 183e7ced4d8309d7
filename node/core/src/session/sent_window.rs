//! The messages of a persistent session's queue that a connection has sent and the log has not removed yet.
//!
//! A window can hold thousands, so nothing that runs for each message or acknowledgement goes through all of them.

use std::collections::VecDeque;

use crate::{
    protocol::codec::{PacketId, QoS},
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
    Nothing,
}

impl DeliveryStep {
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
    awaits: DeliveryStep,
}

#[derive(Debug, Default)]
pub(super) struct SentWindow {
    /// In the order of their positions.
    sent: VecDeque<Sent>,
    /// Of all these messages.
    bytes: u64,
    /// How many of them await anything.
    unacked: u32,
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
        self.unacked as usize
    }

    pub(super) fn awaits_log(&self) -> bool {
        self.logging > 0
    }

    /// Whether it has as many messages as the default window, and more than so many bytes.
    pub(super) fn is_above(&self, bytes: u64) -> bool {
        self.sent.len() as u64 >= WINDOW && self.bytes > bytes
    }

    pub(super) fn push(&mut self, position: u64, bytes: usize, awaits: DeliveryStep) {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.bytes += u64::from(bytes);
        self.sent.push_back(Sent {
            position,
            bytes,
            awaits: DeliveryStep::Nothing,
        });
        self.set(self.sent.len() - 1, awaits);
    }

    /// The index of the message with an identifier. `id_of` gives that of a position.
    pub(super) fn find(&self, id: PacketId, id_of: impl Fn(u64) -> PacketId) -> Option<usize> {
        let is_it = |sent: &Sent| id_of(sent.position) == id;
        // Identifiers count up with the positions, except across the gaps that a full queue leaves.
        let first = id_of(self.sent.front()?.position);
        let guess = first.steps_to(id) as usize;
        if self.sent.get(guess).is_some_and(is_it) {
            return Some(guess);
        }
        self.sent.iter().position(is_it)
    }

    /// The position and the next step of the message at an index that [`Self::find`] gave.
    pub(super) fn get(&self, at: usize) -> (u64, DeliveryStep) {
        (self.sent[at].position, self.sent[at].awaits)
    }

    pub(super) fn set(&mut self, at: usize, to: DeliveryStep) {
        let from = std::mem::replace(&mut self.sent[at].awaits, to);
        if to == DeliveryStep::Log
            && (self.logging == 0 || self.sent[at].position < self.logging_from)
        {
            self.logging_from = self.sent[at].position;
        }
        self.unacked += u32::from(to != DeliveryStep::Nothing);
        self.unacked -= u32::from(from != DeliveryStep::Nothing);
        self.logging += u32::from(to == DeliveryStep::Log);
        self.logging -= u32::from(from == DeliveryStep::Log);
    }

    /// Offers the messages that await the log to `release`, in order, until it declines one. The others then await PUBCOMP.
    pub(super) fn release(&mut self, mut release: impl FnMut(u64) -> bool) {
        if self.logging == 0 {
            return;
        }
        let from = self
            .sent
            .partition_point(|sent| sent.position < self.logging_from);
        for at in from..self.sent.len() {
            let (position, awaits) = self.get(at);
            self.logging_from = position;
            if self.logging == 0 || (awaits == DeliveryStep::Log && !release(position)) {
                return;
            }
            if awaits == DeliveryStep::Log {
                self.set(at, DeliveryStep::Pubcomp);
            }
        }
    }

    /// The log has removed everything below a position.
    pub(super) fn remove_below(&mut self, first: u64) {
        while let Some(sent) = self.sent.front().filter(|sent| sent.position < first) {
            self.bytes -= u64::from(sent.bytes);
            self.set(0, DeliveryStep::Nothing);
            self.sent.pop_front();
        }
        if self.sent.is_empty() && self.sent.capacity() > KEEP {
            self.sent = VecDeque::new();
        }
    }

    pub(super) fn first_unacked(&self) -> Option<u64> {
        let open = self
            .sent
            .iter()
            .find(|sent| sent.awaits != DeliveryStep::Nothing);
        open.map(|sent| sent.position)
    }

    /// The positions that are acknowledged although one before them is not.
    pub(super) fn acked_behind_unacked(&self) -> Vec<u64> {
        let is_done = |sent: &&Sent| sent.awaits == DeliveryStep::Nothing;
        let behind = self.sent.iter().skip_while(is_done);
        behind.filter(is_done).map(|sent| sent.position).collect()
    }
}
