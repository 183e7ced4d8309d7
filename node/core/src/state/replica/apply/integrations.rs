//! Changes of integrations, and which node forwards each.
//!
//! An export has an integration, whose target is empty while there is no connection for its database. Below feature level 11 it
//! then has none.

use std::{ops::Range, sync::Arc};

use crate::{
    ids::{FolderId, Incarnation, ResourceId, SpaceId},
    limits::SPACE_INTEGRATIONS,
    protocol::topic::TopicFilter,
    state::{
        catalog::{Conflict, Status},
        data_groups::{DataGroup, Relayed},
        integrations::{EncodedTarget, Health, Integration, IntegrationEdit, IntegrationSettings},
        replica::{Effect, FeatureLevel, Replica, apply::CommandContext},
        spools::{AtLimit, Block, BlockPart, PartitionId, SpoolId},
        streams::ReplayCounts,
    },
    time::WallTime,
};

impl Replica {
    /// Pauses the integrations of a restored state that no node runs yet. An integration that is already paused keeps its own reason.
    pub fn pause_integrations(&mut self) {
        for (integration, _) in self.integrations.clone().iter() {
            if !integration.is_paused {
                let paused = integration.paused_by_restore();
                self.integrations.set(Arc::new(paused));
            }
        }
    }

    /// Whether the backlog takes these dead letters without reaching a limit. It tries that on a copy, since the limits
    /// of the space and of the cluster count too.
    pub fn can_replay(&self, spool: SpoolId, offsets: &[Range<u64>], records: &Block) -> bool {
        // Otherwise a full backlog and full dead letters would wait for each other.
        let is_exempt = self.spools.partition(spool.partition()).is_some()
            && self.backlog(spool).messages == 0
            || !offsets.is_empty() && self.are_dead_letters_full(spool);
        // Dead letters may shorten history, as any message does. The replay of a stream, which has no offsets, may not.
        let may_evict = |id: &PartitionId| id.spool.is_of_stream() && !offsets.is_empty();
        let mut spools = self.spools.clone();
        spools.complete(spool.dead_letters().partition(), offsets);
        let parts = self.data_groups.layout(spool).current.split(spool, records);
        parts.iter().all(
            |BlockPart {
                 partition, block, ..
             }| match self.data_groups.group_of(*partition) {
                Some(group) => self.has_room_for_replay(group, *partition, block, is_exempt),
                None => {
                    is_exempt
                        || spools
                            .append(*partition, block, AtLimit::HoldPublishers)
                            .evicted
                            .iter()
                            .all(|(victim, _)| may_evict(victim))
                            && !spools.held().contains(partition)
                }
            },
        )
    }

    /// By the group's last report, and as if all of its relay were for this partition.
    fn has_room_for_replay(
        &self,
        group: &DataGroup,
        id: PartitionId,
        block: &Block,
        is_exempt: bool,
    ) -> bool {
        let Some(own) = self.data_groups.partition(id) else {
            return false;
        };
        let (limits, added) = (
            self.spools.limits(),
            (group.relay.bytes() + block.data.len()) as u64,
        );
        let bytes = |space| added + self.data_groups.reported_bytes(id.number, space);
        let fits = added + own.status.backlog.bytes
            <= limits
                .spool_bytes
                .min(own.policy.max_bytes.unwrap_or(u64::MAX))
            && bytes(Some(own.policy.space)) <= limits.space_bytes
            && bytes(None) <= limits.cluster_bytes;
        // An earlier replay may be in the relay, and in no report yet.
        let is_reported = || {
            !group
                .relay
                .iter_from(0)
                .any(|command| matches!(command, Relayed::Append(to, _) if *to == id))
        };
        group.relay.bytes() < self.data_groups.relay_limit() / 2
            && (fits || is_exempt && is_reported())
    }

    /// Whether the integration with this backlog forwards nothing, because it may drop no dead letter.
    pub fn are_dead_letters_full(&self, spool: SpoolId) -> bool {
        let integration = self.integrations.of_spool(spool);
        integration.is_some_and(|one| one.settings.at_limit == AtLimit::HoldPublishers)
            && self
                .spools
                .held()
                .contains(&spool.dead_letters().partition())
    }

