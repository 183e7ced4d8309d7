//! A cluster whose apply takes time: load slows it down, but costs no lease and does not keep connected clients waiting.

use std::time::Duration;

use super::{changed_queues::PORTION, pending_subscribes_test::count, testing::*, *};
use crate::{
    cluster::shard_messages::{ControlRequest, RequestId},
    ids::{ClientId, ConnId, Epoch, LogPosition},
    limits::{BATCH_COMMANDS, MAX_CREDIT, PROPOSER_QUEUE},
    protocol::reason::CloseReason,
    state::{
        persistent_sessions::{SessionLimits, SessionNumber},
        replica::{Claim, Command, Effect, Entry, Lane, Outcome, SessionRequest, SessionUpdate},
    },
};

const STEP_MS: u64 = 10;

/// Nodes that apply a limited number of commands per step, and exchange their lag at each renewal.
struct SlowCluster {
    world: TestCluster,
    claim: Claim,
    speeds: Vec<usize>,
    credit: Vec<usize>,
    steps: u64,
}

impl SlowCluster {
    fn new(commands_per_second: &[usize]) -> Self {
        let (mut world, claim) = with_handovers(commands_per_second.len());
        for node in &mut world.nodes {
            node.does.apply = false;
        }
        let speeds = commands_per_second.iter();
        Self {
            world,
            claim,
            speeds: speeds
                .map(|speed| speed * STEP_MS as usize / 1_000)
                .collect(),
            credit: vec![0; commands_per_second.len()],
            steps: 0,
        }
    }

    fn step(&mut self) {
        self.world.clear();
        self.steps += 1;
        for n in 0..self.speeds.len() {
            self.apply(n);
        }
        if self.steps.is_multiple_of(300 / STEP_MS) {
            let nodes = &mut self.world.nodes;
            let lags = Vec::from_iter(nodes.iter().map(|node| node.control.apply_lag()));
            for (n, node) in nodes.iter_mut().enumerate() {
                let others = lags.iter().enumerate().filter(|(other, _)| *other != n);
                let lag = others.map(|(_, lag)| *lag).max();
                node.control.handle_peer_lag(lag.unwrap_or_default());
            }
        }
        self.world.run_until_idle();
        self.world.advance(STEP_MS);
    }

    fn apply(&mut self, n: usize) {
        let TestCluster {
            log, nodes, now, ..
        } = &mut self.world;
        let node = &mut nodes[n];
        node.control.handle_committed(Index(log.len() as u64));
        self.credit[n] += self.speeds[n];
        while let Some(entry) = log.get(node.replica.applied().0 as usize) {
            let cost = match entry {
                Entry::Batch { commands, .. } => commands.len(),
                _ => 1,
            };
            let Some(rest) = self.credit[n].checked_sub(cost) else {
                return;
            };
            self.credit[n] = rest;
            let index = Index(node.replica.applied().0 + 1);
            let applied = vec![node.replica.apply(index, entry)];
            node.control
                .handle_applied(*now, applied, node.replica.clone());
        }
        self.credit[n] = 0;
    }

    fn request(&mut self, n: usize, requests: impl IntoIterator<Item = ControlRequest>) {
        let requests = requests.into_iter().map(|request| (ShardId(0), request));
        let now = self.world.now;
        self.world.nodes[n].control.handle_requests(now, requests);
    }

    /// Steps until node 0 has sent this event. Returns how long that took.
    fn wait_for(&mut self, is_wanted: impl Fn(&ShardEvent) -> bool) -> Duration {
        let start = self.world.now;
        loop {
            self.step();
            self.assert_serving();
            if count(&self.world, 0, &is_wanted) > 0 {
                return self.world.now.since(start);
            }
            assert!(self.world.now.since(start) < Duration::from_secs(120));
        }
    }

    fn wait_for_credit(&mut self) -> usize {
        loop {
            let mut events = self.world.nodes[0].events.drain(..);
            if let Some(size) = events.find_map(|(_, event)| match event {
                ShardEvent::Credit(size) => Some(size),
                _ => None,
            }) {
                return size;
            }
            drop(events);
            self.wait_for(|event| matches!(event, ShardEvent::Credit(_)));
        }
    }

    /// How long a connected client of node 0 waits for the log.
    fn round_trip(&mut self) -> Duration {
        self.request(0, [update(Some(RequestId(1)))]);
        self.wait_for(|event| matches!(event, ShardEvent::SessionUpdateResult { .. }))
    }

