//! What a former owner may still do, and how its handover ends.

use super::testing::*;
use crate::{
    ids::{Epoch, Incarnation},
    protocol::{
        codec::{PacketId, QoS},
        reason::CloseReason,
    },
    state::replica::{
        Claim, Command, Effect, FeatureLevel, Outcome, Refusal, ReleaseTerms, Replica,
        SessionExpiry, SessionRequest, SessionTerms, SessionUpdate,
    },
};

/// A client with a will on node 1, taken over from node 2.
struct Takeover {
    log: Log,
    one: Incarnation,
    two: Incarnation,
    former: Epoch,
}

impl Takeover {
    fn new() -> Self {
        let (mut log, one) = Log::start_at_newest_level();
        let two = log.up(2, 1);
        let (_, former) = log.claim(one, claim("client", 1, Some("will")));
        let (effects, _) = log.claim(two, claim("client", 2, None));
        assert_eq!(effects, [lost(one, former)], "the will waits");
        Self {
            log,
            one,
            two,
            former,
        }
    }
}

fn lost(incarnation: Incarnation, epoch: Epoch) -> Effect {
    Effect::SessionLost {
        incarnation,
        conn: conn(1),
        epoch,
        why: CloseReason::Takeover,
    }
}

fn release(epoch: Epoch, publishes_will: bool) -> Command {
    Command::release(key("client"), epoch, publishes_will, 0, None, None)
}

fn wills(effects: &[Effect]) -> usize {
    let is_will = |effect: &&Effect| matches!(effect, Effect::Deliver(message) if message.topic.as_str() == "will");
    effects.iter().filter(is_will).count()
}

fn publish_once(epoch: Epoch, id: u16) -> Command {
    let Command::Publish(mut message) = store(epoch, "topic", b"once") else {
        unreachable!("`store` publishes")
    };
    (message.qos, message.packet_id) = (QoS::ExactlyOnce, PacketId::new(id));
    Command::Publish(message)
}

#[test]
fn the_last_message_and_the_disconnect_count() {
    let Takeover {
        mut log,
        one,
        two,
        former,
    } = Takeover::new();
    let (_, outcome) = log.one(one, store(former, "topic", b"last"));
    assert_eq!(outcome, Outcome::Done(log.position()));
    assert_eq!(log.one(one, release(former, false)).0, [lost(one, former)]);
    assert_eq!(
        log.replica.session(&key("client")).unwrap().incarnation,
        two
    );
    let stale = (vec![], Outcome::Refused(Refusal::StaleEpoch));
    assert_eq!(log.one(one, store(former, "topic", b"late")), stale);
    assert_eq!(log.one(two, release(former, true)), stale);
}

#[test]
fn the_new_node_can_end_the_handover_and_the_will_is_published_once() {
    let Takeover {
        mut log,
        one,
        two,
        former,
    } = Takeover::new();
    assert_eq!(wills(&log.one(two, release(former, true)).0), 1);
    assert_eq!(wills(&log.one(one, release(former, true)).0), 0);
}

#[test]
fn a_sweep_ends_the_handover_also_after_a_snapshot() {
    let Takeover {
        mut log, one, two, ..
    } = Takeover::new();
    log.one(two, end(1, one));
    log.replica = Replica::read_snapshot(&log.replica.write_snapshot()).unwrap();
    assert_eq!(
        wills(&log.one(two, Command::Sweep { incarnation: one }).0),
        1
    );
    assert_eq!(log.replica.ended().count(), 0);
}

#[test]
fn a_further_claim_waits_for_the_handover() {
    let Takeover {
        mut log,
        one,
        former,
        ..
    } = Takeover::new();
    let third = || Command::Claim(claim("client", 3, None));
    assert_eq!(log.one(one, third()), (vec![], Outcome::Unchanged));
    log.one(one, release(former, false));
    assert!(matches!(log.one(one, third()).1, Outcome::Done(_)));
}

#[test]
fn the_owner_on_an_ended_node_has_no_handover() {
    let (mut log, one) = Log::start_at_newest_level();
    let two = log.up(2, 1);
    log.claim(one, claim("client", 1, Some("will")));
    log.one(two, end(1, one));
    assert_eq!(wills(&log.claim(two, claim("client", 2, None)).0), 1);
    assert!(log.replica.former_owner(&key("client")).is_none());
}

#[test]
fn below_the_feature_level_a_takeover_is_complete_at_once() {
    let (mut log, one) = Log::start();
    log.raise_to(one, FeatureLevel::MQTT5);
    log.claim(one, claim("client", 1, Some("will")));
    assert_eq!(wills(&log.claim(one, claim("client", 2, None)).0), 1);
    assert!(log.replica.former_owner(&key("client")).is_none());
}

#[test]
fn a_former_owner_changes_its_subscriptions_and_groups() {
    let (mut log, one) = Log::start_at_newest_level();
    let (_, epoch) = log.claim(one, claim_persistent("client", 1));
    log.one(one, join(epoch, "old", "jobs"));
    log.claim(one, claim_persistent("client", 2));
    let update = SessionUpdate::Subscribe(vec![subscription("new", QoS::AtLeastOnce)]);
    let (effects, _) = log.one(one, Command::UpdateSession { epoch, update });
    let tells_successor =
        |effect| matches!(effect, &Effect::QueueChanged { conn, .. } if conn.slot == 2);
    assert!(effects.iter().any(tells_successor));
    log.one(one, join(epoch, "new", "jobs"));
    let asked = shared("old", "jobs");
    log.one(one, Command::LeaveGroup { epoch, asked });

    let sessions = log.replica.persistent_sessions();
    let session = sessions.get(sessions.number(&key("client")).unwrap());
    assert_eq!(session.unwrap().subscriptions.len(), 1);
    let groups = log.replica.groups().iter();
    let groups = groups.map(|(_, group)| (group.name.asked.clone(), group.connected));
    assert_eq!(Vec::from_iter(groups), [(shared("new", "jobs"), 0)]);
}

