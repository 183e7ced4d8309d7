//! Messages that go through the log: retained ones, and those for persistent sessions.
//!
//! A message is refused, and so never acknowledged, if its connection has lost its session or its credential was
//! revoked. The connection may not know that yet.

use std::sync::Arc;

use crate::{
    ids::SpaceId,
    protocol::topic::TopicName,
    state::{
        replica::{
            ApplyBug, Delivery, DeliveryPath, Effect, FeatureLevel, LoggedPublish, Outcome,
            Publisher, Refusal, Replica, apply::CommandContext,
        },
        retained::RetainedMessage,
    },
};

impl Replica {
    pub(super) fn publish(
        &mut self,
        step: &mut CommandContext<'_>,
        message: &LoggedPublish,
    ) -> Outcome {
        let LoggedPublish {
            space,
            publisher,
            topic,
            body,
            qos,
            path,
            packet_id,
        } = message;
        let (mut exactly_once, mut session) = (None, None);
        match publisher {
            Publisher::Session(epoch) => {
                let Some(key) = self.owners.owned(step.incarnation, *epoch) else {
                    return Outcome::Refused(Refusal::StaleEpoch);
                };
                if key.principal.space != *space {
                    return Outcome::Refused(Refusal::StaleEpoch);
                }
                // The node is closing the connection, and what it has sent may still be on its path.
                let admitted = self
                    .owners
                    .get(key)
                    .is_some_and(|s| self.catalog.is_login_allowed(&key.principal, s.credential));
                if !admitted && !self.bug.has(ApplyBug::StoreOfRevoked) {
                    return Outcome::Refused(Refusal::CredentialGone);
                }
                session = Some((*epoch, key));
                exactly_once =
                    packet_id.and_then(|id| Some((self.persistent_sessions.number(key)?, id)));
            }
            Publisher::Api(principal) => {
                if principal.space != *space || !self.catalog.serves(principal) {
                    return Outcome::Refused(Refusal::CredentialGone);
                }
            }
        }
        if !self.has_owner(*space, topic) {
            return Outcome::Refused(Refusal::CredentialGone);
        }
        // From level 7 on, a repetition is never refused: the client would take the identifier for free.
        if self.level >= FeatureLevel::MQTT5
            && let Some((session, id)) = exactly_once
            && self
                .persistent_sessions
                .get(session)
                .is_some_and(|session| session.received.contains(&id))
        {
            return Outcome::Unchanged;
        }
        let receivers = self.receivers(
            *space,
            topic,
            *qos,
            path.as_of(),
            session.map(|(_, key)| key),
        );
        let publisher = session.map(|(epoch, _)| epoch);
        // A node that has just started may have a stale estimate of the clock.
        let body = body.published_at(self.clock.time);
        let is_retained = *path == DeliveryPath::Retain;
        let retained = is_retained.then(|| RetainedMessage {
            body: body.clone(),
            qos: *qos,
        });
        if let Some(retained) = &retained
            && !self
                .retained
                .has_room(space, topic, retained.bytes(), &self.space_limits.retained)
        {
            return Outcome::Refused(Refusal::RetainedFull);
        }
        if let Some((session, id)) = exactly_once
            && !self.persistent_sessions.add_received(session, id)
        {
            // [MQTT-4.3.3-2]: this connection, or an earlier one of the session, has published it before.
            return Outcome::Unchanged;
        }
        if let Some(retained) = retained {
            self.retained.set(*space, topic, retained);
        }
        self.enqueue(space, receivers, &body, (*qos, is_retained), step.effects);
        if !matches!(path, DeliveryPath::Links(_)) {
            step.effects.push(Effect::Deliver(Arc::new(Delivery {
                space: *space,
                topic: topic.clone(),
                body,
                qos: *qos,
                is_retained,
                publisher,
                at: step.position,
            })));
        }
        Outcome::Done(step.position)
    }

    /// Whether the space and the device of a topic exist. Else nothing would ever remove the message.
    pub(super) fn has_owner(&self, space: SpaceId, topic: &TopicName) -> bool {
        let device = topic
            .as_str()
            .strip_prefix("$devices/")
            .and_then(|rest| rest.split('/').next()?.parse().ok());
        match (space, device) {
            (SpaceId::Registry(registry), Some(device)) => {
                self.catalog.device_in(&registry, &device) && self.catalog.login(&device).is_some()
            }
            (SpaceId::Registry(id) | SpaceId::Broker(id), _) => self.catalog.login(&id).is_some(),
        }
    }
}
