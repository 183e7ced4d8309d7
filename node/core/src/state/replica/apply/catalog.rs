//! Changes of the catalog, of tokens and of operations.
//!
//! A change with the idempotency key of a kept operation changes nothing: the client asks again, and has its
//! answer in that operation.

use std::sync::Arc;

use siphasher::sip::SipHasher13;

use crate::{
    ids::{Actor, Incarnation, LogPosition, NodeSlot, ResourceId},
    limits::{EXPIRY_BATCH, SWEEP_BATCH},
    state::{
        catalog::{
            CertificateText, Change, Conflict, Creation, Edit, Resource, ResourceParent,
            RevokedAccess, Status,
        },
        config_file::ObjectKey,
        replica::{
            Effect, FeatureLevel, Outcome, Refusal, Replica,
            apply::{CommandContext, group_lifetime::EndCause},
        },
    },
    time::WallTime,
};

/// What shards have to know of a change of the catalog.
enum ChangeEffect {
    Nothing,
    /// It changed something that shards do not use.
    Unused,
    Catalog(Option<RevokedAccess>),
}

impl Replica {
    /// Applies a change to a copy of the state, to learn its outcome before it is proposed. The versions that it sets are not
    /// those of the log.
    pub fn try_change(&mut self, change: &Change) -> Outcome {
        self.try_command(|state, step| state.change(step, change))
    }

    /// Makes the edit of a role, issuer, route or stream connection stale if the object changes after this state. Such an edit
    /// has all settings, including those that it only read, and would otherwise undo the other change.
    pub fn if_unchanged(&self, edit: Edit) -> Edit {
        let objects = ObjectKey::of_edit(&edit, &self.catalog, &self.integrations);
        let is_replaced = matches!(
            objects[..],
            [ObjectKey::Role(..)
                | ObjectKey::Issuer(..)
                | ObjectKey::Route(_)
                | ObjectKey::Connection(..)]
        );
        if !is_replaced || self.level < FeatureLevel::RELEASE_0_7 {
            return edit;
        }
        let digest = self.digest_of_objects(&edit);
        match edit {
            Edit::Access(edit) => Edit::AccessIfUnchanged(edit, digest),
            Edit::Integration(edit) => Edit::IntegrationIfUnchanged(edit, digest),
            other => other,
        }
    }

    /// Log entries contain the result, so it must be the same in every release.
    fn digest_of_objects(&self, edit: &Edit) -> u64 {
        let objects = ObjectKey::of_edit(edit, &self.catalog, &self.integrations);
        let values = Vec::from_iter(objects.iter().map(|object| self.object_values(object)));
        SipHasher13::new().hash(&postcard::to_vec(&values).unwrap_or_default())
    }

