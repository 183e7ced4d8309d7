//! The catalog: every resource by ID, and IDs by name, place, certificate and alias.
//!
//! Changed by the replica alone. It refuses, it never repairs: a device whose registry is missing cannot be
//! in it.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::{
    ids::{LogPosition, ResourceId, SpaceId},
    limits::{MAX_ALIASES, MAX_CERTIFICATES, MAX_EXPORTS, MAX_PASSWORDS},
    state::catalog::{
        Alias, Certificate, CertificateText, Conflict, Credential, Export, Fingerprint, Password,
        Resource, ResourceParent, RevokedAccess, Settings, Status, access::Access,
        alias_index::AliasIndex,
    },
    time::WallTime,
};

/// Registries, devices and brokers with their credentials; a clone is O(1).
///
/// - The registry of each device is in it.
/// - `names`, `places`, `certificates`, `aliases`, `deleting` and `exporting` hold exactly what the resources say.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    pub(super) resources: OrdMap<ResourceId, Arc<Resource>>,
    pub(super) names: OrdMap<(ResourceParent, Arc<str>), ResourceId>,
    pub(super) places: OrdSet<(ResourceParent, ResourceId)>,
    pub(super) certificates: OrdMap<Fingerprint, ResourceId>,
    pub(super) aliases: OrdMap<ResourceId, AliasIndex>,
    pub(super) deleting: OrdSet<ResourceId>,
    /// The registries that have an export.
    pub(super) exporting: OrdSet<(ResourceParent, ResourceId)>,
    /// When the cluster made a resource, whatever creation time the resource has. Those from before
    /// [`FeatureLevel::SPACES`](crate::state::replica::FeatureLevel::SPACES) are not in it.
    pub(super) made: OrdMap<ResourceId, WallTime>,
    /// Of certificates that are in `certificates`.
    pub(super) certificate_texts: OrdMap<Fingerprint, Arc<str>>,
    pub(super) access: Access,
}

/// What became of a creation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Creation {
    /// The resource is new.
    Created,
    /// One of the same ID, place and name is there; it stays as it is.
    Unchanged,
}

/// Changes; the replica's apply calls them.
impl Catalog {
    /// Adds a resource with all that it has.
    ///
    /// # Errors
    /// When its ID, name, an alias or a certificate are taken, it has too much of something, or its registry
    /// does not exist.
    pub fn create(&mut self, resource: Resource) -> Result<Creation, Conflict> {
        let id = resource.id;
        if let Some(present) = self.resources.get(&id) {
            let same = present.parent == resource.parent && present.name() == resource.name();
            return if same && present.status != Status::Deleting {
                Ok(Creation::Unchanged)
            } else {
                Err(Conflict::IdTaken)
            };
        }
        if let ResourceParent::Device(registry) = &resource.parent
            && let Some(registry) = self.resources.get(registry)
            && registry.status == Status::Deleting
        {
            return Err(Conflict::Deleting);
        }
        self.restore(resource)?;
        Ok(Creation::Created)
    }

    /// Adds a resource as a snapshot has it: it, or its registry, may be being deleted.
    ///
    /// # Errors
    /// As [`Catalog::create`].
    pub(crate) fn restore(&mut self, resource: Resource) -> Result<(), Conflict> {
        let id = resource.id;
        if self.resources.contains_key(&id) {
            return Err(Conflict::IdTaken);
        }
        if let ResourceParent::Device(registry) = &resource.parent {
            match self.resources.get(registry) {
                Some(r) if matches!(r.parent, ResourceParent::Registry(_)) => {}
                _ => return Err(Conflict::NoParent),
            }
        }
        if let ResourceParent::User(space) = resource.parent
            && self
                .resources
                .get(&space.id())
                .and_then(|parent| parent.space())
                != Some(space)
        {
            return Err(Conflict::NoParent);
        }
        if resource.passwords.len() > MAX_PASSWORDS
            || resource.certificates.len() > MAX_CERTIFICATES
            || resource.exports.len() > MAX_EXPORTS
        {
            return Err(Conflict::TooMany);
        }
        self.check_name(&resource.parent, resource.name(), id)?;
        for (at, certificate) in resource.certificates.iter().enumerate() {
            self.check_certificate(certificate)?;
            let twice = resource.certificates[..at]
                .iter()
                .any(|before| before.fingerprint == certificate.fingerprint);
            if twice {
                return Err(Conflict::CertificateTaken { by: id });
            }
        }
        self.replace_aliases(&resource.parent, id, &[], &resource.settings.aliases)?;
        if !resource.name().is_empty() {
            let named = (resource.parent.clone(), Arc::clone(resource.name()));
            self.names.insert(named, id);
        }
        for certificate in &resource.certificates {
            self.certificates.insert(certificate.fingerprint, id);
        }
        self.places.insert((resource.parent.clone(), id));
        if !resource.exports.is_empty() {
            self.exporting.insert((resource.parent.clone(), id));
        }
        if resource.status == Status::Deleting {
            self.deleting.insert(id);
        }
        self.resources.insert(id, Arc::new(resource));
        Ok(())
    }

