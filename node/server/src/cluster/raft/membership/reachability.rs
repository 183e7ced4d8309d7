//! Checks whether other members can connect to this node. Raft only shows that this node can connect to them.
//!
//! Leases and proposals need a connection to the leader, so a leader that most voters cannot call hands over. Control
//! uses the same check for a node that lost its link to a peer.

use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use futures_util::future::join_all;
use mainstay_core::{cluster::membership::MemberState, ids::NodeId};
use mainstay_proto::internal::v1::CheckAddressesRequest;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::{probe::PROBE_TIMEOUT, state::MembershipState};
use crate::{
    cluster::raft::{shared::ASK_TIMEOUT, types::MemberAddress},
    runtime::tasks::sleep_aligned,
};

const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// If the other voters cannot elect one of themselves, this node is elected again, and serves until the next attempt.
const HANDOVER_PAUSE: Duration = Duration::from_secs(60);

impl MembershipState {
    /// While this node leads, asks the members that follow its log but do not serve whether they can call it.
    ///
    /// The leadership does not return after a handover: this node receives no entries from its successor, so its log is too
    /// short to win an election.
    pub(super) async fn watch_callers(&self) -> Infallible {
        let mut handed_over: Option<Instant> = None;
        loop {
            sleep_aligned(CHECK_PERIOD).await;
            let (members, cannot_call) = self.check_callers().await.unwrap_or_default();
            let successor = successor(&members, &cannot_call);
            self.findings().cannot_call = cannot_call;
            if let Some(successor) = successor
                && handed_over.is_none_or(|at| at.elapsed() >= HANDOVER_PAUSE)
            {
                handed_over = Some(Instant::now());
                tracing::warn!(
                    to = successor.name,
                    address = self.advertise,
                    "transferring the leadership: a majority of the voters cannot connect to this node; check its firewall and cluster.advertise"
                );
                // A Raft node that has stopped is reported by the watcher.
                let _ = self
                    .shared
                    .raft
                    .trigger()
                    .transfer_leader(successor.id.0)
                    .await;
            }
        }
    }

    /// All members, and those that cannot call this node; `None` unless it leads.
    async fn check_callers(&self) -> Option<(Vec<MemberState>, BTreeSet<NodeId>)> {
        let idle = |members: &[MemberState]| -> BTreeSet<NodeId> {
            let others = members.iter().filter(|member| member.id != self.shared.me);
            let idle = others.filter(|member| member.answers() && !member.is_up);
            idle.map(|member| member.id).collect()
        };
        let check =
            |node| async move { (self.is_callable_by(node).await == Some(false)).then_some(node) };
        let before = self.members_if_leader().await?;
        let failed = join_all(idle(&before).into_iter().map(check)).await;
        let mut failed: BTreeSet<NodeId> = failed.into_iter().flatten().collect();
        if failed.is_empty() {
            return Some((before, failed));
        }
        // One that has started in the meantime did get through.
        let members = self.members_if_leader().await?;
        let still_idle = idle(&members);
        failed.retain(|node| still_idle.contains(node));
        Some((members, failed))
    }

    async fn members_if_leader(&self) -> Option<Vec<MemberState>> {
        if !self.shared.group_view.borrow().leads {
            return None;
        }
        Some(self.members_as_leader(&self.shared.replica().await?))
    }

    /// Whether this node and each of these members can connect to each other, in both directions.
    pub(crate) async fn are_reachable(&self, members: &BTreeSet<NodeId>) -> bool {
        let checks = members.iter().map(|member| self.is_callable_by(*member));
        join_all(checks)
            .await
            .iter()
            .all(|result| *result == Some(true))
    }

    /// Whether a member can connect to this node, at its address in the membership or in its settings; `None` if the member
    /// cannot be asked.
    async fn is_callable_by(&self, member: NodeId) -> Option<bool> {
        let mut places = vec![self.own_place()];
        places.extend(self.shared.places.of(self.shared.me.0));
        places.dedup();
        // One request each, since the member tries the addresses of a request in turn.
        let requests = places
            .iter()
            .map(|place| self.ask_where_reached(member, [place]));
        let results = join_all(requests)
            .await
            .into_iter()
            .map(|result| match result {
                Ok([is_reached]) => Some(is_reached),
                // Version 0.1.0 responds, but cannot check.
                Err(status) if status.code() == Code::Unimplemented => Some(true),
                Err(_) => None,
            });
        results.max().flatten()
    }

    /// Whether another member reaches this node at each of the places.
    pub(super) async fn ask_where_reached<const N: usize>(
        &self,
        member: NodeId,
        places: [&MemberAddress; N],
    ) -> Result<[bool; N], Status> {
        let at = self.shared.places.of(member.0);
        let client = at.and_then(|at| self.shared.channels.client(&at.endpoint()).ok());
        let mut client = client.ok_or_else(|| Status::not_found("the member has no address"))?;
        let ask = client.check_addresses(CheckAddressesRequest {
            node_id: self.shared.me.0,
            names: places.iter().map(|place| place.name.clone()).collect(),
            addresses: places.iter().map(|place| place.addr.clone()).collect(),
        });
        let response = tokio::time::timeout(ASK_TIMEOUT + PROBE_TIMEOUT, ask).await;
        let response = response.map_err(|_| Status::deadline_exceeded("no response"))??;
        let results = response.into_inner().is_reached.try_into();
        results.map_err(|_| Status::internal("the response has the wrong number of results"))
    }
}

/// The voter that should lead, if those that cannot call the leader are a majority. Fewer could not elect anyone, since they
/// cannot ask the leader for its vote either.
fn successor<'a>(
    members: &'a [MemberState],
    cannot_call: &BTreeSet<NodeId>,
) -> Option<&'a MemberState> {
    let voters = members.iter().filter(|member| member.votes);
    let cut_off = voters
        .clone()
        .filter(|voter| cannot_call.contains(&voter.id));
    if cut_off.clone().count() <= voters.count() / 2 {
        return None;
    }
    cut_off.min_by_key(|voter| (voter.lag, voter.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_hands_over_only_to_a_majority() {
        let successor_of = |voters: u64, cannot_call: &[u64]| {
            let member = |id| MemberState {
                votes: id <= voters,
                lag: 10 - id,
                ..MemberState::founder(NodeId(id), "n")
            };
            let members: Vec<MemberState> = (1..=5).map(member).collect();
            let cannot_call = cannot_call.iter().copied().map(NodeId).collect();
            successor(&members, &cannot_call).map(|member| member.id.0)
        };
        assert_eq!(successor_of(3, &[2, 3, 4]), Some(3));
        assert_eq!(successor_of(3, &[2, 4, 5]), None, "learners do not count");
        assert_eq!(successor_of(2, &[2]), None);
        assert_eq!(successor_of(5, &[2, 3]), None);
        assert_eq!(successor_of(5, &[2, 3, 4]), Some(4));
    }
}
