//! SIGKILL with an immediate restart, of the leader and of all nodes, under load: every node has every acknowledged message,
//! and the Raft logs match byte for byte.
//!
//! In half of the rounds the leader's syncs are slow, so that followers have entries that the leader has not written yet.
//! Short: 4 rounds; long (`MAINSTAY_LONG=1`): 200.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use cluster_tests::harness::{
    Connecting, Login, ServedCluster, SlowSyncs, Tool, long, run_test, until,
};
use tokio::task::JoinSet;

const NODES: usize = 3;
const PUBLISHERS: usize = 9;
/// Acknowledgements before the kill, and again after it.
const MESSAGES: usize = 300;
/// Enough for the followers to be ahead of the leader on a busy machine too.
const SYNC_DELAY: Duration = Duration::from_millis(100);
const DEADLINE: Duration = Duration::from_secs(60);

type Topics = Arc<Mutex<BTreeSet<String>>>;

/// Publishes retained messages, each on a topic of its own, and reconnects when its node is killed.
async fn publish(address: String, login: Login, prefix: String, acknowledged: Topics) {
    let mut number = 0;
    loop {
        if let Ok(client) = Connecting::new(&address, &login, &prefix).open().await {
            loop {
                number += 1;
                let topic = format!("{prefix}/{number}");
                let Ok(puback) = client.publish1(&topic, topic.as_bytes(), true).await else {
                    break;
                };
                if puback.await.is_err() {
                    break;
                }
                acknowledged.lock().expect("no panic").insert(topic);
            }
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn wait_for_more(acknowledged: &Topics) {
    let count = || acknowledged.lock().expect("no panic").len();
    let wanted = count() + MESSAGES;
    until("messages are acknowledged", DEADLINE, || async {
        (count() >= wanted).then_some(())
    })
    .await;
}

/// The topics among `expected` for which a node has no retained message.
async fn missing_on(
    cluster: &ServedCluster,
    node: usize,
    filter: &str,
    expected: &BTreeSet<String>,
) -> BTreeSet<String> {
    let reader = Connecting::new(&cluster.mqtt(node), &cluster.broker(), "reader");
    let reader = reader.open_within(DEADLINE).await;
    reader.subscribe_all(&[filter]).await;
    let mut missing = expected.clone();
    while !missing.is_empty()
        && let Some(message) = reader.next_within(Duration::from_secs(10)).await
    {
        assert_eq!(message.payload, message.topic.as_bytes());
        missing.remove(&message.topic);
    }
    missing
}

/// Every entry that was written to the segments of a node, by index and term.
fn entries(data: &Path) -> BTreeMap<(u64, u64), Vec<u8>> {
    let number = |bytes: &[u8]| {
        let bytes = bytes.iter().rev();
        bytes.fold(0, |number, byte| number << 8 | u64::from(*byte))
    };
    let mut entries = BTreeMap::new();
    for file in data.join("log").read_dir().expect("a log").flatten() {
        if file.path().extension().is_none_or(|end| end != "segment") {
            continue;
        }
        // It may have been purged since.
        let Ok(segment) = std::fs::read(file.path()) else {
            continue;
        };
        let (mut sequence, mut frames) = (number(&segment[24..32]), &segment[40..]);
        while frames.len() >= 16 && number(&frames[8..16]) == sequence {
            let Some((mut records, rest)) =
                frames[16..].split_at_checked(number(&frames[..4]) as usize)
            else {
                break;
            };
            (sequence, frames) = (sequence + 1, rest);
            // The checksum leaves out a write that is in progress or was interrupted.
            while records.len() >= 12
                && let Some((record, rest)) =
                    records.split_at_checked(12 + number(&records[..4]) as usize)
                && u64::from(crc32c::crc32c(&record[8..])) == number(&record[4..8])
            {
                if let [2, _, _, _, entry @ ..] = &record[8..] {
                    entries.insert(
                        (number(&entry[..8]), number(&entry[10..18])),
                        entry.to_vec(),
                    );
                }
                records = rest;
            }
        }
    }
    entries
}

fn assert_logs_match(cluster: &ServedCluster, round: usize) {
    let logs: Vec<_> = (0..NODES).map(|n| entries(&cluster.data(n))).collect();
    for (a, b) in [(0, 1), (0, 2), (1, 2)] {
        let shared = logs[a].keys().filter(|id| logs[b].contains_key(id));
        assert!(shared.clone().count() > 0, "n{a} and n{b} share no entry");
        let forked: Vec<_> = shared.filter(|id| logs[a][id] != logs[b][id]).collect();
        assert!(
            forked.is_empty(),
            "round {round}: n{a} and n{b} have different entries at (index, term) {forked:?}"
        );
    }
}

async fn rounds(count: usize) {
    let Some(strace) = Tool::find("strace") else {
        return;
    };
    let mut cluster = ServedCluster::start("restart-at-once", NODES as u16, "").await;
    let mut all = BTreeSet::new();
    for round in 0..count {
        let leader = cluster.leader(0).await;
        let slow = match round % 4 < 2 {
            true => Some(SlowSyncs::attach(&strace, cluster.pid(leader), SYNC_DELAY).await),
            false => None,
        };
        let acknowledged = Topics::default();
        let mut publishers = JoinSet::new();
        for number in 0..PUBLISHERS {
            let (address, prefix) = (cluster.mqtt(number % NODES), format!("{round}/{number}"));
            let topics = Arc::clone(&acknowledged);
            publishers.spawn(publish(address, cluster.broker(), prefix, topics));
        }
        wait_for_more(&acknowledged).await;

        let killed = match round % 2 {
            0 => vec![leader],
            // The leader first, so that it is back before the others elect a new one.
            _ => (0..NODES).map(|n| (leader + n) % NODES).collect(),
        };
        for node in &killed {
            cluster.signal(*node, rustix::process::Signal::KILL);
        }
        for node in &killed {
            cluster.kill_node(*node).await;
        }
        drop(slow);
        killed.iter().for_each(|node| cluster.start_node(*node));
        for node in 0..NODES {
            cluster.ready(node, DEADLINE).await;
        }
        wait_for_more(&acknowledged).await;
        publishers.shutdown().await;
        assert_logs_match(&cluster, round);

        let acknowledged = acknowledged.lock().expect("no panic").clone();
        for node in 0..NODES {
            let missing = missing_on(&cluster, node, &format!("{round}/#"), &acknowledged).await;
            assert!(
                missing.is_empty(),
                "round {round}: n{node} lacks {} of {} acknowledged messages: {missing:?}",
                missing.len(),
                acknowledged.len()
            );
        }
        all.extend(acknowledged);
    }
    for node in 0..NODES {
        let missing = missing_on(&cluster, node, "#", &all).await;
        assert!(missing.is_empty(), "n{node} has lost {missing:?} since");
    }
    println!(
        "{count} rounds: {} acknowledged messages, all on every node",
        all.len()
    );
}

#[test]
fn no_acknowledged_message_is_lost_when_killed_nodes_restart_at_once() {
    let count = if long() { 200 } else { 4 };
    run_test(Duration::from_secs(30) * count as u32, rounds(count));
}
