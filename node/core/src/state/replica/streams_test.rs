//! Streams in apply: retention, shared limits, searches, replays and restores.

use std::{ops::Range, sync::Arc};

use super::testing::*;
use crate::{
    ids::{ClientId, Incarnation, NodeId},
    protocol::{
        body::BodyRef,
        origin::{MessageKind, SiteOrigin},
        stream_position::StreamPosition::{self, Earliest, Latest, Offset, Time},
        topic::TopicFilter,
    },
    state::{
        catalog::{Conflict, Edit},
        integrations::{IntegrationEdit, IntegrationRecord},
        replica::{Command, Effect, FeatureLevel, Outcome, Refusal, Replica},
        spools::{Partition, Segment, SpoolId, SpoolLimits},
        streams::{
            PositionKey, PositionUpdate, RangeError, ReaderProgress, ReplayBatch, ReplayState,
            ScanOptions, StartTime, StreamEdit, StreamRange, StreamSettings,
        },
    },
    time::{MessageTime, WallTime},
};

/// Two records with such a payload make a chunk of a stream of [`MAX_BYTES`].
const PAYLOAD: usize = 400;
const MAX_BYTES: u64 = 16_000;
const STALE: Outcome = Outcome::Refused(Refusal::Conflict(Conflict::Stale));

struct Scenario {
    log: Log,
    node: Incarnation,
    stream: SpoolId,
}

fn create() -> Command {
    stream_edit(StreamEdit::Create {
        space: space(),
        name: "history".into(),
        settings: StreamSettings {
            description: "".into(),
            filters: vec![TopicFilter::new("t/#").unwrap()],
            max_age_secs: 160,
            max_bytes: MAX_BYTES,
        },
    })
}

fn stream_edit(edit: StreamEdit) -> Command {
    catalog_edit(Edit::Stream(Box::new(edit)))
}

impl Scenario {
    fn new() -> Self {
        let (mut log, node) = Log::start_at_newest_level();
        log.one(node, create());
        let stream = log.replica.streams().iter().next().unwrap().spool;
        Self { log, node, stream }
    }

    fn run(&mut self, command: Command) -> Vec<Effect> {
        let (effects, outcome) = self.log.one(self.node, command);
        assert_eq!(outcome, Outcome::Done(self.log.position()));
        effects
    }

    fn append(&mut self, spool: SpoolId, times: impl IntoIterator<Item = i64>) {
        for at in times {
            let record = IntegrationRecord {
                at: WallTime(at),
                topic: ["t/even", "t/odd"][at as usize % 2],
                body: BodyRef::from(&[0; PAYLOAD][..]),
                ..IntegrationRecord::default()
            };
            let block = record.to_block_for(spool, self.log.replica.time().unwrap());
            let partition = spool.partition();
            self.run(Command::Append { partition, block });
        }
    }

    fn pass(&mut self, seconds: u32) {
        let from = self.log.replica.time().unwrap();
        let millis = seconds * 1_000;
        self.run(Command::AdvanceClock { from, millis });
    }

    fn records(&self, spool: SpoolId) -> &Partition {
        let spools = self.log.replica.spools();
        spools.partition(spool.partition()).unwrap()
    }

    fn kept(&self) -> Range<u64> {
        let records = self.records(self.stream);
        records.next_pending(0)..records.next_offset()
    }

    fn times(&self, spool: SpoolId, from: StreamPosition, until: StreamPosition) -> Vec<i64> {
        let (records, mut times) = (self.records(spool), Vec::new());
        let range = StreamRange::new(records, from, until).unwrap();
        let scanned = range.scan(records, usize::MAX, |_, record| {
            times.push(record.at.0);
            true
        });
        assert_eq!(scanned, Ok(range.offsets.end));
        times
    }

