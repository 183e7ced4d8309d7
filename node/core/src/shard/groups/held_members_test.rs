//! Workers whose results a full spool holds.

use std::time::Duration;

use crate::{
    cluster::routing_table::Routes,
    ids::{ClientId, SessionKey},
    protocol::codec::QoS,
    shard::{integrations_test::add_integration, test_rig::*},
    state::{
        catalog::{FULL_QUEUE_LABEL, HOLD_PUBLISHERS, Resource, TopicForm},
        groups::{GroupName, LoginKind, Member, MemberAddress, MemberConnection},
        spools::{AtLimit, SpoolId, SpoolRecord, Spools},
    },
    time::ClusterTime,
};

const JOBS: SpoolId = SpoolId(LogPosition(1));
const RESULTS: SpoolId = SpoolId(LogPosition(2));
const MOMENT: Duration = Duration::from_millis(512);

/// The only member of the group of `jobs`, which has sent it two.
struct Worker {
    rig: Rig,
    conn: ConnId,
    table: RoutingTable,
    spools: Spools,
    /// The PUBACKs for its jobs.
    acks: Vec<Vec<u8>>,
}

impl Worker {
    fn new() -> Self {
        let mut rig = Rig::alone();
        let conn = rig.client(broker(), "jobs");
        rig.send(conn, &subscribe(1, &[("$share/g/jobs", QoS::AtLeastOnce)]));
        let (request, _) = rig.subscribe_request();
        let mut table = Arc::unwrap_or_clone(table(2, Vec::new(), Routes::default()));
        let mut holding = Resource::broker(id("broker"), "folder".parse().unwrap(), "b");
        let labels = &mut holding.settings.labels;
        labels.insert(FULL_QUEUE_LABEL.into(), HOLD_PUBLISHERS.into());
        table.catalog.create(holding).unwrap();
        add_group(&mut table, JOBS, "jobs", Some(conn));
        rig.event(ShardEvent::AdoptTable(Arc::new(table.clone())));
        rig.event(ShardEvent::Subscribed {
            id: request,
            views: Vec::new(),
        });

        let (mut spools, partition) = (Spools::default(), JOBS.partition());
        spools.create(partition, broker().space);
        let job = SpoolRecord {
            time: ClusterTime(0),
            wall: Default::default(),
            key: 0,
            qos: QoS::AtLeastOnce,
            is_retained: false,
            topic: ["", "jobs"],
            body: b"job"[..].into(),
        };
        for _ in 0..2 {
            spools.append(partition, &job.to_block(), AtLimit::HoldPublishers);
        }
        let mut worker = Self {
            rig,
            conn,
            table,
            spools,
            acks: Vec::new(),
        };
        worker.tell_consumer();
        worker.acks = Vec::from_iter(worker.rig.read(conn).iter().filter_map(ack));
        assert_eq!(worker.acks.len(), 2);
        worker
    }

    fn tell_consumer(&mut self) {
        let (partition, group) = (JOBS.partition(), self.table.groups.get(JOBS).cloned());
        self.rig.event(ShardEvent::Consume {
            partition,
            state: group.zip(self.spools.partition(partition).cloned()),
            switch: Default::default(),
        });
        self.rig.shard.finish_round(self.rig.now);
    }

    /// A full integration holds its results.
    fn held() -> Self {
        let mut worker = Self::new();
        add_integration(&mut worker.table, broker().space, true);
        worker.adopt();
        worker.publish_first_result();
        worker
    }

    fn adopt(&mut self) {
        self.rig
            .event(ShardEvent::AdoptTable(Arc::new(self.table.clone())));
        self.rig.feed(self.conn, &[]);
    }

    fn publish_first_result(&mut self) {
        let result = publish("results", b"first", 1, false);
        assert_eq!(self.rig.feed(self.conn, &result), 0);
        self.rig.pass(MOMENT);
        self.rig.send(self.conn, &result);
    }

    fn acknowledge(&mut self, job: usize) {
        self.rig.send(self.conn, &self.acks[job]);
    }

    /// How many results were appended, and how many jobs completed, since the last call.
    fn progress(&mut self) -> (u32, u64) {
        self.rig.shard.finish_round(self.rig.now);
        let (mut results, mut jobs) = (0, 0);
        for request in self.rig.requests() {
            match request {
                ControlRequest::Append { block, .. } => results += block.records,
                ControlRequest::Progress { done, .. } => {
                    jobs += done
                        .iter()
                        .map(|range| range.end - range.start)
                        .sum::<u64>();
                    self.spools.complete(JOBS.partition(), &done);
                    self.tell_consumer();
                }
                _ => {}
            }
        }
        (results, jobs)
    }
}

