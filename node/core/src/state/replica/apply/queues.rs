//! Which persistent sessions get a message, and what their clients change in them.
//!
//! This is decided here and not by the publisher's node, so that all nodes have the same queues.

use crate::{
    ids::{Actor, ConnId, Epoch, Incarnation, LogPosition, SessionKey, SpaceId},
    limits::RETAINED_MISSES,
    protocol::{body::Body, codec::QoS, topic::TopicName},
    state::{
        catalog::{self, DeviceTopic, TopicForm},
        persistent_sessions::{
            Content, Match, PersistentSubscription, QueuedFilter, ReceivingSession, SessionNumber,
        },
        replica::{Effect, Outcome, Refusal, Replica, SessionUpdate, apply::CommandContext},
    },
};

/// The queues that take a message. Queuing it changes nothing here, so the next message may use the same.
pub(super) struct QueueTargets {
    space: SpaceId,
    qos: QoS,
    holds_publishers: bool,
    receivers: Vec<(TopicName, Vec<Match>)>,
    /// The owners of the connected receivers, in order. The first message looks them up.
    owners: Vec<Option<(Incarnation, ConnId)>>,
}

impl QueueTargets {
    pub(super) fn sessions(&self) -> impl Iterator<Item = SessionNumber> {
        self.receivers
            .iter()
            .flat_map(|(_, matches)| matches)
            .map(|one| one.session)
    }
}

impl Replica {
    pub(super) fn update_session(
        &mut self,
        step: &mut CommandContext<'_>,
        epoch: Epoch,
        update: &SessionUpdate,
    ) -> Outcome {
        let former = self.former_owners.find(step.incarnation, epoch);
        let number = match former {
            Some(former) => self
                .session_to_update(former, update)
                .ok_or(Outcome::Unchanged),
            None => (self.owners.owned(step.incarnation, epoch))
                .and_then(|key| self.persistent_sessions.number(key))
                .ok_or(Outcome::Refused(Refusal::StaleEpoch)),
        };
        let number = match number {
            Ok(number) => number,
            Err(outcome) => return outcome,
        };
        let mut routes = Vec::new();
        let mut changes_path = false;
        // The owner compares this count with that of its own changes.
        if former.is_none()
            && matches!(
                update,
                SessionUpdate::Subscribe(_) | SessionUpdate::Unsubscribe(_)
            )
        {
            self.persistent_sessions.answer(number);
            self.add_queue_effect(number, step.effects);
        } else if matches!(update, SessionUpdate::Subscribe(_)) {
            // The successor sends the retained messages of a former owner's subscription.
            self.add_queue_effect(number, step.effects);
        }
        match update {
            SessionUpdate::Subscribe(subscriptions) => {
                match self.subscribe(step, number, subscriptions, &mut routes) {
                    Some(changed) => changes_path = changed,
                    None => return Outcome::Refused(Refusal::NoRoom),
                }
            }
            SessionUpdate::Unsubscribe(filters) => {
                for filter in filters {
                    let at = step.position;
                    changes_path |=
                        self.persistent_sessions
                            .unsubscribe(number, filter, at, &mut routes);
                }
            }
            SessionUpdate::Consume(below) => {
                self.persistent_sessions.consume(number, *below);
                self.continue_retained_copies(step, number, true);
                self.add_queue_effect(number, step.effects);
            }
            SessionUpdate::Receive(positions) => {
                self.persistent_sessions.receive(number, positions);
                self.add_queue_effect(number, step.effects);
            }
            SessionUpdate::ReleasePacketId(id) => self.persistent_sessions.release(number, *id),
            SessionUpdate::Renumber(position, id) => {
                self.persistent_sessions.renumber(number, *position, *id);
                self.add_queue_effect(number, step.effects);
            }
            SessionUpdate::ScanRetained => {
                self.run_retained_scans(step, number, false, RETAINED_MISSES);
                self.add_queue_effect(number, step.effects);
            }
            SessionUpdate::WidenWindow => {
                self.persistent_sessions.widen_window(number);
                self.add_queue_effect(number, step.effects);
            }
            SessionUpdate::Forget(positions) => {
                self.persistent_sessions.forget(number, positions);
                self.continue_retained_copies(step, number, true);
                self.add_queue_effect(number, step.effects);
            }
        }
        if changes_path && let Some((incarnation, conn)) = self.connection_of(number) {
            step.effects.push(Effect::PathChanged {
                incarnation,
                conn,
                session: number,
            });
        }
        add_filter_effects(routes, step.effects);
        Outcome::Done(step.position)
    }

    /// Adds subscriptions, and puts the retained messages into the queue. Returns whether messages may come to the
    /// session by another path from now on, or `None` if the subscriptions are refused.
    fn subscribe(
        &mut self,
        step: &mut CommandContext<'_>,
        number: SessionNumber,
        subscriptions: &[PersistentSubscription],
        routes: &mut Vec<QueuedFilter>,
    ) -> Option<bool> {
        let copies = self.plan_retained_copies(number, subscriptions)?;
        let mut changes_path = false;
        for subscription in subscriptions {
            let at = step.position;
            changes_path |= self
                .persistent_sessions
                .subscribe(number, subscription, at, routes);
        }
        self.start_retained_copies(step, number, copies);
        Some(changes_path)
    }

