//! One item of an import: from its message to what it makes, or why it cannot.

use mainstay_core::{
    ids::{FolderId, ResourceId},
    state::catalog::{
        Catalog, Certificate, CertificateText, Conflict, Resource, ResourceParent, Status as State,
    },
    time::WallTime,
};
use mainstay_proto::{
    mainstay::v1::{ImportItem, import_item::Item},
    yandex::cloud::iot::{broker::v1 as broker, devices::v1 as devices},
};
use prost_types::Timestamp;

use crate::{
    context::to_proto::{self, quoted},
    identity::passwords::check_existing_password,
    mqtt::auth::new_certificate,
    services::{fleet::rules, resources::RequestedSettings},
};

const DELETING: &str = "status: it is being deleted";

/// What an item makes.
#[derive(Clone, Debug)]
pub(super) enum ImportedItem {
    Resource(Box<Resource>),
    Certificate(ResourceId, Certificate, Option<CertificateText>),
    /// In plain text; hashed only if it has to be.
    Password(ResourceId, Secret),
}

/// A password in plain text.
#[derive(Clone)]
pub(super) struct Secret(pub(super) String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(..)")
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ItemStatus {
    Created,
    Unchanged,
    Conflict(String),
    Invalid(String),
}

impl ImportedItem {
    /// Items of a lower phase are created first.
    pub(super) fn phase(&self) -> usize {
        match self {
            Self::Resource(resource) => match resource.parent {
                ResourceParent::Registry(_) | ResourceParent::Broker(_) => 0,
                ResourceParent::Device(_) | ResourceParent::User(_) => 1,
            },
            Self::Certificate(..) | Self::Password(..) => 2,
        }
    }

    /// The resource itself, or whose certificate or password it is.
    pub(super) fn owner(&self) -> ResourceId {
        match self {
            Self::Resource(resource) => resource.id,
            Self::Certificate(owner, ..) | Self::Password(owner, _) => *owner,
        }
    }

    /// Whether the request names the folder itself, and not a registry or owner in it.
    pub(super) fn names_its_folder(&self) -> bool {
        match self {
            Self::Resource(resource) => !matches!(resource.parent, ResourceParent::Device(_)),
            Self::Certificate(..) | Self::Password(..) => false,
        }
    }

    /// Only `AccessService` changes the credentials of users.
    pub(super) fn is_credential_of_user(&self, catalog: &Catalog) -> bool {
        let owner = catalog.get(&self.owner());
        !matches!(self, Self::Resource(_))
            && owner.is_some_and(|owner| matches!(owner.parent, ResourceParent::User(_)))
    }

    /// What the catalog says if registry or owner do not exist.
    pub(super) fn unknown_owner(&self) -> Conflict {
        match self {
            Self::Resource(_) => Conflict::NoParent,
            Self::Certificate(..) | Self::Password(..) => Conflict::NotFound,
        }
    }

    /// The folder that a right is needed on; none if its owner does not exist.
    pub(super) fn folder(&self, catalog: &Catalog) -> Option<FolderId> {
        match self {
            Self::Resource(resource) => catalog.folder(resource),
            Self::Certificate(owner, ..) | Self::Password(owner, _) => {
                catalog.folder(catalog.get(owner)?)
            }
        }
    }
}

pub(super) fn read(
    item: &ImportItem,
    now: WallTime,
    most_aliases: usize,
) -> Result<ImportedItem, String> {
    match &item.item {
        Some(Item::Registry(asked)) => {
            let new = NewResource {
                id: &asked.id,
                place: ResourceParent::Registry(folder(&asked.folder_id)?),
                created_at: asked.created_at.as_ref(),
                settings: RequestedSettings::new(&asked.name, &asked.description, &asked.labels)
                    .with_log(asked.log_options.as_ref()),
            };
            let mut made = new.read(now, most_aliases)?;
            made.status = match devices::registry::Status::try_from(asked.status) {
                Ok(devices::registry::Status::Disabled) => State::Disabled,
                Ok(devices::registry::Status::Deleting) => return Err(DELETING.to_owned()),
                Ok(_) => State::Active,
                Err(_) => return Err(format!("status: {} is unknown", asked.status)),
            };
            Ok(ImportedItem::Resource(made))
        }
        Some(Item::Device(asked)) => {
            let new = NewResource {
                id: &asked.id,
                place: ResourceParent::Device(id("registry_id", &asked.registry_id)?),
                created_at: asked.created_at.as_ref(),
                settings: RequestedSettings::new(&asked.name, &asked.description, &asked.labels)
                    .with_aliases(&asked.topic_aliases),
            };
            let made = new.read(now, most_aliases)?;
            if asked.status == i32::from(devices::device::Status::Deleting) {
                return Err(DELETING.to_owned());
            }
            Ok(ImportedItem::Resource(made))
        }
        Some(Item::Broker(asked)) => {
            let new = NewResource {
                id: &asked.id,
                place: ResourceParent::Broker(folder(&asked.folder_id)?),
                created_at: asked.created_at.as_ref(),
                settings: RequestedSettings::new(&asked.name, &asked.description, &asked.labels)
                    .with_log(asked.log_options.as_ref()),
            };
            let made = new.read(now, most_aliases)?;
            if asked.status == i32::from(broker::broker::Status::Deleting) {
                return Err(DELETING.to_owned());
            }
            Ok(ImportedItem::Resource(made))
        }
        Some(Item::RegistryCertificate(asked)) => {
            let owner = ("registry_id", &*asked.registry_id);
            certificate(owner, &asked.certificate_data, &asked.created_at, now)
        }
        Some(Item::DeviceCertificate(asked)) => {
            let owner = ("device_id", &*asked.device_id);
            certificate(owner, &asked.certificate_data, &asked.created_at, now)
        }
        Some(Item::BrokerCertificate(asked)) => {
            let owner = ("broker_id", &*asked.broker_id);
            certificate(owner, &asked.certificate_data, &asked.created_at, now)
        }
        Some(Item::Password(asked)) => {
            check_existing_password(asked.password.as_bytes())
                .map_err(|problem| format!("password: {problem}"))?;
            Ok(ImportedItem::Password(
                id("id", &asked.id)?,
                Secret(asked.password.clone()),
            ))
        }
        None => Err("item: empty".to_owned()),
    }
}

/// The fields that items of all kinds of resources have.
struct NewResource<'a> {
    id: &'a str,
    place: ResourceParent,
    created_at: Option<&'a Timestamp>,
    settings: RequestedSettings<'a>,
}

