//! The load of two data groups, and what it was promised.
//!
//! One spool gets records that are proposed directly, and is consumed. Another gets wills, which the metadata log relays.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};

use mainstay_core::{
    ids::{ClientId, ResourceId, SessionKey},
    limits::Limits,
    protocol::{codec::QoS, topic::TopicName},
    state::{
        catalog::{Credential, PARTITIONED, Password, Resource, SPOOLS_LABEL},
        data_groups::DataGroupId,
        persistent_sessions::SessionLimits,
        replica::{Claim, Command, Entry, Replica, SessionRequest, StoredWill},
        spools::PartitionId,
    },
};

use super::{
    chance,
    clients::{Client, Ledger, MAX_BACKLOG, find_in_states},
    cluster::Cluster,
    pause, pick, random,
};
use crate::cluster::raft::spool_testing;

#[derive(Debug, Default)]
pub(super) struct DataLedger {
    /// The offsets that a group has acknowledged, and that nobody has asked to consume.
    records: Mutex<BTreeMap<DataGroupId, (PartitionId, Range<u64>)>>,
    /// The partitions for wills, and how many wills were acknowledged. Each carries its number.
    wills: Mutex<(BTreeMap<DataGroupId, PartitionId>, u64)>,
}

impl DataLedger {
    /// Waits until each group acknowledges a further record.
    pub(super) async fn wait_for_writes(&self, cluster: &Cluster, within: Duration) {
        let before = self.records.lock().unwrap().clone();
        let has_grown = async || {
            let now = self.records.lock().unwrap();
            let grown = now.iter().filter(|(group, (id, offsets))| {
                offsets.end
                    > before
                        .get(group)
                        .map_or(id.first_offset(), |(_, offsets)| offsets.end)
            });
            grown.count() == usize::from(cluster.params.data_groups)
        };
        cluster
            .wait("the data groups acknowledge records", within, has_grown)
            .await;
    }

    /// Checks every replica, once all have applied what was acknowledged before the call.
    pub(super) async fn check(&self, cluster: &Arc<Cluster>, within: Duration) {
        let (records, (partitions, wills)) = (
            self.records.lock().unwrap().clone(),
            self.wills.lock().unwrap().clone(),
        );
        let groups = cluster
            .converge()
            .await
            .state
            .lock()
            .unwrap()
            .1
            .data_groups()
            .clone();
        let mut published = Vec::new();
        for group in groups.iter() {
            let (id, acknowledged) = &records[&group.id];
            let mut states = Vec::new();
            let has_applied = async || {
                states = replica_states(cluster, group.id);
                states.retain(|(_, state)| {
                    state.store().relayed >= group.relay.end()
                        && end_of(state, *id) >= acknowledged.end
                });
                states.len() >= 3
            };
            let what = format!(
                "the replicas of data group {} have the relay and the acknowledged records",
                group.id
            );
            cluster.wait(&what, within, has_applied).await;
            let unconsumed = self.records.lock().unwrap()[&group.id].1.start..acknowledged.end;
            for (host, state) in &states {
                cluster
                    .checker
                    .state(group.id.0, *host, state.applied().0, state.hash());
                let is_lost =
                    |offset: &u64| spool_testing::read(state, *id, *offset) != Some(*offset);
                if let Some(offset) = unconsumed.clone().find(is_lost) {
                    cluster.checker.fail_in(
                        group.id.0,
                        format_args!("n{host} lacks the acknowledged record {offset}"),
                    );
                }
            }
            let (state, id) = (&states[0].1, partitions[&group.id]);
            published.extend(
                (id.first_offset()..end_of(state, id))
                    .map(|offset| spool_testing::read(state, id, offset)),
            );
        }
        published.retain(|will| will.is_none_or(|number| number < wills));
        published.sort_unstable();
        if !published.iter().copied().eq((0..wills).map(Some)) {
            cluster.checker.fail(format_args!(
                "{wills} wills were relayed, and the data groups have {published:?}"
            ));
        }
    }
}

/// Starts clients with this number and those that follow: one for wills, and one for each group.
pub(super) fn spawn_data_writers(
    cluster: &Arc<Cluster>,
    (metadata, ledger): (&Arc<Ledger>, &Arc<DataLedger>),
    number: u64,
    pauses: Range<u64>,
) {
    let (cluster, metadata, ledger) = (
        Arc::clone(cluster),
        Arc::clone(metadata),
        Arc::clone(ledger),
    );
    tokio::spawn(async move {
        // The spool of the metadata log has to be the first.
        while metadata.spooled().end == 0 {
            pause(100..200).await;
        }
        let mut client = Client::new(&cluster, number).await;
        let persistent = SessionRequest::Persistent(SessionLimits::of(&Limits::default()));
        client
            .run(vec![
                Command::create(broker()),
                claim("worker", persistent, None),
            ])
            .await;
        let (topic, partitions) = partitioned_spool(&cluster, &mut client, "wills").await;
        ledger.wills.lock().unwrap().0 = partitions;
        let (_, partitions) = partitioned_spool(&cluster, &mut client, "records").await;
        for (number, partition) in (number + 1..).zip(partitions) {
            tokio::spawn(append(
                Arc::clone(&cluster),
                Arc::clone(&ledger),
                number,
                partition,
                pauses.clone(),
            ));
        }
        for will in 0..MAX_BACKLOG {
            publish_will(&cluster, &mut client, &topic, will).await;
            ledger.wills.lock().unwrap().1 += 1;
            pause(0..1_500).await;
        }
    });
}

