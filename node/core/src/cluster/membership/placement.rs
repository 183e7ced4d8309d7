//! Which nodes host the replicas of data groups: the metadata leader's decisions, from plain values.
//!
//! A replica is only added or retired here. The leader of its group copies the data and moves the vote, and keeps a retiring
//! voter until then, so no edit costs a quorum.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    cluster::membership::{MemberState, ordinal},
    ids::NodeId,
    state::data_groups::{DataGroup, DataGroupEdit, DataGroups, GroupReplica, ReplicaEdit},
};

/// How many data groups there are, and how many replicas each has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupCount {
    pub groups: u16,
    pub replicas: usize,
}

/// What the metadata leader knows when it places replicas.
#[derive(Clone, Copy, Debug)]
pub struct Placement<'a> {
    pub groups: &'a DataGroups,
    pub members: &'a [MemberState],
    /// The bytes of disk that each member can give to a new replica. One that is missing takes none.
    pub spare_disk: &'a BTreeMap<NodeId, u64>,
    /// A replica is replaced when its node has been silent for so long.
    pub replace_after: Duration,
}

impl GroupCount {
    const MIN_REPLICAS: usize = 3;

    /// From `cluster.data_groups` and `cluster.max_voters`.
    pub fn new(groups: u16, max_voters: usize) -> Self {
        let replicas = match groups {
            0 => 0,
            _ => max_voters.max(Self::MIN_REPLICAS),
        };
        Self { groups, replicas }
    }

    /// With the replicas of the last group, which is the last to be resized.
    pub fn in_effect(groups: &DataGroups) -> Self {
        let last = groups.iter().take(groups.count().into()).last();
        Self::new(groups.count(), last.map_or(0, size_of_group))
    }

    /// How many nodes it takes to give each replica its own.
    pub fn nodes(self) -> usize {
        usize::from(self.groups) * self.replicas
    }
}

impl<'a> Placement<'a> {
    /// The edits of the next change, to be proposed in this order. `wanted` is what all members have set, if there are enough of
    /// them for it.
    pub fn plan(&self, wanted: Option<GroupCount>) -> Vec<DataGroupEdit> {
        if let Some(wanted) = wanted.filter(|wanted| wanted.groups != self.groups.count()) {
            return vec![DataGroupEdit::SetGroups(self.place_groups(wanted))];
        }
        // Without a quorum no vote can move, and the silent nodes have the only copies.
        let can_change = |group: &&DataGroup| {
            self.has_quorum(group) && self.groups.origin_of(group.id).is_none()
        };
        let groups = || self.groups.iter().filter(can_change);
        let replace = || groups().find_map(|group| self.replace_lost(group));
        let resize = || groups().find_map(|group| self.resize(group, wanted));
        replace()
            .or_else(resize)
            .or_else(|| self.move_back())
            .or_else(|| self.swap_zones())
            .unwrap_or_default()
    }

    /// Whether a member has to stay one, since a data group still counts on its replica.
    pub fn needs(&self, node: NodeId) -> bool {
        self.groups.iter().any(|group| group.replicas.needs(node))
    }

    /// Why the replicas of a member that is to go cannot be replaced, if so. A dead member needs no successor yet: only its removal
    /// lets the others change `cluster.data_groups`.
    pub fn removal_objection(&self, node: NodeId) -> Option<String> {
        self.objection(node, self.answers(node))
    }

    /// The same for an evacuation, which waits for the successor of a dead member too.
    pub fn evacuation_objection(&self, node: NodeId) -> Option<String> {
        let why = self.objection(node, true)?;
        Some(match self.removal_objection(node) {
            Some(_) => why,
            None => format!("{why}. If it is down for good, use `mainstay cluster remove`"),
        })
    }

