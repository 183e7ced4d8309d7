//! The replicated state, and what others can read of it.
//!
//! Only `apply` and `snapshot` may change it. A clone is O(1): it shares memory with the original until one of them
//! changes.

use std::{sync::Arc, time::Duration};

use imbl::OrdMap;

use crate::{
    ids::{
        Epoch, Incarnation, Index, NodeId, NodeSet, NodeSlot, Principal, ResourceId, SessionKey,
        SpaceId,
    },
    protocol::topic::TopicFilter,
    state::{
        catalog::{Catalog, FileVersions, Operations, SessionGrant, Tokens},
        config_file::{ManagedObjects, WatchedFile},
        data_groups::{DataGroups, Store},
        groups::Groups,
        injected_bug::InjectedBug,
        integrations::{DisconnectReason, Integrations},
        interest::Interest,
        persistent_sessions::{PersistentSessions, PersistentSubscription, SessionLimits},
        replica::{
            ApplyBug, FeatureLevel, SessionOwner, SpaceLimits,
            clock::{Clock, LegacyEnd},
            delayed_wills::DelayedWills,
            former_owners::FormerOwners,
            nodes::{Departure, NodeInfo, Nodes},
            presence::{Presence, PresenceChange},
            retained_send::RetainedSend,
            session_limits::AgreedSessionLimits,
            session_owners::SessionOwners,
        },
        retained::{RetainedStore, SpaceRetained},
        spools::{SpoolId, Spools},
        streams::Streams,
    },
    time::{ClusterTime, WallTime},
};

/// The replicated state after one entry of the log.
///
/// Each session and each interest belongs to an incarnation that runs, or to one that has ended and is not swept yet.
#[derive(Clone, Default)]
pub struct Replica {
    pub(super) applied: Index,
    pub(super) level: FeatureLevel,
    pub(super) clock: Clock,
    /// Only for this node's estimate of the clock, so snapshots do not have it.
    pub(super) last_clock_reset: ClusterTime,
    /// See [`Self::latest_publish`].
    pub(super) latest_publish: ClusterTime,
    pub(super) catalog: Catalog,
    pub(super) operations: Operations,
    pub(super) tokens: Tokens,
    /// Of the watched file below feature level 9, which uses `watched_file`.
    pub(super) file_versions: Arc<FileVersions>,
    pub(super) watched_file: Arc<WatchedFile>,
    pub(super) managed: ManagedObjects,
    pub(super) file_lock: Option<crate::state::config_file::FileLock>,
    pub(super) last_backup: Option<WallTime>,
    pub(super) backup_follower: Option<super::BackupFollower>,
    pub(super) nodes: Nodes,
    pub(super) owners: SessionOwners,
    pub(super) former_owners: FormerOwners,
    pub(super) session_grants: OrdMap<Arc<SessionKey>, Arc<SessionGrant>>,
    /// What each user's last login granted, for operators only: no session gets its permissions from here.
    pub(super) last_grants: OrdMap<ResourceId, Arc<SessionGrant>>,
    /// The last change of each device in the catalog that has had one.
    pub(super) presence: OrdMap<ResourceId, PresenceChange>,
    pub(super) delayed_wills: DelayedWills,
    pub(super) interest: Interest,
    pub(super) retained: RetainedStore,
    pub(super) space_limits: SpaceLimits,
    pub(super) session_limits: AgreedSessionLimits,
    pub(super) persistent_sessions: PersistentSessions,
    pub(super) groups: Groups,
    pub(super) spools: Spools,
    pub(super) integrations: Integrations,
    /// The bridges that have retained messages left to copy, by their backlogs.
    pub(super) retained_sends: OrdMap<SpoolId, RetainedSend>,
    pub(super) streams: Streams,
    pub(super) data_groups: DataGroups,
    /// Only in the state of a data group, which has nothing else but `spools`.
    pub(super) store: Store,
    pub(super) bug: InjectedBug<ApplyBug>,
}

