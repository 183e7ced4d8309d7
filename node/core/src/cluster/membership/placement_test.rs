//! Placements case by case, on a metadata state that applies them.

use std::{collections::BTreeMap, time::Duration};

use proptest::prelude::*;

use super::{GroupCount, LogVoters, MemberState, Placement};
use crate::{
    ids::{Index, NodeId, SpaceId},
    state::{
        data_groups::{
            DataGroup, DataGroupEdit, GroupMembers, PartitionPolicy, PartitionStatus,
            RemotePartition, ReplicaEdit, ReplicaId, StoreDrops, StoreReport,
        },
        replica::{Command, Entry, FeatureLevel, Lane, Replica},
        spools::{PartitionId, SpoolId, SpoolLogin},
    },
};

/// Node `n` has the ID `n`, and so has each of its replicas.
struct Cluster {
    state: Replica,
    next: u64,
    members: Vec<MemberState>,
    spare_disk: BTreeMap<NodeId, u64>,
    wanted: Option<GroupCount>,
}

impl Cluster {
    /// One node for each letter, which is its zone; `-` is none.
    fn new(zones: &str, groups: u16) -> Self {
        let mut cluster = Self {
            state: Replica::default(),
            next: 1,
            members: Vec::new(),
            spare_disk: BTreeMap::new(),
            wanted: Some(GroupCount::new(groups, 3)),
        };
        let (node, name) = (NodeId(0), "n0".into());
        cluster.apply(&Entry::NodeUp {
            node,
            name,
            nonce: 1,
        });
        for level in FeatureLevel::FIRST.0..FeatureLevel::NEWEST.0 {
            let level = FeatureLevel(level).next();
            cluster.run(Command::RaiseLevel { level });
        }
        for (id, zone) in (0..).zip(zones.chars()) {
            cluster.join(id, &format!("n{id}")).zone = (zone != '-').then(|| zone.to_string());
        }
        cluster.settle();
        cluster
    }

    fn join(&mut self, id: u64, name: &str) -> &mut MemberState {
        self.spare_disk.insert(NodeId(id), 1);
        self.members.push(MemberState::founder(NodeId(id), name));
        self.members.last_mut().unwrap()
    }

    fn silence(&mut self, node: usize, seconds: u64) {
        self.members[node].silent = Duration::from_secs(seconds);
    }

    fn apply(&mut self, entry: &Entry) {
        let index = Index(self.state.applied().0 + 1);
        drop(self.state.apply(index, entry));
    }

    fn run(&mut self, command: Command) {
        let incarnation = self.state.node(NodeId(0)).unwrap().incarnation.unwrap();
        self.next += 1;
        self.apply(&Entry::Batch {
            incarnation,
            lane: Lane::Work,
            first: self.next - 1,
            commands: vec![command],
        });
    }

    fn edit(&mut self, edit: DataGroupEdit) {
        self.run(Command::DataGroups(Box::new(edit)));
    }

    fn placement(&self) -> Placement<'_> {
        Placement {
            groups: self.state.data_groups(),
            members: &self.members,
            spare_disk: &self.spare_disk,
            replace_after: Duration::from_secs(30),
        }
    }

    /// Applies the next change; whether there was one.
    fn step(&mut self) -> bool {
        let edits = self.placement().plan(self.wanted);
        edits.iter().for_each(|edit| self.edit(edit.clone()));
        !edits.is_empty()
    }

    /// Does what the nodes and the leader of a group do.
    fn complete(&mut self, group: &DataGroup, is_disk_full: bool) {
        let mut voters = Vec::new();
        for replica in &group.replicas.all {
            let (group, node, id) = (group.id, replica.node, ReplicaId(replica.node.0));
            let edit = match replica.is_retiring {
                true => ReplicaEdit::Forget,
                false => ReplicaEdit::Register(id),
            };
            voters.extend((!replica.is_retiring).then_some(id));
            self.edit(DataGroupEdit::Replica { group, node, edit });
        }
        let (index, learners) = (self.state.applied(), Vec::new());
        self.edit(DataGroupEdit::Report(StoreReport {
            group: group.id,
            index,
            relayed: 0,
            members: GroupMembers {
                index,
                voters,
                learners,
            },
            is_disk_full,
            dropped: StoreDrops::default(),
            partitions: Vec::new(),
        }));
    }

    fn groups(&self) -> Vec<DataGroup> {
        self.state.data_groups().iter().cloned().collect()
    }

    /// Makes changes until there is none, and returns the nodes of each group.
    fn settle(&mut self) -> Vec<Vec<u64>> {
        for _ in 0..100 {
            for group in self.groups() {
                self.complete(&group, false);
            }
            if !self.step() {
                let nodes = |group: &DataGroup| {
                    let mut nodes: Vec<u64> =
                        group.replicas.all.iter().map(|one| one.node.0).collect();
                    nodes.sort_unstable();
                    nodes
                };
                return self.groups().iter().map(nodes).collect();
            }
        }
        panic!("the changes do not end");
    }

    #[track_caller]
    fn assert_warns(&self, words: &[&str]) {
        let warnings = self.placement().warnings();
        assert_eq!(warnings.len(), words.len(), "{warnings:?}");
        for (warning, words) in warnings.iter().zip(words) {
            assert!(warning.contains(words), "{warning}");
        }
    }
}

