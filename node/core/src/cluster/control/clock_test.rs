//! The cluster's clock counts the time in which the cluster served, whoever leads.

use super::{level_test::tell_members, testing::*, *};
use crate::{
    cluster::shard_messages::{ControlRequest, ShardEvent},
    ids::Epoch,
    state::{
        persistent_sessions::SessionLimits,
        replica::{Claim, Command, Effect},
    },
    time::WallTime,
};

const WEEK: u64 = 7 * 24 * 3_600_000;

/// A cluster with a clock.
fn raised(nodes: usize, plant: Option<ControlBug>) -> TestCluster {
    let mut world = TestCluster::serving(nodes, plant);
    tell_members(&mut world, nodes as u64);
    world.advance(1_000);
    assert!(world.nodes[0].replica.time().is_some());
    world
}

/// What the clock shows, in seconds.
fn time(world: &TestCluster) -> u64 {
    world.nodes[0].replica.time().unwrap().0 / 1_000
}

#[test]
fn it_goes_on_while_the_cluster_serves() {
    let mut world = raised(3, None);
    world.advance(301_000);
    // Its last step may be a minute old.
    assert!((240..=302).contains(&time(&world)), "{}", time(&world));
}

#[test]
fn it_stands_while_all_stand_still_or_no_majority_is_left() {
    let mut world = raised(3, None);
    world.advance(30_000);
    world.now.0 += WEEK;
    world.tick();
    world.advance(20_000);
    world.has_majority = false;
    world.advance(300_000);
    world.has_majority = true;
    world.advance(70_000);
    let time = time(&world);
    assert!((60..=125).contains(&time), "{time}");
}

/// It goes on serving after each pause, so nothing else keeps the pause from being counted.
#[test]
fn it_stands_while_a_node_alone_stands_still() {
    let counted = |plant| {
        let mut world = raised(1, plant);
        for _ in 0..3 {
            world.advance(30_000);
            world.now.0 += WEEK;
            world.tick();
        }
        world.advance(60_000);
        time(&world)
    };
    assert!((60..=152).contains(&counted(None)), "{}", counted(None));
    let bug = counted(Some(ControlBug::StandstillCounted));
    assert!(bug >= 360, "bug bug not seen: {bug}");
}

#[test]
fn a_new_leader_goes_on_with_what_it_counted_itself() {
    let mut world = raised(3, None);
    for round in 0..6 {
        let (old, new) = (round % 2, (round + 1) % 2);
        world.advance(40_000);
        let (now, term) = (world.now, round as u64 + 2);
        world.nodes[old].control.handle_leadership(now, false, term);
        world.nodes[new].control.handle_leadership(now, true, term);
        world.leader = new;
        world.run_until_idle();
    }
    assert!((180..=241).contains(&time(&world)), "{}", time(&world));
}

/// The ends of sessions that were proposed before the cluster has a clock, in a day after a kept session lost its
/// connection. The time of day is always the same month ahead.
fn times_of_ends(plant: Option<ControlBug>) -> Vec<WallTime> {
    const MONTH: u64 = 30 * 24 * 3_600_000;
    let (mut world, claim) = with_broker();
    if let Some(plant) = plant {
        world.nodes[0].control.plant(plant);
    }
    let limits = SessionLimits {
        expiry_secs: 100,
        messages: 3,
        bytes: 1 << 20,
        space_sessions: 4,
        space_bytes: 1 << 20,
    };
    let claim = Claim {
        session: Some(limits).into(),
        ..claim
    };
    let key = claim.key.clone();
    world.request(0, 1, ControlRequest::login(claim, Default::default()));
    let events = world.nodes[0].events.iter();
    let mut claimed = events.filter_map(|(_, event)| match event {
        ShardEvent::Claimed { epoch, .. } => Some(*epoch),
        _ => None,
    });
    let epoch: Epoch = claimed.next_back().unwrap();
    let release = ControlRequest::Release {
        why: crate::protocol::reason::CloseReason::IoError,
        id: None,
        key,
        epoch,
        publishes_will: false,
        sent: 0,
        terms: None,
    };
    world.request(0, 1, release);
    for _ in 0..24 * 60 {
        let millis = (world.now.0 + MONTH).cast_signed();
        world.nodes[0]
            .control
            .handle_wall(WallTime(millis * 1_000_000));
        world.advance(60_000);
        if !proposed_ends(&world).is_empty() {
            break;
        }
    }
    assert_eq!(world.nodes[0].replica.time(), None);
    proposed_ends(&world)
}