    fn integration(&mut self, filter: &str, backlog_bytes: Option<u64>) -> SpoolId {
        let mut settings = integration_settings("sink", filter);
        settings.backlog_bytes = backlog_bytes;
        self.run(create_integration(settings));
        let integrations = self.log.replica.integrations();
        integrations.get(&id("sink")).unwrap().spool
    }

    fn start_replay(&mut self) -> Outcome {
        let edit = StreamEdit::StartReplay {
            integration: id("sink"),
            stream: self.stream,
            filter: None,
            range: StreamRange::new(self.records(self.stream), Earliest, Latest).unwrap(),
        };
        self.log.one(self.node, stream_edit(edit)).1
    }

    fn feed(&mut self, backlog: SpoolId) -> Option<ReplayBatch> {
        let batch = self.log.replica.next_replay_batch(backlog).unwrap()?;
        self.run(stream_edit(StreamEdit::ContinueReplay(batch.clone())));
        Some(batch)
    }

    fn deliver(&mut self, backlog: SpoolId) -> Vec<i64> {
        let records = self.records(backlog);
        let pending = records.read_pending(0, usize::MAX, usize::MAX).unwrap();
        let time = |bytes: &[u8]| IntegrationRecord::decode(bytes).unwrap().at.0;
        let times = pending.iter().map(|(_, bytes)| time(bytes)).collect();
        let done = report(backlog, self.node, 0..self.records(backlog).next_offset());
        self.run(Command::Forwarded(Box::new(done)));
        times
    }

    fn restart(&mut self) {
        let read = Replica::read_snapshot(&self.log.replica.write_snapshot()).unwrap();
        assert_eq!(read.hash(), self.log.replica.hash());
        self.log.replica = read;
    }
}

#[test]
fn a_stream_needs_its_feature_level_and_is_no_integration() {
    let (mut log, node) = Log::start();
    log.raise_to(node, FeatureLevel::RELEASE_0_4);
    assert_eq!(log.one(node, create()).1, STALE);

    let mut scenario = Scenario::new();
    scenario.append(scenario.stream, 0..3);
    scenario.restart();
    let state = &scenario.log.replica;
    assert!(state.integrations().of_space(&space()).is_empty());
    assert_eq!(state.total_backlog().messages, 0);
    let space = space();
    let takers = state.integrations().routes().find(&space, "t/1", None);
    assert_eq!(
        Vec::from_iter(takers.map(|one| one.spool)),
        [scenario.stream]
    );
}

#[test]
fn a_message_stays_for_its_maximum_age_and_goes_soon_after() {
    let mut scenario = Scenario::new();
    scenario.append(scenario.stream, [0]);
    scenario.pass(10);
    scenario.append(scenario.stream, [1]);
    scenario.restart();
    scenario.pass(100);
    scenario.pass(49);
    assert_eq!(scenario.kept(), 0..2);
    scenario.pass(1);
    assert_eq!(scenario.kept(), 1..2);
    scenario.pass(10);
    assert_eq!(scenario.kept(), 2..2);
}

#[test]
fn at_its_own_limit_a_stream_counts_no_drop_and_at_a_shared_one_it_pays_first() {
    let mut scenario = Scenario::new();
    scenario.append(scenario.stream, 0..100);
    let full = scenario.kept();
    assert!(full.start > 0 && scenario.records(scenario.stream).bytes() <= MAX_BYTES);
    let evicted = |one: &Scenario| one.log.replica.streams().get(one.stream).unwrap().evicted;
    assert_eq!(evicted(&scenario), 0);

    let limits = SpoolLimits {
        spool_bytes: 2 * MAX_BYTES,
        space_bytes: 2 * MAX_BYTES,
        cluster_bytes: u64::MAX,
    };
    let node = NodeId(1);
    scenario.run(Command::LimitSpools { node, limits });
    let backlog = scenario.integration("t/#", None);
    scenario.append(backlog, 0..60);
    scenario.append(scenario.stream, 100..110);
    assert_eq!(scenario.records(backlog).pending(), 60);
    assert!(scenario.kept().start > full.start + 10);
    assert_eq!(evicted(&scenario), scenario.kept().start - full.start);
}