#[test]
fn groups_take_the_lowest_ordinals_and_follow_the_setting() {
    let mut cluster = Cluster::new("-----------", 2);
    assert_eq!(cluster.settle(), [[0, 1, 2], [3, 4, 5]]);
    cluster.assert_warns(&[]);
    cluster.wanted = Some(GroupCount::new(3, 1));
    assert_eq!(cluster.settle(), [[0, 1, 2], [3, 4, 5], [6, 7, 8]]);
    cluster.wanted = None;
    assert!(!cluster.step());
    for (max_voters, replicas) in [(5, 5), (3, 3)] {
        cluster.wanted = Some(GroupCount::new(2, max_voters));
        let nodes = cluster.settle();
        assert_eq!((nodes[0].len(), nodes[1].len()), (replicas, replicas));
        assert_eq!(
            Some(GroupCount::in_effect(cluster.state.data_groups())),
            cluster.wanted
        );
        cluster.assert_warns(&[]);
    }
    cluster.wanted = Some(GroupCount::new(0, 3));
    assert!(cluster.settle().is_empty());
}

#[test]
fn each_group_spans_the_most_zones() {
    assert_eq!(Cluster::new("aabbccc", 2).settle(), [[0, 2, 4], [1, 3, 5]]);
    // The last group is not left with two of one zone.
    assert_eq!(Cluster::new("abcded", 2).settle(), [[0, 1, 3], [2, 4, 5]]);
    let mut named = Cluster::new("aaaaaabbcc", 0);
    for (member, letter) in named.members.iter_mut().zip('a'..) {
        member.name = letter.to_string();
    }
    named.wanted = Some(GroupCount::new(2, 3));
    assert_eq!(named.settle(), [[0, 6, 8], [1, 7, 9]]);
}

#[test]
fn zones_count_before_ordinals() {
    assert_eq!(Cluster::new("abcaabc", 2).settle(), [[0, 1, 2], [3, 5, 6]]);
    let mut cluster = Cluster::new("abcaab", 2);
    cluster.join(6, "n6").zone = Some("c".to_owned());
    assert_eq!(cluster.settle()[1].last(), Some(&6));
}

#[test]
fn no_replica_moves_from_a_zone_to_a_node_that_names_none() {
    let mut cluster = Cluster::new("abcabca", 2);
    cluster.silence(3, 30);
    assert_eq!(cluster.settle()[1], [4, 5, 6]);
    cluster.silence(3, 0);
    cluster.members[3].zone = None;
    assert!(!cluster.step());
    cluster.members[3].zone = Some("a".to_owned());
    assert_eq!(cluster.settle()[1], [3, 4, 5]);
}

