//! Records which devices files have listed, and disables those that a file prunes. A device is never deleted by a file, since
//! its ID and credentials may be in firmware.

use crate::{
    ids::ResourceId,
    state::{
        catalog::{
            AccessEdit, Change, Conflict, Edit, IdentitySettings, IdentityUpdate, ResourceParent,
        },
        config_file::{FileDevice, ObjectKey},
        replica::{FeatureLevel, Outcome, Refusal, Replica, apply::CommandContext},
    },
    time::WallTime,
};

impl Replica {
    /// After a file has written an object, which need not be a device.
    pub(in crate::state::replica::apply) fn record_listed_device(&mut self, object: &ObjectKey) {
        if let Some((registry, id)) = self.file_device(object) {
            self.managed.set_device(registry, id, FileDevice::Listed);
        }
    }

    /// `Unchanged` on success, as for a user that is spared: the object is not deleted.
    pub(in crate::state::replica::apply) fn prune_device(
        &mut self,
        step: &mut CommandContext<'_>,
        at: WallTime,
        object: &ObjectKey,
    ) -> Outcome {
        let Some((registry, id)) = self.file_device(object) else {
            return Outcome::Refused(Refusal::Conflict(Conflict::NotFound));
        };
        let stored = self.login_settings(&id);
        if stored.is_disabled {
            // An operator has disabled it, so listing it again must not enable it.
            if self.managed.device(&registry, &id) == Some(FileDevice::Listed) {
                self.managed.forget_device(&registry, &id);
            }
            return Outcome::Unchanged;
        }
        let update = IdentityUpdate {
            id,
            settings: IdentitySettings {
                is_disabled: true,
                ..stored
            },
            description: None,
            passwords: None,
        };
        let edit = Edit::Access(Box::new(AccessEdit::UpdateIdentity {
            update,
            expected: None,
        }));
        match self.change(
            step,
            &Change {
                at,
                edit,
                operation: None,
            },
        ) {
            refused @ Outcome::Refused(_) => refused,
            Outcome::Done(_) | Outcome::Unchanged => {
                self.managed.set_device(registry, id, FileDevice::Pruned);
                Outcome::Unchanged
            }
        }
    }

    /// The registry and ID of the device that an edit by hand takes from the files: by deleting it, or by enabling or
    /// disabling it after it was pruned.
    pub(super) fn device_released_by(&self, edit: &Edit) -> Option<(ResourceId, ResourceId)> {
        let (id, update) = match edit {
            Edit::Delete { id } => (*id, None),
            Edit::Access(edit) if let AccessEdit::UpdateIdentity { update, .. } = &**edit => {
                (update.id, Some(update))
            }
            _ => return None,
        };
        let ResourceParent::Device(registry) = self.catalog.get(&id)?.parent else {
            return None;
        };
        let state = self.managed.device(&registry, &id)?;
        // A pruned device is disabled already, so `device disable` shows only as an update that changes nothing.
        let is_released = update.is_none_or(|update| {
            state == FileDevice::Pruned
                && (!update.settings.is_disabled || update.settings == self.login_settings(&id))
        });
        is_released.then_some((registry, id))
    }

    fn file_device(&self, object: &ObjectKey) -> Option<(ResourceId, ResourceId)> {
        match object {
            ObjectKey::Resource(ResourceParent::Device(registry), _)
                if self.level >= FeatureLevel::RELEASE_0_7 =>
            {
                Some((*registry, object.resource(&self.catalog)?.id))
            }
            _ => None,
        }
    }

    fn login_settings(&self, id: &ResourceId) -> IdentitySettings {
        let identity = self.catalog.identity(id);
        identity.map(|one| one.settings.clone()).unwrap_or_default()
    }
}
