//! Plans the deletion of what a registry or broker with `prune = true` does not list.

use std::collections::BTreeSet;

use mainstay_core::state::{
    catalog::{AccessEdit, Edit, ResourceParent},
    integrations::IntegrationEdit,
};
use mainstay_proto::mainstay::v1::applied_change::Action;
use tonic::Status;

use super::{
    access::{is_built_in, route_name},
    file::is_listed,
    planner::{Planner, Space},
};
use crate::context::{consequences, to_proto::quoted};

impl Planner<'_> {
    /// Those that an issuer created are not the file's.
    pub(super) async fn prune_users(&mut self, space: Space<'_>) -> Result<(), Status> {
        let listed = BTreeSet::from_iter(space.tables.user.iter().map(|user| user.name.as_str()));
        let catalog = self.before.catalog().clone();
        self.place = space.place;
        for user in Vec::from_iter(catalog.list(&ResourceParent::User(space.id), None)) {
            tokio::task::coop::consume_budget().await;
            let own = catalog
                .identity(&user.id)
                .filter(|one| one.created_by.is_none());
            let name = own.map(|one| &*one.settings.login);
            let Some(name) = name.filter(|name| !listed.contains(name)) else {
                continue;
            };
            if let Some(discarded) = consequences::discarded_with(&self.trial, user) {
                self.warn("user", name, &discarded);
            }
            self.begin(Action::Deleted, "user", name, Some(user.id));
            self.edit(Edit::Delete { id: user.id })?;
        }
        Ok(())
    }

    pub(super) fn prune_roles(&mut self, space: Space<'_>) -> Result<(), Status> {
        let catalog = self.trial.catalog().clone();
        for name in catalog.roles(&space.id).map(|role| &role.name) {
            let is_listed = space.tables.role.iter().any(|role| *role.name == **name);
            if is_listed || is_built_in(space.id, name) {
                continue;
            }
            self.begin(Action::Deleted, "role", name, None);
            let edit = AccessEdit::DeleteRole {
                space: space.id,
                name: name.clone(),
            };
            if let Err(in_use) = self.edit_access(edit) {
                self.plan.steps.pop();
                let cause = in_use.message().trim_start_matches("name: ");
                self.warn("role", name, &format!("not deleted: {cause}"));
            }
        }
        Ok(())
    }

    pub(super) fn prune_issuers(&mut self, space: Space<'_>) -> Result<(), Status> {
        let catalog = self.trial.catalog().clone();
        for issuer in catalog.issuers(&space.id) {
            if !is_listed(&space.tables.issuer, &issuer.name) {
                self.begin(Action::Deleted, "issuer", &issuer.name, Some(issuer.id));
                self.edit_access(AccessEdit::DeleteIssuer {
                    space: space.id,
                    id: issuer.id,
                })?;
            }
        }
        Ok(())
    }

    pub(super) fn prune_routes(&mut self, space: Space<'_>) -> Result<(), Status> {
        let catalog = self.trial.catalog().clone();
        for (key, route) in catalog.routes() {
            if route.space == space.id && !self.routes.contains(key) {
                self.begin(Action::Deleted, "route", route_name(key), None);
                self.edit_access(AccessEdit::DeleteRoute { key: key.clone() })?;
            }
        }
        Ok(())
    }

    /// That of an export belongs to the export.
    pub(super) fn prune_integrations(&mut self, space: Space<'_>) -> Result<(), Status> {
        let state = self.trial.clone();
        for integration in state.integrations().of_space(&space.id) {
            let (id, name, spool) = (
                integration.id,
                &integration.settings.name,
                integration.spool,
            );
            if integration.stream.is_some() || is_listed(&space.tables.integration, name) {
                continue;
            }
            // Planning takes time, in which messages may have arrived.
            let newest = self.context.cluster().newest();
            let [backlog, dead] =
                [spool, spool.dead_letters()].map(|spool| consequences::pending(&newest, spool));
            if backlog + dead > 0 {
                let cause = format!(
                    "not deleted, since it has undelivered messages (backlog: {backlog}, dead letters: {dead}); \
                     `mainstay integration delete` discards them"
                );
                self.warn("integration", name, &cause);
                continue;
            }
            self.begin(Action::Deleted, "integration", name, Some(id));
            self.edit_integration(IntegrationEdit::Delete { id })?;
        }
        Ok(())
    }

    pub(super) fn warn(&mut self, kind: &str, name: &str, text: &str) {
        let name = quoted(&format!("{}/{name}", self.space_name));
        self.plan.warnings.push(format!("{kind} {name}: {text}"));
    }
}