#[test]
fn a_copy_in_progress_counts_against_the_disk_space_of_its_node() {
    let mut cluster = Cluster::new("-------", 2);
    cluster.spare_disk.insert(NodeId(6), 150);
    cluster.edit(DataGroupEdit::Replica {
        group: cluster.groups()[0].id,
        node: NodeId(6),
        edit: ReplicaEdit::Add,
    });
    let mut groups = cluster.state.data_groups().clone();
    for number in 0..2 {
        let mut partition = RemotePartition {
            policy: PartitionPolicy {
                space: SpaceId::Broker("arebroker00000000000".parse().unwrap()),
                tenant: None,
                login: SpoolLogin::Space,
                holds: false,
                max_bytes: None,
            },
            created: 0,
            status: PartitionStatus::default(),
            health: Default::default(),
        };
        partition.status.backlog.bytes = 100;
        let id = PartitionId {
            spool: SpoolId(Default::default()),
            generation: 1,
            number,
        };
        groups.set_partition(id, Some(partition));
    }
    let candidates = |cluster: &Cluster| {
        let placement = Placement {
            groups: &groups,
            ..cluster.placement()
        };
        placement.candidates(groups.iter().last().unwrap()).count()
    };
    assert_eq!(candidates(&cluster), 0);
    cluster.spare_disk.insert(NodeId(6), 201);
    assert_eq!(candidates(&cluster), 1);
}

#[test]
fn a_replica_that_stores_nothing_is_named_and_replaced() {
    let mut cluster = Cluster::new("-------", 2);
    cluster.members[5].failing = Duration::from_secs(29);
    assert!(!cluster.step());
    cluster.assert_warns(&["data group 2 on n5 stores nothing: check the network"]);
    cluster.members[5].is_disk_low = true;
    cluster.assert_warns(&["data group 2 on n5 stores nothing: free disk space"]);
    cluster.members[5].failing = Duration::from_secs(30);
    assert_eq!(cluster.settle(), [[0, 1, 2], [3, 4, 6]]);
}

#[test]
fn a_silent_replica_moves_to_a_spare_node_after_30_seconds_and_back() {
    let mut cluster = Cluster::new("abcabcab", 2);
    cluster.silence(1, 29);
    assert!(!cluster.step());
    cluster.assert_warns(&["data group 1 is missing its replica on n1"]);
    cluster.silence(1, 30);
    assert!(cluster.step());
    cluster.assert_warns(&["data group 1 has 2 of 3 replicas while n7 copies"]);
    assert!(cluster.placement().needs(NodeId(1)));
    assert_eq!(cluster.settle(), [[0, 2, 7], [3, 4, 5]]);
    assert!(!cluster.placement().needs(NodeId(1)));
    cluster.silence(1, 0);
    assert_eq!(cluster.settle(), [[0, 1, 2], [3, 4, 5]]);
}

#[test]
fn without_a_spare_node_one_with_disk_space_hosts_two_replicas_until_one_is_free() {
    let mut cluster = Cluster::new("------", 2);
    cluster.spare_disk.clear();
    cluster.silence(4, 30);
    assert!(!cluster.step());
    cluster.assert_warns(&["no node can take the replica of data group 2 from n4"]);
    cluster
        .spare_disk
        .extend([(NodeId(0), 0), (NodeId(1), 1), (NodeId(4), 1)]);
    assert_eq!(cluster.settle(), [[0, 1, 2], [1, 3, 5]]);
    cluster.assert_warns(&["n1 hosts replicas of the data groups 1, 2"]);
    cluster.silence(4, 0);
    assert_eq!(cluster.settle(), [[0, 1, 2], [3, 4, 5]]);
}

#[test]
fn a_node_with_a_new_disk_takes_its_replica_again_once_it_serves() {
    let mut cluster = Cluster::new("------", 2);
    cluster.silence(4, 3);
    cluster.join(40, "n4").is_up = false;
    assert!(!cluster.step() && cluster.placement().needs(NodeId(4)));
    cluster.members[6].is_up = true;
    // Readiness finds the replica that the new disk lacks by the name of the old member.
    assert!(cluster.step() && cluster.placement().needs(NodeId(4)));
    assert_eq!(cluster.settle(), [[0, 1, 2], [3, 5, 40]]);
    assert!(!cluster.placement().needs(NodeId(4)));
}

#[test]
fn a_group_without_a_quorum_keeps_its_replicas_and_their_members() {
    let mut cluster = Cluster::new("--------", 2);
    cluster.silence(3, 100_000);
    cluster.silence(4, 100_000);
    assert!(!cluster.step() && cluster.placement().needs(NodeId(3)));
    cluster.assert_warns(&["data group 2 has no quorum (1 of 3 voters reachable), so publishes that need it wait: start n3, n4"]);
    let objection = cluster.placement().removal_objection(NodeId(5)).unwrap();
    assert!(
        objection.contains("data group 2 has no quorum"),
        "{objection}"
    );
    // The group stores nothing, so its dead members may go.
    assert_eq!(cluster.placement().removal_objection(NodeId(3)), None);
    assert_eq!(cluster.placement().removal_objection(NodeId(0)), None);
}