impl NewResource<'_> {
    fn read(self, now: WallTime, most_aliases: usize) -> Result<Box<Resource>, String> {
        let asked = &self.settings;
        let mut made = Resource::new(id("id", self.id)?, self.place, asked.name);
        made.created_at = time(self.created_at, now)?;
        rules::check(asked.name, asked.description, asked.labels)?;
        made.settings = asked
            .settings(made.id, most_aliases)
            .map_err(|status| status.message().to_owned())?;
        Ok(Box::new(made))
    }
}

/// `owner` is a field with its value.
fn certificate(
    (field, owner): (&str, &str),
    text: &str,
    created_at: &Option<Timestamp>,
    now: WallTime,
) -> Result<ImportedItem, String> {
    let owner = id(field, owner)?;
    let checked = new_certificate::check(text.as_bytes())
        .map_err(|unfit| format!("certificate_data: {unfit}"))?;
    let created_at = time(created_at.as_ref(), now)?;
    let text = checked.stored_text(text);
    let certificate = checked.into_stored(created_at);
    Ok(ImportedItem::Certificate(owner, certificate, text))
}

fn id(field: &str, text: &str) -> Result<ResourceId, String> {
    text.parse().map_err(|error| format!("{field}: {error}"))
}

fn folder(text: &str) -> Result<FolderId, String> {
    text.parse().map_err(|error| format!("folder_id: {error}"))
}

/// Now, unless there is one.
fn time(time: Option<&Timestamp>, now: WallTime) -> Result<WallTime, String> {
    match time {
        None => Ok(now),
        Some(time) => to_proto::wall(time)
            .ok_or_else(|| "created_at: expected a time from 1678 to 2261".to_owned()),
    }
}

/// Why a resource that is there is not the one of the import; nothing if it is. One without a time of creation has
/// `now` and fits any.
pub(super) fn difference(present: &Resource, made: &Resource, now: WallTime) -> Option<String> {
    let (a, b) = (&present.settings, &made.settings);
    let field = if present.parent != made.parent {
        return Some(match (&present.parent, &made.parent) {
            (ResourceParent::Device(here), ResourceParent::Device(there)) => {
                format!(
                    "registry_id: the device is in {here} in the cluster, but in {there} in the import"
                )
            }
            (ResourceParent::Registry(here), ResourceParent::Registry(there))
            | (ResourceParent::Broker(here), ResourceParent::Broker(there)) => {
                format!("folder_id: {here} in the cluster, but {there} in the import")
            }
            (here, _) => format!("id: already used by a {}", here.kind()),
        });
    } else if a.name != b.name {
        format!(
            "name: {} in the cluster, but {} in the import",
            quoted(&a.name),
            quoted(&b.name)
        )
    } else if a.description != b.description {
        "description: differs from the existing resource".to_owned()
    } else if a.labels != b.labels {
        "labels: differ from the existing resource".to_owned()
    } else if a.aliases != b.aliases {
        "topic_aliases: differ from the existing resource".to_owned()
    } else if a.log != b.log {
        "log_options: differ from the existing resource".to_owned()
    } else if present.created_at != made.created_at && made.created_at != now {
        "created_at: differs from the existing resource".to_owned()
    } else if present.status != made.status {
        "status: differs from the existing resource".to_owned()
    } else {
        return None;
    };
    Some(field)
}
