//! Apply of what concerns persistent sessions: their queues outlive connections and nodes.

use bytes::Bytes;

use super::testing::*;
use crate::{
    ids::{Epoch, Incarnation, LogPosition},
    limits::{BATCH_COMMANDS, RETAINED_COPIES, RETAINED_MISSES},
    protocol::{
        codec::{PacketId, QoS},
        topic::{TopicFilter, TopicName},
    },
    state::{
        persistent_sessions::{QueuedFilter, SessionLimits},
        replica::{
            Command, DeliveryPath, Effect, FeatureLevel, LoggedPublish, Outcome, Publisher,
            Refusal, Replica, SessionUpdate,
        },
    },
    time::WallTime,
};

fn subscribe(epoch: Epoch, filter: &str, qos: QoS) -> Command {
    let update = SessionUpdate::Subscribe(vec![subscription(filter, qos)]);
    Command::UpdateSession { epoch, update }
}

fn publish(epoch: Epoch, topic: &str, qos: QoS, id: Option<u16>) -> Command {
    Command::Publish(LoggedPublish {
        space: space(),
        publisher: Publisher::Session(epoch),
        topic: TopicName::new(topic).unwrap(),
        body: Bytes::from_static(b"x").into(),
        qos,
        path: DeliveryPath::Links(LogPosition(u64::MAX)),
        packet_id: id.and_then(PacketId::new),
        spooled_at: None,
    })
}

/// What waits for a client: topics, and whether each is a stored value.
fn queue(replica: &Replica, client: &str) -> Vec<(String, bool)> {
    let queues = replica.persistent_sessions();
    let backlog = queues
        .backlog(queues.number(&key(client)).unwrap())
        .unwrap();
    let mut found = Vec::new();
    let mut at = backlog.first;
    while let Some((position, entry)) = backlog.at_or_after(at) {
        let content = entry.message.content().unwrap();
        found.push((content.topic.as_str().to_owned(), entry.retain));
        at = position + 1;
    }
    found
}

/// A log with a subscriber "s" to `x/#` at QoS 1 on node 1, and a publisher on the same node.
fn with_subscriber() -> (Log, Incarnation, Epoch, Epoch) {
    let (mut log, one) = Log::start();
    let (_, subscriber) = log.claim(one, claim_persistent("s", 1));
    let (effects, outcome) = log.one(one, subscribe(subscriber, "x/#", QoS::AtLeastOnce));
    let route = QueuedFilter {
        space: space(),
        filter: TopicFilter::new("x/#").unwrap(),
        is_queued: true,
    };
    assert_eq!(effects[1..], [Effect::QueuedFilter(route)]);
    assert_eq!(outcome, Outcome::Done(log.position()));
    let (_, publisher) = log.claim(one, claim("p", 2, None));
    (log, one, subscriber, publisher)
}

#[test]
fn a_message_waits_for_a_session_whose_node_has_died() {
    let (mut log, one, _, _) = with_subscriber();
    let two = log.up(2, 1);
    let (_, publisher) = log.claim(two, claim("q", 2, None));
    log.one(two, end(1, one));
    log.one(two, Command::Sweep { incarnation: one });
    let (effects, outcome) = log.one(two, publish(publisher, "x/1", QoS::AtLeastOnce, None));
    assert_eq!(outcome, Outcome::Done(log.position()));
    assert!(
        matches!(effects[..], [Effect::MessageQueued(_)]),
        "nobody is told: {effects:?}"
    );
    log.claim(two, claim_persistent("s", 3));
    assert_eq!(queue(&log.replica, "s"), [("x/1".to_owned(), false)]);
    let again = Replica::read_snapshot(&log.replica.write_snapshot()).unwrap();
    assert_eq!(queue(&again, "s"), [("x/1".to_owned(), false)]);
}

