//! What others read of the catalog: resources by ID, name and place, credentials, aliases.
//!
//! Called by logins, by the shards for each message, and by the API. Nothing here changes anything.

use std::sync::Arc;

use crate::{
    ids::{Actor, FolderId, Principal, ResourceId, SpaceId},
    state::catalog::{
        Alias, AliasedTopic, Catalog, Credential, FULL_QUEUE_LABEL, Fingerprint, GROUP_ORDER_LABEL,
        HOLD_PUBLISHERS, Password, Resource, ResourceParent, Status,
    },
    time::WallTime,
};

impl Catalog {
    pub fn get(&self, id: &ResourceId) -> Option<&Arc<Resource>> {
        self.resources.get(id)
    }

    /// Who logs in with this username, and by which passwords; nobody whose resource is being deleted.
    pub fn login(&self, username: &ResourceId) -> Option<(Principal, &[Password])> {
        let resource = self.resources.get(username)?;
        (!self.is_deleting(resource)).then(|| (resource.principal(), &*resource.passwords))
    }

    /// The name of a user, device, registry or broker for people, or else its ID.
    pub fn display_login<'a>(&'a self, id: &'a ResourceId) -> &'a str {
        let name = self
            .login_name(id)
            .or_else(|| Some(&*self.get(id)?.settings.name));
        name.filter(|name| !name.is_empty()).unwrap_or(id.as_str())
    }

    /// Whose certificate this is; nobody's whose resource is being deleted.
    pub fn certificate_owner(&self, fingerprint: &Fingerprint) -> Option<Principal> {
        let owner = self.certificates.get(fingerprint)?;
        self.login(owner).map(|(principal, _)| principal)
    }

    /// A certificate as its owner wrote it, if that is stored.
    pub fn certificate_text(&self, fingerprint: &Fingerprint) -> Option<&Arc<str>> {
        self.certificate_texts.get(fingerprint)
    }

    /// When the cluster made a resource, if that is known. What the cluster knows from before is of another resource, which
    /// had the same ID.
    pub fn made_at(&self, id: &ResourceId) -> Option<WallTime> {
        self.made.get(id).copied()
    }

    /// Whether the principal or its registry accepts no connection.
    pub fn is_disabled(&self, principal: &Principal) -> bool {
        let is_registry_disabled = match principal.space {
            SpaceId::Registry(id) => self
                .resources
                .get(&id)
                .is_some_and(|registry| registry.status == Status::Disabled),
            SpaceId::Broker(_) => false,
        };
        let identity = match &principal.actor {
            Actor::Device(id) | Actor::User(id) => self.identity(id),
            Actor::Registry | Actor::Broker => None,
        };
        is_registry_disabled || identity.is_some_and(|identity| identity.settings.is_disabled)
    }

    /// Whether the principal exists and the credential is one of its own.
    pub fn has_credential(&self, principal: &Principal, credential: Credential) -> bool {
        let login = || {
            self.login(&principal.resource_id())
                .filter(|(found, _)| found == principal)
        };
        match credential {
            Credential::Password(wanted) => login().is_some_and(|(_, passwords)| {
                passwords.iter().any(|password| password.id == wanted)
            }),
            Credential::Certificate(fingerprint) => {
                self.certificate_owner(&fingerprint).as_ref() == Some(principal)
            }
            Credential::Issued(_, serial) if self.is_revoked_in(&principal.space, &serial) => false,
            Credential::Issued(issuance, _) | Credential::Token(issuance) => {
                login().is_some() && self.is_current(principal, issuance)
            }
            Credential::Anonymous => login().is_some() && self.admits_anonymous(principal),
            Credential::AnyLogin => login().is_some() && self.admits_any_login(principal),
        }
    }

    /// Whether the principal exists and is served.
    pub fn serves(&self, principal: &Principal) -> bool {
        self.login(&principal.resource_id())
            .is_some_and(|(found, _)| found == *principal)
            && !self.is_disabled(principal)
    }

