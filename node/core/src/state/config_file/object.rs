//! The objects that a file can list, and their values by the file's keys.

use std::{collections::BTreeMap, fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{FolderId, ResourceId, SpaceId},
    state::{
        catalog::{
            AccessEdit, Catalog, Edit, FULL_QUEUE_LABEL, Issuer, Resource, ResourceParent,
            RouteKey, ServiceKind, Status, Trust,
        },
        integrations::{IntegrationEdit, IntegrationSettings, Integrations},
        spools::AtLimit,
        streams::{StreamEdit, StreamSettings, Streams},
    },
};

/// Names an object as a file does, so it stays the same when the object is deleted and created again. New variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ObjectKey {
    /// A registry, broker or device. One without a name has its ID in that place.
    Resource(ResourceParent, Arc<str>),
    User(SpaceId, Arc<str>),
    Role(SpaceId, Arc<str>),
    Issuer(SpaceId, Arc<str>),
    Integration(SpaceId, Arc<str>),
    Route(RouteKey),
    /// A stream connection, by its database.
    Connection(FolderId, Arc<str>),
    Stream(SpaceId, Arc<str>),
}

/// The keys that keep their value because the object's table omits them. An edit of these is no difference from the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "one for each optional key")]
pub struct OmittedKeys {
    pub password: bool,
    pub certificate: bool,
    pub disabled: bool,
    /// Both `roles` and `rules`.
    pub permissions: bool,
}

/// The encoded value of each key. A target or login service is in Protobuf, under `target`, `http` or `mqtt`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectValues(BTreeMap<String, Vec<u8>>);

impl ObjectKey {
    pub fn of_resource(parent: &ResourceParent, name: &str, id: ResourceId) -> Self {
        let name = if name.is_empty() { id.as_str() } else { name };
        Self::Resource(parent.clone(), name.into())
    }

