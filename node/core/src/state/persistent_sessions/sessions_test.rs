//! What queues promise, case by case.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    Backlog, Content, Match, Messages, PersistentSessions, PersistentSubscription, QueueEntry,
    QueuedFilter, SessionLimits, SessionNumber, SessionStart, TooManySessions, WINDOW,
};
use crate::{
    ids::{Actor, ClientId, LogPosition, Principal, ResourceId, SessionKey, SpaceId},
    protocol::{
        codec::{PacketId, QoS},
        topic::{TopicFilter, TopicName},
    },
    state::catalog::TopicForm,
    time::WallTime,
};

const TERMS: SessionLimits = SessionLimits {
    expiry_secs: 100,
    messages: 200,
    bytes: 1 << 20,
    space_sessions: 3,
    space_bytes: 1 << 30,
};

const NOW: LogPosition = LogPosition(u64::MAX);

pub(super) fn space() -> SpaceId {
    SpaceId::Broker(ResourceId::from_random([1; 17]))
}

pub(super) fn key(client: &str) -> Arc<SessionKey> {
    Arc::new(SessionKey {
        principal: Principal {
            space: space(),
            actor: Actor::Broker,
        },
        client_id: ClientId(client.into()),
    })
}

fn open(queues: &mut PersistentSessions, client: &str, at: u64) -> SessionNumber {
    queues
        .open(&key(client), TERMS, LogPosition(at))
        .unwrap()
        .number
}

fn entry(queues: &mut PersistentSessions, qos: QoS) -> QueueEntry {
    let message = queues.message(Content {
        topic: TopicName::new("a").unwrap(),
        body: Bytes::from_static(b"x").into(),
    });
    QueueEntry {
        message,
        qos,
        form: TopicForm::Canonical,
        retain: false,
        is_received: false,
    }
}

fn push(queues: &mut PersistentSessions, number: SessionNumber) {
    let entry = entry(queues, QoS::AtLeastOnce);
    queues.push(number, &entry);
}

fn give(queues: &mut PersistentSessions, numbers: &[SessionNumber]) {
    let message = entry(queues, QoS::AtLeastOnce).message;
    let subscribers = numbers.iter().map(|session| Match {
        session: *session,
        form: TopicForm::Canonical,
        qos: QoS::AtLeastOnce,
        no_local: false,
        is_user: false,
        retain: false,
    });
    let subscribers: Vec<_> = subscribers.collect();
    queues.enqueue(&space(), &message, QoS::AtLeastOnce, &subscribers, false);
}

fn subscription(filter: &str, qos: QoS) -> PersistentSubscription {
    let asked = TopicFilter::new(filter).unwrap();
    PersistentSubscription {
        canonical: vec![asked.clone()],
        asked,
        form: TopicForm::Canonical,
        qos,
        aliased: Vec::new(),
        options: Default::default(),
    }
}

pub(super) fn restored(queues: &PersistentSessions) -> PersistentSessions {
    let (mut again, mut messages) = (PersistentSessions::default(), Messages::default());
    for record in queues.records() {
        again.restore(&mut messages, record.unwrap()).unwrap();
    }
    again
}

/// What two states have in common, if they are equal.
pub(super) fn text(queues: &PersistentSessions) -> String {
    format!("{:?}", queues.records().collect::<Vec<_>>())
}

#[test]
fn a_session_is_found_again_until_it_ends() {
    let mut queues = PersistentSessions::default();
    let first = queues.open(&key("a"), TERMS, LogPosition(5)).unwrap();
    assert_eq!(first.began, SessionStart::Now);
    push(&mut queues, first.number);
    queues.disconnect(first.number, Some(0));
    let again = queues.open(&key("a"), TERMS, LogPosition(6)).unwrap();
    assert_eq!(
        (again.number, again.began),
        (first.number, SessionStart::Before)
    );
    assert_eq!(queues.backlog(first.number).unwrap().sent, 0);
    queues.end(first.number, &mut Vec::new());
    assert_eq!(queues.number(&key("a")), None);
    assert_eq!(queues.counts().present(), 1);
    queues.remove_ended(10);
    assert_eq!((queues.counts().ended, queues.counts().present()), (1, 0));
    assert_eq!(open(&mut queues, "a", 7), SessionNumber(LogPosition(7)));
}

#[test]
fn a_space_has_as_many_sessions_as_it_may() {
    let mut queues = PersistentSessions::default();
    for (at, client) in (0..).zip(["a", "b", "c"]) {
        open(&mut queues, client, at);
    }
    assert_eq!(
        queues.open(&key("d"), TERMS, LogPosition(9)),
        Err(TooManySessions)
    );
    let number = queues.number(&key("a")).unwrap();
    queues.end(number, &mut Vec::new());
    assert!(queues.open(&key("d"), TERMS, LogPosition(9)).is_ok());
}