    fn assert_serving(&mut self) {
        for node in &mut self.world.nodes {
            assert_eq!(node.control.take_fence_cause(), None);
            assert!(node.control.is_serving(self.world.now));
        }
    }
}

fn with_handovers(nodes: usize) -> (TestCluster, Claim) {
    let (mut world, claim) = with_broker_on(nodes);
    world.raise_level(FeatureLevel::RELEASE_0_4);
    world.clear();
    (world, claim)
}

fn update(id: Option<RequestId>) -> ControlRequest {
    let (epoch, update) = (Epoch::default(), SessionUpdate::Consume(1));
    ControlRequest::UpdateSession { id, epoch, update }
}

fn release(claim: &Claim, epoch: Epoch) -> ControlRequest {
    ControlRequest::Release {
        id: None,
        key: claim.key.clone(),
        epoch,
        publishes_will: true,
        sent: 0,
        terms: None,
        why: CloseReason::IoError,
    }
}

/// Apply refuses these releases, but they take their time in the log like others.
fn cut(claim: &Claim, connections: usize) -> Vec<ControlRequest> {
    let epochs = (0..connections as u64).map(|number| Epoch(LogPosition(u64::MAX - number)));
    epochs.map(|epoch| release(claim, epoch)).collect()
}

fn claim_request(claim: &Claim) -> ControlRequest {
    let (claim, peer) = (claim.clone(), Default::default());
    ControlRequest::login(claim, peer)
}

fn connect(world: &mut TestCluster, n: usize, claim: &Claim) -> Epoch {
    world.request(n, 1, claim_request(claim));
    world.advance(10);
    let mut events = world.nodes[n].events.iter().rev();
    let epoch = events.find_map(|(_, event)| match event {
        ShardEvent::Claimed { epoch, .. } => Some(*epoch),
        _ => None,
    });
    epoch.unwrap()
}

fn releases(world: &TestCluster) -> usize {
    let commands = world.commands().into_iter();
    commands
        .filter(|command| matches!(command, Command::Release { .. } | Command::ReleaseAt { .. }))
        .count()
}

/// A step in front of it in the same entry may be outdated, and the wills would then be dated too early.
#[test]
fn a_sweep_waits_until_a_step_of_the_clock_is_applied() {
    let (mut world, claim) = with_handovers(3);
    connect(&mut world, 2, &claim);
    let failed = &mut world.nodes[2].does;
    (failed.renew, failed.apply, failed.propose) = (false, false, false);
    world.advance(5_000);
    let last = |is_wanted: fn(&Command) -> bool| {
        world.log.iter().rposition(
            |entry| matches!(entry, Entry::Batch { commands, .. } if commands.iter().any(is_wanted)),
        )
    };
    let end = last(|command| matches!(command, Command::EndNode { .. }));
    let step = last(|command| matches!(command, Command::AdvanceClock { .. }));
    let sweep = last(|command| matches!(command, Command::Sweep { .. }));
    assert!(end.is_some() && end < step && step < sweep);
}

#[test]
fn a_cut_of_all_connections_delays_no_connected_client_and_loses_no_release() {
    const CONNECTIONS: usize = 4_000;
    let mut cluster = SlowCluster::new(&[1_000; 3]);
    for n in 0..3 {
        cluster.request(n, cut(&cluster.claim, CONNECTIONS));
    }
    let start = cluster.world.now;
    while releases(&cluster.world) < 3 * CONNECTIONS {
        let waited = cluster.round_trip();
        assert!(waited < Duration::from_secs(2), "{waited:?}");
    }
    // Apply needs 12 s for them.
    let took = cluster.world.now.since(start);
    assert!(took < Duration::from_secs(15), "{took:?}");
}

#[test]
fn more_releases_than_the_proposer_takes_do_not_end_the_incarnation() {
    let mut cluster = SlowCluster::new(&[1_000]);
    cluster.request(0, cut(&cluster.claim, 3 * PROPOSER_QUEUE));
    cluster.round_trip();
}

