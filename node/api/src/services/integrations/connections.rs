//! Sets and deletes the Kafka connections through which exports deliver.

use mainstay_core::{
    ids::FolderId,
    state::{
        catalog::{Edit, Operation as Kept},
        integrations::{IntegrationEdit, StreamConnection},
        replica::Replica,
    },
};
use mainstay_proto::{
    mainstay::v1::{DeleteStreamConnectionRequest, SetStreamConnectionRequest},
    yandex::cloud::operation::Operation,
};
use mainstay_targets::secrets;
use tonic::Status;

use crate::{
    context::{
        api_context::{ApiContext, PlannedChange, new_id},
        authenticated_request::AuthenticatedRequest,
        change_method::part_of,
        conflict,
        field_mask::Paths,
        repeated_request::first_difference,
        to_proto,
    },
    identity::rights::Action,
    services::integrations::{changes, messages, repeated, settings, update},
};

pub(super) async fn set(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    asked: &SetStreamConnectionRequest,
) -> Result<Operation, Status> {
    let folder = folder(caller, &asked.folder_id)?;
    let compare = |state: &_, kept: &_| repeated::connection(state, kept, asked);
    let plan = |state: &Replica| {
        settings::check_level(state)?;
        let stored = state.integrations().connection(&folder, &asked.database);
        let (id, created_at) = match stored {
            Some(stored) => (stored.id, stored.created_at),
            None => (new_id()?, context.cluster().now()),
        };
        let mut rules = changes::rules(context, true);
        // A limit that was allowed before `limits.spool_bytes` was lowered must not block other changes.
        let own_limit = stored.and_then(|stored| stored.settings.backlog_bytes);
        rules.max_backlog_bytes = rules.max_backlog_bytes.max(own_limit.unwrap_or(0));
        let connection = StreamConnection {
            id,
            folder: folder.clone(),
            database: asked.database.as_str().into(),
            created_at,
            settings: rules.connection(id, &merged(asked, stored.map(|stored| &**stored))?)?,
        };
        let change = PlannedChange {
            part: asked.database.clone(),
            response: to_proto::any(&messages::connection(state, &connection)),
            edit: Edit::Integration(Box::new(IntegrationEdit::SetConnection(connection))),
        };
        Ok((id, folder.clone(), change))
    };
    context.write(caller, None, compare, plan).await
}

pub(super) async fn delete(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    asked: &DeleteStreamConnectionRequest,
) -> Result<Operation, Status> {
    let folder = folder(caller, &asked.folder_id)?;
    let compare = |_: &Replica, kept: &Kept| {
        Ok(first_difference([
            ("folder_id", kept.folder == folder),
            ("database", part_of(kept) == asked.database),
        ]))
    };
    let plan = |state: &Replica| {
        let stored = state.integrations().connection(&folder, &asked.database);
        let stored = stored.ok_or_else(|| conflict::no_connection(&folder, &asked.database))?;
        let edit = IntegrationEdit::DeleteConnection {
            folder: folder.clone(),
            database: stored.database.clone(),
        };
        let change = PlannedChange {
            edit: Edit::Integration(Box::new(edit)),
            part: asked.database.clone(),
            response: to_proto::empty(),
        };
        Ok((stored.id, folder.clone(), change))
    };
    context.write(caller, None, compare, plan).await
}

/// The complete settings after the request, with the secrets that it may keep.
fn merged(
    request: &SetStreamConnectionRequest,
    stored: Option<&StreamConnection>,
) -> Result<SetStreamConnectionRequest, Status> {
    let before = stored.map_or_else(|| request.clone(), messages::connection_request);
    let paths = Paths::of(request.update_mask.as_ref(), request, &before)?;
    let after = paths.merge(request, &before)?;
    if let Some(stored) = stored {
        let unnamed = paths.merge(&SetStreamConnectionRequest::default(), &before)?;
        let [old, new, kept] =
            [before.kafka, after.kafka.clone(), unnamed.kafka].map(messages::kafka_target);
        update::check_exposure("", (&old, &new), &kept)?;
        if !secrets::has_references(&stored.settings.target) {
            update::check_literals("", kept)?;
        }
    }
    Ok(after)
}

fn folder(caller: &AuthenticatedRequest, id: &str) -> Result<FolderId, Status> {
    // First, so that the audit line of a refusal has the folder.
    let folder = caller.folder(Action::Administer, id);
    caller.identity.check_admin()?;
    folder
}
