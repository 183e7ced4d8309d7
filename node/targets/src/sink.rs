//! What the node needs of each kind of target.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use mainstay_core::{
    forwarding::{Expired, Message, Response},
    protocol::{
        body::{Expiry, Remaining},
        codec::QoS,
    },
    shard::{ApiPublishError, Original},
    state::integrations::{Integration, IntegrationRecord, RemoteOrigins},
    time::{ClusterTime, MessageTime, Moment, WallTime},
};
use mainstay_outbound::AddressPolicy;

/// A target. It connects when it has to, and never retries: the forwarder decides that.
pub trait Sink: fmt::Debug + Send + Sync {
    /// Called as often at a time as [`mainstay_core::forwarding::TargetLimits::requests`] allows. It returns within a bounded
    /// time whatever the target does, and may be dropped at any point.
    fn send<'a>(&'a self, messages: &'a [Message]) -> BoxFuture<'a, Response>;

    /// How many confirmed messages have added no row to a table since the last call: repeats, and rows that a trigger or rule
    /// skipped.
    fn take_skipped_rows(&self) -> u64 {
        0
    }

    /// Sends one sample without disturbing a running sink of the same integration on any node. Both texts describe the
    /// response to the user.
    fn test<'a>(&'a self, sample: &'a Message) -> BoxFuture<'a, Result<String, String>>;

    /// For a target that keeps a connection even without requests. It is polled for as long as the sink is used, and never
    /// returns. It is not called for a test.
    fn run(&self, _node: Arc<dyn LocalNode>) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }
}

/// What a sink is made with, beside its target.
#[derive(Clone, Debug)]
pub struct SinkContext {
    pub integration: Arc<Integration>,
    pub policy: AddressPolicy,
}

/// The node, as [`Sink::run`] sees it.
pub trait LocalNode: fmt::Debug + Send + Sync {
    /// Why there is no connection or no progress, for the integration's status; `None` when that has ended.
    fn set_connection_error(&self, error: Option<String>);

    /// What the last login has agreed on, for the integration's status.
    fn set_login(&self, protocol: &'static str, origins: RemoteOrigins);

    /// The protocol of the last login to this target, by any node and before any restart.
    fn last_protocol(&self) -> Option<String>;

    /// The monotonic clock, which also counts the time that the machine was suspended.
    fn now(&self) -> Moment;

    fn message_time(&self) -> MessageTime;

    /// Precedes the response that calls the message at this offset delivered.
    fn count_expired(&self, offset: u64, expired: Expired);

    /// One attempt to publish in the integration's registry or broker. Returns when a PUBACK would be sent, or when the
    /// message is a committed dead letter or dropped. Attempts for one topic must not overlap, or their order is lost.
    ///
    /// # Errors
    /// The node cannot take the message now. The next attempt must be with the message as this one has left it.
    fn publish<'a>(
        &'a self,
        message: &'a mut InboundMessage,
    ) -> BoxFuture<'a, Result<(), Postponed>>;

    /// Publishes a message, but drops nothing and makes no dead letter.
    ///
    /// # Errors
    /// The message was not published.
    fn try_publish<'a>(
        &'a self,
        _message: &'a mut InboundMessage,
    ) -> BoxFuture<'a, Result<(), Unpublished>> {
        Box::pin(async {
            Err(Unpublished::Postponed(Postponed(
                "this node cannot republish",
            )))
        })
    }

    /// Counts and logs an inbound message that the sink itself drops.
    fn count_dropped(&self, topic: &str, why: &dyn fmt::Display);
}

#[derive(Clone)]
pub struct InboundMessage {
    /// As it is here.
    pub topic: String,
    pub qos: QoS,
    pub retain: bool,
    pub payload: Bytes,
    /// Both as in [`mainstay_core::protocol::body::BodyRef`].
    pub properties: Bytes,
    pub expiry: Option<u32>,
    /// When `expiry` was left.
    pub received_at: Moment,
    /// As in [`mainstay_core::shard::Bridged`]; `false` at first.
    pub is_spooled: bool,
    /// As in [`mainstay_core::shard::Bridged`].
    pub original: Option<Arc<Original>>,
    /// Why the packet cannot be read. The message then has no topic, and the packet as its payload.
    pub read_error: Option<String>,
}

impl InboundMessage {
    /// What its wait in this node's memory has left of its expiry. A monotonic clock measures that, so it is never withheld.
    pub fn remaining(&self, now: Moment) -> Remaining {
        let expiry = self
            .expiry
            .map(|seconds| Expiry::new(ClusterTime(self.received_at.0), seconds));
        expiry.map_or(Remaining::Unlimited, |expiry| {
            expiry.remaining(ClusterTime(now.0).into())
        })
    }

    /// Whether only streams and integrations get it.
    pub fn is_history(&self) -> bool {
        self.original.as_ref().is_some_and(|one| one.is_expired)
    }

    /// `at` dates a message that has no original.
    pub fn make_history(&mut self, at: WallTime) {
        // The key of a message without a client is the device of its topic, or else the topic.
        let keyed = IntegrationRecord {
            topic: &self.topic,
            client_id: &self.topic,
            ..IntegrationRecord::default()
        };
        let known = self.original.as_deref();
        self.original = Some(Arc::new(Original {
            key: known.map_or_else(|| keyed.hashed_key(), |one| one.key),
            at: known.map_or(at, |one| one.at),
            device: known.and_then(|one| one.device),
            client_id: known.map(|one| one.client_id.clone()).unwrap_or_default(),
            username: known.map(|one| one.username.clone()).unwrap_or_default(),
            is_replayed: known.is_some_and(|one| one.is_replayed),
            is_from_site: known.is_some_and(|one| one.is_from_site),
            is_expired: true,
        }));
    }
}

/// The cause, and the remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Postponed(pub &'static str);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unpublished {
    /// Another attempt would fail too.
    Refused(ApiPublishError),
    Postponed(Postponed),
}

/// The messages of a request that cannot be encoded, by index.
#[derive(Debug)]
pub(crate) struct Unsendable(Vec<(usize, String)>);

impl Unsendable {
    pub(crate) fn find<E: Into<String>>(
        messages: &[Message],
        mut encode: impl FnMut(&Message) -> Result<(), E>,
    ) -> Result<(), Self> {
        let all = messages.iter().enumerate();
        let failed = all.filter_map(|(at, message)| Some((at, encode(message).err()?.into())));
        let failed: Vec<_> = failed.collect();
        if failed.is_empty() {
            Ok(())
        } else {
            Err(Self(failed))
        }
    }
}

/// They become dead letters, and the others are sent again at once.
impl From<Unsendable> for Response {
    fn from(Unsendable(rejected): Unsendable) -> Self {
        Self::Partial {
            delivered: Vec::new(),
            rejected,
            fault: None,
        }
    }
}

/// A setting of a target that is not valid. It never quotes a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("target.{field}: {problem}")]
pub struct InvalidTarget {
    /// Such as `webhook.url`.
    pub field: &'static str,
    pub problem: String,
}

impl InvalidTarget {
    pub fn new(field: &'static str, problem: impl fmt::Display) -> Self {
        Self {
            field,
            problem: problem.to_string(),
        }
    }
}

// Debug output reaches logs, so it has no payload.
impl fmt::Debug for InboundMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InboundMessage")
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}
