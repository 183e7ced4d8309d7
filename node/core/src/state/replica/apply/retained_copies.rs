//! Copies retained messages into the queue of a persistent session that subscribes.
//!
//! If they do not fit at once, they follow as the client acknowledges. Each copy is of the value at that time, so the newest one
//! comes last. Before feature level 10, a subscription whose copies do not fit is refused.

use std::sync::Arc;

use crate::{
    protocol::{
        codec::{QoS, RetainHandling},
        topic::{TopicFilter, TopicName},
    },
    state::{
        catalog::{self, RuleAction, TopicForm},
        persistent_sessions::{
            Content, PersistentSubscription, QueueEntry, RetainedScan, SessionNumber,
        },
        replica::{Effect, FeatureLevel, Replica, apply::CommandContext},
        retained::{RetainedMatches, RetainedMessage},
    },
};

pub(super) struct RetainedPlan {
    /// The filters that get retained messages.
    asked: Vec<TopicFilter>,
    /// `None` if they do not fit at once.
    copies: Option<Vec<RetainedCopy>>,
}

struct RetainedCopy {
    content: Content,
    qos: QoS,
    form: TopicForm,
}

impl RetainedCopy {
    /// As the queue counts them.
    fn bytes(&self) -> u64 {
        self.content.bytes() as u64 + 64
    }
}

impl Replica {
    /// To be called before the session has these subscriptions. `None` if they are refused.
    pub(super) fn plan_retained_copies(
        &self,
        number: SessionNumber,
        subscriptions: &[PersistentSubscription],
    ) -> Option<RetainedPlan> {
        let sessions = &self.persistent_sessions;
        let kept = sessions.get(number).map(|session| &session.subscriptions);
        let gets_retained = |(at, subscription): &(usize, &PersistentSubscription)| {
            let is_new = || {
                let kept = kept.into_iter().flat_map(|kept| kept.iter());
                (kept.chain(&subscriptions[..*at])).all(|other| other.asked != subscription.asked)
            };
            subscription.qos != QoS::AtMostOnce
                && match subscription.options.retain_handling {
                    RetainHandling::Always => true,
                    handling => handling.sends(is_new()),
                }
        };
        let wanted: Vec<_> = subscriptions
            .iter()
            .enumerate()
            .filter(gets_retained)
            .collect();
        // Half of the free space stays for live messages, since a client whose queue fills up is disconnected.
        let can_wait = self.level >= FeatureLevel::RELEASE_0_6;
        let share = 1 + u32::from(can_wait);
        let free = sessions.queue(number).map_or(0, |queue| {
            queue.limits.messages.saturating_sub(queue.messages) / share
        });
        let (mut copies, mut bytes) = (Vec::new(), 0);
        let is_complete = wanted.iter().all(|(_, subscription)| {
            let mut scan = RetainedScan::new(subscription.asked.clone());
            self.scan_retained(number, subscription, (&mut scan, false), &mut |copy| {
                bytes += copy.bytes();
                copies.push(copy);
                copies.len() <= free as usize
            })
        });
        let fits = is_complete
            && (copies.is_empty() || sessions.has_room(number, bytes * u64::from(share), 1));
        (fits || can_wait).then(|| RetainedPlan {
            asked: wanted.iter().map(|(_, one)| one.asked.clone()).collect(),
            copies: fits.then_some(copies),
        })
    }

    pub(super) fn start_retained_copies(
        &mut self,
        step: &mut CommandContext<'_>,
        number: SessionNumber,
        plan: RetainedPlan,
    ) {
        for asked in plan.asked {
            self.persistent_sessions.end_retained_scan(number, &asked);
            if plan.copies.is_none() {
                let scan = RetainedScan::new(asked);
                self.persistent_sessions.start_retained_scan(number, scan);
            }
        }
        match plan.copies {
            Some(copies) => self.queue_copies(step, number, copies),
            None => self.continue_retained_copies(step, number, false),
        }
    }