    pub(super) fn try_command(
        &mut self,
        apply: impl FnOnce(&mut Self, &mut CommandContext<'_>) -> Outcome,
    ) -> Outcome {
        let position = LogPosition::new(self.applied, usize::MAX);
        let mut step = CommandContext {
            position,
            incarnation: Incarnation(position),
            slot: NodeSlot(0),
            effects: &mut Vec::new(),
            will_copy_bytes: &mut 0,
        };
        apply(self, &mut step)
    }

    pub(super) fn change(&mut self, step: &mut CommandContext<'_>, change: &Change) -> Outcome {
        let key = change.operation.as_ref().and_then(|op| op.key.as_ref());
        if key.is_some_and(|key| self.operations.with_key(key).is_some()) {
            return Outcome::Unchanged;
        }
        if let Edit::AccessIfUnchanged(_, read) | Edit::IntegrationIfUnchanged(_, read) =
            change.edit
            && read != self.digest_of_objects(&change.edit)
        {
            return Outcome::Refused(Refusal::Conflict(Conflict::Stale));
        }
        let (first_effect, reserved) = (step.effects.len(), self.catalog.reservations().clone());
        let did = match self.edit(step, change) {
            Ok(did) => did,
            Err(conflict) => return Outcome::Refused(Refusal::Conflict(conflict)),
        };
        if let Some(operation) = &change.operation {
            let time = self.time();
            self.operations.keep((**operation).clone(), time);
        }
        match did {
            ChangeEffect::Nothing if change.operation.is_none() => return Outcome::Unchanged,
            ChangeEffect::Nothing | ChangeEffect::Unused => {}
            ChangeEffect::Catalog(revoked) => step.effects.push(Effect::Catalog { revoked }),
        }
        self.review_members(step, first_effect, &reserved);
        self.hold_newly_reserved(step, &reserved);
        Outcome::Done(step.position)
    }

    fn edit(
        &mut self,
        step: &mut CommandContext<'_>,
        change: &Change,
    ) -> Result<ChangeEffect, Conflict> {
        let version = step.position;
        let changed = |is: bool, did| if is { did } else { ChangeEffect::Nothing };
        let plain = ChangeEffect::Catalog(None);
        Ok(match &change.edit {
            Edit::Create(resource) => changed(self.create(step, change.at, resource)?, plain),
            Edit::CreateWithTexts { resource, texts } => {
                let is_new = self.create(step, change.at, resource)?;
                for text in texts.iter().filter(|_| is_new) {
                    self.catalog.set_certificate_text(text.clone());
                }
                changed(is_new, plain)
            }
            Edit::Update {
                id,
                expected,
                settings,
            } => {
                let settings = (**settings).clone();
                self.catalog.update(*id, *expected, settings, version)?;
                self.update_partitions_of(id, step.effects);
                plain
            }
            Edit::SetDisabled { registry, disabled } => {
                match self.catalog.set_disabled(*registry, *disabled, version)? {
                    Some(revoked) => ChangeEffect::Catalog(revoked),
                    None => ChangeEffect::Nothing,
                }
            }
            Edit::Delete { id } => {
                let revoked = self.catalog.delete(*id, version)?;
                match &revoked {
                    RevokedAccess::Space(space) => {
                        self.delete_integrations_of(step, space);
                        self.delete_streams_of(step, space);
                        self.delete_kept_groups_of(step, space);
                    }
                    RevokedAccess::Principal(principal) => {
                        self.record_deletion(step, *principal, change.at);
                    }
                    _ => {}
                }
                ChangeEffect::Catalog(Some(revoked))
            }
            Edit::Integration(edit) | Edit::IntegrationIfUnchanged(edit, _) => changed(
                self.edit_integration(step, change.at, edit)?,
                ChangeEffect::Unused,
            ),
            Edit::Stream(edit) => {
                self.edit_stream(step, change.at, edit)?;
                ChangeEffect::Unused
            }
            Edit::Access(edit) | Edit::AccessIfUnchanged(edit, _) => {
                changed(self.edit_access(step, change.at, edit)?, plain)
            }
            Edit::ReportFile(_) if self.level >= FeatureLevel::RELEASE_0_5 => {
                return Err(Conflict::Stale);
            }
            Edit::ReportFile(report) => {
                let is_member = |name: &str| self.nodes().any(|node| **node.name == *name);
                self.file_versions = Arc::new(self.file_versions.after(report, is_member)?);
                ChangeEffect::Unused
            }
            Edit::Purge { id } => changed(self.purge(step, *id), plain),
            Edit::AddPassword { owner, password } => {
                changed(self.catalog.add_password(*owner, password.clone())?, plain)
            }
            Edit::RemovePassword { owner, password } => {
                ChangeEffect::Catalog(Some(self.catalog.remove_password(*owner, *password)?))
            }
            Edit::AddCertificate { owner, certificate } => {
                self.catalog.add_certificate(*owner, certificate.clone())?;
                plain
            }
            Edit::AddCertificateWithText {
                owner,
                certificate,
                text,
            } => {
                self.catalog.add_certificate(*owner, certificate.clone())?;
                self.catalog.set_certificate_text(CertificateText {
                    fingerprint: certificate.fingerprint,
                    text: Arc::clone(text),
                });
                plain
            }
            Edit::RemoveCertificate { owner, fingerprint } => {
                ChangeEffect::Catalog(Some(self.catalog.remove_certificate(*owner, *fingerprint)?))
            }
            Edit::AddExport { registry, export } => {
                self.catalog.add_export(*registry, export.clone())?;
                self.sync_export(step, change.at, *registry);
                ChangeEffect::Unused
            }
            Edit::RemoveExport { registry, export } => {
                self.catalog.remove_export(*registry, *export)?;
                self.sync_export(step, change.at, *registry);
                ChangeEffect::Unused
            }
            Edit::AddToken(token) => {
                let time = self.time();
                let added = self.tokens.add((**token).clone(), change.at, time)?;
                changed(added, ChangeEffect::Unused)
            }
            Edit::RemoveToken { token } => {
                self.tokens.remove(*token)?;
                ChangeEffect::Unused
            }
            Edit::AddServiceAccount(account) => changed(
                self.tokens.add_account((**account).clone())?,
                ChangeEffect::Unused,
            ),
            Edit::RemoveServiceAccount { account } => {
                self.tokens.remove_account(*account)?;
                ChangeEffect::Unused
            }
        })
    }

    /// Creates a resource; whether it is new.
    fn create(
        &mut self,
        step: &mut CommandContext<'_>,
        at: WallTime,
        resource: &Resource,
    ) -> Result<bool, Conflict> {
        let mut resource = resource.clone();
        resource.version = step.position;
        let (id, has_export) = (resource.id, !resource.exports.is_empty());
        let is_new = self.catalog.create(resource)? == Creation::Created;
        if is_new && self.level >= FeatureLevel::SPACES {
            self.catalog.set_made(id, at);
            self.operations.detach(id);
        }
        if is_new && has_export {
            self.sync_export(step, at, id);
        }
        Ok(is_new)
    }

    /// Removes some of what a deleted resource has. Returns whether there was anything to remove.
    fn purge(&mut self, step: &mut CommandContext<'_>, id: ResourceId) -> bool {
        let Some(resource) = self.catalog.get(&id) else {
            return false;
        };
        if resource.status != Status::Deleting {
            return false;
        }
        let principal = resource.principal();
        let of = resource.space().is_none().then_some(principal);
        let sessions = self
            .persistent_sessions
            .sessions_of(principal.space, of, EXPIRY_BATCH);
        if !sessions.is_empty() {
            for number in sessions {
                self.end_session(step, number, self.clock.time, EndCause::Deletion);
            }
            return true;
        }
        let values = match principal.actor {
            Actor::Registry | Actor::Broker => {
                self.retained.clear(principal.space, "", SWEEP_BATCH)
            }
            Actor::Device(_) => {
                self.retained
                    .clear(principal.space, &format!("$devices/{id}/"), SWEEP_BATCH)
            }
            Actor::User(_) => 0,
        };
        if values < SWEEP_BATCH {
            let max = SWEEP_BATCH - values;
            let devices = self.catalog.list(&ResourceParent::Device(id), None);
            let users = self
                .catalog
                .list(&ResourceParent::User(principal.space), None);
            let children = devices.chain(users.take_while(|_| of.is_none())).take(max);
            let candidates: Vec<_> = children.map(|child| child.id).collect();
            self.catalog.purge(id, max);
            for candidate in candidates.into_iter().chain([id]) {
                if self.catalog.get(&candidate).is_none() {
                    self.presence.remove(&candidate);
                    self.last_grants.remove(&candidate);
                    self.delete_positions_of(&principal.space, candidate);
                }
            }
        }
        true
    }
}
