//! Messages without a connection, on the list of outputs.

use super::test_rig::*;
use super::*;
use crate::{
    cluster::routing_table::Routes,
    ids::{Index, LogPosition, NodeSet, NodeSlot, Principal},
    protocol::codec::QoS,
    state::replica::{Outcome, Publisher, Refusal},
};

const Q1: QoS = QoS::AtLeastOnce;

fn submission(principal: Principal, topic: &str, confirmed: bool) -> Submission {
    Submission {
        bridged: None,
        principal,
        topic: topic.to_owned(),
        payload: "x".into(),
        confirmed,
        quota: None,
    }
}

fn submit(rig: &mut Rig, number: u64, submission: &Submission) {
    rig.shard.handle_submission(rig.now, number, submission);
}

fn published(rig: &mut Rig) -> Vec<(u64, Result<(), ApiPublishError>)> {
    std::mem::take(&mut rig.shard.outbox().published)
}

fn commands() -> String {
    format!("$devices/{}/commands", id("dev"))
}

#[test]
fn one_by_links_is_answered_when_all_have_taken_it() {
    let mut routes = Routes::default();
    let read = filter("$devices/+/commands/#");
    routes.set_nodes(registry().space, &read, NodeSet(0b10));
    routes.set_shards(registry().space, &read, ShardSet(0b10));
    let mut rig = Rig::new(2, Limits::default(), table(1, vec![peer(1, 5)], routes));
    let unit = rig.subscriber(device(), "$me/device/commands", Q1);
    submit(&mut rig, 7, &submission(registry(), &commands(), true));
    let name = "$me/device/commands";
    assert_eq!(rig.read(unit), [received(name, "x", Q1, false, Some(1))]);
    let far = rig.node(1, 5).0[0].token.unwrap();
    let near = rig.sibling(1).0[0].token.unwrap();
    assert_eq!(published(&mut rig), []);
    let now = rig.now;
    rig.shard
        .handle_taken(now, Origin::Sibling(ShardId(1)), &[near]);
    assert_eq!(published(&mut rig), []);
    rig.shard
        .handle_taken(now, Origin::Node(NodeSlot(1), incarnation(5)), &[far]);
    assert_eq!(published(&mut rig), [(7, Ok(()))]);
    submit(&mut rig, 8, &submission(registry(), &commands(), false));
    assert_eq!(published(&mut rig), [(8, Ok(()))]);
    rig.shard.handle_congestion(now, NodeSet::of(NodeSlot(1)));
    submit(&mut rig, 9, &submission(registry(), &commands(), true));
    assert_eq!(published(&mut rig), [(9, Err(ApiPublishError::Overloaded))]);
}

#[test]
fn one_that_stores_goes_by_the_log_in_the_name_of_its_principal() {
    let mut rig = Rig::alone();
    for (number, outcome, expected) in [
        (1, Outcome::Done(LogPosition::new(Index(5), 0)), Ok(())),
        (2, Outcome::Unchanged, Ok(())),
        (
            3,
            Outcome::Refused(Refusal::CredentialGone),
            Err(ApiPublishError::Denied),
        ),
        (
            4,
            Outcome::Refused(Refusal::Overloaded),
            Err(ApiPublishError::Overloaded),
        ),
    ] {
        submit(
            &mut rig,
            number,
            &submission(device(), "$me/device/state", true),
        );
        assert_eq!(published(&mut rig), []);
        let requests = rig.requests();
        let [
            ControlRequest::Publish {
                id: request,
                message: store,
            },
        ] = &requests[..]
        else {
            panic!("expected a store, got {requests:?}");
        };
        assert_eq!(store.publisher, Publisher::Api(device()));
        assert_eq!(
            store.topic.as_str(),
            format!("$devices/{}/state", id("dev"))
        );
        let id = *request;
        rig.event(ShardEvent::PublishResult { id, outcome });
        assert_eq!(published(&mut rig), [(number, expected)]);
    }
}

#[test]
fn what_may_not_be_published_is_refused() {
    let mut rig = Rig::alone();
    let stranger = Principal {
        actor: crate::ids::Actor::Device(id("nobody")),
        ..device()
    };
    let long = "x".repeat(1_025);
    for (principal, topic, why) in [
        (device(), "$me/device/commands", ApiPublishError::Denied),
        (stranger, "$me/device/events", ApiPublishError::Denied),
        (broker(), "t", ApiPublishError::Denied),
        (device(), "a/#", ApiPublishError::BadTopic),
        (device(), "", ApiPublishError::BadTopic),
        (device(), long.as_str(), ApiPublishError::BadTopic),
    ] {
        submit(&mut rig, 1, &submission(principal, topic, true));
        assert_eq!(published(&mut rig), [(1, Err(why))], "{topic}");
    }
    let mut large = submission(device(), "$me/device/events", true);
    large.payload = vec![0; Limits::default().max_payload + 1].into();
    submit(&mut rig, 2, &large);
    assert_eq!(published(&mut rig), [(2, Err(ApiPublishError::TooLarge))]);
    rig.window.set(Moment(0));
    submit(
        &mut rig,
        3,
        &submission(device(), "$me/device/events", true),
    );
    assert_eq!(
        published(&mut rig),
        [(3, Err(ApiPublishError::Unavailable))]
    );
}