    /// Returns whether anything has changed.
    pub(super) fn edit_integration(
        &mut self,
        step: &mut CommandContext<'_>,
        at: WallTime,
        edit: &IntegrationEdit,
    ) -> Result<bool, Conflict> {
        match edit {
            IntegrationEdit::Create {
                id,
                space,
                settings,
            } => {
                if let Some(present) = self.integrations.get(id) {
                    let is_same = present.space == *space && present.settings.name == settings.name;
                    return is_same.then_some(false).ok_or(Conflict::IdTaken);
                }
                self.check_new_integration(space)?;
                self.check_integration_name(*id, space, &settings.name)?;
                self.create_integration(step, at, (*id, *space), None, settings.clone());
            }
            IntegrationEdit::Update {
                id,
                expected,
                settings,
            } => {
                let present = self.editable_integration(id)?;
                if present.version != *expected {
                    return Err(Conflict::Stale);
                }
                self.check_integration_name(*id, &present.space, &settings.name)?;
                self.store_integration(
                    step,
                    Integration {
                        settings: settings.clone(),
                        ..present
                    },
                );
            }
            IntegrationEdit::SetPaused { id, is_paused } => {
                let present = self.integration(id)?;
                // An operator's pause replaces that of a restore, so that `resume --all` skips the integration.
                let replaces_pause =
                    self.level >= FeatureLevel::RELEASE_0_7 && present.is_paused_by_restore();
                if present.is_paused == *is_paused && !replaces_pause {
                    return Ok(false);
                }
                self.store_integration(
                    step,
                    Integration {
                        version: step.position,
                        is_paused: *is_paused,
                        ..present
                    },
                );
            }
            IntegrationEdit::Delete { id } => {
                let spool = self.editable_integration(id)?.spool;
                self.delete_integration(step, spool);
            }
            IntegrationEdit::PurgeDeadLetters { id, offsets } => {
                let dead_letters = self.integration(id)?.spool.dead_letters();
                self.progress(step, dead_letters.partition(), offsets);
            }
            IntegrationEdit::ReplayDeadLetters {
                id,
                offsets,
                records,
            } => {
                let spool = self.integration(id)?.spool;
                // The backlog may have filled since the API has checked it.
                if self.level >= FeatureLevel::RELEASE_0_4
                    && !self.can_replay(spool, offsets, records)
                {
                    return Err(Conflict::Stale);
                }
                self.move_records(
                    step,
                    (spool.dead_letters().partition(), spool),
                    offsets,
                    records,
                )?;
            }
            IntegrationEdit::SkipMessages {
                id,
                offsets,
                records,
            } => {
                self.skip_messages(step, self.integration(id)?, offsets, records)?;
            }
            IntegrationEdit::SetProtocol { id, protocol } => {
                let spool = self.integration(id)?.spool;
                self.integrations.set_protocol(spool, Arc::clone(protocol));
            }
            IntegrationEdit::CountSkippedRows { id, rows } => {
                let spool = self.integration(id)?.spool;
                self.integrations.count_skipped_rows(spool, *rows);
            }
            IntegrationEdit::CountExpired {
                id,
                messages,
                partition,
                unsent,
                replayed,
            } => {
                let spool = self.integration(id)?.spool;
                if partition.spool != spool {
                    return Err(Conflict::Stale);
                }
                self.integrations.count_expired(spool, *messages);
                self.complete_forwarded(step, *partition, unsent, 0, *messages);
                if let Some((replay, filtered)) = *replayed {
                    let counts = ReplayCounts {
                        filtered,
                        ..ReplayCounts::default()
                    };
                    self.count_replayed(spool, (replay, counts));
                }
            }
            IntegrationEdit::SetOrigins { id, origins } => {
                let spool = self.integration(id)?.spool;
                self.integrations.set_origins(spool, origins.clone());
            }
            IntegrationEdit::SendRetained { id } => {
                self.send_retained(step, &self.integration(id)?)?;
            }
            IntegrationEdit::CopyRetained {
                id,
                expected,
                inbound,
            } => {
                let bridge = self.integration(id)?;
                if bridge.version != *expected {
                    return Err(Conflict::Stale);
                }
                self.copy_retained(step, &bridge, inbound, at)?;
            }
            IntegrationEdit::SetConnection(connection) => {
                self.integrations
                    .set_connection(Arc::new(connection.clone()));
                self.sync_exports(step, at, &connection.folder);
            }
            IntegrationEdit::DeleteConnection { folder, database } => {
                if !self.integrations.remove_connection(folder, database) {
                    return Err(Conflict::NotFound);
                }
                self.sync_exports(step, at, folder);
            }
        }
        Ok(true)
    }

