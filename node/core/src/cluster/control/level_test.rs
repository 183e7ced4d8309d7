//! The feature level rises when every member knows the next one, and not before.

use std::collections::BTreeSet;

use super::{testing::*, *};
use crate::{
    cluster::shard_messages::ControlRequest,
    ids::{ClientId, Epoch, LogPosition, SessionKey},
    limits::PROPOSER_BYTES,
    state::replica::{Command, FeatureLevel},
};

fn raises(world: &TestCluster) -> usize {
    let commands = world.commands();
    let raises = commands
        .iter()
        .filter(|command| matches!(command, Command::RaiseLevel { .. }));
    raises.count()
}

pub(super) fn tell_members(world: &mut TestCluster, count: u64) {
    let members: BTreeSet<NodeId> = (1..=count).map(NodeId).collect();
    for node in &mut world.nodes {
        let control = &mut node.control;
        control.handle_members(world.now, members.clone(), members.clone());
    }
    world.run_until_idle();
}

#[test]
fn it_rises_once_every_member_knows_the_next_level() {
    let mut world = TestCluster::serving(3, None);
    world.nodes[1].knows = FeatureLevel::FIRST;
    tell_members(&mut world, 3);
    world.advance(2_000);
    assert_eq!(raises(&world), 0, "one member runs an earlier build");
    world.nodes[1].knows = FeatureLevel::NEWEST;
    world.advance(1_000);
    let rises = (FeatureLevel::NEWEST.0 - FeatureLevel::FIRST.0) as usize;
    assert_eq!(raises(&world), rises);
    for node in &world.nodes {
        assert_eq!(node.control.state().level(), FeatureLevel::NEWEST);
    }
}

#[test]
fn one_member_whose_operator_raises_it_holds_it_for_all() {
    let mut world = TestCluster::serving(3, None);
    world.nodes[1].control.config.rises_to = FeatureLevel::CLOCK;
    tell_members(&mut world, 3);
    world.advance(2_000);
    assert_eq!(raises(&world), 1, "up to the level that all agree to");
    world.nodes[1].control.handle_rises_to(FeatureLevel::NEWEST);
    world.advance(1_000);
    for node in &world.nodes {
        assert_eq!(node.control.state().level(), FeatureLevel::NEWEST);
    }
}

#[test]
fn a_member_that_never_came_up_holds_it() {
    let mut world = TestCluster::serving(3, None);
    tell_members(&mut world, 4);
    world.advance(2_000);
    assert_eq!(raises(&world), 0);
    tell_members(&mut world, 3);
    world.advance(1_000);
    assert!(raises(&world) > 0, "the fourth is no member any more");
}

#[test]
fn without_members_nothing_rises() {
    let mut world = TestCluster::serving(1, None);
    world.advance(2_000);
    assert_eq!(raises(&world), 0);
}

#[test]
fn each_node_tells_the_log_once_what_it_has_in_its_settings_for_sessions() {
    let mut world = TestCluster::serving(3, None);
    let told = |world: &TestCluster| {
        let commands = world.commands();
        let told = commands.iter();
        told.filter(|command| matches!(command, Command::LimitSessions(_)))
            .count()
    };
    world.advance(2_000);
    assert_eq!(told(&world), 0, "earlier releases could not read it");
    tell_members(&mut world, 3);
    world.advance(5_000);
    assert_eq!(told(&world), 3);
    for node in &world.nodes {
        let state = node.control.state();
        assert!(state.session_limits().is_some() && !state.is_limiting_sessions());
    }
}

#[test]
fn a_node_with_too_many_commands_tells_its_settings_for_sessions_later() {
    let (_, claim) = with_broker();
    let mut world = TestCluster::serving(3, None);
    let told = |world: &TestCluster| {
        let commands = world.commands();
        let told = commands.iter();
        told.filter(|command| matches!(command, Command::LimitSessions(_)))
            .count()
    };
    let incarnation = world.incarnation(1);
    world.nodes[1].does.propose = false;
    // One command that leaves no room, not even for those that must not be refused.
    let key = SessionKey {
        client_id: ClientId("x".repeat(2 * PROPOSER_BYTES).into()),
        ..claim.key
    };
    let release = ControlRequest::Release {
        why: crate::protocol::reason::CloseReason::IoError,
        id: None,
        key,
        epoch: Epoch(LogPosition::default()),
        publishes_will: false,
        sent: 0,
        terms: None,
    };
    world.request(1, 0, release);
    tell_members(&mut world, 3);
    world.advance(1_000);
    assert_eq!(told(&world), 2);
    assert_eq!(world.incarnation(1), incarnation, "its clients stay");
    world.nodes[1].does.propose = true;
    let (id, entry) = world.nodes[1].proposals.remove(0);
    world.commit(1, id, entry);
    world.advance(1_000);
    assert_eq!(told(&world), 3);
    assert_eq!(world.incarnation(1), incarnation);
}