/// A derived one would compile the iterators of all maps in each crate that has a state in a `dyn Debug`.
impl std::fmt::Debug for Replica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = f.debug_struct("Replica");
        fields
            .field("applied", &self.applied)
            .field("level", &self.level)
            .finish_non_exhaustive()
    }
}

impl Replica {
    /// Switches a bug on, for tests of the checks that have to find it. Clones have it too, but no snapshot.
    #[cfg(any(test, feature = "plant"))]
    pub fn plant(&mut self, bug: super::ApplyBug) {
        self.bug = InjectedBug::new(bug);
    }

    /// The last applied entry.
    pub fn applied(&self) -> Index {
        self.applied
    }

    pub fn level(&self) -> FeatureLevel {
        self.level
    }

    /// What the cluster's clock shows; `None` before [`FeatureLevel::CLOCK`].
    pub fn time(&self) -> Option<ClusterTime> {
        (self.level >= FeatureLevel::CLOCK).then_some(self.clock.time)
    }

    /// Whether the time of something begins with the next step of the cluster's clock: of sessions that have lost their
    /// connection, of groups that have lost their last member, or of what is older than the clock.
    pub(crate) fn awaits_step(&self) -> bool {
        self.clock.older.is_some()
            || self.persistent_sessions.has_sessions_without_end()
            || self.groups.awaits_step()
    }

    /// When the next persistent session or kept group expires, delayed will is due or expired retained message is to be removed.
    pub(crate) fn next_end(&self) -> Option<ClusterTime> {
        let is_known = !matches!(self.clock.older, Some(LegacyEnd::Session(_)));
        let session = is_known.then(|| self.persistent_sessions.next_end());
        let will = self.delayed_wills.next().map(|(due, _)| due);
        let group = self.groups.next_expiry();
        // Shards skip expired messages themselves, so their removal can share a step.
        let retained = self.retained.next_expiry();
        let retained = retained.map(|at| at.round_up(Duration::from_secs(1)));
        [session.flatten(), will, retained, group]
            .into_iter()
            .flatten()
            .min()
    }

    /// How many messages are lost with these sessions of a space, in the groups that have no other member.
    pub fn group_backlog_of(&self, space: &SpaceId, is_among: impl Fn(&SessionKey) -> bool) -> u64 {
        let ending = self.groups.of_space(space).filter(|(_, group)| {
            !group.members.is_empty() && group.members.keys().all(|key| is_among(key))
        });
        ending.map(|(spool, _)| self.backlog(spool).messages).sum()
    }

    /// The connection that has this epoch, if it owns a persistent session.
    pub(crate) fn persistent_connection(
        &self,
        incarnation: Incarnation,
        epoch: Epoch,
    ) -> Option<(
        crate::ids::ConnId,
        crate::state::persistent_sessions::SessionNumber,
    )> {
        let key = self.owners.owned(incarnation, epoch)?;
        Some((
            self.owners.get(key)?.conn,
            self.persistent_sessions.number(key)?,
        ))
    }

