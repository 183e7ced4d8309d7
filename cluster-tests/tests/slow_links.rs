//! Clusters on slow networks and disks serve, or name the setting that they need.

use std::{process::Command, time::Duration};

use cluster_tests::harness::{
    Connecting, ServedCluster, SlowSyncs, Tool, Wire, mainstay, run_test, until,
};

const SOON: Duration = Duration::from_secs(60);
const TEST: Duration = Duration::from_secs(240);
/// 3 Mbit/s.
const THIN_LINE: Wire = Wire::Limit(375_000);

/// Publishes retained messages through a node, which must not close the client.
async fn publish(cluster: &ServedCluster, node: usize, count: usize, bytes: usize) {
    cluster.ready(node, SOON).await;
    let client = Connecting::new(&cluster.mqtt(node), &cluster.broker(), "publisher");
    let client = client.open_within(SOON).await;
    for number in 0..count {
        let (topic, payload) = (number.to_string(), vec![7; bytes]);
        let sent = client.publish1(&topic, &payload, true).await;
        sent.expect("it is sent").await.expect("a PUBACK");
    }
}

/// All three nodes serve, and the other two do after the leader was killed.
async fn assert_serves_and_fails_over(cluster: &mut ServedCluster) {
    for node in 0..3 {
        publish(cluster, node, 2, 10).await;
    }
    let leader = cluster.leader(0).await;
    cluster.kill_node(leader).await;
    let survivor = (leader + 1) % 3;
    until("another node leads", SOON, || async {
        let now = cluster.status(survivor).await?.leader?;
        (now != format!("n{leader}")).then_some(())
    })
    .await;
    until("a message is acknowledged", SOON, || async {
        let client = Connecting::new(&cluster.mqtt(survivor), &cluster.broker(), "later");
        let client = client.open().await.ok()?;
        client.publish1("later", b"1", true).await.ok()?.await.ok()
    })
    .await;
}

async fn wait_for_warning(cluster: &ServedCluster, node: usize, words: &str) {
    until(words, SOON, || async {
        let warnings = cluster.status(node).await?.warnings;
        warnings
            .iter()
            .any(|line| line.contains(words))
            .then_some(())
    })
    .await;
}

fn set_round_trip(cluster: &ServedCluster, millis: u64) {
    let one_way = Wire::Delay(Duration::from_millis(millis / 2));
    (0..3).for_each(|node| cluster.proxy().set_around(node, one_way));
}

async fn restart_all(cluster: &mut ServedCluster, flags: &[&str]) {
    for node in 0..3 {
        cluster.kill_node(node).await;
    }
    for node in 0..3 {
        cluster.set_program(node, &mainstay(), flags);
        cluster.start_node(node);
    }
}

#[test]
fn nodes_200_ms_apart_serve_by_default() {
    run_test(TEST, async {
        let mut cluster = ServedCluster::start("200-ms", 3, "").await;
        set_round_trip(&cluster, 200);
        restart_all(&mut cluster, &[]).await;
        assert_serves_and_fails_over(&mut cluster).await;
    });
}

#[test]
#[ignore = "long form: leaves a heartbeat only 100 ms to spare"]
fn a_burst_of_latency_closes_no_client() {
    run_test(TEST, async {
        let cluster = ServedCluster::start("latency-burst", 3, "").await;
        let client = Connecting::new(&cluster.mqtt(0), &cluster.broker(), "idle");
        let client = client.open_within(SOON).await;
        // Above 600 ms, the leader takes no writes, whose responses would confirm it too.
        set_round_trip(&cluster, 650);
        tokio::time::sleep(Duration::from_millis(3_800)).await;
        set_round_trip(&cluster, 0);
        let sent = client.publish1("later", b"1", true).await;
        sent.expect("it is sent").await.expect("a PUBACK");
    });
}

#[test]
fn nodes_300_ms_apart_serve_with_the_setting_that_the_status_names() {
    run_test(TEST, async {
        let mut cluster = ServedCluster::start("300-ms", 3, "").await;
        set_round_trip(&cluster, 300);
        wait_for_warning(&cluster, 0, "set timing.scale = 2").await;
        restart_all(&mut cluster, &["--set", "timing.scale=2"]).await;
        assert_serves_and_fails_over(&mut cluster).await;
    });
}

