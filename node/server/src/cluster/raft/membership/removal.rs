//! A member that leaves, or is removed: whether the cluster can do without it, and when it is gone.
//!
//! That it is to go is part of the replicated state (`Command::RemoveMember`), which `cluster::control` proposes. The leader
//! does the rest, in `members`. Below [`FeatureLevel::MEMBERS`] the log cannot hold that command, so the leader only remembers
//! the removal of a dead member. The change of the Raft membership that follows is one that every release can read.

use std::{
    sync::{Arc, PoisonError, atomic::Ordering},
    time::Duration,
};

use mainstay_core::{
    cluster::membership::removal_objection,
    ids::NodeId,
    state::replica::{FeatureLevel, Replica},
};
use mainstay_proto::internal::v1::{CallerStanding, CheckEvacuationRequest, CheckRemovalRequest};
use tonic::Code;

use super::{member_details::ANSWER_WITHIN, state::MembershipState};
use crate::cluster::raft::wire::GROUP;
use crate::runtime::tasks::clock;

/// Between two questions whether this node has left.
const ASK_PERIOD: Duration = Duration::from_millis(200);

/// Until then the log has what a member was allowed, or its command has failed.
const LET_GO_WITHIN: Duration = Duration::from_secs(5);

/// The leader's response when it removes a member without the log. It has the form of an objection because a caller of 0.2.0
/// proposes `RemoveMember` after any other response, which nodes of 0.1.0 cannot decode. Callers compare the text: keep it.
const LEADER_REMOVES: &str = "the leader is removing it now: see `mainstay cluster status`";

/// Why a member stays.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemovalError {
    /// The cluster cannot do without it, or it is not dead.
    #[error("{0}")]
    Refused(String),
    #[error("the leader is not responding; this operation needs a quorum")]
    NoLeader,
}

impl RemovalError {
    /// Whether the removal was accepted after all: the leader carries it out, and the caller must not propose it.
    pub fn is_done_by_leader(&self) -> bool {
        matches!(self, Self::Refused(why) if why == LEADER_REMOVES)
    }
}

impl MembershipState {
    /// Asks the leader whether a member may go. `leaves` says that the member itself asks; else it has to be dead.
    /// `companions` leave together with it.
    ///
    /// # Errors
    /// If it has to stay, or if no leader answers.
    pub(crate) async fn check_removal(
        self: &Arc<Self>,
        node: NodeId,
        companions: &[NodeId],
        leaves: bool,
    ) -> Result<(), RemovalError> {
        let objection = if self.shared.group_view.borrow().leads {
            self.removal_objection(node, companions, leaves).await
        } else {
            let (_, mut leader) = self.shared.leader_client().ok_or(RemovalError::NoLeader)?;
            let removal = CheckRemovalRequest {
                group: GROUP,
                node_id: node.0,
                leaves,
            };
            let ask = Box::pin(async {
                if companions.is_empty() {
                    return leader.check_removal(removal).await;
                }
                let evacuation = CheckEvacuationRequest {
                    removal: Some(removal),
                    companions: companions.iter().map(|node| node.0).collect(),
                };
                leader.check_evacuation(evacuation).await
            });
            let answer = tokio::time::timeout(self.shared.ask_timeout(), ask).await;
            match answer.map_err(|_| RemovalError::NoLeader)? {
                Ok(answer) => Some(answer.into_inner().objection).filter(|why| !why.is_empty()),
                Err(status) if status.code() == Code::Unimplemented => Some(
                    "the leader runs version 0.1.0, which cannot remove members: upgrade it, or restart it so that an upgraded node leads".to_owned(),
                ),
                Err(_) => return Err(RemovalError::NoLeader),
            }
        };
        objection.map_or(Ok(()), |why| Err(RemovalError::Refused(why)))
    }

    /// From here on this node is not to be taken in, until its process has ended.
    pub(crate) fn begin_leaving(&self) {
        self.is_leaving.store(true, Ordering::Relaxed);
    }

    /// Waits until the leader has dropped this node from the members. It has to run no incarnation for that.
    pub(crate) async fn left(&self) {
        // Whoever waits beside this caller hears of it at the same moment.
        tokio::select! {
            () = self.has_left.cancelled() => {}
            () = self.ask_until_left() => self.has_left.cancel(),
        }
    }

