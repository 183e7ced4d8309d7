//! Messages that go through the log: retained ones, and those for persistent sessions.
//!
//! A message is refused, and so never acknowledged, if its connection has lost its session (and the handover has ended) or its
//! credential was revoked. The connection may not know that yet.

use std::sync::Arc;

use crate::{
    ids::{Incarnation, SessionKey, SpaceId},
    protocol::{codec::PacketId, topic::TopicName},
    state::{
        persistent_sessions::{PersistentSessions, SessionNumber},
        replica::{
            ApplyBug, Delivery, DeliveryPath, Effect, FeatureLevel, LoggedPublish, Outcome,
            Publisher, Refusal, Replica,
            apply::{CommandContext, queues::QueueTargets},
        },
        retained::RetainedMessage,
    },
};

/// The message that the previous command published. Only other commands change owners, credentials and subscriptions, so
/// a message that differs only in its body is as permitted, and has the same receivers.
pub(super) struct LastPublish<'a> {
    message: &'a LoggedPublish,
    /// Only if apply delivers the message, or gives it to spools.
    client: Option<SessionKey>,
    /// The publisher's persistent session, if the message has a packet identifier.
    session: Option<SessionNumber>,
    /// Identifiers that the publisher's session had received before a takeover ended it.
    received: Vec<PacketId>,
    targets: QueueTargets,
}

impl LastPublish<'_> {
    fn covers(&self, next: &LoggedPublish) -> bool {
        let last = self.message;
        last.publisher == next.publisher
            && last.topic == next.topic
            && (last.space, last.qos, last.path) == (next.space, next.qos, next.path)
            && last.packet_id.is_some() == next.packet_id.is_some()
            && last.spooled_at.is_some() == next.spooled_at.is_some()
    }
}

