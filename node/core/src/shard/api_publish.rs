//! Publishes messages for the API, in the name of principals that need no connection.
//!
//! Rights and paths are those of a client's PUBLISH, and the answer is due when a PUBACK would be. But a message that would
//! have to wait for room, in a full link, a full queue or spool, or on the disks, is refused.

use bytes::Bytes;

use crate::{
    cluster::link::Message,
    ids::Principal,
    limits::{PROPERTY_BYTES, TOPIC_BYTES},
    protocol::{body::BodyRef, codec::QoS, topic::TopicName},
    shard::{
        Quota, Shard, confirmations::Requester, groups::PublishSource,
        pending_requests::PendingRequest, send_to_receivers::LinkPublish,
    },
    state::{
        replica::{DeliveryPath, LoggedPublish, Outcome, Publisher, Refusal},
        spools::SpoolId,
    },
    time::Moment,
};

/// A message of a principal without a connection.
#[derive(Clone, Debug)]
pub struct Submission {
    pub principal: Principal,
    pub topic: String,
    pub payload: Bytes,
    /// Whether the answer waits until all receivers have the message (QoS 1).
    pub confirmed: bool,
    /// What the principal may publish on this node, together with its connections.
    pub quota: Option<Quota>,
    pub bridged: Option<Box<Bridged>>,
}

/// What a message has that comes in by the MQTT target of an integration.
#[derive(Clone, Debug)]
pub struct Bridged {
    /// The backlog of that integration, which does not get the message.
    pub spool: SpoolId,
    pub retain: bool,
    /// As in [`BodyRef`].
    pub properties: Bytes,
    pub expiry: Option<u32>,
}

