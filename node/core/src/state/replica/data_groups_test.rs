//! Data groups in apply, where the simulation does not reach: the relay's limit, replays, and stored formats.

use std::collections::BTreeSet;

use super::testing::*;
use crate::{
    ids::{Incarnation, Index, NodeId},
    state::{
        catalog::{Conflict, Edit, PARTITIONED, SPOOLS_LABEL},
        data_groups::{
            DataGroupEdit, DataGroupId, GroupMembers, Relay, Relayed, ReplicaEdit, ReplicaId,
            StoreReport,
        },
        integrations::{EncodedTarget, IntegrationEdit, IntegrationRecord, IntegrationSettings},
        replica::{
            Claim, Command, Effect, Entry, FeatureLevel, Outcome, Refusal, Replica, SwitchDelay,
        },
        spools::{Block, Generation, SpoolId, SpoolRecord},
    },
    time::ClusterTime,
};

/// One node with two data groups, and a labelled space.
struct Cluster {
    log: Log,
    node: Incarnation,
    stores: [Replica; 2],
}

impl Cluster {
    fn new() -> Self {
        Self::at(FeatureLevel::NEWEST)
    }

    fn at(level: FeatureLevel) -> Self {
        let (mut log, node) = Log::start();
        log.raise_to(node, level);
        let mut cluster = Self {
            log,
            node,
            stores: Default::default(),
        };
        let resource = cluster.log.replica.catalog().get(&space().id()).unwrap();
        let (expected, mut settings) = (resource.version, Box::new(resource.settings.clone()));
        settings
            .labels
            .insert(SPOOLS_LABEL.into(), PARTITIONED.into());
        cluster.run(catalog_edit(Edit::Update {
            id: space().id(),
            expected,
            settings,
        }));
        let node = cluster.log.replica.nodes().next().unwrap().id;
        cluster.edit(DataGroupEdit::SetGroups(vec![vec![node]; 2]));
        for group in [1, 2].map(DataGroupId) {
            let edit = ReplicaEdit::Register(ReplicaId(7));
            cluster.edit(DataGroupEdit::Replica { group, node, edit });
        }
        cluster.exchange();
        cluster
    }

    fn run(&mut self, command: Command) -> Outcome {
        self.log.one(self.node, command).1
    }

    fn edit(&mut self, edit: DataGroupEdit) {
        let outcome = self.run(Command::DataGroups(Box::new(edit)));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }

    fn create(&mut self, settings: IntegrationSettings) -> SpoolId {
        let name = settings.name.clone();
        self.run(create_integration(settings));
        self.log
            .replica
            .integrations()
            .get(&id(&name))
            .unwrap()
            .spool
    }

    /// Each store applies its relay, twice, and reports.
    fn exchange(&mut self) {
        let groups = self.log.replica.data_groups().clone();
        for group in groups.iter() {
            let store = &mut self.stores[usize::from(group.number)];
            let (first, commands) = (
                group.relay.first(),
                group.relay.iter_from(0).cloned().collect(),
            );
            let entry = Entry::Relay { first, commands };
            store.apply(Index(store.applied().0 + 1), &entry);
            store.apply(Index(store.applied().0 + 1), &entry);
            let report = StoreReport {
                group: group.id,
                index: store.applied(),
                relayed: store.store().relayed,
                members: GroupMembers {
                    index: Index(1),
                    voters: vec![ReplicaId(7)],
                    learners: Vec::new(),
                },
                is_disk_full: false,
                dropped: store.store().dropped,
                partitions: store.store().statuses(store.spools()).collect(),
            };
            self.edit(DataGroupEdit::Report(report));
        }
    }

    /// Makes a dead letter of this size, and tries to replay it.
    fn replay(&mut self, spool: SpoolId, bytes: usize) -> Outcome {
        let (partition, records) = (spool.dead_letters().partition(), record("a", bytes));
        let first = self
            .log
            .replica
            .spools()
            .partition(partition)
            .unwrap()
            .next_offset();
        self.run(Command::Append {
            partition,
            block: records.clone(),
        });
        let offsets = std::iter::once(first..first + 1).collect();
        self.run(integration_edit(IntegrationEdit::ReplayDeadLetters {
            id: id("hook"),
            offsets,
            records,
        }))
    }
}

fn record(client_id: &str, bytes: usize) -> Block {
    let payload = vec![0; bytes];
    let record = IntegrationRecord {
        client_id,
        topic: "t/a",
        body: payload[..].into(),
        ..IntegrationRecord::default()
    };
    record.to_block(ClusterTime(0))
}

