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
use tonic::Status;

use crate::{
    context::{
        api_context::{ApiContext, PlannedChange, new_id},
        authenticated_request::AuthenticatedRequest,
        change_method::part_of,
        conflict,
        repeated_request::first_difference,
        to_proto,
    },
    identity::rights::Action,
    services::integrations::{changes, messages, repeated, settings},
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
        let (id, created_at) = match state.integrations().connection(&folder, &asked.database) {
            Some(stored) => (stored.id, stored.created_at),
            None => (new_id()?, context.cluster().now()),
        };
        let connection = StreamConnection {
            id,
            folder: folder.clone(),
            database: asked.database.as_str().into(),
            created_at,
            settings: changes::rules(context, true).connection(id, asked)?,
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

fn folder(caller: &AuthenticatedRequest, id: &str) -> Result<FolderId, Status> {
    // First, so that the audit line of a refusal has the folder.
    let folder = caller.folder(Action::Administer, id);
    caller.identity.check_admin()?;
    folder
}
