//! Scans the retained messages of a persistent subscription, within a budget.
//!
//! Apply copies what a scan finds. Before a SUBSCRIBE is proposed or applied, the same scan estimates its work.

use std::{cell::Cell, ops::ControlFlow, sync::Arc};

use crate::{
    ids::{Epoch, Incarnation, Principal},
    limits::{RETAINED_COPIES, RETAINED_MISSES},
    protocol::{codec::QoS, topic::TopicName},
    state::{
        catalog::{self, Permissions, RuleAction, TopicForm},
        persistent_sessions::{PersistentSubscription, RetainedScan, SessionNumber},
        replica::{FeatureLevel, Replica},
        retained::{RetainedMessage, SpaceRetained, visit_cost},
    },
};

/// The budget of the scans outside apply. Control runs them for each SUBSCRIBE as it arrives, and nothing paces that.
const PROBE_MISSES: usize = RETAINED_MISSES.div_ceil(4);

/// Why a scan has stopped before its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScanStop {
    /// The caller has declined a message, which the scan offers again when it continues.
    Declined,
    BudgetSpent,
}

/// A retained message, with the name under which a subscription gets it.
pub(super) struct RetainedMatch<'a> {
    pub(super) topic: &'a TopicName,
    pub(super) message: &'a RetainedMessage,
    pub(super) qos: QoS,
    pub(super) form: TopicForm,
}

/// Returns whether it takes the message.
type Take<'a> = dyn FnMut(RetainedMatch<'_>) -> bool + 'a;

/// Runs the scans of one session in one command.
pub(super) struct Scanner<'a> {
    state: &'a Replica,
    number: SessionNumber,
    principal: Principal,
    permissions: Option<Permissions>,
    retained: SpaceRetained,
    /// How many more topics and aliases it may visit without taking a message.
    budget: Cell<usize>,
    /// The scans are stored in the session, so later commands can continue them.
    pub(super) is_deferred: bool,
}

impl Replica {
    pub(super) fn scanner(&self, number: SessionNumber, budget: usize) -> Option<Scanner<'_>> {
        let key = &self.persistent_sessions.get(number)?.key;
        let retained = self.retained.of_space(key.principal.space);
        Some(Scanner {
            state: self,
            number,
            principal: key.principal,
            permissions: (!retained.is_empty())
                .then(|| self.at_level(self.permissions(key)))
                .flatten(),
            retained,
            budget: Cell::new(budget),
            is_deferred: false,
        })
    }

    /// Whether a bounded scan shows that these subscriptions of a connection match no retained message that it may read.
    pub(crate) fn matches_no_retained(
        &self,
        (incarnation, epoch): (Incarnation, Epoch),
        subscriptions: &[PersistentSubscription],
    ) -> bool {
        let connection = self.persistent_connection(incarnation, epoch);
        let scanner = connection.and_then(|(_, number)| self.scanner(number, PROBE_MISSES));
        scanner
            .is_some_and(|scanner| (scanner.scan_all(subscriptions, &mut |_| false)).is_continue())
    }

    /// About how many retained topics a connection's SUBSCRIBE visits in apply.
    pub(in crate::state::replica) fn retained_visits(
        &self,
        (incarnation, epoch): (Incarnation, Epoch),
        subscriptions: &[PersistentSubscription],
    ) -> usize {
        let copying = subscriptions
            .iter()
            .filter(|one| one.qos != QoS::AtMostOnce);
        let is_exact =
            |one: &&PersistentSubscription| one.aliased.is_empty() && !one.asked.has_wildcard();
        let exact = copying.clone().filter(is_exact).count();
        let mut others = copying.filter(|one| !is_exact(one)).peekable();
        let connection =
            (others.peek()).and_then(|_| self.persistent_connection(incarnation, epoch));
        let Some(scanner) = connection.and_then(|(_, number)| self.scanner(number, PROBE_MISSES))
        else {
            return exact;
        };
        let mut copies = 0;
        let outcome = scanner.scan_all(others, &mut |_| {
            copies += 1;
            copies <= RETAINED_COPIES
        });
        let rest = match outcome {
            ControlFlow::Continue(()) => PROBE_MISSES - scanner.budget.get(),
            ControlFlow::Break(_) if self.level >= FeatureLevel::RELEASE_0_7 => RETAINED_MISSES,
            ControlFlow::Break(_) => scanner.retained.len(),
        };
        exact + copies + rest
    }
}

