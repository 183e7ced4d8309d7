//! Asks other nodes who they are, before any consensus with them; and for whom this node waits.

use std::{error::Error, sync::Arc, time::Duration};

use mainstay_proto::internal::v1::{ProbeRequest, ProbeResponse};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::state::MembershipState;
use crate::cluster::raft::types::MemberAddress;
use crate::{
    cluster::{
        raft::missing_node::MissingNode,
        transport::{self, CONNECT_TIMEOUT, ConnectError, Endpoint, ForeignNode},
    },
    runtime::{logging::Throttle, tasks::clock},
};

/// Opening a connection, and half a second for the answer: a node that is up gives it in milliseconds.
pub(super) const PROBE_TIMEOUT: Duration =
    CONNECT_TIMEOUT.saturating_add(Duration::from_millis(500));
/// A start or an election takes less; nobody needs to read of it.
const SAY_AFTER: Duration = Duration::from_secs(5);
/// Between two rounds of lines for those that are still waited for.
const SAY_EVERY: Duration = Duration::from_secs(10);
/// Nodes that refused to talk, since they belong to another cluster.
static FOREIGN: Throttle = Throttle::per_minute();
/// Nodes that were started with an older copy of their data.
static OLD_COPIES: Throttle = Throttle::per_minute();

/// A node that was asked, and its answer or why there is none.
pub(super) type ProbedNode = (Endpoint, Result<ProbeResponse, String>);

impl MembershipState {
    /// Asks all of them at once, but for this node itself.
    pub(crate) async fn probe(&self, nodes: impl Iterator<Item = Endpoint>) -> Vec<ProbedNode> {
        let mut asking = JoinSet::new();
        for node in nodes.filter(|node| node.name != self.shared.channels.name()) {
            let client = self.shared.channels.client(&node);
            let request = self.probe_request();
            let cluster_id = self.shared.cluster_id.clone();
            let shared = Arc::clone(&self.shared);
            asking.spawn(async move {
                let sent = Instant::now();
                let ask = async {
                    let mut client = client.map_err(|error| error.to_string())?;
                    let mut answer = client.probe(request.clone()).await;
                    if answer.as_ref().is_err_and(is_broken) {
                        // The connection broke during the call. Only a new one tells whether the node has exited.
                        answer = client.probe(request).await;
                    }
                    if let Err(status) = &answer
                        && status.code() == Code::AlreadyExists
                    {
                        shared.guard.stop_as_clone(status.message());
                    }
                    if answer.as_ref().is_err_and(is_of_other_cluster) {
                        let Endpoint { name, address } = node.clone();
                        cluster_id
                            .foreign()
                            .insert(ForeignNode::Called { name, address });
                    }
                    let is_recovered = cluster_id.is_recovered();
                    let answer = answer.map_err(|status| reason(&node, &status, is_recovered))?;
                    is_called(&node, answer.into_inner())
                };
                let answer = tokio::time::timeout(PROBE_TIMEOUT, ask).await;
                let answer = answer.unwrap_or_else(|_| Err("no answer".to_owned()));
                if let Ok(ProbeResponse {
                    details: Some(details),
                    ..
                }) = &answer
                {
                    shared.latency.note_round_trip(
                        &node.name,
                        sent.elapsed(),
                        details.timing_scale,
                    );
                }
                (node, answer)
            });
        }
        let mut asked = asking.join_all().await;
        asked.sort_by(|(a, _), (b, _)| a.name.cmp(&b.name));
        for answer in asked.iter().filter_map(|(_, answer)| answer.as_ref().ok()) {
            self.hear(answer.node_id, clock::now());
        }
        asked
    }

    /// As [`Self::probe`], for a node that waits for a leader to take it in: the leaders that the others name are asked too, so
    /// that they hear of this node.
    pub(super) async fn probe_with_leaders(
        &self,
        nodes: impl Iterator<Item = Endpoint>,
    ) -> Vec<ProbedNode> {
        let asked = self.probe(nodes).await;
        let answers = asked.iter().filter_map(|(_, answer)| answer.as_ref().ok());
        let mut leaders: Vec<Endpoint> = answers
            .map(|answer| Endpoint {
                name: answer.leader_name.clone(),
                address: answer.leader_address.clone(),
            })
            .filter(|leader| !leader.address.is_empty())
            .filter(|leader| asked.iter().all(|(node, _)| node != leader))
            .collect();
        leaders.sort_by(|a, b| (&a.name, &a.address).cmp(&(&b.name, &b.address)));
        leaders.dedup();
        self.probe(leaders.into_iter()).await;
        asked
    }

    /// Whether a node with this ID answers at a place.
    pub(crate) async fn is_reached(&self, node: u64, place: &Endpoint) -> bool {
        let Ok(mut client) = self.shared.channels.client(place) else {
            return false;
        };
        let asked = tokio::time::timeout(PROBE_TIMEOUT, client.probe(self.probe_request())).await;
        let Ok(Ok(answer)) = asked else { return false };
        is_called(place, answer.into_inner()).is_ok_and(|answer| answer.node_id == node)
    }

    /// A member has answered at a place. It was moved there if it does not answer where it is called; one that stood still for a
    /// moment answers at both.
    pub(super) async fn note_answer(&self, answer: &ProbeResponse, place: &Endpoint) {
        let node = answer.node_id;
        // Builds before this one do not say it.
        let says_log = answer.last_log != 0 || answer.details.is_some();
        let stored = self.shared.places.stored(node);
        // It may have stored more since it answered.
        if says_log && answer.last_log < stored && !self.has_stored(node, place, stored).await {
            if let Some(left_out) = OLD_COPIES.take(&place.name) {
                let (node, address) = (&place.name, &place.address);
                tracing::error!(
                    node,
                    address,
                    left_out,
                    "a node has a stale data directory that lacks entries it had stored; start it with an empty one"
                );
            }
            return;
        }
        let Some(known) = self.shared.places.of(node).map(|at| at.endpoint()) else {
            return;
        };
        let is_there = known == *place || self.is_reached(node, &known).await;
        if !is_there {
            self.shared.places.find(node, &MemberAddress::from(place));
        }
    }