    /// Notes when a resource was made; whether it exists.
    pub(crate) fn set_made(&mut self, id: ResourceId, at: WallTime) -> bool {
        let exists = self.resources.contains_key(&id);
        if exists {
            self.made.insert(id, at);
        }
        exists
    }

    /// Keeps the text of a certificate; whether the certificate exists.
    pub(crate) fn set_certificate_text(&mut self, given: CertificateText) -> bool {
        let exists = self.certificates.contains_key(&given.fingerprint);
        if exists {
            self.certificate_texts.insert(given.fingerprint, given.text);
        }
        exists
    }

    /// Replaces a resource's settings.
    ///
    /// # Errors
    /// When it is gone, being deleted or not of the expected version, or a name or an alias are taken.
    pub(crate) fn update(
        &mut self,
        id: ResourceId,
        expected: LogPosition,
        settings: Settings,
        version: LogPosition,
    ) -> Result<(), Conflict> {
        let present = self.live(id)?;
        if present.version != expected {
            return Err(Conflict::Stale);
        }
        let renamed = *present.name() != settings.name;
        if renamed {
            self.check_name(&present.parent, &settings.name, id)?;
        }
        if present.settings.aliases != settings.aliases {
            let before = &present.settings.aliases;
            self.replace_aliases(&present.parent, id, before, &settings.aliases)?;
        }
        if renamed {
            let place = &present.parent;
            self.names
                .remove(&(place.clone(), Arc::clone(present.name())));
            if !settings.name.is_empty() {
                let named = (place.clone(), Arc::clone(&settings.name));
                self.names.insert(named, id);
            }
        }
        self.change(id, |resource| {
            resource.settings = settings;
            resource.version = version;
        });
        Ok(())
    }

    /// Disables or enables a registry. What that revokes, if it changed anything.
    ///
    /// # Errors
    /// When there is no such registry, or it is being deleted.
    pub fn set_disabled(
        &mut self,
        registry: ResourceId,
        disabled: bool,
        version: LogPosition,
    ) -> Result<Option<Option<RevokedAccess>>, Conflict> {
        let present = self.live(registry)?;
        if !matches!(present.parent, ResourceParent::Registry(_)) {
            return Err(Conflict::NotFound);
        }
        let (status, revoked) = if disabled {
            let space = RevokedAccess::Space(SpaceId::Registry(registry));
            (Status::Disabled, Some(space))
        } else {
            (Status::Active, None)
        };
        if present.status == status {
            return Ok(None);
        }
        self.change(registry, |resource| {
            resource.status = status;
            resource.version = version;
        });
        Ok(Some(revoked))
    }

    /// Ends a resource's service. What that revokes.
    ///
    /// # Errors
    /// When there is none, or it is being deleted already.
    pub fn delete(
        &mut self,
        id: ResourceId,
        version: LogPosition,
    ) -> Result<RevokedAccess, Conflict> {
        let present = self.live(id)?;
        let revoked = match present.space() {
            Some(space) => RevokedAccess::Space(space),
            None => RevokedAccess::Principal(present.principal()),
        };
        self.remove_access(&present);
        self.deleting.insert(id);
        self.change(id, |resource| {
            resource.status = Status::Deleting;
            resource.version = version;
        });
        Ok(revoked)
    }

