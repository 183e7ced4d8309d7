//! The messages that wait for one session until this node knows more of the log ([`crate::shard::delay`]).

use std::collections::VecDeque;

use super::{Connection, ReadPause};
use bytes::Bytes;

use crate::{
    cluster::link::Message,
    ids::{Epoch, LogPosition, SpaceId},
    limits::Limits,
    protocol::{body::Body, codec::QoS},
    session::SendTime,
    state::catalog::TopicForm,
    time::MessageTime,
};

/// What subscription options need to know of a message. Links carry neither: retained messages go by the log, and a
/// publisher's own subscriptions are on its shard.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::shard) struct MessageSource {
    /// For No Local.
    pub(in crate::shard) publisher: Option<Epoch>,
    /// For Retain As Published.
    pub(in crate::shard) is_retained: bool,
    /// Of a retained message, will or presence change: the last queued message before it. Otherwise 0.
    pub(in crate::shard) last_message: u64,
    /// The queue may have earlier messages of which no delivery has told.
    pub(in crate::shard) must_follow: bool,
    /// It was parked, and waits for nothing else.
    pub(in crate::shard) is_due: bool,
}

/// What waits for one session. Above the soft bound of a queue publishers wait too. At the hard one messages are
/// dropped and counted: they are for a subscription at QoS 0.
#[derive(Debug, Default)]
pub(in crate::shard) struct DelayedMessages {
    pub(in crate::shard) messages: VecDeque<DelayedMessage>,
    bytes: usize,
}

#[derive(Debug)]
pub(in crate::shard) struct DelayedMessage {
    pub(in crate::shard) space: SpaceId,
    pub(in crate::shard) topic: String,
    /// The name that an alias gives the topic; empty if the session matched the topic itself.
    pub(in crate::shard) alias: String,
    pub(in crate::shard) body: Body,
    pub(in crate::shard) source: MessageSource,
    pub(in crate::shard) qos: QoS,
    pub(in crate::shard) as_of: LogPosition,
}

impl DelayedMessage {
    pub(in crate::shard) fn new(
        (message, source): (&Message<'_>, MessageSource),
        alias: &str,
        payload: Option<&Bytes>,
        time: MessageTime,
    ) -> Self {
        Self {
            space: message.space,
            topic: message.topic.to_owned(),
            alias: alias.to_owned(),
            body: message.body.to_body(time, payload),
            source,
            qos: message.qos,
            as_of: message.as_of,
        }
    }

    pub(in crate::shard) fn message(&self, time: MessageTime) -> Message<'_> {
        Message {
            space: self.space,
            topic: &self.topic,
            body: self.body.at(time),
            qos: self.qos,
            token: None,
            as_of: self.as_of,
        }
    }
}

impl DelayedMessages {
    pub(in crate::shard) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(in crate::shard) fn push(&mut self, message: DelayedMessage) {
        self.bytes += message.body.bytes();
        self.messages.push_back(message);
    }

    pub(in crate::shard) fn push_front(&mut self, message: DelayedMessage) {
        self.bytes += message.body.bytes();
        self.messages.push_front(message);
    }

    pub(in crate::shard) fn pop(&mut self) -> Option<DelayedMessage> {
        let first = self.messages.pop_front()?;
        self.bytes -= first.body.bytes();
        Some(first)
    }

    /// The [`MessageSource::last_message`] of the first message.
    pub(in crate::shard) fn last_message(&self) -> Option<u64> {
        self.messages.front().map(|first| first.source.last_message)
    }

    pub(in crate::shard) fn is_above_soft_bound(&self, limits: &Limits) -> bool {
        self.messages.len() > limits.soft_messages || self.bytes > limits.soft_bytes
    }

    pub(in crate::shard) fn is_at_hard_bound(&self, limits: &Limits) -> bool {
        self.messages.len() >= limits.hard_messages || self.bytes >= limits.hard_bytes
    }
}

impl Connection {
    /// Whether the log may know other subscriptions of this session than the shard.
    pub(in crate::shard) fn is_changing(&self) -> bool {
        !self.subscribing.is_empty() || self.is_behind()
    }

    /// During a handover, the previous connection can still unsubscribe.
    fn is_behind(&self) -> bool {
        let persistent = self.persistent.as_ref();
        persistent
            .is_some_and(|persistent| persistent.is_behind() || self.pause == ReadPause::Handover)
    }

    /// When a persistent session gets a message that it has just matched. `direct` has that match's best QoS + 1 by form, and loses
    /// the forms that come from the queue.
    #[inline]
    pub(in crate::shard) fn send_time(
        &mut self,
        (message, source): (&Message<'_>, MessageSource),
        alias: &str,
        known: LogPosition,
        direct: &mut [u8; TopicForm::ALL.len()],
    ) -> SendTime {
        if !source.is_due && self.must_delay(message, known) {
            return SendTime::Soon;
        }
        let (is_changing, is_own) = (self.is_changing(), source.publisher == Some(self.epoch));
        let Some(queue) = &mut self.persistent else {
            return SendTime::Now;
        };
        let mut is_queued = false;
        for form in TopicForm::ALL {
            let best = direct[form as usize]
                .checked_sub(1)
                .and_then(QoS::from_bits);
            let name = if form == TopicForm::Alias {
                alias
            } else {
                message.topic
            };
            if let Some(best) = best.filter(|_| message.qos != QoS::AtMostOnce)
                && queue.qos_when_published(best, is_changing, message.as_of, (form, name), is_own)
                    != Some(QoS::AtMostOnce)
            {
                (direct[form as usize], is_queued) = (0, true);
            }
        }
        // The same entry may have queued a copy of an older retained message.
        if is_queued || source.must_follow || is_changing || queue.order.awaits_retained {
            queue.order.follow(source.last_message);
        }
        match source.is_due || direct.iter().all(|qos| *qos == 0) {
            true => SendTime::Now,
            false => queue.send_time(source.last_message, [message.topic, alias]),
        }
    }

    /// Whether a message waits, because of itself or of one before it.
    fn must_delay(&self, message: &Message<'_>, known: LogPosition) -> bool {
        let is_ahead = message.qos != QoS::AtMostOnce && message.as_of > known;
        self.delayed_messages.is_some() || (is_ahead && self.is_behind())
    }
}
