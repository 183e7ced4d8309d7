//! The kinds of resources, and how a client names one of them.

use std::sync::Arc;

use mainstay_core::{
    ids::{FolderId, SpaceId},
    state::catalog::{Catalog, Resource},
};
use tonic::Status;

use crate::context::to_proto::quoted;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResourceKind {
    Registry,
    Device,
    Broker,
    User,
}

impl ResourceKind {
    pub(crate) fn of(space: SpaceId) -> Self {
        match space {
            SpaceId::Registry(_) => Self::Registry,
            SpaceId::Broker(_) => Self::Broker,
        }
    }

    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Registry => "registry",
            Self::Device => "device",
            Self::Broker => "broker",
            Self::User => "user",
        }
    }

    /// The resource of this kind with an ID, and its folder.
    pub(crate) fn find<'a>(
        self,
        catalog: &'a Catalog,
        id: &str,
    ) -> Result<(&'a Arc<Resource>, FolderId), Status> {
        let resource = id.parse().ok().and_then(|id| catalog.get(&id));
        resource
            .filter(|resource| resource.parent.kind() == self.word())
            .and_then(|resource| Some((resource, catalog.folder(resource)?)))
            .ok_or_else(|| self.not_found(id))
    }

    pub(crate) fn not_found(self, id: &str) -> Status {
        let (kind, id) = (self.word(), quoted(id));
        Status::not_found(format!("{kind}_id: no {kind} has the ID {id}"))
    }
}