    fn objection(&self, node: NodeId, needs_successor: bool) -> Option<String> {
        let hosted = self.groups.iter();
        let mut hosted = hosted.filter(|group| group.replicas.on(node).is_some());
        hosted.find_map(|group| {
            if !self.has_quorum(group) {
                // Only the removal of its dead members lets an empty group be deleted.
                let stores_any = self.groups.partitions().any(|(id, _)| id.number == group.number);
                let problem = format!("its replica cannot be replaced, since {}", self.no_quorum(group));
                return (needs_successor || stores_any).then_some(problem);
            }
            let goes = |replica: &&GroupReplica| replica.node == node || self.is_lost(replica.node);
            let is_short = self.candidates(group).count() < staying(group).filter(goes).count();
            (needs_successor && is_short).then(|| {
                format!(
                    "no other node can take its replica of data group {}: add a node with free disk space, or lower \
                     cluster.data_groups first",
                    group.id
                )
            })
        })
    }

    /// The members that count for `cluster.data_groups`.
    pub fn remaining_members(&self) -> impl Iterator<Item = &'a MemberState> + use<'a> {
        let all = self.members;
        all.iter()
            .filter(move |member| !member.departs && !member.is_replaced(all))
    }

    /// Nodes that have no replica, evenly from all zones and then by ordinal, dealt so that each new group spans the most zones.
    fn place_groups(&self, wanted: GroupCount) -> Vec<Vec<NodeId>> {
        let existing = self.groups.iter().take(wanted.groups.into()).count();
        let new = usize::from(wanted.groups) - existing;
        let mut free: Vec<&MemberState> = self.remaining_members().collect();
        let mut pool: Vec<&MemberState> = Vec::new();
        while pool.len() < new * wanted.replicas
            && let Some(next) = take_best(&mut free, |member| {
                let (number, name) = ordinal(&member.name);
                let taken = in_zone(member, &pool);
                (self.load(member.id), taken / new, number, taken, name)
            })
        {
            pool.push(next);
        }
        let mut groups = vec![Vec::new(); existing];
        for _ in 0..new {
            let mut chosen: Vec<&MemberState> = Vec::new();
            while chosen.len() < wanted.replicas {
                // From the largest zones first, or the last group would be left with one zone.
                let left = pool.clone();
                let next = take_best(&mut pool, |member| {
                    let zone = (in_zone(member, &chosen), Reverse(in_zone(member, &left)));
                    (zone, ordinal(&member.name))
                });
                let Some(next) = next else { break };
                chosen.push(next);
            }
            groups.push(chosen.iter().map(|member| member.id).collect());
        }
        groups
    }

    fn replace_lost(&self, group: &'a DataGroup) -> Option<Vec<DataGroupEdit>> {
        let lost = staying(group).find(|replica| self.is_lost(replica.node))?;
        let retire = edit(group, lost.node, ReplicaEdit::Retire);
        // The previous leader may have added its successor.
        if staying(group).count() > size_of_group(group) {
            return Some(vec![retire]);
        }
        let successor = self.best_candidate(group, Some(lost.node))?;
        Some(vec![edit(group, successor.id, ReplicaEdit::Add), retire])
    }

    /// Follows a change of `cluster.max_voters`, or completes a move that was interrupted.
    fn resize(
        &self,
        group: &'a DataGroup,
        wanted: Option<GroupCount>,
    ) -> Option<Vec<DataGroupEdit>> {
        let wanted = wanted.filter(|wanted| group.number < wanted.groups);
        let size = wanted.map_or(size_of_group(group), |wanted| wanted.replicas);
        let present = staying(group).count();
        if present < size {
            let added = self.best_candidate(group, None)?;
            return Some(vec![edit(group, added.id, ReplicaEdit::Add)]);
        }
        let worst = self.hosts(group, None).into_iter().max_by_key(|member| {
            let others = self.hosts(group, Some(member.id));
            let place = (self.load(member.id), in_zone(member, &others));
            (!member.stores(), place, ordinal(&member.name))
        })?;
        (present > size).then(|| vec![edit(group, worst.id, ReplicaEdit::Retire)])
    }