    /// Removes up to `max` devices and users of a space that is being deleted, or the resource itself if it has none.
    /// How many are gone; 0 if there is no such resource that is being deleted.
    pub fn purge(&mut self, id: ResourceId, max: usize) -> usize {
        if !self.deleting.contains(&id) {
            return 0;
        }
        let space = self
            .resources
            .get(&id)
            .and_then(|resource| resource.space());
        let users = space
            .into_iter()
            .flat_map(|space| self.list(&ResourceParent::User(space), None));
        let children = self.list(&ResourceParent::Device(id), None).chain(users);
        let children: Vec<ResourceId> = children.take(max).map(|child| child.id).collect();
        for child in &children {
            self.remove(*child);
        }
        if children.len() < max {
            self.remove(id);
            return children.len() + 1;
        }
        children.len()
    }

    /// Adds a password; the same again is left as it is (`false`).
    ///
    /// # Errors
    /// When the principal is gone or has too many.
    pub fn add_password(
        &mut self,
        owner: ResourceId,
        password: Password,
    ) -> Result<bool, Conflict> {
        let present = self.live(owner)?;
        if present.passwords.iter().any(|p| p.id == password.id) {
            return Ok(false);
        }
        if present.passwords.len() >= MAX_PASSWORDS {
            return Err(Conflict::TooMany);
        }
        self.change(owner, |resource| resource.passwords.push(password));
        Ok(true)
    }

    /// Removes a password. What that revokes.
    ///
    /// # Errors
    /// When the principal has no such password.
    pub(crate) fn remove_password(
        &mut self,
        owner: ResourceId,
        password: ResourceId,
    ) -> Result<RevokedAccess, Conflict> {
        let present = self.live(owner)?;
        if !present.passwords.iter().any(|p| p.id == password) {
            return Err(Conflict::NotFound);
        }
        let revoked =
            RevokedAccess::Credential(present.principal(), Credential::Password(password));
        self.change(owner, |resource| {
            resource.passwords.retain(|p| p.id != password);
        });
        Ok(revoked)
    }

    /// Adds a certificate.
    ///
    /// # Errors
    /// When the principal is gone or has too many, or the certificate belongs to one already.
    pub fn add_certificate(
        &mut self,
        owner: ResourceId,
        certificate: Certificate,
    ) -> Result<(), Conflict> {
        let present = self.live(owner)?;
        if present.certificates.len() >= MAX_CERTIFICATES {
            return Err(Conflict::TooMany);
        }
        self.check_certificate(&certificate)?;
        self.certificates.insert(certificate.fingerprint, owner);
        self.change(owner, |resource| resource.certificates.push(certificate));
        Ok(())
    }

    /// Removes a certificate. What that revokes.
    ///
    /// # Errors
    /// When the principal has no such certificate.
    pub(crate) fn remove_certificate(
        &mut self,
        owner: ResourceId,
        fingerprint: Fingerprint,
    ) -> Result<RevokedAccess, Conflict> {
        let present = self.live(owner)?;
        if self.certificates.get(&fingerprint) != Some(&owner) {
            return Err(Conflict::NotFound);
        }
        let credential = Credential::Certificate(fingerprint);
        let revoked = RevokedAccess::Credential(present.principal(), credential);
        self.certificates.remove(&fingerprint);
        self.certificate_texts.remove(&fingerprint);
        self.change(owner, |resource| {
            resource
                .certificates
                .retain(|certificate| certificate.fingerprint != fingerprint);
        });
        Ok(revoked)
    }

    /// Adds an export to a registry.
    ///
    /// # Errors
    /// When there is no such registry, or it has `MAX_EXPORTS` already.
    pub(crate) fn add_export(
        &mut self,
        registry: ResourceId,
        export: Export,
    ) -> Result<(), Conflict> {
        let present = self.live(registry)?;
        if !matches!(present.parent, ResourceParent::Registry(_)) {
            return Err(Conflict::NotFound);
        }
        if present.exports.len() >= MAX_EXPORTS {
            return Err(Conflict::TooMany);
        }
        self.change(registry, |resource| resource.exports.push(export));
        self.exporting.insert((present.parent.clone(), registry));
        Ok(())
    }