#[test]
fn messages_of_one_entry_share_receivers_only_while_nothing_else_differs() {
    let (mut log, one, subscriber, publisher) = with_subscriber();
    let message = |topic| publish(publisher, topic, QoS::AtLeastOnce, None);
    let release = Command::release(key("p"), publisher, false, 0, None, None);
    let commands = vec![
        message("x/1"),
        message("x/1"),
        publish(publisher, "x/1", QoS::AtMostOnce, None),
        message("x/2"),
        publish(Epoch::default(), "x/2", QoS::AtLeastOnce, None),
        message("y"),
        subscribe(subscriber, "y", QoS::AtLeastOnce),
        message("y"),
        release,
        message("y"),
    ];
    let effects = log.run(one, commands);
    let topics = queue(&log.replica, "s").into_iter().map(|(topic, _)| topic);
    assert_eq!(topics.collect::<Vec<_>>(), ["x/1", "x/1", "x/2", "y"]);
    let is_stale = |effect: &Effect| match effect {
        Effect::Answer { outcome, .. } => Some(*outcome == Outcome::Refused(Refusal::StaleEpoch)),
        _ => None,
    };
    let answers = effects.iter().filter_map(is_stale).enumerate();
    let refused = answers.filter_map(|(at, is_stale)| is_stale.then_some(at));
    assert_eq!(refused.collect::<Vec<_>>(), [4, 9]);
}

#[test]
fn messages_of_one_entry_keep_their_own_packet_identifier_and_path() {
    let (mut log, one, ..) = with_subscriber();
    let (_, publisher) = log.claim(one, claim_persistent("q", 3));
    let message = |id| publish(publisher, "x/1", QoS::ExactlyOnce, id);
    log.run(one, vec![message(None), message(Some(7)), message(Some(7))]);
    assert_eq!(queue(&log.replica, "s").len(), 2, "the repeat is ignored");

    let Command::Publish(linked) = message(None) else {
        unreachable!()
    };
    let logged = LoggedPublish {
        path: DeliveryPath::Log,
        ..linked.clone()
    };
    let effects = log.run(
        one,
        vec![Command::Publish(linked), Command::Publish(logged)],
    );
    let is_delivery = |effect: &&Effect| matches!(effect, Effect::Deliver(_));
    assert_eq!(effects.iter().filter(is_delivery).count(), 1);
    assert_eq!(queue(&log.replica, "s").len(), 4);
}

#[test]
fn acknowledgements_are_not_deferred_in_a_space_that_is_filling_up() {
    let with_one_message = |space_bytes| {
        let (mut log, one) = Log::start();
        let mut terms = TERMS;
        terms.space_bytes = space_bytes;
        let mut claimed = claim("s", 1, None);
        claimed.session = Some(terms).into();
        let (_, epoch) = log.claim(one, claimed);
        log.one(one, subscribe(epoch, "x", QoS::AtLeastOnce));
        log.one(one, publish(epoch, "x", QoS::AtLeastOnce, None));
        let sessions = log.replica.persistent_sessions();
        let backlog = sessions
            .backlog(sessions.number(&key("s")).unwrap())
            .unwrap();
        (backlog.is_short, sessions.usage(&space()).bytes)
    };
    let (is_short, bytes) = with_one_message(1 << 20);
    assert!(is_short);
    assert_eq!(with_one_message(bytes), (false, bytes));
}

#[test]
fn a_connection_is_told_of_its_queue_and_its_acknowledgement_empties_it() {
    let (mut log, one, subscriber, publisher) = with_subscriber();
    let (effects, _) = log.one(one, publish(publisher, "x/1", QoS::AtLeastOnce, None));
    let session = log.replica.persistent_sessions().number(&key("s")).unwrap();
    let queued = Effect::QueueChanged {
        incarnation: one,
        conn: conn(1),
        session,
    };
    assert_eq!(effects[1..], [queued]);
    let update = SessionUpdate::Consume(1);
    log.one(
        one,
        Command::UpdateSession {
            epoch: subscriber,
            update,
        },
    );
    assert_eq!(queue(&log.replica, "s"), []);
    let counts = log.replica.persistent_sessions().counts();
    assert_eq!(
        (counts.queued, counts.consumed, counts.present()),
        (1, 1, 0)
    );
}