    /// A registry or broker is being deleted.
    pub(super) fn delete_integrations_of(
        &mut self,
        step: &mut CommandContext<'_>,
        space: &SpaceId,
    ) {
        while let Some(integration) = self.integrations.of_space(space).last() {
            self.delete_integration(step, integration.spool);
        }
    }

    /// Creates, updates or deletes the integration of a registry's export.
    pub(super) fn sync_export(
        &mut self,
        step: &mut CommandContext<'_>,
        at: WallTime,
        registry: ResourceId,
    ) {
        let space = SpaceId::Registry(registry);
        let mut own = self.integrations.of_space(&space).iter();
        let present = own
            .find(|one| one.stream.is_some())
            .map(|one| Integration::clone(one));
        match (present, self.wanted_export(registry)) {
            (Some(present), Some((id, _, settings))) if present.id == id => {
                if present.settings != settings {
                    if settings.target.is_empty() {
                        self.integrations.update_status(present.spool, |status| {
                            status.health = Health::default()
                        });
                    }
                    self.store_integration(
                        step,
                        Integration {
                            settings,
                            ..present
                        },
                    );
                }
            }
            (present, wanted) => {
                if let Some(present) = present {
                    self.delete_integration(step, present.spool);
                }
                if let Some((id, stream, settings)) = wanted
                    && self.integrations.get(&id).is_none()
                {
                    self.create_integration(step, at, (id, space), Some(stream), settings);
                }
            }
        }
    }

    /// Gives each integration without a running owner to the node that has the fewest.
    pub(super) fn assign_integrations(&mut self, effects: &mut Vec<Effect>) {
        let running = self.nodes().filter_map(|node| node.incarnation);
        let mut loads: Vec<(usize, Incarnation)> = running.map(|node| (0, node)).collect();
        let mut orphans = Vec::new();
        for (owner, spools) in self.integrations.by_owner() {
            match loads.iter_mut().find(|(_, node)| Some(*node) == owner) {
                Some((load, _)) => *load = spools.len(),
                None => orphans.extend(spools.iter().copied()),
            }
        }
        orphans.sort_unstable();
        for spool in orphans {
            let owner = loads.iter_mut().min().map(|(load, node)| {
                *load += 1;
                *node
            });
            self.integrations
                .update_status(spool, |status| status.owner = owner);
            effects.push(Effect::SpoolChanged(spool));
        }
    }

    fn sync_exports(&mut self, step: &mut CommandContext<'_>, at: WallTime, folder: &FolderId) {
        for registry in self.catalog.exporting(folder) {
            self.sync_export(step, at, registry);
        }
    }

    /// The ID, stream and settings of the integration that a registry's export should have.
    fn wanted_export(
        &self,
        registry: ResourceId,
    ) -> Option<(ResourceId, Arc<str>, IntegrationSettings)> {
        let registry = self
            .catalog
            .get(&registry)
            .filter(|registry| registry.status != Status::Deleting)?;
        let export = registry.exports.first()?;
        let folder = self.catalog.folder(registry)?;
        let delivery = match self.integrations.connection(&folder, &export.database) {
            Some(connection) => connection.settings.clone(),
            None if self.level < FeatureLevel::RELEASE_0_7 => return None,
            // An export that has lost its connection keeps its policy. One that never had any drops, as it may never get one.
            None => match self.integrations.get(&export.id) {
                Some(present) => IntegrationSettings {
                    target: EncodedTarget::default(),
                    ..present.settings.clone()
                },
                None => IntegrationSettings::new("", Vec::new(), EncodedTarget::default()),
            },
        };
        let filter = if export.filter.is_empty() {
            "#"
        } else {
            &export.filter
        };
        let settings = IntegrationSettings {
            name: Arc::clone(&export.name),
            filters: vec![TopicFilter::new(filter).ok()?],
            takes_events: false,
            ..delivery
        };
        Some((export.id, Arc::clone(&export.stream), settings))
    }

    fn create_integration(
        &mut self,
        step: &mut CommandContext<'_>,
        created_at: WallTime,
        (id, space): (ResourceId, SpaceId),
        stream: Option<Arc<str>>,
        settings: IntegrationSettings,
    ) {
        let spool = self.integrations.next_spool();
        self.spools.create(spool.partition(), space);
        self.spools.create(spool.dead_letters().partition(), space);
        self.integrations.set_wall_clock(created_at);
        let integration = Integration {
            id,
            space,
            spool,
            created_at,
            version: step.position,
            is_paused: false,
            stream,
            settings,
        };
        self.store_integration(step, integration);
        self.partition_new_spool(spool);
        self.assign_integrations(step.effects);
    }

