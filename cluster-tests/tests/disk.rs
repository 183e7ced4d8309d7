//! Small disks: what is set again and again does not fill them, what is deleted gives its room back, and what somebody else
//! fills costs nothing for good.
//!
//! Short: disks of 256 MB take twice their size. Long (`MAINSTAY_LONG=1`): disks of 1 GB take 250 kB messages for ten
//! minutes as fast as they can. Needs root, for the disks.

use std::{
    collections::{BTreeSet, VecDeque},
    ops::Range,
    process::Command,
    time::{Duration, Instant},
};

use cluster_tests::harness::{
    Client, Connecting, Received, ServedCluster, SmallDisk, http_get, long, mainstay, run_test,
    time_limit, until, with_long_timeouts,
};

const MB: u64 = 1_000_000;
const PICTURE: usize = 250_000;
/// Publishes without their answer.
const WINDOW: usize = 16;
/// The least that can be set.
const MIN_FREE: u64 = 16 << 20;
const LIMITS: &str = "[limits]\nmin_free_disk_bytes = 16777216\n";
/// A publisher that waits for room is closed after 10 s.
const CLOSED_WITHIN: Duration = Duration::from_secs(15);
const RESUMED_WITHIN: Duration = Duration::from_secs(30);

fn disks(count: usize, bytes: u64) -> Option<Vec<SmallDisk>> {
    let disks: Option<Vec<_>> = (0..count).map(|_| SmallDisk::mount(bytes)).collect();
    if disks.is_none() {
        eprintln!(
            "SKIPPED: a small disk cannot be mounted here (needs root); the disk's bounds are not tested"
        );
    }
    disks
}

async fn start(test: &str, disks: &[SmallDisk], limits: &str) -> ServedCluster {
    let folders: Vec<_> = disks.iter().map(|disk| Some(disk.path())).collect();
    ServedCluster::start_on(test, &folders, &with_long_timeouts(limits)).await
}

pub(super) async fn connect(cluster: &ServedCluster, node: usize, name: &str) -> Client {
    let connecting = Connecting::new(&cluster.mqtt(node), &cluster.broker(), name);
    connecting.open_within(RESUMED_WITHIN).await
}

/// The value that a topic keeps.
async fn kept(cluster: &ServedCluster, node: usize, topic: &str) -> Option<Vec<u8>> {
    let reader = connect(cluster, node, "reader").await;
    reader.subscribe_all(&[topic]).await;
    let found = reader.next_within(Duration::from_secs(10)).await;
    found.map(|message| message.payload)
}

async fn metric(cluster: &ServedCluster, node: usize, name: &str) -> Option<f64> {
    let metrics = http_get(&cluster.admin(node), "/metrics").await?.body;
    let line = metrics.lines().find_map(|line| line.strip_prefix(name))?;
    line.trim().parse().ok()
}

/// Sets one value again and again, as fast as it is acknowledged.
async fn set_again_and_again(test: &str, nodes: usize) {
    let (size, most, patience) = if long() {
        (1_000 * MB, u64::MAX, Duration::from_secs(600))
    } else {
        (256 * MB, 512 * MB, Duration::from_secs(120))
    };
    let limits = if long() { "" } else { LIMITS };
    let mark = if long() { 128 << 20 } else { MIN_FREE };
    let Some(disks) = disks(nodes, size) else {
        return;
    };
    let cluster = start(test, &disks, limits).await;
    let publisher = connect(&cluster, 0, "camera").await;
    let (mut number, mut least, mut slowest) = (0_u64, u64::MAX, Duration::ZERO);
    let mut picture = vec![7; PICTURE];
    let start = Instant::now();
    let mut waiting = VecDeque::new();
    while start.elapsed() < patience && number * (PICTURE as u64) < most {
        number += 1;
        picture[..8].copy_from_slice(&number.to_le_bytes());
        let sent = publisher.publish1("camera/last", &picture, true).await;
        let sent = sent.unwrap_or_else(|why| panic!("after {number} messages: {why}"));
        waiting.push_back((Instant::now(), sent));
        if waiting.len() == WINDOW
            && let Some((sent, answer)) = waiting.pop_front()
        {
            let acknowledged = answer.await;
            let at = acknowledged.unwrap_or_else(|why| panic!("after {number} messages: {why}"));
            slowest = slowest.max(at - sent);
        }
        let free = disks.iter().map(SmallDisk::free).min();
        least = least.min(free.unwrap_or_default());
    }
    for (_, answer) in waiting {
        answer.await.expect("it is acknowledged");
    }
    let took = start.elapsed();
    println!(
        "{nodes} nodes, disks of {} MB: {number} messages of 250 kB acknowledged in {took:.0?}, slowest {slowest:.0?}, \
         least free {} MB",
        size / MB,
        least / MB
    );
    for node in 0..nodes {
        assert!(cluster.is_ready(node).await, "n{node} is not ready");
    }
    assert!(least >= mark, "{least} bytes were free, less than {mark}");
    let last = kept(&cluster, nodes - 1, "camera/last").await;
    assert_eq!(
        last.map(|picture| picture[..8].to_vec()),
        Some(number.to_le_bytes().to_vec())
    );
    assert_eq!(metric(&cluster, 0, "mainstay_disks_full ").await, Some(0.0));
}

