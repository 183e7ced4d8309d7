//! The roles of a registry or broker. Their operations belong to it, and name the role in their metadata.

use mainstay_core::state::{
    catalog::{AccessEdit, Edit, Operation as StoredOperation, UserLimits, UserRole},
    replica::Replica,
};
use mainstay_proto::{
    mainstay::v1::{
        DeleteRoleRequest, GetRoleRequest, ListRolesRequest, ListRolesResponse, Role,
        SetRoleRequest,
    },
    yandex::cloud::operation::Operation,
};
use prost::Message;
use tonic::Status;

use crate::{
    context::{
        api_context::{ApiContext, PlannedChange},
        authenticated_request::AuthenticatedRequest,
        change_method::part_of,
        changed_fields,
        field_mask::Paths,
        paging::PageRequest,
        repeated_request::{self, Comparison, first_difference},
        to_proto,
    },
    identity::rights::Action,
    services::access::{fields, lookup, messages},
};

pub(crate) fn role(
    state: &Replica,
    request: &SetRoleRequest,
) -> Result<(UserRole, UserLimits), Status> {
    let requested = request.limits.unwrap_or_default();
    let limit = |value: Option<i64>| {
        let value = value.map(u32::try_from).transpose();
        value.map_err(|error| fields::invalid("limits", error))
    };
    let limits = UserLimits {
        max_connections: limit(requested.max_connections)?,
        messages_per_second: limit(requested.messages_per_second)?,
        bytes_per_second: limit(requested.bytes_per_second)?,
    };
    if !limits.is_empty() {
        lookup::check_release_0_4(state.level(), "limits")?;
    }
    let role = UserRole {
        name: request.name.as_str().into(),
        description: request.description.as_str().into(),
        rules: fields::rules(state.level(), &request.rules)?,
    };
    Ok((role, limits))
}

pub(super) fn get(
    caller: &AuthenticatedRequest,
    state: &Replica,
    request: &GetRoleRequest,
) -> Result<Role, Status> {
    let (space, _) = lookup::space(caller, state, Action::Read, &request.space_id)?;
    let role = state.catalog().role(&space, &request.name);
    let role = role.ok_or_else(|| lookup::missing(space, "role", &request.name))?;
    let limits = state.catalog().role_limits(&space, &role.name);
    Ok(messages::role(space, role, limits))
}

pub(super) fn list(
    caller: &AuthenticatedRequest,
    state: &Replica,
    request: &ListRolesRequest,
) -> Result<ListRolesResponse, Status> {
    let (space, _) = lookup::space(caller, state, Action::Read, &request.space_id)?;
    let page = PageRequest {
        list: "roles",
        of: &request.space_id,
        size: request.page_size,
        token: &request.page_token,
    };
    // Sorts as the list does: the built-in roles first.
    let position = |name: &str| {
        let is_custom = UserRole::built_in(&space)
            .iter()
            .all(|one| *one.name != *name);
        [&[u8::from(is_custom)], name.as_bytes()].concat()
    };
    let entries = |after: Option<Vec<u8>>| {
        let roles = state.catalog().roles(&space);
        let later = roles.filter(move |role| Some(position(&role.name)) > after);
        later.map(|role| {
            messages::role(space, role, state.catalog().role_limits(&space, &role.name))
        })
    };
    let (roles, next_page_token) = page.read(
        |position| Ok(position.to_vec()),
        entries,
        |last: &Role| position(&last.name),
        Message::encoded_len,
    )?;
    Ok(ListRolesResponse {
        roles,
        next_page_token,
    })
}

pub(super) async fn set(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &SetRoleRequest,
) -> Result<Operation, Status> {
    let id = request.space_id.as_str();
    caller.set_name(&request.name);
    let compare = |_: &Replica, kept: &StoredOperation| {
        let made: Role = repeated_request::response(kept)?;
        let wanted = merged(request, Some(&made))?;
        Ok(first_difference([
            ("name", made.name == request.name),
            ("description", made.description == wanted.description),
            ("rules", made.rules == wanted.rules),
            (
                "limits",
                made.limits.unwrap_or_default() == wanted.limits.unwrap_or_default(),
            ),
        ]))
    };
    let plan = |state: &Replica| {
        let (space, folder) = lookup::space(caller, state, Action::Change, id)?;
        let (catalog, name) = (state.catalog(), &request.name);
        let before = catalog
            .role(&space, name)
            .map(|stored| messages::role(space, stored, catalog.role_limits(&space, name)));
        let (role, limits) = role(state, &merged(request, before.as_ref())?)?;
        let after = messages::role(space, &role, limits);
        caller.set_fields(&changed_fields::between(
            &before.unwrap_or_default(),
            &after,
        ));
        let change = PlannedChange {
            part: request.name.clone(),
            response: to_proto::any(&after),
            edit: Edit::Access(Box::new(AccessEdit::set_role(space, role, limits))),
        };
        Ok((space.id(), folder, change))
    };
    context.write(caller, Some(id), compare, plan).await
}

/// The complete role after the request.
fn merged(request: &SetRoleRequest, stored: Option<&Role>) -> Result<SetRoleRequest, Status> {
    let mut before = request.clone();
    if let Some(stored) = stored {
        before.description.clone_from(&stored.description);
        before.rules.clone_from(&stored.rules);
        before.limits = stored.limits;
    }
    Paths::of(request.update_mask.as_ref(), request, &before)?.merge(request, &before)
}

pub(super) async fn delete(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &DeleteRoleRequest,
) -> Result<Operation, Status> {
    let (id, name) = (request.space_id.as_str(), request.name.as_str());
    caller.set_name(name);
    let compare =
        |_: &Replica, kept: &StoredOperation| Ok(Comparison::of("name", part_of(kept) == name));
    let plan = |state: &Replica| {
        let (space, folder) = lookup::space(caller, state, Action::Change, id)?;
        if state.catalog().role(&space, name).is_none() {
            return Err(lookup::missing(space, "role", name));
        }
        let edit = AccessEdit::DeleteRole {
            space,
            name: name.into(),
        };
        let change = PlannedChange {
            edit: Edit::Access(Box::new(edit)),
            part: name.to_owned(),
            response: to_proto::empty(),
        };
        Ok((space.id(), folder, change))
    };
    context.write(caller, Some(id), compare, plan).await
}