#[test]
fn an_older_owner_changes_nothing() {
    let (mut log, one, first, publisher) = with_subscriber();
    log.one(one, publish(publisher, "x/1", QoS::AtLeastOnce, None));
    log.claim(one, claim_persistent("s", 3));
    let update = SessionUpdate::Consume(1);
    let late = log.one(
        one,
        Command::UpdateSession {
            epoch: first,
            update,
        },
    );
    assert_eq!(late, (vec![], Outcome::Refused(Refusal::StaleEpoch)));
    assert_eq!(queue(&log.replica, "s").len(), 1);
}

#[test]
fn mqtt_3_1_2_6_a_clean_session_ends_the_persistent_one_of_its_name() {
    let (mut log, one, _, publisher) = with_subscriber();
    log.one(one, publish(publisher, "x/1", QoS::AtLeastOnce, None));
    let (effects, _) = log.claim(one, claim("s", 3, None));
    assert!(matches!(&effects[0], Effect::QueuedFilter(route) if !route.is_queued));
    assert!(
        log.replica.persistent_sessions().is_empty()
            && log.replica.persistent_sessions().has_ended()
    );
    log.one(
        one,
        Command::Expire {
            at: WallTime::default(),
        },
    );
    assert!(!log.replica.persistent_sessions().has_ended());
    assert_eq!(log.replica.persistent_sessions().counts().ended, 1);
}

#[test]
fn mqtt_4_3_3_2_a_message_at_qos_2_is_published_once_whoever_repeats_it() {
    let (mut log, one, ..) = with_subscriber();
    let (_, first) = log.claim(one, claim_persistent("p2", 4));
    let twice = |epoch| publish(epoch, "x/2", QoS::ExactlyOnce, Some(7));
    assert_eq!(log.one(one, twice(first)).1, Outcome::Done(log.position()));
    let two = log.up(2, 1);
    let (_, second) = log.claim(two, claim_persistent("p2", 5));
    assert_eq!(log.one(two, twice(second)).1, Outcome::Unchanged);
    assert_eq!(queue(&log.replica, "s").len(), 1);
    let update = SessionUpdate::ReleasePacketId(PacketId::new(7).unwrap());
    log.one(
        two,
        Command::UpdateSession {
            epoch: second,
            update,
        },
    );
    assert_eq!(log.one(two, twice(second)).1, Outcome::Done(log.position()));
    assert_eq!(queue(&log.replica, "s").len(), 2);
}

#[test]
fn stored_values_go_into_the_queue_or_the_subscription_is_refused() {
    let (mut log, one) = Log::start();
    let (_, publisher) = log.claim(one, claim("p", 2, None));
    for n in 0..TERMS.messages {
        log.one(one, store(publisher, &format!("x/{n}"), b"v"));
    }
    let (_, subscriber) = log.claim(one, claim_persistent("s", 1));
    let all = log.one(one, subscribe(subscriber, "x/+", QoS::AtLeastOnce));
    assert_eq!(all.1, Outcome::Done(log.position()));
    assert_eq!(
        log.replica.persistent_sessions().counts().queued,
        u64::from(TERMS.messages)
    );
    assert_eq!(
        log.one(one, subscribe(subscriber, "x/1", QoS::AtLeastOnce))
            .1,
        Outcome::Refused(Refusal::NoRoom)
    );
    assert!(queue(&log.replica, "s").iter().all(|(_, retain)| *retain));
    // At QoS 0 they are no part of the session's state.
    let (effects, zero) = log.one(one, subscribe(subscriber, "x/1", QoS::AtMostOnce));
    assert_eq!(zero, Outcome::Done(log.position()));
    assert!(matches!(effects[1..], [Effect::PathChanged { .. }]));
}

