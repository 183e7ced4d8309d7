//! The clients for which the most or the oldest messages wait.
//!
//! Queues are ranked from the replicated state, and what waits on a connection by its node. Both look at every session, and keep
//! only the first of the ranking.

use std::{cmp::Reverse, sync::Arc, time::Duration};

use mainstay_core::{
    ids::SessionKey,
    state::{persistent_sessions::SessionQueue, replica::Replica},
};
use mainstay_proto::{internal::v1::ConnectionOrder, mainstay::v1::Client};
use tonic::Status;

use super::{
    messages::{self, ask_owners, duration},
    ranked_connections::ranked_connections,
    scope::Scope,
};
use crate::{
    context::{
        api_context::ApiContext,
        prose::{counted, span},
    },
    runtime::tasks::blocking,
};

pub(crate) const SLOW_ADVICE: &str = "Make the client read and acknowledge faster, narrow its subscriptions, or divide the load with a shared subscription.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ranking {
    Messages,
    Age,
    /// By age.
    Slow,
    /// By messages.
    FullQueues,
}

/// The first `limit` clients of a ranking, and the nodes that did not respond.
pub(crate) async fn rank(
    context: &ApiContext,
    state: &Arc<Replica>,
    scope: &Scope,
    ranking: Ranking,
    limit: usize,
) -> Result<(Vec<Client>, Vec<String>), Status> {
    let (scanned, selected) = (Arc::clone(state), scope.clone());
    let queues = blocking(move || queues(&scanned, &selected, ranking, limit));
    let connections = async {
        let order = match ranking {
            Ranking::Messages => ConnectionOrder::BacklogMessages,
            Ranking::Age | Ranking::Slow => ConnectionOrder::BacklogAge,
            Ranking::FullQueues => return Default::default(),
        };
        ranked_connections(context, state, scope, order, limit).await
    };
    let (keys, (connected, mut missing)) = tokio::join!(queues, connections);
    let mut keys = keys.map_err(|error| Status::internal(error.to_string()))?;
    keys.retain(|key| connected.iter().all(|(known, _)| known != key));
    let (details, silent) = ask_owners(context, state, &keys, 0).await;
    missing.extend(silent);
    missing.sort();
    missing.dedup();

    let connected = connected
        .into_iter()
        .map(|(key, details)| (key, Some(details)));
    let all = keys.into_iter().zip(details).chain(connected);
    let all = all.map(|(key, details)| messages::client(context, state, &key, details.as_ref()));
    let mut clients: Vec<Client> = all.collect();
    clients.retain(|client| match ranking {
        Ranking::Messages | Ranking::Age => waiting(client) > 0 || !age(client).is_zero(),
        Ranking::Slow => client.slow,
        Ranking::FullQueues => client.queue.is_some_and(|queue| queue.full),
    });
    match ranking {
        Ranking::Messages | Ranking::FullQueues => {
            clients.sort_by_key(|client| Reverse(waiting(client)))
        }
        Ranking::Age | Ranking::Slow => clients.sort_by_key(|client| Reverse(age(client))),
    }
    clients.truncate(limit);
    Ok((clients, missing))
}

/// Such as `It has 422 messages waiting, the oldest for 23 s.`
pub(crate) fn describe(client: &Client) -> String {
    let waited = span(age(client));
    match (waiting(client), age(client).as_secs()) {
        (0, _) => format!("It has not read what was sent to it for {waited}."),
        (count, 0) => format!("It has {} waiting.", counted(count, "message")),
        (1, _) => format!("It has had 1 message waiting for {waited}."),
        (count, _) => format!("It has {count} messages waiting, the oldest for {waited}."),
    }
}

/// A queue includes its messages that are in flight.
fn waiting(client: &Client) -> i64 {
    let queued = client.queue.map_or(0, |queue| queue.messages);
    let connection = client.connection.as_ref();
    connection.map_or(queued, |one| {
        queued.max(one.inflight_messages) + one.pending_messages
    })
}

fn age(client: &Client) -> Duration {
    let connection = client
        .connection
        .as_ref()
        .and_then(|one| one.unacknowledged_age);
    duration(client.queue.and_then(|queue| queue.age)).max(duration(connection))
}

fn queues(state: &Replica, scope: &Scope, ranking: Ranking, limit: usize) -> Vec<SessionKey> {
    let sessions = state.persistent_sessions();
    if sessions.counts().present() == 0 {
        return Vec::new();
    }
    let is_wanted = |queue: &SessionQueue| match ranking {
        Ranking::Messages | Ranking::Age => true,
        Ranking::Slow => !queue.is_away,
        Ranking::FullQueues => queue.is_full() || queue.has_dropped(),
    };
    // The lowest rank first.
    let mut first = Vec::with_capacity(limit + 1);
    for (number, queue) in sessions
        .queues_with_messages()
        .filter(|(_, queue)| is_wanted(queue))
    {
        let rank = match ranking {
            Ranking::Messages | Ranking::FullQueues => !u64::from(queue.messages),
            Ranking::Age | Ranking::Slow => {
                let oldest = sessions.entries(number, 0).next();
                oldest.map_or(u64::MAX, |(_, entry)| entry.message.number())
            }
        };
        let at = first.partition_point(|(other, _)| *other <= rank);
        let key = (at < limit)
            .then(|| sessions.get(number))
            .flatten()
            .map(|session| &*session.key);
        if let Some(key) = key.filter(|key| scope.contains(state.catalog(), &key.principal)) {
            first.insert(at, (rank, key));
            first.truncate(limit);
        }
    }
    first.into_iter().map(|(_, key)| key.clone()).collect()
}
