//! The packet identifiers of messages that one client has not acknowledged: its send window. It only
//! knows which identifiers are in use; what is sent again comes from `queue_delivery`.

use std::{collections::VecDeque, time::Duration};

use crate::{
    ids::Epoch,
    protocol::codec::{PacketId, QoS},
    time::Moment,
};

/// An empty list keeps its memory if it has room for at most this many.
const KEEP: usize = 128;

/// In a persistent session, groups use the identifiers from this one on, and leave the others to its queue.
pub(super) const FIRST_GROUP_ID: u16 = 32_769;

/// [`UnackedMessages::qos_2_credit`] of a client that only its window limits.
const UNLIMITED: u8 = u8::MAX;

/// The client has acknowledged a message.
const HAS_ACKNOWLEDGED: u8 = 1;
/// The connection has had a shared subscription.
const HAS_GROUPS: u8 = 2;

/// What a message waits for before its identifier is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AwaitedAck {
    /// It was sent at QoS 1.
    Puback,
    /// It was sent at QoS 2.
    Pubrec,
    /// The client has it, and was sent its PUBREL.
    Pubcomp,
}

#[derive(Debug)]
struct Sent {
    id: PacketId,
    awaits: AwaitedAck,
}

/// The identifiers in use, in the order in which the count will meet them again; a new one is never among them [MQTT-2.3.1-2].
///
/// An acknowledgement counts only if its message waits for just that. Any other changes nothing and closes nothing: it
/// may be a late one for an earlier connection's message of the same number, which clients do send. A PUBREC is
/// answered by PUBREL all the same, or the client would keep the identifier for ever.
#[derive(Debug)]
pub struct UnackedMessages {
    sent: VecDeque<Sent>,
    next: PacketId,
    /// How many may be in use.
    window: u16,
    /// See [`second`]; 0 until a message is written. Two bytes, which the struct had to spare.
    waiting_since: u16,
    /// How many more QoS 2 messages may await their PUBCOMP, or [`UNLIMITED`].
    qos_2_credit: u8,
    /// [`HAS_ACKNOWLEDGED`] and [`HAS_GROUPS`]. Another byte would make every connection larger.
    flags: u8,
}

/// The second of a moment, wrapped; never 0.
fn second(now: Moment) -> u16 {
    ((now.0 / 1_000) as u16).max(1)
}

impl UnackedMessages {
    pub fn new(window: u16) -> Self {
        Self {
            sent: VecDeque::new(),
            next: PacketId::MIN,
            window,
            waiting_since: 0,
            qos_2_credit: UNLIMITED,
            flags: 0,
        }
    }

    /// To be called before the first message.
    pub(crate) fn limit_qos_2(&mut self, window: u8) {
        self.qos_2_credit = window;
    }

    /// Whether another QoS 2 message may be sent, beside those that the queue of a persistent session has sent.
    #[inline]
    pub(super) fn takes_qos_2(&self, of_queue: usize) -> bool {
        self.qos_2_credit == UNLIMITED || of_queue < usize::from(self.qos_2_credit)
    }

    #[inline]
    pub(super) fn has_groups(&self) -> bool {
        self.flags & HAS_GROUPS != 0
    }

    /// Starts the wait for an acknowledgement, unless one is running.
    #[inline]
    pub(crate) fn start_waiting(&mut self, now: Moment) {
        if self.waiting_since == 0 {
            self.restart_waiting(now);
        }
    }

    #[inline]
    pub(crate) fn restart_waiting(&mut self, now: Moment) {
        self.waiting_since = if self.sent.is_empty() { 0 } else { second(now) };
    }

    /// How long the client has had messages and acknowledged none, in whole seconds. It starts over after 18 hours.
    pub(crate) fn waited(&self, now: Moment) -> Duration {
        if self.waiting_since == 0 || self.sent.is_empty() {
            return Duration::ZERO;
        }
        Duration::from_secs(second(now).wrapping_sub(self.waiting_since).into())
    }

    /// Of a client that has acknowledged something.
    #[cfg(test)]
    pub fn acknowledged(window: u16) -> Self {
        Self {
            flags: HAS_ACKNOWLEDGED,
            ..Self::new(window)
        }
    }

    /// How many are in use.
    pub(crate) fn len(&self) -> usize {
        self.sent.len()
    }

    /// Whether none is in use.
    pub(crate) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    /// Whether the client has acknowledged any message of this connection.
    pub(crate) fn has_acknowledged(&self) -> bool {
        self.flags & HAS_ACKNOWLEDGED != 0
    }

    /// Whether another message at QoS 1 or 2 may be sent.
    #[inline]
    pub(crate) fn has_room(&self, qos: QoS) -> bool {
        self.sent.len() < usize::from(self.window)
            && (qos != QoS::ExactlyOnce || self.takes_qos_2(0))
    }

    /// An unused identifier for a message at QoS 1 or 2, if there is room.
    #[inline]
    pub fn take(&mut self, qos: QoS) -> Option<PacketId> {
        if !self.has_room(qos) {
            return None;
        }
        let id = self.next;
        let awaits = match qos {
            QoS::ExactlyOnce => {
                self.qos_2_credit -= u8::from(self.qos_2_credit != UNLIMITED);
                AwaitedAck::Pubrec
            }
            _ => AwaitedAck::Puback,
        };
        self.sent.push_back(Sent { id, awaits });
        self.set_next(id.next());
        Some(id)
    }