#[test]
fn a_block_is_split_by_the_keys_that_its_records_store() {
    let keys = ["a", "b", "c", "d", "e", "a", "b", "c", "d", "e"];
    let of_group = |client: &str| {
        let (key, body) = (SpoolRecord::key_of("t/a", client), b"x"[..].into());
        let qos = crate::protocol::codec::QoS::AtLeastOnce;
        SpoolRecord {
            time: ClusterTime(9),
            wall: Default::default(),
            key,
            qos,
            is_retained: false,
            topic: ["", "t/a"],
            body,
        }
        .to_block()
    };
    let spools = [
        (SpoolId::of_integration(1), keys.map(|key| record(key, 3))),
        (SpoolId(Default::default()), keys.map(of_group)),
    ];
    for (spool, blocks) in spools {
        let data: Vec<u8> = blocks
            .iter()
            .flat_map(|block| block.data.to_vec())
            .collect();
        let whole = Block {
            data: data.into(),
            records: 10,
            time: ClusterTime(0),
        };
        let parts = Generation::new(0, 3).split(spool, &whole);
        assert!(parts.len() > 1);
        assert_eq!(parts.iter().map(|part| part.block.records).sum::<u32>(), 10);
        for part in parts {
            assert!(part.records.is_sorted());
            let own = part.records.iter().map(|at| *at as usize);
            assert_eq!(
                part.block.data,
                own.clone()
                    .flat_map(|at| blocks[at].data.to_vec())
                    .collect::<Vec<_>>()
            );
            assert!(
                own.into_iter()
                    .all(|at| SpoolRecord::key_of("t/a", keys[at]) % 3
                        == u64::from(part.partition.number))
            );
        }
    }
}

#[test]
fn no_two_partitions_of_a_spool_share_an_offset() {
    let spool = SpoolId::of_integration(1);
    let generations = (0..511).map(|serial| Generation::new(serial, Generation::MAX_PARTITIONS));
    let ids = generations
        .chain([Generation::UNDIVIDED])
        .flat_map(|generation| generation.ids(spool));
    let firsts: BTreeSet<u64> = ids.map(|id| id.first_offset()).collect();
    assert_eq!(firsts.len(), 511 * 32 + 1);
    assert!(*firsts.last().unwrap() < 1 << 62);
}

#[test]
fn no_group_is_created_without_nodes() {
    let mut cluster = Cluster::new();
    let edit = DataGroupEdit::SetGroups(vec![Vec::new(); 3]);
    assert_eq!(
        cluster.run(Command::DataGroups(Box::new(edit))),
        Outcome::Unchanged
    );
}

#[test]
fn a_bridge_is_not_partitioned() {
    let mut cluster = Cluster::new();
    let target = EncodedTarget(vec![0x22, 0].into());
    let bridge = cluster.create(IntegrationSettings {
        target,
        ..integration_settings("bridge", "t/#")
    });
    let hook = cluster.create(integration_settings("hook", "t/#"));
    let partitions = |spool| cluster.log.replica.partitions_of(spool).count();
    assert_eq!((partitions(bridge), partitions(hook)), (1, 2));
    assert_eq!(
        cluster.log.replica.repartitioning(ClusterTime(0)).count(),
        0
    );
}

#[test]
fn a_replay_waits_for_room_that_the_relay_has_not_taken() {
    let mut cluster = Cluster::new();
    let spool = cluster.create(IntegrationSettings {
        backlog_bytes: Some(25_000),
        ..integration_settings("hook", "t/#")
    });
    cluster.exchange();
    let stale = Outcome::Refused(Refusal::Conflict(Conflict::Stale));
    assert_ne!(cluster.replay(spool, 10_000), stale);
    assert_ne!(cluster.replay(spool, 10_000), stale);
    assert_eq!(
        cluster.replay(spool, 10_000),
        stale,
        "no report has the first two yet"
    );
    cluster.exchange();
    assert_eq!(cluster.replay(spool, 10_000), stale);
    assert_eq!(cluster.log.replica.backlog(spool).messages, 2);
    assert_eq!(
        cluster
            .log
            .replica
            .integrations()
            .status(spool)
            .unwrap()
            .dropped,
        0
    );
}

#[test]
fn a_full_relay_drops_and_counts_records_but_takes_commands() {
    let mut cluster = Cluster::new();
    let spool = cluster.create(IntegrationSettings {
        takes_events: true,
        ..integration_settings("hook", "t/#")
    });
    // Its clones share the memory.
    let (partition, block) = (spool.partition(), record("a", Relay::MAX_BYTES / 2 / 64));
    cluster
        .log
        .run(cluster.node, vec![Command::Append { partition, block }; 64]);
    let dropped = |cluster: &Cluster| {
        cluster
            .log
            .replica
            .integrations()
            .status(spool)
            .unwrap()
            .dropped
    };
    assert_eq!(dropped(&cluster), 0);
    cluster.log.claim(cluster.node, claim("a", 1, None));
    assert_eq!(dropped(&cluster), 1);
    cluster.run(integration_edit(IntegrationEdit::Delete { id: id("hook") }));
    for group in cluster.log.replica.data_groups().iter() {
        assert!(matches!(
            group.relay.iter_from(0).last(),
            Some(Relayed::Remove(_))
        ));
    }
}