#[test]
fn retained_messages_that_do_not_fit_follow_with_their_newest_values() {
    let (mut log, one, epoch, publisher) = with_subscriber();
    log.raise_to(one, FeatureLevel::RELEASE_0_6);
    let topics: Vec<_> = (0..3 * TERMS.messages)
        .map(|n| format!("y/{n:03}"))
        .collect();
    log.run(
        one,
        topics
            .iter()
            .map(|topic| store(publisher, topic, b"old"))
            .collect(),
    );
    let live = (0..TERMS.messages).map(|_| publish(publisher, "x/1", QoS::AtLeastOnce, None));
    log.run(one, live.collect());

    let (_, outcome) = log.one(one, subscribe(epoch, "y/#", QoS::AtLeastOnce));
    assert_eq!(outcome, Outcome::Done(log.position()));
    log.one(one, store(publisher, &topics[200], b"new"));
    log.replica = Replica::read_snapshot(&log.replica.write_snapshot()).unwrap();

    let number = log.replica.persistent_sessions().number(&key("s")).unwrap();
    let mut copies = Vec::new();
    while let Some((position, entry)) = log
        .replica
        .persistent_sessions()
        .backlog(number)
        .unwrap()
        .at_or_after(0)
    {
        let content = entry.message.content().unwrap();
        if content.topic.as_str().starts_with("y/") {
            // The new value is queued as a live message, and needs no copy.
            let is_new = content.topic.as_str() == topics[200];
            assert_eq!(
                (content.body.payload == "new", entry.retain),
                (is_new, !is_new)
            );
            copies.push(content.topic.as_str().to_owned());
        }
        let update = SessionUpdate::Consume(position + 1);
        log.one(one, Command::UpdateSession { epoch, update });
    }
    copies.sort();
    assert_eq!(copies, topics);
    assert_eq!(log.replica.persistent_sessions().counts().dropped, 0);
}

/// Retains `y/N/state` for so many names, and then `y/last/config`.
fn retain_names(log: &mut Log, one: Incarnation, publisher: Epoch, names: usize) {
    let topics = (0..names).map(|n| format!("y/{n}/state"));
    let topics = topics.chain(["y/last/config".to_owned()]);
    let commands = Vec::from_iter(topics.map(|topic| store(publisher, &topic, b"v")));
    for batch in commands.chunks(BATCH_COMMANDS) {
        log.run(one, batch.to_vec());
    }
}

fn is_scan_paused(effects: &[Effect], incarnation: Incarnation, epoch: Epoch) -> bool {
    effects.contains(&Effect::RetainedScanPaused { incarnation, epoch })
}

#[test]
fn a_scan_that_finds_nothing_continues_in_steps_after_a_failover_and_a_snapshot() {
    let (mut log, one, epoch, publisher) = with_subscriber();
    log.raise_to(one, FeatureLevel::RELEASE_0_7);
    retain_names(&mut log, one, publisher, RETAINED_MISSES);
    // All filters of a command share its limit.
    let filters = ["y/+/a", "y/+/b", "y/+/c", "y/+/config"];
    let update = SessionUpdate::Subscribe(
        filters
            .map(|text| subscription(text, QoS::AtLeastOnce))
            .into(),
    );
    let (effects, _) = log.one(one, Command::UpdateSession { epoch, update });
    assert!(is_scan_paused(&effects, one, epoch));
    assert_eq!(queue(&log.replica, "s"), []);

    let two = log.up(2, 1);
    log.one(two, end(1, one));
    log.one(two, Command::Sweep { incarnation: one });
    log.replica = Replica::read_snapshot(&log.replica.write_snapshot()).unwrap();
    let (mut effects, epoch) = log.claim(two, claim_persistent("s", 3));
    let mut steps = 0;
    while is_scan_paused(&effects, two, epoch) {
        steps += 1;
        assert!(steps <= filters.len(), "the scan does not advance");
        let update = SessionUpdate::ScanRetained;
        (effects, _) = log.one(two, Command::UpdateSession { epoch, update });
    }
    assert!(steps >= filters.len() - 1, "{steps}");
    assert_eq!(
        queue(&log.replica, "s"),
        [("y/last/config".to_owned(), true)]
    );
    assert!(log.replica.has_settled_subscriptions((two, epoch), &[]));
}