    /// Whether a connection of this principal with this credential is allowed.
    pub fn is_login_allowed(&self, principal: &Principal, credential: Credential) -> bool {
        self.has_credential(principal, credential) && !self.is_disabled(principal)
    }

    /// Whether publishers wait for room in the full queue of a persistent session of this space, instead of its oldest
    /// messages being dropped. A label says so, for every client of the API can set those.
    pub fn holds_publishers(&self, space: &SpaceId) -> bool {
        self.full_queue_holds(space) == Some(true)
    }

    /// What the label `mainstay-full-queue` chooses, if it has a known value.
    pub(crate) fn full_queue_holds(&self, space: &SpaceId) -> Option<bool> {
        let labels = &self.resources.get(&space.id())?.settings.labels;
        match &**labels.get(FULL_QUEUE_LABEL)? {
            HOLD_PUBLISHERS => Some(true),
            "drop" => Some(false),
            _ => None,
        }
    }

    /// Whether the groups of this space keep the messages of one device, or one publisher, in order across their members.
    pub(crate) fn orders_groups(&self, space: &SpaceId) -> bool {
        let (SpaceId::Registry(id) | SpaceId::Broker(id)) = space;
        let resource = self.resources.get(id);
        let label = resource.and_then(|resource| resource.settings.labels.get(GROUP_ORDER_LABEL));
        match label.map(|value| &**value) {
            Some("device") => true,
            Some("none") => false,
            _ => matches!(space, SpaceId::Registry(_)),
        }
    }

    /// Whether the device belongs to the registry.
    pub fn device_in(&self, registry: &ResourceId, device: &ResourceId) -> bool {
        self.device_registry(device) == Some(*registry)
    }

    /// The registry of a device; none if there is no such device.
    pub fn device_registry(&self, device: &ResourceId) -> Option<ResourceId> {
        match self.resources.get(device)?.parent {
            ResourceParent::Device(registry) => Some(registry),
            _ => None,
        }
    }

    /// The resource of this name in its place.
    pub fn named(&self, place: &ResourceParent, name: &str) -> Option<ResourceId> {
        self.names.get(&(place.clone(), name.into())).copied()
    }