#[test]
fn nodes_with_400_ms_syncs_serve_with_the_setting_that_the_status_names() {
    async fn slow_down(strace: &Tool, cluster: &ServedCluster) -> Vec<SlowSyncs> {
        let mut all = Vec::new();
        for node in 0..3 {
            all.push(
                SlowSyncs::attach(strace, cluster.pid(node), Duration::from_millis(400)).await,
            );
        }
        all
    }
    let Some(strace) = Tool::find("strace") else {
        return;
    };
    run_test(TEST, async {
        let mut cluster = ServedCluster::start("400-ms-syncs", 3, "").await;
        let slow = slow_down(&strace, &cluster).await;
        until("the status names the setting", SOON, || async {
            // Each CONNECT is a write, whether it is accepted in time or not.
            let _ = Connecting::new(&cluster.mqtt(0), &cluster.broker(), "c")
                .open()
                .await;
            let warnings = cluster.status(0).await?.warnings;
            warnings
                .iter()
                .any(|line| line.contains("set timing.scale = 3"))
                .then_some(())
        })
        .await;
        drop(slow);
        restart_all(&mut cluster, &["--set", "timing.scale=3"]).await;
        let _slow = slow_down(&strace, &cluster).await;
        assert_serves_and_fails_over(&mut cluster).await;
    });
}

#[test]
fn a_leader_with_a_slow_network_is_replaced() {
    run_test(TEST, async {
        let cluster = ServedCluster::start("far-leader", 3, "").await;
        let leader = cluster.leader(0).await;
        cluster
            .proxy()
            .set_around(leader, Wire::Delay(Duration::from_millis(200)));
        let other = (leader + 1) % 3;
        until("another node leads", Duration::from_secs(30), || async {
            let now = cluster.status(other).await?.leader?;
            (now != format!("n{leader}") && cluster.is_ready(other).await).then_some(())
        })
        .await;
    });
}

#[test]
fn a_follower_on_a_thin_line_catches_up_on_large_messages() {
    run_test(TEST, async {
        let mut cluster = ServedCluster::start("thin-line", 3, "").await;
        let leader = cluster.leader(0).await;
        let follower = (leader + 1) % 3;
        cluster.term_node(follower, SOON).await;
        // 11 s at this rate.
        publish(&cluster, leader, 16, 250_000).await;
        cluster.proxy().set_around(follower, THIN_LINE);
        cluster.start_node(follower);
        let took = cluster.ready(follower, SOON).await;
        println!("4 MB at 3 Mbit/s: ready after {took:.1?}");
    });
}

#[test]
fn a_join_on_a_thin_line_shows_its_progress() {
    run_test(TEST, async {
        let mut cluster = ServedCluster::start_first("thin-join", 2, 1, "").await;
        publish(&cluster, 0, 20, 250_000).await;
        // A restored node has its state in a snapshot alone.
        let (data, backup) = (cluster.data(0), cluster.data(0).with_extension("backup"));
        let backup_command = |verb| {
            let mut command = Command::new(mainstay());
            let output = command
                .args(["backup", verb])
                .arg(&backup)
                .arg("--data")
                .arg(&data)
                .output()
                .unwrap();
            assert!(output.status.success(), "{output:?}");
        };
        backup_command("create");
        cluster.term_node(0, SOON).await;
        cluster.wipe_node(0);
        backup_command("restore");
        cluster.start_node(0);
        cluster.ready(0, SOON).await;

        cluster.proxy().set_around(1, THIN_LINE);
        cluster.start_node(1);
        for node in [0, 1] {
            until("the status shows the progress", SOON, || async {
                let lines = cluster.status(node).await?.under_way;
                let shows = |line: &String| {
                    line.starts_with("n1 receives a snapshot: ") && !line.contains(": 0.0 of")
                };
                lines.iter().any(shows).then_some(())
            })
            .await;
        }
        cluster.ready(1, SOON).await;
    });
}