#[test]
fn a_subscribe_copies_all_retained_messages_at_once_only_below_level_11() {
    let names = RETAINED_COPIES.max(RETAINED_MISSES) * 2;
    for level in [FeatureLevel::RELEASE_0_6, FeatureLevel::RELEASE_0_7] {
        let (mut log, one) = Log::start();
        log.raise_to(one, level);
        let (_, publisher) = log.claim(one, claim("p", 1, None));
        retain_names(&mut log, one, publisher, names);
        for (filter, matches) in [("y/+/config", 1), ("y/+/state", names)] {
            let limits = SessionLimits {
                messages: 100_000,
                bytes: 1 << 30,
                space_bytes: 1 << 30,
                ..TERMS
            };
            let mut subscriber = claim(filter, 2, None);
            subscriber.session = Some(limits).into();
            let (_, epoch) = log.claim(one, subscriber);
            let (effects, _) = log.one(one, subscribe(epoch, filter, QoS::AtLeastOnce));
            let is_copy = |effect: &&Effect| matches!(effect, Effect::MessageQueued(_));
            let copies = effects.iter().filter(is_copy).count();
            match level {
                FeatureLevel::RELEASE_0_6 => assert_eq!(copies, matches, "{filter}"),
                _ => assert!(copies <= matches / 2, "{filter}: {copies}"),
            }
        }
    }
}

#[test]
fn a_group_gets_neither_a_resend_nor_a_refused_message() {
    let (mut log, one) = Log::start_at_newest_level();
    let (_, member) = log.claim(one, claim_persistent("m", 1));
    log.one(one, join(member, "g", "x/#"));
    let (_, publisher) = log.claim(one, claim_persistent("p", 2));
    let message = |epoch, id| {
        let Command::Publish(message) = publish(epoch, "x/1", QoS::ExactlyOnce, Some(id)) else {
            unreachable!()
        };
        Command::Publish(LoggedPublish {
            path: DeliveryPath::Log,
            spooled_at: Some(Default::default()),
            ..message
        })
    };
    let stored = |log: &Log| {
        let spools = log.replica.groups().iter();
        spools
            .map(|(spool, _)| log.replica.backlog(spool).messages)
            .sum::<u64>()
    };
    log.one(one, message(publisher, 7));
    let (_, again) = log.claim(one, claim_persistent("p", 3));
    log.run(one, vec![message(again, 7), message(Epoch::default(), 8)]);
    assert_eq!(stored(&log), 1);
    log.one(one, message(again, 8));
    assert_eq!(stored(&log), 2);
}

#[test]
fn a_full_queue_drops_the_oldest_behind_the_window_of_a_client_that_is_gone() {
    let (mut log, one, subscriber, publisher) = with_subscriber();
    let key = key("s");
    log.one(
        one,
        Command::Release {
            key,
            epoch: subscriber,
            publishes_will: true,
            sent: 0,
        },
    );
    for _ in 0..TERMS.messages + 10 {
        log.one(one, publish(publisher, "x/1", QoS::AtLeastOnce, None));
    }
    let counts = log.replica.persistent_sessions().counts();
    assert_eq!(
        (counts.dropped, counts.present()),
        (10, u64::from(TERMS.messages))
    );
}

