//! Two nodes with leases whose link is down.

use super::{testing::*, *};

fn set_link(world: &mut TestCluster, pair: [usize; 2], state: LinkState) {
    for (from, to) in [(pair[0], pair[1]), (pair[1], pair[0])] {
        let (now, slot, incarnation) = (world.now, world.slot(to), world.incarnation(to));
        world.nodes[from].does.link = state == LinkState::Connected;
        world.nodes[from]
            .control
            .handle_link(now, slot, incarnation, state);
    }
    world.run_until_idle();
}

fn report_check(world: &mut TestCluster, node: usize, are_reachable: bool) {
    let control = &mut world.nodes[node].control;
    control.handle_separation_checked(world.now, are_reachable);
    world.run_until_idle();
}

/// The link between the followers is down, and node 2 was ended for it.
fn separated() -> TestCluster {
    let mut world = TestCluster::serving(3, None);
    set_link(&mut world, [1, 2], LinkState::Reset);
    world.advance(6_000);
    assert_eq!(world.nodes[2].control.separated_from(), &[NodeId(2)].into());
    report_check(&mut world, 2, false);
    world
}

#[test]
fn the_ended_node_serves_again_only_when_the_link_is_up() {
    let mut world = separated();
    let entries = world.log.len();
    world.advance(20_000);
    let is_node_up = |entry: &_| matches!(entry, crate::state::replica::Entry::NodeUp { .. });
    assert!(!world.log[entries..].iter().any(is_node_up));
    assert!(world.nodes[2].control.next_deadline() > world.now);

    report_check(&mut world, 2, true);
    world.advance(1_000);
    assert!(world.nodes[2].control.incarnation().is_some());
    assert!(!world.nodes[2].control.is_serving(world.now));

    set_link(&mut world, [1, 2], LinkState::Connected);
    world.advance(1_000);
    assert!(world.nodes[2].control.is_serving(world.now));
    assert!(world.nodes[2].control.separated_from().is_empty());
}

#[test]
fn the_ended_node_returns_when_its_peer_is_gone() {
    let mut world = separated();
    world.nodes[1].does.renew = false;
    world.nodes[1].does.propose = false;
    world.advance(6_000);
    assert!(world.nodes[2].control.is_serving(world.now));
}

#[test]
fn a_leader_does_not_stay_out() {
    let mut world = separated();
    world.nodes[2].control.handle_leadership(world.now, true, 2);
    world.run_until_idle();
    assert!(world.nodes[2].control.incarnation().is_some());
}
