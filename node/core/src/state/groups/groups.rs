//! All groups, by their spool, name, members and filters.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{
    ids::{Incarnation, LogPosition, Principal, SessionKey, SpaceId},
    limits::SPACE_GROUPS,
    protocol::topic::{TopicFilter, Trie},
    state::{
        catalog::{self, Catalog, DeviceTopic, TopicForm},
        deadlines::Deadlines,
        groups::{Group, GroupName, GroupSubscription, LoginKind, Member},
        spools::SpoolId,
    },
    time::ClusterTime,
};

const FIRST_SPOOL: SpoolId = SpoolId(LogPosition(0));
const LAST_SPOOL: SpoolId = SpoolId(LogPosition(u64::MAX));
/// The deadline of a kept group until the next step of the clock, which may be a minute behind.
const NOT_BEGUN: ClusterTime = ClusterTime(u64::MAX);

/// A clone is O(1). `spaces`, `memberships`, `logins`, `last_logins` and `consumers` are indexes of `groups`.
#[derive(Clone, Debug, Default)]
pub struct Groups {
    groups: OrdMap<SpoolId, Arc<Group>>,
    spaces: OrdMap<SpaceId, SpaceGroups>,
    /// By the filter as the client wrote it.
    memberships: OrdMap<Arc<SessionKey>, OrdMap<TopicFilter, SpoolId>>,
    /// How many members each login has in a group; never 0.
    logins: OrdMap<(Principal, SpoolId), u32>,
    last_logins: OrdSet<(Principal, SpoolId)>,
    consumers: OrdSet<(Incarnation, SpoolId)>,
    /// Until when groups outlast their members.
    kept: Deadlines<SpoolId>,
    /// The groups that hold publishers because they are reserved, or were; see `apply/default_hold.rs`.
    holding: OrdSet<SpoolId>,
    /// The groups that were ever in `holding`.
    once_reserved: OrdSet<SpoolId>,
}

#[derive(Clone, Debug, Default)]
struct SpaceGroups {
    /// By [`LoginKind`].
    names: [OrdMap<Arc<GroupName>, SpoolId>; 3],
    routes: Trie<Vec<Route>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Route {
    spool: SpoolId,
    is_aliased: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupCounts {
    pub groups: u64,
    /// Members, once for each of their groups.
    pub connected: u64,
    pub offline: u64,
}

/// A record of a snapshot. New kinds go to the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Record {
    Group {
        spool: SpoolId,
        space: SpaceId,
        name: Arc<GroupName>,
        consumer: Option<Incarnation>,
    },
    Member(SpoolId, Arc<SessionKey>, Member),
    /// `Group` of another kind than [`LoginKind::Backend`]. This and the following are absent before feature level 8.
    SeparateGroup {
        kind: LoginKind,
        spool: SpoolId,
        space: SpaceId,
        name: Arc<GroupName>,
        consumer: Option<Incarnation>,
    },
    Kept(SpoolId, ClusterTime),
    MaxPacket(SpoolId, Arc<SessionKey>, u32),
    /// An offline member whose last connection sent DISCONNECT. This and the following are absent before feature level 11.
    Disconnected(SpoolId, Arc<SessionKey>),
    /// The login of the last member of a kept group.
    LastLogin(SpoolId, Principal),
    Holds(SpoolId),
    WasReserved(SpoolId),
}

impl Groups {
    pub fn len(&self) -> usize {
        self.groups.len()
    }

