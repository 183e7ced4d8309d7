//! Entries and snapshots as bytes: round trips, versions, damage.

use std::sync::Arc;

use super::testing::*;
use crate::{
    ids::{Epoch, Incarnation, Index, LogPosition, NodeId},
    limits::BATCH_COMMANDS,
    protocol::{
        codec::{QoS, Version},
        reason::CloseReason,
    },
    state::{
        catalog::Resource,
        integrations::{ClientPeer, ForwardingReport, Health, IntegrationEdit},
        replica::{
            Command, Entry, Error, FeatureLevel, Lane, Replica, SessionEndKind, SessionUpdate,
        },
        spools::{SpoolId, SpoolLimits},
    },
    time::{ClusterTime, WallTime},
};

/// A state with at least one record of each kind.
fn filled() -> Log {
    let (mut log, one) = Log::start();
    let two = log.up(2, 1);
    let (_, epoch) = log.claim(one, claim("a", 1, Some("will")));
    log.claim(two, claim("b", 1, None));
    let (_, persistent) = log.claim(one, claim_persistent("c", 2));
    let update = SessionUpdate::Subscribe(vec![subscription("t", QoS::AtLeastOnce)]);
    log.one(
        one,
        Command::UpdateSession {
            epoch: persistent,
            update,
        },
    );
    log.one(one, store(epoch, "t", b"value"));
    log.one(one, add("a/#"));
    log.one(two, add("a/#"));
    log.one(
        one,
        Command::create(Resource::broker(id("zbroker"), "f".parse().unwrap(), "z")),
    );
    log.one(
        one,
        Command::RaiseLevel {
            level: FeatureLevel::CLOCK,
        },
    );
    log.one(
        one,
        Command::AdvanceClock {
            from: ClusterTime(0),
            millis: 1_500,
        },
    );
    log.one(one, join(persistent, "g", "t"));
    let partition = SpoolId(log.position()).partition();
    let limits = SpoolLimits {
        spool_bytes: 16 * 200,
        ..SpoolLimits::default()
    };
    // The first two blocks become a chunk.
    let append = Command::Append {
        partition,
        block: block(1, 30),
    };
    let mut commands = vec![Command::LimitSpools {
        node: NodeId(1),
        limits,
    }];
    commands.extend(vec![append; 3]);
    commands.push(Command::Progress {
        partition,
        done: vec![0..1, 5..6],
    });
    log.run(one, commands);
    assert_eq!(log.replica.spools().chunks().count(), 1);
    let connection = IntegrationEdit::SetConnection(stream_connection("folder", "database"));
    log.one(one, integration_edit(connection));
    log.one(one, create_integration(integration_settings("hook", "#")));
    assert_eq!(log.replica.integrations().len(), 1);
    let (hook, status) = log.replica.integrations().iter().next().unwrap();
    let (spool, owner) = (hook.spool, status.owner.unwrap());
    let filtered = Command::forwarded(spool.partition(), report(spool, owner, 0..2), 2);
    log.one(owner, filtered);
    assert_eq!(log.replica.integrations().filtered(spool), 2);
    log.one(
        one,
        Command::EndNode {
            node: NodeId(2),
            incarnation: two,
        },
    );
    log
}

fn every_command() -> Entry {
    let epoch = Epoch(LogPosition(77));
    let incarnation = Incarnation(LogPosition(1 << 40));
    let commands = vec![
        Command::create(Resource::broker(id("broker"), "f".parse().unwrap(), "b")),
        Command::Claim(claim("client", 3, Some("will"))),
        Command::Release {
            key: key("client"),
            epoch,
            publishes_will: true,
            sent: 0,
        },
        add("a/+/#"),
        remove("#"),
        store(epoch, "t", b"value"),
        Command::EndNode {
            node: NodeId(u64::MAX),
            incarnation,
        },
        Command::Sweep { incarnation },
        Command::UpdateSession {
            epoch,
            update: SessionUpdate::Subscribe(vec![subscription("a/#", QoS::ExactlyOnce)]),
        },
        Command::UpdateSession {
            epoch,
            update: SessionUpdate::WidenWindow,
        },
        Command::Expire { at: WallTime(-1) },
        Command::RaiseLevel {
            level: FeatureLevel::NEWEST,
        },
        Command::AdvanceClock {
            from: ClusterTime(u64::MAX),
            millis: 60_000,
        },
        Command::LimitSessions(TERMS),
        Command::RemoveMember {
            node: NodeId(u64::MAX),
            may_return: true,
        },
        Command::ForgetNode { node: NodeId(1) },
    ];
    let commands = [commands, group_commands(), integration_commands()].concat();
    Entry::Batch {
        incarnation,
        lane: Lane::Liveness,
        first: u64::MAX,
        commands,
    }
}

