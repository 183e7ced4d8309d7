use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use proptest::prelude::*;

use super::{
    consumer::{Consumer, Dispatch, share},
    envelope::{self, Channel, Header, Kind, ShardAddress},
};
use crate::{
    cluster::shard_messages::{ControlRequest, ShardEvent},
    ids::{ClientId, ConnId, LogPosition, NodeId, SessionKey, ShardId},
    protocol::{body::BodyRef, codec::QoS, reason::DropReason, topic::HashKey},
    shard::{
        Counters,
        test_rig::{self, ME, broker, filter, incarnation},
    },
    state::{
        catalog::TopicForm,
        groups::{GroupName, Groups, Member, MemberAddress, MemberConnection},
        spools::{AtLimit, ChunkFile, SpoolId, SpoolLimits, SpoolReader, SpoolRecord, Spools},
    },
    time::{ClusterTime, MessageTime, Moment, WallTime},
};

const SPOOL: SpoolId = SpoolId(LogPosition(1));

/// A consumer, the state that it reads, and what each member has not acknowledged.
struct Rig {
    groups: Groups,
    spools: Spools,
    consumer: Option<Consumer>,
    is_ordered: bool,
    time: MessageTime,
    holds_publishers: bool,
    unacked: Vec<VecDeque<(Channel, u64)>>,
    counters: Counters,
}

impl Rig {
    fn new(is_ordered: bool, windows: &[u16]) -> Self {
        let (mut groups, mut spools) = (Groups::default(), Spools::default());
        let name = GroupName {
            asked: filter("$share/g/#"),
            filter: filter("#"),
            form: TopicForm::Canonical,
            canonical: vec![filter("#")],
            aliased: Vec::new(),
        };
        groups.create(
            crate::state::groups::LoginKind::Backend,
            SPOOL,
            broker().space,
            &Arc::new(name),
        );
        spools.create(SPOOL.partition(), broker().space);
        // Chunks of a few records.
        let limits = SpoolLimits {
            spool_bytes: 8 * 1024,
            ..SpoolLimits::default()
        };
        spools.set_limits(NodeId(1), Some(limits), 0);
        let mut rig = Self {
            groups,
            spools,
            consumer: None,
            is_ordered,
            time: MessageTime::default(),
            holds_publishers: false,
            unacked: Vec::new(),
            counters: Counters::default(),
        };
        windows.iter().for_each(|window| rig.join(*window));
        rig
    }

    fn join(&mut self, window: u16) {
        let slot = self.unacked.len() as u32;
        self.unacked.push(VecDeque::new());
        let key = SessionKey {
            principal: broker(),
            client_id: ClientId(slot.to_string().into()),
        };
        let address = MemberAddress {
            node: ME,
            incarnation: incarnation(1),
            conn: ConnId {
                shard: ShardId(0),
                slot,
                generation: 0,
            },
            subscription: 1,
        };
        let member = Member {
            qos: QoS::AtLeastOnce,
            options: Default::default(),
            connection: Some(MemberConnection { address, window }),
        };
        self.groups.set_member(SPOOL, Arc::new(key), member);
        self.run();
    }

    fn publish_at(&mut self, key: u64, qos: QoS) {
        self.append(key, qos, None);
    }

    fn append(&mut self, key: u64, qos: QoS, expiry: Option<u32>) {
        let record = SpoolRecord {
            time: ClusterTime(0),
            wall: WallTime(1),
            key,
            qos,
            is_retained: false,
            topic: ["", "t"],
            body: BodyRef {
                expiry,
                ..BodyRef::from(&b"payload"[..])
            },
        };
        self.spools.append(
            SPOOL.partition(),
            &record.to_block(),
            AtLimit::HoldPublishers,
        );
    }

    fn publish(&mut self, keys: &[u64]) {
        for key in keys {
            self.publish_at(*key, QoS::AtLeastOnce);
        }
        self.run();
    }

    fn run(&mut self) {
        let group = Arc::clone(self.groups.get(SPOOL).unwrap());
        let partition = Arc::clone(self.spools.partition(SPOOL.partition()).unwrap());
        let consumer = self.consumer.get_or_insert_with(|| {
            let address = ShardAddress {
                node: ME,
                incarnation: incarnation(1),
                shard: ShardId(0),
            };
            let (id, hash) = (SPOOL.partition(), HashKey::new(1, 2));
            let (group, partition) = (group.clone(), partition.clone());
            Consumer::new((id, address), group, partition, hash, Default::default())
        });
        consumer.update(group, partition);
        consumer.check_nodes(|_| true);
        consumer.dispatch(&mut Dispatch {
            now: Moment(0),
            time: self.time,
            is_ordered: self.is_ordered,
            holds_publishers: self.holds_publishers,
            share: share(1),
            counters: &mut self.counters,
        });
        for (_, bytes) in consumer.take_envelopes() {
            let (Header { channel, .. }, mut items) = Header::decode(&bytes).unwrap();
            while let Some((offset, _, rest)) = envelope::split_record(items) {
                self.unacked[channel.member.conn.slot as usize].push_back((channel, offset));
                items = rest;
            }
        }
    }

