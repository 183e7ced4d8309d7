//! What starts a check in a running cluster. Process tests cannot show it, because they damage a node while it is stopped.

use std::{sync::atomic::Ordering, time::Duration};

use mainstay_core::{
    cluster::control::Renewal,
    ids::{Incarnation, Index, LogPosition, NodeSet},
    state::replica::FeatureLevel,
};
use openraft::EntryPayload;

use super::Verdict;
use crate::cluster::raft::{
    testing::{DEADLINE, Node, Nodes, entry, eventually},
    types::{CommittedLeaderId, LogEntry, LogId},
};

/// Three nodes whose checks after the start are over; the leader comes first.
async fn start(cluster: &Nodes) -> Vec<Node> {
    let mut nodes = cluster.start_all().await;
    let leader = nodes[0].leader().await;
    nodes.sort_by_key(|node| node.handle.node() != leader);
    let is_idle = |node: &Node| {
        let consistency = &node.handle.consistency;
        // First, because it borrows the findings too, and a nested borrow deadlocks with a waiting writer.
        let report = consistency.report();
        let found = consistency.findings.borrow();
        report.digests.last().is_some_and(|newest| {
            found.is_complete(Index(newest.index))
                && !consistency.is_check_wanted.load(Ordering::Relaxed)
        })
    };
    eventually("the first checks", || nodes.iter().all(is_idle)).await;
    for node in &nodes {
        assert_eq!(verify(node).await, ["consistent"; 3]);
    }
    nodes
}

/// Sorted.
async fn verify(node: &Node) -> Vec<&'static str> {
    let members = node.handle.verify().await.unwrap().members;
    let mut labels: Vec<_> = members.iter().map(|one| one.verdict.label()).collect();
    labels.sort_unstable();
    labels
}

/// Changes the state as if the next entry had been another one.
async fn damage(node: &Node, nonce: u64) {
    let reported = node.handle.status().applied;
    let damaged = node.handle.shared.raft.with_state_machine(move |machine| {
        // The status can lag behind the state, which would ignore an index that it has applied.
        let replica = machine.replica_mut();
        let next = Index(reported.max(replica.applied()).0 + 1);
        replica.apply(next, &entry(nonce));
        Box::pin(async {})
    });
    damaged.await.unwrap();
}

async fn renew(node: &Node) {
    let renewal = Renewal {
        node: node.handle.node(),
        incarnation: Incarnation(LogPosition(0)),
        applied: Index(0),
        unreachable: NodeSet::default(),
        knows: FeatureLevel::NEWEST,
    };
    node.handle.renew(renewal).await;
    tokio::time::sleep(Duration::from_millis(10)).await;
}

async fn stop(nodes: Vec<Node>) {
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_takes_a_damaged_node_out_of_raft() {
    let cluster = Nodes::new(3, |_| {}).await;
    let nodes = start(&cluster).await;
    damage(&nodes[0], 1).await;
    assert_eq!(
        verify(&nodes[1]).await,
        ["consistent", "consistent", "diverged"]
    );
    let left = || nodes[0].handle.consistency.refusal().is_some();
    eventually("the damaged leader leaves Raft", left).await;
    let index = nodes[1].write(2).await;
    nodes[2].seen("the write", |seen| seen.index >= index).await;
    assert!(nodes[0].handle.status().last_log < index);
    assert_eq!(nodes[0].handle.read_index().await, None);
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_differing_entry_starts_a_check_and_equal_entries_do_not() {
    let cluster = Nodes::new(3, |_| {}).await;
    let nodes = start(&cluster).await;
    let follower = &nodes[1];
    let index = follower.write(1).await;
    follower.seen("the write", |seen| seen.index >= index).await;
    let sums = &follower.handle.consistency.sums;
    let compared = async {
        while sums.uncompared().is_some() {
            renew(follower).await;
        }
    };
    tokio::time::timeout(DEADLINE, compared).await.unwrap();
    assert!(nodes.iter().all(|node| {
        !node
            .handle
            .consistency
            .is_check_wanted
            .load(Ordering::Relaxed)
    }));

    let index = follower.write(2).await;
    follower.seen("the write", |seen| seen.index >= index).await;
    // As if the follower had applied another entry at this index.
    sums.add(&LogEntry {
        log_id: LogId::new(CommittedLeaderId::new(0), index.0),
        payload: EntryPayload::Blank,
    });
    damage(follower, 3).await;
    let diverged = async {
        while follower.handle.divergence().is_none() {
            renew(follower).await;
        }
    };
    tokio::time::timeout(DEADLINE, diverged).await.unwrap();
    let is_known = || nodes[0].handle.verdict(follower.handle.node()) == Verdict::Diverged;
    eventually("the leader knows of it", is_known).await;
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflict_keeps_the_feature_level_from_rising_by_itself() {
    let cluster = Nodes::new(3, |_| {}).await;
    let nodes = start(&cluster).await;
    assert_eq!(nodes[0].handle.rises_to(), FeatureLevel::NEWEST);
    damage(&nodes[1], 1).await;
    damage(&nodes[2], 2).await;
    assert_eq!(verify(&nodes[0]).await, ["conflict"; 3]);
    let holds = |node: &Node| node.handle.rises_to() == FeatureLevel::FIRST;
    eventually("all hold the level", || nodes.iter().all(holds)).await;
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_installed_a_snapshot_is_consistent() {
    let cluster = Nodes::new(3, |settings| {
        settings.snapshot_entries = 20;
        settings.keep_entries = 0;
    })
    .await;
    let mut nodes = cluster.start_all().await;
    let leader = nodes[0].leader().await;
    let at = usize::from(nodes[0].handle.node() == leader);
    let index = nodes[at].write(0).await;
    nodes[at]
        .seen("the write", |seen| seen.index >= index)
        .await;
    let lagging = nodes.remove(at);
    let stored = lagging.handle.status().last_log;
    lagging.stop().await;
    for nonce in 1..=60 {
        nodes[0].write(nonce).await;
    }
    let has_purged = |node: &Node| {
        let status = node.handle.status();
        status.leader == Some(status.node) && status.purged > stored
    };
    eventually("the purge", || nodes.iter().any(has_purged)).await;
    let back = cluster.start(at).await;
    back.seen("the snapshot", |seen| seen.installs > 0).await;
    let is_checked = || back.handle.verdict(back.handle.node()) == Verdict::Consistent;
    eventually("the check after its start", is_checked).await;
    nodes.push(back);
    stop(nodes).await;
}
