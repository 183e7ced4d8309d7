//! Chunk files on nodes over loopback TLS: restarts, transfers, repair, deletion, restore and recovery.

use std::{error::Error, fs, ops::Range, path::PathBuf};

use mainstay_core::{
    ids::{Incarnation, Index, NodeId},
    state::{
        replica::{Command, Entry, Lane, Replica},
        spools::PartitionId,
    },
};

use super::{
    Restore, Survivor,
    spool_testing::{self, first_unreadable},
    testing::{Node, Nodes, eventually},
};
use crate::storage::{queued_messages::ContentCache, spools};

/// Ten chunks, and two records that are not sealed.
const RECORDS: Range<u64> = 0..42;
const CHUNKS: usize = 10;

/// Proposes commands in one incarnation.
struct Proposer {
    incarnation: Incarnation,
    next: u64,
}

impl Proposer {
    /// Opens a group and appends [`RECORDS`].
    async fn with_backlog(node: &Node) -> (Self, PartitionId) {
        node.raise_level().await;
        let incarnation = state(node).node(NodeId(7)).unwrap().incarnation.unwrap();
        let mut proposer = Self {
            incarnation,
            next: 1,
        };
        proposer.run(node, spool_testing::connect(NodeId(7))).await;
        let join = spool_testing::join(&state(node)).unwrap();
        proposer.run(node, vec![join]).await;
        let partition = spool_testing::partition(&state(node)).unwrap();
        let appends = RECORDS.map(|offset| spool_testing::append(partition, offset));
        proposer.run(node, appends.collect()).await;
        (proposer, partition)
    }

    async fn run(&mut self, node: &Node, commands: Vec<Command>) {
        let first = self.next;
        self.next += commands.len() as u64;
        let batch = Entry::Batch {
            incarnation: self.incarnation,
            lane: Lane::Work,
            first,
            commands,
        };
        let index = node.handle.propose(&batch).await.unwrap();
        node.seen("the commands", |seen| seen.index >= index).await;
    }
}

fn state(node: &Node) -> Replica {
    node.seen.borrow().state.clone()
}