impl Scanner<'_> {
    /// Scans each subscription from its start.
    pub(super) fn scan_all<'s>(
        &self,
        subscriptions: impl IntoIterator<Item = &'s PersistentSubscription>,
        take: &mut Take<'_>,
    ) -> ControlFlow<ScanStop> {
        (subscriptions.into_iter())
            .try_for_each(|one| self.scan(one, &mut RetainedScan::new(one.asked.clone()), take))
    }

    /// Offers the retained messages that a subscription may read to `take`. If it stops, `scan` is where it continues.
    pub(super) fn scan(
        &self,
        subscription: &PersistentSubscription,
        scan: &mut RetainedScan,
        take: &mut Take<'_>,
    ) -> ControlFlow<ScanStop> {
        if self.retained.is_empty() {
            return ControlFlow::Continue(());
        }
        let filters = subscription.canonical.iter().chain(&subscription.aliased);
        let permissions = (self.permissions.as_ref()).filter(|rules| !rules.reads_all(filters));
        self.scan_filters(subscription, permissions, scan, take)?;
        if subscription.aliased.is_empty() {
            return ControlFlow::Continue(());
        }
        self.scan_aliases(subscription, permissions, scan, take)
    }

    fn scan_filters(
        &self,
        subscription: &PersistentSubscription,
        permissions: Option<&Permissions>,
        scan: &mut RetainedScan,
        take: &mut Take<'_>,
    ) -> ControlFlow<ScanStop> {
        let (state, cost) = (self.state, visit_cost(permissions));
        // Below this level, the stored position is the last topic that the filter matched, even if that may not be read.
        let stores_any_topic = state.level >= FeatureLevel::RELEASE_0_7 || !self.is_deferred;
        let (in_search, after_search) = match stores_any_topic {
            true => (permissions, None),
            false => (None, permissions),
        };
        let is_hidden = |topic: &TopicName| {
            subscription.form == TopicForm::Plain
                && catalog::is_plain_name_taken(
                    &self.principal.space,
                    topic.as_str(),
                    &state.catalog,
                )
        };
        while let Some(filter) = subscription.canonical.get(scan.filters) {
            let start = scan.topic.take();
            let mut last = start.as_ref().map(|(_, topic)| topic);
            let mut search =
                (self.retained).search(Some(filter), in_search, last.map(TopicName::as_str));
            let outcome = search.try_for_each(|(topic, message)| {
                match message.filter(|_| !is_hidden(topic) && self.is_copied(topic, after_search)) {
                    Some(message) => {
                        offer(take, subscription, (topic, subscription.form), message)?
                    }
                    None => self.spend(cost)?,
                }
                if message.is_some() || stores_any_topic {
                    last = Some(topic);
                }
                ControlFlow::Continue(())
            });
            if outcome.is_break() {
                scan.topic = last.map(|topic| (None, topic.clone()));
                return outcome;
            }
            scan.filters += 1;
        }
        ControlFlow::Continue(())
    }

    fn scan_aliases(
        &self,
        subscription: &PersistentSubscription,
        permissions: Option<&Permissions>,
        scan: &mut RetainedScan,
        take: &mut Take<'_>,
    ) -> ControlFlow<ScanStop> {
        let (cost, done) = (visit_cost(permissions), scan.alias.clone());
        let (principal, asked) = (self.principal, &subscription.asked);
        for (alias, prefix) in
            catalog::readable(&principal, asked, done.as_deref(), &self.state.catalog)
        {
            let start = (scan.topic).take_if(|(within, _)| within.as_ref() == Some(alias));
            if start.is_none() {
                self.spend(1)?;
            }
            let mut last = start.as_ref().map(|(_, topic)| topic);
            let mut topics = self.retained.under(prefix, last.map(TopicName::as_str));
            let outcome = topics.try_for_each(|(topic, message)| {
                let name = catalog::name_of(&principal, asked, alias, prefix, topic)
                    .filter(|_| self.is_copied(topic, permissions));
                match name.map(|parts| TopicName::new(&parts.concat())) {
                    Some(Ok(name)) => {
                        offer(take, subscription, (&name, TopicForm::Alias), message)?
                    }
                    _ => self.spend(cost)?,
                }
                last = Some(topic);
                ControlFlow::Continue(())
            });
            if outcome.is_break() {
                scan.topic = last.map(|topic| (Some(Arc::clone(alias)), topic.clone()));
                return outcome;
            }
            scan.alias = Some(Arc::clone(alias));
        }
        ControlFlow::Continue(())
    }

    fn is_copied(&self, topic: &TopicName, permissions: Option<&Permissions>) -> bool {
        let sessions = &self.state.persistent_sessions;
        !(self.is_deferred && sessions.has_queued_live(self.number, topic))
            && permissions.is_none_or(|rules| rules.allows(RuleAction::Read, topic.as_str()))
    }

    fn spend(&self, cost: usize) -> ControlFlow<ScanStop> {
        if self.budget.get() == 0 {
            return ControlFlow::Break(ScanStop::BudgetSpent);
        }
        self.budget.set(self.budget.get().saturating_sub(cost));
        ControlFlow::Continue(())
    }
}

fn offer(
    take: &mut Take<'_>,
    subscription: &PersistentSubscription,
    (topic, form): (&TopicName, TopicForm),
    message: &RetainedMessage,
) -> ControlFlow<ScanStop> {
    let qos = message.qos.min(subscription.qos);
    match take(RetainedMatch {
        topic,
        message,
        qos,
        form,
    }) {
        true => ControlFlow::Continue(()),
        false => ControlFlow::Break(ScanStop::Declined),
    }
}