#[test]
fn a_search_misses_no_message_although_times_are_out_of_order() {
    let mut scenario = Scenario::new();
    let stream = scenario.stream;
    scenario.append(stream, [10, 11, 12, 30, 14, 15, 40, 41, 16]);
    scenario.restart();
    let at = |nanos| Time(WallTime(nanos));
    assert_eq!(scenario.times(stream, at(13), at(35)), [30, 14, 15, 16]);
    assert_eq!(scenario.times(stream, at(41), Latest), [41, 16]);
    assert_eq!(scenario.times(stream, at(42), Latest), [0; 0]);
    assert_eq!(scenario.times(stream, Offset(1), Offset(3)), [11, 12]);
    let beyond = StreamRange::new(scenario.records(stream), Offset(10), Latest);
    assert_eq!(beyond, Err(RangeError::BeyondEnd { next: 9 }));
}

#[test]
fn a_replay_copies_each_match_once_and_only_as_fast_as_the_backlog_drains() {
    let mut scenario = Scenario::new();
    scenario.append(scenario.stream, 0..30);
    let backlog = scenario.integration("t/odd", Some(4_000));
    assert!(matches!(scenario.start_replay(), Outcome::Done(_)));
    assert_eq!(scenario.start_replay(), STALE);
    let first = scenario.feed(backlog).unwrap();
    let repeated = stream_edit(StreamEdit::ContinueReplay(first));
    assert_eq!(scenario.log.one(scenario.node, repeated).1, STALE);
    scenario.append(scenario.stream, [31]);
    let mut delivered = Vec::new();
    while scenario.log.replica.streams().is_replaying(backlog) {
        while scenario.feed(backlog).is_some() {}
        assert!(scenario.records(backlog).pending() <= 3);
        delivered.extend(scenario.deliver(backlog));
        scenario.restart();
    }
    assert_eq!(delivered, Vec::from_iter((1..30).step_by(2)));
    let replay = scenario.log.replica.streams().replay(backlog).unwrap();
    let counts = [replay.total, replay.scanned, replay.copied, replay.missed];
    assert_eq!((replay.state, counts), (ReplayState::Done, [30, 30, 15, 0]));
}

#[test]
fn a_replay_counts_what_its_stream_has_lost() {
    let mut scenario = Scenario::new();
    scenario.append(scenario.stream, 0..30);
    let backlog = scenario.integration("t/#", Some(4_000));
    scenario.start_replay();
    scenario.append(scenario.stream, 30..50);
    let lost = scenario.kept().start;
    scenario.feed(backlog);
    let replay = |one: &Scenario| one.log.replica.streams().replay(backlog).cloned();
    assert!(lost > 0 && replay(&scenario).unwrap().missed == lost);

    let (space, name) = (space(), Arc::from("history"));
    scenario.run(stream_edit(StreamEdit::Delete { space, name }));
    let ended = replay(&scenario).unwrap();
    assert_eq!(ended.state, ReplayState::StreamDeleted);
    assert_eq!(ended.copied + ended.missed, 30);
    scenario.run(integration_edit(IntegrationEdit::Delete { id: id("sink") }));
    assert_eq!(replay(&scenario), None);
    scenario.restart();
}

#[test]
fn after_a_restore_no_offset_is_used_twice_and_the_jump_is_no_gap() {
    let mut scenario = Scenario::new();
    let stream = scenario.stream;
    scenario.append(stream, 0..3);
    let micros = 1_700_000_000_000_000;
    let now = WallTime(micros * 1_000);
    scenario.log.replica.skip_stream_offsets(now);
    scenario.restart();
    scenario.append(stream, [3]);
    assert_eq!(scenario.kept(), 0..micros as u64 + 1);
    // The former cluster had gone on to offset 50.
    assert_eq!(scenario.times(stream, Offset(50), Latest), [3]);
    let own = scenario.log.replica.streams().get(stream).unwrap();
    assert_eq!(own.missing(scenario.records(stream), scenario.kept()), 0);
}

