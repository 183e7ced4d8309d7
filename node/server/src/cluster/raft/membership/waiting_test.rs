//! What nodes say of others that they wait for, and of a quorum that is lost.

use std::{sync::Arc, time::Duration};

use tokio::sync::mpsc;

use crate::cluster::raft::{
    NoQuorum,
    testing::{Node, Nodes, eventually},
};
use crate::cluster::transport::{
    ClusterListener, Endpoint, SharedClusterId,
    testing::{Ca, TestServer},
};

/// Elections of 400 to 600 ms and a lease: two of them pass in this time.
const TWO_ELECTIONS: Duration = Duration::from_millis(2_500);

/// The nodes that one waits for with a reason that has these words.
fn waits_for(node: &Node, why: &str) -> Vec<String> {
    let waiting = node.handle.waiting().into_iter();
    let told = waiting.filter(|one| one.reason.contains(why));
    told.map(|one| one.node.name).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_alone_of_three_asks_before_it_raises_the_term() {
    let cluster = Nodes::new(3, |_| {}).await;
    let mut nodes = cluster.start_all().await;
    nodes[0].write(1).await;
    let alone = nodes.remove(0);
    for node in nodes {
        node.stop().await;
    }
    let term = alone.group_view(|now| now.leader.is_some()).await.term;
    for _ in 0..3 {
        alone
            .handle
            .shared
            .raft
            .trigger()
            .elect(true)
            .await
            .unwrap();
    }
    let mut group_view = alone.handle.group_view();
    let raised = tokio::time::timeout(TWO_ELECTIONS, group_view.wait_for(|now| now.term > term));
    assert!(
        raised.await.is_err(),
        "the term was raised without a majority's pre-vote"
    );
    // It knows the last leader still, maybe itself, and says all the same that it has none.
    eventually("it says that the quorum is lost", || {
        alone.handle.no_quorum()
            == Some(NoQuorum {
                voters: 3,
                answering: 1,
                without_data: 0,
                in_other_cluster: 0,
                has_learners: false,
                is_removed: false,
            })
    })
    .await;
    eventually("it says who is missing", || {
        waits_for(&alone, "refused") == ["node-1", "node-2"]
    })
    .await;
    let back = cluster.start(1).await;
    alone.write(2).await;
    eventually("the quorum is back", || {
        alone.handle.no_quorum().is_none() && alone.handle.waiting().is_empty()
    })
    .await;
    back.stop().await;
    alone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_node_waits_for_its_cluster_and_says_for_whom() {
    let cluster = Nodes::new(3, |_| {}).await;
    let nodes = cluster.start_all().await;
    nodes[0].write(1).await;
    let cluster_id = nodes[0].file.cluster_id().get();
    for node in nodes {
        node.stop().await;
    }
    let data = cluster.folder.path().join("node-0");
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::create_dir(&data).unwrap();

    let wiped = cluster.start(0).await;
    eventually("the names of the others", || {
        let waiting = wiped.handle.waiting();
        let names: Vec<&str> = waiting.iter().map(|w| w.node.name.as_str()).collect();
        names == ["node-1", "node-2"] && waiting.iter().all(|w| w.reason.contains("refused"))
    })
    .await;
    // One that belongs to a cluster is no reason to found one either.
    let second = cluster.start(1).await;
    eventually("the cluster of the second", || {
        let waiting = wiped.handle.waiting();
        waiting
            .iter()
            .any(|w| w.reason.contains("belongs to cluster"))
    })
    .await;
    assert_eq!(wiped.file.cluster_id().get(), None);
    eventually("the second knows that the first is another one", || {
        let answering = second.handle.no_quorum().map(|found| found.answering);
        answering == Some(1) && waits_for(&second, "another data directory") == ["node-0"]
    })
    .await;

    let third = cluster.start(2).await;
    let index = third.write(2).await;
    wiped.seen("the write", |seen| seen.index >= index).await;
    assert_eq!(wiped.file.cluster_id().get(), cluster_id);
    eventually("nobody is waited for", || wiped.handle.waiting().is_empty()).await;
    for node in [wiped, second, third] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_says_why_each_of_the_others_is_no_help() {
    let mut cluster = Nodes::new(2, |settings| {
        // The first founds a cluster alone, and does not know the second.
        if settings.folder.ends_with("node-0") {
            settings.seeds.truncate(1);
        }
    })
    .await;
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let strange = Ca::new().credentials(cluster.folder.path(), "node-4");
    let any: std::net::SocketAddr = "127.0.0.1:0".parse().unwrap();
    let strange = ClusterListener::bind(any, &strange, SharedClusterId::default());
    let strange = strange.await.unwrap();
    for (name, address) in [
        ("node-2", "nobody.invalid:7400".to_owned()),
        ("node-3", silent.local_addr().unwrap().to_string()),
        ("node-4", strange.address().to_string()),
    ] {
        cluster.seeds.push(Endpoint {
            name: name.into(),
            address,
        });
    }
    let service = Arc::new(TestServer::default());
    tokio::spawn(strange.serve(service, mpsc::channel(1).0, std::future::pending()));
    let first = cluster.start(0).await;
    first.write(1).await;
    let second = cluster.start(1).await;
    for (name, why) in [
        ("node-0", "and this node is not in its cluster.seeds"),
        ("node-2", "its name was not found"),
        ("node-3", "no answer within 2 s"),
        ("node-4", "from a CA that this node does not trust"),
    ] {
        eventually(why, || waits_for(&second, why) == [name]).await;
    }
    for node in [first, second] {
        node.stop().await;
    }
}
