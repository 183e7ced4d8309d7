//! A message that goes by the links: to the sessions of this shard, to other shards and nodes, and through the log to
//! the queues of persistent sessions and the spools of groups and integrations. Used for clients and for the API.

use bytes::Bytes;

use crate::{
    cluster::{
        link::{ConfirmationToken, Message},
        shard_messages::{ControlRequest, RequestId},
    },
    protocol::{
        codec::QoS,
        origin::SiteOrigin,
        reason::DropReason,
        topic::{self, TopicName},
    },
    shard::{
        Shard,
        appends::{AppendWaiter, GroupPublish, PublishSource},
        cluster_view::{GroupMatch, RemoteReceivers},
        confirmations::Requester,
        connection::MessageSource,
        delivery::LocalDelivery,
        pending_requests::PendingRequest,
    },
    state::replica::{DeliveryPath, LoggedPublish, Publisher, SpoolStamp},
    time::Moment,
};

pub(super) struct LinkPublish<'a> {
    /// Without a token.
    pub(super) message: Message<'a>,
    /// The payload, if it is in shared memory already.
    pub(super) payload: Option<&'a Bytes>,
    pub(super) publisher: Publisher,
    pub(super) origin: super::appends::Origin<'a>,
    /// Who waits for the confirmation of a message at QoS 1 or 2.
    pub(super) requester: Requester,
    /// At QoS 1 and 2 none of them is congested.
    pub(super) receivers: RemoteReceivers,
    /// Whether the message that this shard delivered last had the same topic.
    pub(super) same_topic: bool,
    /// Its spools get it from its command in the log, and not by appends; see [`super::paths`].
    pub(super) is_spooled_by_apply: bool,
}

impl Shard {
    /// Sends a message to all its receivers. `space`: the number of its space, if that has connections here.
    ///
    /// Returns the message's key in [`super::confirmations`], if somebody has to confirm it before it is answered.
    ///
    /// # Errors
    /// The log does not accept this topic; nothing was sent. A [`crate::access::Permit`] has no such topic.
    #[inline(always)]
    pub(super) fn send_to_receivers(
        &mut self,
        now: Moment,
        space: Option<u32>,
        publish: &LinkPublish<'_>,
    ) -> Result<Option<u64>, topic::Error> {
        let (message, receivers) = (&publish.message, publish.receivers);
        let is_confirmed = message.qos != QoS::AtMostOnce;
        let logged_topic = if is_confirmed && receivers.is_queued || publish.is_spooled_by_apply {
            Some(TopicName::new(message.topic)?)
        } else {
            None
        };
        let is_congested = !receivers.congested.is_empty();
        if is_congested {
            self.counters.dropped(
                DropReason::LinkFull,
                receivers.congested.iter().count() as u64,
            );
        }
        self.counters.received[usize::from(message.qos.bits())] += 1;
        self.tap_message(now, message, &publish.requester);

        let mut here = LocalDelivery {
            now,
            payload: publish.payload.cloned(),
            source: MessageSource {
                publisher: match publish.publisher {
                    Publisher::Session(epoch) => Some(epoch),
                    Publisher::Api(_) => None,
                },
                ..MessageSource::default()
            },
            is_confirmed,
            same_topic: publish.same_topic,
            ..LocalDelivery::default()
        };
        if let Some(space) = space {
            self.deliver(space, message, &mut here);
        }
        let has_groups = receivers.groups != GroupMatch::None && !publish.is_spooled_by_apply;
        let has_other_receivers = !receivers.is_empty() || logged_topic.is_some() || has_groups;
        if here.sessions == 0 && !has_other_receivers && !is_congested {
            self.counters.dropped(DropReason::NoSubscriber, 1);
        }
        if !is_confirmed || (!has_other_receivers && here.held.is_none()) {
            if has_groups {
                self.send_to_groups(now, None, publish);
            }
            if !receivers.is_empty() {
                self.outbox.send(&self.cluster, receivers, message);
            }
            // A message at QoS 0 waits for the log alone.
            return Ok(logged_topic.map(|topic| {
                let key = (self.confirmations).expect(
                    None,
                    publish.requester,
                    RemoteReceivers::default(),
                );
                self.send_to_queues(now, key, topic, publish);
                key
            }));
        }

        let key = self
            .confirmations
            .expect(here.held, publish.requester, receivers);
        if has_groups {
            self.send_to_groups(now, Some(key), publish);
        }
        if let Some(topic) = logged_topic {
            self.send_to_queues(now, key, topic, publish);
        }
        let token = Some(ConfirmationToken::new(self.settings.id, key));
        let message = Message { token, ..*message };
        self.outbox.send(&self.cluster, receivers, &message);
        Ok(Some(key))
    }