#[test]
fn one_node_takes_large_messages_for_as_long_as_they_come() {
    let most = Duration::from_secs(if long() { 800 } else { 180 });
    run_test(most, set_again_and_again("pictures-1", 1));
}

#[test]
fn three_nodes_take_large_messages_for_as_long_as_they_come() {
    let most = Duration::from_secs(if long() { 800 } else { 180 });
    run_test(most, set_again_and_again("pictures-3", 3));
}

#[test]
fn a_disk_that_somebody_else_fills_stops_what_is_stored_and_nothing_else() {
    run_test(Duration::from_secs(180), async {
        let Some(disks) = disks(1, 256 * MB) else {
            return;
        };
        let mut cluster = start("filled", &disks, LIMITS).await;
        let (publisher, live) = (
            connect(&cluster, 0, "publisher").await,
            connect(&cluster, 0, "live").await,
        );
        let store = async |client: &Client, payload: &[u8]| {
            let sent = client.publish1("kept", payload, true).await;
            sent.expect("the connection stands").await
        };
        store(&publisher, b"before").await.unwrap();
        publisher
            .publish1("old", b"value", true)
            .await
            .unwrap()
            .await
            .unwrap();

        let filled = disks[0].fill(MIN_FREE / 4 * 3);
        until("the node sees its disk", CLOSED_WITHIN, || async {
            (metric(&cluster, 0, "mainstay_disks_full ").await == Some(1.0)).then_some(())
        })
        .await;
        assert!(cluster.is_ready(0).await, "clients are served");
        live.subscribe_all(&["live"]).await;
        let sent = publisher.publish1("live", b"1", false).await.unwrap();
        sent.await.expect("what is not stored is acknowledged");
        assert_eq!(live.next().await.unwrap().payload, b"1");
        let cleared = publisher.publish1("old", b"", true).await.unwrap();
        cleared.await.expect("a value can be cleared");
        let seeded = Command::new(mainstay())
            .args(["node", "seed", "--data"])
            .arg(cluster.data(0))
            .arg("--file")
            .arg(another_registry(disks[0].path()))
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&seeded.stderr).into_owned();
        assert!(!seeded.status.success() && said.contains("disks"), "{said}");
        let refused =
            tokio::time::timeout(time_limit(CLOSED_WITHIN), store(&publisher, b"refused")).await;
        refused.expect("the wait is bounded").unwrap_err();

        drop(filled);
        let publisher = connect(&cluster, 0, "publisher").await;
        let resumed = tokio::time::timeout(RESUMED_WITHIN, store(&publisher, b"after")).await;
        resumed.expect("it goes on by itself").unwrap();

        // Nothing at all is free, and the process is killed there.
        let filled = disks[0].fill(0);
        let filler = tokio::time::timeout(Duration::from_secs(3), async {
            while store(&publisher, &[1; 200_000]).await.is_ok() {}
        });
        let _refused_or_waiting = filler.await;
        cluster.kill_node(0).await;
        cluster.start_node(0);
        tokio::time::sleep(Duration::from_secs(1)).await;
        drop(filled);
        cluster.ready(0, RESUMED_WITHIN).await;
        let value = kept(&cluster, 0, "kept").await.unwrap();
        assert!(
            value == b"after" || value == [1; 200_000],
            "{} bytes",
            value.len()
        );
        assert_eq!(kept(&cluster, 0, "old").await, None);
        let publisher = connect(&cluster, 0, "publisher").await;
        store(&publisher, b"last").await.unwrap();
    });
}