#[test]
fn members_leave_while_others_can_take_their_replicas() {
    let mut cluster = Cluster::new("------", 2);
    for node in 3..6 {
        assert_eq!(cluster.placement().removal_objection(NodeId(node)), None);
        cluster.members[node as usize].departs = true;
    }
    let objection = cluster.placement().removal_objection(NodeId(2));
    assert_eq!(cluster.settle(), [[0, 1, 2], [0, 1, 2]]);
    assert!(
        objection
            .unwrap()
            .contains("no other node can take its replica of data group 1")
    );
    cluster.silence(2, 5);
    assert_eq!(cluster.placement().removal_objection(NodeId(2)), None);
    assert!(
        cluster
            .placement()
            .evacuation_objection(NodeId(2))
            .is_some()
    );
}

#[test]
fn a_move_that_was_interrupted_is_completed() {
    let mut cluster = Cluster::new("--------", 2);
    cluster.wanted = None;
    for seconds in [30, 0] {
        cluster.silence(1, seconds);
        let add = cluster.placement().plan(None).remove(0);
        cluster.edit(add);
        let retire = cluster.placement().plan(None);
        assert!(matches!(
            retire[..],
            [DataGroupEdit::Replica {
                edit: ReplicaEdit::Retire,
                ..
            }]
        ));
        cluster.settle();
    }
    assert_eq!(cluster.settle(), [[0, 1, 2], [3, 4, 5]]);
}

#[test]
fn a_full_disk_is_a_warning_and_a_needed_voter_a_risk() {
    let mut cluster = Cluster::new("------", 2);
    cluster.complete(&cluster.groups()[1], true);
    cluster.assert_warns(&[
        "data group 2 is low on disk space and refuses new messages: free space on n3, n4, n5",
    ]);
    let risks = |node| {
        quorum_risks(cluster.state.data_groups(), NodeId(node), |_, other| {
            other.0 != 4
        })
    };
    assert!(risks(0).is_empty() && risks(4).is_empty());
    assert!(risks(3)[0].contains("1 of 3 voters of data group 2"));
}

proptest! {
    #[test]
    fn zones_that_are_set_later_are_followed(zones in Just(b"aaabbbccc".to_vec()).prop_shuffle()) {
        let mut cluster = Cluster::new("---------", 3);
        for (member, zone) in cluster.members.iter_mut().zip(&zones) {
            member.zone = Some(zone.to_string());
        }
        for nodes in cluster.settle() {
            let mut spanned: Vec<u8> = nodes.iter().map(|node| zones[*node as usize]).collect();
            spanned.sort_unstable();
            prop_assert_eq!(spanned, b"abc");
        }
        prop_assert_eq!(cluster.placement().warnings(), Vec::<String>::new());
    }

    #[test]
    fn after_any_outages_each_replica_has_a_node_of_its_own(
        zones in "[abc-]{9,11}",
        outages in prop::collection::vec((0..9_usize, any::<bool>()), 0..12),
    ) {
        let mut cluster = Cluster::new(&zones, 3);
        cluster.wanted = None;
        for (node, is_silent) in outages {
            cluster.silence(node, if is_silent { 30 } else { 0 });
            let groups = cluster.settle();
            prop_assert!(groups.len() == 3 && groups.iter().all(|nodes| nodes.len() == 3));
        }
        (0..9).for_each(|node| cluster.silence(node, 0));
        cluster.settle();
        prop_assert_eq!(cluster.placement().warnings(), Vec::<String>::new());
    }
}

/// A sentence for each data group that has no quorum without this node. `is_current` says whether a quorum can count on a replica.
fn quorum_risks(
    groups: &crate::state::data_groups::DataGroups,
    node: NodeId,
    is_current: impl Fn(&crate::state::data_groups::DataGroup, NodeId) -> bool,
) -> Vec<String> {
    let risk =
        |group| LogVoters::of_group(group).risk_without(node, |other| is_current(group, other));
    groups.iter().filter_map(risk).collect()
}
