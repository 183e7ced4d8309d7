//! What the cluster's clock ends, and that nothing else does.

use super::testing::*;
use crate::{
    ids::Incarnation,
    protocol::codec::QoS,
    state::{
        catalog::{Change, Edit, Grant, Operation, Role, Token, TokenHash},
        replica::{Command, FeatureLevel, Outcome, Replica},
    },
    time::{ClusterTime, WallTime},
};

const SECOND: i64 = 1_000_000_000;
/// A time of day as a node's wrong clock may show it.
const WRONG: WallTime = WallTime(4_000_000_000 * SECOND);

fn raise() -> Command {
    let level = FeatureLevel::CLOCK;
    Command::RaiseLevel { level }
}

fn advance(log: &Log, seconds: u32) -> Command {
    let from = log.replica.time().unwrap_or_default();
    let millis = seconds * 1_000;
    Command::AdvanceClock { from, millis }
}

/// A log whose persistent session `s` has a message and lost its connection.
fn away(is_raised: bool) -> (Log, Incarnation) {
    let (mut log, one) = Log::start();
    if is_raised {
        log.one(one, raise());
    }
    let (_, epoch) = log.claim(one, claim_persistent("s", 1));
    let update = super::SessionUpdate::Subscribe(vec![subscription("t", QoS::AtLeastOnce)]);
    log.one(one, Command::UpdateSession { epoch, update });
    log.one(one, store(epoch, "t", b"value"));
    let release = Command::Release {
        key: key("s"),
        epoch,
        publishes_will: false,
        sent: 0,
    };
    log.one(one, release);
    (log, one)
}

fn lives(log: &Log) -> bool {
    log.replica
        .persistent_sessions()
        .number(&key("s"))
        .is_some()
}

#[test]
fn a_session_ends_when_its_time_has_passed_and_by_no_time_of_day() {
    let (mut log, one) = away(true);
    let expire = Command::Expire { at: WRONG };
    log.one(one, expire.clone());
    assert!(lives(&log), "its time has not begun");
    while log.replica.awaits_step() {
        let step = advance(&log, 1);
        log.one(one, step);
    }
    let now = log.replica.time().unwrap();
    let rest = log.replica.next_end().unwrap().since(now).as_secs();
    assert!((98..=100).contains(&rest), "{rest}");
    let changes = [1, rest as u32 - 2, 1].map(|seconds| {
        let step = advance(&log, seconds);
        log.one(one, step);
        log.one(one, expire.clone());
        lives(&log)
    });
    assert_eq!(changes, [true, true, false]);
    assert_eq!(log.replica.persistent_sessions().counts().present(), 0);
}

#[test]
fn a_step_that_is_repeated_or_late_counts_nothing() {
    let (mut log, one) = away(true);
    let step = advance(&log, 60);
    assert_eq!(log.one(one, step.clone()).1, Outcome::Done(log.position()));
    assert_eq!(log.one(one, step), (vec![], Outcome::Unchanged));
    assert_eq!(log.replica.time(), Some(ClusterTime(60_000)));
    for seconds in [0, 121, 4_000_000] {
        let step = advance(&log, seconds);
        assert_eq!(log.one(one, step).1, Outcome::Unchanged, "{seconds}");
    }
}

#[test]
fn before_its_level_there_is_no_clock() {
    let (mut log, one) = away(false);
    let step = advance(&log, 60);
    assert_eq!(log.one(one, step), (vec![], Outcome::Unchanged));
    assert_eq!(log.replica.time(), None);
}

#[test]
fn a_session_whose_end_was_a_time_of_day_gets_its_whole_time_anew() {
    let (mut log, one) = away(false);
    let day = WallTime(1_000 * SECOND);
    log.one(one, Command::Expire { at: day });
    assert!(
        log.replica
            .persistent_sessions()
            .has_expired_by_time_of_day(WallTime(1_100 * SECOND))
    );
    log.one(one, raise());
    log.one(one, Command::Expire { at: WRONG });
    assert!(lives(&log), "no time was counted");
    let step = advance(&log, 120);
    log.one(one, step);
    log.one(one, Command::Expire { at: WRONG });
    assert!(lives(&log), "that was before its time began anew");
    let changes = [1, 1, 96, 1, 1].map(|seconds| {
        let step = advance(&log, seconds);
        log.one(one, step);
        log.one(one, Command::Expire { at: WRONG });
        lives(&log)
    });
    assert_eq!(changes, [true, true, true, true, false]);
}

