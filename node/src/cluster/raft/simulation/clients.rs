//! Clients that write retained messages and read through any node, and what they were promised.

use std::{
    ops::Range,
    sync::{Arc, Mutex, atomic::Ordering},
};

use mainstay_core::{
    ids::{Incarnation, Index, NodeId, ResourceId, SpaceId},
    protocol::{codec::QoS, topic::TopicName},
    state::{
        catalog::Resource,
        replica::{Command, DeliveryPath, Entry, FeatureLevel, Lane, LoggedPublish, Publisher},
    },
};

use super::{
    cluster::{Cluster, Role},
    pause, pick,
};

/// The writes that were acknowledged.
#[derive(Debug, Default)]
pub(super) struct Ledger(Mutex<Vec<(Index, TopicName)>>);

impl Ledger {
    pub(super) fn len(&self) -> usize {
        self.0.lock().unwrap().len()
    }

    /// Checks that every member has every write that it has applied the log for, once all have converged.
    pub(super) async fn check(&self, cluster: &Arc<Cluster>) {
        let acknowledged = self.0.lock().unwrap().clone();
        cluster.converge().await;
        for node in cluster
            .hosts_in(&[Role::Member])
            .into_iter()
            .filter_map(|host| cluster.node(host))
        {
            let (index, state) = node.state.lock().unwrap().clone();
            cluster.checker.state(node.host, index.0, state.hash());
            let retained = state.retained(SpaceId::Broker(broker_id()));
            if let Some((index, topic)) = acknowledged
                .iter()
                .find(|(_, topic)| retained.get(topic).is_none())
            {
                cluster.checker.fail(format_args!(
                    "n{} lacks the acknowledged write {topic:?} of index {}",
                    node.host, index.0
                ));
            }
        }
    }

    fn last_index(&self) -> Option<Index> {
        self.0.lock().unwrap().iter().map(|(index, _)| *index).max()
    }
}

/// Proposes as the control of a node would: in one incarnation, each batch until it is acknowledged.
pub(super) struct Client {
    cluster: Arc<Cluster>,
    number: u64,
    incarnation: Incarnation,
    next: u64,
}

impl Client {
    /// The first client: it creates the broker and raises the feature level, so that members can change.
    pub(super) async fn operator(cluster: &Arc<Cluster>) -> Self {
        let mut client = Self::new(cluster, 0).await;
        let levels =
            (FeatureLevel::FIRST.0..FeatureLevel::NEWEST.0).map(|level| Command::RaiseLevel {
                level: FeatureLevel(level).next(),
            });
        client
            .run(levels.chain([Command::create(broker())]).collect())
            .await;
        cluster.is_bootstrapped.store(true, Ordering::Relaxed);
        client
    }

    pub(super) async fn new(cluster: &Arc<Cluster>, number: u64) -> Self {
        let node = NodeId(number);
        let up = Entry::NodeUp {
            node,
            name: format!("client-{number}").into(),
            nonce: 1,
        };
        loop {
            propose(cluster, &up).await;
            let mut nodes = cluster.nodes().into_iter();
            if let Some(incarnation) =
                nodes.find_map(|one| one.state.lock().unwrap().1.node(node)?.incarnation)
            {
                return Self {
                    cluster: Arc::clone(cluster),
                    number,
                    incarnation,
                    next: 1,
                };
            }
        }
    }

    pub(super) async fn run(&mut self, commands: Vec<Command>) -> Index {
        let first = self.next;
        self.next += commands.len() as u64;
        let batch = Entry::Batch {
            incarnation: self.incarnation,
            lane: Lane::Work,
            first,
            commands,
        };
        propose(&self.cluster, &batch).await
    }

    /// Writes a retained message on a new topic.
    pub(super) async fn write(&mut self, ledger: &Ledger, bytes: usize) {
        let topic = TopicName::new(&format!("{}/{}", self.number, self.next)).unwrap();
        let publish = Command::Publish(LoggedPublish {
            space: SpaceId::Broker(broker_id()),
            publisher: Publisher::Api(broker().principal()),
            topic: topic.clone(),
            body: bytes::Bytes::from(vec![self.next as u8; bytes]).into(),
            qos: QoS::AtLeastOnce,
            path: DeliveryPath::Retain,
            packet_id: None,
        });
        let index = self.run(vec![publish]).await;
        ledger.0.lock().unwrap().push((index, topic));
    }
}

/// Starts clients that write until the run ends, with pauses in milliseconds.
pub(super) fn spawn_writers(
    cluster: &Arc<Cluster>,
    ledger: &Arc<Ledger>,
    count: u64,
    pauses: &Range<u64>,
) {
    for number in 1..=count {
        let (cluster, ledger, pauses) = (Arc::clone(cluster), Arc::clone(ledger), pauses.clone());
        tokio::spawn(async move {
            let mut client = Client::new(&cluster, number).await;
            loop {
                client.write(&ledger, 8).await;
                pause(pauses.clone()).await;
            }
        });
    }
}

/// Starts a client that checks that a read index covers all that was acknowledged before.
pub(super) fn spawn_reader(cluster: &Arc<Cluster>, ledger: &Arc<Ledger>) {
    let (cluster, ledger) = (Arc::clone(cluster), Arc::clone(ledger));
    tokio::spawn(async move {
        loop {
            pause(50..500).await;
            let (Some(node), acknowledged) = (pick(&cluster.nodes()), ledger.last_index()) else {
                continue;
            };
            let read = node.handle.read_index().await;
            if read.is_some() && read < acknowledged {
                cluster.checker.fail(format_args!(
                    "n{} reads at {read:?}, after {acknowledged:?} was acknowledged",
                    node.host
                ));
            }
        }
    });
}

async fn propose(cluster: &Cluster, entry: &Entry) -> Index {
    loop {
        if let Some(node) = pick(&cluster.nodes())
            && let Ok(index) = node.handle.propose(entry).await
        {
            return index;
        }
        pause(10..100).await;
    }
}

fn broker_id() -> ResourceId {
    "broker00000000000000".parse().unwrap()
}

fn broker() -> Resource {
    Resource::broker(broker_id(), "folder".parse().unwrap(), "broker")
}