    /// `key`: that of its confirmation, above QoS 0.
    #[inline(never)]
    fn send_to_groups(&mut self, now: Moment, key: Option<u64>, publish: &LinkPublish<'_>) {
        let Message {
            space,
            topic,
            body,
            qos,
            ..
        } = publish.message;
        let source = match (publish.requester, publish.publisher) {
            (Requester::Publish(of, _), _) => {
                PublishSource::Connection(of.slot, publish.origin.site)
            }
            (_, Publisher::Api(principal)) => PublishSource::Api(principal.actor, publish.origin),
            _ => PublishSource::Node,
        };
        let message = GroupPublish {
            space,
            topic,
            body,
            qos,
            is_retained: false,
            source,
        };
        let appends = self.append(now, &message, key.map(AppendWaiter::Confirmation));
        if let Some(key) = key {
            self.confirmations.expect_appends(key, appends);
        }
    }

    /// Sends a message by the log alone. Apply gives it to its spools too, so that a refused or repeated one reaches none.
    pub(super) fn send_by_log(
        &mut self,
        now: Moment,
        id: RequestId,
        (source, groups): (PublishSource<'_>, GroupMatch),
        mut message: LoggedPublish,
    ) {
        // The others were admitted. A bridge's must reach its spools even if it cannot be retained, and none of them could wait for
        // earlier appends to a data group.
        let is_for_apply = || match source {
            PublishSource::Connection(..) => true,
            PublishSource::Api(_, origin) => {
                origin.bridge.is_none()
                    && origin.original.is_none()
                    && !self.groups.tracks_appends()
            }
            PublishSource::Node => false,
        };
        if groups != GroupMatch::None && self.cluster.has_level_10() && is_for_apply() {
            let site = match source {
                PublishSource::Connection(_, site) => site,
                _ => None,
            };
            message.spooled_at = Some(self.spool_stamp(now, site));
            self.flush_appends();
        } else if groups != GroupMatch::None {
            let shared = GroupPublish {
                space: message.space,
                topic: message.topic.as_str(),
                body: message.body.at(self.cluster.message_time(now)),
                qos: message.qos,
                is_retained: message.path == DeliveryPath::Retain,
                source,
            };
            self.append(now, &shared, Some(AppendWaiter::Request(id)));
            self.flush_appends();
        }
        self.counters.received[usize::from(message.qos.bits())] += 1;
        self.spend_credit(&message);
        self.requests.set_topic(id, &message.topic);
        match groups {
            GroupMatch::None => self.request(ControlRequest::Publish { id, message }),
            _ => self.publish_after_others(id, message),
        }
    }

    /// Puts a message into the log for persistent sessions, and for spools if apply gives it to them.
    fn send_to_queues(
        &mut self,
        now: Moment,
        key: u64,
        topic: TopicName,
        publish: &LinkPublish<'_>,
    ) {
        let message = &publish.message;
        let spooled_at = publish.is_spooled_by_apply.then(|| {
            self.flush_appends();
            self.spool_stamp(now, publish.origin.site)
        });
        let message = LoggedPublish {
            space: message.space,
            publisher: publish.publisher,
            topic,
            body: message
                .body
                .to_body(self.cluster.message_time(now), publish.payload),
            qos: message.qos,
            path: DeliveryPath::Links(message.as_of),
            packet_id: None,
            spooled_at,
        };
        let id = self.requests.add(PendingRequest::Enqueue(key));
        self.confirmations.expect_log(key, id);
        self.spend_credit(&message);
        self.publish_after_others(id, message);
    }

    fn spool_stamp(&self, now: Moment, site: Option<&SiteOrigin>) -> SpoolStamp {
        SpoolStamp {
            at: (
                self.cluster.wall_clock.read(now),
                self.cluster.clock.read(now),
            ),
            site: site.cloned().map(Box::new),
        }
    }

    /// Sends a message to the log that other receivers have already. One without a connection was admitted before.
    #[inline]
    fn publish_after_others(&mut self, id: RequestId, message: LoggedPublish) {
        let is_admitted = matches!(message.publisher, Publisher::Api(_)) && self.asks_admission();
        self.request(match is_admitted {
            true => ControlRequest::PublishAdmitted { id, message },
            false => ControlRequest::Publish { id, message },
        });
    }
}
