//! Publishes the messages that a bridge fetches from another broker, and the results that an integration republishes.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use futures_util::future::BoxFuture;
use mainstay_core::{
    forwarding::Expired,
    ids::{Actor, Principal},
    protocol::{body::Remaining, codec::QoS},
    shard::{Bridged, InboundAction, Submission},
    state::{
        catalog::{Change, Edit},
        integrations::{Integration, IntegrationEdit, RemoteOrigins},
        replica::{Command, FeatureLevel},
    },
    time::{MessageTime, Moment},
};
use mainstay_targets::{InboundMessage, LocalNode, Postponed, Unpublished, inbound_refusal};
use tokio::sync::watch;

use crate::{
    cluster::control,
    integrations::{inbound_letters::InboundLetters, metrics},
    mqtt::shards::Publisher,
    runtime::{logging, tasks::clock},
};

/// The protocol of a bridge's login, and the remote's response to origins.
pub(super) type Login = (&'static str, RemoteOrigins);

#[derive(Debug)]
pub(super) struct Inbound {
    pub(super) integration: Arc<Integration>,
    pub(super) control: control::Handle,
    pub(super) publisher: Publisher,
    pub(super) dead_letters: InboundLetters,
    pub(super) errors: watch::Sender<Option<String>>,
    pub(super) login: watch::Sender<Option<Login>>,
    /// By offset, until the forwarder gets them with a response.
    pub(super) expired: Mutex<Vec<(u64, Expired)>>,
}

impl LocalNode for Inbound {
    fn set_connection_error(&self, error: Option<String>) {
        self.errors.send_replace(error);
    }

    fn set_login(&self, protocol: &'static str, origins: RemoteOrigins) {
        self.login
            .send_if_modified(|known| known.replace((protocol, origins)) != *known);
    }

    fn last_protocol(&self) -> Option<String> {
        let state = self.control.state();
        let protocol = state.integrations().protocol(self.integration.spool);
        protocol.map(str::to_owned)
    }

    fn now(&self) -> Moment {
        clock::now()
    }

    fn message_time(&self) -> MessageTime {
        self.control.message_time()
    }

    fn count_expired(&self, offset: u64, expired: Expired) {
        let mut all = self.expired.lock().unwrap_or_else(PoisonError::into_inner);
        all.push((offset, expired));
    }

    fn publish<'a>(
        &'a self,
        message: &'a mut InboundMessage,
    ) -> BoxFuture<'a, Result<(), Postponed>> {
        Box::pin(async move {
            if let Some(error) = &message.read_error {
                return self.reject(message, error).await;
            }
            match self.try_publish(message).await {
                Ok(()) => {
                    metrics::count_inbound(true);
                    if message.is_history() {
                        self.count_expired_inbound().await;
                    }
                    Ok(())
                }
                Err(Unpublished::Refused(error)) => {
                    let error = inbound_refusal(self.integration.space, error);
                    self.reject(message, &error).await
                }
                Err(Unpublished::Postponed(postponed)) => Err(postponed),
            }
        })
    }

    fn try_publish<'a>(
        &'a self,
        message: &'a mut InboundMessage,
    ) -> BoxFuture<'a, Result<(), Unpublished>> {
        Box::pin(async move {
            let expiry = match message.remaining(clock::now()) {
                Remaining::Unlimited => None,
                Remaining::Seconds(seconds) => Some(seconds),
                Remaining::Withheld | Remaining::Expired => {
                    message.make_history(clock::wall());
                    message.expiry
                }
            };
            // A record of an earlier level cannot say that it has expired, so a bridge would pass it on.
            if message.is_history() && !self.has_level_11() {
                self.count_dropped(&message.topic, &"it has expired");
                return Ok(());
            }
            let mut submission = self.submission(message, expiry);
            while let Err(error) = self.publisher.submit(submission.clone()).await {
                let action = submission.handle_refusal(error, self.control.state().catalog());
                match action {
                    InboundAction::Reject => return Err(Unpublished::Refused(error)),
                    // A dead letter can be replayed, while a lost retain flag would go unnoticed.
                    InboundAction::Resubmit if self.integration.settings.target.republishes() => {
                        return Err(Unpublished::Refused(error));
                    }
                    InboundAction::Resubmit => {
                        if let Some(bridged) = &submission.bridged {
                            (message.retain, message.is_spooled) =
                                (bridged.retain, bridged.is_spooled);
                        }
                    }
                    InboundAction::Wait(why) => return Err(Unpublished::Postponed(Postponed(why))),
                }
            }
            Ok(())
        })
    }

    fn count_dropped(&self, topic: &str, error: &dyn fmt::Display) {
        metrics::count_inbound(false);
        if let Some(left_out) = logging::client_line() {
            let integration = self.integration.id;
            tracing::warn!(%integration, topic, %error, left_out, "dropped a message from a bridge");
        }
    }
}

