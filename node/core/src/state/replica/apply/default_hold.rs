//! From feature level 11 on, what an operator has created holds publishers by default, instead of dropping messages.
//!
//! A backlog that is already full keeps dropping, so that the upgrade stops no publisher.

use std::sync::Arc;

use crate::state::{
    config_file::ObjectKey,
    integrations::{Integration, IntegrationSettings, StreamConnection},
    replica::{Replica, apply::CommandContext},
    spools::AtLimit,
};

impl Replica {
    /// Whether the backlog or the dead letters of an integration, or of any export of a stream connection, are nearly full.
    pub fn has_full_backlog(&self, object: &ObjectKey) -> bool {
        self.integrations_of(object).iter().any(|one| {
            self.is_nearly_full(one.spool) || self.is_nearly_full(one.spool.dead_letters())
        })
    }

    /// Runs when the level is raised. The stored settings do not say whether dropping was chosen, but an own limit suggests it.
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
    }
}
