//! Registries, devices and brokers with all their settings.
//!
//! Plain data. [`super::Catalog`] checks the rules between resources, such as unique names.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Actor, FolderId, LogPosition, Principal, ResourceId, SpaceId},
    state::catalog::{Certificate, Password},
    time::WallTime,
};

/// The kind and the parent of a resource. Names are unique among resources with the same one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ResourceParent {
    /// A registry of a folder.
    Registry(FolderId),
    /// A device of a registry.
    Device(ResourceId),
    /// A broker of a folder.
    Broker(FolderId),
    /// A user of a registry or broker. Its name is in its [`super::Identity`]. From feature level 7 on.
    User(SpaceId),
}

impl ResourceParent {
    /// The kind in one word.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Registry(_) => "registry",
            Self::Device(_) => "device",
            Self::Broker(_) => "broker",
            Self::User(_) => "user",
        }
    }

    /// The registry of a device, or the registry or broker of a user.
    pub fn space(&self) -> Option<SpaceId> {
        match self {
            Self::Device(registry) => Some(SpaceId::Registry(*registry)),
            Self::User(space) => Some(*space),
            Self::Registry(_) | Self::Broker(_) => None,
        }
    }
}

/// Whether a resource serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    #[default]
    Active,
    /// A registry that accepts no connection, its devices neither.
    Disabled,
    /// It no longer serves anybody, and is removed step by step.
    Deleting,
}

/// Where logs should go. It has no effect, and clients can read it back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogDestination {
    Group(Arc<str>),
    /// A folder's default group.
    Folder(Arc<str>),
}

/// What of a resource's connections is logged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogOptions {
    pub disabled: bool,
    /// Kept for clients that read it back.
    pub destination: Option<LogDestination>,
    /// `LogLevel.Level` of the API: 0 is all.
    pub min_level: u8,
}

/// A device's other name for its topics.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Alias {
    /// What topics begin with when it is used.
    pub alias: Arc<str>,
    /// What that stands for: `$devices/<own ID>` or any topic below it.
    pub prefix: Arc<str>,
}

/// An export of a registry to a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    pub id: ResourceId,
    pub name: Arc<str>,
    /// The filter; empty is all.
    pub filter: Arc<str>,
    pub database: Arc<str>,
    pub stream: Arc<str>,
    pub service_account: Arc<str>,
    /// When it was added.
    pub created_at: WallTime,
}

/// What an update replaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Unique in its parent unless empty.
    pub name: Arc<str>,
    pub description: Arc<str>,
    /// Keys and values for people and scripts.
    pub labels: BTreeMap<Arc<str>, Arc<str>>,
    /// `None` unless given; never of a device.
    pub log: Option<Box<LogOptions>>,
    /// Of a device only.
    pub aliases: Vec<Alias>,
}

/// A registry, device, broker or user. IDs are unique over all kinds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    /// Its ID, and the username of its credentials.
    pub id: ResourceId,
    /// What it is, and where.
    pub parent: ResourceParent,
    /// When it was created.
    pub created_at: WallTime,
    pub status: Status,
    /// Where its settings or status changed last; an update names it, so that two never mix.
    pub version: LogPosition,
    /// What an update replaces.
    pub settings: Settings,
    /// At most [`limits::MAX_PASSWORDS`](crate::limits::MAX_PASSWORDS).
    pub passwords: Vec<Password>,
    /// At most [`limits::MAX_CERTIFICATES`](crate::limits::MAX_CERTIFICATES).
    pub certificates: Vec<Certificate>,
    /// Of a registry only; at most one.
    pub exports: Vec<Export>,
}

impl Resource {
    /// An active resource with a name and nothing else.
    pub fn new(id: ResourceId, parent: ResourceParent, name: &str) -> Self {
        Self {
            id,
            parent,
            created_at: WallTime::default(),
            status: Status::Active,
            version: LogPosition::default(),
            settings: Settings {
                name: name.into(),
                ..Settings::default()
            },
            passwords: Vec::new(),
            certificates: Vec::new(),
            exports: Vec::new(),
        }
    }

    /// A registry with a name and nothing else.
    pub fn registry(id: ResourceId, folder: FolderId, name: &str) -> Self {
        Self::new(id, ResourceParent::Registry(folder), name)
    }

    /// A device with a name and nothing else.
    pub fn device(id: ResourceId, registry: ResourceId, name: &str) -> Self {
        Self::new(id, ResourceParent::Device(registry), name)
    }

    /// A broker with a name and nothing else.
    pub fn broker(id: ResourceId, folder: FolderId, name: &str) -> Self {
        Self::new(id, ResourceParent::Broker(folder), name)
    }

    /// It and one more password.
    #[must_use]
    pub fn with_password(mut self, password: Password) -> Self {
        self.passwords.push(password);
        self
    }

    /// Its name, maybe empty.
    pub fn name(&self) -> &Arc<str> {
        &self.settings.name
    }

    /// Who logs in with its credentials.
    pub fn principal(&self) -> Principal {
        match self.parent {
            ResourceParent::Registry(_) => Principal {
                space: SpaceId::Registry(self.id),
                actor: Actor::Registry,
            },
            ResourceParent::Device(registry) => Principal {
                space: SpaceId::Registry(registry),
                actor: Actor::Device(self.id),
            },
            ResourceParent::Broker(_) => Principal {
                space: SpaceId::Broker(self.id),
                actor: Actor::Broker,
            },
            ResourceParent::User(space) => Principal {
                space,
                actor: Actor::User(self.id),
            },
        }
    }

    /// The space that it is, if it is one.
    pub fn space(&self) -> Option<SpaceId> {
        match self.parent {
            ResourceParent::Registry(_) => Some(SpaceId::Registry(self.id)),
            ResourceParent::Device(_) | ResourceParent::User(_) => None,
            ResourceParent::Broker(_) => Some(SpaceId::Broker(self.id)),
        }
    }
}