    pub(crate) fn len_of(&self, space: &SpaceId) -> usize {
        self.spaces.get(space).map_or(0, SpaceGroups::len)
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub fn get(&self, spool: SpoolId) -> Option<&Arc<Group>> {
        self.groups.get(&spool)
    }

    pub fn iter(&self) -> impl Iterator<Item = (SpoolId, &Group)> {
        self.groups.iter().map(|(spool, group)| (*spool, &**group))
    }

    pub fn named(&self, kind: LoginKind, space: &SpaceId, name: &GroupName) -> Option<SpoolId> {
        let own = self.spaces.get(space)?;
        own.names[kind as usize].get(name).copied()
    }

    /// The kinds of login that each have a group with this name.
    pub fn kinds_named(&self, space: &SpaceId, name: &GroupName) -> Vec<LoginKind> {
        let mut kinds = vec![LoginKind::Backend, LoginKind::Device, LoginKind::Anonymous];
        kinds.retain(|kind| self.named(*kind, space, name).is_some());
        kinds
    }

    /// When the first kept group expires.
    pub(crate) fn next_expiry(&self) -> Option<ClusterTime> {
        self.kept.earliest().filter(|at| *at != NOT_BEGUN)
    }

    /// The first `max` kept groups that have expired, in the order of their spools.
    pub(crate) fn expired(&self, now: ClusterTime, max: usize) -> Vec<SpoolId> {
        let mut expired = Vec::from_iter(self.kept.due(now).take(max));
        expired.sort_unstable();
        expired
    }

    pub(crate) fn is_kept(&self, spool: SpoolId) -> bool {
        self.kept.get(&spool).is_some()
    }

    /// When a kept group expires; `None` also before [`Self::start_expiry`].
    pub fn kept_until(&self, spool: SpoolId) -> Option<ClusterTime> {
        self.kept.get(&spool).filter(|at| *at != NOT_BEGUN)
    }

    /// Whether [`Self::start_expiry`] has anything to do.
    pub(crate) fn awaits_step(&self) -> bool {
        self.kept.last(NOT_BEGUN).next().is_some()
    }

    pub(crate) fn is_member(&self, key: &SessionKey) -> bool {
        self.memberships.contains_key(key)
    }

    /// Whether a group holds publishers when it is full. The label of its space decides, and otherwise its reservation.
    pub(crate) fn holds(&self, spool: SpoolId, space: &SpaceId, catalog: &Catalog) -> bool {
        let by_label = catalog.full_queue_holds(space);
        by_label.unwrap_or_else(|| self.holding.contains(&spool))
    }

    pub(in crate::state) fn holding(&self) -> &OrdSet<SpoolId> {
        &self.holding
    }

    pub(in crate::state) fn set_holding(&mut self, spool: SpoolId, holds: bool) {
        match holds {
            true => {
                self.holding.insert(spool);
                self.once_reserved.insert(spool);
            }
            false => _ = self.holding.remove(&spool),
        }
    }

    pub(in crate::state) fn was_reserved(&self, spool: SpoolId) -> bool {
        self.once_reserved.contains(&spool)
    }

    /// The group that a session has joined by this filter.
    pub(crate) fn membership(&self, key: &SessionKey, asked: &TopicFilter) -> Option<SpoolId> {
        self.memberships.get(key)?.get(asked).copied()
    }

    pub fn memberships(&self, key: &SessionKey) -> Vec<SpoolId> {
        let own = self.memberships.get(key);
        own.map_or_else(Vec::new, |own| own.values().copied().collect())
    }

    /// Whether a login has at least `count` groups: those that its sessions are in, and those that they have left behind.
    pub(crate) fn has_groups(&self, login: &Principal, count: usize) -> bool {
        let joined = self.of_login(*login).map(|(spool, _)| spool);
        count == 0 || joined.chain(self.left_by(*login)).nth(count - 1).is_some()
    }

    /// The groups without members whose last member was of this login, oldest first.
    pub(crate) fn left_by(&self, login: Principal) -> impl Iterator<Item = SpoolId> {
        let own = (login, FIRST_SPOOL)..=(login, LAST_SPOOL);
        self.last_logins.range(own).map(|(_, spool)| *spool)
    }

    /// The groups in which a session of this login is a member.
    pub(crate) fn of_login(
        &self,
        login: Principal,
    ) -> impl Iterator<Item = (SpoolId, &Arc<Group>)> {
        let own = self
            .logins
            .range((login, FIRST_SPOOL)..=(login, LAST_SPOOL));
        own.filter_map(|((_, spool), _)| Some((*spool, self.get(*spool)?)))
    }

    /// The groups that an incarnation dispatches, in the order of their spools.
    pub(crate) fn of_consumer(
        &self,
        consumer: Incarnation,
    ) -> impl Iterator<Item = (SpoolId, &Arc<Group>)> {
        let own = self
            .consumers
            .range((consumer, FIRST_SPOOL)..=(consumer, LAST_SPOOL));
        own.filter_map(|(_, spool)| Some((*spool, self.get(*spool)?)))
    }

    pub fn subscriptions(&self, key: &SessionKey) -> Vec<GroupSubscription> {
        let subscription = |spool| {
            let group = self.get(spool)?;
            let member = group.members.get(key)?;
            Some(GroupSubscription {
                name: Arc::clone(&group.name),
                qos: member.qos,
                options: member.options,
            })
        };
        let own = self.memberships(key).into_iter();
        own.filter_map(subscription).collect()
    }

    /// Calls `visit` for each group that takes a canonical topic, once for each name under which it does.
    pub fn find<'t>(
        &self,
        space: &SpaceId,
        topic: &'t str,
        catalog: &'t Catalog,
        mut visit: impl FnMut(SpoolId, &Group, [&'t str; 2]),
    ) {
        let Some(own) = self.spaces.get(space) else {
            return;
        };
        own.routes.find(topic, |routes| {
            for route in routes {
                let Some(group) = self.get(route.spool) else {
                    continue;
                };
                let GroupName { filter, form, .. } = &*group.name;
                if route.is_aliased {
                    let device = DeviceTopic::read(topic);
                    let names = device.iter().flat_map(|device| device.names(catalog));
                    for name in names.filter(|name| filter.matches(&name.concat())) {
                        visit(route.spool, group, name);
                    }
                } else if *form != TopicForm::Plain
                    || !catalog::is_plain_name_taken(space, topic, catalog)
                {
                    visit(route.spool, group, form.name(topic));
                }
            }
        });
    }

    /// Looks at every group.
    pub fn counts(&self) -> GroupCounts {
        GroupCounts::of(self.groups.values())
    }

    pub fn counts_of(&self, space: &SpaceId) -> GroupCounts {
        GroupCounts::of(self.of_space(space).map(|(_, group)| group))
    }

    pub fn of_space<'a>(
        &'a self,
        space: &SpaceId,
    ) -> impl Iterator<Item = (SpoolId, &'a Arc<Group>)> + use<'a> {
        let own = self.spaces.get(space).into_iter();
        let own = own.flat_map(|own| own.names.iter().flat_map(OrdMap::values));
        own.filter_map(|spool| Some((*spool, self.get(*spool)?)))
    }

    /// Creates a group, which must get its first member next. Returns `false` at [`SPACE_GROUPS`].
    pub(crate) fn create(
        &mut self,
        kind: LoginKind,
        spool: SpoolId,
        space: SpaceId,
        name: &Arc<GroupName>,
    ) -> bool {
        let own = self.spaces.entry(space).or_default();
        if own.len() >= SPACE_GROUPS {
            return false;
        }
        own.names[kind as usize].insert(Arc::clone(name), spool);
        own.update_routes(spool, name, Vec::push);
        let group = Group {
            space,
            name: Arc::clone(name),
            kind,
            consumer: None,
            members: OrdMap::new(),
            connected: 0,
            max_packets: OrdMap::new(),
            disconnected: OrdSet::new(),
            last_login: None,
        };
        self.groups.insert(spool, Arc::new(group));
        true
    }

    pub(crate) fn set_consumer(&mut self, spool: SpoolId, consumer: Option<Incarnation>) {
        if let Some(group) = self.groups.get_mut(&spool) {
            if let Some(before) = std::mem::replace(&mut Arc::make_mut(group).consumer, consumer) {
                self.consumers.remove(&(before, spool));
            }
            self.consumers
                .extend(consumer.map(|consumer| (consumer, spool)));
        }
    }

    /// No group of the new kind may have its name.
    pub(crate) fn set_kind(&mut self, spool: SpoolId, kind: LoginKind) {
        if let Some(group) = self.groups.get_mut(&spool).map(Arc::make_mut)
            && let Some(own) = self.spaces.get_mut(&group.space)
        {
            own.names[group.kind as usize].remove(&group.name);
            own.names[kind as usize].insert(Arc::clone(&group.name), spool);
            group.kind = kind;
        }
    }

    /// Lets a group outlast its members.
    pub fn keep(&mut self, spool: SpoolId, until: ClusterTime) {
        self.kept.set(spool, until);
    }

    /// Keeps a group until the deadline that the next [`Self::start_expiry`] gives it.
    pub(crate) fn keep_from_next_step(&mut self, spool: SpoolId) {
        self.keep(spool, NOT_BEGUN);
    }

    /// Sets the deadline of up to `max` kept groups that have none.
    pub(crate) fn start_expiry(&mut self, until: ClusterTime, max: usize) {
        for spool in Vec::from_iter(self.kept.last(NOT_BEGUN).take(max)) {
            self.keep(spool, until);
        }
    }

    /// Undoes [`Self::keep`]. Returns whether the group has no member, which ends it.
    pub(crate) fn stop_keeping(&mut self, spool: SpoolId) -> bool {
        self.kept.remove(spool) && self.remove_if_empty(spool)
    }

    pub(crate) fn set_last_login(&mut self, spool: SpoolId, login: Option<Principal>) {
        if self.get(spool).is_some_and(|one| one.last_login != login)
            && let Some(group) = self.groups.get_mut(&spool).map(Arc::make_mut)
        {
            if let Some(before) = std::mem::replace(&mut group.last_login, login) {
                self.last_logins.remove(&(before, spool));
            }
            self.last_logins.extend(login.map(|login| (login, spool)));
        }
    }

    /// Records that a disconnected member has sent DISCONNECT.
    pub(crate) fn note_disconnect(&mut self, spool: SpoolId, key: &SessionKey) {
        if let Some(group) = self.groups.get_mut(&spool).map(Arc::make_mut)
            && let Some((key, _)) = group.members.get_key_value(key)
        {
            group.disconnected.insert(Arc::clone(key));
        }
    }

    pub(crate) fn set_max_packet(
        &mut self,
        spool: SpoolId,
        key: &Arc<SessionKey>,
        max: Option<u32>,
    ) {
        if let Some(group) = self.groups.get_mut(&spool).map(Arc::make_mut) {
            match max {
                Some(max) => group.max_packets.insert(Arc::clone(key), max),
                None => group.max_packets.remove(key),
            };
        }
    }

    /// Adds or replaces a member. The session must not be in another group by the same filter.
    pub(crate) fn set_member(&mut self, spool: SpoolId, key: Arc<SessionKey>, member: Member) {
        self.set_last_login(spool, None);
        let Some(group) = self.groups.get_mut(&spool).map(Arc::make_mut) else {
            return;
        };
        let own = self.memberships.entry(Arc::clone(&key)).or_default();
        own.insert(group.name.asked.clone(), spool);
        let login = key.principal;
        let before = group.members.insert(key, member);
        if before.is_none() {
            *self.logins.entry((login, spool)).or_default() += 1;
        }
        group.connected += u32::from(member.connection.is_some());
        group.connected -= u32::from(before.is_some_and(|before| before.connection.is_some()));
    }

    pub(crate) fn disconnect_member(&mut self, spool: SpoolId, key: &SessionKey) {
        if let Some(group) = self.groups.get_mut(&spool).map(Arc::make_mut)
            && let Some(member) = group.members.get_mut(key)
        {
            group.connected -= u32::from(member.connection.take().is_some());
            group.disconnected.remove(key);
        }
    }

    /// Returns whether the group has ended: it was the last one, and the group is not kept.
    pub(crate) fn remove_member(&mut self, spool: SpoolId, key: &SessionKey) -> bool {
        self.disconnect_member(spool, key);
        let Some(group) = self.groups.get_mut(&spool).map(Arc::make_mut) else {
            return false;
        };
        if group.members.remove(key).is_some()
            && let Some(count @ 2..) = self.logins.remove(&(key.principal, spool))
        {
            self.logins.insert((key.principal, spool), count - 1);
        }
        group.max_packets.remove(key);
        if let Some(own) = self.memberships.get_mut(key) {
            own.remove(&group.name.asked);
            if own.is_empty() {
                self.memberships.remove(key);
            }
        }
        !self.is_kept(spool) && self.remove_if_empty(spool)
    }

    fn remove_if_empty(&mut self, spool: SpoolId) -> bool {
        let group = self.groups.get(&spool);
        let Some(group) = group.filter(|group| group.members.is_empty()) else {
            return false;
        };
        if let Some(own) = self.spaces.get_mut(&group.space) {
            own.names[group.kind as usize].remove(&group.name);
            own.update_routes(spool, &group.name, |routes, route| {
                routes.retain(|other| *other != route);
            });
            if own.len() == 0 {
                self.spaces.remove(&group.space);
            }
        }
        self.set_consumer(spool, None);
        self.set_last_login(spool, None);
        self.holding.remove(&spool);
        self.once_reserved.remove(&spool);
        self.groups.remove(&spool);
        true
    }

    pub fn records(&self) -> impl Iterator<Item = Record> {
        let groups = self.iter().flat_map(|(spool, group)| {
            let (space, name, consumer) = (group.space, Arc::clone(&group.name), group.consumer);
            let head = match group.kind {
                LoginKind::Backend => Record::Group {
                    spool,
                    space,
                    name,
                    consumer,
                },
                kind => Record::SeparateGroup {
                    kind,
                    spool,
                    space,
                    name,
                    consumer,
                },
            };
            let members = group.members.iter();
            let members =
                members.map(move |(key, member)| Record::Member(spool, Arc::clone(key), *member));
            let limits = group.max_packets.iter();
            let limits =
                limits.map(move |(key, max)| Record::MaxPacket(spool, Arc::clone(key), *max));
            let disconnected = group.disconnected.iter();
            let disconnected =
                disconnected.map(move |key| Record::Disconnected(spool, Arc::clone(key)));
            let last_login = group.last_login.map(|one| Record::LastLogin(spool, one));
            let details = limits.chain(disconnected).chain(last_login);
            let details = details.chain(match self.holding.contains(&spool) {
                true => Some(Record::Holds(spool)),
                false => (self.was_reserved(spool)).then_some(Record::WasReserved(spool)),
            });
            std::iter::once(head).chain(members).chain(details)
        });
        groups.chain(
            self.kept
                .iter()
                .map(|(spool, until)| Record::Kept(spool, until)),
        )
    }

    /// # Errors
    /// The rule that the record breaks.
    pub(crate) fn restore(&mut self, record: Record) -> Result<(), &'static str> {
        match record {
            Record::Group {
                spool,
                space,
                name,
                consumer,
            } => {
                let kind = LoginKind::Backend;
                self.restore(Record::SeparateGroup {
                    kind,
                    spool,
                    space,
                    name,
                    consumer,
                })?;
            }
            Record::SeparateGroup {
                kind,
                spool,
                space,
                name,
                consumer,
            } => {
                let is_new = self.get(spool).is_none() && self.named(kind, &space, &name).is_none();
                if !is_new || !self.create(kind, spool, space, &name) {
                    return Err("a group comes once, within the limit of its space");
                }
                self.set_consumer(spool, consumer);
            }
            Record::Kept(spool, until) => {
                self.get(spool).ok_or("a kept group exists")?;
                self.keep(spool, until);
            }
            Record::MaxPacket(spool, key, max) => {
                if !self.memberships(&key).contains(&spool) {
                    return Err("a maximum packet size is of a member");
                }
                self.set_max_packet(spool, &key, Some(max));
            }
            Record::Disconnected(spool, key) => {
                if !self.memberships(&key).contains(&spool) {
                    return Err("a session that has left a group by DISCONNECT is its member");
                }
                self.note_disconnect(spool, &key);
            }
            Record::Holds(spool) => {
                self.get(spool).ok_or("only a group holds publishers")?;
                self.set_holding(spool, true);
            }
            Record::WasReserved(spool) => {
                self.get(spool).ok_or("only a group is reserved")?;
                self.once_reserved.insert(spool);
            }
            Record::LastLogin(spool, login) => {
                let group = self.get(spool).filter(|group| group.members.is_empty());
                group.ok_or("only a group without members has a last login")?;
                self.set_last_login(spool, Some(login));
            }
            Record::Member(spool, key, member) => {
                let fits = self.get(spool).is_some_and(|group| {
                    group.space == key.principal.space
                        && self.membership(&key, &group.name.asked).is_none()
                });
                if !fits {
                    return Err("a member comes once, in a group of its space");
                }
                self.set_member(spool, key, member);
            }
        }
        Ok(())
    }
}

impl SpaceGroups {
    fn len(&self) -> usize {
        self.names.iter().map(OrdMap::len).sum()
    }

    fn update_routes(
        &mut self,
        spool: SpoolId,
        name: &GroupName,
        change: impl Fn(&mut Vec<Route>, Route),
    ) {
        for (filters, is_aliased) in [(&name.canonical, false), (&name.aliased, true)] {
            for filter in filters {
                self.routes.update(filter, |routes| {
                    let mut routes = routes.unwrap_or_default();
                    change(&mut routes, Route { spool, is_aliased });
                    (!routes.is_empty()).then_some(routes)
                });
            }
        }
    }
}

impl GroupCounts {
    fn of<'a>(groups: impl Iterator<Item = &'a Arc<Group>>) -> Self {
        groups.fold(Self::default(), |sum, group| Self {
            groups: sum.groups + 1,
            connected: sum.connected + u64::from(group.connected),
            offline: sum.offline + group.members.len() as u64 - u64::from(group.connected),
        })
    }
}