#[test]
fn a_fast_node_waits_for_one_that_applies_slowly() {
    let mut cluster = SlowCluster::new(&[5_000, 5_000, 1_000]);
    cluster.request(0, (0..20_000).map(|_| update(None)));
    let took = cluster.round_trip();
    assert!(took < Duration::from_secs(30), "{took:?}");

    for _ in 0..500 {
        cluster.step();
    }
    assert_eq!(
        cluster.world.nodes[0].control.pace.batch(),
        pace::INITIAL_BATCH
    );
    assert!(!cluster.world.nodes[0].control.is_overloaded());
}

/// The clients send twice as much as that node applies.
#[test]
fn many_fast_nodes_do_not_cost_a_slow_one_its_lease() {
    for nodes in [5, 9] {
        let mut speeds = vec![10_000; nodes];
        speeds[1] = 200;
        let mut cluster = SlowCluster::new(&speeds);
        for step in 0..20_000 / STEP_MS as usize {
            for command in step * 4..(step + 1) * 4 {
                cluster.request(command % nodes, [update(None)]);
            }
            cluster.step();
            cluster.assert_serving();
        }
    }
}

/// The clients send four times as much as the slow node applies, but too little to fill the entries.
#[test]
fn a_sudden_load_in_small_entries_does_not_cost_a_slow_node_its_lease() {
    let mut cluster = SlowCluster::new(&[10_000, 200, 10_000, 10_000]);
    for step in 0..8_000 / STEP_MS as usize {
        for command in step * 8..(step + 1) * 8 {
            cluster.request([0, 2, 3][command % 3], [update(None)]);
        }
        cluster.step();
        cluster.assert_serving();
    }
}

#[test]
fn a_burst_of_commands_on_all_nodes_costs_no_lease_and_is_reported() {
    let mut cluster = SlowCluster::new(&[1_000; 3]);
    for n in 0..3 {
        cluster.request(n, (0..3_000).map(|_| update(None)));
    }
    for _ in 0..1_500 / STEP_MS {
        cluster.step();
    }
    assert!(cluster.world.nodes[0].control.is_overloaded());
    cluster.round_trip();
}

#[test]
fn a_long_wait_in_the_lane_is_reported_even_without_apply_lag() {
    let mut cluster = SlowCluster::new(&[10_000]);
    for (commands, is_long) in [(10, false), (20_000, true), (10, false)] {
        cluster.request(0, (0..commands).map(|_| update(None)));
        cluster.round_trip();
        let control = &mut cluster.world.nodes[0].control;
        assert_eq!(control.take_long_wait(), is_long, "{commands}");
        assert!(!control.is_overloaded());
    }
}

#[test]
fn entries_grow_to_their_full_size_while_the_cluster_keeps_up() {
    let mut cluster = SlowCluster::new(&[20_000]);
    cluster.request(0, (0..30_000).map(|_| update(None)));
    cluster.round_trip();
    assert_eq!(cluster.world.nodes[0].control.pace.batch(), BATCH_COMMANDS);
}

#[test]
fn a_node_whose_connected_clients_fill_the_lane_still_admits_a_new_one() {
    let mut cluster = SlowCluster::new(&[1_000]);
    cluster.request(0, (0..8_000).map(|_| update(None)));
    cluster.request(0, [claim_request(&cluster.claim)]);
    cluster.wait_for(|event| matches!(event, ShardEvent::Claimed { .. }));
}

#[test]
fn the_acknowledgements_of_a_broadcast_do_not_fill_the_proposer() {
    let mut cluster = SlowCluster::new(&[200_000]);
    cluster.request(0, (0..2 * PROPOSER_QUEUE + 1).map(|_| update(None)));
    cluster.request(0, [claim_request(&cluster.claim)]);
    cluster.wait_for(|event| matches!(event, ShardEvent::Claimed { .. }));
}

#[test]
fn publishers_that_never_stop_keep_a_slow_lane_short_and_a_fast_one_full() {
    for (speed, grants) in [
        (1_000, 64..MAX_CREDIT / 4),
        (200_000, MAX_CREDIT..MAX_CREDIT + 1),
    ] {
        let mut cluster = SlowCluster::new(&[speed]);
        let mut grant = MAX_CREDIT;
        for _ in 0..20 {
            cluster.request(0, (0..grant / 2).map(|_| update(None)));
            cluster.request(0, [ControlRequest::Credit]);
            cluster.request(0, (0..grant / 2).map(|_| update(None)));
            grant = cluster.wait_for_credit();
        }
        assert!(grants.contains(&grant), "{grant} at {speed}");
        let waited = cluster.round_trip();
        assert!(waited < Duration::from_secs(2), "{waited:?} at {speed}");
    }
}

