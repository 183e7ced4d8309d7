//! Publishes the messages that a bridge fetches from another broker.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use mainstay_core::{
    ids::{Actor, Principal, SpaceId},
    protocol::codec::QoS,
    shard::{ApiPublishError, Bridged, Submission},
    state::integrations::Integration,
};
use mainstay_targets::{InboundMessage, LocalNode, Unpublishable};
use tokio::sync::watch;

use crate::{
    cluster::control,
    integrations::metrics,
    mqtt::shards::{PublishError, Publisher},
    runtime::logging,
};

const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Inbound {
    pub(super) integration: Arc<Integration>,
    pub(super) control: control::Handle,
    pub(super) publisher: Publisher,
    pub(super) errors: watch::Sender<Option<String>>,
}

impl LocalNode for Inbound {
    fn set_connection_error(&self, error: Option<String>) {
        self.errors.send_replace(error);
    }

    fn publish(&self, message: InboundMessage) -> BoxFuture<'_, Result<(), Unpublishable>> {
        Box::pin(async move {
            let result = self.submit(&message).await;
            metrics::count_inbound(result.is_ok());
            result.map_err(|error| {
                if let Some(left_out) = logging::client_line() {
                    let (integration, topic) = (self.integration.id, message.topic);
                    tracing::warn!(%integration, ?topic, %error, left_out, "a message from a bridge is dropped");
                }
                Unpublishable
            })
        })
    }
}

impl Inbound {
    /// Fails only if a retry cannot help.
    async fn submit(&self, message: &InboundMessage) -> Result<(), ApiPublishError> {
        let principal = publisher_of(self.integration.space, &message.topic);
        let bridged = Bridged {
            spool: self.integration.spool,
            retain: message.retain,
            properties: message.properties.clone(),
            expiry: message.expiry,
        };
        let mut submission = Submission {
            principal,
            topic: message.topic.clone(),
            payload: message.payload.clone(),
            confirmed: message.qos != QoS::AtMostOnce,
            quota: None,
            bridged: Some(Box::new(bridged)),
        };
        loop {
            let error = match self.publisher.submit(submission.clone()).await {
                Ok(()) => return Ok(()),
                Err(PublishError::TimedOut) => continue,
                Err(PublishError::Unpublished(error)) => error,
            };
            // The remote broker forgets what is acknowledged, so subscribers get the message even if it cannot be retained.
            if error == ApiPublishError::RetainedFull
                && principal.actor == Actor::Broker
                && let Some(bridged) = &mut submission.bridged
                && std::mem::take(&mut bridged.retain)
            {
                continue;
            }
            let is_temporary = match error {
                ApiPublishError::Denied => self.control.state().catalog().is_disabled(&principal),
                ApiPublishError::BadTopic
                | ApiPublishError::TooLarge
                | ApiPublishError::RetainedFull => false,
                ApiPublishError::Unavailable
                | ApiPublishError::OverQuota
                | ApiPublishError::Overloaded
                | ApiPublishError::DiskFull => true,
            };
            if !is_temporary {
                return Err(error);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// The only principal that may publish to a topic, if any may.
fn publisher_of(space: SpaceId, topic: &str) -> Principal {
    let mut levels = topic.split('/');
    let actor = match (space, levels.next(), levels.next(), levels.next()) {
        (SpaceId::Broker(_), ..) => Actor::Broker,
        (_, Some("$devices"), Some(id), Some("events" | "state")) => {
            id.parse().map_or(Actor::Registry, Actor::Device)
        }
        _ => Actor::Registry,
    };
    Principal { space, actor }
}
