//! The metadata leader's part in data groups: it puts `cluster.data_groups` into effect, and has lost replicas replaced.
//!
//! `members` calls it once a second. The members' settings come with their probe responses, and the core's `Placement` decides.
//! A group's own leader changes its Raft membership.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use mainstay_core::{
    cluster::membership::{ANSWERS_WITHIN, GroupCount, MemberState, Placement, ordinal},
    ids::NodeId,
    state::{
        data_groups::{DataGroupEdit, ReplicaEdit, ReplicaId},
        replica::{FeatureLevel, Replica},
    },
};

use super::{member_details::ANSWER_WITHIN, releases::MemberDetails, state::MembershipState};

impl MembershipState {
    /// One round of the leader. Without the setting on any member it asks nobody.
    pub(super) async fn place_replicas(self: &Arc<Self>) {
        let is_used = |state: &Replica| state.data_groups().iter().next().is_some();
        if self.data_groups == 0
            && !self.releases.wants_data_groups()
            && !is_used(&self.shared.newest.latest())
        {
            self.findings().placement.clear();
            self.watch_failing(&[]);
            return;
        }
        let details = self.member_details(ANSWER_WITHIN).await;
        self.watch_failing(&details);
        let state = self.shared.newest.latest();
        let (members, spare_disk) = (self.members_as_leader(&state), self.spare_disk(&details));
        let placement = self.placement(&state, &members, &spare_disk);
        let counts = |told: &&MemberDetails| {
            placement
                .remaining_members()
                .any(|member| member.id == told.node)
        };
        let remaining: Vec<&MemberDetails> = details.iter().filter(counts).collect();
        let in_effect = GroupCount::in_effect(state.data_groups());
        let wanted = agreed_count(&remaining, state.level());
        for edit in placement.plan(wanted.as_ref().ok().copied()) {
            self.log_edit(&edit);
            self.shared.node.propose_edit(edit);
        }
        let differs = |told: &&MemberDetails| told.silent.is_none() && count_of(told) != in_effect;
        let obstacle = wanted.err().filter(|_| remaining.iter().any(differs));
        let mut warnings = Vec::from_iter(obstacle.map(|why| {
            format!(
                "cluster.data_groups is not applied, and the cluster keeps {} data groups: {why}",
                in_effect.groups
            )
        }));
        // A new leader has not heard anybody yet.
        if self.leads_for() >= ANSWERS_WITHIN {
            warnings.extend(placement.warnings());
        }
        self.findings().placement = warnings;
    }

    /// Finds the members that store nothing. The leaders of data groups name the replicas that they cannot reach.
    fn watch_failing(&self, details: &[MemberDetails]) {
        let state = self.shared.newest.latest();
        let responding = details.iter().filter(|told| told.silent.is_none());
        let silent = responding.flat_map(|told| self.releases.silent_replicas(told.node));
        let silent: Vec<ReplicaId> = silent.map(ReplicaId).collect();
        let replicas = state
            .data_groups()
            .iter()
            .flat_map(|group| &group.replicas.all);
        let unreached =
            replicas.filter(|replica| replica.id.is_some_and(|id| silent.contains(&id)));
        let unreached: Vec<NodeId> = unreached.map(|replica| replica.node).collect();

        let members = self.members_as_leader(&state);
        self.findings()
            .failing
            .update(&members, &unreached, self.policy.replace_after);
    }

    /// A node that drains is about to stop, and takes no replica. Nor does one that has just lost a replica for being unreachable.
    pub(super) fn spare_disk(&self, details: &[MemberDetails]) -> BTreeMap<NodeId, u64> {
        let findings = self.findings();
        let able = details.iter().filter(|told| {
            told.silent.is_none() && !told.drains && !findings.failing.is_avoided(told.node)
        });
        able.map(|told| (told.node, told.spare_disk)).collect()
    }

