//! Publishes in the integration's own registry or broker, with the permissions of a bridge: the results of a transform, and the
//! replayed dead letters of inbound messages.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, future::BoxFuture, stream};
use mainstay_core::{
    forwarding::{Expired, Message, Response, TargetFault, TargetLimits},
    ids::SpaceId,
    protocol::{body::Remaining, codec::QoS},
    shard::{ApiPublishError, InboundAction, Original},
    state::integrations::IntegrationRecord,
};
use tokio::{
    sync::{Mutex, SetOnce},
    time::{Instant, sleep},
};

use crate::{
    sink::{InboundMessage, LocalNode, Postponed, Sink, Unpublished},
    transform::NO_TOPIC,
};

pub(crate) const LIMITS: TargetLimits = TargetLimits {
    requests: 4,
    request_bytes: 512 * 1024,
};
/// Keys of one request that publish at a time. Each waits for the acknowledgement of its previous message.
const CONCURRENT_KEYS: usize = 64;
/// Between two attempts at a rate limit.
const RATE_PAUSE: Duration = Duration::from_millis(50);
/// How long a request waits for a rate limit before it reports its progress.
const RATE_WAIT: Duration = Duration::from_secs(3);
const RATE_LIMITED: Postponed = Postponed(InboundAction::OVER_QUOTA);

#[derive(Debug)]
pub struct Republisher {
    space: SpaceId,
    source: Source,
    /// Set by `run`.
    node: SetOnce<Arc<dyn LocalNode>>,
    /// Held by the one message that polls a rate limit.
    rate_turn: Mutex<()>,
}

#[derive(Clone, Copy, Debug)]
enum Source {
    Transform,
    Inbound,
}

/// What became of the messages of one key, by index.
#[derive(Default)]
struct Progress {
    delivered: Vec<usize>,
    rejected: Vec<(usize, String)>,
    postponed: Option<Postponed>,
}

impl Republisher {
    pub(crate) fn new(space: SpaceId) -> Self {
        Self {
            space,
            source: Source::Transform,
            node: SetOnce::new(),
            rate_turn: Mutex::new(()),
        }
    }

    /// A sink for the records for which [`IntegrationRecord::is_inbound_of`] holds. It needs no call of [`Sink::run`].
    pub fn of_inbound(space: SpaceId, node: Arc<dyn LocalNode>) -> Self {
        Self {
            space,
            source: Source::Inbound,
            node: SetOnce::new_with(Some(node)),
            rate_turn: Mutex::new(()),
        }
    }

    async fn publish(
        &self,
        messages: &[Message],
        indexes: Vec<usize>,
        deadline: Instant,
    ) -> Progress {
        let (node, mut progress) = (self.node.wait().await, Progress::default());
        for index in indexes {
            let message = &messages[index];
            match self.publish_paced(&**node, message, deadline).await {
                None => break,
                Some(Ok(())) => progress.delivered.push(index),
                Some(Err(Unpublished::Refused(error))) => {
                    let error = self.describe(&message.record(), error);
                    progress.rejected.push((index, error));
                }
                Some(Err(Unpublished::Postponed(postponed))) => {
                    progress.postponed = Some(postponed);
                    break;
                }
            }
        }
        progress
    }

    fn describe(&self, record: &IntegrationRecord<'_>, error: ApiPublishError) -> String {
        match (self.source, record.failure) {
            (Source::Transform, _) => refusal(self.space, record.topic, error),
            // An unreadable packet has no topic, and only its first error says why.
            (Source::Inbound, Some(first)) if record.topic.is_empty() => first.error.to_owned(),
            (Source::Inbound, _) => inbound_refusal(self.space, error),
        }
    }

