//! ListPresence and GetPresence. Both read only the replicated state, so they need no other node to respond.

use std::{collections::BTreeSet, sync::Arc};

use mainstay_core::{
    ids::ResourceId,
    state::{
        catalog::{Resource, ResourceParent},
        replica::Replica,
    },
};
use mainstay_proto::mainstay::v1;
use tonic::Status;

use crate::{
    context::{
        api_context::ApiContext,
        authenticated_request::AuthenticatedRequest,
        paging::{self, PageRequest},
        resource_kind::ResourceKind,
        sorted_list::{Direction, Search, natural_key},
        to_proto::{self, quoted},
    },
    identity::rights::Action,
    runtime::tasks::blocking,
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
    let request = request.clone();
    let page = blocking(move || page(&state, space.id(), &selected, &request)).await;
    page.map_err(|error| Status::internal(error.to_string()))?
}

fn page(
    state: &Replica,
    registry: ResourceId,
    selected: &BTreeSet<ResourceId>,
    request: &v1::ListPresenceRequest,
) -> Result<v1::ListPresenceResponse, Status> {
    let (catalog, parent) = (state.catalog(), ResourceParent::Device(registry));
    let devices = |after| -> Box<dyn Iterator<Item = &Arc<Resource>>> {
        if selected.is_empty() {
            return Box::new(catalog.list(&parent, after));
        }
        let ids = selected.iter().filter(move |id| Some(**id) > after);
        let found = ids.filter_map(|id| catalog.get(id));
        Box::new(found.filter(|device| device.parent == parent))
    };
    let search = Search::new(&request.search);
    let matching = |after| devices(after).filter(|device| search.matches(device.name()));
    let page = PageRequest {
        list: if request.order_by_name {
            "presence by name"
        } else {
            "presence"
        },
        of: &request.space_id,
        size: request.page_size.into(),
        token: &request.page_token,
    };
    let (devices, next_page_token) = if request.order_by_name {
        let keyed =
            matching(None).map(|one| (natural_key(&[one.name()], one.id.as_str().as_bytes()), one));
        page.read_sorted(Direction::new(request.descending), keyed, |one| {
            presence(state, one)
        })?
    } else {
        // 1,000 entries are far below the size limit of a page.
        let (devices, token) = page.read(paging::id, matching, paging::place_of, |_| 0)?;
        (
            devices.iter().map(|one| presence(state, one)).collect(),
            token,
        )
    };
    Ok(v1::ListPresenceResponse {
        devices,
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
        device_description: device.settings.description.to_string(),
        online: presence.is_online,
        time: presence.time.map(to_proto::time),
        reason: presence.reason().unwrap_or_default().to_owned(),
    }
}
