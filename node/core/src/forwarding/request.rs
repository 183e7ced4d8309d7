//! What a forwarder asks of a target, and what the target responds.

use std::{fmt, time::Duration};

use crate::{
    ids::ClientId,
    protocol::{
        body::Remaining,
        origin::{MessageKind, SiteOrigin},
    },
    state::integrations::{Integration, IntegrationRecord, MessageId},
    time::{ClusterTime, MessageTime},
};

/// One attempt to deliver a batch. It must come back to the forwarder with its response.
#[derive(Debug)]
pub struct Request {
    pub(super) batch: usize,
    /// Not empty. Those of each key are in the order of their offsets.
    pub messages: Vec<Message>,
}

/// A record of the backlog.
#[derive(Clone)]
pub struct Message {
    offset: u64,
    pub(super) bytes: Box<[u8]>,
    /// It was read while its key caught up.
    pub(super) is_late: bool,
    /// Its place among the results of a transform. The first has the ID of the original.
    pub(super) result: u16,
    /// How many of its own results the target has confirmed in earlier attempts.
    pub(super) confirmed_results: u16,
    /// The forwarder's count of edits when it was last sent.
    pub(super) edits: u32,
    /// The transform had no result for it.
    pub(super) is_filtered: bool,
    /// See [`IntegrationRecord::remaining`].
    pub(super) known_since: Option<ClusterTime>,
    /// No later message waits for it.
    pub(super) may_be_withheld: bool,
}

/// What a target has done with an expired message that it calls delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expired {
    /// Streams and integrations get it, but no subscriber.
    SentAsHistory,
    Unsent,
}

/// Error texts are shown to users, so they must not contain secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The target has all messages.
    Delivered,
    /// It has none, because of the content of one or more. The batch is split down to those, which become dead letters.
    Rejected(String),
    /// It is reachable, and may have failed because of one message or more. The batch is split down to those, which are
    /// retried alone while other keys pass them.
    Deferred(String),
    /// It is down, misconfigured or refuses the credentials. All messages are retried.
    Failed(TargetFault),
    /// From a target that responds for each message. No message may be delivered before an earlier one of its key is
    /// delivered or rejected.
    Partial {
        /// Indexes into the request.
        delivered: Vec<usize>,
        rejected: Vec<(usize, String)>,
        /// Why the others are retried. Without it they are sent again at once.
        fault: Option<TargetFault>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetFault {
    pub error: String,
    /// The target wants no request for so long.
    pub retry_after: Option<Duration>,
}

impl Message {
    /// `bytes` is an encoded [`IntegrationRecord`].
    pub fn new(offset: u64, bytes: Box<[u8]>) -> Self {
        Self {
            offset,
            bytes,
            is_late: false,
            result: 0,
            confirmed_results: 0,
            edits: 0,
            is_filtered: false,
            known_since: None,
            may_be_withheld: false,
        }
    }

    /// A result of this message. It keeps the key, whatever its topic is, so that it stays in order with the others.
    #[must_use]
    pub fn result(&self, number: u8, bytes: Box<[u8]>) -> Self {
        self.nth_result(number.into(), bytes)
    }

    /// As [`Self::result`], for more results.
    #[must_use]
    pub fn nth_result(&self, number: u16, mut bytes: Box<[u8]>) -> Self {
        IntegrationRecord::set_key_hash(&mut bytes, self.key());
        Self {
            result: number,
            known_since: self.known_since,
            may_be_withheld: self.may_be_withheld,
            ..Self::new(self.offset, bytes)
        }
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Records are checksummed on disk, so one that cannot be decoded is a bug; it is read as empty.
    pub fn record(&self) -> IntegrationRecord<'_> {
        IntegrationRecord::decode(&self.bytes).unwrap_or_default()
    }

    pub fn decode(&self, integration: &Integration) -> (MessageId, IntegrationRecord<'_>) {
        let record = self.record();
        let id = record.id(integration, self.offset);
        (id.of_nth_result(self.result), record)
    }

    /// A target with subscribers asks this at the moment of sending. At a withheld message, it sends no more of that key, and responds
    /// with [`Response::Partial`] and no fault. `record` is this message's own.
    pub fn remaining(&self, record: &IntegrationRecord<'_>, now: MessageTime) -> Remaining {
        match record.remaining(now, self.known_since.unwrap_or(now.cluster)) {
            Remaining::Withheld if !self.may_be_withheld => Remaining::Expired,
            remaining => remaining,
        }
    }

    /// What a bridge tells another Mainstay. `record` is this message's own.
    pub fn origin(&self, record: &IntegrationRecord<'_>, kind: MessageKind) -> SiteOrigin {
        SiteOrigin {
            at: record.at,
            serial: record.serial(self.offset),
            // A source is 0 or a hash, so the results of different sources do not collide.
            source: record.source() ^ u64::from(self.result),
            kind,
            client_id: ClientId(record.client_id.into()),
            sent: None,
        }
    }

    pub(super) fn is_withheld(&self, now: MessageTime) -> bool {
        self.may_be_withheld && self.remaining(&self.record(), now) == Remaining::Withheld
    }

    pub(super) fn is_withheld_since(&self, now: MessageTime, known_since: ClusterTime) -> bool {
        self.record().remaining(now, known_since) == Remaining::Withheld
    }

    pub(super) fn overtake(&mut self) {
        self.may_be_withheld = false;
    }

    /// Messages with the same key stay in order.
    pub fn key(&self) -> u64 {
        IntegrationRecord::key_hash(&self.bytes)
    }

    /// The memory that it takes while it waits.
    pub(super) fn size(&self) -> usize {
        self.bytes.len() + 64
    }
}

// Debug output reaches logs, so it has no payload.
impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Message")
            .field("offset", &self.offset)
            .finish_non_exhaustive()
    }
}

impl Response {
    /// Makes the response to the first `sent` messages of a request with `all` messages the response to that request.
    #[must_use]
    pub fn of_first(self, sent: usize, all: usize) -> Self {
        match self {
            Self::Delivered if sent < all => Self::Partial {
                delivered: (0..sent).collect(),
                rejected: Vec::new(),
                fault: None,
            },
            response => response,
        }
    }
}

impl TargetFault {
    pub fn new(error: impl fmt::Display) -> Self {
        Self {
            error: error.to_string(),
            retry_after: None,
        }
    }

    pub(super) fn no_progress() -> Self {
        Self::new("the target confirmed no message")
    }
}

impl From<TargetFault> for Response {
    fn from(fault: TargetFault) -> Self {
        Self::Failed(fault)
    }
}
