//! What must hold between the groups of one fleet: nothing twice, and no alias a prefix of another.
//!
//! Its memory is all that an import keeps of a whole fleet: IDs, names, fingerprints and aliases with the line of the
//! file, about 250 bytes a device with a certificate and an alias.

use std::{
    collections::{BTreeMap, HashMap, hash_map},
    ops::Bound::{Included, Unbounded},
    sync::Arc,
};

use mainstay_core::{
    ids::ResourceId,
    limits::{MAX_CERTIFICATES, MAX_PASSWORDS},
};
use mainstay_proto::mainstay::v1::import_item::Item;

use super::source::{Group, ItemKind, Position, Problem};

/// A place, shorter than a [`Position`].
#[derive(Clone, Debug)]
struct Place {
    file: Arc<str>,
    line: u32,
}

impl From<&Position> for Place {
    fn from(at: &Position) -> Self {
        Self {
            file: Arc::clone(&at.file),
            line: at.line,
        }
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

/// Where a name must be unique.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Scope {
    Registries(String),
    Brokers(String),
    Devices(ResourceId),
}

/// What has been seen.
#[derive(Debug, Default)]
pub(super) struct Check {
    ids: HashMap<ResourceId, Place>,
    names: HashMap<(Scope, String), Place>,
    fingerprints: HashMap<[u8; 32], (ResourceId, Place)>,
    /// Of the registry whose devices come now.
    aliases: BTreeMap<String, (ResourceId, Place)>,
    registry: Option<ResourceId>,
}

impl Check {
    pub(super) fn has(&self, id: ResourceId) -> bool {
        self.ids.contains_key(&id)
    }

    /// Looks at a group and keeps what later ones must not repeat.
    pub(super) fn group(&mut self, group: &Group) -> Vec<Problem> {
        let mut problems = Vec::new();
        let Some(first) = group.entries.first() else {
            return problems;
        };
        let id = group.id;
        let registry = group.registry.as_ref().map(|parent| parent.id);
        if registry != self.registry {
            self.aliases.clear();
            self.registry = registry;
        }
        if let Some(before) = self.ids.insert(id, Place::from(&first.at)) {
            let why = format!("duplicate ID {id}, first used at {before}");
            problems.push(Problem::new(first.at.clone(), why));
        }
        problems.extend(self.name(&first.item, &first.at, registry));
        if let Item::Device(device) = &first.item {
            for alias in device.topic_aliases.keys() {
                problems.extend(self.alias(id, alias, &first.at));
            }
        }
        let (mut passwords, mut certificates) = (0, 0);
        for entry in &group.entries {
            passwords += usize::from(entry.kind == ItemKind::Password);
            if let Some(fingerprint) = entry.fingerprint {
                certificates += 1;
                problems.extend(self.certificate(id, fingerprint, &entry.at));
            }
        }
        for (count, max, what) in [
            (passwords, MAX_PASSWORDS, "passwords"),
            (certificates, MAX_CERTIFICATES, "certificates"),
        ] {
            if count > max {
                let why = format!("{id} has {count} {what}; it can have {max}");
                problems.push(Problem::new(first.at.clone(), why));
            }
        }
        problems
    }

    fn name(
        &mut self,
        item: &Item,
        at: &Position,
        registry: Option<ResourceId>,
    ) -> Option<Problem> {
        let (scope, name, place) = match item {
            Item::Registry(r) => (Scope::Registries(r.folder_id.clone()), &r.name, "folder"),
            Item::Broker(b) => (Scope::Brokers(b.folder_id.clone()), &b.name, "folder"),
            Item::Device(d) => (Scope::Devices(registry?), &d.name, "registry"),
            _ => return None,
        };
        if name.is_empty() {
            return None;
        }
        let before = self.names.insert((scope, name.clone()), Place::from(at))?;
        let why = format!("duplicate name {name:?} in its {place}, first used at {before}");
        Some(Problem::new(at.clone(), why))
    }

    fn alias(&mut self, device: ResourceId, alias: &str, at: &Position) -> Option<Problem> {
        let before = self
            .aliases
            .range::<str, _>((Unbounded, Included(alias)))
            .next_back();
        let before = before.filter(|(other, _)| alias.starts_with(other.as_str()));
        let after = self
            .aliases
            .range::<str, _>((Included(alias), Unbounded))
            .next();
        let after = after.filter(|(other, _)| other.starts_with(alias));
        let problem = before.or(after).map(|(other, (owner, place))| {
            let path = format!("{}.topic_aliases[{alias:?}]", at.path);
            let at = Position { path, ..at.clone() };
            let why = format!(
                "the alias {alias:?} and {other:?} of device {owner} ({place}) overlap; no alias of a registry may be a prefix of another"
            );
            Problem::new(at, why)
        });
        let entry = self.aliases.entry(alias.to_owned());
        entry.or_insert_with(|| (device, Place::from(at)));
        problem
    }

    fn certificate(
        &mut self,
        owner: ResourceId,
        fingerprint: [u8; 32],
        at: &Position,
    ) -> Option<Problem> {
        match self.fingerprints.entry(fingerprint) {
            hash_map::Entry::Occupied(before) => {
                let (other, place) = before.get();
                let why = format!("the certificate belongs to {other} already, at {place}");
                Some(Problem::new(at.clone(), why))
            }
            hash_map::Entry::Vacant(free) => {
                free.insert((owner, Place::from(at)));
                None
            }
        }
    }
}