    async fn ask_until_left(&self) {
        loop {
            let members = self.shared.status().members;
            let others = members
                .iter()
                .filter(|member| member.node != self.shared.me);
            let places =
                others.filter_map(|member| Some(self.shared.places.of(member.node.0)?.endpoint()));
            for (place, answer) in self.probe(places).await {
                let Ok(answer) = answer else { continue };
                let leads = answer.leader_name == place.name && !place.name.is_empty();
                let is_member = matches!(
                    answer.caller(),
                    CallerStanding::Member | CallerStanding::Unspecified
                );
                if leads && !is_member {
                    return;
                }
            }
            tokio::time::sleep(ASK_PERIOD).await;
        }
    }

    /// Why a member has to stay, as this node sees it while it leads.
    pub(crate) async fn removal_objection(
        self: &Arc<Self>,
        node: NodeId,
        companions: &[NodeId],
        leaves: bool,
    ) -> Option<String> {
        let Some(state) = self.shared.replica().await else {
            return Some("this node is shutting down".to_owned());
        };
        let needed = FeatureLevel::MEMBERS;
        if leaves && let Some(why) = self.level_objection(state.level(), needed).await {
            return Some(format!(
                "{why}. Or stop this node, and run `mainstay cluster remove` on another one"
            ));
        }
        let policy = self.policy_for(&state).await;
        let all = [&[node], companions].concat();
        let details = match self.moves_replicas(&state, &all) {
            true => self.member_details(ANSWER_WITHIN).await,
            false => Vec::new(),
        };
        let mut members = self.members_as_leader(&state);
        let Some(member) = members.iter().find(|member| member.id == node) else {
            return Some("it is not a member".to_owned());
        };
        if !leaves && member.answers() {
            return Some(format!(
                "{} responded in the last few seconds, and only a dead node can be removed. If it is dead, try again \
                 shortly; otherwise run `mainstay node leave` on it",
                member.name
            ));
        }
        // Held until the answer is known: of members that ask at once, each has to count those before it.
        let mut let_go = self.let_go.lock().unwrap_or_else(PoisonError::into_inner);
        let now = clock::now();
        let_go.retain(|_, at| now.since(*at) < LET_GO_WITHIN);
        for member in &mut members {
            member.departs |= let_go.contains_key(&member.id) || all.contains(&member.id);
        }
        let spare_disk = self.spare_disk(&details);
        let of_groups = || {
            let placement = self.placement(&state, &members, &spare_disk);
            // A member without a replica may be the successor that the replica of another one needs.
            let mut leaving = all.iter().chain(let_go.keys().filter(|_| leaves));
            leaving.find_map(|&one| {
                let why = match leaves && all.contains(&one) {
                    true => placement.evacuation_objection(one),
                    false => placement.removal_objection(one),
                }?;
                Some(match all == [one] {
                    true => why,
                    false => format!("{}: {why}", self.shared.places.name(one)),
                })
            })
        };
        if let Some(objection) = removal_objection(&members, &policy, node).or_else(of_groups) {
            return Some(objection);
        }
        let_go.extend(all.iter().map(|node| (*node, now)));
        if state.level() >= needed {
            return None;
        }
        let removals = self.unrecorded_removals.lock();
        removals
            .unwrap_or_else(PoisonError::into_inner)
            .insert(node);
        Some(LEADER_REMOVES.to_owned())
    }

    /// Whether one of these members, or one that was just allowed to go, has a replica.
    fn moves_replicas(&self, state: &Replica, nodes: &[NodeId]) -> bool {
        let let_go = self.let_go.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.iter().chain(let_go.keys()).any(|node| {
            let mut groups = state.data_groups().iter();
            groups.any(|group| group.replicas.on(*node).is_some())
        })
    }

    pub(super) fn has_unrecorded_removal(&self, node: NodeId) -> bool {
        let removals = self.unrecorded_removals.lock();
        removals
            .unwrap_or_else(PoisonError::into_inner)
            .contains(&node)
    }

    /// A removal that is not in the log lasts only while this node leads, and the member is there and dead.
    pub(super) fn cancel_unrecorded_removals(&self, cancels: impl Fn(&NodeId) -> bool) {
        let removals = self.unrecorded_removals.lock();
        removals
            .unwrap_or_else(PoisonError::into_inner)
            .retain(|node| !cancels(node));
    }
}
