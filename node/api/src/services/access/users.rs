//! Reads, creates, updates and deletes users, and explains their permissions.

use std::sync::Arc;

use mainstay_core::{
    ids::{ResourceId, SpaceId},
    limits::MAX_PASSWORDS,
    state::{
        catalog::{
            AccessEdit, Catalog, Edit, Identity, IdentitySettings, IdentityUpdate,
            Operation as StoredOperation, Password, Resource, ResourceParent, RuleAction,
        },
        replica::Replica,
    },
};
use mainstay_proto::{
    mainstay::v1::{
        CheckAccessRequest, CheckAccessResponse, CreateUserRequest, ListUsersRequest,
        ListUsersResponse, UpdateUserRequest, User, UserSpec, rule,
    },
    yandex::cloud::operation::Operation,
};
use prost::Message;
use tonic::Status;

use crate::{
    context::{
        api_context::{ApiContext, PlannedChange, new_id},
        authenticated_request::AuthenticatedRequest,
        paging::{self, PageRequest},
        repeated_request::{self, Comparison, by_id_alone},
        resource_kind::ResourceKind,
        sorted_list::{Direction, Search, natural_key},
        to_proto::{self, quoted},
    },
    identity::rights::Action,
    runtime::tasks::blocking,
    services::access::{
        fields::{self, invalid, within},
        lookup, messages,
        new_user::{ANONYMOUS_PASSWORD, NewUser},
        omissions,
        passwords::NewPasswords,
    },
};

/// Of one user in a list: counting takes a step for each.
const COUNTED_CONNECTIONS: usize = 10_000;

pub(super) fn get(
    caller: &AuthenticatedRequest,
    state: &Replica,
    id: &str,
) -> Result<User, Status> {
    let (user, _) = lookup::resource(caller, state, Action::Read, ResourceKind::User, id)?;
    Ok(messages::user(
        state.catalog(),
        user,
        identity(state.catalog(), user)?,
    ))
}

pub(super) async fn list(
    caller: &AuthenticatedRequest,
    state: Arc<Replica>,
    request: &ListUsersRequest,
) -> Result<ListUsersResponse, Status> {
    let (space, _) = lookup::space(caller, &state, Action::Read, &request.space_id)?;
    if request.with_password_hashes {
        let checked = caller.identity.check_admin();
        checked.map_err(|denied| {
            Status::permission_denied(format!("with_password_hashes: {}", denied.message()))
        })?;
    }
    if request.anonymous && !request.name.is_empty() {
        return Err(invalid("name", "the anonymous user has no name"));
    }
    let request = request.clone();
    let list = move || {
        let (users, next_page_token) = page(&state, space, &request)?;
        let counted = users.iter().filter(|_| request.with_connections);
        let connections = counted.filter_map(|user| {
            let principal = state.catalog().get(&user.id.parse().ok()?)?.principal();
            let count = state
                .connections_of(&principal)
                .take(COUNTED_CONNECTIONS)
                .count();
            (count > 0).then(|| (user.id.clone(), to_proto::signed(count as u64)))
        });
        Ok(ListUsersResponse {
            connections: connections.collect(),
            users,
            next_page_token,
        })
    };
    blocking(list)
        .await
        .map_err(|error| Status::internal(error.to_string()))?
}

