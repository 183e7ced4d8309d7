//! ImportUsers: proposes the users that differ from the stored ones as one edit, without an operation.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use mainstay_core::{
    ids::{ResourceId, SpaceId},
    state::{
        catalog::{
            AccessEdit, Catalog, Change, Edit, IdentityUpdate, Password, Resource, ResourceParent,
        },
        replica::{FeatureLevel, Outcome, Refusal},
    },
    time::WallTime,
};
use mainstay_proto::mainstay::v1::{ImportUsersRequest, ImportUsersResponse, UserSpec};
use tonic::{Code, Status};

use crate::{
    context::{
        access_conflict,
        api_context::ApiContext,
        audit::{self, ImportAudit},
        authenticated_request::AuthenticatedRequest,
        consequences,
        to_proto::quoted,
    },
    identity::{passwords::Hasher, rights::Action},
    services::access::{
        fields::{self, invalid, within},
        lookup,
        new_user::NewUser,
        omissions,
    },
};

pub(super) async fn run(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &ImportUsersRequest,
) -> Result<ImportUsersResponse, Status> {
    let mut audit = ImportAudit::default();
    let result = import(context, caller, request, &mut audit).await;
    let code = result.as_ref().map_or_else(Status::code, |_| Code::Ok);
    if code != Code::Ok {
        audit.refused = request.users.len();
        audit
            .refused_resources
            .extend(request.space_id.parse::<ResourceId>().ok());
    }
    if !request.dry_run || code != Code::Ok {
        let (event, subject) = (caller.method.event(), caller.identity.subject);
        audit::import(&event, subject, &audit, &caller.request_id, code);
    }
    result
}

async fn import(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &ImportUsersRequest,
    audit: &mut ImportAudit,
) -> Result<ImportUsersResponse, Status> {
    caller.check_precondition()?;
    let state = context.cluster().read().await?;
    let (space, folder) = lookup::space(caller, &state, Action::Change, &request.space_id)?;
    audit.folders.insert(folder);
    let (catalog, now) = (state.catalog(), context.cluster().now());
    let users = check(catalog, state.level(), space, &request.users)?;
    let total = users.len();
    let created = users.iter().filter(|(_, old)| old.is_none()).count();
    let mut pending = Vec::new();
    for (new, present) in users {
        if present.is_some() || !request.dry_run {
            let user = ImportedUser { new, present };
            pending.push(user.into_change(context.hasher(), catalog, now));
        }
    }
    let compared = pending.len();
    // No more than the hasher runs at once, so that the passwords of other requests do not wait for all of these.
    let changes = stream::iter(pending).buffered(context.hasher().concurrency());
    let changes: Vec<Option<IdentityUpdate>> = changes.try_collect().await?;
    let users: Vec<IdentityUpdate> = changes.into_iter().flatten().collect();
    let unchanged = compared - users.len();
    if !request.dry_run {
        let ids: Vec<_> = users.iter().map(|user| user.id).collect();
        let before = context.cluster().newest();
        let edit = Edit::Access(Box::new(AccessEdit::ImportUsers {
            space,
            users: users.clone(),
        }));
        propose(context, space, users, now).await?;
        let after = context.cluster().newest();
        let mut warnings = consequences::suspended(&before, &after, &space);
        warnings.extend(crate::context::managed::hand_edit_warnings(
            &before, &after, &edit,
        ));
        caller.add_warnings(warnings);
        audit.changed.extend(ids);
        (audit.created, audit.unchanged) = (created, unchanged);
    }
    let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    Ok(ImportUsersResponse {
        created: count(created),
        updated: count(total - created - unchanged),
        unchanged: count(unchanged),
    })
}

/// Each user, with the one that it replaces.
fn check<'a>(
    catalog: &'a Catalog,
    level: FeatureLevel,
    space: SpaceId,
    specs: &[UserSpec],
) -> Result<Vec<(NewUser, Option<&'a Resource>)>, Status> {
    let mut positions = BTreeMap::new();
    let mut users = Vec::with_capacity(specs.len());
    for (at, spec) in specs.iter().enumerate() {
        let in_user = |error: Status| within(format_args!("users[{at}]"), &error);
        let new = NewUser::check(level, spec).map_err(in_user)?;
        fields::check_no_prefix(space, &spec.name).map_err(in_user)?;
        if let Some(first) = positions.insert(&spec.name, at) {
            let problem = format!("{} is also the name of users[{first}]", quoted(&spec.name));
            return Err(in_user(invalid("name", problem)));
        }
        let present = catalog.login_named(&space, &spec.name);
        let present = present.and_then(|id| catalog.get(&id)).map(|one| &**one);
        if let Some(device) = present.filter(|one| one.parent != ResourceParent::User(space)) {
            return Err(in_user(access_conflict::login_taken(catalog, device.id)));
        }
        if let Some(stored) = present.and_then(|user| catalog.identity(&user.id)) {
            omissions::check_import(catalog, space, &stored.settings, &new.settings)
                .map_err(in_user)?;
        }
        users.push((new, present));
    }
    Ok(users)
}

struct ImportedUser<'a> {
    new: NewUser,
    present: Option<&'a Resource>,
}

impl ImportedUser<'_> {
    /// `None` if the stored user is the same.
    async fn into_change(
        self,
        hasher: &Hasher,
        catalog: &Catalog,
        now: WallTime,
    ) -> Result<Option<IdentityUpdate>, Status> {
        let update = self.new.into_update(hasher, self.present, now).await?;
        let is_unchanged = self.present.is_some_and(|user| {
            let has_same = |new: &Vec<Password>| {
                new.len() == user.passwords.len()
                    && new.iter().all(|one| user.passwords.contains(one))
            };
            let identity = catalog.identity(&user.id);
            identity.is_some_and(|identity| {
                identity.settings == update.settings.imported_over(&identity.settings)
            }) && update.description.as_ref() == Some(&user.settings.description)
                && update.passwords.as_ref().is_none_or(has_same)
        });
        Ok((!is_unchanged).then_some(update))
    }
}

async fn propose(
    context: &ApiContext,
    space: SpaceId,
    users: Vec<IdentityUpdate>,
    at: WallTime,
) -> Result<(), Status> {
    if users.is_empty() {
        // An earlier attempt may have failed while a node still had to close connections.
        return Ok(context.cluster().wait_for_all_nodes().await?);
    }
    let edit = AccessEdit::ImportUsers { space, users };
    let change = Change {
        at,
        edit: Edit::Access(Box::new(edit.clone())),
        operation: None,
    };
    match context.cluster().change(change).await? {
        (Outcome::Done(_) | Outcome::Unchanged, _) => Ok(()),
        (Outcome::Refused(Refusal::Conflict(conflict)), state) => {
            Err(access_conflict::status(conflict, &edit, state.catalog()))
        }
        (Outcome::Refused(refusal), _) => Err(Status::unavailable(refusal.to_string())),
    }
}