fn another_registry(folder: &std::path::Path) -> std::path::PathBuf {
    let file = folder.join("more.toml");
    let text = "folder = \"b1gtestfolder0000000\"\n\n[[registry]]\nid = \"aretestregistry00009\"\nname = \"more\"\n";
    std::fs::write(&file, text).expect("the disk has some room");
    file
}

#[test]
fn one_full_disk_of_three_costs_only_its_node() {
    run_test(Duration::from_secs(180), async {
        let Some(disks) = disks(3, 256 * MB) else {
            return;
        };
        let cluster = start("one-full", &disks, LIMITS).await;
        let full = cluster.leader(0).await;
        let others: Vec<usize> = (0..3).filter(|node| *node != full).collect();
        let filled = disks[full].fill(0);
        let (_, moved) = until("another node leads", RESUMED_WITHIN, || async {
            (cluster.leader(others[0]).await != full).then_some(())
        })
        .await;
        let publisher = connect(&cluster, others[0], "publisher").await;
        let mut slowest = Duration::ZERO;
        // More than the full node could put into the log that it has.
        for number in 0..400_u64 {
            let mut payload = vec![3; PICTURE];
            payload[..8].copy_from_slice(&number.to_le_bytes());
            let sent = Instant::now();
            let answer = publisher.publish1("kept", &payload, true).await.unwrap();
            slowest = slowest.max(answer.await.expect("two nodes are enough") - sent);
        }
        for node in &others {
            assert!(cluster.is_ready(*node).await, "n{node} is not ready");
        }
        let status = cluster.status(others[0]).await.expect("it answers");
        assert_eq!(status.low_disks.len(), 1, "{status:?}");
        drop(filled);
        let back = cluster.ready(full, RESUMED_WITHIN).await;
        let value = kept(&cluster, full, "kept").await.unwrap();
        assert_eq!(value[..8], 399_u64.to_le_bytes());
        println!(
            "leader moved after {moved:.1?}, slowest message {slowest:.1?}, back after {back:.1?}"
        );
    });
}

/// Waits until a node says that the cluster refuses what makes its state larger, or no longer does.
async fn disks_full(cluster: &ServedCluster, full: bool, most: Duration) {
    let wanted = Some(if full { 1.0 } else { 0.0 });
    until(&format!("disks_full is {full}"), most, || async {
        (metric(cluster, 0, "mainstay_disks_full ").await == wanted).then_some(())
    })
    .await;
}

/// Publishes numbered messages, some at a time; gives how many were acknowledged before one was not.
pub(super) async fn publish_numbered(
    client: &Client,
    topic: impl Fn(u64) -> String,
    size: usize,
    numbers: Range<u64>,
    retain: bool,
) -> u64 {
    let (mut waiting, mut acknowledged) = (VecDeque::new(), 0);
    // Filling memory takes 400,000 small messages, so each sync has to cover many.
    let window = if size < 1_000 { 16 * WINDOW } else { WINDOW };
    for number in numbers.start..numbers.end + window as u64 {
        if number < numbers.end {
            let mut payload = vec![9; size];
            let head = number.to_le_bytes();
            let length = size.min(head.len());
            payload[..length].copy_from_slice(&head[..length]);
            let Ok(sent) = client.publish1(&topic(number), &payload, retain).await else {
                return acknowledged;
            };
            waiting.push_back(sent);
        }
        if waiting.len() > window || number >= numbers.end {
            let Some(answer) = waiting.pop_front() else {
                break;
            };
            if answer.await.is_err() {
                return acknowledged;
            }
            acknowledged += 1;
        }
    }
    acknowledged
}

