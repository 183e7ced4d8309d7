//! Persistent sessions outlive their nodes: rounds of `kill -9` while their clients come and go on random nodes.
//!
//! Short: 3 rounds; long (`MAINSTAY_LONG=1`): 30. In turn the leader, a node with clients, and all three are killed.

use std::time::Duration;

use cluster_tests::harness::{DevCluster, Wanderers, long, run_test};

async fn kill(cluster: &mut DevCluster, round: usize) -> String {
    let leader = cluster.leader().await;
    let victims = match round % 3 {
        0 => vec![leader],
        1 => vec![(leader + 1) % 3],
        _ => vec![0, 1, 2],
    };
    for victim in &victims {
        cluster.kill_node(*victim).await;
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    for victim in &victims {
        cluster.restart_node(*victim);
    }
    for victim in &victims {
        cluster.ready(*victim, Duration::from_secs(40)).await;
    }
    format!("killed {victims:?}, the leader was n{leader}")
}

#[test]
fn persistent_sessions_lose_nothing_and_get_nothing_twice_while_nodes_are_killed() {
    let rounds = if long() { 30 } else { 3 };
    run_test(Duration::from_secs(120 + 40 * rounds as u64), async move {
        let mut cluster = DevCluster::start("sessions", 3).await;
        let login = cluster.file().broker.login();
        let addresses: Vec<String> = (0..3).map(|node| cluster.mqtt(node)).collect();
        let wanderers = Wanderers::start(&addresses, &login, "s/").await;
        for round in 0..rounds {
            tokio::time::sleep(Duration::from_secs(2)).await;
            println!("round {round}: {}", kill(&mut cluster, round).await);
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
        println!("{}", wanderers.settle(&[]).await);
    });
}