fn group_commands() -> Vec<Command> {
    let (epoch, partition) = (Epoch(LogPosition(3)), SpoolId(LogPosition(4)).partition());
    let limits = SpoolLimits {
        spool_bytes: 5,
        space_bytes: 6,
        cluster_bytes: 7,
    };
    vec![
        join(epoch, "g", "t"),
        Command::DeleteGroup(partition.spool),
        Command::LeaveGroup {
            epoch,
            asked: shared("g", "t"),
        },
        Command::Append {
            partition,
            block: block(1, 25),
        },
        Command::Progress {
            partition,
            done: vec![1..2, 8..9],
        },
        Command::LimitSpools {
            node: NodeId(1),
            limits,
        },
    ]
}

fn integration_commands() -> Vec<Command> {
    let (id, offsets) = (id("hook"), vec![1..2, 8..9]);
    let settings = integration_settings("hook", "a/#");
    let connection = stream_connection("f", "database");
    let edits = [
        IntegrationEdit::Update {
            id,
            expected: LogPosition(3),
            settings: settings.clone(),
        },
        IntegrationEdit::SetPaused {
            id,
            is_paused: true,
        },
        IntegrationEdit::SendRetained { id },
        IntegrationEdit::CopyRetained {
            id,
            expected: LogPosition(3),
            inbound: settings.filters.clone(),
        },
        IntegrationEdit::Delete { id },
        IntegrationEdit::PurgeDeadLetters {
            id,
            offsets: offsets.clone(),
        },
        IntegrationEdit::ReplayDeadLetters {
            id,
            offsets,
            records: block(2, 25),
        },
        IntegrationEdit::SetConnection(connection.clone()),
        IntegrationEdit::DeleteConnection {
            folder: connection.folder,
            database: connection.database,
        },
    ];
    let peer = ClientPeer {
        address: Some("[2001:db8::1]:50000".parse().unwrap()),
        version: Version::V5,
    };
    let cause = Some((WallTime(6), CloseReason::Takeover));
    let report = ForwardingReport {
        dead_letters: Some(block(1, 25)),
        health: Some(Health {
            is_failing: true,
            last_error: Some((WallTime(7), "refused".into())),
        }),
        ..report(
            SpoolId::of_integration(1),
            Incarnation(LogPosition(2)),
            3..4,
        )
    };
    let others = [
        create_integration(settings),
        claim_at(claim("client", 3, None), 5, Some(peer)),
        end_session("client", SessionEndKind::Delete, Index(4)),
        Command::release(key("client"), Epoch(LogPosition(3)), true, 0, None, cause),
        Command::SetWallClock(WallTime(-1)),
        Command::forwarded(report.spool.partition(), report.clone(), 300),
        Command::Forwarded(Box::new(report)),
    ];
    edits
        .map(integration_edit)
        .into_iter()
        .chain(others)
        .collect()
}

#[test]
fn entries_come_back_as_they_went() {
    let up = Entry::NodeUp {
        node: NodeId(1),
        name: "node-1".into(),
        nonce: 5,
    };
    for entry in filled().entries.into_iter().chain([every_command(), up]) {
        assert_eq!(Entry::decode(&entry.encode()), Ok(entry));
    }
}

#[test]
fn the_bytes_of_version_4_stay_what_they_are() {
    let up = Entry::NodeUp {
        node: NodeId(300),
        name: "n".into(),
        nonce: 5,
    };
    assert_eq!(&up.encode()[..], b"\x04\x00\xac\x02\x01n\x05");
    let incarnation = Incarnation(LogPosition(1));
    let commands = vec![Command::Sweep { incarnation }, add("a")];
    let batch = Entry::Batch {
        incarnation,
        lane: Lane::Work,
        first: 2,
        commands,
    };
    let expected = b"\x04\x01\x01\x01\x02\x02\x07\x01\x03\x00\x14registry000000000000\x01a";
    assert_eq!(&batch.encode()[..], expected);
}

#[test]
fn damaged_entries_are_refused() {
    let good = every_command().encode();
    assert_eq!(Entry::decode(&[]), Err(Error::EntryVersion { found: None }));
    assert_eq!(
        Entry::decode(&[9, 0]),
        Err(Error::EntryVersion { found: Some(9) })
    );
    for end in 1..good.len() {
        assert!(
            matches!(Entry::decode(&good[..end]), Err(Error::Entry { .. })),
            "cut at {end}"
        );
    }
    let extended = [&good[..], b"x"].concat();
    assert_eq!(Entry::decode(&extended), Err(Error::EntryTail { bytes: 1 }));
    let incarnation = Incarnation::default();
    let commands = vec![Command::Sweep { incarnation }; BATCH_COMMANDS + 1];
    let long = Entry::Batch {
        incarnation,
        lane: Lane::Work,
        first: 1,
        commands,
    };
    let commands = BATCH_COMMANDS + 1;
    assert_eq!(
        Entry::decode(&long.encode()),
        Err(Error::EntryLength { commands })
    );
}