#[test]
fn a_cluster_whose_values_are_cleared_stores_again() {
    run_test(Duration::from_secs(120), async {
        let Some(disks) = disks(1, 256 * MB) else {
            return;
        };
        let cluster = start("cleared", &disks, LIMITS).await;
        let publisher = connect(&cluster, 0, "publisher").await;
        let topic = |number: u64| format!("kept/{number}");
        // More than the disk has; the publisher is closed when it has waited for room in vain.
        let stored = publish_numbered(&publisher, topic, 200_000, 0..1_300, true).await;
        assert!(stored < 1_300, "a disk of 256 MB took {stored} values");
        disks_full(&cluster, true, RESUMED_WITHIN).await;
        let publisher = connect(&cluster, 0, "publisher").await;
        let all = stored + 2 * WINDOW as u64;
        let cleared = publish_numbered(&publisher, topic, 0, 0..all, true).await;
        assert_eq!(cleared, all, "a value can be cleared");
        disks_full(&cluster, false, RESUMED_WITHIN).await;
        let again = publish_numbered(&publisher, topic, 200_000, 0..stored / 2, true).await;
        assert_eq!(again, stored / 2, "as much as before fits again");
        println!("{stored} values of 200 kB, cleared, and {again} again");
    });
}

/// Takes messages of the session "away" until none of these is missing, or until `is_over`; connects again whenever it is
/// closed.
async fn take_queue(
    cluster: &ServedCluster,
    missing: &mut BTreeSet<u64>,
    is_over: impl Fn() -> bool,
) {
    let away = Connecting::new(&cluster.mqtt(0), &cluster.broker(), "away").kept();
    let mut has_all = missing.is_empty();
    let mut take = |message: &Received| {
        let (head, _) = message.payload.split_first_chunk().expect("it is numbered");
        missing.remove(&u64::from_le_bytes(*head));
        missing.is_empty()
    };
    while !has_all && !is_over() {
        let client = away.open_within(RESUMED_WITHIN).await;
        while !has_all
            && !is_over()
            && let Some(message) = client.next_within(Duration::from_secs(2)).await
        {
            has_all = take(&message);
        }
        for message in client.finish().await {
            has_all = take(&message);
        }
    }
}

#[test]
fn a_full_disk_holds_up_queues_and_does_not_end_the_node() {
    run_test(Duration::from_secs(150), async {
        let Some(disks) = disks(1, 512 * MB) else {
            return;
        };
        let limits = format!("{LIMITS}queue_memory_bytes = 1048576\nmax_payload_bytes = 4000000\n");
        let mut cluster = start("queues", &disks, &limits).await;
        let away = Connecting::new(&cluster.mqtt(0), &cluster.broker(), "away").kept();
        let client = away.open_within(RESUMED_WITHIN).await;
        client.subscribe_all(&["work"]).await;
        client.disconnect().await;
        let publisher = connect(&cluster, 0, "publisher").await;
        let topic = |_| "work".to_owned();
        let queued = publish_numbered(&publisher, topic, 1_000, 0..20_000, false).await;
        assert_eq!(queued, 20_000);

        // What the client takes now cannot be removed from the disk.
        let filled = disks[0].fill(0);
        let mut missing = (0..20_000).collect();
        let waits = || cluster.logs().contains("queued messages stay in memory");
        take_queue(&cluster, &mut missing, waits).await;
        assert!(cluster.is_running(0), "{}", cluster.logs());
        drop(filled);
        take_queue(&cluster, &mut missing, || false).await;

        // Somebody else fills the disk while payloads of several MB are on their way to it.
        for round in 1..=3 {
            cluster.ready(0, RESUMED_WITHIN).await;
            let publisher = connect(&cluster, 0, "publisher").await;
            let first = round * 100_000;
            let publishing =
                publish_numbered(&publisher, topic, 4_000_000, first..first + 12, false);
            let filling = async {
                tokio::time::sleep(Duration::from_millis(100 * round)).await;
                let filled = disks[0].fill(0);
                tokio::time::sleep(Duration::from_secs(1)).await;
                drop(filled);
            };
            let (acknowledged, ()) = tokio::join!(publishing, filling);
            assert!(cluster.is_running(0), "{}", cluster.logs());
            let mut missing = (first..first + acknowledged).collect();
            take_queue(&cluster, &mut missing, || false).await;
        }
    });
}