impl Inbound {
    /// Below feature level 11 they are not counted.
    pub(super) fn take_expired(&self) -> Vec<(u64, Expired)> {
        let mut expired =
            std::mem::take(&mut *self.expired.lock().unwrap_or_else(PoisonError::into_inner));
        if !expired.is_empty() && !self.has_level_11() {
            expired.clear();
        }
        expired
    }

    /// An inbound message is in no report of the forwarder.
    async fn count_expired_inbound(&self) {
        let count = IntegrationEdit::CountExpired {
            id: self.integration.id,
            messages: 1,
            partition: self.integration.spool.partition(),
            unsent: Vec::new(),
            replayed: None,
        };
        if self.has_level_11() {
            // The message is published, so a lost count must not repeat it.
            let _uncounted = self.control.propose(command_of(count)).await;
        }
    }

    fn has_level_11(&self) -> bool {
        self.control.state().level() >= FeatureLevel::RELEASE_0_7
    }

    /// Makes a dead letter of a message that cannot be published, or drops it.
    async fn reject(&self, message: &InboundMessage, error: &str) -> Result<(), Postponed> {
        let topic = message.topic.as_str();
        let publisher = Submission::publisher_of(self.integration.space, topic);
        if !self.keeps_dead_letters_of(publisher) {
            self.count_dropped(topic, &error);
            return Ok(());
        }
        let device = publisher.actor.device();
        self.dead_letters.store(message, device, error).await?;
        metrics::count_inbound(false);
        if let Some(left_out) = logging::client_line() {
            let integration = self.integration.id;
            tracing::warn!(%integration, topic, error, left_out, "a message from a bridge became a dead letter");
        }
        Ok(())
    }

    /// An operator disables a device in order to lose its messages, so they must not fill the dead letters.
    fn keeps_dead_letters_of(&self, publisher: Principal) -> bool {
        let state = self.control.state();
        let registry = Principal {
            actor: Actor::Registry,
            ..publisher
        };
        let is_device_disabled =
            state.catalog().is_disabled(&publisher) && !state.catalog().is_disabled(&registry);
        // A node of release 0.6 would send the replayed dead letter to the remote.
        !is_device_disabled && state.level() >= FeatureLevel::RELEASE_0_7
    }

    fn submission(&self, message: &InboundMessage, expiry: Option<u32>) -> Submission {
        let bridged = Bridged {
            spool: Some(self.integration.spool),
            retain: message.retain,
            properties: message.properties.clone(),
            expiry,
            is_spooled: message.is_spooled,
            is_exactly_once: false,
            original: message.original.clone(),
        };
        Submission {
            principal: Submission::publisher_of(self.integration.space, &message.topic),
            topic: message.topic.clone(),
            payload: message.payload.clone(),
            confirmed: message.qos != QoS::AtMostOnce,
            quota: None,
            bridged: Some(Box::new(bridged)),
        }
    }
}

pub(super) fn command_of(edit: IntegrationEdit) -> Command {
    Command::Change(Box::new(Change {
        at: clock::wall(),
        edit: Edit::Integration(Box::new(edit)),
        operation: None,
    }))
}