fn page(
    state: &Replica,
    space: SpaceId,
    request: &ListUsersRequest,
) -> Result<(Vec<User>, String), Status> {
    let (catalog, parent) = (state.catalog(), ResourceParent::User(space));
    let message = |user: &Arc<Resource>| {
        let identity = catalog.identity(&user.id)?;
        let mut message = messages::user(catalog, user, identity);
        if request.with_last_login
            && let Some(grant) = state.last_grant(&user.id)
        {
            messages::add_last_login(&mut message, grant);
        }
        if request.with_password_hashes {
            for (shown, stored) in message.passwords.iter_mut().zip(&user.passwords) {
                shown.hash = stored.phc.to_string();
            }
        }
        (!catalog.is_deleting(user)).then_some(message)
    };
    if request.anonymous || !request.name.is_empty() {
        let named = catalog.login_named(&space, &request.name);
        let named = named.and_then(|id| catalog.get(&id));
        let user = named.filter(|one| one.parent == parent).and_then(message);
        return Ok((user.into_iter().collect(), String::new()));
    }
    let search = Search::new(&request.search);
    let matching = |after| {
        let users = catalog
            .list(&parent, after)
            .filter(|user| !catalog.is_deleting(user));
        let named =
            users.filter_map(|user| Some((user, &*catalog.identity(&user.id)?.settings.login)));
        named.filter(|(_, name)| search.matches(name))
    };
    let page = PageRequest {
        list: if request.order_by_name {
            "users by name"
        } else {
            "users"
        },
        of: &request.space_id,
        size: request.page_size,
        token: &request.page_token,
    };
    if request.order_by_name {
        let keyed = matching(None)
            .map(|(user, name)| (natural_key(&[name], user.id.as_str().as_bytes()), user));
        let direction = Direction::new(request.descending);
        return page.read_sorted(direction, keyed, |user| message(user).unwrap_or_default());
    }
    page.read(
        paging::id,
        |after| matching(after).filter_map(|(user, _)| message(user)),
        |last: &User| last.id.as_bytes().to_vec(),
        Message::encoded_len,
    )
}

pub(super) fn check_access(
    caller: &AuthenticatedRequest,
    state: &Replica,
    request: &CheckAccessRequest,
) -> Result<CheckAccessResponse, Status> {
    let kind = ResourceKind::User;
    let (user, _) = lookup::resource(caller, state, Action::Read, kind, &request.user_id)?;
    let action = match request.action() {
        rule::Action::Publish => RuleAction::Publish,
        rule::Action::Read => RuleAction::Read,
        rule::Action::Join => RuleAction::Join,
        rule::Action::All | rule::Action::Unspecified => {
            return Err(invalid("action", "expected PUBLISH, READ or JOIN"));
        }
    };
    let (principal, topic) = (user.principal(), &request.topic);
    let check =
        crate::context::permissions::check(state, &principal, &request.client_id, action, topic)
            .map_err(|error| invalid("topic", format!("{}: {error}", quoted(topic))))?;
    let mut response = CheckAccessResponse {
        allowed: check.is_allowed,
        reason: check.reason,
        ..Default::default()
    };
    if let Some((role, index, rule)) = check.rule {
        response.rule = Some(messages::rule(&rule));
        response.role = role.as_deref().unwrap_or_default().to_owned();
        response.position = i64::try_from(index + 1).unwrap_or(i64::MAX);
    }
    Ok(response)
}

pub(super) async fn create(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &CreateUserRequest,
) -> Result<Operation, Status> {
    let no_spec = UserSpec::default();
    let spec = request.user.as_ref().unwrap_or(&no_spec);
    caller.set_name(&spec.name);
    caller.set_fields(&fields::masked(None, &set_fields(spec))?);
    // First, so that a caller without permission does not make this node hash.
    let state = context.cluster().read().await?;
    let (space, folder) = lookup::space(caller, &state, Action::Change, &request.space_id)?;
    let new = NewUser::check(state.level(), spec).map_err(|error| within("user", &error))?;
    drop(state);
    fields::check_no_prefix(space, &spec.name).map_err(|error| within("user", &error))?;
    let now = context.cluster().now();
    let mut user = Resource::new(new_id()?, ResourceParent::User(space), "");
    user.created_at = now;
    user.settings.description = Arc::clone(&new.description);
    user.passwords = new.passwords.hash(context.hasher(), &[], now).await?;
    let identity = Identity {
        settings: new.settings.clone(),
        ..Identity::default()
    };
    let compare = |state: &Replica, kept: &StoredOperation| {
        let made: User = repeated_request::response(kept)?;
        if made.space_id != request.space_id {
            return Ok(Comparison::Differs("space_id"));
        }
        let all = set_fields(spec).map(|(field, _)| field);
        Ok(match first_difference(spec, &all, &made) {
            Some(field) => Comparison::Differs(field),
            None => new
                .passwords
                .compare(&[], &made.passwords, passwords(state, kept.resource)),
        })
    };
    let plan = |state: &Replica| {
        lookup::space(caller, state, Action::Change, &request.space_id)?;
        let edit = AccessEdit::CreateUser {
            space,
            user: identity_update(&user, &identity),
        };
        Ok((
            user.id,
            folder.clone(),
            planned(state, edit, &user, &identity),
        ))
    };
    context
        .write_at(caller, None, Some(now), compare, plan)
        .await
}