fn files(cluster: &Nodes, at: usize) -> Vec<PathBuf> {
    let entries = fs::read_dir(cluster.data(at).join(spools::DIRECTORY)).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

async fn has_backlog(node: &Node) {
    let is_readable = || first_unreadable(&state(node), RECORDS).is_none();
    eventually("the whole backlog", is_readable).await;
}

/// Waits until the node has the backlog in a snapshot, and no longer in its log.
async fn snapshot_and_purge(node: &Node) {
    has_backlog(node).await;
    let applied = node.seen.borrow().index;
    let trigger = node.handle.shared.raft.trigger();
    trigger.snapshot().await.unwrap();
    eventually("the purge", || node.handle.status().purged >= applied).await;
}

async fn cluster(count: usize) -> (Nodes, Vec<Node>) {
    let cluster = Nodes::new(count, |settings| settings.keep_entries = 0).await;
    let nodes = cluster.start_all().await;
    (cluster, nodes)
}

/// Moves the leader to the front. Gives the position of the last node among the cluster's seeds.
async fn leader_first(nodes: &mut [Node]) -> usize {
    let leader = nodes[0].leader().await;
    let leads = nodes.iter().position(|node| node.handle.node() == leader);
    let leads = leads.unwrap();
    nodes.rotate_left(leads);
    (leads + nodes.len() - 1) % nodes.len()
}

async fn stop(nodes: impl IntoIterator<Item = Node>) {
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_that_are_missing_at_a_start_or_damaged_on_a_read_come_from_a_peer() {
    let (cluster, mut nodes) = cluster(3).await;
    let last = leader_first(&mut nodes).await;
    Proposer::with_backlog(&nodes[0]).await;
    snapshot_and_purge(&nodes[2]).await;
    stop(nodes.pop()).await;
    let paths = files(&cluster, last);
    let read_all = || Vec::from_iter(paths.iter().map(|path| fs::read(path).ok()));
    let intact = read_all();
    assert_eq!(intact.len(), CHUNKS);
    fs::remove_file(&paths[0]).unwrap();
    fs::write(&paths[1], "short").unwrap();
    let mut flipped = fs::read(&paths[2]).unwrap();
    flipped[20] ^= 1;
    fs::write(&paths[2], &flipped).unwrap();

    let back = cluster.start(last).await;
    eventually("two repairs", || read_all()[..2] == intact[..2]).await;
    assert_eq!(read_all()[2], Some(flipped), "a start reads no file");
    has_backlog(&back).await;
    assert_eq!(read_all(), intact);
    stop(nodes.into_iter().chain([back])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_brings_its_chunks_from_any_member_and_does_not_wait_for_one_that_all_have_lost()
{
    let (cluster, mut nodes) = cluster(3).await;
    let last = leader_first(&mut nodes).await;
    let (leader, other) = ((last + 1) % 3, (last + 2) % 3);
    let index = nodes[0].write(1).await;
    nodes[2]
        .seen("the cluster", |seen| seen.index >= index)
        .await;
    stop(nodes.pop()).await;
    Proposer::with_backlog(&nodes[0]).await;
    snapshot_and_purge(&nodes[0]).await;
    snapshot_and_purge(&nodes[1]).await;
    for path in &files(&cluster, leader)[..2] {
        fs::remove_file(path).unwrap();
    }
    fs::remove_file(&files(&cluster, other)[0]).unwrap();

    let back = cluster.start(last).await;
    let has_group = |state: &Replica| spool_testing::partition(state).is_some();
    let seen = back
        .seen("the snapshot", |seen| has_group(&seen.state))
        .await;
    assert_eq!(seen.installs, 1);
    assert_eq!(first_unreadable(&seen.state, RECORDS), Some(0));
    assert_eq!(first_unreadable(&seen.state, 4..RECORDS.end), None);
    assert_eq!(back.handle.shared.chunks.lost().len(), 1);
    back.write(2).await;
    stop(nodes.into_iter().chain([back])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_files_of_a_drained_backlog_are_deleted_on_an_idle_node() {
    let (cluster, nodes) = cluster(1).await;
    let (mut proposer, partition) = Proposer::with_backlog(&nodes[0]).await;
    snapshot_and_purge(&nodes[0]).await;
    assert_eq!(files(&cluster, 0).len(), CHUNKS);
    let progress = spool_testing::consume(partition, RECORDS.end);
    proposer.run(&nodes[0], vec![progress]).await;
    eventually("the deletion", || files(&cluster, 0).is_empty()).await;
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovered_node_has_the_chunks_of_its_snapshot_and_of_its_log() {
    let (cluster, mut nodes) = cluster(1).await;
    let (mut proposer, partition) = Proposer::with_backlog(&nodes[0]).await;
    snapshot_and_purge(&nodes[0]).await;
    let later = (RECORDS.end..48).map(|offset| spool_testing::append(partition, offset));
    proposer.run(&nodes[0], later.collect()).await;
    stop(nodes.pop()).await;
    // No snapshot names these, so a power cut may take them.
    for path in &files(&cluster, 0)[CHUNKS..] {
        fs::remove_file(path).unwrap();
    }

    let mut contents = ContentCache::unbounded();
    let survivor = Survivor::read(&cluster.data(0), contents.anew()).unwrap();
    assert_eq!(survivor.missing_chunks, 0);
    let recovery = survivor.replace("1", &mut contents).unwrap();
    recovery.finish().unwrap();
    let former = recovery.former.join(spools::DIRECTORY);
    assert_eq!(fs::read_dir(&former).unwrap().count(), CHUNKS + 2);
    fs::remove_dir_all(former).unwrap();

    let node = cluster.start(0).await;
    let seen = node.seen("its state", |seen| seen.index > Index(0)).await;
    assert_eq!(first_unreadable(&seen.state, 0..48), None);
    node.stop().await;
    fs::remove_file(&files(&cluster, 0)[0]).unwrap();
    let survivor = Survivor::read(&cluster.data(0), contents).unwrap();
    assert_eq!(survivor.missing_chunks, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_writes_the_chunks_of_a_backup_as_files() {
    let (cluster, mut nodes) = cluster(1).await;
    Proposer::with_backlog(&nodes[0]).await;
    let saved = state(&nodes[0]);
    let mut backup = Some(saved.write_snapshot());
    stop(nodes.pop()).await;
    let data = cluster.data(0);
    fs::remove_dir_all(&data).unwrap();
    fs::create_dir(&data).unwrap();

    let restore = Restore::begin(&data).unwrap();
    let next = || Ok::<_, Box<dyn Error>>(backup.take());
    let restored = restore.write(saved.applied(), next, &mut ContentCache::unbounded());
    let restored = restored.unwrap();
    let mut chunks = restored.spools().chunks();
    assert!(chunks.all(|chunk| chunk.in_memory().is_none()));
    restore.found().unwrap();
    restore.finish().unwrap();
    assert_eq!(files(&cluster, 0).len(), CHUNKS);
    let node = cluster.start(0).await;
    has_backlog(&node).await;
    node.stop().await;
}