impl Submission {
    fn body(&self) -> BodyRef<'_> {
        let bridged = self.bridged.as_deref();
        BodyRef {
            payload: &self.payload,
            properties: bridged.map_or(&[], |bridged| &bridged.properties),
            expiry: bridged.and_then(|bridged| bridged.expiry),
        }
    }

    fn bridge(&self) -> Option<SpoolId> {
        self.bridged.as_ref().map(|bridged| bridged.spool)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApiPublishError {
    #[error("the topic is not a topic name of 1 to {TOPIC_BYTES} bytes without wildcards")]
    BadTopic,
    /// The principal is gone or disabled, or has no right to the topic.
    #[error("the principal may not publish to this topic")]
    Denied,
    #[error("the payload is above the limit")]
    TooLarge,
    /// The node does not serve, or ends; the message may have been published if it was under way.
    #[error("this node does not serve now")]
    Unavailable,
    #[error("the limit of messages or bytes per second is reached")]
    OverQuota,
    /// A queue on the message's way is full.
    #[error("too much is under way on this node")]
    Overloaded,
    /// The message would be stored, and the disks of the cluster have no room.
    #[error("{}", Refusal::DiskFull)]
    DiskFull,
    #[error("{}", Refusal::RetainedFull)]
    RetainedFull,
}

impl Shard {
    /// Publishes a message; `number` names it in the answer, which comes in the outbox in any case.
    pub fn handle_submission(&mut self, now: Moment, number: u64, submission: &Submission) {
        if let Err(why) = self.submit(now, number, submission) {
            self.outbox.published.push((number, Err(why)));
        }
        self.close_slow_consumers(now);
    }

    fn submit(
        &mut self,
        now: Moment,
        number: u64,
        submission: &Submission,
    ) -> Result<(), ApiPublishError> {
        let table = match &self.cluster.table {
            Some(table) if self.cluster.is_serving(now) => table.clone(),
            _ => return Err(ApiPublishError::Unavailable),
        };
        let topic = submission.topic.as_str();
        let name = TopicName::new(topic).map_err(|_| ApiPublishError::BadTopic)?;
        if submission.payload.len()
            > self
                .settings
                .max_payload(&submission.principal.space, self.cluster.has_mqtt5())
            || submission.body().properties.len() > PROPERTY_BYTES
        {
            return Err(ApiPublishError::TooLarge);
        }
        let principal = submission.principal;
        if principal.is_user() || !table.catalog.serves(&principal) {
            return Err(ApiPublishError::Denied);
        }
        let mut last = std::mem::take(&mut self.last_publish);
        let result = match last.permit(&principal, name.as_str(), &table.catalog) {
            None => {
                self.counters.denied_publish += 1;
                Err(ApiPublishError::Denied)
            }
            Some(_) if !self.charge_submission(now, submission) => Err(ApiPublishError::OverQuota),
            Some(permit)
                if permit.is_retained(
                    submission
                        .bridged
                        .as_ref()
                        .is_some_and(|bridged| bridged.retain),
                ) =>
            {
                self.submit_by_log(now, number, submission, permit.topic())
            }
            Some(permit) => self.submit_by_links(now, number, submission, permit.topic()),
        };
        self.last_publish = last;
        result
    }

    /// Whether a message is within the quota of its principal. It counts from then on.
    fn charge_submission(&mut self, now: Moment, submission: &Submission) -> bool {
        let Some(quota) = &submission.quota else {
            return true;
        };
        let bytes = submission.body().bytes();
        if let Err((_, scope)) = quota.check(now, bytes) {
            self.counters.rate_limited[scope as usize] += 1;
            return false;
        }
        quota.charge(now, bytes);
        true
    }

    fn submit_by_log(
        &mut self,
        now: Moment,
        number: u64,
        submission: &Submission,
        topic: &str,
    ) -> Result<(), ApiPublishError> {
        let qos = qos(submission);
        let groups = self
            .cluster
            .groups(&submission.principal.space, topic, submission.bridge());
        if groups.holds(qos) {
            return Err(ApiPublishError::Overloaded);
        }
        let message = LoggedPublish {
            space: submission.principal.space,
            publisher: Publisher::Api(submission.principal),
            topic: TopicName::new(topic).map_err(|_| ApiPublishError::BadTopic)?,
            body: submission
                .body()
                .to_body(self.cluster.clock.read(now), Some(&submission.payload)),
            qos,
            path: DeliveryPath::Retain,
            packet_id: None,
        };
        let id = self.requests.add(PendingRequest::ApiPublish(number));
        let source = PublishSource::Api(submission.principal.actor, submission.bridge());
        self.send_by_log(now, id, (source, groups), message);
        Ok(())
    }

    fn submit_by_links(
        &mut self,
        now: Moment,
        number: u64,
        submission: &Submission,
        topic: &str,
    ) -> Result<(), ApiPublishError> {
        let space = submission.principal.space;
        let mut receivers = self.cluster.receivers(&space, topic);
        if let Some(bridge) = submission.bridge() {
            receivers.groups = self.cluster.groups(&space, topic, Some(bridge));
        }
        let receivers = self.cluster.exclude_congested(receivers);
        if !receivers.congested.is_empty() && submission.confirmed
            || receivers.groups.holds(qos(submission))
        {
            return Err(ApiPublishError::Overloaded);
        }
        let publish = LinkPublish {
            message: Message {
                space,
                topic,
                body: submission.body(),
                qos: qos(submission),
                token: None,
                as_of: self.cluster.as_of(),
            },
            payload: Some(&submission.payload),
            publisher: Publisher::Api(submission.principal),
            bridge: submission.bridge(),
            requester: Requester::Api(number),
            receivers,
            same_topic: false,
        };
        let space = self.subscriptions.space_number(&space);
        let waiting = self.send_to_receivers(now, space, &publish);
        if waiting.map_err(|_| ApiPublishError::BadTopic)?.is_none() {
            self.outbox.published.push((number, Ok(())));
        }
        Ok(())
    }

    /// Handles the log's answer to a message.
    pub(super) fn answer_api_publish(&mut self, number: u64, outcome: Outcome) {
        let result = match outcome {
            Outcome::Done(_) | Outcome::Unchanged => Ok(()),
            Outcome::Refused(Refusal::Overloaded) => Err(ApiPublishError::Overloaded),
            Outcome::Refused(Refusal::DiskFull) => Err(ApiPublishError::DiskFull),
            Outcome::Refused(Refusal::RetainedFull) => Err(ApiPublishError::RetainedFull),
            Outcome::Refused(_) => Err(ApiPublishError::Denied),
        };
        self.outbox.published.push((number, result));
    }

    /// Answers all messages that are under way at the end of an incarnation: nobody knows what became of them.
    pub(super) fn fail_api_publishes(&mut self) {
        let by_links = self.confirmations.clear().into_iter();
        let waiting = by_links.chain(self.requests.clear());
        let failed = waiting.map(|number| (number, Err(ApiPublishError::Unavailable)));
        self.outbox.published.extend(failed);
    }
}

fn qos(submission: &Submission) -> QoS {
    if submission.confirmed {
        QoS::AtLeastOnce
    } else {
        QoS::AtMostOnce
    }
}