/// The client ID of its member is its topic.
fn add_group(table: &mut RoutingTable, spool: SpoolId, topic: &str, conn: Option<ConnId>) {
    let name = Arc::new(GroupName {
        asked: filter(&format!("$share/g/{topic}")),
        filter: filter(topic),
        form: TopicForm::Canonical,
        canonical: vec![filter(topic)],
        aliased: Vec::new(),
    });
    (table.groups).create(LoginKind::Backend, spool, broker().space, &name);
    let key = SessionKey {
        principal: broker(),
        client_id: ClientId(topic.into()),
    };
    let connection = conn.map(|conn| MemberConnection {
        address: MemberAddress {
            node: ME,
            incarnation: incarnation(1),
            conn,
            subscription: 1,
        },
        window: 10,
    });
    let member = Member {
        qos: QoS::AtLeastOnce,
        options: Default::default(),
        connection,
    };
    table.groups.set_member(spool, Arc::new(key), member);
}

#[test]
fn a_job_is_completed_once_the_results_before_its_puback_are_published() {
    let mut worker = Worker::held();
    worker.acknowledge(0);
    (worker.rig).send(worker.conn, &publish("other", b"second", 2, false));
    worker.acknowledge(1);
    assert_eq!(worker.progress(), (0, 0));

    add_group(&mut worker.table, RESULTS, "other", None);
    worker.table.held_partitions = [RESULTS.partition()].into_iter().collect();
    worker.adopt();
    assert_eq!(worker.progress(), (1, 1));

    worker.table.held_partitions = Default::default();
    worker.adopt();
    // The group and the integration each get the second result.
    assert_eq!(worker.progress(), (2, 1));
}

#[test]
fn a_job_goes_back_to_its_group_if_its_result_ends_with_the_connection() {
    let mut worker = Worker::held();
    worker.acknowledge(0);
    (worker.rig.shard).forget(worker.rig.now, worker.conn.slot);
    assert_eq!(worker.progress(), (0, 0));
    assert_eq!(worker.rig.shard.counters().redelivered, 2);
}

#[test]
fn a_takeover_that_skips_results_completes_no_job() {
    let mut worker = Worker::held();
    worker.acknowledge(0);
    let (conn, epoch) = (
        worker.conn,
        worker.rig.shard.epoch(worker.conn.slot).unwrap(),
    );
    worker.rig.event(ShardEvent::TakenOver { conn, epoch });
    worker.rig.pass(MOMENT);
    worker.acknowledge(1);
    worker
        .rig
        .shard
        .handle_input_drained(worker.rig.now, conn.slot);
    assert_eq!(worker.rig.is_closed(conn), Some(CloseReason::Takeover));
    assert_eq!(worker.progress(), (0, 0));
}

#[test]
fn the_acknowledgement_timeout_of_a_held_worker_restarts_when_there_is_space() {
    let mut worker = Worker::held();
    worker.rig.pass(Duration::from_secs(60));
    worker.table.held_partitions = Default::default();
    worker.adopt();
    worker.rig.pass(Duration::from_secs(29));
    assert_eq!(worker.rig.is_closed(worker.conn), None);
    worker.rig.pass(Duration::from_secs(2));
    assert_eq!(
        worker.rig.is_closed(worker.conn),
        Some(CloseReason::SlowConsumer)
    );
}

#[test]
fn pubacks_pass_results_only_if_the_group_of_those_may_wait_for_them() {
    for has_member in [true, false] {
        let mut worker = Worker::new();
        let other = has_member.then(|| worker.rig.client(broker(), "results"));
        add_group(&mut worker.table, RESULTS, "results", other);
        worker.table.held_partitions.insert(RESULTS.partition());
        worker.adopt();
        worker.publish_first_result();
        worker.acknowledge(0);
        assert_eq!(worker.progress(), (0, 0));

        worker.table.held_partitions.insert(JOBS.partition());
        worker.adopt();
        worker.acknowledge(1);
        assert_eq!(worker.progress(), (0, if has_member { 2 } else { 0 }));
    }
}