    pub fn node(&self, id: NodeId) -> Option<NodeInfo<'_>> {
        self.nodes.get(id).map(|node| node.info(id))
    }

    /// How a node leaves the cluster, or has left it; `None` if it does not.
    pub fn departure(&self, node: NodeId) -> Option<Departure> {
        self.nodes.departure(node)
    }

    /// The nodes that leave, or were removed, in the order of their IDs.
    pub fn departures(&self) -> impl Iterator<Item = (NodeId, Departure)> {
        self.nodes.departures()
    }

    /// All nodes that were up and are not forgotten, in the order of their IDs; at most 64.
    pub fn nodes(&self) -> impl Iterator<Item = NodeInfo<'_>> {
        self.nodes.iter().map(|(id, node)| node.info(id))
    }

    /// The nodes that run an incarnation.
    pub fn up(&self) -> NodeSet {
        let up = self.nodes().filter(|node| node.incarnation.is_some());
        up.fold(NodeSet::default(), |set, node| set.with(node.slot))
    }

    /// The incarnations that have ended and left sessions or interest, oldest first.
    pub fn ended(&self) -> impl Iterator<Item = Incarnation> {
        self.nodes.ended().map(|(incarnation, _)| incarnation)
    }

    /// Registries, devices, brokers and their credentials.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Operations of the API.
    pub fn operations(&self) -> &Operations {
        &self.operations
    }

    /// Tokens and service accounts of the API.
    pub fn tokens(&self) -> &Tokens {
        &self.tokens
    }

    pub fn file_versions(&self) -> &FileVersions {
        &self.file_versions
    }

    pub fn watched_file(&self) -> &WatchedFile {
        &self.watched_file
    }

    pub fn managed(&self) -> &ManagedObjects {
        &self.managed
    }

    /// When the last backup that is known to be stored was made.
    pub fn last_backup(&self) -> Option<WallTime> {
        self.last_backup
    }

    pub fn backup_follower(&self) -> Option<super::BackupFollower> {
        self.backup_follower
    }

    /// What each space may have.
    pub(crate) fn space_limits(&self) -> SpaceLimits {
        self.space_limits
    }

    /// The limits of all persistent sessions; `None` before [`FeatureLevel::SESSION_LIMITS`].
    pub fn session_limits(&self) -> Option<SessionLimits> {
        self.session_limits.current
    }

    /// What a node has in its settings for persistent sessions, as far as the log knows.
    pub(crate) fn session_limits_of(&self, node: NodeSlot) -> Option<&SessionLimits> {
        self.session_limits.by_node.get(&node)
    }

    /// Whether there are persistent sessions that still have to get changed limits, or be swept for expired messages.
    pub fn is_limiting_sessions(&self) -> bool {
        self.session_limits.next.is_some()
    }

    /// The retained messages of a space; later changes are not seen. O(1).
    pub fn retained(&self, space: SpaceId) -> SpaceRetained {
        self.retained.of_space(space)
    }

    /// All filters with connected subscribers, and on which nodes. Nodes that have ended may be among them.
    pub fn interest(&self) -> impl Iterator<Item = (SpaceId, &TopicFilter, NodeSet)> {
        self.interest.iter()
    }

    /// The nodes with connected subscribers of a filter. Nodes that have ended may be among them.
    #[cfg(test)]
    pub(crate) fn interest_nodes(&self, space: SpaceId, filter: &TopicFilter) -> NodeSet {
        self.interest.nodes(space, filter)
    }

    /// The owner of a session. Its node may have ended.
    pub fn session(&self, key: &SessionKey) -> Option<&SessionOwner> {
        self.owners.get(key)
    }

    /// By how many percent a node has more than its share of the connections.
    pub(crate) fn surplus_percent(&self, incarnation: Incarnation) -> usize {
        self.owners.surplus_percent(incarnation)
    }

    /// The connection that has lost a session to a takeover, until the handover ends.
    pub(crate) fn former_owner(&self, key: &SessionKey) -> Option<&SessionOwner> {
        self.former_owners.get(key).map(|former| &former.owner)
    }

    /// The session that a connection is handing over.
    pub(crate) fn handed_over_session(
        &self,
        incarnation: Incarnation,
        epoch: Epoch,
    ) -> Option<&SessionKey> {
        Some(&self.former_owners.find(incarnation, epoch)?.key)
    }

    /// The owned sessions from this key on, in order. Their nodes may have ended.
    pub fn owners_from<'a>(
        &'a self,
        from: &SessionKey,
    ) -> impl Iterator<Item = (&'a SessionKey, &'a SessionOwner)> + use<'a> {
        self.owners.iter_from(from)
    }

    /// The session that a connection owns.
    pub fn owned_session(&self, incarnation: Incarnation, epoch: Epoch) -> Option<&SessionKey> {
        self.owners.owned(incarnation, epoch)
    }

    /// Of a device. Other principals have no time or reason.
    pub fn presence(&self, principal: &Principal) -> Presence {
        let is_online = self.connections_of(principal).next().is_some();
        let device = principal.actor.device();
        let recorded = device.and_then(|id| self.presence.get(&id));
        match recorded.map(|change| change.to_presence()) {
            Some(recorded) if recorded.is_online == is_online => recorded,
            // Its node has ended, and the sweep that records this has not come yet.
            Some(_) if !is_online => Presence {
                disconnect: Some(DisconnectReason::NodeDown),
                ..Presence::default()
            },
            _ => Presence {
                is_online,
                ..Presence::default()
            },
        }
    }

    /// The connections that a principal has on running nodes.
    pub fn connections_of(&self, principal: &Principal) -> impl Iterator<Item = Epoch> {
        let owners = self.owners.of_principal(*principal);
        owners
            .filter(|owner| self.nodes.running_slot(owner.incarnation).is_some())
            .map(|owner| owner.epoch)
    }

    /// How many sessions an incarnation owns, which is how many clients are logged in there.
    pub fn sessions_of(&self, incarnation: Incarnation) -> usize {
        self.owners.count(incarnation)
    }

    /// Whether a connection of this incarnation still owns its session, or is handing it over.
    pub(crate) fn owns(&self, incarnation: Incarnation, epoch: Epoch) -> bool {
        self.owners.owned(incarnation, epoch).is_some()
            || self.former_owners.find(incarnation, epoch).is_some()
    }

    /// Whether the persistent session of a connection has all these subscriptions.
    pub(crate) fn has_subscriptions(
        &self,
        incarnation: Incarnation,
        epoch: Epoch,
        subscriptions: &[PersistentSubscription],
    ) -> bool {
        self.session_with((incarnation, epoch), subscriptions)
            .is_some()
    }

    /// The same, and it waits for no retained copies, which a SUBSCRIBE would begin anew.
    pub(crate) fn has_settled_subscriptions(
        &self,
        connection: (Incarnation, Epoch),
        subscriptions: &[PersistentSubscription],
    ) -> bool {
        self.session_with(connection, subscriptions)
            .is_some_and(|number| self.persistent_sessions.retained_scans(number).is_empty())
    }

    fn session_with(
        &self,
        (incarnation, epoch): (Incarnation, Epoch),
        subscriptions: &[PersistentSubscription],
    ) -> Option<crate::state::persistent_sessions::SessionNumber> {
        let key = self.owners.owned(incarnation, epoch)?;
        let number = self.persistent_sessions.number(key)?;
        let kept = &self.persistent_sessions.get(number)?.subscriptions;
        (subscriptions.iter().all(|asked| kept.contains(asked))).then_some(number)
    }

    /// How many commands of a running incarnation are applied, in both lanes.
    pub(crate) fn applied_commands(&self, incarnation: Incarnation) -> u64 {
        let lanes = super::Lane::ALL.into_iter();
        lanes
            .filter_map(|lane| self.nodes.lane(incarnation, lane))
            .sum()
    }

    /// Persistent sessions and their queues.
    pub fn persistent_sessions(&self) -> &PersistentSessions {
        &self.persistent_sessions
    }

    pub fn groups(&self) -> &Groups {
        &self.groups
    }

    pub fn integrations(&self) -> &Integrations {
        &self.integrations
    }

    pub fn streams(&self) -> &Streams {
        &self.streams
    }

    pub fn data_groups(&self) -> &DataGroups {
        &self.data_groups
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The partitions in this log. [`Self::backlog`] includes those in data groups.
    pub fn spools(&self) -> &Spools {
        &self.spools
    }

    /// How many sessions have an owner; O(1).
    pub fn session_count(&self) -> usize {
        self.owners.len()
    }

    /// How many entries of interest there are, one a filter and node; O(1).
    #[cfg(test)]
    pub(crate) fn interest_count(&self) -> usize {
        self.interest.len()
    }

    pub fn bridge_states(&self) -> &crate::state::retained::BridgeStates {
        self.retained.bridge_states()
    }

    /// How many retained messages there are; O(1).
    pub fn retained_count(&self) -> usize {
        self.retained.len()
    }

    /// Bytes of the topics and payloads of all retained messages; O(1).
    pub fn retained_bytes(&self) -> usize {
        self.retained.bytes()
    }
}
