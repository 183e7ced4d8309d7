//! The stored form: without MQTT 5 it is that of 0.2.0, and what MQTT 5 adds survives it.

use std::{collections::BTreeSet, sync::Arc};

use proptest::{prelude::*, strategy::ValueTree, test_runner::TestRunner};

use super::{random_log::PlanResult, random_plan::plan, testing::*};
use crate::{
    ids::Index,
    protocol::codec::{PacketId, QoS, SubscriptionOptions},
    state::persistent_sessions::{Record, WINDOW},
    state::replica::{Command, DeliveryPath, Entry, FeatureLevel, Replica, SessionUpdate},
    state::spools::{Segment, SpoolLimits},
    time::ClusterTime,
};

/// Every command and record that MQTT 5 extends, at each QoS, as a client of MQTT 3.1.1 causes them.
fn plain_log() -> Log {
    let (mut log, one) = Log::start();
    for level in (2..=FeatureLevel::MEMBERS.0).map(FeatureLevel) {
        log.one(one, Command::RaiseLevel { level });
    }
    let (_, publisher) = log.claim(one, claim("publisher", 9, Some("gone")));
    for (slot, qos) in (0..).zip([QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce]) {
        let (name, topic) = (format!("c{slot}"), format!("t/{slot}"));
        let mut persistent = claim_persistent(&name, slot);
        persistent.will = claim(&name, slot, Some("t/will")).will;
        if let Some(will) = persistent.will.as_mut().map(Arc::make_mut) {
            (will.qos, will.is_retained) = (qos, slot == 1);
        }
        let (_, epoch) = log.claim(one, persistent);
        let update = SessionUpdate::Subscribe(vec![subscription("t/#", qos)]);
        log.one(one, Command::UpdateSession { epoch, update });
        for path in [
            DeliveryPath::Retain,
            DeliveryPath::Log,
            DeliveryPath::Links(log.position()),
        ] {
            let mut command = store(if slot == 2 { epoch } else { publisher }, &topic, b"value");
            if let Command::Publish(message) = &mut command {
                (message.qos, message.path) = (qos, path);
                message.packet_id = PacketId::new(7).filter(|_| path == DeliveryPath::Log);
            }
            log.one(one, command);
        }
        if slot == 1 {
            let (key, publishes_will, sent) = (key(&name), true, 2);
            log.one(
                one,
                Command::Release {
                    key,
                    epoch,
                    publishes_will,
                    sent,
                },
            );
        }
    }
    let (from, millis) = (ClusterTime(0), 1_500);
    log.one(one, Command::AdvanceClock { from, millis });
    log
}

/// The length and CRC-32C of its entries and of its snapshot.
fn sums(log: &Log) -> [(usize, u32); 2] {
    let entries = log.entries.iter().flat_map(|entry| entry.encode().to_vec());
    [entries.collect(), log.replica.write_snapshot()]
        .map(|bytes: Vec<u8>| (bytes.len(), crc32c::crc32c(&bytes)))
}

#[test]
fn entries_and_snapshots_without_mqtt_5_have_the_bytes_of_0_2_0() {
    // What the core of 0.2.0 gives for the same log.
    assert_eq!(
        sums(&plain_log()),
        [(1_234, 1_085_751_272), (1_211, 3_133_217_371)]
    );
}

proptest! {
    #[test]
    fn random_entries_come_back_as_they_went(plan in plan()) {
        for entry in PlanResult::of(&plan).log.entries {
            prop_assert_eq!(Entry::decode(&entry.encode()), Ok(entry));
        }
    }
}

/// A snapshot that omits a field equals that of the state restored from it, so the states themselves are compared.
#[test]
fn random_logs_reach_all_state_of_mqtt_5_and_snapshots_keep_it() {
    let (mut runner, mut reached) = (TestRunner::deterministic(), BTreeSet::new());
    for _ in 0..150 {
        let run = PlanResult::of(&plan().new_tree(&mut runner).unwrap().current());
        let mut replica = Replica::default();
        for (index, entry) in (1..).zip(&run.log.entries) {
            replica.apply(Index(index), entry);
            let state = mqtt5_state(&replica);
            assert!(
                state.is_empty() || replica.level() >= FeatureLevel::MQTT5,
                "{state:?}"
            );
            if !state.is_empty() {
                let restored = Replica::read_snapshot(&replica.write_snapshot()).unwrap();
                assert_eq!(mqtt5_state(&restored), state);
                assert_eq!(restored.next_end(), replica.next_end());
            }
            reached.extend(state.into_iter().map(|(kind, _)| kind));
        }
    }
    let all = [
        "block",
        "chunk",
        "delayed will",
        "group",
        "held spool",
        "options",
        "progress",
        "queued",
        "retained",
        "session expiry",
        "spool limits",
        "will",
        "window",
    ];
    assert_eq!(reached, BTreeSet::from(all));
}

/// What a state has that level 6 could not, by kind.
fn mqtt5_state(replica: &Replica) -> BTreeSet<(&'static str, String)> {
    let mut found = BTreeSet::new();
    let mut add = |kind, value: &dyn std::fmt::Debug| found.insert((kind, format!("{value:?}")));
    for will in replica.delayed_wills.iter() {
        add("delayed will", &will);
    }
    for will in replica
        .owners
        .iter()
        .filter_map(|(_, owner)| owner.will.as_ref())
    {
        if will.delay_secs > 0 || will.body.metadata.is_some() {
            add("will", will);
        }
    }
    for (_, topic, message) in replica.retained.iter() {
        if message.body.metadata.is_some() {
            add("retained", &(topic, message));
        }
    }
    let spools = replica.spools();
    for (spool, group) in replica.groups().iter() {
        add("group", &(spool, group));
        let partition = spools.partition(spool.partition()).unwrap();
        for offset in 0..partition.next_offset() {
            match partition.segment(offset) {
                _ if partition.is_done(offset) => add("progress", &(spool, offset)),
                Some(Segment::Chunk(chunk)) => add("chunk", chunk),
                block => add("block", &(spool, block.unwrap())),
            };
        }
    }
    for partition in spools.held() {
        add("held spool", partition);
    }
    if spools.limits() != SpoolLimits::default() {
        add("spool limits", &spools.limits());
    }
    let sessions = replica.persistent_sessions();
    for message in sessions.messages() {
        if let Some(metadata) = message.read().unwrap().body.metadata {
            add("queued", &(message.number(), metadata));
        }
    }
    for number in (0..5).filter_map(|client| sessions.number(&key(&format!("client-{client}")))) {
        let session = sessions.get(number).unwrap();
        if session.expiry_secs.is_some() {
            add(
                "session expiry",
                &(number, session.expiry_secs, session.expires_at),
            );
        }
        for subscription in session.subscriptions.iter() {
            if subscription.options != SubscriptionOptions::default() {
                add("options", &(number, subscription));
            }
        }
    }
    for record in sessions.records() {
        if let Ok(Record::Terms {
            session, window, ..
        }) = record
            && u64::from(window) > WINDOW
        {
            add("window", &(session, window));
        }
    }
    found
}
