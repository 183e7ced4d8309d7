//! From feature level 11 on, what an operator has created holds publishers by default, instead of dropping messages.
//!
//! A backlog that is already full keeps dropping, so that the upgrade stops no publisher. A group that loses its reservation holds
//! until it is empty, so that a mistyped rule drops nothing.

use std::{collections::BTreeSet, sync::Arc};

use crate::state::{
    catalog::Reservations,
    config_file::ObjectKey,
    integrations::{Integration, IntegrationSettings, StreamConnection},
    replica::{Effect, FeatureLevel, Replica, apply::CommandContext},
    spools::{AtLimit, SpoolId},
};

impl Replica {
    /// Whether the backlog or the dead letters of an integration, or of any export of a stream connection, are nearly full.
    pub fn has_full_backlog(&self, object: &ObjectKey) -> bool {
        self.integrations_of(object).iter().any(|one| {
            self.is_nearly_full(one.spool) || self.is_nearly_full(one.spool.dead_letters())
        })
    }

    /// Switches the stored objects when the level is raised. Their settings do not say whether dropping was chosen, but an own limit suggests it.
    pub(super) fn begin_holding(&mut self, step: &mut CommandContext<'_>) {
        let holding = |state: &Self, object, settings: &IntegrationSettings| {
            let is_default =
                settings.at_limit == AtLimit::DropOldest && settings.backlog_bytes.is_none();
            (is_default && !state.has_full_backlog(&object)).then(|| IntegrationSettings {
                at_limit: AtLimit::HoldPublishers,
                ..settings.clone()
            })
        };
        let before = self.integrations.clone();
        for (one, _) in before.iter().filter(|(one, _)| one.stream.is_none()) {
            let object = ObjectKey::Integration(one.space, Arc::clone(&one.settings.name));
            if let Some(settings) = holding(self, object, &one.settings) {
                let one = Integration::clone(one);
                self.store_integration(step, Integration { settings, ..one });
            }
        }
        for one in before.connections() {
            let object = ObjectKey::Connection(one.folder.clone(), Arc::clone(&one.database));
            if let Some(settings) = holding(self, object, &one.settings) {
                let one = StreamConnection::clone(one);
                self.integrations
                    .set_connection(Arc::new(StreamConnection { settings, ..one }));
            }
        }
        // Exports follow their connections, and those without one begin to collect.
        for registry in self.catalog.all_exporting() {
            self.sync_export(step, self.integrations.wall_clock(), registry);
        }
        for spool in Vec::from_iter(self.groups.iter().map(|(spool, _)| spool)) {
            self.review_holding(spool, step.effects);
        }
    }

    /// A group that an edit has reserved holds even if it is full, since its operator wants it to stop dropping.
    pub(super) fn hold_newly_reserved(
        &mut self,
        step: &mut CommandContext<'_>,
        before: &Reservations,
    ) {
        if self.level < FeatureLevel::RELEASE_0_7 {
            return;
        }
        let spaces = BTreeSet::from_iter(self.catalog.reservations().changed_spaces(before));
        let groups = spaces.iter().flat_map(|space| self.groups.of_space(space));
        let reserved = groups.filter(|(_, one)| {
            one.is_reserved(&self.catalog) && !before.contains(one.space, one.name.group())
        });
        for spool in Vec::from_iter(reserved.map(|(spool, _)| spool)) {
            self.groups.set_holding(spool, true);
            step.effects.push(Effect::GroupChanged(spool));
        }
    }

    /// Reviews the groups that a command has changed, by its effects from `first` on.
    pub(super) fn review_holding_groups(&mut self, first: usize, effects: &mut Vec<Effect>) {
        let is_unused = self.catalog.reservations().is_empty() && self.groups.holding().is_empty();
        if is_unused || self.level < FeatureLevel::RELEASE_0_7 {
            return;
        }
        for at in first..effects.len() {
            if let Effect::GroupChanged(spool) | Effect::SpoolChanged(spool) = effects[at] {
                self.review_holding(spool, effects);
            }
        }
    }

    fn review_holding(&mut self, spool: SpoolId, effects: &mut Vec<Effect>) {
        let Some(group) = self.groups.get(spool) else {
            return;
        };
        let is_reserved = group.is_reserved(&self.catalog);
        let is_due = match (self.groups.holding().contains(&spool), is_reserved) {
            (false, true) => !self.is_nearly_full(spool),
            (true, false) => self.backlog(spool).messages == 0,
            _ => false,
        };
        if is_due {
            self.groups.set_holding(spool, is_reserved);
            effects.push(Effect::GroupChanged(spool));
        }
    }
}
