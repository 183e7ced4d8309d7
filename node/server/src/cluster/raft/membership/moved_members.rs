//! Members that were moved with their disks: the leader corrects the membership when it has found them elsewhere.
//!
//! Part of `members`. Without a quorum `quorum_watch` looks for them, so that there can be a leader again.

use std::collections::BTreeMap;

use mainstay_core::cluster::membership::MemberState;
use mainstay_proto::internal::v1::ProbeResponse;
use tokio::time::Instant;

use super::members::Members;
use crate::cluster::raft::types::MemberAddress;
use crate::cluster::transport::Endpoint;

impl Members {
    /// A member answered at a place. If it is silent where it is known, or has another name now, it was moved there.
    pub(super) async fn note_place(
        &self,
        member: &MemberState,
        place: &Endpoint,
        answer: &ProbeResponse,
    ) {
        if member.answers() && place.name == member.name {
            return;
        }
        self.membership.note_answer(answer, place).await;
    }

    /// The members that are reached elsewhere than the membership says. None gets the name of another one that answers: two
    /// nodes with one name are a mistake, and the one that is known has it. Members that exchanged their names get them at once.
    pub(super) async fn corrections(
        &self,
        members: &[MemberState],
    ) -> BTreeMap<u64, MemberAddress> {
        let mut corrections = self.shared.places.corrections();
        let me = self.shared.me;
        if let Some(own) = self.own_correction(members).await {
            corrections.insert(me.0, own);
        }
        // A member that is not corrected keeps its name, which another one may have been about to get.
        while let Some(refused) = with_taken_name(&corrections, members) {
            corrections.remove(&refused);
        }
        corrections
    }

    /// This node's name and address by its settings, if the others reach it there, and do not where the membership says.
    async fn own_correction(&self, members: &[MemberState]) -> Option<MemberAddress> {
        let own = self.membership.own_place();
        let known = self.shared.places.of(self.shared.me.0)?;
        // A node alone has no address. After a restore it has no name either.
        if known == own || (own.addr.is_empty() && !known.name.is_empty()) {
            return None;
        }
        let others = members.iter().filter(|member| member.id != self.shared.me);
        let answering: Vec<&MemberState> =
            others.clone().filter(|member| member.answers()).collect();
        if answering.is_empty() {
            // Nobody else is there who could know it by the former place.
            return (others.count() == 0).then_some(own);
        }
        if !self.own_place.is_due(Instant::now()) {
            return None;
        }
        let mut is_lost = known.name != own.name;
        for member in answering {
            let asking = self.membership.ask_where_reached(member.id, [&known, &own]);
            let [at_known, at_own] = asking.await.ok()?;
            if !at_own {
                tracing::warn!(
                    node = member.name,
                    address = own.addr,
                    "a peer cannot reach this node at its cluster.advertise address"
                );
                return None;
            }
            is_lost |= !at_known;
        }
        is_lost.then_some(own)
    }
}

/// A correction, by its member, to a name that another member has that answers, after all corrections.
fn with_taken_name(
    corrections: &BTreeMap<u64, MemberAddress>,
    members: &[MemberState],
) -> Option<u64> {
    let is_taken = |id: u64, name: &str| {
        let mut others = members.iter().filter(|member| member.id.0 != id);
        others.any(|member| {
            let corrected = corrections.get(&member.id.0);
            member.answers() && corrected.map_or(&*member.name, |at| &*at.name) == name
        })
    };
    let mut taken = corrections
        .iter()
        .filter(|(id, at)| is_taken(**id, &at.name));
    taken.next().map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use mainstay_core::ids::NodeId;

    use super::*;

    #[test]
    fn members_may_exchange_names_but_not_share_one() {
        let members = [1, 2, 3].map(|id| MemberState::founder(NodeId(id), &format!("n{id}")));
        let refused = |corrections: &[(u64, &str)]| {
            let corrections = corrections.iter().map(|(id, name)| {
                let (name, addr) = ((*name).to_owned(), "a:1".to_owned());
                (*id, MemberAddress { name, addr })
            });
            with_taken_name(&corrections.collect(), &members)
        };
        assert_eq!(refused(&[(1, "n2"), (2, "n1")]), None);
        assert_eq!(refused(&[(1, "n2"), (2, "n3"), (3, "n1")]), None);
        assert_eq!(refused(&[(1, "n1"), (2, "n9")]), None);
        assert_eq!(refused(&[(1, "n2")]), Some(1));
        assert_eq!(refused(&[(1, "n2"), (2, "n3")]), Some(2));
        assert_eq!(
            refused(&[(1, "n9"), (2, "n9")]),
            Some(1),
            "the other gets it"
        );
    }
}