    pub(super) fn placement<'a>(
        &self,
        state: &'a Replica,
        members: &'a [MemberState],
        spare_disk: &'a BTreeMap<NodeId, u64>,
    ) -> Placement<'a> {
        Placement {
            groups: state.data_groups(),
            members,
            spare_disk,
            replace_after: self.policy.replace_after,
        }
    }

    fn log_edit(&self, edit: &DataGroupEdit) {
        match edit {
            DataGroupEdit::SetGroups(groups) => {
                tracing::info!(groups = groups.len(), "changing the number of data groups");
            }
            DataGroupEdit::Replica { group, node, edit } => {
                let (group, node) = (group.0, self.shared.places.name(*node));
                match edit {
                    ReplicaEdit::Add => tracing::info!(group, node, "adding a replica"),
                    _ => tracing::info!(group, node, "retiring a replica"),
                }
            }
            _ => {}
        }
    }
}

fn count_of(member: &MemberDetails) -> GroupCount {
    GroupCount::new(member.data_groups, member.max_voters.unwrap_or_default())
}

/// What all members have set, or why the cluster cannot have it, with the remedy.
fn agreed_count(members: &[&MemberDetails], level: FeatureLevel) -> Result<GroupCount, String> {
    let needed = FeatureLevel::RELEASE_0_4;
    let objections = members.iter().filter_map(|member| member.objection(needed));
    let objections: Vec<String> = objections.collect();
    if !objections.is_empty() {
        return Err(format!(
            "every member has to confirm it, but {}",
            objections.join("; ")
        ));
    }
    if level < needed {
        return Err(format!(
            "it needs feature level {needed}, and the cluster uses {level}; if the level does not rise, run `mainstay cluster finalize`"
        ));
    }
    let mut by_value: BTreeMap<u16, BTreeSet<(u64, &str)>> = BTreeMap::new();
    for member in members {
        by_value
            .entry(member.data_groups)
            .or_default()
            .insert(ordinal(&member.name));
    }
    if by_value.len() > 1 {
        let values = by_value.into_iter().map(|(value, names)| {
            let names: Vec<&str> = names.into_iter().map(|(_, name)| name).collect();
            format!("{value} on {}", names.join(", "))
        });
        let values = Vec::from_iter(values).join("; ");
        return Err(format!(
            "the members disagree on it ({values}); set the same value on all nodes"
        ));
    }
    let count = count_of(members.first().ok_or("all members are leaving")?);
    if members.iter().any(|member| count_of(member) != count) {
        return Err("the members disagree on cluster.max_voters, which is the size of a group; set the same value on all nodes".to_owned());
    }
    if members.len() < count.nodes() {
        return Err(format!(
            "{} groups of {} replicas need {} nodes, and there are {}; add nodes, or change the value",
            count.groups,
            count.replicas,
            count.nodes(),
            members.len()
        ));
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agreed(
        change: impl FnOnce(&mut Vec<MemberDetails>),
        level: FeatureLevel,
    ) -> Result<GroupCount, String> {
        let member = |id| MemberDetails {
            silent: None,
            knows: FeatureLevel::NEWEST,
            max_voters: Some(3),
            data_groups: 2,
            ..MemberDetails::unknown(NodeId(id), format!("n{id}"), String::new())
        };
        let mut members: Vec<MemberDetails> = (0..6).map(member).collect();
        change(&mut members);
        agreed_count(&Vec::from_iter(&members), level)
    }

    #[test]
    fn a_number_of_groups_needs_the_level_all_members_and_enough_nodes() {
        let (newest, two) = (FeatureLevel::NEWEST, Ok(GroupCount::new(2, 3)));
        assert_eq!(agreed(|_| {}, newest), two);
        assert_eq!(agreed(|all| all[0].max_voters = Some(1), newest), two);
        for (result, words) in [
            (agreed(|_| {}, FeatureLevel::MQTT5), "cluster finalize"),
            (
                agreed(
                    |all| all[1].knows = FeatureLevel::MQTT5,
                    FeatureLevel::MQTT5,
                ),
                "n1 runs",
            ),
            (
                agreed(|all| all[2].silent = Some(String::new()), newest),
                "n2 does not answer",
            ),
            (
                agreed(|all| all[3].data_groups = 0, newest),
                "(0 on n3; 2 on n0, n1, n2, n4, n5)",
            ),
            (
                agreed(|all| all[4].max_voters = Some(5), newest),
                "cluster.max_voters",
            ),
            (
                agreed(|all| all.truncate(5), newest),
                "need 6 nodes, and there are 5",
            ),
        ] {
            let why = result.unwrap_err();
            assert!(why.contains(words), "{why}");
        }
    }
}