/// Makes a token and keeps an operation, at a time of day.
fn made(n: u8, at: WallTime) -> Command {
    let id = crate::ids::ResourceId::from_random([n; 17]);
    let token = Token {
        id,
        hash: TokenHash([n; 32]),
        grant: Grant {
            role: Role::Admin,
            folder: None,
        },
        name: "".into(),
        created_at: at,
        expires_at: Some(WallTime(at.0 + 3_600 * SECOND)),
        parent: None,
    };
    let operation = Operation {
        id,
        folder: "folder".parse().unwrap(),
        resource: id,
        created_at: at,
        created_by: "me".into(),
        description: "".into(),
        metadata: bytes::Bytes::new(),
        response: bytes::Bytes::new(),
        key: None,
    };
    Command::Change(Box::new(Change {
        at,
        edit: Edit::AddToken(Box::new(token)),
        operation: Some(Box::new(operation)),
    }))
}

/// How many tokens and operations there are.
fn kept(log: &Log) -> (usize, usize) {
    let replica = &log.replica;
    (replica.tokens().len(), replica.operations().len())
}

#[test]
fn a_wrong_time_of_day_deletes_no_token_and_no_operation() {
    let day = WallTime(1_700_000_000 * SECOND);
    for is_raised_first in [true, false] {
        let (mut log, one) = Log::start();
        if is_raised_first {
            log.one(one, raise());
        }
        log.one(one, made(1, day));
        if !is_raised_first {
            log.one(one, raise());
        }
        log.one(one, made(2, WRONG));
        assert_eq!(kept(&log), (2, 2));
        let hash = TokenHash([1; 32]);
        assert!(log.replica.tokens().find(&hash, WRONG).is_none());
        assert!(log.replica.tokens().find(&hash, day).is_some(), "set right");
        for _ in 0..40 {
            let step = advance(&log, 100);
            log.one(one, step);
        }
        log.one(one, made(3, day));
        assert_eq!(kept(&log), (1, 3), "an hour has passed");
        for _ in 0..840 {
            let step = advance(&log, 100);
            log.one(one, step);
        }
        log.one(one, made(4, day));
        assert_eq!(kept(&log), (1, 2), "a day has passed");
    }
}

#[test]
fn a_snapshot_has_the_clock_and_what_it_ends() {
    let (mut log, one) = away(false);
    log.one(one, made(1, WallTime(SECOND)));
    log.one(one, raise());
    log.one(one, made(2, WRONG));
    for _ in 0..8 {
        let bytes = log.replica.write_snapshot();
        let again = Replica::read_snapshot(&bytes).unwrap();
        assert_eq!(again.time(), log.replica.time());
        assert_eq!(again.next_end(), log.replica.next_end());
        assert_eq!(again.awaits_step(), log.replica.awaits_step());
        assert_eq!(again.write_snapshot(), bytes);
        log.replica = again;
        let step = advance(&log, 30);
        log.one(one, step);
    }
    log.one(one, Command::Expire { at: WallTime(0) });
    assert!(!lives(&log));
}

/// As [`made`], with an idempotency key.
fn keyed(n: u8, at: WallTime) -> Command {
    let Command::Change(mut change) = made(n, at) else {
        unreachable!("it is a change");
    };
    if let Some(operation) = &mut change.operation {
        operation.key = Some(format!("me/{n}").into());
    }
    Command::Change(change)
}

#[test]
fn a_node_that_loaded_a_snapshot_is_equal_to_the_others_once_the_level_has_risen() {
    let day = |n: i64| WallTime(n * 25 * 3_600 * SECOND);
    let (mut replayed, one) = Log::start();
    let (mut restored, _) = Log::start();
    // More old ones than a new one removes.
    for n in 1..=21 {
        let command = keyed(n, if n <= 20 { day(1) } else { day(2) });
        for log in [&mut replayed, &mut restored] {
            log.one(one, command.clone());
        }
    }
    let snapshot = replayed.replica.write_snapshot();
    restored.replica = Replica::read_snapshot(&snapshot).unwrap();
    assert_ne!(kept(&replayed).1, kept(&restored).1, "as 0.1.0 has it");
    let raise = raise();
    for log in [&mut replayed, &mut restored] {
        log.one(one, raise.clone());
    }
    // The key of an old operation again, with another token.
    let Command::Change(mut again) = keyed(22, day(2)) else {
        unreachable!("it is a change");
    };
    again.operation.as_mut().unwrap().key = Some("me/15".into());
    let again = Command::Change(again);
    let outcomes = [&mut replayed, &mut restored].map(|log| log.one(one, again.clone()).1);
    assert_eq!(outcomes[0], outcomes[1]);
    assert_eq!(replayed.replica.hash(), restored.replica.hash());
}
