//! ListPresence and GetPresence. Both read only the replicated state, so they need no other node to respond.

use std::{collections::BTreeSet, sync::Arc};

use mainstay_core::state::{
    catalog::{Resource, ResourceParent},
    replica::Replica,
};
use mainstay_proto::mainstay::v1;
use tonic::Status;

use crate::{
    context::{
        api_context::ApiContext,
        authenticated_request::AuthenticatedRequest,
        paging::{self, PageRequest},
        resource_kind::ResourceKind,
        to_proto::{self, quoted},
    },
    identity::rights::Action,
};

pub(super) async fn list(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &v1::ListPresenceRequest,
) -> Result<v1::ListPresenceResponse, Status> {
    let state = context.cluster().read().await?;
    let (space, _) = caller.space(&state, Action::Read, &request.space_id)?;
    if ResourceKind::of(space) != ResourceKind::Registry {
        return Err(Status::invalid_argument(
            "space_id: expected a registry, found a broker, which has no devices",
        ));
    }
    let mut selected = BTreeSet::new();
    for (at, text) in request.device_ids.iter().enumerate() {
        let id = text.parse().map_err(|error| {
            Status::invalid_argument(format!("device_ids[{at}]: {}: {error}", quoted(text)))
        })?;
        selected.insert(id);
    }
    let (catalog, parent) = (state.catalog(), ResourceParent::Device(space.id()));
    let devices = |after| -> Box<dyn Iterator<Item = &Arc<Resource>>> {
        if selected.is_empty() {
            return Box::new(catalog.list(&parent, after));
        }
        let ids = selected.iter().filter(move |id| Some(**id) > after);
        let found = ids.filter_map(|id| catalog.get(id));
        Box::new(found.filter(|device| device.parent == parent))
    };
    let page = PageRequest {
        list: "presence",
        of: &request.space_id,
        size: request.page_size.into(),
        token: &request.page_token,
    };
    // 1,000 entries are far below the size limit of a page.
    let (devices, next_page_token) = page.read(paging::id, devices, paging::place_of, |_| 0)?;
    Ok(v1::ListPresenceResponse {
        devices: devices.iter().map(|one| presence(&state, one)).collect(),
        next_page_token,
    })
}

pub(super) async fn get(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &v1::GetPresenceRequest,
) -> Result<v1::Presence, Status> {
    let (kind, id) = (ResourceKind::Device, &request.device_id);
    let found = context.find(caller, Action::Read, kind, id).await?;
    Ok(presence(&found.state, &found.resource))
}

fn presence(state: &Replica, device: &Resource) -> v1::Presence {
    let presence = state.presence(&device.principal());
    v1::Presence {
        device_id: device.id.to_string(),
        device_name: device.name().to_string(),
        online: presence.is_online,
        time: presence.time.map(to_proto::time),
        reason: presence.reason().unwrap_or_default().to_owned(),
    }
}