    /// Moves a replica to a free node: from a node that has two, to a zone that its group lacks, or else to a lower ordinal,
    /// which scaling in spares. Each move is an improvement, so they end.
    fn move_back(&self) -> Option<Vec<DataGroupEdit>> {
        let mut moves = Vec::new();
        for group in self.groups.iter().filter(|group| self.is_settled(group)) {
            for (age, from) in self.hosts(group, None).into_iter().rev().enumerate() {
                let others = self.hosts(group, Some(from.id));
                let is_doubled = self.load(from.id) > 1;
                let (zone, number) = (in_zone(from, &others), ordinal(&from.name).0);
                for to in self.candidates(group).filter(|to| self.load(to.id) == 0) {
                    let (to_zone, to_number) = (in_zone(to, &others), ordinal(&to.name).0);
                    // A node that names no zone may be in that of another replica.
                    let is_known = to.zone.is_some() || from.zone.is_none();
                    if is_doubled || is_known && (to_zone, to_number) < (zone, number) {
                        let spread = to_zone.cast_signed() - zone.cast_signed();
                        let rank = (!is_doubled, spread, ordinal(&to.name), age);
                        moves.push((rank, group, from.id, to.id));
                    }
                }
            }
        }
        let (_, group, from, to) = moves.into_iter().min_by_key(|(rank, ..)| *rank)?;
        Some(vec![
            edit(group, to, ReplicaEdit::Add),
            edit(group, from, ReplicaEdit::Retire),
        ])
    }

    /// Without a free node in the right zone, two groups exchange a node each. This is the first half: it leaves one node with two
    /// replicas and one with none, so [`Self::move_back`] does the second.
    fn swap_zones(&self) -> Option<Vec<DataGroupEdit>> {
        let is_even = self.members.iter().all(|member| self.load(member.id) <= 1);
        if !is_even || !self.groups.iter().all(|group| self.is_settled(group)) {
            return None;
        }
        // How many more replicas of a group share a zone after a move; `None` if it cannot be made.
        let crowding = |group: &'a DataGroup, from: &MemberState, to: &MemberState| {
            self.candidates(group).find(|able| able.id == to.id)?;
            let others = self.hosts(group, Some(from.id));
            Some(in_zone(to, &others).cast_signed() - in_zone(from, &others).cast_signed())
        };
        let hosts = self.groups.iter().flat_map(|group| {
            let hosts = self.hosts(group, None).into_iter();
            hosts
                .filter(|host| host.zone.is_some())
                .map(move |host| (group, host))
        });
        let hosts: Vec<_> = hosts.collect();
        hosts.iter().rev().find_map(|&(group, from)| {
            let (_, to) = hosts.iter().find(|&&(other, to)| {
                crowding(group, from, to).is_some_and(|change| change < 0)
                    && crowding(other, to, from).is_some_and(|change| change <= 0)
            })?;
            Some(vec![
                edit(group, to.id, ReplicaEdit::Add),
                edit(group, from.id, ReplicaEdit::Retire),
            ])
        })
    }

    /// A node that still has a copy, else a spare one, else that of another group.
    fn best_candidate(
        &self,
        group: &'a DataGroup,
        replaced: Option<NodeId>,
    ) -> Option<&'a MemberState> {
        let others = self.hosts(group, replaced);
        self.candidates(group).min_by_key(|member| {
            let needs_copy = !group.replicas.is_voter(member.id);
            let place = (self.load(member.id), in_zone(member, &others));
            (needs_copy, place, ordinal(&member.name))
        })
    }

    /// The members that could take a replica of a group now.
    pub(super) fn candidates(&self, group: &'a DataGroup) -> impl Iterator<Item = &'a MemberState> {
        let bytes = self.bytes_of(group);
        self.remaining_members().filter(move |member| {
            let has_space = self
                .spare_disk
                .get(&member.id)
                .is_some_and(|spare| *spare > bytes + self.promised_bytes(member.id));
            let is_host = staying(group).any(|replica| replica.node == member.id);
            member.stores() && member.is_up && has_space && !is_host
        })
    }

    fn bytes_of(&self, group: &DataGroup) -> u64 {
        let partitions = self.groups.partitions();
        let stored = partitions.filter(|(id, _)| id.number == group.number);
        stored.map(|(_, one)| one.status.backlog.bytes).sum()
    }

    /// The backlogs that a node is still copying, which its free disk space does not show yet.
    fn promised_bytes(&self, node: NodeId) -> u64 {
        let copied = self
            .groups
            .iter()
            .filter(|group| group.replicas.needs(node) && !group.replicas.is_voter(node));
        copied.map(|group| self.bytes_of(group)).sum()
    }

    /// Whether a node is gone for good, as far as its replicas are concerned.
    pub(super) fn is_lost(&self, node: NodeId) -> bool {
        self.member(node).is_none_or(|member| {
            // Once its successor serves, which is then the one to take the replica.
            let has_new_disk = member.is_replaced(self.members)
                && self
                    .remaining_members()
                    .any(|other| other.name == member.name && other.is_up);
            member.departs || member.is_out_for(self.replace_after) || has_new_disk
        })
    }

    /// A group that is not founded yet has nothing to lose.
    pub(super) fn has_quorum(&self, group: &DataGroup) -> bool {
        let (present, voters) = group.replicas.count_voters(|node| self.stores(node));
        voters == 0 || present > voters / 2
    }

    /// Whether a group stays, and all its replicas vote and respond.
    fn is_settled(&self, group: &DataGroup) -> bool {
        let replicas = &group.replicas;
        let is_fine = |replica: &&GroupReplica| !replica.is_retiring && self.stores(replica.node);
        group.number < self.groups.count()
            && replicas.voters().filter(is_fine).count() == replicas.all.len()
    }

    /// The nodes of a group's staying replicas, oldest replica first.
    fn hosts(&self, group: &DataGroup, except: Option<NodeId>) -> Vec<&'a MemberState> {
        let replicas = staying(group).filter(|replica| Some(replica.node) != except);
        replicas
            .filter_map(|replica| self.member(replica.node))
            .collect()
    }

    /// How many replicas stay on a node.
    fn load(&self, node: NodeId) -> usize {
        let replicas = self.groups.iter().flat_map(staying);
        replicas.filter(|replica| replica.node == node).count()
    }

    pub(super) fn member(&self, node: NodeId) -> Option<&'a MemberState> {
        self.members.iter().find(|member| member.id == node)
    }

    pub(super) fn answers(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(MemberState::answers)
    }

    pub(super) fn stores(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(MemberState::stores)
    }

    /// Sorted, and separated by commas.
    pub(super) fn names(&self, nodes: impl Iterator<Item = NodeId>) -> String {
        let name = |node| {
            self.member(node)
                .map_or("a former member", |member| member.name.as_str())
        };
        let names: BTreeSet<_> = nodes.map(|node| ordinal(name(node))).collect();
        Vec::from_iter(names.into_iter().map(|(_, name)| name)).join(", ")
    }
}