fn claim5(slot: u32) -> Claim {
    Claim {
        session: SessionRequest::Negotiated(Box::new(SessionTerms {
            clean_start: false,
            expiry: SessionExpiry::Seconds(60),
            limits: TERMS,
            window: 0,
            at: Default::default(),
        })),
        ..claim("client", slot, None)
    }
}

#[test]
fn a_late_disconnect_with_expiry_0_leaves_the_session_of_a_successor_that_has_left() {
    let (mut log, one) = Log::start_at_newest_level();
    let (_, former) = log.claim(one, claim5(1));
    let (_, successor) = log.claim(one, claim5(2));
    for (epoch, expiry_secs) in [(successor, None), (former, Some(0))] {
        let at = Default::default();
        let terms = Some(ReleaseTerms { at, expiry_secs });
        let release = Command::release(key("client"), epoch, false, 0, terms, None);
        log.one(one, release);
    }
    let sessions = log.replica.persistent_sessions();
    assert!(sessions.number(&key("client")).is_some());
}

#[test]
fn a_late_disconnect_with_expiry_0_ends_the_session_unless_the_successor_was_told_of_it() {
    let cases = [
        (FeatureLevel::RELEASE_0_7, claim5(2), true),
        (
            FeatureLevel::RELEASE_0_7,
            claim_persistent("client", 2),
            false,
        ),
        (FeatureLevel::RELEASE_0_6, claim5(2), false),
    ];
    for (level, next, is_ended) in cases {
        let (mut log, one) = Log::start();
        log.raise_to(one, level);
        let (_, former) = log.claim(one, claim5(1));
        let (_, owner) = log.claim(one, next);
        let terms = Some(ReleaseTerms {
            at: Default::default(),
            expiry_secs: Some(0),
        });
        log.one(
            one,
            Command::release(key("client"), former, false, 0, terms, None),
        );
        let number = log.replica.persistent_sessions().number(&key("client"));
        assert_eq!(number.unwrap().0, if is_ended { owner.0 } else { former.0 });
        let restored = Replica::read_snapshot(&log.replica.write_snapshot()).unwrap();
        assert_eq!(restored.hash(), log.replica.hash());
    }
}

#[test]
fn below_feature_level_11_a_former_owner_unsubscribes_but_does_not_subscribe() {
    let (mut log, one) = Log::start();
    log.raise_to(one, FeatureLevel::RELEASE_0_6);
    let (_, epoch) = log.claim(one, claim_persistent("client", 1));
    let update = |update| Command::UpdateSession { epoch, update };
    let [old, new] = ["old", "new"].map(|text| subscription(text, QoS::AtLeastOnce));
    log.one(one, update(SessionUpdate::Subscribe(vec![old.clone()])));
    log.claim(one, claim_persistent("client", 2));
    let (_, outcome) = log.one(one, update(SessionUpdate::Subscribe(vec![new])));
    assert_eq!(outcome, Outcome::Unchanged);
    assert_eq!(log.one(one, join(epoch, "g", "jobs")).1, Outcome::Unchanged);
    log.one(one, update(SessionUpdate::Unsubscribe(vec![old.asked])));
    let sessions = log.replica.persistent_sessions();
    let session = sessions.get(sessions.number(&key("client")).unwrap());
    assert!(session.unwrap().subscriptions.is_empty());
}

#[test]
fn a_repeated_qos_2_message_is_ignored_whether_the_session_is_resumed_or_ended() {
    for next in [claim_persistent("client", 2), claim("client", 2, None)] {
        let (mut log, one) = Log::start_at_newest_level();
        let (_, former) = log.claim(one, claim_persistent("client", 1));
        log.one(one, publish_once(former, 1));
        log.claim(one, next);
        assert_eq!(log.one(one, publish_once(former, 1)).1, Outcome::Unchanged);
        assert!(matches!(
            log.one(one, publish_once(former, 2)).1,
            Outcome::Done(_)
        ));
    }
}

#[test]
fn a_dated_claim_that_has_missed_another_is_proposed_again() {
    use crate::state::replica::{ClaimOrder, ConnectDate, DatedClaim};

    let (mut log, one) = Log::start_at_newest_level();
    let (_, owner) = log.claim(one, claim("client", 1, None));
    let dated = |known_below| {
        Command::ClaimDated(Box::new(DatedClaim {
            claim: claim("client", 2, None),
            at: None,
            peer: None,
            grant: None,
            date: ConnectDate::default(),
            order: ClaimOrder::Newest(known_below),
        }))
    };
    assert_eq!(log.one(one, dated(owner.0)), (vec![], Outcome::Unchanged));
    let known_below = log.position();
    assert_eq!(
        log.one(one, dated(known_below)).1,
        Outcome::Done(log.position())
    );
}
