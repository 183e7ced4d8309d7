//! All integrations, by their spool, ID and space, and the connections of exports.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{
    ids::{FolderId, Incarnation, ResourceId, SpaceId},
    state::{
        integrations::{Integration, IntegrationStatus, RemoteOrigins, StreamConnection},
        spools::SpoolId,
    },
    time::WallTime,
};

/// A clone is O(1). `ids`, `owners` and `routes` are indexes of `spools`.
#[derive(Clone, Debug, Default)]
pub struct Integrations {
    spools: OrdMap<SpoolId, (Arc<Integration>, IntegrationStatus)>,
    ids: OrdMap<ResourceId, SpoolId>,
    /// No set is empty.
    owners: OrdMap<Option<Incarnation>, OrdSet<SpoolId>>,
    routes: IntegrationRoutes,
    connections: OrdMap<(FolderId, Arc<str>), Arc<StreamConnection>>,
    /// Of the last login of each bridge.
    protocols: OrdMap<SpoolId, Arc<str>>,
    origins: OrdMap<SpoolId, RemoteOrigins>,
    /// Messages that reached no subscriber because they had expired, if there were any.
    expired: OrdMap<SpoolId, u64>,
    /// Messages for which the transform had no result, if there were any.
    filtered: OrdMap<SpoolId, u64>,
    /// Rows that the target's table confirmed and did not add, if there were any.
    skipped_rows: OrdMap<SpoolId, u64>,
    /// The wall clock that a node told last. It dates the events, wills and presence changes of apply, and decides nothing.
    wall_clock: WallTime,
    /// How many were ever created.
    created: u64,
}

/// The integrations of each space, oldest first, and then its streams. A space has few, so a topic is compared with each.
#[derive(Clone, Debug, Default)]
pub struct IntegrationRoutes(OrdMap<SpaceId, Vec<Arc<Integration>>>);

/// A record of a snapshot. New kinds go to the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Record {
    Totals {
        created: u64,
        wall_clock: WallTime,
    },
    Connection(Arc<StreamConnection>),
    Integration(Arc<Integration>, IntegrationStatus),
    /// From feature level 8, as the next one.
    Protocol(SpoolId, Arc<str>),
    Filtered(SpoolId, u64),
    /// The records from here on need feature level 11.
    SkippedRows(SpoolId, u64),
    Expired(SpoolId, u64),
    Origins(SpoolId, RemoteOrigins),
}

impl IntegrationRoutes {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Without its streams.
    pub fn of(&self, space: &SpaceId) -> &[Arc<Integration>] {
        self.split(space).0
    }

    pub(crate) fn with_streams(&self, space: &SpaceId) -> &[Arc<Integration>] {
        self.0.get(space).map_or(&[], Vec::as_slice)
    }

    /// The first stream that takes a canonical topic.
    pub(crate) fn find_stream(&self, space: &SpaceId, topic: &str) -> Option<SpoolId> {
        let mut streams = self.split(space).1.iter();
        streams.find(|one| one.takes(topic)).map(|one| one.spool)
    }

    /// Whether a message that came in by this integration is a republished one.
    pub(crate) fn republishes(&self, space: &SpaceId, bridge: Option<SpoolId>) -> bool {
        let source = bridge.and_then(|spool| self.of(space).iter().find(|one| one.spool == spool));
        source.is_some_and(|one| one.settings.target.republishes())
    }

    fn split(&self, space: &SpaceId) -> (&[Arc<Integration>], &[Arc<Integration>]) {
        let all = self.with_streams(space);
        all.split_at(all.partition_point(|one| !one.spool.is_of_stream()))
    }

    /// The integrations and streams that take a canonical topic. A message that came in by a `bridge` does not go out by it. If that is a
    /// republishing integration, no such integration takes the message, so there are no loops.
    pub fn find(
        &self,
        space: &SpaceId,
        topic: &str,
        bridge: Option<SpoolId>,
    ) -> impl Iterator<Item = &Integration> {
        let all = self
            .with_streams(space)
            .iter()
            .map(|integration| &**integration);
        let is_republished = self.republishes(space, bridge);
        all.filter(move |one| {
            let would_loop =
                Some(one.spool) == bridge || is_republished && one.settings.target.republishes();
            !would_loop && one.takes(topic)
        })
    }

    /// Whether nothing has changed from the other to this one. Cheap; false at times where nothing has.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0) || self.is_empty() && other.is_empty()
    }
}

impl Integrations {
    pub fn len(&self) -> usize {
        self.spools.len()
    }

    pub fn is_empty(&self) -> bool {
        self.spools.is_empty()
    }

    pub fn get(&self, id: &ResourceId) -> Option<&Arc<Integration>> {
        self.of_spool(*self.ids.get(id)?)
    }