impl Replica {
    pub(super) fn publish<'a>(
        &mut self,
        step: &mut CommandContext<'_>,
        message: &'a LoggedPublish,
        last: &mut Option<LastPublish<'a>>,
    ) -> Outcome {
        let LastPublish {
            client,
            session,
            received,
            targets,
            ..
        } = match last {
            Some(last) if last.covers(message) => last,
            _ => match self.admit_publish(step.incarnation, message) {
                Ok(admitted) => last.insert(admitted),
                Err(refusal) => return Outcome::Refused(refusal),
            },
        };
        let LoggedPublish {
            space,
            topic,
            qos,
            path,
            ..
        } = message;
        if message.packet_id.is_some_and(|id| received.contains(&id)) {
            return Outcome::Unchanged;
        }
        let exactly_once = session.zip(message.packet_id).map(|(session, id)| {
            let checksum = PersistentSessions::checksum(topic, &message.body.payload);
            (session, id, checksum)
        });
        let is_resend = exactly_once.is_some_and(|(session, id, checksum)| {
            self.persistent_sessions.is_resend(session, id, checksum)
        });
        // From level 7 on, a repetition is never refused: the client would take the identifier for free.
        if is_resend && self.level >= FeatureLevel::MQTT5 {
            return Outcome::Unchanged;
        }
        // Earlier levels start the interval here, so the time in which a full queue held the message does not count.
        let restarted = message
            .body
            .expiry()
            .filter(|expiry| !expiry.has_wall())
            .map(|_| message.body.published_at(self.clock.time));
        let body = restarted.as_ref().unwrap_or(&message.body);
        let is_retained = *path == DeliveryPath::Retain
            && self.may_retain(client.as_ref(), Some(message.publisher), topic);
        let retained = is_retained.then(|| match body.is_history() {
            true => RetainedMessage::default(),
            false => RetainedMessage {
                body: body.clone(),
                qos: *qos,
            },
        });
        if let Some(retained) = &retained
            && !self
                .retained
                .has_room(space, topic, retained.bytes(), &self.space_limits.retained)
        {
            // [MQTT-4.3.3-9]: a refusal frees the identifier, also if another message had it.
            if let Some((session, id, _)) = exactly_once.filter(|_| !is_resend) {
                self.persistent_sessions.release(session, id);
            }
            return Outcome::Refused(Refusal::RetainedFull);
        }
        if is_resend {
            // [MQTT-4.3.3-2]: this connection, or an earlier one of the session, has published it before.
            return Outcome::Unchanged;
        }
        if let Some((session, id, checksum)) = exactly_once {
            self.persistent_sessions.add_received(session, id);
            self.persistent_sessions
                .set_checksum(session, id, Some(checksum));
        }
        if let Some(retained) = retained {
            self.retained.set(*space, topic, retained);
            if message.spooled_at.is_none() {
                self.note_unspooled_value(step, (message, body), client.as_ref());
            }
        }
        if !body.is_history() {
            if is_retained {
                self.persistent_sessions
                    .note_queued_live(targets.sessions(), topic);
            }
            self.enqueue(targets, body, step.effects);
        }
        if let Some(stamp) = &message.spooled_at {
            self.publish_to_spools(step, (message, body, is_retained), client.as_ref(), stamp);
        }
        if !matches!(path, DeliveryPath::Links(_)) && !body.is_history() {
            step.effects.push(Effect::Deliver(Arc::new(Delivery {
                space: *space,
                topic: topic.clone(),
                body: body.clone(),
                qos: *qos,
                is_retained,
                publisher: match message.publisher {
                    Publisher::Session(epoch) => Some(epoch),
                    Publisher::Api(_) => None,
                },
                client: client.clone(),
                at: step.position,
                last_message: self.persistent_sessions.last_message(),
            })));
        }
        Outcome::Done(step.position)
    }

    /// Checks that the publisher may still publish, and finds the receivers.
    fn admit_publish<'a>(
        &self,
        incarnation: Incarnation,
        message: &'a LoggedPublish,
    ) -> Result<LastPublish<'a>, Refusal> {
        let LoggedPublish {
            space,
            topic,
            qos,
            path,
            ..
        } = message;
        let mut former = None;
        let key = match &message.publisher {
            Publisher::Session(epoch) => {
                let owned = self.owners.owned(incarnation, *epoch);
                let owner = owned.and_then(|key| Some((key, self.owners.get(key)?)));
                let owner = owner.or_else(|| {
                    former = self.former_owners.find(incarnation, *epoch);
                    former.map(|former| (&*former.key, &former.owner))
                });
                let owner = owner.filter(|(key, _)| key.principal.space == *space);
                let (key, owner) = owner.ok_or(Refusal::StaleEpoch)?;
                // The node is closing the connection, and what it has sent may still be on its path.
                let admitted = self
                    .catalog
                    .is_login_allowed(&key.principal, owner.credential);
                if !admitted && !self.bug.has(ApplyBug::StoreOfRevoked) {
                    return Err(Refusal::CredentialGone);
                }
                Some(key)
            }
            Publisher::Api(principal) => {
                if principal.space != *space || !self.catalog.serves(principal) {
                    return Err(Refusal::CredentialGone);
                }
                None
            }
        };
        if !self.has_owner(*space, topic) {
            return Err(Refusal::CredentialGone);
        }
        let receivers = self.receivers(*space, topic, *qos, path.as_of(), key);
        let session = message.packet_id.and_then(|_| match former {
            Some(former) => self.session_of_former(former),
            None => self.persistent_sessions.number(key?),
        });
        let ended = former.filter(|_| session.is_none());
        Ok(LastPublish {
            message,
            client: key
                .filter(|_| !matches!(path, DeliveryPath::Links(_)) || message.spooled_at.is_some())
                .cloned(),
            session,
            received: ended
                .map(|former| former.received.clone())
                .unwrap_or_default(),
            targets: self.queue_targets(*space, receivers, (*qos, *path == DeliveryPath::Retain)),
        })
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
