//! What the source yields: a resource with all that belongs to it.

use std::sync::Arc;

use mainstay_core::ids::ResourceId;
use mainstay_proto::mainstay::v1::{ImportItem, import_item::Item};

use super::Position;

/// The kinds of items, in the order of the summary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::fleet) enum ItemKind {
    Registry,
    Device,
    Broker,
    RegistryCertificate,
    DeviceCertificate,
    BrokerCertificate,
    Password,
    // From here on also the order in which they are written.
    Role,
    User,
    DeviceLogin,
    Issuer,
    RevokedCertificate,
    Route,
}

impl ItemKind {
    pub(in crate::fleet) const ALL: [Self; 13] = [
        Self::Registry,
        Self::Device,
        Self::Broker,
        Self::RegistryCertificate,
        Self::DeviceCertificate,
        Self::BrokerCertificate,
        Self::Password,
        Self::Role,
        Self::User,
        Self::DeviceLogin,
        Self::Issuer,
        Self::RevokedCertificate,
        Self::Route,
    ];

    pub(in crate::fleet) fn plural(self) -> &'static str {
        match self {
            Self::Registry => "registries",
            Self::Device => "devices",
            Self::Broker => "brokers",
            Self::RegistryCertificate => "registry certificates",
            Self::DeviceCertificate => "device certificates",
            Self::BrokerCertificate => "broker certificates",
            Self::Password => "passwords",
            Self::Role => "roles",
            Self::User => "users",
            Self::DeviceLogin => "device logins",
            Self::Issuer => "issuers",
            Self::RevokedCertificate => "revoked certificates",
            Self::Route => "routes",
        }
    }

    /// Its place in [`ItemKind::ALL`].
    pub(in crate::fleet) fn index(self) -> usize {
        self as usize
    }
}

/// One item to import.
#[derive(Clone, Debug)]
pub(in crate::fleet) struct Entry {
    pub(in crate::fleet) kind: ItemKind,
    pub(in crate::fleet) item: Item,
    pub(in crate::fleet) at: Position,
    /// SHA-256 of a certificate.
    pub(in crate::fleet) fingerprint: Option<[u8; 32]>,
}

impl Entry {
    pub(in crate::fleet) fn to_item(&self) -> ImportItem {
        ImportItem {
            item: Some(self.item.clone()),
        }
    }
}

/// A resource, first, with its certificates and passwords.
#[derive(Clone, Debug)]
pub(in crate::fleet) struct Group {
    pub(in crate::fleet) id: ResourceId,
    /// Of a device: its registry.
    pub(in crate::fleet) registry: Option<Arc<Parent>>,
    pub(in crate::fleet) entries: Vec<Entry>,
}

/// The registry of devices.
#[derive(Debug)]
pub(in crate::fleet) struct Parent {
    pub(in crate::fleet) id: ResourceId,
    pub(in crate::fleet) item: ImportItem,
}
