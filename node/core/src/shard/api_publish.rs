//! Publishes messages for the API, in the name of principals that need no connection.
//!
//! Rights and paths are those of a client's PUBLISH, and the answer is due when a PUBACK would be. But a message that would
//! have to wait for room, in a full link, a full queue or spool, or on the disks, is refused.
//!
//! Its publisher repeats a refused message, so no receiver may have it by then. Only control knows whether queues and disks
//! have capacity: a message that is stored in one of several steps is first admitted there, and then sent.

use crate::{
    cluster::{link::Message, shard_messages::ControlRequest},
    limits::{PROPERTY_BYTES, TOPIC_BYTES},
    protocol::{codec::QoS, topic::TopicName},
    session::SessionBug,
    shard::{
        Shard, Submission, appends::PublishSource, cluster_view::GroupMatch,
        confirmations::Requester, pending_requests::PendingRequest, send_to_receivers::LinkPublish,
    },
    state::replica::{DeliveryPath, LoggedPublish, Outcome, Publisher, Refusal},
    time::Moment,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApiPublishError {
    #[error("the topic is not a topic name of 1 to {TOPIC_BYTES} bytes without wildcards")]
    BadTopic,
    /// The principal is gone or disabled, or has no right to the topic.
    #[error("the principal may not publish to this topic")]
    Denied,
    #[error("the payload exceeds the limit")]
    TooLarge,
    /// The node does not serve, or ends; the message may have been published if it was under way.
    #[error("this node is not serving")]
    Unavailable,
    #[error("message or byte rate limit exceeded")]
    OverQuota,
    /// A queue on the message's way is full.
    #[error("too many publishes in progress")]
    Overloaded,
    /// The message would be stored, and the disks of the cluster have no room.
    #[error("{}", Refusal::DiskFull)]
    DiskFull,
    #[error("{}", Refusal::RetainedFull)]
    RetainedFull,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    New,
    Admitted,
    /// It is only checked, and admitted if it has to be.
    Check,
    /// It was checked, and is sent only if it takes the path of those before it on its topic, by the log or not.
    InBatch {
        by_log: Option<bool>,
        is_mixed: bool,
    },
}

impl Shard {
    /// Publishes a message; `number` names it in the answer, which comes in the outbox in any case.
    pub fn handle_submission(&mut self, now: Moment, number: u64, submission: &Submission) {
        if let Err(why) = self.submit(now, (number, Stage::New), submission) {
            self.outbox.published.push((number, Err(why)));
        }
        self.close_slow_consumers(now);
    }

    /// Answers as [`Self::handle_submission`] would if it refuses the message, but publishes nothing. Returns whether the message
    /// takes the log.
    pub fn check_submission(&mut self, now: Moment, number: u64, submission: &Submission) -> bool {
        let checked = self.submit(now, (number, Stage::Check), submission);
        checked.unwrap_or_else(|why| {
            self.outbox.published.push((number, Err(why)));
            false
        })
    }

    /// Publishes a checked message behind others that are not confirmed yet, and returns whether it takes the log. `by_log` is
    /// what those on its topic returned, since only messages on one path keep their order. If a topic of the batch `is_mixed`, each
    /// message is confirmed once all nodes have it, so that none on the other path can overtake it.
    ///
    /// # Errors
    /// Nothing was sent, and no answer follows. The other path is [`ApiPublishError::Overloaded`].
    pub fn submit_in_batch(
        &mut self,
        now: Moment,
        number: u64,
        submission: &Submission,
        by_log: Option<bool>,
        is_mixed: bool,
    ) -> Result<bool, ApiPublishError> {
        let sent = self.submit(
            now,
            (number, Stage::InBatch { by_log, is_mixed }),
            submission,
        );
        self.close_slow_consumers(now);
        sent
    }

    /// Handles control's answer to [`ControlRequest::Admit`]. Everything else is checked again, by the newest table.
    pub(super) fn handle_admission(&mut self, now: Moment, number: u64, outcome: Outcome) {
        let Some(submission) = self.requests.take_submission(number) else {
            return;
        };
        let sent = result_of(outcome)
            .and_then(|()| self.submit(now, (number, Stage::Admitted), &submission));
        if let Err(why) = sent {
            self.outbox.published.push((number, Err(why)));
        }
    }

    pub(super) fn asks_admission(&self) -> bool {
        let bug = self.settings.injected_bug;
        !bug.has(SessionBug::RefusedAfterDelivery)
    }

    /// Returns whether the message takes the log alone.
    fn submit(
        &mut self,
        now: Moment,
        attempt: (u64, Stage),
        submission: &Submission,
    ) -> Result<bool, ApiPublishError> {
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
        // Only the table tells whether the message is republished, and it may be older than the integration.
        let integrations = table.integrations.of(&principal.space);
        if submission
            .bridge()
            .is_some_and(|spool| integrations.iter().all(|one| one.spool != spool))
        {
            return Err(ApiPublishError::Unavailable);
        }
        let mut last = std::mem::take(&mut self.last_publish);
        let result = match last.permit(&principal, name.as_str(), &table.catalog) {
            None => {
                self.counters.denied_publish += 1;
                Err(ApiPublishError::Denied)
            }
            Some(permit) => {
                let is_retained =
                    permit.is_retained(submission.retains()) && !submission.is_history();
                // Links would deliver an expired message to subscribers.
                let by_log = is_retained || submission.is_expired();
                let path = if is_retained {
                    DeliveryPath::Retain
                } else {
                    DeliveryPath::Log
                };
                let sent = match attempt.1 {
                    Stage::InBatch {
                        by_log: Some(others),
                        ..
                    } if others != by_log => Err(ApiPublishError::Overloaded),
                    _ if by_log => {
                        self.submit_by_log(now, attempt, submission, (permit.topic(), path))
                    }
                    _ => self.submit_by_links(now, attempt, submission, permit.topic()),
                };
                sent.map(|()| by_log)
            }
        };
        self.last_publish = last;
        result
    }

    /// Counts a message in the quota of its principal. It comes last, so that a refused message costs nothing.
    fn charge_submission(
        &mut self,
        now: Moment,
        stage: Stage,
        submission: &Submission,
    ) -> Result<(), ApiPublishError> {
        let Some(quota) = &submission.quota else {
            return Ok(());
        };
        let bytes = submission.body().bytes();
        if let Err((_, scope)) = quota.check(now, bytes) {
            self.counters.rate_limited[scope as usize] += 1;
            return Err(ApiPublishError::OverQuota);
        }
        if stage != Stage::Check {
            quota.charge(now, bytes);
        }
        Ok(())
    }

    fn submit_by_log(
        &mut self,
        now: Moment,
        (number, stage): (u64, Stage),
        submission: &Submission,
        (topic, path): (&str, DeliveryPath),
    ) -> Result<(), ApiPublishError> {
        let groups = self
            .cluster
            .groups(&submission.principal.space, topic, submission.bridge());
        if groups.holds(qos(submission)) {
            return Err(ApiPublishError::Overloaded);
        }
        let message = self.logged_publish(now, submission, topic, path)?;
        if stage == Stage::Check {
            self.charge_submission(now, stage, submission)?;
        }
        if stage == Stage::Check
            || groups != GroupMatch::None && stage == Stage::New && self.asks_admission()
        {
            self.ask_admission((number, stage), submission, message, groups);
            return Ok(());
        }
        self.charge_submission(now, stage, submission)?;
        let id = self.requests.add(match stage {
            Stage::InBatch { is_mixed: true, .. } => PendingRequest::ApiPublishOnAllNodes(number),
            _ => PendingRequest::ApiPublish(number),
        });
        let source = PublishSource::Api(submission.principal.actor, submission.origin());
        self.send_by_log(now, id, (source, groups), message);
        Ok(())
    }

    fn submit_by_links(
        &mut self,
        now: Moment,
        (number, stage): (u64, Stage),
        submission: &Submission,
        topic: &str,
    ) -> Result<(), ApiPublishError> {
        let space = submission.principal.space;
        let mut receivers = self.cluster.receivers(&space, topic);
        if submission.is_spooled() {
            receivers.groups = GroupMatch::None;
        } else if let Some(bridge) = submission.bridge() {
            receivers.groups = self.cluster.groups(&space, topic, Some(bridge));
        }
        let receivers = self.cluster.exclude_congested(receivers);
        if !receivers.congested.is_empty() && submission.confirmed
            || receivers.groups.holds(qos(submission))
        {
            return Err(ApiPublishError::Overloaded);
        }
        let is_stored = receivers.is_queued || receivers.groups != GroupMatch::None;
        if stage == Stage::Check {
            self.charge_submission(now, stage, submission)?;
        }
        let is_unadmitted = stage == Stage::Check || stage == Stage::New && self.asks_admission();
        if is_stored && submission.confirmed && is_unadmitted {
            let path = DeliveryPath::Links(self.cluster.as_of());
            let message = self.logged_publish(now, submission, topic, path)?;
            self.ask_admission((number, stage), submission, message, receivers.groups);
            return Ok(());
        }
        if stage == Stage::Check {
            self.outbox.published.push((number, Ok(())));
            return Ok(());
        }
        self.charge_submission(now, stage, submission)?;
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
            origin: submission.origin(),
            requester: Requester::Api(number),
            receivers,
            same_topic: false,
            is_spooled_by_apply: false,
        };
        let space = self.subscriptions.space_number(&space);
        let waiting = self.send_to_receivers(now, space, &publish);
        match (waiting.map_err(|_| ApiPublishError::BadTopic)?, stage) {
            (Some(_), _) => {}
            (None, Stage::InBatch { is_mixed: true, .. }) if !receivers.is_empty() => {
                self.send_marker(
                    Requester::Api(number),
                    submission.principal.space,
                    receivers,
                );
            }
            (None, _) => self.outbox.published.push((number, Ok(()))),
        }
        Ok(())
    }

    fn logged_publish(
        &self,
        now: Moment,
        submission: &Submission,
        topic: &str,
        path: DeliveryPath,
    ) -> Result<LoggedPublish, ApiPublishError> {
        let time = self.cluster.message_time(now);
        let mut body = submission.body().to_body(time, Some(&submission.payload));
        if submission.is_expired() {
            body.make_history();
        }
        Ok(LoggedPublish {
            space: submission.principal.space,
            publisher: Publisher::Api(submission.principal),
            topic: TopicName::new(topic).map_err(|_| ApiPublishError::BadTopic)?,
            body,
            qos: qos(submission),
            path,
            packet_id: None,
            spooled_at: None,
        })
    }

    fn ask_admission(
        &mut self,
        (number, stage): (u64, Stage),
        submission: &Submission,
        message: LoggedPublish,
        groups: GroupMatch,
    ) {
        let id = match stage {
            // Control's outcome is then the answer.
            Stage::Check => self.requests.add(PendingRequest::ApiPublish(number)),
            _ => self.requests.add_admission(number, submission.clone()),
        };
        self.request(ControlRequest::Admit {
            id,
            has_spools: groups != GroupMatch::None,
            bridge: submission.bridge(),
            key: submission.origin().key(),
            must_retain: message.path == DeliveryPath::Retain
                && !submission.is_retain_optional()
                && !submission.is_expired(),
            message,
        });
    }

    /// Handles the log's answer to a message.
    pub(super) fn answer_once_applied(&mut self, number: u64, outcome: Outcome) {
        let Outcome::Done(position) = outcome else {
            return self.answer_api_publish(number, outcome);
        };
        let (id, index) = (
            self.requests.add(PendingRequest::ApiPublish(number)),
            position.index(),
        );
        self.request(ControlRequest::WaitForAllNodes { id, index });
    }

    pub(super) fn answer_api_publish(&mut self, number: u64, outcome: Outcome) {
        self.outbox.published.push((number, result_of(outcome)));
    }

    /// Replaces the answers in the outbox from this index on: their messages may have been published.
    pub(super) fn mark_outcomes_unknown(&mut self, first: usize) {
        for (_, result) in &mut self.outbox.published[first..] {
            *result = Err(ApiPublishError::Unavailable);
        }
    }

    /// Answers all messages that are under way at the end of an incarnation: nobody knows what became of them.
    pub(super) fn fail_api_publishes(&mut self) {
        let by_links = self.confirmations.clear().into_iter();
        let waiting = by_links.chain(self.requests.clear());
        let failed = waiting.map(|number| (number, Err(ApiPublishError::Unavailable)));
        self.outbox.published.extend(failed);
    }
}

fn result_of(outcome: Outcome) -> Result<(), ApiPublishError> {
    match outcome {
        Outcome::Done(_) | Outcome::Unchanged => Ok(()),
        Outcome::Refused(Refusal::Overloaded) => Err(ApiPublishError::Overloaded),
        Outcome::Refused(Refusal::DiskFull) => Err(ApiPublishError::DiskFull),
        Outcome::Refused(Refusal::RetainedFull) => Err(ApiPublishError::RetainedFull),
        Outcome::Refused(_) => Err(ApiPublishError::Denied),
    }
}

fn qos(submission: &Submission) -> QoS {
    let options = submission.bridged.as_ref();
    if options.is_some_and(|options| options.is_exactly_once) {
        QoS::ExactlyOnce
    } else if submission.confirmed {
        QoS::AtLeastOnce
    } else {
        QoS::AtMostOnce
    }
}