    /// The member answers its oldest record.
    fn answer(&mut self, member: usize, kind: Kind) -> Option<u64> {
        let (channel, offset) = self.unacked[member].pop_front()?;
        let consumer = self.consumer.as_mut().unwrap();
        consumer.handle_receipts(&Header { kind, channel }, &offset.to_le_bytes());
        self.run();
        Some(offset)
    }

    fn commit(&mut self) {
        if let Some(done) = self.consumer.as_mut().unwrap().poll_progress() {
            self.spools.complete(SPOOL.partition(), &done);
        }
        self.run();
    }

    fn offsets(&self) -> Vec<Vec<u64>> {
        let offsets = |own: &VecDeque<(Channel, u64)>| own.iter().map(|(_, at)| *at).collect();
        self.unacked.iter().map(offsets).collect()
    }
}

#[test]
fn a_record_goes_to_the_member_with_the_fewest_unacknowledged_and_in_turn_on_ties() {
    let mut rig = Rig::new(false, &[8, 8, 8]);
    rig.publish(&[0; 6]);
    assert_eq!(rig.offsets(), [[0, 3], [1, 4], [2, 5]]);
    rig.answer(1, Kind::Acknowledged);
    rig.answer(1, Kind::Acknowledged);
    rig.publish(&[0; 3]);
    assert_eq!(rig.offsets(), [vec![0, 3], vec![6, 7], vec![2, 5, 8]]);
}

/// More records than the member's window, all of which only the wall clock calls expired.
fn withholding() -> Rig {
    let mut rig = Rig::new(true, &[2]);
    rig.time.wall = WallTime(i64::MAX);
    (0..40).for_each(|_| rig.append(0, QoS::AtLeastOnce, Some(10)));
    rig.run();
    rig.commit();
    assert!(rig.unacked[0].is_empty());
    assert_eq!(pending(&rig), 40);
    rig
}

fn pending(rig: &Rig) -> u64 {
    rig.spools.partition(SPOOL.partition()).unwrap().pending()
}

#[test]
fn withheld_records_are_sent_once_the_wall_clock_is_corrected() {
    let mut rig = withholding();
    rig.time.wall = WallTime(2);
    rig.run();
    assert_eq!(rig.offsets(), [[0, 1]]);
}

#[test]
fn a_later_record_overtakes_withheld_ones() {
    let mut rig = withholding();
    rig.publish(&[0]);
    rig.commit();
    assert_eq!(rig.offsets(), [[40]]);
    assert_eq!(pending(&rig), 1);
    assert_eq!(rig.counters.dropped_for(DropReason::Expired), 40);
}

#[test]
fn withheld_records_are_dropped_once_the_cluster_clock_agrees_or_they_hold_publishers() {
    for (cluster, holds_publishers) in [(10_000, false), (0, true)] {
        let mut rig = withholding();
        (rig.time.cluster, rig.holds_publishers) = (ClusterTime(cluster), holds_publishers);
        rig.run();
        rig.commit();
        assert!(rig.unacked[0].is_empty());
        assert_eq!(pending(&rig), 0);
    }
}

#[test]
fn credit_returns_when_the_log_has_the_acknowledgement() {
    let mut rig = Rig::new(false, &[2]);
    rig.publish(&[0; 4]);
    rig.answer(0, Kind::Acknowledged);
    assert_eq!(rig.offsets(), [[1]]);
    rig.commit();
    assert_eq!(rig.offsets(), [[1, 2]]);
}

#[test]
fn a_new_consumer_repeats_only_what_is_unacknowledged_and_nothing_at_qos_0() {
    let mut rig = Rig::new(false, &[4, 4]);
    rig.publish(&[0; 4]);
    rig.publish_at(0, QoS::AtMostOnce);
    rig.answer(1, Kind::Acknowledged);
    rig.answer(1, Kind::Acknowledged);
    rig.commit();
    rig.consumer = None;
    rig.unacked.fill(VecDeque::new());
    rig.run();
    assert_eq!(rig.offsets(), [[0], [2]]);
    assert_eq!(rig.counters.dropped_for(DropReason::SessionEnded), 1);
}

#[test]
fn a_stalled_member_holds_back_only_its_own_keys_and_keeps_no_later_chunk() {
    let mut rig = Rig::new(true, &[1, 1]);
    rig.publish(&[1, 1]);
    rig.publish(&[2; 100]);
    for offset in 2..102 {
        assert_eq!(rig.answer(1, Kind::Acknowledged), Some(offset));
        rig.commit();
    }
    assert_eq!(rig.offsets(), [vec![0], vec![]]);
    assert_eq!(rig.spools.chunks().count(), 1);
    rig.answer(0, Kind::Returned);
    assert_eq!(rig.offsets(), [vec![], vec![0]]);
}

#[test]
fn new_members_get_keys_that_the_first_one_took_from_a_backlog() {
    let mut rig = Rig::new(true, &[16]);
    rig.publish(&[1, 2, 3, 4].repeat(50));
    rig.join(16);
    for _ in 0..16 {
        rig.answer(0, Kind::Acknowledged);
        rig.commit();
    }
    assert_eq!(rig.unacked[1].len(), 16);
}