pub(super) async fn update(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &UpdateUserRequest,
) -> Result<Operation, Status> {
    let (id, kind) = (request.user_id.as_str(), ResourceKind::User);
    let no_spec = UserSpec::default();
    let spec = request.user.as_ref().unwrap_or(&no_spec);
    let mask = fields::masked(request.update_mask.as_ref(), &set_fields(spec))?;
    caller.set_fields(&mask);
    let (keep, replaces_passwords) = (&request.keep_password_ids, mask.contains(&"passwords"));
    let (mut new, mut hashed) = (NewPasswords::default(), Vec::new());
    if replaces_passwords {
        let found = context.find(caller, Action::Change, kind, id).await?;
        new = NewPasswords::check(&spec.passwords).map_err(|error| within("user", &error))?;
        let (present, now) = (&found.resource.passwords, context.cluster().now());
        hashed = new.hash(context.hasher(), present, now).await?;
    } else if !keep.is_empty() {
        let problem = "expected only with passwords in update_mask";
        return Err(invalid("keep_password_ids", problem));
    }
    let compare = |state: &Replica, kept: &StoredOperation| {
        let made: User = repeated_request::response(kept)?;
        Ok(match first_difference(spec, &mask, &made) {
            Some(field) => Comparison::Differs(field),
            None if replaces_passwords => {
                new.compare(keep, &made.passwords, passwords(state, kept.resource))
            }
            None => Comparison::Same,
        })
    };
    let plan = |state: &Replica| {
        let (stored, folder) = lookup::resource(caller, state, Action::Change, kind, id)?;
        let mut user = Resource::clone(stored);
        let mut identity = identity(state.catalog(), stored)?.clone();
        caller.set_name(&identity.settings.login);
        let attributes = identity.settings.attributes.clone();
        apply(state, spec, &mask, &mut user, &mut identity.settings)
            .map_err(|error| within("user", &error))?;
        if let ResourceParent::User(space) = stored.parent {
            let rules = omissions::rules_of(state.catalog(), space, &identity.settings);
            omissions::check_attributes(
                "user.attributes",
                (&attributes, &identity.settings.attributes),
                rules,
            )?;
        }
        if replaces_passwords {
            user.passwords = rotated(stored, keep, &hashed)?;
        }
        let edit = AccessEdit::UpdateIdentity {
            update: identity_update(&user, &identity),
            expected: Some(stored.version),
        };
        Ok((user.id, folder, planned(state, edit, &user, &identity)))
    };
    context.write(caller, Some(id), compare, plan).await
}

/// The user is gone when this returns, and its name is free.
pub(super) async fn delete(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    id: &str,
) -> Result<Operation, Status> {
    let plan = |catalog: &Catalog, user: &Resource| {
        if let Some(identity) = catalog.identity(&user.id) {
            caller.set_name(&identity.settings.login);
        }
        Ok(PlannedChange {
            edit: Edit::Delete { id: user.id },
            part: String::new(),
            response: to_proto::empty(),
        })
    };
    let deleted = context.change(caller, ResourceKind::User, id, by_id_alone, plan);
    let operation = deleted.await?;
    if let Ok(id) = id.parse() {
        context.purge(id).await?;
    }
    Ok(operation)
}

fn identity<'a>(catalog: &'a Catalog, user: &Resource) -> Result<&'a Identity, Status> {
    let identity = catalog.identity(&user.id).map(|identity| &**identity);
    identity.ok_or_else(|| ResourceKind::User.not_found(user.id.as_str()))
}

fn passwords(state: &Replica, user: ResourceId) -> &[Password] {
    let user = state.catalog().get(&user);
    user.map_or(&[], |user| &user.passwords)
}