#[test]
fn a_restore_soon_after_another_continues_at_its_own_time() {
    let mut scenario = Scenario::new();
    let first: u64 = 1_700_000_000_000_000;
    for micros in [first, first + 1_000_000] {
        let replica = &mut scenario.log.replica;
        replica.skip_stream_offsets(WallTime(micros as i64 * 1_000));
        assert_eq!(replica.streams().former.first_offset, micros);
        scenario.append(scenario.stream, [0]);
        assert_eq!(scenario.kept().end, micros + 1);
    }
    // A clock that is behind still skips what the former cluster may have used.
    scenario.log.replica.skip_stream_offsets(WallTime(0));
    scenario.append(scenario.stream, [0]);
    assert!(scenario.kept().end > first + (1 << 32));
}

#[test]
fn deleting_a_space_with_a_stream_counts_also_after_an_earlier_deletion() {
    let mut scenario = Scenario::new();
    let (space, name) = (space(), Arc::from("history"));
    scenario.run(stream_edit(StreamEdit::Delete { space, name }));
    scenario.run(create());
    let before = scenario.log.replica.streams().deletions();
    for name in ["device", "registry"] {
        scenario.run(catalog_edit(Edit::Delete { id: id(name) }));
    }
    assert_ne!(scenario.log.replica.streams().deletions(), before);
}

#[test]
fn a_stream_that_is_added_again_continues_the_offsets() {
    let mut scenario = Scenario::new();
    scenario.append(scenario.stream, 0..3);
    let (space, name) = (space(), Arc::from("history"));
    scenario.run(stream_edit(StreamEdit::Delete { space, name }));
    scenario.restart();
    scenario.run(create());
    scenario.stream = scenario.log.replica.streams().iter().next().unwrap().spool;
    scenario.append(scenario.stream, [3]);
    scenario.restart();
    assert_eq!(scenario.kept(), 3..4);
}

#[test]
fn a_backward_scan_gives_the_same_messages_in_reverse_on_any_pages() {
    let mut scenario = Scenario::new();
    scenario.append(scenario.stream, [10, 11, 12, 90, 14, 15]);
    scenario.log.replica.skip_stream_offsets(WallTime(1 << 60));
    scenario.append(scenario.stream, [40, 41, 16]);
    let records = scenario.records(scenario.stream);
    for (is_descending, expected) in [(false, [14, 15, 40, 16]), (true, [16, 40, 15, 14])] {
        let mut range = StreamRange::new(records, Earliest, Time(WallTime(41))).unwrap();
        let (since, mut times) = (Some(WallTime(13)), Vec::new());
        while !range.offsets.is_empty() {
            let next = range.scan_with(
                records,
                ScanOptions {
                    since,
                    is_descending,
                },
                1,
                |_, record| {
                    times.push(record.at.0);
                    true
                },
            );
            match is_descending {
                true => range.offsets.end = next.unwrap(),
                false => range.offsets.start = next.unwrap(),
            }
        }
        assert_eq!(times, expected);
    }
    assert_eq!(records.first_of_last(4), 5);
}

#[test]
fn a_stream_remembers_the_latest_time_that_it_has_dropped() {
    let mut scenario = Scenario::new();
    scenario.append(scenario.stream, 0..100);
    scenario.restart();
    let (records, oldest) = (
        scenario.records(scenario.stream),
        scenario.kept().start.cast_signed(),
    );
    assert!(records.has_dropped_since(WallTime(oldest - 1)));
    assert!(!records.has_dropped_since(WallTime(oldest)));
}