    /// Fills the send window with waiting copies, within half of the queue's bytes. One more copy follows each acknowledgement,
    /// so that live traffic cannot starve them. None fills the queue, which would close its connection.
    pub(super) fn continue_retained_copies(
        &mut self,
        step: &mut CommandContext<'_>,
        number: SessionNumber,
        is_acknowledged: bool,
    ) {
        let sessions = &self.persistent_sessions;
        if sessions.retained_scans(number).is_empty() {
            return;
        }
        let Some((session, queue)) = sessions.get(number).zip(sessions.queue(number)) else {
            return;
        };
        let (mut copies, mut bytes) = (Vec::new(), 0);
        let mut take = |copy: RetainedCopy| {
            let messages = queue.messages as usize + copies.len();
            bytes += copy.bytes();
            let is_wanted = is_acknowledged && copies.is_empty()
                || messages < queue.window().into()
                    && queue.bytes + bytes <= queue.limits.bytes / 2;
            let fits = messages == 0
                || is_wanted
                    && messages + 1 < queue.limits.messages as usize
                    && sessions.has_room(number, bytes, 1);
            copies.extend(fits.then_some(copy));
            fits
        };
        let (mut done, mut current) = (0, None);
        for scan in sessions.retained_scans(number) {
            let mut scan = scan.clone();
            let subscription = session
                .subscriptions
                .iter()
                .find(|one| one.asked == scan.asked);
            let subscription = subscription.filter(|one| one.qos != QoS::AtMostOnce);
            if subscription
                .is_some_and(|one| !self.scan_retained(number, one, (&mut scan, true), &mut take))
            {
                current = Some(scan);
                break;
            }
            done += 1;
        }
        self.persistent_sessions
            .update_retained_scans(number, |scans| {
                let replaced = ..done + usize::from(current.is_some());
                scans.splice(replaced, current);
            });
        self.queue_copies(step, number, copies);
    }

    fn queue_copies(
        &mut self,
        step: &mut CommandContext<'_>,
        number: SessionNumber,
        copies: Vec<RetainedCopy>,
    ) {
        for RetainedCopy { content, qos, form } in copies {
            let message = self.persistent_sessions.message(content);
            step.effects
                .push(Effect::MessageQueued(Arc::clone(&message)));
            let entry = QueueEntry {
                message,
                qos,
                form,
                retain: true,
                is_received: false,
            };
            self.persistent_sessions.push(number, &entry);
        }
    }

    /// Offers the retained messages that a subscription may read to `take`, under the names by which it asked. Returns `false`
    /// if `take` declines one, at which `scan` then continues.
    fn scan_retained(
        &self,
        number: SessionNumber,
        subscription: &PersistentSubscription,
        (scan, is_deferred): (&mut RetainedScan, bool),
        take: &mut dyn FnMut(RetainedCopy) -> bool,
    ) -> bool {
        let Some(session) = self.persistent_sessions.get(number) else {
            return true;
        };
        let (principal, asked) = (session.key.principal, &subscription.asked);
        let filters = subscription.canonical.iter().chain(&subscription.aliased);
        let permissions = self
            .at_level(self.permissions(&session.key))
            .filter(|rules| !rules.reads_all(filters));
        let is_copied = |topic: &TopicName| {
            !(is_deferred && self.persistent_sessions.has_queued_live(number, topic))
                && (permissions.as_ref())
                    .is_none_or(|rules| rules.allows(RuleAction::Read, topic.as_str()))
        };
        let copy = |topic, value: &RetainedMessage, form| RetainedCopy {
            content: Content {
                topic,
                body: value.body.clone(),
            },
            qos: value.qos.min(subscription.qos),
            form,
        };
        let view = |filter: &TopicFilter| {
            RetainedMatches::new(self.retained.of_space(principal.space), filter.clone())
        };

        while let Some(filter) = subscription.canonical.get(scan.filters) {
            let (view, start) = (view(filter), scan.topic.take());
            let mut last = start.as_ref().map(|(_, topic)| topic);
            while let Some((topic, value)) = view.next_after(last) {
                let is_hidden = subscription.form == TopicForm::Plain
                    && catalog::is_plain_name_taken(
                        &principal.space,
                        topic.as_str(),
                        &self.catalog,
                    );
                if !is_hidden
                    && is_copied(topic)
                    && !take(copy(topic.clone(), value, subscription.form))
                {
                    scan.topic = last.map(|topic| (None, topic.clone()));
                    return false;
                }
                last = Some(topic);
            }
            scan.filters += 1;
        }
        if subscription.aliased.is_empty() {
            return true;
        }
        let (view, done) = (view(asked), scan.alias.clone());
        let aliases = catalog::readable(&principal, asked, done.as_deref(), &self.catalog);
        for (alias, prefix) in aliases.filter_map(|(alias, prefix)| Some((alias, prefix?))) {
            let start = scan
                .topic
                .take_if(|(within, _)| within.as_ref() == Some(alias));
            let mut last = start.as_ref().map(|(_, topic)| topic);
            while let Some((topic, value)) = view.next_under(prefix, last) {
                let name = catalog::name_of(&principal, asked, alias, prefix, topic)
                    .filter(|_| is_copied(topic));
                if let Some(Ok(name)) = name.map(|parts| TopicName::new(&parts.concat()))
                    && !take(copy(name, value, TopicForm::Alias))
                {
                    scan.topic = last.map(|topic| (Some(Arc::clone(alias)), topic.clone()));
                    return false;
                }
                last = Some(topic);
            }
            scan.alias = Some(Arc::clone(alias));
        }
        true
    }
}
