//! Keeps the [`DeliveryState`] of the sessions that have one.

use std::{hash::Hasher, sync::Arc};

use siphasher::sip::SipHasher13;

use crate::{
    protocol::{
        codec::PacketId,
        topic::{TopicFilter, TopicName},
    },
    state::persistent_sessions::{
        DeliveryState, PacketIds, PersistentSessions, RetainedScan, SessionNumber, Unacknowledged,
        session_queue::WindowUnit,
    },
};

/// Beyond this, a value may come both live and as a copy.
const MAX_QUEUED_LIVE: usize = 1_000;

impl PersistentSessions {
    /// The first message of a queue, if a connection has ended or a later message was acknowledged since it was sent.
    pub fn unacknowledged(&self, number: SessionNumber) -> Option<Unacknowledged> {
        let oldest = self.deliveries.get(&number)?.oldest?;
        (Some(oldest.position) == self.first_unacked(number)).then_some(oldest)
    }

    /// A value that changes with each acknowledgement of a session's client.
    pub(crate) fn progress(&self, number: SessionNumber) -> Option<(u64, u64)> {
        let later = self.unacknowledged(number).map(|one| one.later_messages);
        Some((self.first_unacked(number)?, later.unwrap_or(0)))
    }

    /// Restarts the packet identifiers at a position that no connection has sent.
    pub(crate) fn renumber(&mut self, number: SessionNumber, position: u64, id: PacketId) {
        let Some(queue) = self.queues.get(&number).cloned() else {
            return;
        };
        self.update_delivery(number, |state| {
            let has_messages = |positions| queue.references(positions).next().is_some();
            state.packet_ids.restart((position, id), has_messages);
        });
    }

    pub(crate) fn retained_scans(&self, number: SessionNumber) -> &[RetainedScan] {
        let state = self.deliveries.get(&number);
        state.map_or(&[], |state| &state.retained)
    }

    pub(crate) fn update_retained_scans(
        &mut self,
        number: SessionNumber,
        change: impl FnOnce(&mut Vec<RetainedScan>),
    ) {
        self.update_delivery(number, |state| {
            change(&mut state.retained);
            if state.retained.is_empty() {
                state.queued_live.clear();
            }
        });
    }

    pub(crate) fn start_retained_scan(&mut self, number: SessionNumber, scan: RetainedScan) {
        self.update_delivery(number, |state| {
            state.retained.push(scan);
            state.queued_live.clear();
        });
    }

    /// These sessions have the new retained value of a topic, so their scans must not copy it again. An offline one gets
    /// the copy too, since its queue may drop the message.
    #[inline]
    pub(crate) fn note_queued_live(
        &mut self,
        sessions: impl Iterator<Item = SessionNumber>,
        topic: &TopicName,
    ) {
        if self.deliveries.is_empty() {
            return;
        }
        for number in sessions {
            let state = self.deliveries.get(&number);
            if state.is_some_and(|one| {
                !one.retained.is_empty() && one.queued_live.len() < MAX_QUEUED_LIVE
            }) && self.queue(number).is_some_and(|queue| !queue.is_away)
            {
                self.update_delivery(number, |state| _ = state.queued_live.insert(topic.clone()));
            }
        }
    }

    pub(crate) fn has_queued_live(&self, number: SessionNumber, topic: &TopicName) -> bool {
        let state = self.deliveries.get(&number);
        state.is_some_and(|state| state.queued_live.contains(topic))
    }

    pub(crate) fn end_retained_scan(&mut self, number: SessionNumber, asked: &TopicFilter) {
        if !self.retained_scans(number).is_empty() {
            self.update_retained_scans(number, |scans| scans.retain(|scan| scan.asked != *asked));
        }
    }

    pub(super) fn count_unacknowledged(
        &mut self,
        number: SessionNumber,
        count: impl FnOnce(&mut Unacknowledged),
    ) {
        let mut oldest = self.unacknowledged(number).unwrap_or(Unacknowledged {
            position: self.first_unacked(number).unwrap_or_default(),
            ..Unacknowledged::default()
        });
        count(&mut oldest);
        self.update_delivery(number, |state| state.oldest = Some(oldest));
    }

    /// To be called when the front of a queue has moved, or its connection has ended.
    pub(super) fn trim_delivery(&mut self, number: SessionNumber) {
        let Some(state) = self.deliveries.get(&number) else {
            return;
        };
        let is_acknowledged = state.oldest.is_some() && self.unacknowledged(number).is_none();
        let away = self.queue(number).filter(|queue| queue.is_away);
        let is_unused = away.is_some_and(|queue| queue.messages == 0);
        if away.is_some() && !state.queued_live.is_empty() {
            self.update_delivery(number, |state| state.queued_live.clear());
        }
        if is_acknowledged || is_unused {
            self.update_delivery(number, |state| {
                state.oldest = None;
                if is_unused {
                    state.packet_ids = PacketIds::default();
                }
            });
        }
    }

    /// Identifies the content of a session's QoS 2 message. It is stored, and must not change. A CRC would be the same for all
    /// payloads that end with their own.
    pub(crate) fn checksum(topic: &TopicName, payload: &[u8]) -> u64 {
        let mut hasher = SipHasher13::new();
        hasher.write(topic.as_str().as_bytes());
        hasher.write_u8(0);
        hasher.write(payload);
        hasher.finish()
    }

    /// Whether a QoS 2 message repeats one that the client has not released. After a restore, or if the client has lost its state,
    /// the same identifier can name another message.
    pub(crate) fn is_resend(&self, number: SessionNumber, id: PacketId, checksum: u64) -> bool {
        let known = || self.deliveries.get(&number)?.checksums.get(&id).copied();
        self.get(number)
            .is_some_and(|session| session.received.contains(&id))
            && known().is_none_or(|known| known == checksum)
    }

    pub(crate) fn set_checksum(
        &mut self,
        number: SessionNumber,
        id: PacketId,
        checksum: Option<u64>,
    ) {
        self.update_delivery(number, |state| {
            match checksum {
                Some(checksum) => state.checksums.insert(id, checksum),
                None => state.checksums.remove(&id),
            };
        });
    }

    fn update_delivery(&mut self, number: SessionNumber, change: impl FnOnce(&mut DeliveryState)) {
        if self.window_unit == WindowUnit::Positions {
            return;
        }
        let mut state = self.deliveries.remove(&number).unwrap_or_default();
        change(Arc::make_mut(&mut state));
        if *state != DeliveryState::default() {
            self.deliveries.insert(number, state);
        }
    }
}
