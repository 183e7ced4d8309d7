//! Contents of a client's queue that are not in memory: asked for, sent in order, never waited for.

use std::sync::Arc;

use super::{Fetch, persistent_test::*, test_rig::*};
use crate::{
    protocol::{codec::QoS, reason::CloseReason},
    session::{PacketWriter, Pool, QueueDelivery, SessionBug},
    state::{
        injected_bug::InjectedBug,
        persistent_sessions::{Content, ContentStore, Message, WINDOW},
        replica::SessionUpdate,
    },
};

/// Where the contents of a test lie.
#[derive(Debug)]
struct Shelf(Content);

impl ContentStore for Shelf {
    fn read(&self, _: u32) -> Option<Content> {
        Some(self.0.clone())
    }

    fn count(&self) -> usize {
        1
    }
}

fn put_away(message: &Message) {
    let content = message.read().unwrap();
    message.put_away(Arc::new(Shelf(content)), 0);
}

/// A client with messages in its queue; those at the positions are away.
fn with_away(rig: &mut Rig, payloads: &[&str], away: &[u64]) -> Home {
    let mut home = Home::open(rig);
    for payload in payloads {
        home.push(payload, QoS::AtLeastOnce);
    }
    let backlog = home.queues.backlog(home.number).unwrap();
    for position in away {
        put_away(&backlog.get(*position).unwrap().message);
    }
    home.tell(rig);
    home
}

fn fetch(rig: &mut Rig) -> Fetch {
    let mut fetches = std::mem::take(&mut rig.shard.outbox().fetches);
    assert_eq!(fetches.len(), 1, "one request is under way at a time");
    fetches.remove(0)
}

fn positions(fetch: &Fetch) -> Vec<u64> {
    fetch
        .messages
        .iter()
        .map(|(position, _)| *position)
        .collect()
}

fn answer(rig: &mut Rig, fetch: Fetch) {
    let read = |(position, message): (u64, Arc<Message>)| (position, message.read().unwrap());
    let contents = fetch.messages.into_iter().map(read).collect();
    rig.shard.handle_fetched(rig.now, fetch.conn, contents);
}

#[test]
fn what_is_away_is_asked_for_and_comes_in_order() {
    let mut rig = Rig::alone();
    let mut home = with_away(&mut rig, &["a", "b", "c", "d", "e"], &[1, 3]);
    assert_eq!(names(&sent(&mut rig, home.conn)), [("a", false)]);
    let first = fetch(&mut rig);
    assert_eq!(positions(&first), [1, 3]);
    // Nothing overtakes it, and it is not asked for again.
    home.push("f", QoS::AtLeastOnce);
    home.tell(&mut rig);
    assert_eq!(sent(&mut rig, home.conn), []);
    assert!(rig.shard.outbox().fetches.is_empty());
    answer(&mut rig, first);
    let rest = [
        ("b", false),
        ("c", false),
        ("d", false),
        ("e", false),
        ("f", false),
    ];
    assert_eq!(names(&sent(&mut rig, home.conn)), rest);
    assert!(rig.shard.outbox().fetches.is_empty());
}

#[test]
fn the_window_bounds_what_is_asked_for_and_so_do_bytes() {
    let mut rig = Rig::alone();
    let all: Vec<u64> = (0..WINDOW + 10).collect();
    let home = with_away(&mut rig, &vec!["x"; all.len()], &all);
    assert_eq!(positions(&fetch(&mut rig)), all[..WINDOW as usize]);
    rig.shard
        .handle_lost(rig.now, home.conn.slot, CloseReason::IoError);

    let mut rig = Rig::alone();
    let large = "x".repeat(40_000);
    let home = with_away(&mut rig, &[&large, &large, &large], &[0, 1, 2]);
    for position in 0..3 {
        let one = fetch(&mut rig);
        assert_eq!(positions(&one), [position]);
        answer(&mut rig, one);
        assert_eq!(sent(&mut rig, home.conn).len(), 1);
    }
}

#[test]
fn a_message_that_is_brought_back_before_it_is_asked_for_is_asked_for_all_the_same() {
    let mut rig = Rig::alone();
    let home = with_away(&mut rig, &["a", "b"], &[0]);
    let backlog = home.queues.backlog(home.number).unwrap();
    let message = Arc::clone(&backlog.get(0).unwrap().message);
    let mut session = QueueDelivery::new(backlog, false, u16::MAX, InjectedBug::default());
    let (mut out, mut pool) = (PacketWriter::default(), Pool::default());
    session.pump(
        (&mut out, &crate::session::UnackedMessages::new(1)),
        &mut pool,
        &[],
        Default::default(),
        |_, _| crate::session::ReadAccess::Allowed,
    );
    message.bring_back().unwrap();
    let wanted = session.poll_fetch().expect("the missed one is wanted");
    assert_eq!(wanted[0].0, 0);
}

#[test]
fn an_answer_for_a_connection_that_is_gone_does_nothing() {
    let mut rig = Rig::alone();
    let mut home = with_away(&mut rig, &["a", "b"], &[0, 1]);
    let late = fetch(&mut rig);
    home.again(&mut rig, true);
    // Nothing was sent, so that nothing carries DUP.
    assert_eq!(names(&sent(&mut rig, home.conn)), [("present true", false)]);
    let own = fetch(&mut rig);
    answer(&mut rig, late);
    assert_eq!(sent(&mut rig, home.conn), []);
    answer(&mut rig, own);
    assert_eq!(
        names(&sent(&mut rig, home.conn)),
        [("a", false), ("b", false)]
    );
    rig.send(home.conn, &puback(1));
    assert_eq!(home.apply(&mut rig), [SessionUpdate::Consume(1)]);
}

#[test]
fn a_planted_cursor_that_passes_what_is_fetched_is_seen() {
    let mut rig = Rig::alone();
    rig.shard.plant(SessionBug::PassedWhileFetched);
    let home = with_away(&mut rig, &["a", "b", "c"], &[1]);
    home.tell(&mut rig);
    assert_eq!(
        names(&sent(&mut rig, home.conn)),
        [("a", false), ("c", false)]
    );
}