#[test]
fn a_stream_remembers_the_latest_time_of_a_damaged_chunk_before_a_backlog() {
    let mut scenario = Scenario::new();
    scenario.append(
        scenario.stream,
        [10, 11, 12, 13, 50, 14, 15, 16, 17, 18, 60],
    );
    let Some(Segment::Chunk(chunk)) = scenario.records(scenario.stream).segment(4) else {
        panic!("the record is not sealed");
    };
    let info = *chunk.info();
    scenario.run(Command::SkipChunk(info));
    scenario.restart();
    let records = scenario.records(scenario.stream);
    assert!(records.has_dropped_since(WallTime(50)) && !records.has_dropped_since(WallTime(51)));
}

#[test]
fn a_restore_is_reported_although_a_backlog_lies_between_it_and_the_range() {
    let mut scenario = Scenario::new();
    let (stream, restore) = (scenario.stream, 1 << 60);
    scenario.log.replica.skip_stream_offsets(WallTime(restore));
    scenario.append(stream, [5, 6, restore + 2_000]);
    let is_reported = |time| {
        let start = Time(WallTime(time));
        let range = StreamRange::new(scenario.records(stream), start, Latest).unwrap();
        let own = scenario.log.replica.streams().get(stream).unwrap();
        own.was_restored_in(start, &range.offsets)
    };
    assert!(is_reported(100) && !is_reported(restore + 1_000));
}

#[test]
fn a_position_keeps_its_start_time_until_it_is_set_again() {
    let mut scenario = Scenario::new();
    scenario.append(scenario.stream, [50, 10, 60]);
    let (stream, login, time) = (scenario.stream, space().id(), WallTime(40));
    let mut start_after = |edit| {
        scenario.run(stream_edit(edit));
        scenario.restart();
        let positions = scenario.log.replica.streams().positions(stream);
        let key = PositionKey::unfiltered(login, "billing");
        positions.get(&key).unwrap().start
    };
    let by_time = StreamEdit::SetPositionSince {
        stream,
        login,
        name: "billing".into(),
        offset: 0,
        since: time,
    };
    assert_eq!(start_after(by_time), Some(StartTime { time, end: 3 }));
    let by_offset = StreamEdit::SetPosition {
        stream,
        login,
        name: "billing".into(),
        offset: Some(0),
    };
    assert_eq!(start_after(by_offset), None);
}

#[test]
fn a_replayed_message_of_a_site_keeps_its_event_id_its_arrival_and_its_kind() {
    let mut scenario = Scenario::new();
    let backlog = scenario.integration("t/#", None);
    let origins = [1, 2].map(|source| SiteOrigin {
        sent: None,
        at: WallTime(5),
        serial: 0,
        source,
        kind: MessageKind::Expired,
        client_id: ClientId("press".into()),
    });
    let now = MessageTime {
        wall: WallTime(900),
        ..scenario.log.replica.time().unwrap().into()
    };
    let live = origins.each_ref().map(|origin| {
        let record = IntegrationRecord {
            topic: "t/1",
            ..IntegrationRecord::default()
        };
        record.arrived(now, origin.kind, Some(origin))
    });
    for record in live {
        let block = record.to_block_for(scenario.stream, now.cluster);
        let partition = scenario.stream.partition();
        scenario.run(Command::Append { partition, block });
    }
    scenario.start_replay();
    scenario.feed(backlog);
    let copies = scenario
        .records(backlog)
        .read_pending(0, 9, usize::MAX)
        .unwrap();
    let sink = scenario
        .log
        .replica
        .integrations()
        .get(&id("sink"))
        .unwrap();
    assert_eq!(copies.len(), 2);
    assert_ne!(live[0].id(sink, 7), live[1].id(sink, 7));
    for ((offset, bytes), original) in copies.iter().zip(live) {
        let copy = IntegrationRecord::decode(bytes).unwrap();
        assert_eq!(copy.id(sink, *offset), original.id(sink, 7));
        assert_eq!((copy.at, copy.received_at()), (WallTime(5), now.wall));
        assert_eq!(copy.kind(), MessageKind::Expired);
    }
}

