//! Whether this node is reached where its settings say. Part of `members`.
//!
//! A leader asks the others, as often as this file says (`moved_members`). Every node calls itself, and warns if that fails.

use std::{
    convert::Infallible,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use mainstay_proto::internal::v1::ProbeRequest;
use tokio::time::Instant;

use super::{probe::PROBE_TIMEOUT, state::MembershipState};
use crate::{cluster::transport::ConnectError, runtime::tasks::clock};

/// The backoff between questions to the other members about this node's address. It starts short, because the correction that
/// follows can fail, and grows, because the answer may never change.
const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// Between two calls of this node by itself.
const CALL_EVERY: Duration = Duration::from_secs(10);
/// A name that is new in the DNS may take as long.
const WARN_AFTER: Duration = Duration::from_secs(60);
const WARN_AGAIN: Duration = Duration::from_secs(10 * 60);
/// Who was heard within this time is reached.
const HEARD_WITHIN: Duration = Duration::from_secs(30);

/// When the others were last asked where they reach this node, and the backoff after that.
#[derive(Debug, Default)]
pub(super) struct OwnPlaceCheck(Mutex<Option<(Instant, Duration)>>);

impl OwnPlaceCheck {
    pub(super) fn is_due(&self, now: Instant) -> bool {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let backoff = match *last {
            Some((at, backoff)) if now < at + backoff => return false,
            Some((_, backoff)) => MAX_BACKOFF.min(backoff * 2),
            None => FIRST_BACKOFF,
        };
        *last = Some((now, backoff));
        true
    }
}

/// When to warn that this node does not reach itself.
#[derive(Debug, Default)]
struct Unreached {
    next: Option<Instant>,
}

impl Unreached {
    fn is_due(&mut self, is_unreached: bool, now: Instant) -> bool {
        if !is_unreached {
            self.next = None;
            return false;
        }
        let next = self.next.get_or_insert(now + WARN_AFTER);
        let is_due = now >= *next;
        if is_due {
            *next = now + WARN_AGAIN;
        }
        is_due
    }
}

impl MembershipState {
    /// Warns while this node is not reached at its own `cluster.advertise`, though it hears others. Nothing else depends on it:
    /// some networks do not let a node reach itself by its outer address.
    pub(super) async fn watch_own_place(&self) -> Infallible {
        let mut unreached = Unreached::default();
        loop {
            tokio::time::sleep(CALL_EVERY).await;
            let fault = match self.hears_others(clock::now(), HEARD_WITHIN) {
                true => self.own_place_fault().await,
                false => None,
            };
            if unreached.is_due(fault.is_some(), Instant::now()) {
                tracing::warn!(
                    address = self.own_place().addr,
                    reason = fault.unwrap_or_default(),
                    "this node cannot reach itself at its cluster.advertise address; check that the other nodes can. If so, ignore this warning: some networks do not support hairpin connections"
                );
            }
        }
    }

    /// Why this node does not reach itself where others are to reach it.
    async fn own_place_fault(&self) -> Option<String> {
        let place = self.own_place();
        if place.addr.is_empty() {
            // A node without others.
            return None;
        }
        let mut client = match self.shared.channels.client(&place.endpoint()) {
            Ok(client) => client,
            Err(error) => return Some(error.to_string()),
        };
        // Without an ID and an address, since the node that answers takes note of a caller that says where it is.
        let call = client.probe(ProbeRequest::default());
        match tokio::time::timeout(PROBE_TIMEOUT, call).await {
            Ok(Ok(answer)) => {
                let answer = answer.into_inner();
                (answer.node_id != self.shared.me.0)
                    .then(|| format!("the address belongs to {}", answer.name))
            }
            Ok(Err(status)) => Some(match ConnectError::among(&status) {
                Some(error) => error.to_string(),
                None => status.message().to_owned(),
            }),
            Err(_) => Some("no response".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::raft::testing::{Nodes, eventually};

    #[test]
    fn the_leader_asks_about_its_address_with_a_growing_backoff() {
        let (check, start) = (OwnPlaceCheck::default(), Instant::now());
        let asked = (0..100).filter(|second| check.is_due(start + Duration::from_secs(*second)));
        assert_eq!(asked.collect::<Vec<_>>(), [0, 1, 3, 7, 15, 31, 61, 91]);
    }

    #[test]
    fn a_node_that_does_not_reach_itself_warns_after_a_minute_and_now_and_again() {
        let (mut unreached, start) = (Unreached::default(), Instant::now());
        let warned = (0..1_500).filter(|second| {
            // It is reached once for a moment.
            let is_unreached = *second != 50;
            unreached.is_due(is_unreached, start + Duration::from_secs(*second))
        });
        assert_eq!(warned.collect::<Vec<_>>(), [111, 711, 1_311]);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_knows_whether_it_is_there_where_its_settings_say() {
        let cluster = Nodes::new(2, |settings| {
            if settings.folder.ends_with("node-1") {
                settings.advertise.clone_from(&settings.seeds[0].address);
            }
        })
        .await;
        let nodes = cluster.start_all().await;
        let [right, wrong] = [&nodes[0], &nodes[1]].map(|node| &node.handle.membership);
        eventually("they hear each other", || {
            [right, wrong].map(|shared| shared.hears_others(clock::now(), HEARD_WITHIN))
                == [true; 2]
        })
        .await;
        assert_eq!(right.own_place_fault().await, None);
        let fault = wrong.own_place_fault().await;
        assert!(fault.is_some_and(|reason| !reason.is_empty()));
        for node in nodes {
            node.stop().await;
        }
    }
}