#[test]
fn a_shard_gets_credit_while_other_commands_keep_the_lane_long() {
    let mut cluster = SlowCluster::new(&[20_000]);
    cluster.request(0, (0..PROPOSER_QUEUE / 4).map(|_| update(None)));
    cluster.request(0, [ControlRequest::Credit]);
    cluster.request(0, (0..PROPOSER_QUEUE / 2).map(|_| update(None)));
    assert!(cluster.wait_for_credit() > MAX_CREDIT / 2);
    let left = cluster.world.nodes[0].control.unanswered();
    assert!((PROPOSER_QUEUE * 2 / 5..=PROPOSER_QUEUE / 2).contains(&left));
}

#[test]
fn a_log_that_keeps_publishers_waiting_is_reported() {
    let mut cluster = SlowCluster::new(&[20_000]);
    for (commands, is_slow) in [
        (100, false),
        (MAX_CREDIT * 3 / 4, false),
        (MAX_CREDIT * 2, true),
    ] {
        for _ in 0..5 {
            cluster.request(0, (0..commands).map(|_| update(None)));
            cluster.request(0, [ControlRequest::Credit]);
            cluster.round_trip();
        }
        assert_eq!(cluster.world.nodes[0].control.take_slow_log(), is_slow);
    }
}

#[test]
fn a_subscribe_waits_for_as_long_as_its_lane_advances() {
    let mut cluster = SlowCluster::new(&[1_000]);
    cluster.request(0, (0..20_000).map(|_| update(None)));
    cluster.world.subscribe(0, 0, 1, &["late"]);
    let waited = cluster.wait_for(|event| matches!(event, ShardEvent::Subscribed { .. }));
    assert!(waited > Timing::default().down_after * 2);
}

#[test]
fn so_does_one_behind_others_that_each_entry_completes() {
    const LAST: u64 = 1_000;
    let mut cluster = SlowCluster::new(&[1_000]);
    for id in 1..=LAST {
        cluster.request(0, (0..10).map(|_| update(None)));
        cluster.world.subscribe(0, 0, id, &[&id.to_string()]);
    }
    let waited = cluster.wait_for(|event| {
        assert!(!matches!(event, ShardEvent::SubscribeFailed { .. }));
        matches!(event, ShardEvent::Subscribed { id, .. } if id.0 == LAST)
    });
    assert!(waited > Timing::default().down_after * 2);
}

#[test]
fn a_claim_that_has_waited_does_not_take_over_the_next_attempt_of_its_client() {
    for has_closed in [true, false] {
        let (mut world, claim) = with_handovers(2);
        world.nodes[0].does.propose = false;
        for slot in 1..=BATCH_COMMANDS as u32 {
            let mut other = claim.clone();
            (other.key.client_id, other.conn.slot) =
                (ClientId(slot.to_string().into()), 100 + slot);
            world.request(0, 1, claim_request(&other));
        }
        world.request(0, 1, claim_request(&claim));
        let retry = match has_closed {
            true => {
                world.request(0, 1, ControlRequest::ClaimantClosed(claim.conn));
                None
            }
            false => Some(connect(&mut world, 1, &claim)),
        };
        world.advance(600);
        world.nodes[0].does.propose = true;
        world.advance(1_500);
        let owner = world.nodes[0].replica.session(&claim.key);
        assert_eq!(owner.map(|owner| owner.epoch), retry);
        let is_claimed = |event: &ShardEvent| matches!(event, ShardEvent::Claimed { .. });
        assert_eq!(count(&world, 0, is_claimed), BATCH_COMMANDS);
    }
}

