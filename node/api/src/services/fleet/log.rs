//! Checks who may read a connection log. The lines come from `cluster::monitoring`.

use mainstay_proto::mainstay::v1::{ListLogRequest, ListLogResponse};
use tonic::Status;

use crate::{
    context::{
        api_context::ApiContext, authenticated_request::AuthenticatedRequest,
        resource_kind::ResourceKind, to_proto,
    },
    identity::rights::Action,
};

pub(super) async fn read(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    asked: &ListLogRequest,
) -> Result<ListLogResponse, Status> {
    let state = context.cluster().read().await?;
    let catalog = state.catalog();
    let resource = asked
        .resource_id
        .parse()
        .ok()
        .and_then(|id| catalog.get(&id));
    let found = resource.and_then(|resource| Some((resource, catalog.folder(resource)?)));
    let unknown = || ResourceKind::Device.not_found(&asked.resource_id);
    let (resource, folder) = found.ok_or_else(unknown)?;
    caller
        .identity
        .check_found(Action::Read, &folder, unknown)?;
    let mut asked = asked.clone();
    // What is older is of a deleted resource that had the same ID.
    if let Some(made) = catalog.made_at(&resource.id) {
        let since = asked.since.as_ref().and_then(to_proto::wall);
        if since.is_none_or(|since| since < made) {
            asked.since = Some(to_proto::time(made));
        }
    }
    context.options().log.list(resource.id, &asked).await
}
