//! Members that leave or are removed, and the slots that they give back.

use super::testing::*;
use crate::{
    ids::{Incarnation, NodeId, NodeSlot},
    state::{
        persistent_sessions::SessionLimits,
        replica::{Command, Departure, Entry, FeatureLevel, Outcome, Refusal, Replica},
    },
};

fn started() -> (Log, Incarnation) {
    let (mut log, one) = Log::start();
    for level in 2..=FeatureLevel::MEMBERS.0 {
        let level = FeatureLevel(level);
        log.one(one, Command::RaiseLevel { level });
    }
    (log, one)
}

fn remove_member(node: u64, may_return: bool) -> Command {
    Command::RemoveMember {
        node: NodeId(node),
        may_return,
    }
}

fn forget(node: u64) -> Command {
    Command::ForgetNode { node: NodeId(node) }
}

fn end(node: u64, incarnation: Incarnation) -> Command {
    Command::EndNode {
        node: NodeId(node),
        incarnation,
    }
}

fn slot(log: &Log, node: u64) -> Option<NodeSlot> {
    log.replica.node(NodeId(node)).map(|node| node.slot)
}

#[test]
fn a_slot_is_given_again_once_nothing_of_its_former_node_is_left() {
    let (mut log, one) = started();
    let two = log.up(2, 1);
    log.one(two, add("a"));
    log.one(one, remove_member(2, true));
    assert_eq!(log.one(one, forget(2)).1, Outcome::Unchanged, "it runs");
    log.one(one, end(2, two));
    log.one(one, forget(2));
    assert_eq!(slot(&log, 2), None);
    log.up(3, 1);
    assert_eq!(
        slot(&log, 3),
        Some(NodeSlot(2)),
        "its interest is not swept"
    );
    log.one(one, Command::Sweep { incarnation: two });
    log.up(4, 1);
    assert_eq!(slot(&log, 4), Some(NodeSlot(1)));
    let again = Replica::read_snapshot(&log.replica.write_snapshot()).unwrap();
    assert_eq!(again.hash(), log.replica.hash());
}

#[test]
fn the_last_member_cannot_leave() {
    let (mut log, one) = Log::start_at_newest_level();
    let two = log.up(2, 1);
    assert!(matches!(
        log.one(one, remove_member(1, true)).1,
        Outcome::Done(_)
    ));
    let refused = Outcome::Refused(Refusal::LastMember);
    assert_eq!(log.one(two, remove_member(2, true)).1, refused);
    assert_eq!(log.replica.departure(NodeId(2)), None);
    assert_eq!(log.one(one, remove_member(1, true)).1, Outcome::Unchanged);
}

#[test]
fn another_node_can_make_a_member_leave_only_while_it_is_down() {
    let (mut log, one) = Log::start_at_newest_level();
    let two = log.up(2, 1);
    log.one(one, remove_member(2, true));
    assert_eq!(log.replica.departure(NodeId(2)), None);
    log.one(one, end(2, two));
    log.one(one, remove_member(2, true));
    assert_eq!(log.replica.departure(NodeId(2)), Some(Departure::Leaves));
}

#[test]
fn more_than_64_nodes_can_come_and_go() {
    let (mut log, one) = started();
    for node in 2..200 {
        let incarnation = log.up(node, 1);
        assert_eq!(slot(&log, node), Some(NodeSlot(1)));
        log.one(one, end(node, incarnation));
        log.one(one, forget(node));
    }
}

#[test]
fn one_that_leaves_may_come_back_and_one_that_was_removed_may_not() {
    let (mut log, one) = started();
    for (node, may_return) in [(2, true), (3, false)] {
        let incarnation = log.up(node, 1);
        log.one(one, remove_member(node, may_return));
        log.one(one, end(node, incarnation));
    }
    let how = |log: &Log, node| log.replica.departure(NodeId(node));
    assert_eq!(how(&log, 2), Some(Departure::Leaves));
    log.up(2, 2);
    assert_eq!(how(&log, 2), None, "it came back before it had left");

    log.one(one, forget(3));
    let again = Replica::read_snapshot(&log.replica.write_snapshot()).unwrap();
    assert_eq!(again.departure(NodeId(3)), Some(Departure::Removed));
    assert_eq!(log.one(one, remove_member(3, true)).1, Outcome::Unchanged);
    let up = Entry::NodeUp {
        node: NodeId(3),
        name: "node-3".into(),
        nonce: 7,
    };
    assert_eq!(log.push(up), []);
    assert_eq!(slot(&log, 3), None);
}

#[test]
fn below_its_feature_level_nobody_leaves() {
    let (mut log, one) = Log::start();
    let two = log.up(2, 1);
    log.one(one, end(2, two));
    for command in [remove_member(2, false), forget(2)] {
        assert_eq!(log.one(one, command).1, Outcome::Unchanged);
    }
    assert!(slot(&log, 2).is_some());
}

#[test]
fn a_node_with_a_new_disk_has_the_settings_of_the_one_that_is_forgotten() {
    let (mut log, one) = started();
    let limits = |messages| SessionLimits { messages, ..TERMS };
    log.one(one, Command::LimitSessions(limits(100)));
    let two = log.up(2, 1);
    log.one(two, Command::LimitSessions(limits(100)));
    log.one(one, end(2, two));
    let three = Entry::NodeUp {
        node: NodeId(3),
        name: "node-2".into(),
        nonce: 1,
    };
    log.push(three);
    let three = log.replica.node(NodeId(3)).unwrap().incarnation.unwrap();
    log.one(one, forget(2));
    log.one(three, Command::LimitSessions(limits(200)));
    assert_eq!(
        log.replica.session_limits(),
        Some(limits(200)),
        "changed while its disk was lost"
    );
}