    pub fn of_spool(&self, spool: SpoolId) -> Option<&Arc<Integration>> {
        self.spools.get(&spool).map(|(integration, _)| integration)
    }

    pub fn status(&self, spool: SpoolId) -> Option<&IntegrationStatus> {
        self.spools.get(&spool).map(|(_, status)| status)
    }

    pub fn protocol(&self, spool: SpoolId) -> Option<&str> {
        self.protocols.get(&spool).map(|protocol| &**protocol)
    }

    pub fn origins(&self, spool: SpoolId) -> Option<&RemoteOrigins> {
        self.origins.get(&spool)
    }

    pub fn expired(&self, spool: SpoolId) -> u64 {
        self.expired.get(&spool).copied().unwrap_or(0)
    }

    pub fn filtered(&self, spool: SpoolId) -> u64 {
        self.filtered.get(&spool).copied().unwrap_or(0)
    }

    pub fn skipped_rows(&self, spool: SpoolId) -> u64 {
        self.skipped_rows.get(&spool).copied().unwrap_or(0)
    }

    /// Oldest first.
    pub fn of_space(&self, space: &SpaceId) -> &[Arc<Integration>] {
        self.routes.of(space)
    }

    /// Never that of an export.
    pub fn named(&self, space: &SpaceId, name: &str) -> Option<&Arc<Integration>> {
        let mut own = self.of_space(space).iter();
        own.find(|one| one.stream.is_none() && *one.settings.name == *name)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Arc<Integration>, &IntegrationStatus)> {
        self.spools
            .values()
            .map(|(integration, status)| (integration, status))
    }

    /// Each owner with the backlogs of its integrations.
    pub(crate) fn by_owner(&self) -> impl Iterator<Item = (Option<Incarnation>, &OrdSet<SpoolId>)> {
        self.owners.iter().map(|(owner, spools)| (*owner, spools))
    }

    pub fn routes(&self) -> &IntegrationRoutes {
        &self.routes
    }

    pub fn connection(&self, folder: &FolderId, database: &str) -> Option<&Arc<StreamConnection>> {
        self.connections.get(&(folder.clone(), database.into()))
    }

    /// In the order of folder and database.
    pub fn connections(&self) -> impl Iterator<Item = &Arc<StreamConnection>> {
        self.connections.values()
    }

    pub(crate) fn wall_clock(&self) -> WallTime {
        self.wall_clock
    }

    pub(crate) fn set_wall_clock(&mut self, time: WallTime) {
        self.wall_clock = time;
    }

    /// The spool for a new integration; never used before.
    pub(crate) fn next_spool(&mut self) -> SpoolId {
        self.created += 1;
        SpoolId::of_integration(self.created)
    }

    /// Adds an integration, or replaces that of the same spool and keeps its status.
    pub fn set(&mut self, integration: Arc<Integration>) {
        let spool = integration.spool;
        self.add_route(Arc::clone(&integration));
        self.ids.insert(integration.id, spool);
        let present = self.of_spool(spool);
        if present.is_some_and(|one| one.settings.target != integration.settings.target) {
            self.protocols.remove(&spool);
            self.origins.remove(&spool);
        }
        let status = self.status(spool).cloned().unwrap_or_default();
        self.owners.entry(status.owner).or_default().insert(spool);
        self.spools.insert(spool, (integration, status));
    }

    pub(crate) fn set_protocol(&mut self, spool: SpoolId, protocol: Arc<str>) {
        self.protocols.insert(spool, protocol);
    }

    pub(crate) fn set_origins(&mut self, spool: SpoolId, origins: RemoteOrigins) {
        self.origins.insert(spool, origins);
    }

    pub(crate) fn count_expired(&mut self, spool: SpoolId, messages: u64) {
        *self.expired.entry(spool).or_default() += messages;
    }

    pub(crate) fn count_filtered(&mut self, spool: SpoolId, messages: u64) {
        if messages > 0 && self.spools.contains_key(&spool) {
            *self.filtered.entry(spool).or_default() += messages;
        }
    }

    pub(crate) fn count_skipped_rows(&mut self, spool: SpoolId, rows: u64) {
        *self.skipped_rows.entry(spool).or_default() += rows;
    }

    pub(crate) fn update_status(
        &mut self,
        spool: SpoolId,
        change: impl FnOnce(&mut IntegrationStatus),
    ) {
        let Some((_, status)) = self.spools.get_mut(&spool) else {
            return;
        };
        let before = status.owner;
        change(status);
        if status.owner != before {
            self.owners.entry(status.owner).or_default().insert(spool);
            self.remove_owner(before, spool);
        }
    }