/// The topic and the partitions of a new spool. One that is created while a group is unavailable is not partitioned.
async fn partitioned_spool(
    cluster: &Cluster,
    client: &mut Client,
    prefix: &str,
) -> (String, BTreeMap<DataGroupId, PartitionId>) {
    loop {
        let topic = format!("{prefix}/{}", random(0..u64::MAX));
        let join = |state: &Replica| {
            let available = state
                .data_groups()
                .iter()
                .filter(|group| state.is_available(group));
            let are_available = available.count() == usize::from(cluster.params.data_groups);
            spool_testing::join_as(state, &session("worker"), &topic).filter(|_| are_available)
        };
        client.run(vec![find_in_states(cluster, join).await]).await;
        let partitions = |state: &Replica| {
            let (spool, _) = state
                .groups()
                .iter()
                .find(|(_, group)| group.name.filter.as_str() == topic)?;
            let remote = state
                .partitions_of(spool)
                .filter_map(|id| Some((state.data_groups().group_of(id)?.id, id)));
            Some(remote.collect::<BTreeMap<_, _>>())
        };
        let partitions = find_in_states(cluster, partitions).await;
        if !partitions.is_empty() {
            return (topic, partitions);
        }
        pause(200..500).await;
    }
}

/// Appends through any node, each entry until it is acknowledged, and sometimes consumes.
async fn append(
    cluster: Arc<Cluster>,
    ledger: Arc<DataLedger>,
    number: u64,
    (group, id): (DataGroupId, PartitionId),
    pauses: Range<u64>,
) {
    let incarnation = Client::new(&cluster, number).await.incarnation;
    let relay_end = |state: &Replica| {
        state
            .nodes()
            .find(|node| node.incarnation == Some(incarnation))?;
        state
            .data_groups()
            .get(group)
            .map(|group| group.relay.end())
    };
    let relay_end = find_in_states(&cluster, relay_end).await;
    let (mut backlog, mut first) = (id.first_offset()..id.first_offset(), 1);
    loop {
        let mut commands = vec![spool_testing::append(id, backlog.end)];
        if chance(15) || backlog.end - backlog.start >= MAX_BACKLOG {
            backlog.start = random(backlog.start..backlog.end + 1);
            commands.push(spool_testing::consume(id, backlog.start));
        }
        ledger
            .records
            .lock()
            .unwrap()
            .insert(group, (id, backlog.clone()));
        let last = first + commands.len() as u64 - 1;
        let entry = Entry::Direct {
            incarnation,
            relay_end,
            first,
            commands,
        };
        loop {
            if let Some(node) = pick(&cluster.nodes())
                && node.handle.propose_to_group(group, &entry).await >= Some(last)
            {
                break;
            }
            pause(10..100).await;
        }
        (first, backlog.end) = (last + 1, backlog.end + 1);
        ledger
            .records
            .lock()
            .unwrap()
            .insert(group, (id, backlog.clone()));
        pause(pauses.clone()).await;
    }
}

/// The client ID is the key, so the wills reach both groups.
async fn publish_will(cluster: &Cluster, client: &mut Client, topic: &str, number: u64) {
    let will = StoredWill {
        topic: TopicName::new(topic).unwrap(),
        body: bytes::Bytes::from(number.to_le_bytes().to_vec()).into(),
        qos: QoS::AtLeastOnce,
        is_retained: false,
        delay_secs: 0,
    };
    let name = format!("device-{number}");
    client
        .run(vec![claim(&name, SessionRequest::Clean, Some(will))])
        .await;
    let epoch = find_in_states(cluster, |state| Some(state.session(&session(&name))?.epoch)).await;
    client
        .run(vec![Command::release(
            session(&name),
            epoch,
            true,
            0,
            None,
            None,
        )])
        .await;
}

fn replica_states(cluster: &Cluster, group: DataGroupId) -> Vec<(usize, Arc<Replica>)> {
    let nodes = cluster.nodes().into_iter();
    nodes
        .filter_map(|node| Some((node.host, node.handle.replica_state(group)?)))
        .collect()
}

fn end_of(state: &Replica, id: PartitionId) -> u64 {
    state
        .spools()
        .partition(id)
        .map_or(0, |partition| partition.next_offset())
}

fn claim(client: &str, request: SessionRequest, will: Option<StoredWill>) -> Command {
    Command::Claim(Claim {
        key: session(client),
        conn: spool_testing::CONN,
        credential: Credential::Password(password_id()),
        will: will.map(Arc::new),
        session: request,
    })
}

fn session(client: &str) -> SessionKey {
    SessionKey {
        principal: broker().principal(),
        client_id: ClientId(client.into()),
    }
}

fn broker() -> Resource {
    let id = "broker00000000000002".parse().unwrap();
    let mut broker = Resource::broker(id, "folder".parse().unwrap(), "partitioned")
        .with_password(Password::new(password_id(), "hash"));
    broker
        .settings
        .labels
        .insert(SPOOLS_LABEL.into(), PARTITIONED.into());
    broker
}

fn password_id() -> ResourceId {
    "password000000000002".parse().unwrap()
}
