//! Clients with their subscriptions and last disconnects, for GetClient and Explain.

use mainstay_core::{
    ids::{ClientId, Principal, SessionKey},
    protocol::{codec::QoS, topic::TopicFilter},
    state::replica::Replica,
    time::WallTime,
};
use mainstay_proto::{
    internal::v1::{ConnectionDetails, DisconnectRecord, DisconnectsRequest},
    mainstay::v1::{ClientDetails, Disconnect, GetClientRequest, Subscription},
};
use tonic::Status;

use crate::{
    cluster::monitoring::{CLIENT_DISCONNECTS, NodeRecords},
    context::{
        api_context::ApiContext,
        authenticated_request::AuthenticatedRequest,
        to_proto::{self, signed},
    },
    identity::rights::Action,
    services::clients::messages::{self, ask_owners, live_owner, not_found},
};

/// The clients of one principal that Explain examines.
pub(super) const PRINCIPAL_CLIENTS: usize = 20;
/// Of the subscriptions of all clients in one response: half of gRPC's default message size.
const SUBSCRIPTION_BYTES: usize = 2 * 1024 * 1024;

pub(super) async fn get(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &GetClientRequest,
) -> Result<ClientDetails, Status> {
    let state = context.cluster().read().await?;
    let key = SessionKey {
        principal: caller.principal(&state, Action::Read, &request.principal_id)?,
        client_id: ClientId(request.client_id.as_str().into()),
    };
    let keys = std::slice::from_ref(&key);
    let (disconnects, (connections, missing)) = tokio::join!(
        disconnects(context, &state, key.principal, Some(&key.client_id)),
        ask_owners(context, &state, keys, SUBSCRIPTION_BYTES as u32),
    );
    let connection = connections.into_iter().next().flatten();
    let mut details = details(context, &state, &key, connection, &disconnects);
    details.missing_nodes = union(missing, disconnects.missing);
    let has_session =
        state.session(&key).is_some() || state.persistent_sessions().number(&key).is_some();
    if !has_session && details.disconnects.is_empty() {
        let error = not_found(&key);
        if details.missing_nodes.is_empty() {
            return Err(error);
        }
        return Err(Status::not_found(format!(
            "{}, but nodes that did not respond may know its disconnects: {}",
            error.message(),
            details.missing_nodes.join(", ")
        )));
    }
    Ok(details)
}

/// Some clients of a principal, and the nodes that did not respond. Connected clients come first, then offline sessions,
/// then clients of which only disconnects are known.
pub(super) async fn of_principal(
    context: &ApiContext,
    state: &Replica,
    principal: Principal,
) -> (Vec<ClientDetails>, Vec<String>) {
    let from = SessionKey::first_of(principal.space, Some(principal));
    let is_own = |key: &&SessionKey| key.principal == principal;
    let owned = state.owners_from(&from).map(|(key, _)| key);
    let connected: Vec<SessionKey> = owned
        .take_while(is_own)
        .filter(|key| live_owner(state, key).is_some())
        .take(PRINCIPAL_CLIENTS)
        .cloned()
        .collect();
    let bytes = SUBSCRIPTION_BYTES / connected.len().max(1);
    let (disconnects, (connections, missing)) = tokio::join!(
        disconnects(context, state, principal, None),
        ask_owners(context, state, &connected, bytes as u32),
    );
    let persistent = state.persistent_sessions().keys_from(&from);
    let former = disconnects.records.iter().map(|(_, record)| SessionKey {
        principal,
        client_id: ClientId(record.client_id.as_str().into()),
    });
    let mut clients: Vec<_> = connected.into_iter().zip(connections).collect();
    for key in persistent.take_while(is_own).cloned().chain(former) {
        if clients.len() == PRINCIPAL_CLIENTS {
            break;
        }
        if clients.iter().all(|(known, _)| *known != key) {
            clients.push((key, None));
        }
    }
    let clients = clients
        .into_iter()
        .map(|(key, connection)| details(context, state, &key, connection, &disconnects))
        .collect();
    (clients, union(missing, disconnects.missing))
}

/// The most recent first.
async fn disconnects(
    context: &ApiContext,
    state: &Replica,
    principal: Principal,
    client_id: Option<&ClientId>,
) -> NodeRecords<DisconnectRecord> {
    let id = principal.resource_id();
    let request = DisconnectsRequest {
        principal_id: id.to_string(),
        client_id: client_id.map(|id| id.0.to_string()),
    };
    let mut found = context.options().monitoring.disconnects(request).await;
    // An import can give the ID of a deleted resource to another tenant.
    let catalog = state.catalog();
    let created_at = catalog.get(&id).map(|resource| resource.created_at);
    let since = catalog.made_at(&id).or(created_at).unwrap_or_default();
    found.records.retain(|(_, record)| record.time >= since.0);
    found
}

fn details(
    context: &ApiContext,
    state: &Replica,
    key: &SessionKey,
    connection: Option<ConnectionDetails>,
    disconnects: &NodeRecords<DisconnectRecord>,
) -> ClientDetails {
    let own = disconnects.records.iter();
    let own = own.filter(|(_, record)| *record.client_id == *key.client_id.0);
    let own = own.map(|(node, record)| Disconnect {
        time: Some(to_proto::time(WallTime(record.time))),
        reason: record.reason.clone(),
        address: record.address.clone(),
        node: node.clone(),
    });
    let client = messages::client(context, state, key, connection.as_ref());
    let (subscriptions, count) = subscriptions(state, key, connection);
    ClientDetails {
        client: Some(client),
        subscriptions,
        subscription_count: signed(count),
        disconnects: own.take(CLIENT_DISCONNECTS).collect(),
        missing_nodes: Vec::new(),
    }
}

/// Ordered by filter, and how many there are in total. Only its node knows all of those of a clean session.
fn subscriptions(
    state: &Replica,
    key: &SessionKey,
    connection: Option<ConnectionDetails>,
) -> (Vec<Subscription>, u64) {
    let subscription = |filter: &TopicFilter, qos: QoS| Subscription {
        filter: filter.as_str().to_owned(),
        qos: qos.bits().into(),
    };
    let sessions = state.persistent_sessions();
    let session = sessions.number(key).and_then(|number| sessions.get(number));
    let (mut all, count): (Vec<_>, _) = match connection.filter(|_| session.is_none()) {
        Some(connection) => {
            let own = connection.subscriptions.into_iter();
            let own = own.map(|one| Subscription {
                filter: one.filter,
                qos: one.qos.try_into().unwrap_or_default(),
            });
            (own.collect(), connection.subscription_count)
        }
        None => {
            let shared = state.groups().subscriptions(key).into_iter();
            let shared = shared.map(|one| subscription(&one.name.asked, one.qos));
            let own = session.map_or(&[][..], |session| &session.subscriptions[..]);
            let own = own.iter().map(|one| subscription(&one.asked, one.qos));
            let all: Vec<_> = shared.chain(own).collect();
            let count = all.len() as u64;
            (all, count)
        }
    };
    all.sort_by(|one, other| one.filter.cmp(&other.filter));
    let mut bytes = 0;
    all.retain(|one| {
        bytes += prost::encoding::message::encoded_len(1, one);
        bytes <= SUBSCRIPTION_BYTES
    });
    (all, count)
}

fn union(mut names: Vec<String>, more: Vec<String>) -> Vec<String> {
    names.extend(more);
    names.sort();
    names.dedup();
    names
}