    fn remove_owner(&mut self, owner: Option<Incarnation>, spool: SpoolId) {
        let own = self.owners.entry(owner).or_default();
        own.remove(&spool);
        if own.is_empty() {
            self.owners.remove(&owner);
        }
    }

    pub fn remove(&mut self, spool: SpoolId) {
        let Some((integration, status)) = self.spools.remove(&spool) else {
            return;
        };
        self.remove_owner(status.owner, spool);
        self.ids.remove(&integration.id);
        self.protocols.remove(&spool);
        self.filtered.remove(&spool);
        self.skipped_rows.remove(&spool);
        self.expired.remove(&spool);
        self.origins.remove(&spool);
        self.remove_route(integration.space, spool);
    }

    /// Replaces that of the same spool. A stream has nothing here but its route.
    pub(in crate::state) fn add_route(&mut self, route: Arc<Integration>) {
        let own = self.routes.0.entry(route.space).or_default();
        match own.binary_search_by_key(&route.spool, |one| one.spool) {
            Ok(at) => own[at] = route,
            Err(at) => own.insert(at, route),
        }
    }

    pub(in crate::state) fn remove_route(&mut self, space: SpaceId, spool: SpoolId) {
        let own = self.routes.0.entry(space).or_default();
        own.retain(|one| one.spool != spool);
        if own.is_empty() {
            self.routes.0.remove(&space);
        }
    }

    pub(crate) fn set_connection(&mut self, connection: Arc<StreamConnection>) {
        let key = (connection.folder.clone(), Arc::clone(&connection.database));
        self.connections.insert(key, connection);
    }

    /// Returns whether there was one.
    pub(crate) fn remove_connection(&mut self, folder: &FolderId, database: &str) -> bool {
        self.connections
            .remove(&(folder.clone(), database.into()))
            .is_some()
    }

    pub fn records(&self) -> impl Iterator<Item = Record> {
        let (created, wall_clock) = (self.created, self.wall_clock);
        let totals = (created > 0 || wall_clock != WallTime::default()).then_some(Record::Totals {
            created,
            wall_clock,
        });
        let connections = self.connections().cloned().map(Record::Connection);
        let integrations = self.spools.values().cloned();
        let integrations =
            integrations.map(|(integration, status)| Record::Integration(integration, status));
        let protocols = self.protocols.iter();
        let protocols = protocols.map(|(spool, text)| Record::Protocol(*spool, Arc::clone(text)));
        let filtered = self.filtered.iter();
        let filtered = filtered.map(|(spool, messages)| Record::Filtered(*spool, *messages));
        let skipped = self.skipped_rows.iter();
        let skipped = skipped.map(|(spool, rows)| Record::SkippedRows(*spool, *rows));
        let expired = self.expired.iter();
        let expired = expired.map(|(spool, messages)| Record::Expired(*spool, *messages));
        let origins = self.origins.iter();
        let origins = origins.map(|(spool, origins)| Record::Origins(*spool, origins.clone()));
        totals
            .into_iter()
            .chain(connections)
            .chain(integrations)
            .chain(protocols)
            .chain(filtered)
            .chain(skipped)
            .chain(expired)
            .chain(origins)
    }

    /// # Errors
    /// The rule that the record breaks.
    pub(crate) fn restore(&mut self, record: Record) -> Result<(), &'static str> {
        match record {
            Record::Totals {
                created,
                wall_clock,
            } => (self.created, self.wall_clock) = (created, wall_clock),
            Record::Connection(connection) => self.set_connection(connection),
            Record::Integration(integration, status) => {
                let spool = integration.spool;
                if self.get(&integration.id).is_some() || self.of_spool(spool).is_some() {
                    return Err("an integration has an ID and a spool of its own");
                }
                self.set(integration);
                self.update_status(spool, |own| *own = status);
            }
            Record::Protocol(spool, protocol) => {
                self.of_spool(spool)
                    .ok_or("a protocol follows its integration")?;
                self.set_protocol(spool, protocol);
            }
            Record::Filtered(spool, messages) => {
                self.of_spool(spool)
                    .ok_or("a count of filtered messages follows its integration")?;
                self.count_filtered(spool, messages);
            }
            Record::SkippedRows(spool, rows) => {
                self.of_spool(spool)
                    .ok_or("a count of skipped rows follows its integration")?;
                self.count_skipped_rows(spool, rows);
            }
            Record::Expired(spool, messages) => {
                self.of_spool(spool)
                    .ok_or("a count of expired messages follows its integration")?;
                self.count_expired(spool, messages);
            }
            Record::Origins(spool, origins) => {
                self.of_spool(spool)
                    .ok_or("the response to origins follows its integration")?;
                self.set_origins(spool, origins);
            }
        }
        Ok(())
    }
}