#[test]
fn a_dropped_will_is_not_published_by_a_takeover() {
    let mut cluster = Cluster::new();
    let spool = cluster.create(integration_settings("hook", "#"));
    for (client, is_dropped) in [("a", true), ("b", false)] {
        let (_, epoch) = cluster
            .log
            .claim(cluster.node, claim(client, 1, Some("gone")));
        cluster.log.claim(
            cluster.node,
            Claim {
                will: None,
                ..claim(client, 2, None)
            },
        );
        if is_dropped {
            cluster.run(Command::DropWill {
                key: key(client),
                epoch,
            });
        }
        cluster.run(Command::release(key(client), epoch, true, 0, None, None));
        cluster.exchange();
        assert_eq!(
            cluster.log.replica.backlog(spool).messages,
            u64::from(!is_dropped)
        );
    }
}

#[test]
fn a_fence_keeps_out_the_entries_that_were_proposed_before_it() {
    let mut cluster = Cluster::new();
    let spool = cluster.create(integration_settings("hook", "#"));
    let (_, epoch) = cluster.log.claim(cluster.node, claim("a", 1, None));
    let partition = cluster.log.replica.partitions_of(spool).next().unwrap();
    let proposed = |cluster: &Cluster| Entry::Direct {
        incarnation: cluster.node,
        relay_end: cluster
            .log
            .replica
            .data_groups()
            .iter()
            .next()
            .unwrap()
            .relay
            .end(),
        first: 1,
        commands: vec![Command::Append {
            partition,
            block: record("a", 1),
        }],
    };
    let before = proposed(&cluster);
    cluster
        .run(Command::release(key("a"), epoch, true, 0, None, None).fenced(&cluster.log.replica));
    cluster.exchange();
    let mut store = Replica::read_snapshot(&cluster.stores[0].write_snapshot()).unwrap();
    for (entry, progress) in [(before, 0), (proposed(&cluster), 1)] {
        store.apply(Index(store.applied().0 + 1), &entry);
        assert_eq!(store.progress_of(&entry), progress);
    }
}

#[test]
fn a_claim_waits_for_a_former_owner_whose_successor_has_ended() {
    let mut cluster = Cluster::new();
    let (_, first) = cluster.log.claim(cluster.node, claim("a", 1, None));
    let (_, second) = cluster.log.claim(cluster.node, claim("a", 2, None));
    cluster.run(Command::release(key("a"), second, true, 0, None, None));
    assert_eq!(
        cluster.run(Command::Claim(claim("a", 3, None))),
        Outcome::Unchanged
    );
    cluster.run(Command::release(key("a"), first, true, 0, None, None));
    cluster.log.claim(cluster.node, claim("a", 3, None));
}

#[test]
fn a_backlog_of_any_age_is_switched_and_counted_when_its_surplus_group_is_deleted() {
    for (level, delay, counted) in [
        (FeatureLevel::RELEASE_0_4, SwitchDelay::OldBacklog, 0),
        (FeatureLevel::RELEASE_0_5, SwitchDelay::None, 1),
    ] {
        let mut cluster = Cluster::at(level);
        let spool = cluster.create(integration_settings("hook", "#"));
        cluster.replay(spool, 1);
        cluster.exchange();
        cluster.edit(DataGroupEdit::SetGroups(Vec::new()));
        let delays: Vec<_> = cluster
            .log
            .replica
            .repartitioning(ClusterTime(u64::MAX / 2))
            .collect();
        assert_eq!(delays, [(spool, delay)]);

        let (effects, _) = cluster.log.one(
            cluster.node,
            integration_edit(IntegrationEdit::Delete { id: id("hook") }),
        );
        assert!(cluster.log.replica.data_groups().is_unused());
        let drops = effects
            .iter()
            .filter(|effect| matches!(effect, Effect::MessagesDropped { copies: 1, .. }));
        assert_eq!(drops.count(), counted);
    }
}

