//! The clients that a list may show: what the request selects, within the caller's folder.

use mainstay_core::{
    ids::{FolderId, Principal, ResourceId, SessionKey, SpaceId},
    state::{
        catalog::{Catalog, ResourceParent},
        replica::Replica,
    },
};
use tonic::Status;

use crate::{
    context::authenticated_request::AuthenticatedRequest,
    identity::rights::{self, Action},
};

/// Each is a set of ranges of [`SessionKey`]s.
#[derive(Clone, Debug)]
pub(crate) enum Scope {
    All,
    Folder(FolderId),
    Space(SpaceId),
    Principal(Principal),
    /// The filters contradict each other.
    Empty,
}

/// The fields of a request; each may be empty. A space or principal may be given by its name.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Selection<'a> {
    pub(super) folder_id: &'a str,
    pub(super) space_id: &'a str,
    pub(super) principal_id: &'a str,
}

impl Scope {
    pub(crate) fn new(
        caller: &AuthenticatedRequest,
        state: &Replica,
        selection: Selection<'_>,
    ) -> Result<Self, Status> {
        let (grant, catalog) = (&caller.identity.grant, state.catalog());
        let mut scope = grant.folder.clone().map_or(Self::All, Self::Folder);
        if !selection.folder_id.is_empty() {
            scope = Self::Folder(caller.folder(Action::Read, selection.folder_id)?);
        }
        if !selection.space_id.is_empty() {
            let name = selection.space_id;
            let space = match caller.space(state, Action::Read, name) {
                Ok((space, _)) => space,
                Err(error) => {
                    let is_named = |space: &SpaceId| {
                        catalog
                            .get(&space.id())
                            .is_some_and(|one| **one.name() == *name)
                    };
                    only(
                        caller,
                        scope.spaces(catalog).filter(is_named),
                        "space_id",
                        error,
                    )?
                }
            };
            let any = SessionKey::first_of(space, None).principal;
            scope = scope.narrowed(catalog, &any, Self::Space(space));
        }
        if !selection.principal_id.is_empty() {
            let name = selection.principal_id;
            let principal = caller
                .principal(state, Action::Read, name)
                .or_else(|error| {
                    let named = scope.spaces(catalog).filter_map(|space| {
                        let device = catalog.named(&ResourceParent::Device(space.id()), name);
                        Some(
                            catalog
                                .get(&device.or_else(|| catalog.login_named(&space, name))?)?
                                .principal(),
                        )
                    });
                    only(caller, named, "principal_id", error)
                })?;
            scope = scope.narrowed(catalog, &principal, Self::Principal(principal));
        }
        // Last, so that an ID of another tenant is not found for any role.
        rights::check(grant, Action::Read, grant.folder.as_ref())?;
        Ok(scope)
    }

    pub(super) fn contains(&self, catalog: &Catalog, principal: &Principal) -> bool {
        match self {
            Self::All => true,
            Self::Folder(folder) => catalog
                .get(&principal.space.id())
                .is_some_and(|space| match (&space.parent, principal.space) {
                    (ResourceParent::Registry(own), SpaceId::Registry(_))
                    | (ResourceParent::Broker(own), SpaceId::Broker(_)) => own == folder,
                    _ => false,
                }),
            Self::Space(space) => principal.space == *space,
            Self::Principal(own) => principal == own,
            Self::Empty => false,
        }
    }

    /// Whether it has clients of this registry or broker.
    pub(crate) fn has_space(&self, catalog: &Catalog, space: SpaceId) -> bool {
        match self {
            Self::Principal(principal) => principal.space == space,
            _ => self.contains(catalog, &SessionKey::first_of(space, None).principal),
        }
    }

    pub(super) fn spaces<'a>(&'a self, catalog: &'a Catalog) -> impl Iterator<Item = SpaceId> + 'a {
        let all = catalog.spaces().map(|(space, _)| space);
        all.filter(|space| self.has_space(catalog, *space))
    }

    /// Where a scan of all clients starts.
    pub(super) fn lowest_key() -> SessionKey {
        SessionKey::first_of(SpaceId::Registry(ResourceId::LOWEST), None)
    }

    /// The lowest key of the scope that is not below `key`.
    pub(super) fn seek(&self, catalog: &Catalog, key: &SessionKey) -> Option<SessionKey> {
        if self.contains(catalog, &key.principal) {
            return Some(key.clone());
        }
        let first = match self {
            Self::All | Self::Empty => return None,
            Self::Folder(folder) => {
                SessionKey::first_of(next_space(catalog, folder, key.principal.space)?, None)
            }
            Self::Space(space) => SessionKey::first_of(*space, None),
            Self::Principal(principal) => SessionKey::first_of(principal.space, Some(*principal)),
        };
        (first > *key).then_some(first)
    }

    fn narrowed(self, catalog: &Catalog, member: &Principal, narrower: Self) -> Self {
        if self.contains(catalog, member) {
            narrower
        } else {
            Self::Empty
        }
    }
}

/// The one that has a name. Without one, the error is that of the text as an ID.
fn only<T>(
    caller: &AuthenticatedRequest,
    mut named: impl Iterator<Item = T>,
    field: &str,
    error: Status,
) -> Result<T, Status> {
    if !Action::Read.is_of(caller.identity.grant.role) {
        return Err(error);
    }
    match (named.next(), named.next()) {
        (Some(one), None) => Ok(one),
        (None, _) => Err(error),
        (Some(_), Some(_)) => Err(Status::invalid_argument(format!(
            "{field}: several have this name; give the ID, or select a folder, registry or broker"
        ))),
    }
}

/// Registries sort before brokers.
fn next_space(catalog: &Catalog, folder: &FolderId, after: SpaceId) -> Option<SpaceId> {
    let first = |parent: fn(FolderId) -> ResourceParent, after: Option<ResourceId>| {
        catalog.list(&parent(folder.clone()), after).next()?.space()
    };
    match after {
        SpaceId::Registry(id) => first(ResourceParent::Registry, Some(id))
            .or_else(|| first(ResourceParent::Broker, None)),
        SpaceId::Broker(id) => first(ResourceParent::Broker, Some(id)),
    }
}
