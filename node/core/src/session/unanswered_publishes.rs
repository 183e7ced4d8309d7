//! The unanswered messages that one client has published, in the order in which they came.
//!
//! The shard adds them, and sends the answers in the same order [MQTT-4.6.0-2].

use std::collections::VecDeque;

use crate::{
    protocol::codec::{Kind, PacketId, QoS, Reason, ReasonCode},
    session::{Fingerprint, Fingerprints, MessageContent, ReceivedIds},
};

/// Room for so many entries stays when nothing waits; more is given back, so that idle clients are small.
const KEEP: usize = 64;

/// What has to happen before a message can be answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PublishWait {
    /// The answers to earlier messages.
    EarlierAnswers,
    /// All receiving sessions must have it in their queues. The number is the shard's.
    Receivers(u64),
    /// The log must have it. The number is that of the request to control.
    Log(u64),
}

/// What a publish is answered with [MQTT-3.3.4-1].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// QoS 0, which is here only while it is being stored.
    None,
    /// QoS 1; once, however often the message came. A second PUBACK could acknowledge the identifier's next use.
    Puback(PacketId),
    /// QoS 2; as often as the message came.
    Pubrec(PacketId, u8),
    /// A PUBACK or PUBREC of MQTT 5 with a failure code.
    Refused(Kind, PacketId, PublishRefusal),
}

impl Reply {
    /// The answer to a publish.
    #[inline]
    pub(crate) fn to(qos: QoS, packet_id: Option<PacketId>) -> Self {
        match (packet_id, qos) {
            (None, _) => Self::None,
            (Some(id), QoS::ExactlyOnce) => Self::Pubrec(id, 1),
            (Some(id), _) => Self::Puback(id),
        }
    }

    #[inline]
    fn packet_id(self) -> Option<PacketId> {
        match self {
            Self::None => None,
            Self::Puback(id) | Self::Pubrec(id, _) | Self::Refused(_, id, _) => Some(id),
        }
    }

    /// The same answer with a failure code.
    #[must_use]
    pub(crate) fn refused(self, why: PublishRefusal) -> Self {
        match self {
            Self::Puback(id) => Self::Refused(Kind::Puback, id, why),
            Self::Pubrec(id, _) => Self::Refused(Kind::Pubrec, id, why),
            Self::None | Self::Refused(..) => self,
        }
    }
}

/// Why a message is refused for good: sending it again would not help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishRefusal {
    NotAuthorized,
    TopicTooLong,
    PayloadTooLarge,
    PropertiesTooLarge,
    RetainedFull,
    MalformedOrigin,
}

impl PublishRefusal {
    pub fn reason(self) -> Reason<'static> {
        match self {
Self::NotAuthorized => ReasonCode::NOT_AUTHORIZED.because("no permission to publish to this topic"),
Self::TopicTooLong => ReasonCode::TOPIC_NAME_INVALID.because("the topic exceeds 1024 bytes"),
Self::PayloadTooLarge => ReasonCode::QUOTA_EXCEEDED.because("the payload exceeds the limit (limits.max_payload_bytes)"),
Self::PropertiesTooLarge => ReasonCode::QUOTA_EXCEEDED.because("the properties exceed 65536 bytes"),
Self::MalformedOrigin => ReasonCode::PAYLOAD_FORMAT_INVALID.because("the user property mainstay-origin is malformed"),
Self::RetainedFull => ReasonCode::QUOTA_EXCEEDED.because("retained message limit reached (limits.space_retained_topics, limits.space_retained_bytes)"),
}
    }
}

#[derive(Debug)]
struct Entry {
    reply: Reply,
    state: PublishWait,
    /// Its packet identifier, or at QoS 0 the previous one.
    id: u16,
    /// Only at QoS 1.
    fingerprint: Option<Fingerprint>,
}

