//! The routes from connections to registries and brokers. All tenants share the listeners, so only an admin of all
//! folders changes routes. An operation belongs to the registry or broker of its route.

use mainstay_core::{
    ids::SpaceId,
    state::{
        catalog::{AccessEdit, Edit, LoginRoute, Operation as StoredOperation, RouteKey},
        replica::Replica,
    },
};
use mainstay_proto::{
    mainstay::v1::{DeleteRouteRequest, ListRoutesResponse, Route, SetRouteRequest},
    yandex::cloud::operation::Operation,
};
use rustls::pki_types::DnsName;
use tonic::Status;

use crate::{
    context::{
        api_context::{ApiContext, PlannedChange},
        authenticated_request::AuthenticatedRequest,
        change_method::part_of,
        field_mask::Paths,
        repeated_request::{self, Comparison, first_difference},
        to_proto::{self, quoted},
    },
    identity::rights::Action,
    mqtt::shards::ListenerKind,
    runtime::tls::canonical_server_name,
    services::access::{demo_route::is_demo_route, fields::invalid, lookup, messages},
};

pub(crate) fn route_key(server_name: &str, listener: &str) -> Result<RouteKey, Status> {
    // Nodes may differ in their listeners, so one that is off here is accepted.
    let listeners = ListenerKind::ALL.map(ListenerKind::name);
    match (server_name, listener) {
        ("", "") => Ok(RouteKey::Default),
        ("", _) if listeners.contains(&listener) => Ok(RouteKey::Listener(listener.into())),
        ("", "plain") => Err(invalid(
            "listener",
            "the listener that the log calls plain is called mqtt here",
        )),
        ("", _) => {
            let (expected, found) = (listeners.join(", "), quoted(listener));
            let problem = format!("expected one of {expected}; found {found}");
            Err(invalid("listener", problem))
        }
        (_, "") if DnsName::try_from(server_name).is_ok() => {
            let name = canonical_server_name(server_name);
            Ok(RouteKey::ServerName(name.into()))
        }
        (_, "") => Err(invalid(
            "server_name",
            format!(
                "expected a DNS name such as mqtt.example.com, not an IP address, and without wildcard or port; \
                 found {}",
                quoted(server_name)
            ),
        )),
        _ => Err(invalid(
            "listener",
            "cannot be set together with server_name",
        )),
    }
}

/// The route of a request, to `space`.
pub(crate) fn login_route(
    state: &Replica,
    space: SpaceId,
    request: &SetRouteRequest,
) -> Result<LoginRoute, Status> {
    if request.allow_any_login {
        lookup::check_release_0_4(state.level(), "allow_any_login")?;
        return Ok(LoginRoute::for_any_login(space));
    }
    Ok(LoginRoute {
        space,
        allows_anonymous: request.allow_anonymous,
        allows_any_login: false,
    })
}

pub(super) fn list(caller: &AuthenticatedRequest, state: &Replica) -> ListRoutesResponse {
    let catalog = state.catalog();
    let visible = catalog
        .routes()
        .filter(|(_, route)| caller.identity.knows(catalog, &route.space.id()));
    let routes = visible.map(|(key, route)| messages::route(key, route));
    let default = catalog.route(&RouteKey::Default);
    ListRoutesResponse {
        routes: routes.collect(),
        default_is_demo: is_demo_route(catalog, &RouteKey::Default)
            && default.is_some_and(|route| caller.identity.knows(catalog, &route.space.id())),
    }
}

pub(super) async fn set(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &SetRouteRequest,
) -> Result<Operation, Status> {
    let (key, name) = authorize(caller, &request.server_name, &request.listener)?;
    let id = request.space_id.as_str();
    let compare = |_: &Replica, kept: &StoredOperation| {
        let made: Route = repeated_request::response(kept)?;
        let wanted = merged(request, Some(&made))?;
        Ok(first_difference([
            ("server_name or listener", part_of(kept) == name),
            (
                "allow_anonymous",
                made.allow_anonymous == (wanted.allow_anonymous || wanted.allow_any_login),
            ),
            (
                "allow_any_login",
                made.allow_any_login == wanted.allow_any_login,
            ),
        ]))
    };
    let plan = |state: &Replica| {
        let (space, folder) = lookup::space(caller, state, Action::Change, id)?;
        let stored = state.catalog().route(&key);
        let stored = stored.map(|stored| messages::route(&key, stored));
        let route = login_route(state, space, &merged(request, stored.as_ref())?)?;
        let key = key.clone();
        let change = PlannedChange {
            part: name.clone(),
            response: to_proto::any(&messages::route(&key, route)),
            edit: Edit::Access(Box::new(AccessEdit::set_route(key, route))),
        };
        Ok((space.id(), folder, change))
    };
    context.write(caller, Some(id), compare, plan).await
}

/// The complete route after the request.
///
/// Both options admit clients, and Protobuf does not send `false`. A request without a mask therefore replaces the route:
/// otherwise one that means to close it would leave it open.
fn merged(request: &SetRouteRequest, stored: Option<&Route>) -> Result<SetRouteRequest, Status> {
    let mask = request.update_mask.as_ref();
    let Some(mask) = mask.filter(|mask| !mask.paths.is_empty()) else {
        return Ok(request.clone());
    };
    let paths = Paths::of(Some(mask), request, request)?;
    let mut before = request.clone();
    match stored {
        Some(stored) if stored.space_id == request.space_id => {
            let closes = paths.contains("allow_anonymous") && !request.allow_anonymous;
            before.allow_anonymous = stored.allow_anonymous;
            before.allow_any_login = stored.allow_any_login && !closes;
        }
        Some(_) if !paths.contains("space_id") => {
            return Err(Status::failed_precondition(
                "space_id: the route leads to another registry or broker; to move it, name space_id in update_mask",
            ));
        }
        // Anonymous access to one space does not carry over to another.
        Some(_) | None => {}
    }
    paths.merge(request, &before)
}

pub(super) async fn delete(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &DeleteRouteRequest,
) -> Result<Operation, Status> {
    let (key, name) = authorize(caller, &request.server_name, &request.listener)?;
    let compare = |_: &Replica, kept: &StoredOperation| {
        let is_same = part_of(kept) == name;
        Ok(Comparison::of("server_name or listener", is_same))
    };
    let plan = |state: &Replica| {
        let route = state.catalog().route(&key);
        let route = route.ok_or_else(|| Status::not_found(format!("no such route: {name}")))?;
        let id = route.space.id();
        let (_, folder) = lookup::space(caller, state, Action::Change, id.as_str())?;
        let change = PlannedChange {
            edit: Edit::Access(Box::new(AccessEdit::DeleteRoute { key: key.clone() })),
            part: name.clone(),
            response: to_proto::empty(),
        };
        Ok((id, folder, change))
    };
    context.write(caller, None, compare, plan).await
}

/// The route's key, and its name in operations and in the audit log.
fn authorize(
    caller: &AuthenticatedRequest,
    server_name: &str,
    listener: &str,
) -> Result<(RouteKey, String), Status> {
    caller.identity.check_admin()?;
    let key = route_key(server_name, listener)?;
    let name = match &key {
        RouteKey::ServerName(name) => format!("server_name:{name}"),
        RouteKey::Listener(name) => format!("listener:{name}"),
        RouteKey::Default => "default".to_owned(),
    };
    caller.set_name(&name);
    Ok((key, name))
}
