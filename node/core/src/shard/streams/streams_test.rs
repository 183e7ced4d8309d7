//! Stream readers on one shard.

use crate::{
    access::StreamFilter,
    cluster::{
        routing_table::Routes,
        shard_messages::{ControlRequest, ShardEvent},
    },
    ids::{Actor, ConnId, Principal},
    limits::Limits,
    protocol::{
        codec::{QoS, SubackCode},
        reason::CloseReason,
    },
    shard::test_rig::*,
    state::{
        integrations::IntegrationRecord,
        spools::{AtLimit, Chunk, ChunkFile, SpoolId, Spools},
        streams::{Stream, StreamSettings},
    },
    time::{ClusterTime, Moment, WallTime},
};

/// Its records are read through the outbox, and never by the shard itself.
#[derive(Debug)]
struct OnDisk(bytes::Bytes);

impl ChunkFile for OnDisk {
    fn read(&self) -> Option<bytes::Bytes> {
        Some(self.0.clone())
    }
}

/// A shard with the stream `history` in the registry and in the broker. Only the former has records.
struct StreamRig {
    rig: Rig,
    stream: Arc<Stream>,
    spools: Spools,
    clients: usize,
    /// Of new subscriptions.
    qos: QoS,
    /// Of new records.
    time: WallTime,
}

impl StreamRig {
    fn new() -> Self {
        let limits = Limits {
            send_window: 2,
            ..Limits::default()
        };
        let mut table = Arc::unwrap_or_clone(table(1, Vec::new(), Routes::default()));
        let [stream, _] = [(device().space, 1), (broker().space, 2)].map(|(space, number)| {
            let settings = StreamSettings {
                description: "".into(),
                filters: vec![filter("#")],
                max_age_secs: 60,
                max_bytes: 16_000,
            };
            let stream = Arc::new(Stream {
                spool: SpoolId::of_integration(number).to_stream(),
                ..Stream::new(space, "history".into(), WallTime(0), settings)
            });
            table.streams.set(Arc::clone(&stream));
            stream
        });
        let (mut spools, id) = (Spools::default(), stream.spool.partition());
        spools.create(id, stream.space);
        spools.set_limit(id, Some(16_000), AtLimit::DropOldest);
        Self {
            rig: Rig::new(1, limits, Arc::new(table)),
            stream,
            spools,
            clients: 0,
            qos: QoS::AtMostOnce,
            time: WallTime(0),
        }
    }

    /// Each payload is the record's offset. Odd ones are commands of the device, and even ones of another.
    fn append(&mut self, count: u64) {
        let partition = self.stream.spool.partition();
        let first = self.spools.partition(partition).unwrap().next_offset();
        for offset in first..first + count {
            let device = id(["dev2", "dev"][offset as usize % 2]);
            let (topic, payload) = (format!("$devices/{device}/commands"), offset.to_string());
            let record = IntegrationRecord {
                topic: &topic,
                at: self.time,
                qos: QoS::AtLeastOnce,
                body: payload.as_bytes().into(),
                ..IntegrationRecord::default()
            };
            let block = record.to_block_for(partition.spool, ClusterTime(0));
            for chunk in (self.spools.append(partition, &block, AtLimit::DropOldest)).sealed {
                chunk.set_file(Arc::new(OnDisk(chunk.in_memory().unwrap())));
            }
        }
        self.tell(self.stream.spool);
    }

    fn tell(&mut self, spool: SpoolId) {
        let records = self.spools.partition(self.stream.spool.partition());
        let state = records.map(|records| (Arc::clone(&self.stream), Arc::clone(records)));
        self.rig.event(ShardEvent::StreamChanged {
            spool,
            state,
            positions: Default::default(),
        });
    }

    /// The connection, and whether the filter was granted.
    fn subscribe(&mut self, principal: Principal, text: &str) -> (ConnId, bool) {
        self.clients += 1;
        let conn = self.rig.client(principal, &self.clients.to_string());
        (conn, self.add_filter(conn, text))
    }

