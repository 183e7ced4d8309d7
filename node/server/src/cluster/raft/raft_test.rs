//! Several nodes over loopback TLS: writes, leader changes, restarts, snapshots, founding, members.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use mainstay_core::{
    cluster::control::Renewal,
    ids::{Incarnation, Index, LogPosition, NodeId, NodeSet},
    state::replica::{Command, Entry, FeatureLevel, Lane, Replica},
    time::Timing,
};
use tokio::sync::mpsc;

use super::{
    VotingRole,
    testing::{DEADLINE, Node, Nodes, SLOW_GRANT, entry, eventually},
};
use crate::cluster::transport::{ClusterListener, Endpoint, SharedClusterId, testing::TestServer};

/// Elections of 400 to 600 ms and a lease: two of them pass in this time.
const TWO_ELECTIONS: Duration = Duration::from_millis(2_500);

fn split(nodes: &[Node], leader: NodeId) -> (usize, Vec<usize>) {
    let leads = nodes
        .iter()
        .position(|node| node.handle.node() == leader)
        .unwrap();
    (leads, (0..nodes.len()).filter(|at| *at != leads).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_go_on_when_the_leader_is_lost_and_it_catches_up_from_its_disk() {
    let cluster = Nodes::new(3, |_| {}).await;
    let mut nodes: Vec<Option<Node>> = cluster.start_all().await.into_iter().map(Some).collect();
    let first = nodes[0].as_ref().unwrap().leader().await;
    let at = |nodes: &[Option<Node>], id| {
        nodes
            .iter()
            .position(|n| n.as_ref().is_some_and(|n| n.handle.node() == id))
            .unwrap()
    };
    let leads = at(&nodes, first);
    let follower = (leads + 1) % 3;
    let index = nodes[follower].as_ref().unwrap().write(1).await;
    for node in nodes.iter().flatten() {
        let seen = node.seen("the write", |seen| seen.index >= index).await;
        assert_eq!(seen.state.nodes().count(), 1);
    }

    nodes[leads].take().unwrap().stop().await;
    let left = nodes[follower].as_ref().unwrap();
    let index = left.write(2).await;
    assert!(
        left.group_view(|now| now.leader.is_some_and(|id| id != first))
            .await
            .term
            > 1
    );

    let back = cluster.start(leads).await;
    assert_eq!(back.handle.node(), first, "the folder keeps the node's id");
    let seen = back
        .seen("what it missed", |seen| seen.index >= index)
        .await;
    let other = left.seen("the write", |seen| seen.index >= index).await;
    let seven = |state: &Replica| state.node(NodeId(7)).unwrap().incarnation;
    assert_eq!(seven(&seen.state), seven(&other.state));
    back.stop().await;
    for node in nodes.into_iter().flatten() {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_come_back_after_they_ended_at_once() {
    let cluster = Nodes::new(3, |_| {}).await;
    let nodes = cluster.start_all().await;
    let index = nodes[1].write(1).await;
    let cluster_id = nodes[0].file.cluster_id().get();
    for node in nodes {
        node.stop().await;
    }
    let nodes = cluster.start_all().await;
    for node in &nodes {
        node.seen("the log of before", |seen| seen.index >= index)
            .await;
        assert_eq!(node.file.cluster_id().get(), cluster_id);
    }
    assert!(nodes[2].write(2).await > index);
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lags_behind_the_purged_log_gets_a_snapshot() {
    let cluster = Nodes::new(3, |settings| {
        settings.snapshot_entries = 20;
        settings.keep_entries = 0;
    })
    .await;
    let mut nodes = cluster.start_all().await;
    let leader = nodes[0].leader().await;
    let (leads, others) = split(&nodes, leader);
    nodes[leads].write(0).await;
    let lagging = others[0];
    nodes[lagging]
        .seen("the first write", |seen| seen.index > Index(0))
        .await;
    let behind = nodes.remove(lagging);
    let before = behind.handle.status().last_log;
    behind.stop().await;

    let mut last = Index(0);
    for nonce in 1..=60 {
        last = nodes[0].write(nonce).await;
    }
    eventually("the purge", || {
        nodes.iter().any(|n| {
            let status = n.handle.status();
            status.leader == Some(n.handle.node()) && status.purged > before
        })
    })
    .await;

    let back = cluster.start(lagging).await;
    back.seen("the snapshot", |seen| {
        seen.index >= last && seen.installs == 1
    })
    .await;
    // A consistency check may append its marker at any moment.
    eventually("the states are equal", || {
        back.seen.borrow().state.hash() == nodes[0].seen.borrow().state.hash()
    })
    .await;
    assert!(back.write(99).await > last);

    // What was installed is on its own disk too.
    back.stop().await;
    let back = cluster.start(lagging).await;
    let seen = back.seen("its own disk", |seen| seen.index >= last).await;
    assert_eq!(seen.installs, 0);
    back.stop().await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cluster_is_founded_only_when_the_last_seed_is_there() {
    let cluster = Nodes::new(3, |_| {}).await;
    let (first, second) = (cluster.start(0).await, cluster.start(1).await);
    let mut group_view = first.handle.group_view();
    let founded = tokio::time::timeout(TWO_ELECTIONS, group_view.wait_for(|now| now.term > 0));
    assert!(founded.await.is_err(), "two of three founded a cluster");
    assert_eq!(first.file.cluster_id().get(), None);

    let third = cluster.start(2).await;
    third.leader().await;
    let index = third.write(1).await;
    for node in [&first, &second, &third] {
        node.seen("the write", |seen| seen.index >= index).await;
        assert!(
            node.handle
                .members()
                .iter()
                .all(|member| member.role == VotingRole::Voter)
        );
        assert_eq!(node.file.cluster_id().get(), first.file.cluster_id().get());
        assert!(node.file.cluster_id().get().is_some());
    }
    for node in [first, second, third] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_alone_serves_at_once_and_again_after_a_restart() {
    let cluster = Nodes::new(1, |_| {}).await;
    let node = cluster.start(0).await;
    let index = node.write(1).await;
    assert!(node.handle.read_index().await.unwrap() >= index);
    assert!(node.handle.confirm().await.is_some());
    node.stop().await;
    let node = cluster.start(0).await;
    node.seen("the replay", |seen| seen.index >= index).await;
    assert!(node.write(2).await > index);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_fourth_node_learns_and_the_lowest_three_vote() {
    let cluster = Nodes::new(4, |_| {}).await;
    let nodes = cluster.start_all().await;
    nodes[3].leader().await;
    let index = nodes[3].write(1).await;
    nodes[3].seen("the write", |seen| seen.index >= index).await;
    let mut members = nodes[0].handle.members();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    let roles: Vec<VotingRole> = members.iter().map(|member| member.role).collect();
    assert_eq!(
        roles,
        [
            VotingRole::Voter,
            VotingRole::Voter,
            VotingRole::Voter,
            VotingRole::Learner
        ]
    );
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_read_renew_and_hand_the_leadership_over() {
    let cluster = Nodes::new(3, |_| {}).await;
    let nodes = cluster.start_all().await;
    let leader = nodes[0].leader().await;
    let (leads, others) = split(&nodes, leader);
    let (leads, follower) = (&nodes[leads], &nodes[others[0]]);
    let index = follower.write(1).await;
    assert!(follower.handle.read_index().await.unwrap() >= index);
    assert!(
        follower.handle.confirm().await.is_none(),
        "a follower confirms nothing"
    );
    assert!(leads.handle.confirm().await.is_some());
    let renewal = Renewal {
        node: follower.handle.node(),
        incarnation: Incarnation(LogPosition(1)),
        applied: index,
        unreachable: NodeSet::default(),
        knows: FeatureLevel::FIRST,
    };
    assert!(follower.handle.renew(renewal).await);
    assert!(
        leads
            .handle
            .renew(Renewal {
                node: leader,
                ..renewal
            })
            .await
    );
    assert_eq!(leads.seen.borrow().renewals, 2);
    let slow = Renewal {
        applied: SLOW_GRANT,
        ..renewal
    };
    assert!(follower.handle.renew(slow).await, "a late grant counts");
    assert!(
        !follower
            .handle
            .renew(Renewal {
                node: leader,
                ..renewal
            })
            .await,
        "a false name"
    );

    assert!(leads.handle.transfer_leader().await);
    leads
        .group_view(|now| now.leader.is_some_and(|id| id != leader))
        .await;
    assert!(leads.write(2).await > index);
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_majority_of_the_voters_replaces_a_slow_leader() {
    // With these timeouts, a busy machine causes no ordinary election and makes no voter unresponsive.
    let cluster = Nodes::new(3, |settings| settings.timing_scale = 5).await;
    let nodes = cluster.start_all().await;
    let leader = nodes[0].leader().await;
    let (leads, followers) = split(&nodes, leader);
    let index = nodes[leads].write(1).await;
    for node in &nodes {
        node.seen("the write", |seen| seen.index >= index).await;
    }
    let timing = Timing {
        fence_after: Duration::from_secs(2),
        renew: Duration::from_secs(1),
        ..Timing::default()
    };
    let renew_slowly = async |at: usize| {
        let handle = &nodes[at].handle;
        let renewal = Renewal {
            node: handle.node(),
            incarnation: Incarnation(LogPosition(1)),
            applied: SLOW_GRANT,
            unreachable: NodeSet::default(),
            knows: FeatureLevel::FIRST,
        };
        handle.renew_and_watch_leader(renewal, timing).await
    };
    let term = || nodes[leads].handle.group_view().borrow().term;
    let first_term = term();

    // The leader's own renewal lasts until the follower's report has expired.
    for &follower in &followers {
        assert!(renew_slowly(follower).await);
        assert!(renew_slowly(leads).await);
        assert_eq!(term(), first_term);
    }

    // Of two equal logs, that of the higher ID would win.
    let (stays, drains) =
        match nodes[followers[0]].handle.node() < nodes[followers[1]].handle.node() {
            true => (followers[0], followers[1]),
            false => (followers[1], followers[0]),
        };
    nodes[drains].handle.set_drains(true);
    let renew_both = async {
        while term() == first_term {
            tokio::join!(renew_slowly(stays), renew_slowly(drains));
        }
    };
    let replaced = tokio::time::timeout(DEADLINE, renew_both).await;
    replaced.expect("an election");
    let view = nodes[leads].group_view(|now| now.leader.is_some_and(|id| id != leader));
    assert_eq!(view.await.leader, Some(nodes[stays].handle.node()));
    assert!(nodes[leads].write(2).await > index);
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposals_of_one_node_keep_their_order() {
    let cluster = Nodes::new(3, |_| {}).await;
    let nodes = cluster.start_all().await;
    let leader = nodes[0].leader().await;
    let (leads, _) = split(&nodes, leader);
    nodes[leads].write(0).await;
    let mut asked = Vec::new();
    // No more than are queued: those that wait for room come in any order.
    for nonce in 1..30 {
        let handle = nodes[leads].handle.clone();
        let mut ask = Box::pin(async move { handle.propose(&entry(nonce)).await });
        // Polled once, so that the proposals are queued in this order.
        let first = std::future::poll_fn(|cx| std::task::Poll::Ready(ask.as_mut().poll(cx))).await;
        assert!(first.is_pending());
        asked.push(tokio::spawn(ask));
    }
    let mut indexes = Vec::new();
    for ask in asked {
        let index = tokio::time::timeout(DEADLINE, ask).await.unwrap().unwrap();
        indexes.push(index.unwrap());
    }
    assert!(indexes.is_sorted(), "{indexes:?}");
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_an_older_build_is_not_taken_into_a_cluster_that_it_cannot_read() {
    let mut cluster = Nodes::new(1, |_| {}).await;
    let node = cluster.start(0).await;
    node.write(1).await;
    let seen = node.seen("a node", |seen| seen.state.node(NodeId(7)).is_some());
    let incarnation = seen.await.state.node(NodeId(7)).unwrap().incarnation;
    let raise = Entry::Batch {
        incarnation: incarnation.unwrap(),
        lane: Lane::Liveness,
        first: 1,
        commands: vec![Command::RaiseLevel {
            level: FeatureLevel::CLOCK,
        }],
    };
    node.handle.propose(&raise).await.unwrap();
    node.seen("the level", |seen| {
        seen.state.level() == FeatureLevel::CLOCK
    })
    .await;
    node.stop().await;

    let credentials = cluster.ca.credentials(cluster.folder.path(), "node-1");
    let any: std::net::SocketAddr = "127.0.0.1:0".parse().unwrap();
    let server = ClusterListener::bind(any, &credentials, SharedClusterId::default());
    let server = server.await.unwrap();
    cluster.seeds.push(Endpoint {
        name: "node-1".into(),
        address: server.address().to_string(),
    });
    let older = Arc::new(TestServer::default());
    let links = mpsc::channel(1).0;
    tokio::spawn(server.serve(older.clone(), links, std::future::pending()));
    let node = cluster.start(0).await;
    // It is asked once a round, and would be taken in at the end of the first.
    eventually("three rounds", || older.probes.load(Ordering::Relaxed) >= 3).await;
    assert_eq!(node.handle.members().len(), 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_node_takes_entries_once_the_others_cannot_do_without_it() {
    // No node of this test has an incarnation, so that none asks for a lease.
    let cluster = Nodes::new(3, |settings| {
        if settings.folder.join("is-full").exists() {
            // More than there is.
            settings.min_free.percent = Some(200);
        }
    })
    .await;
    let mut nodes = cluster.start_all().await;
    let index = nodes[0].write(1).await;
    nodes[2].seen("the write", |seen| seen.index >= index).await;
    let full = nodes.remove(2);
    let id = full.handle.node();
    std::fs::write(cluster.data(2).join("is-full"), []).unwrap();
    full.stop().await;
    nodes.push(cluster.start(2).await);
    eventually("all know whose disk is full", || {
        nodes.iter().all(|n| n.handle.low_disks() == ["node-2"])
    })
    .await;
    assert!(!nodes[0].handle.are_disks_full());
    let fits = |leader: Option<NodeId>| leader.is_some_and(|leader| leader != id);
    let leader = nodes[0].group_view(|now| fits(now.leader)).await.leader;
    let away = usize::from(Some(nodes[0].handle.node()) == leader);
    nodes.remove(away).stop().await;
    nodes[0].write(2).await;
    eventually("the cluster knows that it is full", || {
        nodes.iter().all(|node| node.handle.are_disks_full())
    })
    .await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_drains_gets_no_leadership_and_does_not_count_for_the_quorum() {
    let cluster = Nodes::new(3, |_| {}).await;
    let nodes = cluster.start_all().await;
    nodes[0].write(1).await;
    eventually("all vote", || {
        let votes = |member: &super::Member| member.role == VotingRole::Voter;
        nodes
            .iter()
            .all(|node| node.handle.members().into_iter().filter(votes).count() == 3)
    })
    .await;
    let (leads, others) = split(&nodes, nodes[0].leader().await);
    let leader = &nodes[leads].handle;
    assert!(leader.has_quorum_without_this_node().await);
    nodes[others[0]].handle.set_drains(true);
    assert!(!leader.has_quorum_without_this_node().await);
    nodes[others[1]].handle.set_drains(true);
    assert!(!leader.transfer_leader().await);
    nodes[others[1]].handle.set_drains(false);
    assert!(leader.transfer_leader().await);
    assert_eq!(leader.status().leader, Some(nodes[others[1]].handle.node()));
    for node in nodes {
        node.stop().await;
    }
}
