//! Persistent sessions subscribe and unsubscribe, and which of them take a message.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    ids::{LogPosition, SessionKey, SpaceId},
    protocol::{codec::QoS, topic::TopicFilter},
    state::{
        catalog::{TopicForm, TopicNames},
        persistent_sessions::{
            Match, PersistentSession, PersistentSessions, PersistentSubscription, QueuedFilter,
            SessionNumber,
            persistent_session::DeliveryPaths,
            session_queue::WindowUnit,
            subscription_changes::{MAX_CHANGES, SubscriptionChange},
        },
    },
};

impl PersistentSessions {
    /// Adds a subscription, or replaces the one of the same filter. `at` is the position of the command. Returns
    /// whether messages may come to the session by another path from now on: by links, or from the queue.
    pub(crate) fn subscribe(
        &mut self,
        number: SessionNumber,
        subscription: &PersistentSubscription,
        at: LogPosition,
        routes: &mut Vec<QueuedFilter>,
    ) -> bool {
        let Some(session) = self.get(number) else {
            return false;
        };
        // Clients that come back ask for what they have.
        if session.subscriptions.contains(subscription) {
            return false;
        }
        let principal = session.key.principal;
        let before = self.remove_subscription(number, &subscription.asked, routes);
        self.subscribers
            .add(principal, number, subscription, routes);
        self.update(number, |session| {
            Arc::make_mut(&mut session.subscriptions).push(subscription.clone());
        });
        self.note_change(number, at, before, Some(subscription.clone()))
    }

    /// Removes a subscription, if there is one. Returns the same as [`Self::subscribe`].
    pub(crate) fn unsubscribe(
        &mut self,
        number: SessionNumber,
        asked: &TopicFilter,
        at: LogPosition,
        routes: &mut Vec<QueuedFilter>,
    ) -> bool {
        self.end_retained_scan(number, asked);
        let before = self.remove_subscription(number, asked, routes);
        before.is_some() && self.note_change(number, at, before, None)
    }

    /// Counts a command that changed the subscriptions, or was refused.
    pub fn answer(&mut self, number: SessionNumber) {
        self.update(number, |session| session.answered += 1);
    }

    fn remove_subscription(
        &mut self,
        number: SessionNumber,
        asked: &TopicFilter,
        routes: &mut Vec<QueuedFilter>,
    ) -> Option<PersistentSubscription> {
        let session = self.get(number)?;
        let principal = session.key.principal;
        let mut subscriptions = session.subscriptions.iter();
        let at = subscriptions.position(|one| one.asked == *asked)?;
        let mut removed = None;
        self.update(number, |session| {
            removed = Some(Arc::make_mut(&mut session.subscriptions).swap_remove(at));
        });
        let removed = removed?;
        self.subscribers.remove(principal, number, &removed, routes);
        Some(removed)
    }

    /// Keeps a change, if messages have come to the session both by links and from the queue. Returns whether they
    /// have.
    fn note_change(
        &mut self,
        number: SessionNumber,
        at: LogPosition,
        before: Option<PersistentSubscription>,
        after: Option<PersistentSubscription>,
    ) -> bool {
        let path = |one: &Option<PersistentSubscription>| {
            one.as_ref().map(|one| DeliveryPaths::of(one.qos))
        };
        let (old, new) = (path(&before), path(&after));
        // No Local changes the path of the session's own messages.
        let no_local =
            |one: &Option<PersistentSubscription>| one.as_ref().map(|one| one.options.no_local);
        let is_changed = old != new
            || self.window_unit == WindowUnit::Messages && no_local(&before) != no_local(&after);
        let Some(session) = self.get(number).filter(|_| is_changed) else {
            return false;
        };
        let (space, had) = (session.key.principal.space, session.paths);
        let has = had.and(new.unwrap_or_default());
        let last = session.changes.get_max().map(|(place, _)| *place);
        let place = match last {
            Some((last, nth)) if last == at => (at, nth.saturating_add(1)),
            _ => (at, 0),
        };
        if had != has {
            self.update(number, |session| session.paths = has);
        }
        if !has.are_both() {
            return false;
        }
        let change = Arc::new(SubscriptionChange { before, after });
        self.changes.add(space, number, place, &change);
        let mut oldest = None;
        self.update(number, |session| {
            session.changes.insert(place, change);
            let least = session.changes.get_min().map(|(place, _)| *place);
            if let Some(place) = least.filter(|_| session.changes.len() > MAX_CHANGES) {
                oldest = session.changes.remove(&place);
            }
        });
        if let Some(change) = oldest {
            self.changes.remove(&space, number, &change);
        }
        true
    }