    /// The persistent sessions that take a message, by the name under which they get it; `as_of`: as they did at this
    /// place of the log. `publisher` is needed for No Local.
    pub(super) fn receivers(
        &self,
        space: SpaceId,
        topic: &TopicName,
        qos: QoS,
        as_of: LogPosition,
        publisher: Option<&SessionKey>,
    ) -> Vec<(TopicName, Vec<Match>)> {
        let mut found = Vec::new();
        if qos == QoS::AtMostOnce || self.persistent_sessions.is_empty() {
            return found;
        }
        let mut subscribers = self.persistent_sessions.find(&space, topic.as_str(), as_of);
        if subscribers
            .iter()
            .any(|subscriber| subscriber.form == TopicForm::Plain)
            && catalog::is_plain_name_taken(&space, topic.as_str(), &self.catalog)
        {
            subscribers.retain(|subscriber| subscriber.form != TopicForm::Plain);
        }
        let exclude_local = |subscribers: &mut Vec<Match>, name: &str| {
            if let Some(publisher) = publisher {
                self.persistent_sessions
                    .exclude_local(subscribers, publisher, as_of, name);
            }
        };
        exclude_local(&mut subscribers, topic.as_str());
        self.exclude_unreadable(&mut subscribers, topic.as_str(), topic.as_str());
        if !subscribers.is_empty() {
            found.push((topic.clone(), subscribers));
        }
        if !self.persistent_sessions.has_aliases(&space, as_of) {
            return found;
        }
        let Some(device) = DeviceTopic::read(topic.as_str()) else {
            return found;
        };
        let names: Vec<String> = device
            .names(&self.catalog)
            .map(|parts| parts.concat())
            .collect();
        for name in names {
            let mut subscribers = self.persistent_sessions.find_alias(&space, &name, as_of);
            subscribers.retain(|subscriber| self.is_of(subscriber.session, device.reader()));
            exclude_local(&mut subscribers, &name);
            self.exclude_unreadable(&mut subscribers, topic.as_str(), &name);
            if let Ok(name) = TopicName::new(&name)
                && !subscribers.is_empty()
            {
                found.push((name, subscribers));
            }
        }
        found
    }

    pub(super) fn queue_targets(
        &self,
        space: SpaceId,
        mut receivers: Vec<(TopicName, Vec<Match>)>,
        (qos, is_retained): (QoS, bool),
    ) -> QueueTargets {
        for receiver in receivers.iter_mut().flat_map(|(_, receivers)| receivers) {
            receiver.retain &= is_retained;
        }
        QueueTargets {
            space,
            qos,
            holds_publishers: !receivers.is_empty() && self.catalog.holds_publishers(&space),
            receivers,
            owners: Vec::new(),
        }
    }

    /// Puts a message into the queues of those that take it.
    pub(super) fn enqueue(
        &mut self,
        targets: &mut QueueTargets,
        body: &Body,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(expiry) = body.expiry() {
            self.note_publish(expiry.published());
            effects.push(Effect::DeadlineStored);
        }
        let mut connected = 0;
        for (topic, receivers) in &targets.receivers {
            let message = self.persistent_sessions.message(Content {
                topic: topic.clone(),
                body: body.clone(),
            });
            let receiving = self.persistent_sessions.enqueue(
                &targets.space,
                &message,
                targets.qos,
                receivers,
                targets.holds_publishers,
            );
            effects.push(Effect::MessageQueued(message));
            for ReceivingSession { session, is_slow } in receiving {
                if is_slow {
                    effects.push(Effect::SlowSubscriber { session });
                }
                if connected == targets.owners.len() {
                    targets.owners.push(self.connection_of(session));
                }
                if let Some((incarnation, conn)) = targets.owners[connected] {
                    effects.push(Effect::QueueChanged {
                        incarnation,
                        conn,
                        session,
                    });
                }
                connected += 1;
            }
        }
    }

    fn is_of(&self, session: SessionNumber, actor: Actor) -> bool {
        let session = self.persistent_sessions.get(session);
        session.is_some_and(|session| session.key.principal.topic_actor() == actor)
    }

    fn connection_of(&self, number: SessionNumber) -> Option<(Incarnation, ConnId)> {
        let by_name = || {
            let session = self.persistent_sessions.get(number)?;
            let is_connected = session.expires_at.is_none();
            let owner = is_connected.then(|| self.owners.get(&session.key))??;
            Some((owner.incarnation, owner.conn))
        };
        let known = self.persistent_sessions.connection(number);
        debug_assert!(known.is_none() || known == by_name());
        known.or_else(by_name)
    }

    /// Tells the connection of a session that its queue changed.
    pub(super) fn add_queue_effect(&self, number: SessionNumber, effects: &mut Vec<Effect>) {
        if let Some((incarnation, conn)) = self.connection_of(number) {
            effects.push(Effect::QueueChanged {
                incarnation,
                conn,
                session: number,
            });
        }
    }
}

pub(super) fn add_filter_effects(routes: Vec<QueuedFilter>, effects: &mut Vec<Effect>) {
    effects.extend(routes.into_iter().map(Effect::QueuedFilter));
}