/// The unanswered publishes of a client. Answers leave in the order of the PUBLISHes [MQTT-4.6.0-2] [MQTT-4.6.0-3], so
/// a later one that is done waits for the earlier. The shard bounds them by `max_inbound_inflight`.
#[derive(Debug, Default)]
pub(crate) struct UnansweredPublishes {
    waiting: VecDeque<Entry>,
    /// The number of the front entry.
    first: u32,
    /// The newest packet identifier, and whether the waiting ones are not in ascending order. Most clients count them up, so a new
    /// one needs no search.
    last_id: u16,
    is_unordered: bool,
    /// What came over this connection at QoS 2 and is not released, answered or not.
    received: ReceivedIds,
}

impl UnansweredPublishes {
    /// How many have no answer.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether every publish is answered.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// The number that the next one gets.
    pub(crate) fn next_number(&self) -> u32 {
        self.first.wrapping_add(self.waiting.len() as u32)
    }

    /// Whether the publish of this number has no answer yet.
    pub(crate) fn contains(&self, number: u32) -> bool {
        (number.wrapping_sub(self.first) as usize) < self.waiting.len()
    }

    /// Whether a publish at QoS 1 repeats the newest unanswered one with its identifier. That one's PUBACK answers both.
    #[inline]
    pub(crate) fn is_resend(
        &self,
        id: PacketId,
        content: MessageContent<'_>,
        fingerprints: &Fingerprints,
    ) -> bool {
        if self.continues_order(id) {
            return false;
        }
        let original = self
            .waiting
            .iter()
            .rfind(|entry| entry.reply == Reply::Puback(id));
        let fingerprint = original.and_then(|entry| entry.fingerprint.as_ref());
        fingerprint.is_some_and(|fingerprint| fingerprints.matches(fingerprint, content))
    }

    /// Whether the waiting identifiers ascend up to this one, which may wrap around.
    #[inline]
    fn continues_order(&self, id: PacketId) -> bool {
        self.waiting.front().is_none_or(|first| {
            !self.is_unordered
                && id.value().wrapping_sub(first.id) > self.last_id.wrapping_sub(first.id)
        })
    }

    /// Whether a publish at QoS 2 came before and is not released: it is answered again, and goes nowhere.
    pub(crate) fn is_repeated(&self, id: PacketId) -> bool {
        self.received.contains(id)
    }

    /// How many publishes at QoS 2 are not released.
    pub(crate) fn unreleased(&self) -> usize {
        self.received.count()
    }

    /// Turns the answer to the publish of this number into a refusal, which also frees its identifier [MQTT-4.3.3-9].
    pub(crate) fn refuse(&mut self, number: u32, why: PublishRefusal) {
        let at = number.wrapping_sub(self.first) as usize;
        if let Some(entry) = self.waiting.get_mut(at) {
            if let Reply::Pubrec(id, _) = entry.reply {
                self.received.remove(id);
            }
            entry.reply = entry.reply.refused(why);
        }
    }

    /// Answers a repeated publish together with the first one, if that has no answer yet; whether it has none. Behind
    /// the others that wait it could come after the PUBCOMP, and be taken for the answer to the identifier's next use.
    pub(crate) fn repeat(&mut self, id: PacketId) -> bool {
        let first = self
            .waiting
            .iter_mut()
            .find_map(|entry| match &mut entry.reply {
                Reply::Pubrec(of, times) if *of == id => Some(times),
                _ => None,
            });
        let Some(times) = first else { return false };
        *times = times.saturating_add(1);
        true
    }

    /// Adds a publish under [`Self::next_number`].
    pub(crate) fn push(
        &mut self,
        reply: Reply,
        state: PublishWait,
        fingerprint: Option<Fingerprint>,
    ) {
        if let Reply::Pubrec(id, _) = reply {
            self.received.insert(id);
        }
        if let Some(id) = reply.packet_id() {
            (self.is_unordered, self.last_id) = (!self.continues_order(id), id.value());
        }
        self.waiting.push_back(Entry {
            reply,
            state,
            id: self.last_id,
            fingerprint,
        });
    }

    /// The client will not repeat this publish any more.
    pub(crate) fn release(&mut self, id: PacketId) {
        self.received.remove(id);
    }

    /// Whether the client waits for no answer to the publish of this number.
    pub(crate) fn needs_no_answer(&self, number: u32) -> bool {
        let at = number.wrapping_sub(self.first) as usize;
        let entry = self.waiting.get(at);
        entry.is_some_and(|entry| entry.reply == Reply::None)
    }

