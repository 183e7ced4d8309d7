//! What differs between registries, devices and brokers. Each kind has a file that says it.

use mainstay_core::{
    ids::{FolderId, ResourceId},
    state::catalog::{Catalog, Certificate, Password, Resource, ResourceParent},
};
use prost::Name;

use crate::{
    context::resource_kind::ResourceKind, services::resources::settings::RequestedSettings,
};

/// A kind of resource, as its public message.
pub(crate) trait PublicResource: Name + Default + 'static {
    const KIND: ResourceKind;
    const PARENT: Parent;
    /// What an update can change: the paths that its mask can have.
    const FIELDS: &'static [&'static str];
    type Certificate: Name;
    type Password: Name;

    /// The resource may not be in the catalog yet, or be about to change there.
    fn message(catalog: &Catalog, resource: &Resource) -> Self;

    /// The field that says in what it is, and what that has.
    fn parent(&self) -> (&'static str, &str);

    /// What creations and updates set, as they would ask for it.
    fn settings(&self) -> RequestedSettings<'_>;

    fn certificate(owner: ResourceId, certificate: &Certificate, pem: String) -> Self::Certificate;

    fn password(owner: ResourceId, password: &Password) -> Self::Password;
}

/// In what the resources of a kind are.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Parent {
    Folder(fn(FolderId) -> ResourceParent),
    Registry,
}
