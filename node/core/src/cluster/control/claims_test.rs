//! Claims of sessions, stored messages and disconnects: each is answered once, to the shard that asked.

use bytes::Bytes;

use super::{
    pending_subscribes_test::{count, topic},
    testing::*,
    *,
};
use crate::{
    cluster::shard_messages::{ControlRequest, RequestId},
    ids::{ClientId, Epoch},
    limits::{BATCH_COMMANDS, PROPOSER_QUEUE},
    protocol::{codec::QoS, reason::CloseReason},
    state::{
        catalog::Credential,
        replica::{Claim, Command, DeliveryPath, LoggedPublish, Outcome, Publisher, Refusal},
    },
};

fn claimed(world: &TestCluster) -> Option<Epoch> {
    world.nodes[0]
        .events
        .iter()
        .find_map(|(_, event)| match event {
            ShardEvent::Claimed { epoch, .. } => Some(*epoch),
            _ => None,
        })
}

#[test]
fn claims_and_stores_are_answered_to_their_shard() {
    let (mut world, claim) = with_broker();
    world.request(
        0,
        1,
        ControlRequest::login(claim.clone(), Default::default()),
    );
    let epoch = claimed(&world).unwrap();
    let store = LoggedPublish {
        space: claim.key.principal.space,
        publisher: Publisher::Session(epoch),
        topic: topic("t"),
        body: Bytes::from_static(b"v").into(),
        qos: QoS::AtLeastOnce,
        path: DeliveryPath::Retain,
        packet_id: None,
        spooled_at: None,
    };
    world.request(
        0,
        1,
        ControlRequest::Publish {
            id: RequestId(8),
            message: store.clone(),
        },
    );
    let stale = LoggedPublish {
        publisher: Publisher::Session(Epoch::default()),
        ..store
    };
    world.request(
        0,
        1,
        ControlRequest::Publish {
            id: RequestId(9),
            message: stale,
        },
    );
    let stored: Vec<_> = world.nodes[0]
        .events
        .iter()
        .filter_map(|(shard, event)| match event {
            ShardEvent::PublishResult { id, outcome } => Some((*shard, *id, *outcome)),
            _ => None,
        })
        .collect();
    assert!(matches!(
        stored[..],
        [
            (ShardId(1), RequestId(8), Outcome::Done(_)),
            (
                ShardId(1),
                RequestId(9),
                Outcome::Refused(Refusal::StaleEpoch)
            )
        ]
    ));
    world.request(
        0,
        1,
        ControlRequest::login(
            Claim {
                credential: Credential::Password(id(1)),
                ..claim
            },
            Default::default(),
        ),
    );
    let is_refused = |e: &ShardEvent| {
        matches!(
            e,
            ShardEvent::ClaimFailed {
                why: CloseReason::AuthRevoked,
                ..
            }
        )
    };
    assert_eq!(count(&world, 0, is_refused), 1);
}

#[test]
fn a_proposed_claim_is_not_refused_since_it_may_still_change_the_session() {
    let (mut world, claim) = with_broker();
    world.nodes[0].does.propose = false;
    world.request(
        0,
        1,
        ControlRequest::login(claim.clone(), Default::default()),
    );
    world.advance(3_000);
    world.nodes[0].does.propose = true;
    world.advance(5_000);
    let is_failed = |e: &ShardEvent| matches!(e, ShardEvent::ClaimFailed { .. });
    assert_eq!(count(&world, 0, is_failed), 0);
    let owner = world.nodes[0].replica.session(&claim.key).unwrap();
    assert_eq!(claimed(&world), Some(owner.epoch));
}

/// Sends the claims of many clients while the log takes none.
fn storm(clients: usize) -> TestCluster {
    let (mut world, claim) = with_broker();
    world.nodes[0].does.propose = false;
    for slot in 0..u32::try_from(clients).unwrap() {
        let mut claim = claim.clone();
        claim.conn.slot = slot;
        claim.key.client_id = ClientId(slot.to_string().as_str().into());
        let peer = Default::default();
        world.request(0, 1, ControlRequest::login(claim, peer));
    }
    world
}

#[test]
fn a_storm_of_claims_is_accepted_in_order() {
    let clients = 3 * BATCH_COMMANDS;
    let mut world = storm(clients);
    world.advance(1_000);
    world.nodes[0].does.propose = true;
    world.advance(1_500);
    let events = world.nodes[0].events.iter();
    let accepted = events.filter_map(|(_, event)| match event {
        ShardEvent::Claimed { conn, .. } => Some(conn.slot),
        _ => None,
    });
    assert!(accepted.eq(0..u32::try_from(clients).unwrap()));
}