    /// The publish of this number waits for nothing but those before it.
    pub(crate) fn complete(&mut self, number: u32) {
        let at = number.wrapping_sub(self.first) as usize;
        if let Some(entry) = self.waiting.get_mut(at) {
            entry.state = PublishWait::EarlierAnswers;
        }
    }

    /// What each publish waits for, oldest first.
    pub(crate) fn waits(&self) -> impl Iterator<Item = PublishWait> {
        self.waiting.iter().map(|entry| entry.state)
    }

    /// What the oldest publish waits for.
    pub(crate) fn oldest_wait(&self) -> Option<PublishWait> {
        self.waiting.front().map(|entry| entry.state)
    }

    /// Takes the oldest publish out if its answer is due.
    pub(crate) fn pop(&mut self, fingerprints: &mut Fingerprints) -> Option<Reply> {
        if self.waiting.front()?.state != PublishWait::EarlierAnswers {
            return None;
        }
        let entry = self.waiting.pop_front()?;
        self.first = self.first.wrapping_add(1);
        if self.waiting.is_empty() && self.waiting.capacity() > KEEP {
            self.waiting = VecDeque::new();
        }
        fingerprints.release(entry.fingerprint);
        Some(entry.reply)
    }

    /// Forgets all, and says what each waited for.
    pub(crate) fn clear(&mut self, fingerprints: &mut Fingerprints) -> Vec<PublishWait> {
        self.received = ReceivedIds::default();
        self.first = self.next_number();
        let entries = std::mem::take(&mut self.waiting).into_iter();
        let states = entries.map(|entry| {
            fingerprints.release(entry.fingerprint);
            entry.state
        });
        states.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::topic::HashKey;

    #[test]
    fn mqtt_4_6_0_2_answers_leave_in_the_order_of_the_publishes() {
        let mut unanswered = UnansweredPublishes {
            first: u32::MAX,
            ..UnansweredPublishes::default()
        };
        let ids: Vec<_> = (1..=3)
            .map(|id| PacketId::new(id).expect("not zero"))
            .collect();
        for id in &ids {
            unanswered.push(Reply::Puback(*id), PublishWait::Receivers(7), None);
        }
        let fingerprints = &mut Fingerprints::new(HashKey::new(1, 2));
        unanswered.complete(u32::MAX.wrapping_add(1));
        assert_eq!(unanswered.pop(fingerprints), None);
        unanswered.complete(u32::MAX);
        assert_eq!(unanswered.pop(fingerprints), Some(Reply::Puback(ids[0])));
        assert_eq!(unanswered.pop(fingerprints), Some(Reply::Puback(ids[1])));
        assert_eq!(unanswered.pop(fingerprints), None);
        assert_eq!(unanswered.next_number(), 2);
    }

    #[test]
    fn a_resend_is_found_in_any_order_of_identifiers() {
        let fingerprints = &mut Fingerprints::new(HashKey::new(1, 2));
        let content = MessageContent {
            topic: "t",
            retain: false,
            body: Default::default(),
        };
        // 0 stands for a message at QoS 0.
        for ids in [
            [1, 2, 3, 4],
            [65_534, 65_535, 1, 2],
            [9, 3, 7, 10],
            [0, 5, 0, 4],
            [1, 40_000, 20_000, 30_000],
        ] {
            let mut unanswered = UnansweredPublishes::default();
            for id in ids {
                let reply = Reply::to(QoS::AtLeastOnce, PacketId::new(id));
                unanswered.push(
                    reply,
                    PublishWait::EarlierAnswers,
                    Some(fingerprints.take(content)),
                );
            }
            for answered in 0..=ids.len() {
                for id in ids.into_iter().chain([6, 50_000]).filter_map(PacketId::new) {
                    let is_waiting = ids[answered..].contains(&id.value());
                    assert_eq!(
                        unanswered.is_resend(id, content, fingerprints),
                        is_waiting,
                        "{id} in {ids:?}"
                    );
                }
                unanswered.pop(fingerprints);
            }
        }
    }
}
