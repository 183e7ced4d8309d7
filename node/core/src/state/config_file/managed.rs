//! The objects of the watched file, how edits by hand have changed them, and what any file has had to defer.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{
    ids::{LogPosition, ResourceId, SpaceId},
    state::{
        config_file::{ObjectKey, ObjectValues, OmittedKeys},
        spools::{AtLimit, SpoolId},
    },
};

/// A clone is O(1).
#[derive(Clone, Debug, Default)]
pub struct ManagedObjects {
    pub listed: OrdMap<ObjectKey, OmittedKeys>,
    /// The registries and brokers with `prune = true`.
    pub pruned: OrdSet<SpaceId>,
    pub edited: OrdMap<ObjectKey, Arc<HandEdit>>,
    pub deferred: OrdMap<ObjectKey, Deferral>,
    /// By registry, the devices that any file has listed. Needs feature level 11.
    devices: OrdMap<ResourceId, OrdMap<ResourceId, FileDevice>>,
}

/// A device that belongs to a file, so that pruning may disable it. New variants go to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileDevice {
    Listed,
    /// Pruning has disabled it, and a file that lists it again enables it.
    Pruned,
}

/// An object that differs from the watched file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandEdit {
    /// Of the last edit. A version that is older leaves the object as it is.
    pub at: LogPosition,
    /// What the file asks for; `None` if it prunes the object.
    pub wanted: Option<ObjectValues>,
}

/// A change of a file that would have discarded messages. New variants go to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deferral {
    /// A pruned user, which is disabled meanwhile.
    User { id: ResourceId, was_disabled: bool },
    /// A pruned integration. It takes new messages until it has completed `caught_up_at` in all.
    Integration { id: ResourceId, caught_up_at: u64 },
    /// A pruned role that is in use.
    Role,
    /// A backlog limit of an integration or stream connection that its messages exceed.
    Limit {
        backlog_bytes: Option<u64>,
        at_limit: AtLimit,
    },
    /// The end of `mainstay-full-queue=hold` in a space with full queues. `has_label`: the file sets it to `drop`.
    Hold { has_label: bool },
    /// A pruned stream, which keeps recording.
    Stream { spool: SpoolId },
    /// The lower limits of a stream that its messages exceed; at least one.
    Retention {
        max_age_secs: Option<u32>,
        max_bytes: Option<u64>,
    },
}

/// A record of a snapshot. New kinds go to the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Record {
    Listed(ObjectKey, OmittedKeys),
    Pruned(SpaceId),
    Edited(ObjectKey, Arc<HandEdit>),
    Deferred(ObjectKey, Deferral),
    Device {
        registry: ResourceId,
        id: ResourceId,
        state: FileDevice,
    },
}

impl ManagedObjects {
    pub fn device(&self, registry: &ResourceId, id: &ResourceId) -> Option<FileDevice> {
        self.devices.get(registry)?.get(id).copied()
    }

    pub(crate) fn set_device(&mut self, registry: ResourceId, id: ResourceId, state: FileDevice) {
        self.devices.entry(registry).or_default().insert(id, state);
    }

    pub(crate) fn forget_device(&mut self, registry: &ResourceId, id: &ResourceId) {
        if let Some(devices) = self.devices.get_mut(registry) {
            devices.remove(id);
        }
    }

    pub(crate) fn forget_registry(&mut self, registry: &ResourceId) {
        self.devices.remove(registry);
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        let listed = self.listed.iter();
        let listed = listed.map(|(key, omitted)| Record::Listed(key.clone(), *omitted));
        let edited = self.edited.iter();
        let edited = edited.map(|(key, edit)| Record::Edited(key.clone(), Arc::clone(edit)));
        let deferred = self.deferred.iter();
        let deferred = deferred.map(|(key, deferral)| Record::Deferred(key.clone(), *deferral));
        let devices = self.devices.iter().flat_map(|(&registry, devices)| {
            devices.iter().map(move |(&id, &state)| Record::Device {
                registry,
                id,
                state,
            })
        });
        listed
            .chain(self.pruned.iter().copied().map(Record::Pruned))
            .chain(edited)
            .chain(deferred)
            .chain(devices)
    }

    pub(crate) fn restore(&mut self, record: Record) {
        match record {
            Record::Listed(key, omitted) => _ = self.listed.insert(key, omitted),
            Record::Pruned(space) => _ = self.pruned.insert(space),
            Record::Edited(key, edit) => _ = self.edited.insert(key, edit),
            Record::Deferred(key, deferral) => _ = self.deferred.insert(key, deferral),
            Record::Device {
                registry,
                id,
                state,
            } => self.set_device(registry, id, state),
        }
    }
}
