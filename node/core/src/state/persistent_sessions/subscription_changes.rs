//! The last changes that persistent sessions made to their subscriptions.
//!
//! A message at QoS 1 or 2 goes through the log for persistent sessions that subscribe at QoS 1 or 2, and by links for
//! all other subscribers. If a session changes a subscription from QoS 0 to 1, messages that were published before
//! still come by links, and later ones from the queue. So each message names the log position up to which its
//! publisher's node knew all subscriptions. Apply and the shard of the client both decide by the subscriptions at that
//! position, and the message comes once.

use std::{collections::BTreeMap, sync::Arc};

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{
    ids::{LogPosition, SpaceId},
    protocol::{codec::QoS, topic::Trie},
    state::{
        catalog::TopicForm,
        persistent_sessions::{PersistentSubscription, SessionNumber},
    },
};

/// How many changes of a session are kept: as many as it can make at once.
pub(super) const MAX_CHANGES: usize = 1024;

/// The log position of a change, and its number among the changes of the same command.
pub(super) type Place = (LogPosition, u16);

/// The subscription of a session to one filter, before and after a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionChange {
    pub(super) before: Option<PersistentSubscription>,
    pub(super) after: Option<PersistentSubscription>,
}

impl SubscriptionChange {
    /// One of the two subscriptions; both have the same filters.
    fn either(&self) -> Option<&PersistentSubscription> {
        self.before.as_ref().or(self.after.as_ref())
    }
}

/// Which sessions have changed which filters; a clone is O(1).
#[derive(Clone, Debug, Default)]
pub(super) struct Changes(OrdMap<SpaceId, Space>);

#[derive(Clone, Debug, Default)]
struct Space {
    /// The position of the newest change. Messages published behind it need no lookup.
    last: LogPosition,
    canonical: Trie<FilterChanges>,
    aliases: Trie<FilterChanges>,
}

/// The sessions that keep changes of a filter: the place of the newest, and how many. Most filters are of one session.
#[derive(Clone, Debug)]
enum FilterChanges {
    One(SessionNumber, ChangeCount),
    /// The set has the same sessions, by their newest change.
    Many(
        OrdMap<SessionNumber, ChangeCount>,
        OrdSet<(LogPosition, SessionNumber)>,
    ),
}

#[derive(Clone, Copy, Debug)]
struct ChangeCount {
    newest: LogPosition,
    count: u32,
}

impl Changes {
    pub(super) fn add(
        &mut self,
        space: SpaceId,
        session: SessionNumber,
        place: Place,
        change: &SubscriptionChange,
    ) {
        let own = self.0.entry(space).or_default();
        own.last = own.last.max(place.0);
        own.update(change, |changes| {
            Some(FilterChanges::with(changes, session, place.0))
        });
    }

    pub(super) fn remove(
        &mut self,
        space: &SpaceId,
        session: SessionNumber,
        change: &SubscriptionChange,
    ) {
        if let Some(own) = self.0.get_mut(space) {
            own.update(change, |changes| changes?.without(session));
            if own.canonical.is_empty() && own.aliases.is_empty() {
                self.0.remove(space);
            }
        }
    }

    /// The sessions that changed something about a name at a place or behind it, in order.
    pub(super) fn since(
        &self,
        space: &SpaceId,
        place: LogPosition,
        is_alias: bool,
        name: &str,
    ) -> Vec<SessionNumber> {
        let mut sessions = Vec::new();
        let Some(own) = self.0.get(space).filter(|own| own.last >= place) else {
            return sessions;
        };
        let filters = if is_alias {
            &own.aliases
        } else {
            &own.canonical
        };
        filters.find(name, |changes| changes.list(place, &mut sessions));
        sessions.sort_unstable();
        sessions.dedup();
        sessions
    }

    /// Whether a session of the space changed anything at a place or behind it.
    pub(super) fn is_any_since(&self, space: &SpaceId, place: LogPosition) -> bool {
        self.0.get(space).is_some_and(|own| own.last >= place)
    }
}