    /// A session ends: its changes are nobody's.
    pub(super) fn forget_changes(&mut self, number: SessionNumber, session: &PersistentSession) {
        let space = session.key.principal.space;
        for change in session.changes.values() {
            self.changes.remove(&space, number, change);
        }
    }

    /// The sessions that take a canonical topic as such. `as_of`: the publisher's node had applied the log up to
    /// this position.
    pub fn find(&self, space: &SpaceId, topic: &str, as_of: LogPosition) -> Vec<Match> {
        let found = self.subscribers.find(space, topic);
        self.as_of(found, as_of, space, &TopicForm::OWN, topic)
    }

    /// About how many queues a message would go to.
    pub(crate) fn fan_out(&self, space: &SpaceId, topic: &str) -> usize {
        self.subscribers.count(space, topic)
    }

    /// The sessions with a filter over aliases that matches a name by one.
    pub(crate) fn find_alias(&self, space: &SpaceId, name: &str, as_of: LogPosition) -> Vec<Match> {
        let found = self.subscribers.find_alias(space, name);
        self.as_of(found, as_of, space, &[TopicForm::Alias], name)
    }

    /// The first `max` sessions after `after` with a filter at QoS 1 or 2 that matches one of the names. Permissions are not
    /// checked.
    pub fn subscribed_to(
        &self,
        space: &SpaceId,
        names: &TopicNames<'_>,
        after: Option<SessionNumber>,
        max: usize,
    ) -> BTreeSet<SessionNumber> {
        self.subscribers.page(space, names, after, max)
    }

    /// Whether anybody in the space reads through aliases, or may have.
    pub(crate) fn has_aliases(&self, space: &SpaceId, as_of: LogPosition) -> bool {
        self.subscribers.has_aliases(space) || self.changes.is_any_since(space, as_of)
    }

    /// Replaces the present subscriptions of a session by those that it had at that position; by none, if it has no
    /// subscription for the topic any more [MQTT-3.10.4-2].
    fn as_of(
        &self,
        mut found: Vec<Match>,
        as_of: LogPosition,
        space: &SpaceId,
        forms: &[TopicForm],
        name: &str,
    ) -> Vec<Match> {
        let is_alias = forms == [TopicForm::Alias];
        let changed = self.changes.since(space, as_of, is_alias, name);
        if changed.is_empty() {
            return found;
        }
        found.retain(|one| changed.binary_search(&one.session).is_err());
        for number in changed {
            let taken = forms
                .iter()
                .filter_map(|form| self.match_at(number, as_of, (*form, name), false));
            found.extend(taken);
        }
        found
    }

    /// Applies No Local to the sessions that were found for a message which `publisher` published.
    pub(crate) fn exclude_local(
        &self,
        found: &mut Vec<Match>,
        publisher: &SessionKey,
        as_of: LogPosition,
        name: &str,
    ) {
        if !found.iter().any(|one| one.no_local) {
            return;
        }
        let own = self.number(publisher);
        found.retain_mut(|one| {
            Some(one.session) != own
                || self
                    .match_at(one.session, as_of, (one.form, name), true)
                    .map(|exact| *one = exact)
                    .is_some()
        });
    }

    /// How one session takes a message, by its subscriptions at a log position.
    fn match_at(
        &self,
        number: SessionNumber,
        as_of: LogPosition,
        (form, name): (TopicForm, &str),
        is_own: bool,
    ) -> Option<Match> {
        let session = self.get(number)?;
        let now = session.subscriptions.iter();
        let now = now.filter(|one| !(is_own && one.options.no_local) && one.matches(form, name));
        let retain = now.map(|one| one.options.retain_as_published).max()?;
        let qos = session.takes().qos_at(as_of, form, name, is_own);
        Some(Match {
            session: number,
            form,
            qos: qos.filter(|qos| *qos != QoS::AtMostOnce)?,
            retain,
            no_local: true,
            is_user: session.key.principal.is_user(),
        })
    }

    /// All filters that anybody takes, maybe more than once.
    pub(crate) fn routes(&self) -> impl Iterator<Item = (SpaceId, &TopicFilter)> {
        let taking = |s: &&PersistentSubscription| s.qos != QoS::AtMostOnce;
        self.sessions.values().flat_map(move |session| {
            let space = session.key.principal.space;
            let own = session.subscriptions.iter().filter(taking);
            own.flat_map(move |s| {
                s.canonical
                    .iter()
                    .chain(&s.aliased)
                    .map(move |f| (space, f))
            })
        })
    }
}
