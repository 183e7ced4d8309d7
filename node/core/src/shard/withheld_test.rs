//! Queued messages that have waited through an outage, on a node whose wall clock may be wrong.

use std::{sync::Arc, time::Duration};

use super::{
    persistent_test::{Home, sent},
    test_rig::*,
};
use crate::{
    protocol::{body::BodyRef, codec::QoS, reason::DropReason, topic::TopicName},
    session::SessionBug,
    state::{
        catalog::TopicForm,
        persistent_sessions::{Content, ContentStore, Message, QueueEntry, WINDOW},
    },
    time::{ClockEstimate, ClusterTime, MessageTime, Moment, WallClock, WallTime},
};

const PUBLISHED: WallTime = WallTime(1_700_000_000_000_000_000);
const INTERVAL: u32 = 60;

/// A connected client, on a node that has started an hour after [`PUBLISHED`] by its wall clock.
fn after_outage() -> (Rig, Home) {
    let mut rig = Rig::alone();
    set_cluster_clock(&mut rig, 1);
    set_wall_clock(&mut rig, 3_600);
    let home = Home::open(&mut rig);
    (rig, home)
}

fn set_cluster_clock(rig: &mut Rig, seconds: u64) {
    rig.event(ShardEvent::Clock(ClockEstimate {
        time: ClusterTime(seconds * 1_000),
        at: rig.now,
        until: Moment(u64::MAX),
        interrupted_until: ClusterTime(1_000),
    }));
    rig.pass(Duration::ZERO);
}

fn set_wall_clock(rig: &mut Rig, seconds: u64) {
    let wall = PUBLISHED + Duration::from_secs(seconds);
    rig.event(ShardEvent::WallClock(WallClock::new(rig.now, wall)));
    rig.pass(Duration::ZERO);
}

fn queue(home: &mut Home, payload: &str, seconds: u32) -> Arc<Message> {
    let body = BodyRef {
        expiry: Some(seconds),
        ..BodyRef::from(payload.as_bytes())
    };
    let published = MessageTime {
        wall: PUBLISHED,
        ..MessageTime::default()
    };
    let message = home.queues.message(Content {
        topic: TopicName::new("t").unwrap(),
        body: body.to_body(published, None),
    });
    let entry = QueueEntry {
        message: Arc::clone(&message),
        qos: QoS::AtLeastOnce,
        form: TopicForm::Canonical,
        retain: false,
        is_received: false,
    };
    home.queues.push(home.number, &entry);
    message
}

#[derive(Debug)]
struct OnDisk(Content);

impl ContentStore for OnDisk {
    fn read(&self, _: u32) -> Option<Content> {
        Some(self.0.clone())
    }

    fn count(&self) -> usize {
        1
    }
}

/// Plays the log and the disk until the shard asks for nothing more, and returns the payloads that the client got.
fn settle(rig: &mut Rig, home: &mut Home) -> Vec<String> {
    home.tell(rig);
    let mut payloads = Vec::new();
    for _ in 0..100 {
        payloads.extend(sent(rig, home.conn).into_iter().map(|(payload, _)| payload));
        let fetches = std::mem::take(&mut rig.shard.outbox().fetches);
        if fetches.is_empty() && home.apply(rig).is_empty() {
            return payloads;
        }
        for fetch in fetches {
            let read = |(at, message): &(u64, Arc<Message>)| (*at, message.read().unwrap());
            let contents = fetch.messages.iter().map(read).collect();
            rig.shard.handle_fetched(rig.now, fetch.conn, contents);
        }
    }
    panic!("the shard does not come to rest")
}

fn queued(home: &Home) -> u64 {
    home.queues.queue(home.number).unwrap().messages.into()
}

#[test]
fn a_withheld_message_is_sent_once_the_wall_clock_is_corrected() {
    let (mut rig, mut home) = after_outage();
    queue(&mut home, "open", INTERVAL);
    assert!(settle(&mut rig, &mut home).is_empty());
    assert_eq!(queued(&home), 1);
    assert!(rig.shard.is_idle(home.conn.slot));
    set_wall_clock(&mut rig, 5);
    assert_eq!(sent(&mut rig, home.conn), [("open".to_owned(), false)]);
}

#[test]
fn a_withheld_message_is_dropped_once_the_cluster_clock_agrees() {
    let (mut rig, mut home) = after_outage();
    queue(&mut home, "open", INTERVAL);
    assert!(settle(&mut rig, &mut home).is_empty());
    set_cluster_clock(&mut rig, INTERVAL.into());
    assert_eq!(rig.shard.counters().dropped_for(DropReason::Expired), 1);
    assert!(settle(&mut rig, &mut home).is_empty());
    assert_eq!(queued(&home), 0);
}

#[test]
fn a_message_beyond_the_send_window_overtakes_withheld_ones() {
    for is_on_disk in [false, true] {
        let (mut rig, mut home) = after_outage();
        let add = |home: &mut Home, payload: &str, seconds: u32| {
            let message = queue(home, payload, seconds);
            if is_on_disk {
                message.put_away(Arc::new(OnDisk(message.read().unwrap())), 0);
            }
        };
        (0..3 * WINDOW).for_each(|_| add(&mut home, "open", INTERVAL));
        assert!(settle(&mut rig, &mut home).is_empty());
        assert_eq!(queued(&home), 3 * WINDOW);
        add(&mut home, "close", 7_200);
        assert_eq!(settle(&mut rig, &mut home), ["close"]);
        assert_eq!(queued(&home), 1);
    }
}

#[test]
fn the_planted_bug_sends_a_message_late() {
    let mut rig = Rig::alone();
    rig.shard.plant(SessionBug::OutageNotCounted);
    set_cluster_clock(&mut rig, 1);
    set_wall_clock(&mut rig, 3_600);
    let mut home = Home::open(&mut rig);
    queue(&mut home, "open", INTERVAL);
    assert_eq!(settle(&mut rig, &mut home), ["open"]);
}