impl Space {
    fn update(
        &mut self,
        change: &SubscriptionChange,
        set: impl Fn(Option<FilterChanges>) -> Option<FilterChanges>,
    ) {
        let Some(subscription) = change.either() else {
            return;
        };
        for filter in &subscription.canonical {
            self.canonical.update(filter, &set);
        }
        if !subscription.aliased.is_empty() {
            self.aliases.update(&subscription.asked, &set);
        }
    }
}

impl FilterChanges {
    fn with(changes: Option<Self>, session: SessionNumber, place: LogPosition) -> Self {
        let first = ChangeCount {
            newest: place,
            count: 1,
        };
        let and = |known: ChangeCount| ChangeCount {
            newest: known.newest.max(place),
            count: known.count + 1,
        };
        match changes {
            None => Self::One(session, first),
            Some(Self::One(same, known)) if same == session => Self::One(session, and(known)),
            Some(Self::One(other, known)) => Self::Many(
                OrdMap::from_iter([(other, known), (session, first)]),
                OrdSet::from_iter([(known.newest, other), (place, session)]),
            ),
            Some(Self::Many(mut all, mut by_time)) => {
                let known = all.get(&session).map_or(first, |known| and(*known));
                if let Some(before) = all.insert(session, known) {
                    by_time.remove(&(before.newest, session));
                }
                by_time.insert((known.newest, session));
                Self::Many(all, by_time)
            }
        }
    }

    /// One less; none if that was all.
    fn without(self, session: SessionNumber) -> Option<Self> {
        let less = |known: ChangeCount| ChangeCount {
            count: known.count - 1,
            ..known
        };
        match self {
            Self::One(same, known) if same == session => {
                (known.count > 1).then(|| Self::One(session, less(known)))
            }
            Self::One(..) => Some(self),
            Self::Many(mut all, mut by_time) => {
                match all.remove(&session) {
                    Some(known) if known.count > 1 => _ = all.insert(session, less(known)),
                    Some(known) => _ = by_time.remove(&(known.newest, session)),
                    None => {}
                }
                (!all.is_empty()).then_some(Self::Many(all, by_time))
            }
        }
    }

    fn list(&self, since: LogPosition, sessions: &mut Vec<SessionNumber>) {
        match self {
            Self::One(session, known) if known.newest >= since => sessions.push(*session),
            Self::One(..) => {}
            Self::Many(_, by_time) => {
                let recent = by_time.range((since, SessionNumber::default())..);
                sessions.extend(recent.map(|(_, session)| *session));
            }
        }
    }
}

/// The subscriptions of a session, now and at earlier log positions from which messages may still come.
#[derive(Clone, Debug)]
pub struct SessionFilters {
    pub(super) now: Arc<Vec<PersistentSubscription>>,
    pub(super) changes: OrdMap<Place, Arc<SubscriptionChange>>,
}

impl SessionFilters {
    /// The highest QoS among the filters that matched `name` at a log position; `None` if none did. `name` is the
    /// canonical topic, or its name by an alias. `is_own`: the session itself published the message.
    pub(crate) fn qos_at(
        &self,
        place: LogPosition,
        form: TopicForm,
        name: &str,
        is_own: bool,
    ) -> Option<QoS> {
        let mut before = BTreeMap::new();
        for (_, change) in self.changes.range((place, 0)..) {
            if let Some(asked) = change.either().map(|one| &one.asked) {
                before.entry(asked).or_insert(change.before.as_ref());
            }
        }
        let now = self.now.iter();
        let same = now.filter(|subscription| !before.contains_key(&subscription.asked));
        let all = same.chain(before.values().copied().flatten());
        let matching = all.filter(|subscription| {
            !(is_own && subscription.options.no_local) && subscription.matches(form, name)
        });
        matching.map(|subscription| subscription.qos).max()
    }

    /// Whether nothing has changed since a log position.
    pub(crate) fn is_same_since(&self, place: LogPosition) -> bool {
        self.changes.range((place, 0)..).next().is_none()
    }
}