#[test]
fn a_session_without_a_connection_ends_after_its_time() {
    let (mut log, one, subscriber, publisher) = with_subscriber();
    log.one(one, publish(publisher, "x/1", QoS::AtLeastOnce, None));
    let at = |seconds: i64| Command::Expire {
        at: WallTime(seconds * 1_000_000_000),
    };
    log.one(one, at(1_000_000));
    assert!(
        log.replica
            .persistent_sessions()
            .number(&key("s"))
            .is_some()
    );
    let key = key("s");
    log.one(
        one,
        Command::Release {
            key: key.clone(),
            epoch: subscriber,
            publishes_will: true,
            sent: 0,
        },
    );
    for seconds in [1_000_000, 1_000_099] {
        log.one(one, at(seconds));
        assert!(log.replica.persistent_sessions().number(&key).is_some());
    }
    log.one(one, at(1_000_100));
    assert!(log.replica.persistent_sessions().number(&key).is_none());
    assert_eq!(log.replica.persistent_sessions().counts().present(), 0);
}

#[test]
fn the_newest_goes_into_a_queue_that_its_connection_let_grow() {
    let (mut log, one, subscriber, publisher) = with_subscriber();
    for _ in 0..TERMS.messages + 100 {
        log.one(one, publish(publisher, "x/1", QoS::AtLeastOnce, None));
    }
    log.one(
        one,
        Command::Release {
            key: key("s"),
            epoch: subscriber,
            publishes_will: true,
            sent: 0,
        },
    );
    log.one(one, publish(publisher, "x/1", QoS::AtLeastOnce, None));
    let counts = log.replica.persistent_sessions().counts();
    assert_eq!(
        (counts.dropped, counts.present()),
        (64, u64::from(TERMS.messages) + 100 - 64 + 1)
    );
}

#[test]
fn a_sweep_stops_when_its_wills_have_filled_many_queues() {
    let (mut log, one) = Log::start_at_newest_level();
    let two = log.up(2, 1);
    let limits = SessionLimits {
        space_sessions: 1_000,
        space_bytes: 1 << 30,
        ..TERMS
    };
    for number in 0..1_000 {
        let mut subscriber = claim(&format!("s{number}"), number, None);
        subscriber.session = Some(limits).into();
        let (_, epoch) = log.claim(one, subscriber);
        log.one(one, subscribe(epoch, "x/#", QoS::AtLeastOnce));
    }
    for number in 0..40 {
        log.claim(two, claim(&format!("w{number}"), number, Some("x/will")));
    }
    log.one(one, end(2, two));
    for wills in [17, 34, 40] {
        log.one(one, Command::Sweep { incarnation: two });
        assert_eq!(queue(&log.replica, "s7").len(), wills);
    }
    assert_eq!(log.replica.ended().count(), 0);
}

#[test]
fn the_copies_of_messages_wills_and_subscriptions_are_known_in_advance() {
    let (mut log, one, subscriber, publisher) = with_subscriber();
    let (_, mortal) = log.claim(one, claim("w", 3, Some("x/will")));
    for number in 0..20 {
        log.one(one, store(publisher, &format!("y/{number}"), b"v"));
    }
    let copies = |commands: &[Command]| log.replica.max_copies(one, commands);
    let message = |topic, qos| publish(publisher, topic, qos, None);
    let (taken, other) = (
        message("x/1", QoS::AtLeastOnce),
        message("z", QoS::AtLeastOnce),
    );
    assert_eq!(
        copies(&[taken.clone(), taken, other, message("x/1", QoS::AtMostOnce)]),
        2
    );
    assert_eq!(
        copies(&[Command::release(key("w"), mortal, true, 0, None, None)]),
        1
    );
    assert_eq!(copies(&[Command::Claim(claim("w", 4, None))]), 1);
    assert_eq!(copies(&[Command::Claim(claim("p", 4, None))]), 0);
    for (filter, expected) in [("y/#", 20), ("y/3", 1), ("z/+", 0)] {
        assert_eq!(
            copies(&[subscribe(subscriber, filter, QoS::AtLeastOnce)]),
            expected,
            "{filter}"
        );
    }
}
