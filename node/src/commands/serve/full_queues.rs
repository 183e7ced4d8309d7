//! Says in the logs whose queues are full. Messages that a full queue loses are dropped by apply, which happens on every node
//! and must stay fast: so the leader alone looks for these queues, once a minute, and only if messages were dropped.

use std::{collections::HashSet, sync::Arc, time::Duration};

use mainstay_core::{
    ids::SessionKey,
    state::{persistent_sessions::SessionNumber, replica::Replica},
};
use mainstay_server::{
    cluster::{control, raft},
    mqtt::shards::ConnectionLogSink,
    runtime::{logging, tasks::clock},
    storage::connection_log::{ClientIdText, EventKind},
};
use tokio::task::{JoinError, spawn_blocking};

const INTERVAL: Duration = Duration::from_secs(60);

/// Reports each session when its queue begins to lose messages.
pub(super) async fn report(
    control: control::Handle,
    raft: raft::RaftHandle,
    events: ConnectionLogSink,
) -> Result<(), JoinError> {
    let (mut dropped, mut known) = (0, HashSet::new());
    loop {
        tokio::time::sleep(INTERVAL).await;
        let state = control.state();
        let now = state.persistent_sessions().counts().dropped;
        // Sessions that were full are looked at until they are not, or their next loss would not be reported.
        if (now == dropped && known.is_empty()) || !raft.group_view().borrow().leads {
            continue;
        }
        dropped = now;
        let events = events.clone();
        // With very many sessions it takes a while.
        known = spawn_blocking(move || {
            let dropping = state.persistent_sessions().with_dropped_messages();
            let (known, new) = look(dropping, &known);
            for session in new {
                write(&state, &events, &session);
            }
            known
        })
        .await?;
    }
}

/// Of the sessions that lose messages now: the numbers of all, and those that did not before.
fn look<'a>(
    dropping: impl Iterator<Item = (SessionNumber, &'a Arc<SessionKey>)>,
    known: &HashSet<SessionNumber>,
) -> (HashSet<SessionNumber>, Vec<Arc<SessionKey>>) {
    let (mut all, mut new) = (HashSet::new(), Vec::new());
    for (number, key) in dropping {
        all.insert(number);
        if !known.contains(&number) {
            new.push(Arc::clone(key));
        }
    }
    (all, new)
}

fn write(state: &Replica, events: &ConnectionLogSink, session: &SessionKey) {
    let SessionKey {
        principal,
        client_id,
    } = session;
    let what = || EventKind::QueueFull {
        client_id: ClientIdText::new(&client_id.0),
    };
    events.emit(
        Some(state.catalog()),
        clock::wall_millis(),
        *principal,
        what,
    );
    if let Some(left_out) = logging::client_line() {
        tracing::warn!(
            client_id = &*client_id.0,
            user = state.catalog().login_name(&principal.resource_id()),
            resource = %principal.resource_id(),
            left_out,
            "a queue is full, and its oldest messages are dropped"
        );
    }
}

#[cfg(test)]
mod tests {
    use mainstay_core::ids::{Actor, ClientId, LogPosition, Principal, ResourceId, SpaceId};

    use super::*;

    #[test]
    fn a_queue_is_reported_once_until_it_had_room_again() {
        let session = |number: u8| {
            let key = SessionKey {
                principal: Principal {
                    space: SpaceId::Registry(ResourceId::from_random([1; 17])),
                    actor: Actor::Registry,
                },
                client_id: ClientId(format!("client-{number}").into()),
            };
            (SessionNumber(LogPosition(number.into())), Arc::new(key))
        };
        let (a, b) = (session(1), session(2));
        let mut known = HashSet::new();
        let mut report = |full: &[&(SessionNumber, Arc<SessionKey>)]| {
            let dropping = full.iter().map(|(number, key)| (*number, key));
            let (all, new) = look(dropping, &known);
            known = all;
            new.iter()
                .map(|key| key.client_id.0.to_string())
                .collect::<Vec<_>>()
        };
        assert_eq!(report(&[&a]), ["client-1"]);
        assert_eq!(report(&[&a, &b]), ["client-2"]);
        assert!(report(&[&b]).is_empty());
        assert_eq!(report(&[&a, &b]), ["client-1"]);
    }
}
