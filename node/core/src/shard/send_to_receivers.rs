//! A message that goes by the links: to the sessions of this shard, to other shards and nodes, and through the log to
//! the queues of persistent sessions. Used for clients and for the API.

use bytes::Bytes;

use crate::{
    cluster::{
        link::{ConfirmationToken, Message},
        shard_messages::ControlRequest,
    },
    protocol::{
        codec::QoS,
        reason::DropReason,
        topic::{self, TopicName},
    },
    shard::{
        Shard, cluster_view::RemoteReceivers, confirmations::Requester, connection::MessageSource,
        delivery::LocalDelivery, pending_requests::PendingRequest,
    },
    state::replica::{DeliveryPath, LoggedPublish, Publisher},
    time::Moment,
};

pub(super) struct LinkPublish<'a> {
    /// Without a token.
    pub(super) message: Message<'a>,
    /// The payload, if it is in shared memory already.
    pub(super) payload: Option<&'a Bytes>,
    pub(super) publisher: Publisher,
    /// Who waits for the confirmation of a message at QoS 1 or 2.
    pub(super) requester: Requester,
    /// At QoS 1 and 2 none of them is congested.
    pub(super) receivers: RemoteReceivers,
    /// Whether the message that this shard delivered last had the same topic.
    pub(super) same_topic: bool,
}

impl Shard {
    /// Sends a message to all its receivers. `space`: the number of its space, if that has connections here.
    ///
    /// Returns the message's key in [`super::confirmations`], if somebody has to confirm it before it is answered.
    ///
    /// # Errors
    /// The log does not accept this topic; nothing was sent. A [`crate::access::Permit`] has no such topic.
    #[inline]
    pub(super) fn send_to_receivers(
        &mut self,
        now: Moment,
        space: Option<u32>,
        publish: &LinkPublish<'_>,
    ) -> Result<Option<u64>, topic::Error> {
        let (message, receivers) = (&publish.message, publish.receivers);
        let is_confirmed = message.qos != QoS::AtMostOnce;
        let queued_topic = if is_confirmed && receivers.is_queued {
            Some(TopicName::new(message.topic)?)
        } else {
            None
        };
        let congested = receivers.congested.iter().count() as u64;
        self.counters.dropped(DropReason::LinkFull, congested);
        self.counters.received[usize::from(message.qos.bits())] += 1;

        let mut here = LocalDelivery {
            now,
            payload: publish.payload.cloned(),
            source: MessageSource {
                publisher: match publish.publisher {
                    Publisher::Session(epoch) => Some(epoch),
                    Publisher::Api(_) => None,
                },
                is_retained: false,
            },
            is_confirmed,
            same_topic: publish.same_topic,
            ..LocalDelivery::default()
        };
        if let Some(space) = space {
            self.deliver(space, message, &mut here);
        }
        let has_other_receivers = !receivers.is_empty() || queued_topic.is_some();
        if here.sessions == 0 && !has_other_receivers && congested == 0 {
            self.counters.dropped(DropReason::NoSubscriber, 1);
        }
        if !is_confirmed || (!has_other_receivers && here.held.is_none()) {
            self.outbox.send(&self.cluster, receivers, message);
            return Ok(None);
        }

        let key = self
            .confirmations
            .expect(here.held, publish.requester, receivers);
        if let Some(topic) = queued_topic {
            self.send_to_queues(now, key, topic, publish);
        }
        let token = Some(ConfirmationToken::new(self.settings.id, key));
        let message = Message { token, ..*message };
        self.outbox.send(&self.cluster, receivers, &message);
        Ok(Some(key))
    }

    /// Puts a message into the log for persistent sessions.
    fn send_to_queues(
        &mut self,
        now: Moment,
        key: u64,
        topic: TopicName,
        publish: &LinkPublish<'_>,
    ) {
        let message = &publish.message;

        let message = LoggedPublish {
            space: message.space,
            publisher: publish.publisher,
            topic,
            body: message
                .body
                .to_body(self.cluster.clock.read(now), publish.payload),
            qos: message.qos,
            path: DeliveryPath::Links(message.as_of),
            packet_id: None,
        };
        let id = self.requests.add(PendingRequest::Enqueue(key));
        self.confirmations.expect_log(key, id);
        self.request(ControlRequest::Publish { id, message });
    }
}