fn proposed_ends(world: &TestCluster) -> Vec<WallTime> {
    let commands = world.commands().into_iter();
    let ends = commands.filter_map(|command| match command {
        Command::Expire { at } if *at != WallTime::default() => Some(*at),
        _ => None,
    });
    ends.collect()
}

#[test]
fn before_there_is_a_clock_no_time_of_day_ends_a_session() {
    assert_eq!(times_of_ends(None), []);
    let bug = times_of_ends(Some(ControlBug::TimeOfDayTrusted));
    assert!(!bug.is_empty(), "the planted bug was not found");
}

/// The node begins a new incarnation.
fn restart(world: &mut TestCluster, n: usize) {
    let before = world.incarnation(n);
    world.request(n, 0, ControlRequest::ConnectionsClosed);
    assert_ne!(world.incarnation(n), before);
}

fn elect(world: &mut TestCluster, new: usize, term: u64) {
    let (now, old) = (world.now, world.leader);
    world.nodes[old].control.handle_leadership(now, false, term);
    world.nodes[new].control.handle_leadership(now, true, term);
    world.leader = new;
    world.run_until_idle();
}

/// A deadline that counts from `start`, which was read just now, passes early on no node.
fn assert_no_deadline_is_early(world: &mut TestCluster, start: ClusterTime) {
    // Beyond the next regular step.
    for elapsed in (500..70_000).step_by(500) {
        world.advance(500);
        for node in &world.nodes {
            let counted = node.control.cluster_time(world.now).unwrap().since(start);
            assert!(
                counted.as_millis() <= elapsed,
                "{counted:?} after {elapsed} ms"
            );
        }
    }
}

#[test]
fn a_deadline_set_by_a_restarted_node_does_not_pass_early() {
    let mut world = raised(3, None);
    world.advance(30_000);
    world.nodes[2].does.renew = false;
    restart(&mut world, 2);
    world.advance(2_500);
    world.nodes[2].does.renew = true;
    let deadline = Moment(world.now.0 + 2_000);
    while !world.nodes[2].control.is_serving(world.now) {
        assert!(world.now < deadline, "it does not serve");
        world.advance(1);
    }
    let start = world.nodes[2].control.cluster_time(world.now).unwrap();
    assert!(start.0 >= 30_000, "the time before the restart is lost");
    assert_no_deadline_is_early(&mut world, start);
}

#[test]
fn a_will_swept_by_a_leader_that_has_not_served_does_not_pass_early() {
    let mut world = raised(3, None);
    world.subscribe(1, 0, 1, &["a"]);
    world.advance(1_000);
    world.nodes[2].does.adopt = false;
    restart(&mut world, 2);
    world.advance(2_500);
    elect(&mut world, 2, 2);
    world.nodes[1].does.adopt = false;
    restart(&mut world, 1);
    let commands = world.commands();
    assert!(matches!(commands.last(), Some(Command::Sweep { .. })));
    let start = world.nodes[0].replica.time().unwrap();
    elect(&mut world, 0, 3);
    assert_no_deadline_is_early(&mut world, start);
}

#[test]
fn a_restarted_node_serves_after_two_of_its_steps_came_too_late() {
    let mut world = raised(3, None);
    world.nodes[2].does.renew = false;
    restart(&mut world, 2);
    world.nodes[2].does.renew = true;
    world.nodes[2].does.propose = false;
    for _ in 0..2 {
        world.advance(1_000);
        assert!(!world.nodes[2].control.is_serving(world.now));
        // The leader steps the clock first.
        restart(&mut world, 1);
        for (id, entry) in std::mem::take(&mut world.nodes[2].proposals) {
            world.commit(2, id, entry);
        }
        world.run_until_idle();
    }
    assert!(world.nodes[2].control.is_serving(world.now));
}