    /// Removes an export.
    ///
    /// # Errors
    /// When the registry has no such export.
    pub(crate) fn remove_export(
        &mut self,
        registry: ResourceId,
        export: ResourceId,
    ) -> Result<(), Conflict> {
        let present = self.live(registry)?;
        if !present.exports.iter().any(|e| e.id == export) {
            return Err(Conflict::NotFound);
        }
        self.change(registry, |resource| {
            resource.exports.retain(|e| e.id != export);
        });
        if present.exports.len() == 1 {
            self.exporting.remove(&(present.parent.clone(), registry));
        }
        Ok(())
    }

    fn remove(&mut self, id: ResourceId) {
        let Some(resource) = self.resources.remove(&id) else {
            return;
        };
        self.deleting.remove(&id);
        self.made.remove(&id);
        self.remove_access(&resource);
        let named = (resource.parent.clone(), Arc::clone(resource.name()));
        self.names.remove(&named);
        self.places.remove(&(resource.parent.clone(), id));
        self.exporting.remove(&(resource.parent.clone(), id));
        for certificate in &resource.certificates {
            self.certificates.remove(&certificate.fingerprint);
            self.certificate_texts.remove(&certificate.fingerprint);
        }
        if let ResourceParent::Device(registry) = resource.parent
            && let Some(aliases) = self.aliases.get_mut(&registry)
        {
            for alias in &resource.settings.aliases {
                aliases.remove(&alias.alias);
            }
            if aliases.is_empty() {
                self.aliases.remove(&registry);
            }
        }
    }

    pub(super) fn change(&mut self, id: ResourceId, change: impl FnOnce(&mut Resource)) {
        if let Some(resource) = self.resources.get_mut(&id) {
            change(Arc::make_mut(resource));
        }
    }

    /// A resource that is not being deleted, nor its registry.
    pub(super) fn live(&self, id: ResourceId) -> Result<Arc<Resource>, Conflict> {
        let resource = self.resources.get(&id).ok_or(Conflict::NotFound)?;
        if self.is_deleting(resource) {
            return Err(Conflict::Deleting);
        }
        Ok(Arc::clone(resource))
    }

    fn check_name(
        &self,
        place: &ResourceParent,
        name: &Arc<str>,
        id: ResourceId,
    ) -> Result<(), Conflict> {
        if name.is_empty() {
            return Ok(());
        }
        match self.names.get(&(place.clone(), Arc::clone(name))) {
            Some(by) if *by != id => Err(Conflict::NameTaken { by: *by }),
            _ => Ok(()),
        }
    }

    fn check_certificate(&self, certificate: &Certificate) -> Result<(), Conflict> {
        match self.certificates.get(&certificate.fingerprint) {
            Some(by) => Err(Conflict::CertificateTaken { by: *by }),
            None => Ok(()),
        }
    }

    fn replace_aliases(
        &mut self,
        place: &ResourceParent,
        device: ResourceId,
        before: &[Alias],
        after: &[Alias],
    ) -> Result<(), Conflict> {
        let ResourceParent::Device(registry) = place else {
            return if after.is_empty() {
                Ok(())
            } else {
                Err(Conflict::BadAlias)
            };
        };
        if after.len() > MAX_ALIASES {
            return Err(Conflict::TooMany);
        }
        if before.is_empty() && after.is_empty() {
            return Ok(());
        }
        let mut aliases = self.aliases.get(registry).cloned().unwrap_or_default();
        for alias in before {
            aliases.remove(&alias.alias);
        }
        for alias in after {
            if !alias.stands_for(device) {
                return Err(Conflict::BadAlias);
            }
            aliases
                .insert(device, alias)
                .map_err(|by| Conflict::AliasTaken { by })?;
        }
        if aliases.is_empty() {
            self.aliases.remove(registry);
        } else {
            self.aliases.insert(*registry, aliases);
        }
        Ok(())
    }
}

impl Alias {
    /// Whether it has a name that a topic can begin with, and stands for a topic of this device.
    pub fn stands_for(&self, device: ResourceId) -> bool {
        let below = self
            .prefix
            .strip_prefix("$devices/")
            .and_then(|rest| rest.strip_prefix(device.as_str()));
        let own = below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        let plain = |text: &str| !text.contains(['+', '#', '\0']);
        own && !self.alias.is_empty()
            && !self.alias.starts_with('$')
            && plain(&self.alias)
            && plain(&self.prefix)
    }
}