#[test]
fn a_group_that_is_abandoned_twice_repeats_no_offset() {
    let mut cluster = Cluster::new();
    let spool = cluster.create(integration_settings("hook", "#"));
    let partition = cluster.log.replica.partitions_of(spool).last().unwrap();
    let node = cluster.log.replica.nodes().next().unwrap().id;
    cluster.edit(DataGroupEdit::Replica {
        group: DataGroupId(2),
        node,
        edit: ReplicaEdit::Register(ReplicaId(8)),
    });
    let offsets = [2, 3].map(|group| {
        cluster.edit(DataGroupEdit::Recover {
            group: DataGroupId(group),
            node,
            source: None,
        });
        let metadata = Replica::read_snapshot(&cluster.log.replica.write_snapshot()).unwrap();
        assert!(
            !metadata.data_groups().is_deleted(DataGroupId(2)),
            "its replicas may still be needed"
        );
        let mut store = Replica::default();
        store.continue_as(DataGroupId(group + 1), &metadata);
        store.spools().partition(partition).unwrap().next_offset()
    });
    assert!(offsets[0] + (1 << 32) <= offsets[1] && partition.has_offset(offsets[1]));
}

#[test]
fn a_recovery_repeats_no_consumed_backlog_and_keeps_one_that_a_failed_recovery_has_lost() {
    let pending_after = |is_abandoned_first: bool| {
        let mut cluster = Cluster::new();
        let spool = cluster.create(integration_settings("hook", "#"));
        let partition = cluster.log.replica.partitions_of(spool).last().unwrap();
        let node = cluster.log.replica.nodes().next().unwrap().id;
        let relay = |cluster: &mut Cluster, command| {
            cluster.log.replica.data_groups.relay(1, command);
            cluster.exchange();
        };
        let recover = |cluster: &mut Cluster, group, source| {
            let (group, edit) = (DataGroupId(group), ReplicaEdit::Register(ReplicaId(8)));
            cluster.edit(DataGroupEdit::Replica { group, node, edit });
            cluster.edit(DataGroupEdit::Recover {
                group,
                node,
                source,
            });
        };
        relay(&mut cluster, Relayed::Append(partition, record("a", 10)));
        let (mut survivor, first) = (cluster.stores[1].clone(), partition.first_offset());
        assert_eq!(survivor.spools().partition(partition).unwrap().pending(), 1);
        let last = if is_abandoned_first {
            recover(&mut cluster, 2, None);
            cluster.stores[1] = Replica::default();
            cluster.stores[1].continue_as(DataGroupId(3), &cluster.log.replica);
            cluster.exchange();
            3
        } else {
            let done = std::iter::once(first..first + 1).collect();
            relay(
                &mut cluster,
                Relayed::Complete {
                    partition,
                    done,
                    dead: 0,
                    filtered: 0,
                },
            );
            2
        };
        assert_eq!(cluster.log.replica.backlog(spool).messages, 0);
        recover(&mut cluster, last, Some(DataGroupId(2)));
        survivor.continue_as(DataGroupId(last + 1), &cluster.log.replica);
        survivor.spools().partition(partition).unwrap().pending()
    };
    assert_eq!([false, true].map(pending_after), [0, 1]);
}

/// A change of these sums changes a stored format.
#[test]
fn the_stored_form_of_groups_and_stores_stays() {
    let mut cluster = Cluster::at(FeatureLevel::RELEASE_0_4);
    let spool = cluster.create(IntegrationSettings {
        takes_events: true,
        ..integration_settings("hook", "t/#")
    });
    cluster.log.claim(cluster.node, claim("a", 1, None));
    cluster.exchange();
    cluster.edit(DataGroupEdit::SetGroups(vec![vec![NodeId(9)]; 3]));
    cluster.edit(DataGroupEdit::BeginSwitch([spool].into()));
    cluster.log.push(Entry::MARKER);
    let states = [&cluster.log.replica, &cluster.stores[0], &cluster.stores[1]];
    for state in states {
        assert_eq!(
            Replica::read_snapshot(&state.write_snapshot())
                .unwrap()
                .hash(),
            state.hash()
        );
    }
    let commands = cluster
        .log
        .replica
        .data_groups()
        .iter()
        .flat_map(|group| group.relay.iter_from(0).cloned());
    let relay = Entry::Relay {
        first: 3,
        commands: commands.collect(),
    };
    let direct = Entry::Direct {
        incarnation: cluster.node,
        relay_end: 4,
        first: 5,
        commands: Vec::new(),
    };
    let sums = states.map(|state| crc32c::crc32c(&state.write_snapshot()));
    assert_eq!(
        (
            sums,
            [relay, direct].map(|entry| crc32c::crc32c(&entry.encode()))
        ),
        (
            [1_635_203_706, 208_291_964, 2_015_986_703],
            [1_318_564_195, 1_903_333_229]
        )
    );
}
