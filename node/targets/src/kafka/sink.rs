//! The sink: keeps a producer between requests, and turns its outcomes into responses.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use mainstay_core::forwarding::{Message, Response, TargetFault, TargetLimits};
use mainstay_proto::mainstay::v1::KafkaTarget;
use tokio::sync::{Mutex, watch};

use super::{
    producer::{Outcome, Producer},
    settings::Settings,
};
use crate::sink::{InvalidTarget, LocalNode, Sink, SinkContext};

/// One request at a time: with more, krafka would queue several batches for a partition, and send the later ones even
/// if an earlier one failed. The size leaves a batch in base64 below the default limit of a topic.
pub(crate) const LIMITS: TargetLimits = TargetLimits {
    requests: 1,
    request_bytes: 512 * 1024,
};

const THROTTLED: &str =
    "Kafka delays this producer because it exceeds its quota; raise producer_byte_rate";

#[derive(Debug)]
pub(crate) struct Kafka {
    settings: Arc<Settings>,
    /// A request takes it, and puts it back only if the outcome allows that.
    producer: Mutex<Option<Producer>>,
    is_throttled: watch::Sender<bool>,
}

impl Kafka {
    pub(crate) fn new(target: &KafkaTarget, context: SinkContext) -> Result<Self, InvalidTarget> {
        Ok(Self {
            settings: Arc::new(Settings::new(target, context)?),
            producer: Mutex::new(None),
            is_throttled: watch::Sender::new(false),
        })
    }

    async fn produce(&self, messages: &[Message]) -> Result<Outcome, String> {
        let idle = self.producer.lock().await.take();
        let mut producer = match idle {
            Some(producer) => producer,
            None => Box::pin(Producer::connect(Arc::clone(&self.settings))).await?,
        };
        let outcome = producer
            .produce(messages, || self.set_throttled(true))
            .await?;
        if outcome.keeps_producer {
            *self.producer.lock().await = Some(producer);
        }
        Ok(outcome)
    }

    fn set_throttled(&self, is_throttled: bool) {
        self.is_throttled
            .send_if_modified(|old| std::mem::replace(old, is_throttled) != is_throttled);
    }
}

impl Sink for Kafka {
    fn send<'a>(&'a self, messages: &'a [Message]) -> BoxFuture<'a, Response> {
        Box::pin(async move {
            let outcome = self.produce(messages).await;
            self.set_throttled(false);
            outcome.map_or_else(
                |error| TargetFault::new(error).into(),
                |outcome| response(outcome, messages.len()),
            )
        })
    }

    fn test<'a>(&'a self, sample: &'a Message) -> BoxFuture<'a, Result<String, String>> {
        Box::pin(async move {
            let mut producer = Box::pin(Producer::connect(Arc::clone(&self.settings))).await?;
            let mut outcome = producer
                .produce(std::slice::from_ref(sample), || ())
                .await?;
            let Some((partition, offset)) = outcome.position else {
                return Err(outcome
                    .rejected
                    .pop()
                    .map(|(_, reason)| reason)
                    .or(outcome.fault)
                    .unwrap_or_default());
            };
            Ok(format!(
                "stored in the Kafka topic {}, partition {partition}, offset {offset}",
                self.settings.topic()
            ))
        })
    }

    /// Shows a long throttle in the status. It is not a failed request, which would be repeated or become dead letters.
    fn run(&self, node: Arc<dyn LocalNode>) -> BoxFuture<'_, ()> {
        let mut changes = self.is_throttled.subscribe();
        Box::pin(async move {
            // The sender lives as long as this future.
            while changes.changed().await.is_ok() {
                let is_throttled = *changes.borrow_and_update();
                node.set_connection_error(is_throttled.then(|| THROTTLED.into()));
            }
        })
    }
}

fn response(outcome: Outcome, messages: usize) -> Response {
    let Outcome {
        delivered,
        rejected,
        batch_rejection,
        fault,
        is_deferred,
        ..
    } = outcome;
    if delivered.len() == messages {
        return Response::Delivered;
    }
    let is_stuck = delivered.is_empty() && rejected.is_empty();
    match (fault.map(TargetFault::new), batch_rejection) {
        (Some(fault), _) if is_stuck && is_deferred => Response::Deferred(fault.error),
        (Some(fault), _) if is_stuck => Response::Failed(fault),
        (None, Some(reason)) if is_stuck => Response::Rejected(reason.into()),
        (fault, _) => Response::Partial {
            delivered,
            rejected,
            fault,
        },
    }
}