    async fn has_stored(&self, node: u64, place: &Endpoint, last_log: u64) -> bool {
        let answers = self.probe(std::iter::once(place.clone())).await;
        let mut answers = answers
            .iter()
            .filter_map(|(_, answer)| answer.as_ref().ok());
        answers.any(|answer| answer.node_id == node && answer.last_log >= last_log)
    }

    fn probe_request(&self) -> ProbeRequest {
        ProbeRequest {
            name: self.shared.channels.name().to_owned(),
            node_id: self.shared.me.0,
            address: self.advertise.clone(),
            process: self.shared.guard.process,
        }
    }
}

/// The answer, if it is of the node that was called: one certificate may be good for the names of all.
fn is_called(node: &Endpoint, answer: ProbeResponse) -> Result<ProbeResponse, String> {
    if answer.name.is_empty() || answer.name == node.name {
        return Ok(answer);
    }
    Err(format!("{} answers there", answer.name))
}

/// Whether the failure is not the node's answer, but one of an existing connection.
fn is_broken(status: &Status) -> bool {
    status.source().is_some() && ConnectError::among(status).is_none()
}

fn is_of_other_cluster(status: &Status) -> bool {
    status.code() == Code::FailedPrecondition
}

/// In words for an operator. That there are two clusters is said at once: it never heals by itself. `is_recovered`: this node's
/// cluster was made of a former one, whose nodes may have come back.
fn reason(node: &Endpoint, status: &Status, is_recovered: bool) -> String {
    if let Some(error) = ConnectError::among(status) {
        return error.to_string();
    }
    if is_broken(status) {
        return format!("the connection broke: {}", status.message());
    }
    let reason = status.message();
    transport::metrics::count_answer(reason);
    if is_of_other_cluster(status) {
        let reason = transport::said_of_recovery(reason).unwrap_or(match is_recovered {
            true => "it belongs to another cluster, maybe to the one that was recovered as this one: stop it, and start it with an empty data directory",
            false => "it belongs to another cluster; if this node is to join that one, start it with an empty data directory",
        });
        if let Some(left_out) = FOREIGN.take(&node.name) {
            let (node, address) = (&node.name, &node.address);
            tracing::warn!(
                node,
                address,
                reason,
                left_out,
                "a node refused the connection"
            );
        }
        return format!("it refused: {reason}");
    }
    format!("it refused: {reason}")
}

/// When to say for whom this node waits.
#[derive(Debug, Default)]
pub(super) struct WaitLog {
    since: Option<Instant>,
    said: Option<Instant>,
}

impl WaitLog {
    /// Shows it to people who ask, and says it in the log once it has lasted, then now and again.
    pub(super) fn show(&mut self, membership: &MembershipState, waiting: Vec<MissingNode>) {
        if waiting.is_empty() && self.said.is_some() {
            tracing::info!("this node waits for no other node any more");
        }
        if self.is_due(!waiting.is_empty(), Instant::now()) {
            for MissingNode { node, reason, .. } in &waiting {
                let (node, address) = (&node.name, &node.address);
                tracing::warn!(node, address, reason, "waiting for a node");
            }
        }
        membership.set_waiting(waiting);
    }

    pub(super) fn is_due(&mut self, waits: bool, now: Instant) -> bool {
        if !waits {
            *self = Self::default();
            return false;
        }
        let since = *self.since.get_or_insert(now);
        let is_due = match self.said {
            Some(said) => now.saturating_duration_since(said) >= SAY_EVERY,
            None => now.saturating_duration_since(since) >= SAY_AFTER,
        };
        if is_due {
            self.said = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    #[test]
    fn a_node_that_another_cluster_refuses_counts_it_too() {
        let node = Endpoint {
            name: "node-1".into(),
            address: "node-1:7400".into(),
        };
        let recorder = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || {
            // The words of released versions.
            let refused = Status::failed_precondition("this node belongs to another cluster");
            assert!(reason(&node, &refused, false).contains("if this node is to join"));
            // Nobody is told to empty the folder that everything was recovered from.
            assert!(reason(&node, &refused, true).contains("another cluster, maybe"));
            reason(&node, &Status::unavailable("something else"), false);
            let recovered = "this node belongs to another cluster: cluster 1 was recovered as 2";
            let said = reason(&node, &Status::failed_precondition(recovered), false);
            assert_eq!(said, "it refused: cluster 1 was recovered as 2");
        });
        let counted = recorder.handle().render();
        assert!(
            counted.contains("mainstay_peer_refusals_total{reason=\"other_cluster\"} 3\n"),
            "{counted}"
        );
    }

    #[test]
    fn a_wait_is_said_once_it_lasts_and_then_now_and_again() {
        let (mut log, start) = (WaitLog::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let said: Vec<u64> = (0..70).filter(|s| log.is_due(true, at(*s))).collect();
        assert_eq!(said, [5, 15, 25, 35, 45, 55, 65]);
        assert!(!log.is_due(false, at(70)));
        assert!(!log.is_due(true, at(71)), "a new wait begins anew");
        assert!(log.is_due(true, at(76)));
    }
}