    /// Passes over the identifiers of messages that have stayed unacknowledged while the count went round.
    #[inline]
    fn set_next(&mut self, id: PacketId) {
        self.next = id;
        let mut left = self.sent.len();
        while left > 0
            && self
                .sent
                .front()
                .is_some_and(|oldest| oldest.id == self.next)
        {
            self.sent.rotate_left(1);
            self.next = self.next.next();
            left -= 1;
        }
    }

    pub fn window(&self) -> u16 {
        self.window
    }

    /// The connection joins a group.
    pub(crate) fn share_with_groups(&mut self, epoch: Epoch) {
        if !self.has_groups() && self.sent.is_empty() {
            self.vary_ids(epoch);
        }
        self.flags |= HAS_GROUPS;
    }

    /// Makes the identifiers differ from those of the session's last connection: a client may still acknowledge a message of that
    /// one, which must not count for a message that it has not processed. The count jumps ahead, but past no identifier in use.
    pub(crate) fn vary_ids(&mut self, epoch: Epoch) {
        let (count, next) = (u64::from(u16::MAX), u64::from(self.next.value()));
        let oldest = self.sent.front().map(|sent| u64::from(sent.id.value()));
        let free = oldest.map_or(count, |oldest| (oldest + count - next) % count);
        let jump = (epoch.0.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 48) % free.max(1);
        self.next = PacketId::new(((next - 1 + jump) % count + 1) as u16).unwrap_or(PacketId::MIN);
    }

    /// In a persistent session, goes on to an identifier for a group that the queue does not use. Returns whether there is one.
    pub(super) fn skip_to_group_id(&mut self, is_used: impl Fn(PacketId) -> bool) -> bool {
        for _ in 0..FIRST_GROUP_ID {
            match self.next.value() {
                // Stepping there would give different connections the same first identifier.
                low @ ..FIRST_GROUP_ID => {
                    let id = low
                        .checked_add(FIRST_GROUP_ID - 1)
                        .unwrap_or(FIRST_GROUP_ID);
                    self.set_next(PacketId::new(id).unwrap_or(PacketId::MIN));
                }
                _ if is_used(self.next) => self.set_next(self.next.next()),
                _ => return self.has_room(QoS::AtLeastOnce),
            }
        }
        false
    }

    /// The client has a message of QoS 2; whether that was news.
    pub(crate) fn handle_pubrec(&mut self, id: PacketId) -> bool {
        let Some(at) = self.position(id, AwaitedAck::Pubrec) else {
            return false;
        };
        self.sent[at].awaits = AwaitedAck::Pubcomp;
        self.flags |= HAS_ACKNOWLEDGED;
        true
    }

    /// Whether a message has this identifier.
    #[inline]
    pub(crate) fn contains(&self, id: PacketId) -> bool {
        // They are in the order of the count.
        self.sent.front().is_some_and(|oldest| {
            let steps = |id| oldest.id.steps_to(id);
            let found = self
                .sent
                .binary_search_by_key(&steps(id), |sent| steps(sent.id));
            found.is_ok()
        })
    }

    /// The last acknowledgement of a message came, a PUBACK, a PUBCOMP or a PUBREC that refuses it; whether one waited for it.
    pub(crate) fn handle_last(&mut self, id: PacketId, awaits: AwaitedAck) -> bool {
        let Some(at) = self.position(id, awaits) else {
            return false;
        };
        self.sent.remove(at);
        self.flags |= HAS_ACKNOWLEDGED;
        if awaits != AwaitedAck::Puback {
            self.qos_2_credit = self.qos_2_credit.saturating_add(1);
        }
        if self.sent.is_empty() && self.sent.capacity() > KEEP {
            self.sent = VecDeque::new();
        }
        true
    }

    #[inline]
    fn position(&self, id: PacketId, awaits: AwaitedAck) -> Option<usize> {
        let at = self.sent.iter().position(|sent| sent.id == id)?;
        (self.sent[at].awaits == awaits).then_some(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_repeats_no_identifier_that_is_in_use() {
        let mut unacked = UnackedMessages::new(u16::MAX);
        let mut ids = std::collections::BTreeSet::new();
        for epoch in 0..2_000 {
            unacked.vary_ids(Epoch(crate::ids::LogPosition(epoch)));
            assert!(ids.insert(unacked.take(QoS::AtLeastOnce).unwrap()));
        }
    }

    #[test]
    fn an_identifier_is_free_after_its_last_acknowledgement_and_no_other() {
        let mut unacked = UnackedMessages::new(2);
        let one = unacked.take(QoS::AtLeastOnce).expect("there is room");
        let two = unacked.take(QoS::ExactlyOnce).expect("there is room");
        assert_eq!(unacked.take(QoS::AtLeastOnce), None);
        assert!(!unacked.handle_pubrec(one) && !unacked.handle_last(one, AwaitedAck::Pubcomp));
        assert!(!unacked.handle_last(two, AwaitedAck::Puback));
        assert!(
            !unacked.handle_last(two, AwaitedAck::Pubcomp),
            "not before its PUBREC"
        );
        assert!(unacked.handle_pubrec(two) && !unacked.handle_pubrec(two));
        assert_eq!(unacked.len(), 2);
        assert!(unacked.handle_last(two, AwaitedAck::Pubcomp));
        assert!(unacked.handle_last(one, AwaitedAck::Puback));
        assert!(!unacked.handle_last(one, AwaitedAck::Puback) && unacked.is_empty());
    }
}