#[test]
fn a_snapshot_comes_back_as_it_went() {
    for log in [Log::default(), filled()] {
        let bytes = log.replica.write_snapshot();
        let read = Replica::read_snapshot(&bytes).unwrap();
        assert_eq!(read.write_snapshot(), bytes);
        assert_eq!(read.hash(), log.replica.hash());
        assert_eq!(read.applied(), log.replica.applied());
        assert_eq!(read.level(), log.replica.level());
        assert!(read.nodes().eq(log.replica.nodes()));
        assert!(read.ended().eq(log.replica.ended()));
        assert!(read.interest().eq(log.replica.interest()));
        assert_eq!(read.session(&key("a")), log.replica.session(&key("a")));
        assert_eq!(read.session_count(), log.replica.session_count());
        assert_eq!(read.retained_bytes(), log.replica.retained_bytes());
        let mut written = Vec::new();
        log.replica.write_backup_to(&mut written).unwrap();
        assert_eq!(written, bytes);
    }
}

#[test]
fn a_large_snapshot_is_written_in_pieces() {
    struct Pieces(Vec<usize>);
    impl std::io::Write for Pieces {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.push(bytes.len());
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let (mut log, one) = Log::start();
    for n in 0..3000 {
        log.claim(one, claim(&format!("client-{n:013}"), n, None));
    }
    let mut pieces = Pieces(Vec::new());
    log.replica.write_snapshot_to(&mut pieces).unwrap();
    assert!(pieces.0.len() > 2 && pieces.0.iter().all(|bytes| *bytes < 70 * 1024));
    let bytes = log.replica.write_snapshot();
    assert_eq!(bytes.len(), pieces.0.iter().sum::<usize>());
    assert_eq!(
        Replica::read_snapshot(&bytes).unwrap().hash(),
        log.replica.hash()
    );
}

#[test]
fn damaged_snapshots_are_refused() {
    let good = filled().replica.write_snapshot();
    let read = |bytes: &[u8]| Replica::read_snapshot(bytes).unwrap_err();
    assert_eq!(read(&[]), Error::SnapshotVersion { found: None });
    assert_eq!(read(&[0]), Error::SnapshotVersion { found: Some(0) });
    for end in 1..good.len() {
        assert!(
            matches!(read(&good[..end]), Error::SnapshotRecord { .. }),
            "cut at {end}"
        );
    }
    assert_eq!(
        read(&[&good[..], b"x"].concat()),
        Error::SnapshotTail { bytes: 1 }
    );
    // a length that no memory could hold
    assert!(matches!(
        read(b"\x04\x01\x14registry000000000000\x00\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
        Error::SnapshotRecord { .. }
    ));
}

#[test]
fn a_snapshot_of_a_newer_level_is_refused_by_name() {
    let mut replica = filled().replica;
    replica.level = FeatureLevel::NEWEST.next();
    let read = Replica::read_snapshot(&replica.write_snapshot()).unwrap_err();
    assert_eq!(
        read,
        Error::UnknownLevel {
            found: FeatureLevel::NEWEST.next().0,
            newest: FeatureLevel::NEWEST.0
        }
    );
}

#[test]
fn a_snapshot_of_a_state_that_cannot_be_is_refused() {
    let mut cases: Vec<(&str, Replica)> = Vec::new();
    let mut replica = filled().replica;
    let one = replica.node(NodeId(1)).unwrap().incarnation.unwrap();
    replica.nodes.keep_ended(one, crate::ids::NodeSlot(0));
    cases.push(("running and ended", replica));
    let mut replica = filled().replica;
    replica.applied = crate::ids::Index(1);
    cases.push(("not yet applied", replica));
    let mut replica = filled().replica;
    let mut node = replica.nodes.get(NodeId(2)).unwrap().clone();
    node.slot = crate::ids::NodeSlot(0);
    replica.nodes.insert(NodeId(2), node);
    cases.push(("slot of two nodes", replica));
    let mut replica = filled().replica;
    let node = replica.nodes.get(NodeId(2)).unwrap().clone();
    let name = Arc::clone(&node.name);
    let ended = replica.ended().next().unwrap();
    replica.nodes.forget_ended(ended);
    cases.push(("session of nobody", replica));
    let mut replica = Replica::default();
    let slot = crate::ids::NodeSlot(64);
    replica.nodes.insert(
        NodeId(1),
        super::nodes::Node {
            name,
            slot,
            running: None,
        },
    );
    cases.push(("slot above all", replica));
    let mut replica = filled().replica;
    let (spool, _) = replica.groups().iter().next().unwrap();
    replica.spools.remove(spool.partition());
    cases.push(("group without a spool", replica));
    let spool = SpoolId::of_integration(1);
    for (case, spool) in [
        ("integration without a backlog", spool),
        ("integration without dead letters", spool.dead_letters()),
    ] {
        let mut replica = filled().replica;
        replica.spools.remove(spool.partition());
        cases.push((case, replica));
    }
    for (case, replica) in cases {
        let read = Replica::read_snapshot(&replica.write_snapshot());
        assert!(
            matches!(read, Err(Error::SnapshotContradiction { .. })),
            "{case}: {read:?}"
        );
    }
}