fn identity_update(user: &Resource, identity: &Identity) -> IdentityUpdate {
    IdentityUpdate {
        id: user.id,
        settings: identity.settings.clone(),
        description: Some(Arc::clone(&user.settings.description)),
        passwords: Some(user.passwords.clone()),
    }
}

fn planned(
    state: &Replica,
    edit: AccessEdit,
    user: &Resource,
    identity: &Identity,
) -> PlannedChange {
    PlannedChange {
        edit: Edit::Access(Box::new(edit)),
        part: String::new(),
        response: to_proto::any(&messages::user(state.catalog(), user, identity)),
    }
}

fn set_fields(spec: &UserSpec) -> [(&'static str, bool); 7] {
    [
        ("name", !spec.name.is_empty()),
        ("description", !spec.description.is_empty()),
        ("rules", !spec.rules.is_empty()),
        ("roles", !spec.roles.is_empty()),
        ("attributes", !spec.attributes.is_empty()),
        ("disabled", spec.disabled),
        ("passwords", !spec.passwords.is_empty()),
    ]
}

/// Passwords are not compared.
fn first_difference(spec: &UserSpec, mask: &[&'static str], made: &User) -> Option<&'static str> {
    mask.iter().copied().find(|field| match *field {
        "name" => spec.name != made.name,
        "description" => spec.description != made.description,
        "rules" => spec.rules != made.rules,
        "roles" => spec.roles != made.roles,
        "attributes" => spec.attributes != made.attributes,
        "disabled" => spec.disabled != made.disabled,
        _ => false,
    })
}

/// Validates only the fields of the mask, so that no value from a certificate or token prevents disabling a user.
fn apply(
    state: &Replica,
    spec: &UserSpec,
    mask: &[&str],
    user: &mut Resource,
    settings: &mut IdentitySettings,
) -> Result<(), Status> {
    let is_anonymous = settings.login.is_empty();
    if spec.anonymous && !is_anonymous {
        return Err(invalid("anonymous", "a named user cannot become anonymous"));
    }
    for field in mask {
        match *field {
            "name" if spec.name == *settings.login => {}
            "name" if is_anonymous => {
                return Err(invalid("name", "the anonymous user has no name"));
            }
            "name" => {
                fields::check_login_name(&spec.name)?;
                fields::check_no_prefix(user.principal().space, &spec.name)?;
                settings.login = spec.name.as_str().into();
            }
            "description" => user.settings.description = spec.description.as_str().into(),
            "rules" => settings.rules = fields::rules(state.level(), &spec.rules)?,
            "roles" => settings.roles = fields::names(&spec.roles),
            "attributes" => {
                settings.attributes = fields::attributes(&spec.attributes)?;
            }
            "disabled" => settings.is_disabled = spec.disabled,
            "passwords" if is_anonymous && !spec.passwords.is_empty() => {
                return Err(invalid("passwords", ANONYMOUS_PASSWORD));
            }
            _ => {}
        }
    }
    Ok(())
}

/// The passwords after an update: the stored ones that stay, then the new ones.
fn rotated(user: &Resource, keep: &[String], new: &[Password]) -> Result<Vec<Password>, Status> {
    let has = |id: &str| user.passwords.iter().any(|one| one.id.as_str() == id);
    if let Some(at) = keep.iter().position(|id| !has(id)) {
        // Without the value, which may be the password itself.
        return Err(Status::not_found(format!(
            "keep_password_ids[{at}]: user {} has no password with this ID",
            user.id
        )));
    }
    let mut passwords = user.passwords.clone();
    passwords.retain(|stored| {
        keep.iter().any(|id| id == stored.id.as_str())
            || new.iter().any(|one| one.phc == stored.phc)
    });
    let is_new = |one: &&Password| user.passwords.iter().all(|stored| stored.phc != one.phc);
    passwords.extend(new.iter().filter(is_new).cloned());
    if passwords.len() > MAX_PASSWORDS {
        return Err(Status::failed_precondition(format!(
            "user.passwords: a user can have at most {MAX_PASSWORDS} passwords, and would have {}",
            passwords.len()
        )));
    }
    Ok(passwords)
}