#[test]
fn a_storm_that_the_log_cannot_take_neither_fills_the_proposer_nor_reaches_the_log() {
    let mut world = storm(PROPOSER_QUEUE);
    let incarnation = world.incarnation(0);
    // The release of a connected client must find room.
    let release = ControlRequest::Release {
        why: CloseReason::IoError,
        id: None,
        key: with_broker().1.key,
        epoch: Epoch::default(),
        publishes_will: false,
        sent: 0,
        terms: None,
    };
    world.request(0, 1, release);
    assert_eq!(world.nodes[0].control.incarnation(), Some(incarnation));

    world.advance(3_000);
    let is_failed = |e: &ShardEvent| matches!(e, ShardEvent::ClaimFailed { .. });
    assert_eq!(
        count(&world, 0, is_failed),
        PROPOSER_QUEUE - pace::INITIAL_BATCH
    );
    world.nodes[0].does.propose = true;
    world.advance(5_000);
    let commands = world.commands().into_iter();
    let claims = commands.filter(|command| matches!(command, Command::Claim(_)));
    assert_eq!(claims.count(), pace::INITIAL_BATCH);
}

#[test]
fn a_disconnect_is_answered_when_no_later_claim_finds_the_session_owned() {
    let (mut world, claim) = with_broker();
    let key = claim.key.clone();
    world.request(0, 1, ControlRequest::login(claim, Default::default()));
    let epoch = claimed(&world).unwrap();
    world.nodes[0].does.propose = false;
    let release = ControlRequest::Release {
        why: crate::protocol::reason::CloseReason::IoError,
        id: Some(RequestId(7)),
        key: key.clone(),
        epoch,
        publishes_will: false,
        sent: 0,
        terms: None,
    };
    world.request(0, 1, release);
    let is_answer = |event: &ShardEvent| {
        let id = RequestId(7);
        matches!(event, ShardEvent::SessionUpdateResult { id: of, outcome: Outcome::Done(_) } if *of == id)
    };
    assert_eq!(count(&world, 0, is_answer), 0);
    for (id, entry) in std::mem::take(&mut world.nodes[0].proposals) {
        world.commit(0, id, entry);
    }
    world.run_until_idle();
    assert_eq!(count(&world, 0, is_answer), 1);
    assert!(world.nodes[0].replica.session(&key).is_none());
}

#[test]
fn a_handover_times_out_and_a_claim_that_waited_for_it_follows() {
    check_handover_timeout(1);
}

#[test]
fn the_handover_timeout_grows_with_the_timing_scale() {
    check_handover_timeout(2);
}

fn check_handover_timeout(scale: u32) {
    let (mut world, claim) = with_broker();
    world.nodes[0].control.config.timing.retry_after *= scale;
    world.raise_level(FeatureLevel::RELEASE_0_4);
    for slot in 1..=3 {
        let mut claim = claim.clone();
        claim.conn.slot = slot;
        let peer = Default::default();
        world.request(0, 1, ControlRequest::login(claim, peer));
    }
    let steps = |world: &mut TestCluster| {
        let step = |(_, event)| match event {
            ShardEvent::Claimed { conn, .. } => Some(("claimed", conn.slot)),
            ShardEvent::TakenOver { conn, .. } => Some(("taken over", conn.slot)),
            ShardEvent::HandoverBegun { conn } => Some(("waits", conn.slot)),
            ShardEvent::HandoverEnded { conn, .. } => Some(("goes on", conn.slot)),
            ShardEvent::SessionLost { conn, .. } => Some(("lost", conn.slot)),
            _ => None,
        };
        let events = std::mem::take(&mut world.nodes[0].events);
        events.into_iter().filter_map(step).collect::<Vec<_>>()
    };
    world.advance(u64::from(scale) * 1_000 - 1);
    assert_eq!(
        steps(&mut world),
        [
            ("claimed", 1),
            ("taken over", 1),
            ("waits", 2),
            ("claimed", 2)
        ]
    );
    world.advance(10);
    assert_eq!(
        steps(&mut world),
        [
            ("lost", 1),
            ("goes on", 2),
            ("taken over", 2),
            ("waits", 3),
            ("claimed", 3)
        ]
    );
}

#[test]
fn requests_that_are_handled_together_share_an_entry() {
    use crate::state::replica::{Entry, SessionUpdate};

    let mut world = TestCluster::serving(1, None);
    world.advance(100);
    let before = world.log.len();
    let requests = (1..=3).map(|below| {
        let (id, epoch, update) = (None, Epoch::default(), SessionUpdate::Consume(below));
        (
            ShardId(0),
            ControlRequest::UpdateSession { id, epoch, update },
        )
    });
    world.nodes[0].control.handle_requests(world.now, requests);
    world.run_until_idle();
    let entries = &world.log[before..];
    assert!(
        matches!(entries, [Entry::Batch { commands, .. }] if commands.len() == 3),
        "{entries:?}"
    );
}