#[test]
fn what_may_have_been_sent_is_what_the_window_allowed_unless_the_owner_says() {
    let mut queues = PersistentSessions::default();
    let number = open(&mut queues, "a", 1);
    (0..150).for_each(|_| push(&mut queues, number));
    queues.disconnect(number, Some(3));
    assert_eq!(queues.backlog(number).unwrap().sent, 3);
    open(&mut queues, "a", 2);
    assert_eq!(queues.backlog(number).unwrap().sent, 3);
    // Taken over from a connection that says nothing.
    open(&mut queues, "a", 3);
    assert_eq!(queues.backlog(number).unwrap().sent, WINDOW);
}

#[test]
fn the_oldest_behind_the_window_make_room_and_the_window_jumps_the_gap() {
    let mut queues = PersistentSessions::default();
    let number = open(&mut queues, "a", 1);
    (0..200).for_each(|_| push(&mut queues, number));
    assert!(!queues.has_room(number, 1, 1) && queues.has_room(number, 1, 2));
    queues.disconnect(number, None);
    for _ in 0..70 {
        give(&mut queues, &[number]);
    }
    let backlog = queues.backlog(number).unwrap();
    assert_eq!(backlog.at_or_after(127).map(|(at, _)| at), Some(127));
    assert!(backlog.at_or_after(128).is_none());
    queues.consume(number, 128);
    let backlog = queues.backlog(number).unwrap();
    assert_eq!((backlog.first, backlog.next), (198, 270));
    assert_eq!(backlog.at_or_after(128).map(|(at, _)| at), Some(198));
}

#[test]
fn a_session_that_has_lost_messages_is_listed_until_its_client_is_past_them() {
    let mut queues = PersistentSessions::default();
    let (full, other) = (open(&mut queues, "full", 1), open(&mut queues, "other", 2));
    queues.disconnect(full, Some(0));
    push(&mut queues, other);
    for _ in 0..TERMS.messages {
        give(&mut queues, &[full]);
    }
    assert_eq!(queues.with_dropped_messages().count(), 0);
    give(&mut queues, &[full]);
    let listed: Vec<_> = queues.with_dropped_messages().collect();
    assert_eq!(listed, [(full, &key("full"))]);
    queues.consume(full, WINDOW);
    assert_eq!(queues.with_dropped_messages().count(), 0);
}

#[test]
fn sessions_that_are_away_and_get_the_same_share_a_queue() {
    let mut queues = PersistentSessions::default();
    let names = [("a", 1), ("b", 2), ("c", 3)];
    let [a, b, c] = names.map(|(name, at)| open(&mut queues, name, at));
    // What one of them had before does not matter.
    push(&mut queues, a);
    queues.consume(a, 1);
    let same = |queues: &PersistentSessions, one, other| {
        let [one, other] = [one, other].map(|number| queues.queue(number).unwrap());
        std::ptr::eq(one, other)
    };
    for number in [a, b] {
        queues.disconnect(number, None);
    }
    for _ in 0..TERMS.messages + 5 {
        give(&mut queues, &[a, b, c]);
    }
    for queues in [&queues, &restored(&queues)] {
        assert!(same(queues, a, b) && !same(queues, b, c));
        let of = |number| queues.backlog(number).unwrap();
        assert_eq!((of(a).first, of(b).first), (1, 0));
        assert_eq!((of(a).next, of(b).next), (206, 205));
    }
    // One that comes back is on its own.
    open(&mut queues, "a", 4);
    queues.consume(a, 20);
    assert_eq!(queues.queue(b).unwrap().messages, TERMS.messages);
    assert!(!same(&queues, a, b));
}

#[test]
fn packet_identifiers_repeat_only_far_behind_the_window() {
    assert_eq!(Backlog::packet_id(0), PacketId::MIN);
    assert_eq!(Backlog::packet_id(65_534).value(), 65_535);
    assert_eq!(Backlog::packet_id(65_535), PacketId::MIN);
    let ids: std::collections::BTreeSet<_> =
        (65_500..65_500 + WINDOW).map(Backlog::packet_id).collect();
    assert_eq!(ids.len() as u64, WINDOW);
}

#[test]
fn an_offline_session_ends_after_its_time_counted_from_the_first_look_at_a_clock() {
    let mut queues = PersistentSessions::default();
    let second = |n: i64| WallTime(n * 1_000_000_000);
    let number = open(&mut queues, "a", 1);
    assert!(!queues.has_expired_by_time_of_day(second(1_000)));
    queues.disconnect(number, None);
    assert!(queues.has_expired_by_time_of_day(second(1_000)));
    assert!(queues.expired_by_time_of_day(second(1_000), 9).is_empty());
    assert!(!queues.has_expired_by_time_of_day(second(1_099)));
    assert_eq!(queues.expired_by_time_of_day(second(1_100), 9), [number]);
    open(&mut queues, "a", 2);
    assert!(!queues.has_expired_by_time_of_day(second(9_000)));
}