pub(super) fn staying(group: &DataGroup) -> impl Iterator<Item = &GroupReplica> {
    let all = group.replicas.all.iter();
    all.filter(|replica| !replica.is_retiring)
}

/// Always odd. If only one edit of a move was applied, the voters tell whether a replica is surplus or missing.
pub(super) fn size_of_group(group: &DataGroup) -> usize {
    let size = match staying(group).count() {
        odd if !odd.is_multiple_of(2) => odd,
        even if group.replicas.members.voters.len() > even => even + 1,
        even => even.saturating_sub(1),
    };
    size.max(GroupCount::MIN_REPLICAS)
}

fn edit(group: &DataGroup, node: NodeId, edit: ReplicaEdit) -> DataGroupEdit {
    DataGroupEdit::Replica {
        group: group.id,
        node,
        edit,
    }
}

/// How many of these are in the zone of a member; 0 if it has none.
fn in_zone(member: &MemberState, others: &[&MemberState]) -> usize {
    let is_neighbour = |other: &&&MemberState| member.zone.is_some() && other.zone == member.zone;
    others.iter().filter(is_neighbour).count()
}

fn take_best<'a, K: Ord>(
    members: &mut Vec<&'a MemberState>,
    rank: impl Fn(&'a MemberState) -> K,
) -> Option<&'a MemberState> {
    let best = (0..members.len()).min_by_key(|at| rank(members[*at]))?;
    Some(members.remove(best))
}
