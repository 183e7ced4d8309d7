//! Plans the deletion of what a registry or broker with `prune = true` does not list. The replicated state decides what it spares.

use std::{collections::BTreeSet, sync::Arc};

use mainstay_core::{
    ids::ResourceId,
    state::{
        catalog::{AccessEdit, Edit, IdentityUpdate, ResourceParent},
        config_file::{FileDevice, ObjectChange, ObjectKey},
        integrations::IntegrationEdit,
        replica::{FeatureLevel, Outcome},
        streams::StreamEdit,
    },
};
use mainstay_proto::mainstay::v1::applied_change::Action;
use tonic::Status;

use super::{
    access::is_built_in,
    file::is_listed,
    plan,
    planner::{Planner, Space},
};
use crate::context::to_proto::quoted;

impl Planner<'_> {
    /// Those that an issuer created are not the file's.
    pub(super) async fn prune_users(&mut self, space: Space<'_>) -> Result<(), Status> {
        let listed = BTreeSet::from_iter(space.tables.user.iter().map(|user| user.name.as_str()));
        let catalog = self.before.catalog().clone();
        let issuers = self.creating_issuers(space);
        self.place = space.place;
        for user in Vec::from_iter(catalog.list(&ResourceParent::User(space.id), None)) {
            tokio::task::coop::consume_budget().await;
            let (id, own) = (user.id, catalog.identity(&user.id));
            let Some(own) = own
                .filter(|one| one.created_by.is_none() && !listed.contains(&*one.settings.login))
            else {
                continue;
            };
            let object = ObjectKey::User(space.id, Arc::clone(&own.settings.login));
            if self.keep_as_disabled((&object, user), &own.settings, &issuers)? {
                continue;
            }
            self.prune(object, Some(id), Edit::Delete { id })?;
            let spared = self.trial.catalog().identity(&id).cloned();
            if let Some(spared) = spared.filter(|spared| spared.settings != own.settings) {
                let update = IdentityUpdate {
                    id,
                    settings: spared.settings.clone(),
                    description: None,
                    passwords: None,
                };
                let expected = Some(user.version);
                self.amend(|step| {
                    step.edits
                        .push(access(AccessEdit::UpdateIdentity { update, expected }));
                    step.keys.push("disabled".to_owned());
                });
            }
        }
        Ok(())
    }

    /// Disables the devices that a file has listed and that this one does not.
    pub(super) async fn prune_devices(&mut self, space: Space<'_>) -> Result<(), Status> {
        let (before, parent) = (
            Arc::clone(&self.before),
            ResourceParent::Device(space.id.id()),
        );
        if before.level() < FeatureLevel::RELEASE_0_7 {
            return Ok(());
        }
        self.place = space.place;
        for device in Vec::from_iter(before.catalog().list(&parent, None)) {
            tokio::task::coop::consume_budget().await;
            if self.resources.contains(&device.id) {
                continue;
            }
            let (id, object) = (
                device.id,
                ObjectKey::of_resource(&parent, device.name(), device.id),
            );
            let was_listed = match before.managed().device(&space.id.id(), &id) {
                Some(state) => state == FileDevice::Listed,
                // The watched file may have listed it below feature level 11.
                None => before.managed().listed.contains_key(&object),
            };
            if was_listed && object.resource(self.trial.catalog()).is_some() {
                let was_enabled =
                    (before.catalog().identity(&id)).is_none_or(|one| !one.settings.is_disabled);
                self.prune(object, Some(id), None)?;
                self.amend(|step| step.keys.extend(was_enabled.then(|| "disabled".to_owned())));
            }
        }
        Ok(())
    }

    pub(super) fn prune_roles(&mut self, space: Space<'_>) -> Result<(), Status> {
        let catalog = self.trial.catalog().clone();
        for name in catalog.roles(&space.id).map(|role| &role.name) {
            let is_listed = space.tables.role.iter().any(|role| *role.name == **name);
            if !is_listed && !is_built_in(space.id, name) {
                let edit = AccessEdit::DeleteRole {
                    space: space.id,
                    name: name.clone(),
                };
                self.prune(ObjectKey::Role(space.id, name.clone()), None, access(edit))?;
            }
        }
        Ok(())
    }

    pub(super) fn prune_issuers(&mut self, space: Space<'_>) -> Result<(), Status> {
        let catalog = self.trial.catalog().clone();
        for issuer in catalog.issuers(&space.id) {
            if !is_listed(&space.tables.issuer, &issuer.name) {
                let (space, id) = (space.id, issuer.id);
                let object = ObjectKey::Issuer(space, issuer.name.clone());
                self.prune(
                    object,
                    Some(id),
                    access(AccessEdit::DeleteIssuer { space, id }),
                )?;
            }
        }
        Ok(())
    }

    pub(super) fn prune_routes(&mut self, space: Space<'_>) -> Result<(), Status> {
        let catalog = self.trial.catalog().clone();
        // The default route goes first, so that it does not take over the connections of the others meanwhile.
        for (key, route) in Vec::from_iter(catalog.routes()).into_iter().rev() {
            if route.space == space.id && !self.routes.contains(key) {
                let edit = AccessEdit::DeleteRoute { key: key.clone() };
                self.prune(ObjectKey::Route(key.clone()), None, access(edit))?;
            }
        }
        Ok(())
    }

    /// That of an export belongs to the export.
    pub(super) fn prune_integrations(&mut self, space: Space<'_>) -> Result<(), Status> {
        for integration in self.trial.integrations().of_space(&space.id).to_vec() {
            let (id, name) = (integration.id, &integration.settings.name);
            if integration.stream.is_none() && !is_listed(&space.tables.integration, name) {
                let edit = Edit::Integration(Box::new(IntegrationEdit::Delete { id }));
                self.prune(
                    ObjectKey::Integration(space.id, name.clone()),
                    Some(id),
                    edit,
                )?;
            }
        }
        Ok(())
    }

    pub(super) fn prune_streams(&mut self, space: Space<'_>) -> Result<(), Status> {
        for stream in self.trial.streams().clone().of_space(&space.id) {
            if !is_listed(&space.tables.stream, &stream.name) {
                let (space, name) = (space.id, Arc::clone(&stream.name));
                let object = ObjectKey::Stream(space, Arc::clone(&name));
                let edit = Edit::Stream(Box::new(StreamEdit::Delete { space, name }));
                self.prune(object, None, edit)?;
            }
        }
        Ok(())
    }

    pub(super) fn warn(&mut self, kind: &str, name: &str, text: &str) {
        let name = match &*self.space_name {
            "" => quoted(name),
            space => quoted(&format!("{space}/{name}")),
        };
        self.plan.warnings.push(format!("{kind} {name}: {text}"));
    }

    /// `deletion` is what a plan that is not guarded proposes, unless the object had messages when it was made.
    fn prune(
        &mut self,
        object: ObjectKey,
        id: Option<ResourceId>,
        deletion: impl Into<Option<Edit>>,
    ) -> Result<(), Status> {
        let deletion = deletion.into();
        let outcome = self
            .trial
            .try_file_change(self.now, &object, &ObjectChange::Prune);
        if let Outcome::Refused(refusal) = outcome {
            return Err(plan::refused(
                refusal,
                deletion.as_ref(),
                self.trial.catalog(),
            ));
        }
        let (name, is_guarded) = (object.name().to_owned(), self.plan.is_guarded);
        let step = self.begin(Action::Deleted, object, &name, id);
        (step.is_change, step.is_tracked) = (outcome != Outcome::Unchanged, is_guarded);
        step.edits.extend(deletion.filter(|_| step.is_change));
        Ok(())
    }
}

fn access(edit: AccessEdit) -> Edit {
    Edit::Access(Box::new(edit))
}