#[test]
fn a_filter_is_routed_from_its_first_taker_to_its_last_and_each_session_gets_its_best_qos() {
    let mut queues = PersistentSessions::default();
    let (a, b) = (open(&mut queues, "a", 1), open(&mut queues, "b", 2));
    let mut routes = Vec::new();
    let route = |filter: &str, is_queued| QueuedFilter {
        space: space(),
        filter: TopicFilter::new(filter).unwrap(),
        is_queued,
    };
    queues.subscribe(a, &subscription("x/#", QoS::AtLeastOnce), NOW, &mut routes);
    queues.subscribe(a, &subscription("x/+", QoS::ExactlyOnce), NOW, &mut routes);
    queues.subscribe(b, &subscription("x/#", QoS::AtLeastOnce), NOW, &mut routes);
    queues.subscribe(b, &subscription("y", QoS::AtMostOnce), NOW, &mut routes);
    assert_eq!(routes, [route("x/#", true), route("x/+", true)]);
    let subscriber = |session, qos| Match {
        session,
        form: TopicForm::Canonical,
        qos,
        no_local: false,
        is_user: false,
        retain: false,
    };
    let best = [
        subscriber(a, QoS::ExactlyOnce),
        subscriber(b, QoS::AtLeastOnce),
    ];
    assert_eq!(queues.find(&space(), "x/1", NOW), best);
    assert_eq!(queues.find(&space(), "y", NOW), []);
    routes.clear();
    // The same filter again replaces it, at another QoS.
    queues.subscribe(a, &subscription("x/+", QoS::AtMostOnce), NOW, &mut routes);
    queues.end(b, &mut routes);
    assert_eq!(routes, [route("x/+", false)]);
    queues.unsubscribe(a, &TopicFilter::new("x/#").unwrap(), NOW, &mut routes);
    assert_eq!(routes.last(), Some(&route("x/#", false)));
}

#[test]
fn a_full_space_leaves_each_session_its_share() {
    let mut queues = PersistentSessions::default();
    let limits = SessionLimits {
        space_bytes: 10_000,
        ..TERMS
    };
    let [gone, other] = [("a", 1), ("b", 2)].map(|(client, at)| {
        let opened = queues.open(&key(client), limits, LogPosition(at));
        opened.unwrap().number
    });
    while queues.bytes() <= limits.space_bytes {
        push(&mut queues, gone);
    }
    assert!(!queues.has_room(gone, 1, 1));
    assert!(queues.has_room(other, 5_000, 1));
    assert!(!queues.has_room(other, 5_001, 1));
}

/// Where delivery is known to have begun, and where it may have.
fn progress(queues: &PersistentSessions, number: SessionNumber) -> (u64, u64) {
    let [original, restored] =
        [queues, &restored(queues)].map(|queues| queues.backlog(number).unwrap());
    assert_eq!(original.begun, restored.begun);
    (original.begun, original.sent)
}

fn connected_with_backlog() -> (PersistentSessions, SessionNumber) {
    let mut queues = PersistentSessions::default();
    queues.track_unreported();
    let number = open(&mut queues, "a", 1);
    (0..150).for_each(|_| push(&mut queues, number));
    (queues, number)
}

#[test]
fn after_a_handover_only_what_was_reported_counts_as_sent() {
    let (mut queues, number) = connected_with_backlog();
    queues.disconnect(number, Some(3));
    open(&mut queues, "a", 2);
    for (reported, expected) in [(1, (3, 3)), (5, (5, 5)), (0, (5, WINDOW))] {
        open(&mut queues, "a", 3);
        assert_eq!(progress(&queues, number).1, WINDOW);
        queues.report_sent(number, reported);
        assert_eq!(progress(&queues, number), expected);
    }
}

#[test]
fn later_connections_confirm_only_their_own_part_of_what_a_failed_node_may_have_sent() {
    let (mut queues, number) = connected_with_backlog();
    queues.disconnect(number, None);
    assert_eq!(progress(&queues, number), (0, WINDOW));
    open(&mut queues, "a", 2);
    queues.disconnect(number, Some(2));
    assert_eq!(progress(&queues, number), (2, WINDOW));
    open(&mut queues, "a", 3);
    open(&mut queues, "a", 4);
    queues.report_sent(number, 4);
    assert_eq!(progress(&queues, number), (4, WINDOW));
    queues.disconnect(number, Some(super::UNKNOWN_POSITION));
    assert_eq!(progress(&queues, number), (4, WINDOW));
}
