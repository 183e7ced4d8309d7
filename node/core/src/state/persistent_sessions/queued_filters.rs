//! Which persistent sessions take a message at QoS 1 or 2.
//!
//! The routing table tells publishers only whether any persistent session takes a message. Which ones do is decided
//! here when the message is applied, so that all nodes have the same queues.

use std::collections::BTreeSet;

use imbl::{OrdMap, OrdSet};

use crate::{
    ids::{Principal, SpaceId},
    protocol::{
        codec::QoS,
        topic::{TopicFilter, Trie},
    },
    state::{
        catalog::{TopicForm, TopicNames},
        persistent_sessions::{PersistentSubscription, SessionNumber},
    },
};

/// Whether messages of a filter go through the log for persistent sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedFilter {
    pub space: SpaceId,
    pub filter: TopicFilter,
    pub is_queued: bool,
}

/// A session that gets a message, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Match {
    pub session: SessionNumber,
    /// How it names the topic.
    pub form: TopicForm,
    /// The highest QoS among its filters of that form.
    pub qos: QoS,
    /// One of these filters has Retain As Published.
    pub retain: bool,
    /// One of these filters may have No Local; see [`super::PersistentSessions::exclude_local`].
    pub no_local: bool,
    /// The session is a user's, whose rules decide too.
    pub is_user: bool,
}

/// The subscriptions of all persistent sessions at QoS 1 and 2; a clone is O(1).
///
/// A filter without a subscriber is not in it, nor is a space without a filter.
#[derive(Clone, Debug, Default)]
pub(super) struct Subscribers(OrdMap<SpaceId, Space>);

#[derive(Clone, Debug, Default)]
struct Space {
    canonical: Trie<CanonicalFilter>,
    aliases: Trie<FilterSubscribers>,
}

/// What a canonical filter is wanted for.
#[derive(Clone, Debug, Default)]
struct CanonicalFilter {
    subscribers: FilterSubscribers,
    /// Subscriptions over aliases whose messages it covers.
    for_aliases: u32,
}

/// One subscription's filter. Ordered by session first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Subscriber {
    session: SessionNumber,
    form: TopicForm,
    qos: QoS,
    retain: bool,
    no_local: bool,
    is_user: bool,
    /// Subscriptions of the session with this same filter, form, QoS and options.
    count: u16,
}

/// Nearly every filter has one subscriber, and a set costs half a kilobyte.
#[derive(Clone, Debug, Default)]
enum FilterSubscribers {
    #[default]
    None,
    One(Subscriber),
    Many(OrdSet<Subscriber>),
}

impl Subscribers {
    /// Adds a subscription; says which filters are taken from now on.
    pub(super) fn add(
        &mut self,
        principal: Principal,
        session: SessionNumber,
        subscription: &PersistentSubscription,
        routes: &mut Vec<QueuedFilter>,
    ) {
        self.change(principal, session, subscription, routes, true);
    }

    /// Removes a subscription that was added; says which filters are no longer taken.
    pub(super) fn remove(
        &mut self,
        principal: Principal,
        session: SessionNumber,
        subscription: &PersistentSubscription,
        routes: &mut Vec<QueuedFilter>,
    ) {
        self.change(principal, session, subscription, routes, false);
    }

    fn change(
        &mut self,
        principal: Principal,
        session: SessionNumber,
        subscription: &PersistentSubscription,
        routes: &mut Vec<QueuedFilter>,
        is_added: bool,
    ) {
        if subscription.qos == QoS::AtMostOnce {
            return;
        }
        let id = principal.space;
        let space = self.0.entry(id).or_default();
        let subscriber = |form| Subscriber {
            session,
            form,
            qos: subscription.qos,
            retain: subscription.options.retain_as_published,
            no_local: subscription.options.no_local,
            is_user: principal.is_user(),
            count: 1,
        };
        let mut route = |trie: &mut Trie<CanonicalFilter>,
                         filter: &TopicFilter,
                         change: &dyn Fn(&mut CanonicalFilter)| {
            let (mut was_taken, mut is_queued) = (false, false);
            trie.update(filter, |takes| {
                was_taken = takes.is_some();
                let mut takes = takes.unwrap_or_default();
                change(&mut takes);
                is_queued = !takes.is_empty();
                is_queued.then_some(takes)
            });
            if was_taken != is_queued {
                routes.push(QueuedFilter {
                    space: id,
                    filter: filter.clone(),
                    is_queued,
                });
            }
        };
        for filter in &subscription.canonical {
            let subscriber = subscriber(subscription.form);
            route(&mut space.canonical, filter, &|takes| {
                takes.subscribers.change(subscriber, is_added);
            });
        }
        for filter in &subscription.aliased {
            route(&mut space.canonical, filter, &|takes| {
                takes.for_aliases = if is_added {
                    takes.for_aliases.saturating_add(1)
                } else {
                    takes.for_aliases.saturating_sub(1)
                };
            });
        }
        if !subscription.aliased.is_empty() {
            space.aliases.update(&subscription.asked, |few| {
                let mut few = few.unwrap_or_default();
                few.change(subscriber(TopicForm::Alias), is_added);
                (!few.is_empty()).then_some(few)
            });
        }
        if space.canonical.is_empty() && space.aliases.is_empty() {
            self.0.remove(&id);
        }
    }

    /// The sessions that take a canonical topic as such, each form once, in order.
    pub(super) fn find(&self, space: &SpaceId, topic: &str) -> Vec<Match> {
        let mut found = Vec::new();
        if let Some(space) = self.0.get(space) {
            space
                .canonical
                .find(topic, |takes| takes.subscribers.list(&mut found));
        }
        best_of_each(found)
    }