    fn add_filter(&mut self, conn: ConnId, text: &str) -> bool {
        let packet = subscribe(1, &[(text, self.qos)]);
        self.rig.send(conn, &packet);
        for request in self.rig.requests() {
            match request {
                ControlRequest::WatchStream(spool) => self.tell(spool),
                ControlRequest::Subscribe { id, .. } => {
                    let views = Vec::new();
                    self.rig.event(ShardEvent::Subscribed { id, views });
                }
                other => panic!("{other:?}"),
            }
        }
        let [ReceivedPacket::Suback(1, codes)] = &self.rig.read(conn)[..] else {
            panic!("no SUBACK");
        };
        matches!(codes[0], SubackCode::Granted(_))
    }

    fn round(&mut self) -> Vec<Arc<Chunk>> {
        self.rig.shard.finish_round(self.rig.now);
        std::mem::take(&mut self.rig.shard.outbox().chunk_reads)
    }

    /// Returns how many files were read.
    fn run(&mut self) -> usize {
        let mut files = 0;
        while self.rig.shard.streams.next_deadline() == Some(Moment(0)) {
            for chunk in self.round() {
                let data = chunk.read().ok();
                (self.rig.shard).handle_chunk_read(self.rig.now, chunk.info(), data);
                files += 1;
            }
        }
        files
    }

    fn offsets(&mut self, conn: ConnId) -> Vec<u64> {
        self.run();
        let offset = |packet| match packet {
            ReceivedPacket::Publish { payload, .. } => {
                String::from_utf8(payload).ok()?.parse().ok()
            }
            _ => None,
        };
        self.rig.read(conn).into_iter().filter_map(offset).collect()
    }
}

#[test]
fn history_turns_into_live_traffic_and_a_device_gets_only_its_own() {
    let mut rig = StreamRig::new();
    rig.append(40);
    let (all, _) = rig.subscribe(device(), "$stream/history@earliest");
    let (resumed, _) = rig.subscribe(device(), "$stream/history@offset:37/$me/device/commands");
    let (live, _) = rig.subscribe(device(), "$stream/history");
    assert_eq!(rig.offsets(all), Vec::from_iter((1..40).step_by(2)));
    rig.append(4);
    assert_eq!(rig.offsets(all), [41, 43]);
    assert_eq!(rig.offsets(resumed), [37, 39, 41, 43]);
    assert_eq!(rig.offsets(live), [41, 43]);
    rig.rig.send(live, &unsubscribe(2, &["$stream/history"]));
    rig.append(2);
    assert_eq!(rig.offsets(live), [0; 0]);
}

#[test]
fn a_filter_that_cannot_deliver_is_refused_and_leaves_no_reader() {
    let mut rig = StreamRig::new();
    rig.append(3);
    for text in [
        "$stream/other",
        "$stream/#",
        "$stream/history@yesterday",
        "$stream/history@offset:4",
        "$stream/history/$devices/+/events",
        "$share/g/$stream/history",
    ] {
        assert!(!rig.subscribe(device(), text).1, "{text}");
        rig.rig.requests();
    }
    assert_eq!(rig.rig.shard.counters().stream_readers, 0);
}

#[test]
fn a_reader_that_retention_overtakes_is_disconnected_but_one_that_has_not_begun_is_not() {
    let mut rig = StreamRig::new();
    rig.append(40);
    let (exact, _) = rig.subscribe(device(), "$stream/history@offset:1");
    let (any, _) = rig.subscribe(device(), "$stream/history@earliest");
    rig.append(400);
    let offsets = rig.offsets(any);
    assert!(offsets[0] > 40 && offsets.last() == Some(&439));
    assert_eq!(rig.rig.is_closed(exact), Some(CloseReason::StreamGap));
    assert_eq!(rig.rig.is_closed(any), None);

    rig.spools.remove(rig.stream.spool.partition());
    rig.tell(rig.stream.spool);
    rig.run();
    assert_eq!(rig.rig.is_closed(any), Some(CloseReason::StreamGap));
}