#[test]
fn the_receivers_of_a_broadcast_are_told_in_portions_and_a_bystander_at_once() {
    let (mut world, mut claim) = with_handovers(1);
    claim.session = SessionRequest::Persistent(SessionLimits::of(&Default::default()));
    let session = SessionNumber(connect(&mut world, 0, &claim).0);
    let incarnation = world.nodes[0].control.incarnation().unwrap();
    let changed = |slot: usize| Effect::QueueChanged {
        incarnation,
        conn: ConnId {
            slot: slot as u32,
            ..claim.conn
        },
        session,
    };
    let end_of_command = Effect::Answer {
        incarnation: Default::default(),
        lane: Lane::Work,
        sequence: 1,
        outcome: Outcome::Unchanged,
    };
    let take_told = |world: &mut TestCluster| -> Vec<usize> {
        let events = world.nodes[0].events.drain(..);
        let slots = events.filter_map(|(_, event)| match event {
            ShardEvent::Backlog { conn, .. } => Some(conn.slot as usize),
            _ => None,
        });
        slots.collect()
    };
    let bystander = 4 * PORTION;
    let broadcast = (0..bystander).map(changed);
    let effects = Vec::from_iter(broadcast.chain([end_of_command, changed(bystander)]));

    world.inject(0, effects.clone());
    let first = (0..PORTION).chain([bystander]).chain(PORTION..2 * PORTION);
    assert_eq!(take_told(&mut world), Vec::from_iter(first));
    world.inject(0, effects);
    assert_eq!(take_told(&mut world).len(), PORTION + 1);
    // The second message reaches the rest with the first one.
    for portion in [2..3, 3..4, 1..2, 0..0] {
        world.request(0, claim.conn.shard.0, ControlRequest::PortionTaken);
        let expected = portion.start * PORTION..portion.end * PORTION;
        assert_eq!(take_told(&mut world), Vec::from_iter(expected));
    }
}

#[test]
fn a_node_that_stops_applying_loses_its_lease_and_names_the_cause() {
    let mut cluster = SlowCluster::new(&[1_000, 1_000, 0]);
    cluster.request(0, [update(None)]);
    for _ in 0..5_500 / STEP_MS {
        cluster.step();
    }
    let stalled = &mut cluster.world.nodes[2].control;
    assert_eq!(stalled.take_fence_cause(), Some(FenceCause::ApplyLag));
    assert_eq!(stalled.take_fence_cause(), None);
    assert_eq!(stalled.apply_lag(), Duration::ZERO, "nobody waits for it");
}

#[test]
fn a_node_without_renewals_names_the_cause() {
    let mut world = TestCluster::serving(3, None);
    world.nodes[1].does.renew = false;
    world.advance(3_000);
    let cause = world.nodes[1].control.take_fence_cause();
    assert_eq!(cause, Some(FenceCause::NoLease));
}

#[test]
fn a_client_that_returns_does_not_wait_behind_the_releases_of_others() {
    let (mut world, claim) = with_handovers(2);
    let mut other = claim.clone();
    other.key.client_id = ClientId("other".into());
    let (first, second) = (
        connect(&mut world, 1, &other),
        connect(&mut world, 1, &claim),
    );
    world.nodes[1].control.pace_cleanups_singly();
    world.nodes[1].does.propose = false;
    world.request(1, 1, release(&other, first));
    world.request(1, 1, release(&claim, second));
    assert_eq!(world.nodes[1].control.unanswered(), 1);
    connect(&mut world, 0, &claim);
    assert_eq!(world.nodes[1].control.unanswered(), 2);
}

#[test]
fn waiting_releases_leave_in_the_order_of_their_sessions() {
    let (mut world, mut claim) = with_handovers(1);
    claim.session = SessionRequest::Persistent(SessionLimits::of(&Default::default()));
    let claims = ["a", "b", "c", "d"].map(|name| {
        let mut claim = claim.clone();
        claim.key.client_id = ClientId(name.into());
        let epoch = connect(&mut world, 0, &claim);
        world.request(0, 1, release(&claim, epoch));
        world.advance(10);
        claim
    });
    let [d, c, b, a] = [3, 2, 1, 0].map(|n| (&claims[n], connect(&mut world, 0, &claims[n])));
    let before = world.commands().len();
    world.nodes[0].control.pace_cleanups_singly();
    world.nodes[0].does.apply = false;
    for (claim, epoch) in [c, d, b, a] {
        world.request(0, 1, release(claim, epoch));
    }
    world.nodes[0].does.apply = true;
    world.advance(100);
    let commands = world.commands();
    let released = commands[before..]
        .iter()
        .filter_map(|command| match command {
            Command::Release { epoch, .. } | Command::ReleaseAt { epoch, .. } => Some(*epoch),
            _ => None,
        });
    assert_eq!(released.collect::<Vec<_>>(), [c.1, a.1, b.1, d.1]);
}