    /// The name of its table.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Resource(parent, _) => parent.kind(),
            Self::User(..) => "user",
            Self::Role(..) => "role",
            Self::Issuer(..) => "issuer",
            Self::Integration(..) => "integration",
            Self::Route(_) => "route",
            Self::Connection(..) => "stream_connection",
            Self::Stream(..) => "stream",
        }
    }

    pub fn name(&self) -> &str {
        match self {
            Self::Resource(_, name)
            | Self::User(_, name)
            | Self::Role(_, name)
            | Self::Issuer(_, name)
            | Self::Integration(_, name)
            | Self::Connection(_, name)
            | Self::Stream(_, name)
            | Self::Route(RouteKey::ServerName(name) | RouteKey::Listener(name)) => name,
            Self::Route(RouteKey::Default) => "default",
        }
    }

    /// The registry or broker that contains it.
    pub fn space(&self, catalog: &Catalog) -> Option<SpaceId> {
        match self {
            Self::Resource(parent, _) => parent.space(),
            Self::User(space, _)
            | Self::Role(space, _)
            | Self::Issuer(space, _)
            | Self::Integration(space, _)
            | Self::Stream(space, _) => Some(*space),
            Self::Route(key) => Some(catalog.route(key)?.space),
            Self::Connection(..) => None,
        }
    }

    /// The registry, broker, device or user, unless it is being deleted.
    pub fn resource<'a>(&self, catalog: &'a Catalog) -> Option<&'a Arc<Resource>> {
        let (id, parent) = match self {
            Self::Resource(parent, name) => {
                let id = catalog.named(parent, name).or_else(|| name.parse().ok())?;
                (id, parent)
            }
            Self::User(space, name) => (
                catalog.login_named(space, name)?,
                &ResourceParent::User(*space),
            ),
            _ => return None,
        };
        let found = catalog.get(&id)?;
        (found.parent == *parent && found.status != Status::Deleting).then_some(found)
    }

    /// Whether `prune = true` deletes it, if it exists and the file does not list it.
    pub(crate) fn is_prunable(&self, catalog: &Catalog) -> bool {
        match self {
            Self::Resource(..) | Self::Connection(..) => false,
            Self::User(..) => self
                .resource(catalog)
                .and_then(|user| catalog.identity(&user.id))
                .is_some_and(|user| user.created_by.is_none()),
            _ => true,
        }
    }

    /// The objects that an operator's edit changes, by the state before it. Logins and fetched keys change none.
    pub fn of_edit(edit: &Edit, catalog: &Catalog, integrations: &Integrations) -> Vec<Self> {
        let of_id = |id: &ResourceId| Self::of_id(id, catalog);
        match edit {
            Edit::Create(resource) | Edit::CreateWithTexts { resource, .. } => {
                vec![Self::of_resource(
                    &resource.parent,
                    resource.name(),
                    resource.id,
                )]
            }
            Edit::Update { id, settings, .. } => {
                let present = catalog.get(id);
                let new = present.map(|one| Self::of_resource(&one.parent, &settings.name, *id));
                of_id(id).into_iter().chain(new).collect()
            }
            Edit::Delete { id: owner }
            | Edit::AddPassword { owner, .. }
            | Edit::RemovePassword { owner, .. }
            | Edit::AddCertificate { owner, .. }
            | Edit::AddCertificateWithText { owner, .. }
            | Edit::RemoveCertificate { owner, .. } => Vec::from_iter(of_id(owner)),
            Edit::Access(edit) | Edit::AccessIfUnchanged(edit, _) => {
                Self::of_access_edit(edit, catalog)
            }
            Edit::Integration(edit) | Edit::IntegrationIfUnchanged(edit, _) => {
                Self::of_integration_edit(edit, integrations)
            }
            Edit::Stream(edit) => match &**edit {
                StreamEdit::Create { space, name, .. }
                | StreamEdit::Update { space, name, .. }
                | StreamEdit::Delete { space, name } => {
                    vec![Self::Stream(*space, Arc::clone(name))]
                }
                StreamEdit::StartReplay { .. }
                | StreamEdit::StartReplaySince { .. }
                | StreamEdit::SetPosition { .. }
                | StreamEdit::SetPositionSince { .. }
                | StreamEdit::CancelReplay { .. }
                | StreamEdit::ContinueReplay(_) => Vec::new(),
            },
            Edit::SetDisabled { .. }
            | Edit::Purge { .. }
            | Edit::AddExport { .. }
            | Edit::RemoveExport { .. }
            | Edit::AddToken(_)
            | Edit::RemoveToken { .. }
            | Edit::AddServiceAccount(_)
            | Edit::RemoveServiceAccount { .. }
            | Edit::ReportFile(_) => Vec::new(),
        }
    }

    fn of_id(id: &ResourceId, catalog: &Catalog) -> Option<Self> {
        let resource = catalog.get(id)?;
        Some(match resource.parent {
            ResourceParent::User(space) => {
                Self::User(space, Arc::clone(&catalog.identity(id)?.settings.login))
            }
            _ => Self::of_resource(&resource.parent, resource.name(), *id),
        })
    }

    fn of_access_edit(edit: &AccessEdit, catalog: &Catalog) -> Vec<Self> {
        let user = |space: &SpaceId, name: &Arc<str>| Self::User(*space, Arc::clone(name));
        match edit {
            AccessEdit::CreateUser { space, user: new } => vec![user(space, &new.settings.login)],
            AccessEdit::ImportUsers { space, users } => {
                Vec::from_iter(users.iter().map(|new| user(space, &new.settings.login)))
            }
            AccessEdit::UpdateIdentity { update, .. } => match Self::of_id(&update.id, catalog) {
                Some(Self::User(space, old)) => {
                    vec![user(&space, &old), user(&space, &update.settings.login)]
                }
                other => Vec::from_iter(other),
            },
            AccessEdit::SetRole { space, role }
            | AccessEdit::SetRoleWithLimits { space, role, .. } => {
                vec![Self::Role(*space, Arc::clone(&role.name))]
            }
            AccessEdit::DeleteRole { space, name } => vec![Self::Role(*space, Arc::clone(name))],
            AccessEdit::SetIssuer { space, name, .. }
            | AccessEdit::SetIssuerWithOptions { space, name, .. } => {
                vec![Self::Issuer(*space, Arc::clone(name))]
            }
            AccessEdit::DeleteIssuer { space, id } => {
                let issuer = catalog.issuer(space, id);
                Vec::from_iter(issuer.map(|one| Self::Issuer(*space, Arc::clone(&one.name))))
            }
            AccessEdit::SetRoute { key, .. }
            | AccessEdit::SetRouteForAnyLogin { key, .. }
            | AccessEdit::DeleteRoute { key } => vec![Self::Route(key.clone())],
            AccessEdit::Enroll { .. }
            | AccessEdit::EnrollUser { .. }
            | AccessEdit::EnrollSession { .. }
            | AccessEdit::Revoke { .. }
            | AccessEdit::SetFetchedKeys { .. } => Vec::new(),
        }
    }

    fn of_integration_edit(edit: &IntegrationEdit, integrations: &Integrations) -> Vec<Self> {
        let named = |space, settings: &IntegrationSettings| {
            Self::Integration(space, Arc::clone(&settings.name))
        };
        match edit {
            IntegrationEdit::Create {
                space, settings, ..
            } => vec![named(*space, settings)],
            IntegrationEdit::Update { id, settings, .. } => {
                let both = integrations.get(id).map(|present| {
                    vec![
                        named(present.space, &present.settings),
                        named(present.space, settings),
                    ]
                });
                both.unwrap_or_default()
            }
            IntegrationEdit::Delete { id } => Vec::from_iter(
                integrations
                    .get(id)
                    .map(|one| named(one.space, &one.settings)),
            ),
            IntegrationEdit::SetConnection(one) => {
                vec![Self::Connection(
                    one.folder.clone(),
                    Arc::clone(&one.database),
                )]
            }
            IntegrationEdit::DeleteConnection { folder, database } => {
                vec![Self::Connection(folder.clone(), Arc::clone(database))]
            }
            IntegrationEdit::SetPaused { .. }
            | IntegrationEdit::PurgeDeadLetters { .. }
            | IntegrationEdit::ReplayDeadLetters { .. }
            | IntegrationEdit::SkipMessages { .. }
            | IntegrationEdit::SendRetained { .. }
            | IntegrationEdit::CopyRetained { .. }
            | IntegrationEdit::SetProtocol { .. }
            | IntegrationEdit::SetOrigins { .. }
            | IntegrationEdit::CountExpired { .. }
            | IntegrationEdit::CountSkippedRows { .. } => Vec::new(),
        }
    }

    /// `None` if it does not exist.
    pub(in crate::state) fn values(
        &self,
        catalog: &Catalog,
        integrations: &Integrations,
        streams: &Streams,
    ) -> Option<ObjectValues> {
        let mut values = ObjectValues::default();
        match self {
            Self::Resource(..) | Self::User(..) => {
                values.add_resource(self.resource(catalog)?, catalog);
            }
            Self::Role(space, name) => {
                let (role, limits) = (catalog.role(space, name)?, catalog.role_limits(space, name));
                values.add("description", &role.description);
                values.add("rules", &role.rules);
                values.add("max_connections", &limits.max_connections);
                values.add("messages_per_second", &limits.messages_per_second);
                values.add("bytes_per_second", &limits.bytes_per_second);
            }
            Self::Issuer(space, name) => {
                values.add_issuer(catalog.issuers(space).find(|one| one.name == *name)?);
            }
            Self::Integration(space, name) => {
                values.add_delivery(&integrations.named(space, name)?.settings);
            }
            Self::Route(key) => {
                let route = catalog.route(key)?;
                values.add("space", &route.space);
                values.add("allow_anonymous", &route.allows_anonymous);
                values.add("allow_any_login", &route.allows_any_login);
            }
            Self::Connection(folder, database) => {
                values.add_delivery(&integrations.connection(folder, database)?.settings);
            }
            Self::Stream(space, name) => values.add_stream(&streams.named(space, name)?.settings),
        }
        Some(values)
    }
}