    /// How many subscriptions a canonical topic matches, without listing them.
    pub(super) fn count(&self, space: &SpaceId, topic: &str) -> usize {
        let mut count = 0;
        if let Some(space) = self.0.get(space) {
            space.canonical.find(topic, |takes| {
                count += takes.subscribers.len() + takes.for_aliases as usize;
            });
        }
        count
    }

    /// The sessions with a filter over aliases that matches a name by one, in order.
    pub(super) fn find_alias(&self, space: &SpaceId, name: &str) -> Vec<Match> {
        let mut found = Vec::new();
        if let Some(space) = self.0.get(space) {
            space.aliases.find(name, |few| few.list(&mut found));
        }
        best_of_each(found)
    }

    /// See [`super::PersistentSessions::subscribed_to`].
    pub(super) fn page(
        &self,
        space: &SpaceId,
        names: &TopicNames<'_>,
        after: Option<SessionNumber>,
        max: usize,
    ) -> BTreeSet<SessionNumber> {
        let mut page = BTreeSet::new();
        let Some(space) = self.0.get(space) else {
            return page;
        };
        let mut add = |subscribers: &FilterSubscribers| {
            for session in subscribers.sessions_after(after) {
                page.insert(session);
                if page.len() > max && page.pop_last() == Some(session) {
                    break;
                }
            }
        };
        space
            .canonical
            .find(names.canonical(), |filter| add(&filter.subscribers));
        for name in names.aliases() {
            space.aliases.find(name, &mut add);
        }
        page
    }

    /// Whether anybody in the space reads through aliases.
    pub(super) fn has_aliases(&self, space: &SpaceId) -> bool {
        self.0
            .get(space)
            .is_some_and(|space| !space.aliases.is_empty())
    }
}

/// A session with several filters of one form gets one copy, at the highest QoS among them.
fn best_of_each(mut found: Vec<Match>) -> Vec<Match> {
    if found.len() > 1 {
        found.sort_unstable_by(|a, b| b.cmp(a));
        found.dedup_by(|other, best| {
            let is_same = (other.session, other.form) == (best.session, best.form);
            best.retain |= is_same && other.retain;
            best.no_local |= is_same && other.no_local;
            is_same
        });
        found.reverse();
    }
    found
}

impl CanonicalFilter {
    fn is_empty(&self) -> bool {
        self.subscribers.is_empty() && self.for_aliases == 0
    }
}

impl FilterSubscribers {
    fn len(&self) -> usize {
        match self {
            Self::None => 0,
            Self::One(_) => 1,
            Self::Many(set) => set.len(),
        }
    }

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// In order; a session may repeat.
    fn sessions_after(&self, after: Option<SessionNumber>) -> impl Iterator<Item = SessionNumber> {
        let lowest = Subscriber {
            session: after.unwrap_or_default(),
            form: TopicForm::Canonical,
            qos: QoS::AtMostOnce,
            retain: false,
            no_local: false,
            is_user: false,
            count: 0,
        };
        let (one, many) = match self {
            Self::None => (None, None),
            Self::One(one) => (Some(one), None),
            Self::Many(set) => (None, Some(set.range(lowest..))),
        };
        let subscribers = one.into_iter().chain(many.into_iter().flatten());
        let sessions = subscribers.map(|subscriber| subscriber.session);
        sessions.filter(move |session| Some(*session) > after)
    }

    fn list(&self, found: &mut Vec<Match>) {
        let matched = |subscriber: &Subscriber| Match {
            session: subscriber.session,
            form: subscriber.form,
            qos: subscriber.qos,
            retain: subscriber.retain,
            no_local: subscriber.no_local,
            is_user: subscriber.is_user,
        };
        match self {
            Self::None => {}
            Self::One(subscriber) => found.push(matched(subscriber)),
            Self::Many(set) => found.extend(set.iter().map(matched)),
        }
    }

    /// Counts one more or one less of a subscriber.
    fn change(&mut self, subscriber: Subscriber, is_added: bool) {
        let present = self.take(subscriber);
        let count = match (present, is_added) {
            (count, true) => count.saturating_add(1),
            (count, false) => count.saturating_sub(1),
        };
        if count > 0 {
            self.put(Subscriber {
                count,
                ..subscriber
            });
        }
    }

    /// Takes the subscriber out, whatever it counts; that count.
    fn take(&mut self, subscriber: Subscriber) -> u16 {
        let is_same = |other: &Subscriber| {
            Subscriber { count: 1, ..*other }
                == Subscriber {
                    count: 1,
                    ..subscriber
                }
        };
        match self {
            Self::One(one) if is_same(one) => {
                let count = one.count;
                *self = Self::None;
                count
            }
            Self::Many(set) => {
                let lowest = Subscriber {
                    count: 0,
                    ..subscriber
                };
                let found = set.range(lowest..).next().copied().filter(is_same);
                if let Some(found) = found {
                    set.remove(&found);
                }
                if set.is_empty() {
                    *self = Self::None;
                }
                found.map_or(0, |found| found.count)
            }
            Self::None | Self::One(_) => 0,
        }
    }

    fn put(&mut self, subscriber: Subscriber) {
        match self {
            Self::None => *self = Self::One(subscriber),
            Self::One(one) => *self = Self::Many(OrdSet::from_iter([*one, subscriber])),
            Self::Many(set) => {
                set.insert(subscriber);
            }
        }
    }
}