#[test]
fn a_filter_that_is_subscribed_again_before_its_end_is_proposed_costs_no_command() {
    let mut world = TestCluster::serving(1, None);
    world.subscribe(0, 0, 1, &["gone", "back"]);
    let before = world.commands().len();
    world.nodes[0].control.pace_cleanups_singly();
    world.nodes[0].does.apply = false;
    world.unsubscribe(0, 0, &["gone", "back"]);
    world.subscribe(0, 1, 2, &["back"]);
    world.nodes[0].does.apply = true;
    world.advance(100);
    assert!(world.is_subscribed(0, 2));
    assert_eq!(world.commands().len(), before + 1);

    world.unsubscribe(0, 1, &["back"]);
    world.advance(100);
    assert_eq!(world.nodes[0].replica.interest_count(), 0);
}

#[test]
fn the_ends_of_interests_wait_for_the_end_of_a_storm() {
    let mut cluster = SlowCluster::new(&[1_000]);
    cluster.world.subscribe(0, 0, 1, &["gone"]);
    cluster.round_trip();
    cluster.request(0, cut(&cluster.claim, 3_000));
    cluster.world.unsubscribe(0, 0, &["gone"]);
    for (millis, interests) in [(11_000, 1), (2_000, 0)] {
        (0..millis / STEP_MS).for_each(|_| cluster.step());
        assert_eq!(cluster.world.nodes[0].replica.interest_count(), interests);
    }
}

#[test]
fn no_node_ends_a_handover_while_the_old_shard_extends_it() {
    for new_node in [0, 1] {
        let (mut world, mut claim) = with_handovers(2);
        let former = connect(&mut world, 1, &claim);
        claim.conn.slot += 1;
        connect(&mut world, new_node, &claim);
        for _ in 0..40 {
            world.advance(250);
            world.request(1, 1, ControlRequest::ExtendHandover(former));
        }
        assert_eq!(releases(&world), 0);
        world.advance(2_100);
        assert!(world.nodes[0].replica.former_owner(&claim.key).is_none());
    }
}

/// Node 0 has taken over a session of node 1, whose commands do not reach the log.
fn stalled_handover() -> TestCluster {
    let (mut world, claim) = with_handovers(2);
    connect(&mut world, 1, &claim);
    world.nodes[1].does.propose = false;
    connect(&mut world, 0, &claim);
    world.nodes[1].does.report = false;
    world
}

#[test]
fn a_stalled_handover_lasts_while_the_old_node_reports_but_at_most_ten_timeouts() {
    // A report comes just after a check, so it covers the next two.
    for (reports, expected_checks) in [(0, 2), (6, 9), (100, 20)] {
        let mut world = stalled_handover();
        let checks = (1..100).find(|check| {
            world.advance(500);
            if *check <= reports {
                world.deliver_report(1);
            }
            releases(&world) > 0
        });
        assert_eq!(checks, Some(expected_checks), "after {reports} reports");
    }
}

#[test]
fn a_pause_of_the_new_node_restarts_the_handover_timeout() {
    let mut world = stalled_handover();
    world.advance(900);
    world.now = world.now + Duration::from_secs(1);
    world.advance(900);
    assert_eq!(releases(&world), 0);
    world.advance(200);
    assert_eq!(releases(&world), 1);
}

#[test]
fn a_release_does_not_wait_until_its_delayed_will_is_due() {
    use crate::{
        protocol::codec::QoS,
        state::replica::{ReleaseTerms, StoredWill},
    };

    let (mut world, mut claim) = with_handovers(1);
    claim.will = Some(Arc::new(StoredWill {
        topic: super::pending_subscribes_test::topic("will"),
        body: bytes::Bytes::new().into(),
        qos: QoS::AtLeastOnce,
        is_retained: false,
        delay_secs: 2,
    }));
    let epoch = connect(&mut world, 0, &claim);
    world.nodes[0].control.pace_cleanups_singly();
    world.nodes[0].does.propose = false;
    world.request(0, 1, release(&claim, Epoch::default()));
    let mut request = release(&claim, epoch);
    if let ControlRequest::Release { terms, .. } = &mut request {
        *terms = Some(ReleaseTerms {
            at: Default::default(),
            expiry_secs: None,
        });
    }
    world.request(0, 1, request);
    let is_waiting = |world: &TestCluster| {
        world.nodes[0]
            .control
            .running()
            .unwrap()
            .releases
            .is_waiting()
    };
    world.advance(999);
    assert!(is_waiting(&world));
    world.advance(1);
    assert!(!is_waiting(&world));
}