    pub(super) fn store_integration(
        &mut self,
        step: &mut CommandContext<'_>,
        integration: Integration,
    ) {
        let (spool, limit) = (integration.spool, integration.settings.backlog_bytes);
        for (spool, at_limit) in [
            (spool, integration.settings.at_limit),
            (spool.dead_letters(), AtLimit::DropOldest),
        ] {
            self.change_spools(step, |spools| {
                spools.set_limit(spool.partition(), limit, at_limit)
            });
        }
        let version = if self.level >= FeatureLevel::RELEASE_0_7 {
            integration.version_at(step.position)
        } else {
            step.position
        };
        self.plan_retained_send(&integration);
        self.integrations.set(Arc::new(Integration {
            version,
            ..integration
        }));
        step.effects.push(Effect::IntegrationChanged(spool));
    }

    fn delete_integration(&mut self, step: &mut CommandContext<'_>, spool: SpoolId) {
        self.discard_backlog(step, spool);
        self.spools.remove(spool.dead_letters().partition());
        self.integrations.remove(spool);
        self.streams.set_replay(spool, None);
        self.retained_sends.remove(&spool);
        step.effects.push(Effect::IntegrationChanged(spool));
    }

    fn skip_messages(
        &mut self,
        step: &mut CommandContext<'_>,
        integration: Integration,
        offsets: &[Range<u64>],
        records: &Block,
    ) -> Result<(), Conflict> {
        let spool = integration.spool;
        let first = offsets.first().map_or(0, |range| range.start);
        let from = self
            .partitions_of(spool)
            .find(|id| id.has_offset(first))
            .ok_or(Conflict::Stale)?;
        self.move_records(step, (from, spool.dead_letters()), offsets, records)?;
        let count = u64::from(records.records);
        self.integrations
            .update_status(spool, |status| status.dead_lettered += count);
        // A new version ends the forwarder's backoff.
        self.store_integration(step, integration);
        Ok(())
    }

    fn move_records(
        &mut self,
        step: &mut CommandContext<'_>,
        (from, to): (PartitionId, SpoolId),
        offsets: &[Range<u64>],
        records: &Block,
    ) -> Result<(), Conflict> {
        let count = u64::from(records.records);
        // Only a data group knows what is pending in it, so a message that it has just delivered becomes a dead letter as well.
        if self.data_groups.partition(from).is_none()
            && self
                .spools
                .partition(from)
                .ok_or(Conflict::NotFound)?
                .pending_in(offsets)
                != count
        {
            return Err(Conflict::Stale);
        }
        self.complete_forwarded(step, from, offsets, count, 0);
        let block = Block {
            time: self.clock.time,
            ..records.clone()
        };
        self.append_to_spool(step, to, &block);
        Ok(())
    }

    fn integration(&self, id: &ResourceId) -> Result<Integration, Conflict> {
        let present = self.integrations.get(id).ok_or(Conflict::NotFound)?;
        Ok(Integration::clone(present))
    }

    fn editable_integration(&self, id: &ResourceId) -> Result<Integration, Conflict> {
        let present = self.integration(id)?;
        present
            .stream
            .is_none()
            .then_some(present)
            .ok_or(Conflict::NotFound)
    }

    /// Whether a registry or broker can get an integration or a stream.
    pub(super) fn check_space(&self, space: &SpaceId) -> Result<(), Conflict> {
        let (SpaceId::Registry(id) | SpaceId::Broker(id)) = space;
        let parent = self
            .catalog
            .get(id)
            .filter(|parent| parent.space() == Some(*space));
        if parent.ok_or(Conflict::NoParent)?.status == Status::Deleting {
            return Err(Conflict::Deleting);
        }
        Ok(())
    }

    fn check_new_integration(&self, space: &SpaceId) -> Result<(), Conflict> {
        self.check_space(space)?;
        let own = self.integrations.of_space(space).iter();
        if own.filter(|one| one.stream.is_none()).count() >= SPACE_INTEGRATIONS {
            return Err(Conflict::TooMany);
        }
        Ok(())
    }

    fn check_integration_name(
        &self,
        id: ResourceId,
        space: &SpaceId,
        name: &str,
    ) -> Result<(), Conflict> {
        match self.integrations.named(space, name) {
            Some(other) if other.id != id => Err(Conflict::NameTaken { by: other.id }),
            _ => Ok(()),
        }
    }
}