#[test]
fn readers_share_one_file_read_at_a_time_and_a_full_node_still_admits_another_tenant() {
    let mut rig = StreamRig::new();
    rig.append(100);
    let mut subscribe = |principal| rig.subscribe(principal, "$stream/history@earliest");
    let readers = Vec::from_iter((0..1_000).map(|_| subscribe(device()).0));
    assert!(!subscribe(device()).1);
    assert!(subscribe(broker()).1);
    let [chunk] = &rig.round()[..] else {
        panic!("expected one read");
    };
    assert!(rig.round().is_empty());
    let (now, data) = (rig.rig.now, chunk.read().ok());
    rig.rig.shard.handle_chunk_read(now, chunk.info(), data);
    assert!(rig.run() <= 2 * rig.spools.chunks().count());
    for conn in readers {
        assert_eq!(rig.offsets(conn).len(), 50);
    }
}

#[test]
fn the_readers_of_a_connection_take_turns_in_its_send_window() {
    let mut rig = StreamRig::new();
    rig.qos = QoS::AtLeastOnce;
    rig.append(12);
    let (conn, _) = rig.subscribe(device(), "$stream/history@earliest");
    assert!(rig.add_filter(conn, "$stream/history@offset:8"));
    let mut offsets = rig.offsets(conn);
    for id in 1..=4 {
        rig.rig.send(conn, &puback(id));
        offsets.extend(rig.offsets(conn));
    }
    assert_eq!(offsets, [1, 3, 9, 5, 11, 7]);
}

#[test]
fn the_disconnect_waits_for_acknowledgements_but_not_for_long() {
    let mut rig = StreamRig::new();
    rig.qos = QoS::AtLeastOnce;
    rig.append(2);
    let [prompt, stalled] = [(); 2].map(|()| rig.subscribe(device(), "$stream/history@earliest").0);
    assert_eq!([rig.offsets(prompt), rig.offsets(stalled)], [[1], [1]]);
    rig.spools.remove(rig.stream.spool.partition());
    rig.tell(rig.stream.spool);
    rig.run();
    assert_eq!(rig.rig.is_closed(prompt), None);
    rig.rig.send(prompt, &puback(1));
    rig.run();
    assert_eq!(rig.rig.is_closed(prompt), Some(CloseReason::StreamGap));
    assert_eq!(rig.rig.is_closed(stalled), None);
    rig.rig.pass(std::time::Duration::from_secs(5));
    assert_eq!(rig.rig.is_closed(stalled), Some(CloseReason::StreamGap));
}

#[test]
fn a_start_time_skips_every_older_message_and_opens_no_file_that_has_only_such() {
    let mut rig = StreamRig::new();
    let append_at = |rig: &mut StreamRig, hour: i64, count| {
        rig.time = WallTime((1_767_225_600 + hour * 3_600) * 1_000_000_000);
        rig.append(count);
    };
    for (hour, count) in [(24, 2), (-1, 100), (1, 2)] {
        append_at(&mut rig, hour, count);
    }
    let (conn, _) = rig.subscribe(device(), "$stream/history@1767225600");
    append_at(&mut rig, -1, 2);
    append_at(&mut rig, 0, 2);
    assert!(rig.spools.chunks().count() > 5 && rig.run() <= 3);
    assert_eq!(rig.offsets(conn), [1, 103, 107]);
}

#[test]
fn a_whole_stream_of_a_broker_includes_the_dollar_topics_that_the_login_may_read() {
    let of_stream = ["a/#", "$aws/#", "$SYS/broker/connection/#"].map(filter);
    let canonical = |asked, principal| {
        let asked = StreamFilter::parse(asked).unwrap();
        asked
            .canonical_in(&of_stream, &principal, &catalog())
            .unwrap()
    };
    let user = Principal {
        actor: Actor::User(id("user")),
        ..broker()
    };
    assert_eq!(
        canonical("$stream/history", user),
        ["#", "$aws/#", "$SYS/broker/connection/#"].map(filter)
    );
    assert_eq!(
        canonical("$stream/history", broker()),
        ["#", "$SYS/broker/connection/#"].map(filter)
    );
    assert_eq!(canonical("$stream/history/+/b", user), [filter("+/b")]);
}