#[test]
fn it_counts_in_the_quota_that_it_shares_with_connections() {
    let mut rig = Rig::alone();
    let rates = Rates {
        messages: 2,
        bytes: 0,
    };
    let quota = Quota {
        device: Some(Arc::new(Buckets::new(rates))),
        space: None,
        user: None,
    };
    let mut event = submission(device(), "$me/device/events", true);
    event.quota = Some(quota.clone());
    // What may not be published costs nothing.
    let mut denied = submission(device(), "$me/device/commands", true);
    denied.quota = Some(quota.clone());
    submit(&mut rig, 0, &denied);
    assert_eq!(published(&mut rig), [(0, Err(ApiPublishError::Denied))]);
    quota.charge(rig.now, 1);
    submit(&mut rig, 1, &event);
    assert_eq!(published(&mut rig), [(1, Ok(()))]);
    submit(&mut rig, 2, &event);
    assert_eq!(published(&mut rig), [(2, Err(ApiPublishError::OverQuota))]);
    rig.now = rig.now + std::time::Duration::from_millis(500);
    submit(&mut rig, 3, &event);
    assert_eq!(published(&mut rig), [(3, Ok(()))]);
}

#[test]
fn a_fence_answers_all_that_wait_for_it_knows_nothing() {
    let mut routes = Routes::default();
    routes.set_nodes(registry().space, &filter(&commands()), NodeSet(0b10));
    let mut rig = Rig::new(1, Limits::default(), table(1, vec![peer(1, 5)], routes));
    submit(&mut rig, 1, &submission(registry(), &commands(), true));
    submit(&mut rig, 2, &submission(device(), "$me/device/state", true));
    assert_eq!(published(&mut rig), []);
    rig.event(ShardEvent::Fence);
    let failed = |number| (number, Err(ApiPublishError::Unavailable));
    assert_eq!(published(&mut rig), [failed(1), failed(2)]);
}

/// A connected subscriber and a persistent session of the device's commands.
fn with_queue() -> (Rig, crate::ids::ConnId) {
    let mut routes = Routes::default();
    routes.set_queued(registry().space, &filter(&commands()), true);
    let mut rig = Rig::new(1, Limits::default(), table(1, Vec::new(), routes));
    let live = rig.subscriber(device(), &commands(), Q1);
    (rig, live)
}

fn answer_admission(rig: &mut Rig, outcome: Outcome) {
    let [ControlRequest::Admit { id, .. }] = rig.requests()[..] else {
        panic!("expected only an admission");
    };
    rig.event(ShardEvent::PublishResult { id, outcome });
}

#[test]
fn a_message_that_a_queue_refuses_reaches_nobody_and_costs_no_quota() {
    let (mut rig, live) = with_queue();
    let rates = Rates {
        messages: 1,
        bytes: 0,
    };
    let mut command = submission(registry(), &commands(), true);
    command.quota = Some(Quota {
        device: Some(Arc::new(Buckets::new(rates))),
        space: None,
        user: None,
    });
    for (refusal, error) in [
        (Refusal::Overloaded, ApiPublishError::Overloaded),
        (Refusal::DiskFull, ApiPublishError::DiskFull),
    ] {
        submit(&mut rig, 1, &command);
        answer_admission(&mut rig, Outcome::Refused(refusal));
        assert_eq!(published(&mut rig), [(1, Err(error))]);
        assert_eq!(rig.read(live), []);
    }
    submit(&mut rig, 2, &command);
    answer_admission(&mut rig, Outcome::Unchanged);
    assert_eq!(
        rig.read(live),
        [received(&commands(), "x", Q1, false, Some(1))]
    );
    let [ControlRequest::PublishAdmitted { id, .. }] = rig.requests()[..] else {
        panic!("expected the message");
    };
    assert_eq!(published(&mut rig), []);
    let outcome = Outcome::Done(LogPosition(9));
    rig.event(ShardEvent::PublishResult { id, outcome });
    assert_eq!(published(&mut rig), [(2, Ok(()))]);
}

#[test]
fn a_fence_answers_a_message_that_awaits_its_admission() {
    let (mut rig, _) = with_queue();
    submit(&mut rig, 1, &submission(registry(), &commands(), true));
    rig.event(ShardEvent::Fence);
    assert_eq!(
        published(&mut rig),
        [(1, Err(ApiPublishError::Unavailable))]
    );
}

#[test]
fn a_bridge_drops_a_denied_message_only_if_the_newest_catalog_denies_it() {
    let action = |topic: &str| {
        let principal = Submission::publisher_of(registry().space, topic);
        submission(principal, topic, true).handle_refusal(ApiPublishError::Denied, &catalog())
    };
    let events = |name| format!("$devices/{}/events", id(name));
    assert!(matches!(action(&events("dev")), InboundAction::Wait(_)));
    assert_eq!(action(&events("nobody")), InboundAction::Reject);
    assert_eq!(action(&events("alien")), InboundAction::Reject);
}
