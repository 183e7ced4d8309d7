//! Publishes the messages that a bridge fetches from another broker.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use mainstay_core::{
    protocol::codec::QoS,
    shard::{ApiPublishError, Bridged, InboundAction, Submission},
    state::integrations::Integration,
};
use mainstay_targets::{InboundMessage, LocalNode, Unpublishable};
use tokio::sync::watch;

use crate::{cluster::control, integrations::metrics, mqtt::shards::Publisher, runtime::logging};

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
        let principal = Submission::publisher_of(self.integration.space, &message.topic);
        let bridged = Bridged {
            spool: self.integration.spool,
            retain: message.retain,
            properties: message.properties.clone(),
            expiry: message.expiry,
            is_spooled: false,
        };
        let mut submission = Submission {
            principal,
            topic: message.topic.clone(),
            payload: message.payload.clone(),
            confirmed: message.qos != QoS::AtMostOnce,
            quota: None,
            bridged: Some(Box::new(bridged)),
        };
        while let Err(error) = self.publisher.submit(submission.clone()).await {
            let action = submission.handle_refusal(error, self.control.state().catalog());
            match action {
                InboundAction::Drop => return Err(error),
                InboundAction::Resubmit => {}
                InboundAction::Wait(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
        Ok(())
    }
}
