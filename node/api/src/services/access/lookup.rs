//! Finds the spaces, users and issuers that a caller may see. One in another folder looks like an unknown ID.
//!
//! A lookup for a change also checks the feature level, so no method proposes an edit that an older node cannot apply.

use std::sync::Arc;

use mainstay_core::{
    ids::{FolderId, SpaceId},
    state::{
        catalog::{Issuer, Resource},
        replica::{FeatureLevel, Replica},
    },
};
use tonic::Status;

use crate::{
    context::{
        authenticated_request::AuthenticatedRequest, resource_kind::ResourceKind, to_proto::quoted,
    },
    identity::rights::Action,
};

pub(super) fn resource<'a>(
    caller: &AuthenticatedRequest,
    state: &'a Replica,
    action: Action,
    kind: ResourceKind,
    id: &str,
) -> Result<(&'a Arc<Resource>, FolderId), Status> {
    let found = caller.find(state, action, kind, id)?;
    if action != Action::Read {
        check_level(state)?;
    }
    Ok(found)
}

pub(super) fn space(
    caller: &AuthenticatedRequest,
    state: &Replica,
    action: Action,
    id: &str,
) -> Result<(SpaceId, FolderId), Status> {
    let found = caller.space(state, action, id)?;
    if action != Action::Read {
        check_level(state)?;
    }
    Ok(found)
}

pub(super) fn issuer<'a>(
    caller: &AuthenticatedRequest,
    state: &'a Replica,
    action: Action,
    space_id: &str,
    name: &str,
) -> Result<(SpaceId, FolderId, &'a Arc<Issuer>), Status> {
    caller.set_name(name);
    let (space, folder) = space(caller, state, action, space_id)?;
    let issuer = issuer_named(state, space, name).ok_or_else(|| missing(space, "issuer", name))?;
    Ok((space, folder, issuer))
}

pub(super) fn issuer_named<'a>(
    state: &'a Replica,
    space: SpaceId,
    name: &str,
) -> Option<&'a Arc<Issuer>> {
    let mut issuers = state.catalog().issuers(&space);
    issuers.find(|one| *one.name == *name)
}

pub(super) fn missing(space: SpaceId, what: &str, name: &str) -> Status {
    let (kind, id, name) = (ResourceKind::of(space).word(), space.id(), quoted(name));
    Status::not_found(format!("name: {kind} {id} has no {what} named {name}"))
}

/// For a setting that nodes of 0.3 cannot store.
pub(super) fn check_release_0_4(level: FeatureLevel, field: &str) -> Result<(), Status> {
    if level >= FeatureLevel::RELEASE_0_4 {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "{field}: this setting needs feature level {}, and the cluster is at {}: upgrade all nodes, then run \
         `mainstay cluster finalize`",
        FeatureLevel::RELEASE_0_4.0,
        level.0
    )))
}

pub(crate) fn check_level(state: &Replica) -> Result<(), Status> {
    if state.level() >= FeatureLevel::MQTT5 {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "users, roles, issuers and routes need feature level {}, and the cluster is at {}: upgrade all \
         nodes, then run `mainstay cluster finalize`",
        FeatureLevel::MQTT5.0,
        state.level().0
    )))
}