    /// `None` if the message is withheld.
    async fn publish_paced(
        &self,
        node: &dyn LocalNode,
        message: &Message,
        deadline: Instant,
    ) -> Option<Result<(), Unpublished>> {
        let (record, mut turn) = (message.record(), None);
        let mut local = to_local(node, message, &record);
        loop {
            match message.remaining(&record, node.message_time()) {
                Remaining::Unlimited => {}
                Remaining::Seconds(seconds) => {
                    (local.expiry, local.received_at) = (Some(seconds), node.now())
                }
                Remaining::Withheld => return None,
                Remaining::Expired => local.make_history(record.at),
            }
            let result = node.try_publish(&mut local).await;
            if result.is_ok() && local.is_history() {
                node.count_expired(message.offset(), Expired::SentAsHistory);
            }
            if result != Err(Unpublished::Postponed(RATE_LIMITED)) || Instant::now() >= deadline {
                return Some(result);
            }
            match turn {
                None => turn = Some(self.rate_turn.lock().await),
                Some(_) => sleep(RATE_PAUSE).await,
            }
        }
    }
}

fn to_local(
    node: &dyn LocalNode,
    message: &Message,
    record: &IntegrationRecord<'_>,
) -> InboundMessage {
    InboundMessage {
        topic: record.topic.to_owned(),
        // The lowest that is confirmed.
        qos: QoS::AtLeastOnce,
        retain: record.is_retained,
        payload: Bytes::copy_from_slice(record.body.payload),
        properties: Bytes::copy_from_slice(record.body.properties),
        expiry: record.body.expiry,
        received_at: node.now(),
        is_spooled: false,
        original: Some(Arc::new(Original {
            key: message.key(),
            at: record.at,
            device: record.device,
            client_id: record.client_id.to_owned(),
            username: record.username.to_owned(),
            is_replayed: record.replay().is_some(),
            is_from_site: record.source() != 0,
            is_expired: false,
        })),
        read_error: None,
    }
}

/// The error of a dead letter.
pub(crate) fn refusal(space: SpaceId, topic: &str, error: ApiPublishError) -> String {
    if topic.is_empty() {
        return NO_TOPIC.to_owned();
    }
    format!(
        "cannot republish a result: {topic:?}: {}",
        problem(space, error)
    )
}

/// The error of the dead letter of an inbound message.
pub fn inbound_refusal(space: SpaceId, error: ApiPublishError) -> String {
    format!(
        "cannot publish an inbound message: {}",
        problem(space, error)
    )
}

fn problem(space: SpaceId, error: ApiPublishError) -> String {
    match (error, space) {
        (ApiPublishError::Denied, SpaceId::Broker(_)) => {
            "expected a topic that does not begin with $".to_owned()
        }
        (ApiPublishError::Denied, SpaceId::Registry(_)) => {
            "expected a topic of this registry or of one of its enabled devices; only a device can publish the registry's \
             events and state".to_owned()
        }
        _ => error.to_string(),
    }
}

impl Sink for Republisher {
    fn send<'a>(&'a self, messages: &'a [Message]) -> BoxFuture<'a, Response> {
        Box::pin(async move {
            let mut keys: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
            for (index, message) in messages.iter().enumerate() {
                keys.entry(message.key()).or_default().push(index);
            }
            let deadline = Instant::now() + RATE_WAIT;
            let publishes: Vec<_> = keys
                .into_values()
                .map(|indexes| self.publish(messages, indexes, deadline))
                .collect();
            let mut publishes = stream::iter(publishes).buffer_unordered(CONCURRENT_KEYS);
            let mut all = Progress::default();
            while let Some(progress) = publishes.next().await {
                all.delivered.extend(progress.delivered);
                all.rejected.extend(progress.rejected);
                all.postponed = all.postponed.or(progress.postponed);
            }
            // A rate limit that lets messages through is no fault, so it causes no backoff and uses up no retry.
            all.postponed
                .take_if(|why| *why == RATE_LIMITED && !all.delivered.is_empty());
            Response::Partial {
                delivered: all.delivered,
                rejected: all.rejected,
                fault: all.postponed.map(|Postponed(why)| {
                    TargetFault::new(format_args!("cannot republish, since {why}"))
                }),
            }
        })
    }

    fn test<'a>(&'a self, _: &'a Message) -> BoxFuture<'a, Result<String, String>> {
        let text = "it republishes, so there is no server to test; check its transform with `mainstay integration try`";
        Box::pin(async { Ok(text.to_owned()) })
    }

    fn run(&self, node: Arc<dyn LocalNode>) -> BoxFuture<'_, ()> {
        let _ = self.node.set(node);
        Box::pin(std::future::pending())
    }
}