#[test]
fn a_lower_age_drops_the_older_blocks_at_once() {
    let mut scenario = Scenario::new();
    let stream = Arc::clone(scenario.log.replica.streams().get(scenario.stream).unwrap());
    let update = |scenario: &mut Scenario, max_age_secs| {
        let expected = scenario
            .log
            .replica
            .streams()
            .get(stream.spool)
            .unwrap()
            .version;
        let settings = StreamSettings {
            max_age_secs,
            max_bytes: 1 << 20,
            ..stream.settings.clone()
        };
        scenario.run(stream_edit(StreamEdit::Update {
            space: space(),
            name: "history".into(),
            expected,
            settings,
        }));
    };
    update(&mut scenario, 86_400);
    for (at, seconds) in [(0, 25), (1, 14), (2, 1)] {
        scenario.append(scenario.stream, [at]);
        scenario.pass(seconds);
    }
    update(&mut scenario, 20);
    assert_eq!(scenario.kept(), 1..3);
    scenario.pass(5);
    assert_eq!(scenario.kept(), 2..3);
}

#[test]
fn a_replay_waits_before_its_dead_letters_could_evict_others() {
    let mut scenario = Scenario::new();
    scenario.append(scenario.stream, 0..30);
    let backlog = scenario.integration("t/#", Some(8_000));
    let dead = backlog.dead_letters();
    for at in 0..1_000 {
        if scenario.log.replica.spools().room(dead.partition()) > 3 * PAYLOAD as u64 {
            scenario.append(dead, [at]);
        }
    }
    scenario.start_replay();
    assert!(scenario.feed(backlog).is_none() && scenario.log.replica.is_replay_blocked(backlog));
    let (id, offsets) = (
        id("sink"),
        Vec::from_iter(Some(0..scenario.records(dead).next_offset())),
    );
    scenario.run(integration_edit(IntegrationEdit::PurgeDeadLetters {
        id,
        offsets,
    }));
    assert!(!scenario.log.replica.is_replay_blocked(backlog) && scenario.feed(backlog).is_some());
}

#[test]
fn a_position_only_advances_and_ignores_reports_from_before_it_was_set() {
    let mut scenario = Scenario::new();
    scenario.append(scenario.stream, 0..10);
    let (stream, login) = (scenario.stream, space().id());
    let key = PositionKey {
        filter: "#".into(),
        ..PositionKey::unfiltered(login, "billing")
    };
    let report = |scenario: &mut Scenario, progress: Option<_>| {
        let progress = progress.map(|(version, offset)| ReaderProgress {
            version,
            offset,
            missed: 0,
        });
        let updates = vec![PositionUpdate {
            is_per_client: false,
            stream,
            key: key.clone(),
            rules: 0,
            progress,
        }];
        scenario.run(Command::UpdatePositions {
            at: WallTime(0),
            time: Default::default(),
            updates,
        });
        scenario.restart();
        let positions = scenario.log.replica.streams().positions(stream);
        positions.get(&key).map(|one| (one.version, one.offset))
    };
    let set = |offset| {
        stream_edit(StreamEdit::SetPosition {
            stream,
            login,
            name: "billing".into(),
            offset,
        })
    };
    scenario.run(set(Some(2)));
    let (first, offset) = report(&mut scenario, None).unwrap();
    assert_eq!(
        (
            offset,
            scenario.log.replica.streams().positions(stream).len()
        ),
        (2, 1)
    );
    assert_eq!(report(&mut scenario, Some((first, 7))), Some((first, 7)));
    assert_eq!(report(&mut scenario, Some((first, 5))), Some((first, 7)));
    scenario.run(set(Some(1)));
    assert_eq!(report(&mut scenario, Some((first, 9))).unwrap().1, 1);
    scenario.run(set(None));
    assert_eq!(report(&mut scenario, Some((first, 9))), None);
}