    /// The resources of a place in the order of their IDs, those after `after` only.
    pub fn list<'a>(
        &'a self,
        place: &ResourceParent,
        after: Option<ResourceId>,
    ) -> impl Iterator<Item = &'a Arc<Resource>> + use<'a> {
        let place = place.clone();
        let from = after.unwrap_or(ResourceId::LOWEST);
        self.places
            .range((place.clone(), from)..)
            .take_while(move |(at, _)| *at == place)
            .filter(move |(_, id)| after != Some(*id))
            .filter_map(|(_, id)| self.resources.get(id))
    }

    /// The registries of a folder that have an export, in the order of their IDs.
    pub(crate) fn exporting(&self, folder: &FolderId) -> Vec<ResourceId> {
        let place = |id| (ResourceParent::Registry(folder.clone()), id);
        let own = self
            .exporting
            .range(place(ResourceId::LOWEST)..=place(ResourceId::HIGHEST));
        own.map(|(_, id)| *id).collect()
    }

    /// The registries of all folders that have an export.
    pub(crate) fn all_exporting(&self) -> Vec<ResourceId> {
        self.exporting.iter().map(|(_, id)| *id).collect()
    }

    /// Folders that have a registry or broker, registries' first; a folder that has both comes twice.
    pub fn folders(&self) -> impl Iterator<Item = &FolderId> {
        let mut last: Option<&ResourceParent> = None;
        self.places.iter().filter_map(move |(place, _)| {
            let new = last != Some(place);
            last = Some(place);
            match place {
                ResourceParent::Registry(folder) | ResourceParent::Broker(folder) if new => {
                    Some(folder)
                }
                _ => None,
            }
        })
    }

    /// All registries and brokers, without a look at their devices and users.
    pub fn spaces(&self) -> impl Iterator<Item = (SpaceId, &FolderId)> {
        let registries = self.places.iter().map_while(|(place, id)| match place {
            ResourceParent::Registry(folder) => Some((SpaceId::Registry(*id), folder)),
            _ => None,
        });
        let first_user = ResourceParent::User(SpaceId::Registry(ResourceId::LOWEST));
        let before_users = self.places.range(..(first_user, ResourceId::LOWEST));
        let brokers = before_users.rev().map_while(|(place, id)| match place {
            ResourceParent::Broker(folder) => Some((SpaceId::Broker(*id), folder)),
            _ => None,
        });
        registries.chain(brokers)
    }

    /// The folder of a resource.
    pub fn folder(&self, resource: &Resource) -> Option<FolderId> {
        match &resource.parent {
            ResourceParent::Registry(folder) | ResourceParent::Broker(folder) => {
                Some(folder.clone())
            }
            ResourceParent::Device(registry) => match &self.resources.get(registry)?.parent {
                ResourceParent::Registry(folder) => Some(folder.clone()),
                _ => None,
            },
            ResourceParent::User(space) => self.folder(self.resources.get(&space.id())?),
        }
    }

    /// The alias of a registry that a topic begins with.
    pub fn resolve<'a>(
        &'a self,
        registry: &ResourceId,
        topic: &'a str,
    ) -> Option<AliasedTopic<'a>> {
        self.aliases.get(registry)?.resolve(topic)
    }

    /// As [`Catalog::resolve`]: the alias itself, its device, its prefix.
    pub(crate) fn alias_at_start(
        &self,
        registry: &ResourceId,
        topic: &str,
    ) -> Option<(&Arc<str>, ResourceId, &Arc<str>)> {
        self.aliases.get(registry)?.beginning(topic)
    }

    /// Whether a registry has any alias.
    pub fn has_aliases(&self, registry: &ResourceId) -> bool {
        self.aliases.contains_key(registry)
    }

    pub fn aliases_of(&self, device: &ResourceId) -> &[Alias] {
        self.resources
            .get(device)
            .map_or(&[], |resource| &resource.settings.aliases)
    }

    /// A registry's aliases after `after` (empty: from the first), in order: alias, device, prefix.
    pub fn list_aliases<'a>(
        &'a self,
        registry: &ResourceId,
        after: &str,
    ) -> impl Iterator<Item = (&'a Arc<str>, ResourceId, &'a Arc<str>)> + use<'a> {
        let aliases = self.aliases.get(registry).map(|all| all.after(after));
        aliases.into_iter().flatten()
    }

    /// What is being deleted.
    pub(crate) fn deleting(&self) -> impl Iterator<Item = ResourceId> {
        self.deleting.iter().copied()
    }

    /// All resources, each after its parent: created again in this order they make the same catalog.
    pub fn iter(&self) -> impl Iterator<Item = &Resource> {
        self.iter_shared().map(|resource| &**resource)
    }

    pub(in crate::state) fn iter_shared(&self) -> impl Iterator<Item = &Arc<Resource>> {
        [false, true].into_iter().flat_map(move |children| {
            self.resources
                .values()
                .filter(move |resource| resource.parent.space().is_some() == children)
        })
    }

    /// Whether nothing has changed from the other to this one. Cheap; false at times where nothing has.
    pub fn is_same(&self, other: &Self) -> bool {
        self.resources.ptr_eq(&other.resources)
    }

    /// How many resources there are.
    pub fn len(&self) -> usize {
        self.resources.len()
    }

    /// Whether there is no resource.
    pub fn is_empty(&self) -> bool {
        self.resources.is_empty()
    }

    /// Whether the resource or its space is being deleted.
    pub fn is_deleting(&self, resource: &Resource) -> bool {
        let deleting = |resource: &Resource| resource.status == Status::Deleting;
        deleting(resource)
            || resource.parent.space().is_some_and(|space| {
                self.resources
                    .get(&space.id())
                    .is_none_or(|parent| deleting(parent))
            })
    }
}