#[derive(Debug)]
struct Unread;

impl ChunkFile for Unread {
    fn read(&self) -> Option<Bytes> {
        None
    }
}

#[test]
fn a_reader_with_a_small_share_reads_a_chunk_in_parts_and_retries_a_failed_read() {
    let mut rig = Rig::new(false, &[1]);
    rig.publish(&[0; 4]);
    let chunk = Arc::clone(rig.spools.chunks().next().unwrap());
    let data = chunk.read().unwrap();
    chunk.set_file(Arc::new(Unread));
    let mut reader = SpoolReader::new(Arc::clone(rig.spools.partition(SPOOL.partition()).unwrap()));
    assert_eq!(reader.read(Moment(0)), None);
    assert_eq!(reader.poll_chunk().as_ref(), Some(&chunk));
    reader.handle_chunk(Moment(0), chunk.info(), None, 40);
    assert_eq!(
        (reader.read(Moment(999)), reader.poll_chunk()),
        (None, None)
    );
    for offset in 0..4 {
        assert_eq!(reader.read(Moment(1_000)), None);
        assert_eq!(reader.poll_chunk().as_ref(), Some(&chunk));
        reader.handle_chunk(Moment(1_000), chunk.info(), Some(data.clone()), 40);
        assert_eq!(reader.read(Moment(1_000)).map(|(at, _)| at), Some(offset));
    }
}

#[derive(Clone, Debug)]
enum Step {
    Publish(Vec<u64>),
    Acknowledge(usize),
    /// The member returns one record, and later all others; another member replaces it.
    Leave(usize),
    Commit,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => prop::collection::vec(0..4u64, 1..6).prop_map(Step::Publish),
        8 => (0..8usize).prop_map(Step::Acknowledge),
        1 => (0..8usize).prop_map(Step::Leave),
        4 => Just(Step::Commit),
    ]
}

proptest! {
    #[test]
    fn every_record_is_acknowledged_once_and_keys_stay_in_order(is_ordered: bool, steps in prop::collection::vec(step(), 0..80)) {
        let mut rig = Rig::new(is_ordered, &[1, 3, 5]);
        let (mut keys, mut acked, mut left) = (Vec::new(), Vec::new(), Vec::new());
        let finish = (0..10_000).flat_map(|member| [Step::Acknowledge(member), Step::Commit]);
        let scripted = steps.len();
        for (at, step) in steps.into_iter().chain(finish).enumerate() {
            if at >= scripted && rig.spools.backlog().messages == 0 {
                break;
            }
            match step {
                Step::Publish(new) => {
                    rig.publish(&new);
                    keys.extend(new);
                }
                Step::Commit => rig.commit(),
                Step::Acknowledge(member) | Step::Leave(member) if left.contains(&(member % rig.unacked.len())) => {
                    rig.answer(member % rig.unacked.len(), Kind::Returned);
                }
                Step::Acknowledge(member) => acked.extend(rig.answer(member % rig.unacked.len(), Kind::Acknowledged)),
                Step::Leave(member) => {
                    let member = member % rig.unacked.len();
                    if rig.answer(member, Kind::Returned).is_some() {
                        left.push(member);
                        rig.join(4);
                    }
                }
            }
            for key in (0..4).filter(|_| is_ordered) {
                let holders = rig.offsets().into_iter().filter(|own| own.iter().any(|at| keys[*at as usize] == key));
                prop_assert!(holders.count() <= 1);
                prop_assert!(acked.iter().filter(|at| keys[**at as usize] == key).is_sorted());
            }
        }
        acked.sort_unstable();
        prop_assert_eq!(acked, (0..keys.len() as u64).collect::<Vec<_>>());
        prop_assert_eq!(rig.spools.backlog(), Default::default());
    }
}

#[test]
fn a_consumer_that_is_assigned_before_its_node_serves_starts_then() {
    let mut state = Rig::new(false, &[1]);
    // The consumer drops it as inherited, which shows that it runs.
    state.publish_at(1, QoS::AtMostOnce);
    let group = Arc::clone(state.groups.get(SPOOL).unwrap());
    let partition = Arc::clone(state.spools.partition(SPOOL.partition()).unwrap());
    let mut rig = test_rig::Rig::alone();
    rig.event(ShardEvent::Fence);
    rig.event(ShardEvent::AdoptTable(test_rig::table(
        2,
        Vec::new(),
        Default::default(),
    )));
    let consume = ShardEvent::Consume {
        partition: SPOOL.partition(),
        state: Some((group, partition)),
        switch: Default::default(),
    };
    let has_run = [consume, ShardEvent::Serve(incarnation(1))].map(|event| {
        rig.event(event);
        rig.shard.finish_round(rig.now);
        rig.requests()
            .iter()
            .any(|request| matches!(request, ControlRequest::Progress { .. }))
    });
    assert_eq!(has_run, [false, true]);
}