impl ObjectValues {
    pub fn get(&self, key: &str) -> Option<&[u8]> {
        self.0.get(key).map(Vec::as_slice)
    }

    /// In alphabetical order.
    pub fn changed_keys<'a>(&'a self, other: &'a Self) -> Vec<&'a str> {
        let mut keys = Vec::from_iter(self.0.keys().chain(other.0.keys()).map(String::as_str));
        keys.retain(|key| self.get(key) != other.get(key));
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    #[must_use]
    pub fn without(mut self, omitted: OmittedKeys) -> Self {
        self.0.retain(|key, _| match key.as_str() {
            "password" => !omitted.password,
            "certificate" => !omitted.certificate,
            "disabled" => !omitted.disabled,
            "roles" | "rules" => !omitted.permissions,
            _ => true,
        });
        self
    }

    fn add(&mut self, key: &str, value: &impl Serialize) {
        let encoded = postcard::to_vec(value).unwrap_or_default();
        self.0.insert(key.to_owned(), encoded);
    }

    fn add_each(&mut self, table: &str, entries: &BTreeMap<Arc<str>, Arc<str>>) {
        for (name, value) in entries {
            self.add(&format!("{table}.{name}"), value);
        }
    }

    fn add_resource(&mut self, resource: &Resource, catalog: &Catalog) {
        let passwords = resource.passwords.iter().map(|one| &one.phc);
        self.add("password", &Vec::from_iter(passwords));
        let certificates = resource.certificates.iter().map(|one| one.fingerprint);
        self.add("certificate", &Vec::from_iter(certificates));
        if resource.space().is_some() {
            return self.add_each("labels", &resource.settings.labels);
        }
        let identity = catalog.identity(&resource.id).cloned().unwrap_or_default();
        let login = &identity.settings;
        self.add("disabled", &login.is_disabled);
        if matches!(resource.parent, ResourceParent::Device(_)) {
            return self.add("login_name", &login.login);
        }
        self.add("description", &resource.settings.description);
        self.add("roles", &login.roles);
        self.add("rules", &login.rules);
        self.add_each("attributes", &login.attributes);
    }

    fn add_issuer(&mut self, issuer: &Issuer) {
        let (settings, options) = (&issuer.settings, &issuer.options);
        self.add("description", &settings.description);
        self.add("login_field", &settings.login_field);
        self.add_each("attribute_fields", &settings.attribute_fields);
        self.add("devices", &settings.is_for_devices);
        self.add("create_limit", &settings.create_limit);
        self.add("roles", &settings.roles);
        self.add("strict_attributes", &options.has_strict_attributes);
        match &settings.trust {
            Trust::Ca(ca) => {
                self.add("ca.certificates", &ca.certificates);
                self.add("ca.ignore_dates", &ca.ignores_dates);
            }
            Trust::Jwt(jwt) => {
                self.add("jwt.keys", &jwt.keys);
                self.add("jwt.jwks_url", &jwt.jwks.as_ref().map(|one| &one.url));
                self.add("jwt.jwks_ca", &jwt.jwks.as_ref().map(|one| &one.ca));
                self.add("jwt.issuer", &jwt.issuer);
                self.add("jwt.audience", &jwt.audience);
                self.add("jwt.audience_claim", &options.audience_claim);
                self.add("jwt.acl_claim", &options.acl_claim);
            }
            Trust::Service(service) => {
                let key = match service.kind {
                    ServiceKind::Http => "http",
                    ServiceKind::Mqtt => "mqtt",
                };
                self.0.insert(key.to_owned(), service.encoded.to_vec());
            }
        }
    }

    pub(in crate::state) fn add_limit(&mut self, backlog_bytes: Option<u64>, at_limit: AtLimit) {
        self.add("delivery.backlog_bytes", &backlog_bytes);
        self.add("delivery.full_backlog", &at_limit);
    }

    /// `has_label`: it becomes `drop`, instead of being removed.
    pub(in crate::state) fn end_hold(&mut self, has_label: bool) {
        let key = format!("labels.{FULL_QUEUE_LABEL}");
        match has_label {
            true => self.add(&key, &"drop"),
            false => _ = self.0.remove(&key),
        }
    }

    pub(in crate::state) fn add_stream(&mut self, settings: &StreamSettings) {
        self.add("description", &settings.description);
        self.add("mqtt_topics", &settings.filters);
        self.add("max_age", &settings.max_age_secs);
        self.add("max_bytes", &settings.max_bytes);
    }

    fn add_delivery(&mut self, settings: &IntegrationSettings) {
        self.add("description", &settings.description);
        self.add("mqtt_topics", &settings.filters);
        self.add("connection_events", &settings.takes_events);
        self.0
            .insert("target".to_owned(), settings.target.0.to_vec());
        self.add("delivery.batch_size", &settings.batch_size);
        self.add("delivery.batch_cutoff", &settings.batch_cutoff_ms);
        self.add("delivery.retry_attempts", &settings.retry_attempts);
        self.add("delivery.retry_interval", &settings.retry_interval_ms);
        self.add_limit(settings.backlog_bytes, settings.at_limit);
    }
}

impl fmt::Debug for ObjectValues {
    /// Without the values, which include secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}