#[test]
fn a_deadline_set_by_a_draining_node_does_not_pass_early() {
    let mut world = raised(3, None);
    world.advance(30_000);
    world.nodes[2].does.empty = false;
    world.nodes[2].control.handle_drain(world.now);
    world.advance(2_000);
    let start = world.nodes[2].control.cluster_time(world.now).unwrap();
    assert_no_deadline_is_early(&mut world, start);
}

fn estimates(world: &TestCluster) -> Vec<ClockEstimate> {
    let nodes = world.nodes.iter();
    Vec::from_iter(nodes.map(|node| node.control.clock_estimate().unwrap()))
}

#[test]
fn frequent_steps_with_slow_commits_lose_no_time_on_any_node() {
    let mut world = raised(3, None);
    world.advance(5_000);
    let (before, began) = (estimates(&world), world.now);
    world.nodes[0].does.propose = false;
    for _ in 0..100 {
        world.inject(0, vec![Effect::DeadlineStored]);
        world.advance(450);
        for (id, entry) in std::mem::take(&mut world.nodes[0].proposals) {
            world.commit(0, id, entry);
        }
        world.run_until_idle();
    }
    assert!(time(&world) >= 45, "{}", time(&world));
    for (before, after) in before.into_iter().zip(estimates(&world)) {
        let counted = after.read(world.now).since(before.read(began));
        assert_eq!(counted, world.now.since(began));
        assert_eq!(after.interrupted_until, before.interrupted_until);
    }
}

#[test]
fn a_short_restart_makes_no_deadline_early_and_the_wall_clock_judges_what_it_set_back() {
    let mut world = raised(3, None);
    world.advance(30_000);
    world.nodes[2].does.renew = false;
    restart(&mut world, 2);
    world.advance(900);
    world.nodes[2].does.renew = true;
    let dated = world.nodes[0].control.cluster_time(world.now).unwrap();
    world.advance(400);
    assert!(world.nodes[2].control.is_serving(world.now));
    assert!(estimates(&world)[0].interrupted_until >= dated);
    let start = world.nodes[2].control.cluster_time(world.now).unwrap();
    assert_no_deadline_is_early(&mut world, start);
}

#[test]
fn a_new_incarnation_counts_as_interrupted_until_the_latest_stored_message() {
    let mut world = raised(1, None);
    world.advance(59_000);
    let dated = world.nodes[0].control.state().latest_publish();
    world.clear();
    restart(&mut world, 0);
    world.advance(1_000);
    let events = || world.nodes[0].events.iter().map(|(_, event)| event);
    let told = events().position(
        |event| matches!(event, ShardEvent::Clock(clock) if clock.interrupted_until >= dated),
    );
    let served = events().position(|event| matches!(event, ShardEvent::Serve(_)));
    assert!(told.unwrap() < served.unwrap());
    let until = estimates(&world)[0].interrupted_until;
    assert_eq!(until, dated + crate::limits::DEADLINE_RESOLUTION);
    world.advance(200_000);
    assert_eq!(estimates(&world)[0].interrupted_until, until);
}

#[test]
fn the_shards_know_of_a_standstill_before_the_next_lease_is_requested() {
    let mut world = raised(1, None);
    world.advance(100_000);
    world.now.0 += WEEK;
    let control = &mut world.nodes[0].control;
    let dated = control.cluster_time(world.now).unwrap();
    control.handle_requests(world.now, []);
    let told = std::iter::from_fn(|| control.poll_output()).find_map(|output| match output {
        Output::Shard(_, ShardEvent::Clock(clock)) => Some(Some(clock.interrupted_until)),
        Output::Renew { .. } => Some(None),
        _ => None,
    });
    assert_eq!(told, Some(Some(dated)));
}
