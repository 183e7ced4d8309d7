//! A node whose data directory is shortened, damaged, older than it was, or a clone: it does not serve, and names the remedy.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use cluster_tests::harness::{
    Connecting, ServedCluster, Wire, http_get, mainstay, run_test, until,
};
use rustix::process::Signal;

const SOON: Duration = Duration::from_secs(30);
const TEST: Duration = Duration::from_secs(180);
const REMEDY: &str = "start this node with an empty one";

type Damage<'a> = &'a dyn Fn(&Path);

/// Publishes retained messages on the topics `numbers`, through a node.
async fn publish(cluster: &ServedCluster, node: usize, numbers: std::ops::Range<usize>) {
    let client = Connecting::new(&cluster.mqtt(node), &cluster.broker(), "publisher");
    let client = client.open_within(SOON).await;
    for number in numbers {
        let topic = number.to_string();
        let sent = client.publish1(&topic, &[7; 100], true).await;
        sent.expect("it is sent").await.expect("a PUBACK");
    }
}

/// Waits until a node serves, and has `count` retained messages.
async fn assert_serves(cluster: &ServedCluster, node: usize, count: usize) {
    cluster.ready(node, SOON).await;
    let client = Connecting::new(&cluster.mqtt(node), &cluster.broker(), "reader");
    let client = client.open_within(SOON).await;
    client.subscribe_all(&["#"]).await;
    for received in 0..count {
        let message = client.next_within(SOON).await;
        assert!(message.is_some(), "n{node} has {received} of {count}");
    }
}

/// Starts a node, which must exit with an error that has these words.
async fn assert_refuses(cluster: &mut ServedCluster, node: usize, words: &[&str]) {
    let before = cluster.logs();
    cluster.start_node(node);
    assert_eq!(
        cluster
            .ended_node(node, SOON)
            .await
            .expect("it was started")
            .code,
        Some(1)
    );
    let after = cluster.logs();
    for word in words {
        let is_new = after.matches(word).count() > before.matches(word).count();
        assert!(is_new, "no {word:?} in\n{after}");
    }
}

fn run(command: &mut Command) {
    let output = command.output().expect("the command is there");
    assert!(output.status.success(), "{command:?}: {output:?}");
}

/// Replaces `to` with a copy of `from`.
fn copy(from: &Path, to: &Path) {
    let _was_not_there = fs::remove_dir_all(to);
    run(Command::new("cp").arg("-a").arg(from).arg(to));
}

/// The last file of a directory with this extension.
fn newest(directory: &Path, extension: &str) -> PathBuf {
    let files = directory.read_dir().expect("the directory").flatten();
    let files = files.map(|file| file.path());
    let matching = files.filter(|file| file.extension().is_some_and(|end| end == extension));
    matching.max().expect("there is such a file")
}

/// Changes the newest segment; `change` gets its bytes and the middle of what was written.
fn change_log(data: &Path, change: impl FnOnce(&mut Vec<u8>, usize)) {
    let file = newest(&data.join("log"), "segment");
    let mut bytes = fs::read(&file).expect("the segment");
    let written = bytes.iter().rposition(|byte| *byte != 0).expect("frames");
    change(&mut bytes, written / 2);
    fs::write(file, bytes).expect("the segment is writable");
}

fn flip_bit_of_snapshot(data: &Path) {
    let file = newest(&data.join("snapshots"), "snapshot");
    let mut bytes = fs::read(&file).expect("the snapshot");
    *bytes.last_mut().expect("it is not empty") ^= 1;
    fs::write(file, bytes).expect("the snapshot is writable");
}

#[test]
fn a_shortened_missing_or_damaged_log_is_refused_until_the_loss_is_accepted() {
    run_test(TEST, async {
        let mut cluster = ServedCluster::start("shortened", 1, "").await;
        publish(&cluster, 0, 0..200).await;
        cluster.term_node(0, SOON).await;
        let (data, whole) = (cluster.data(0), cluster.data(0).with_extension("whole"));
        copy(&data, &whole);
        let truncate = |data: &Path| change_log(data, |bytes, middle| bytes.truncate(middle));
        let remove_log = |data: &Path| fs::remove_dir_all(data.join("log")).unwrap();
        // 0.2.0 did not write this file.
        let forget_end = |data: &Path| drop(fs::remove_file(data.join("log-end.toml")));
        let damages: [(&str, Damage); 7] = [
            ("the file was truncated", &truncate),
            ("has no log", &remove_log),
            ("the file was truncated", &|data| {
                [truncate, forget_end].iter().for_each(|step| step(data))
            }),
            ("has no log", &|data| {
                [remove_log, forget_end].iter().for_each(|step| step(data))
            }),
            ("had been synced", &|data| {
                change_log(data, |bytes, middle| bytes[middle..].fill(0))
            }),
            ("is damaged at offset", &|data| {
                change_log(data, |bytes, middle| bytes[middle] ^= 1)
            }),
            ("node.toml was lost", &|data| {
                fs::remove_file(data.join("node.toml")).unwrap()
            }),
        ];
        for (words, damage) in damages {
            copy(&whole, &data);
            damage(&data);
            for _attempt in 0..2 {
                assert_refuses(&mut cluster, 0, &[words, REMEDY, "mainstay backup restore"]).await;
            }
        }

        copy(&whole, &data);
        truncate(&data);
        let mut recover = Command::new(mainstay());
        recover
            .args(["cluster", "recover", "--yes", "--data"])
            .arg(&data);
        let output = recover
            .arg("--config")
            .arg(cluster.config_file(0))
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success() && said.contains("the file was truncated"),
            "{output:?}"
        );
        cluster.start_node(0);
        assert_serves(&cluster, 0, 50).await;
    });
}

#[test]
fn a_node_without_its_log_does_not_elect_one_that_was_offline() {
    run_test(TEST, async {
        let mut cluster = ServedCluster::start("no-log", 3, "").await;
        cluster.term_node(2, SOON).await;
        publish(&cluster, 0, 0..100).await;
        for node in [0, 1] {
            cluster.kill_node(node).await;
        }
        fs::remove_dir_all(cluster.data(1).join("log")).unwrap();
        cluster.start_node(2);
        assert_refuses(&mut cluster, 1, &["has no log", REMEDY]).await;
        assert!(!cluster.is_ready(2).await);

        cluster.start_node(0);
        cluster.wipe_node(1);
        cluster.start_node(1);
        for node in 0..3 {
            assert_serves(&cluster, node, 100).await;
        }
    });
}

/// Copies the data directory of a running node atomically.
fn copy_running(cluster: &ServedCluster, node: usize, to: &Path) {
    cluster.signal(node, Signal::STOP);
    copy(&cluster.data(node), to);
    cluster.signal(node, Signal::CONT);
}

#[test]
fn a_follower_on_an_older_disk_stops_and_rejoins_empty() {
    run_test(TEST, async {
        let mut cluster = ServedCluster::start("older-follower", 3, "").await;
        let leader = cluster.leader(0).await;
        let follower = (leader + 1) % 3;
        let older = cluster.data(follower).with_extension("older");
        copy_running(&cluster, follower, &older);
        publish(&cluster, follower, 0..100).await;
        cluster.kill_node(follower).await;
        copy(&older, &cluster.data(follower));
        assert_refuses(&mut cluster, follower, &["is an older copy", REMEDY]).await;

        // It remembers, so it stays out when nobody else knows any more.
        let others = [leader, (leader + 2) % 3];
        for node in others {
            cluster.kill_node(node).await;
        }
        assert_refuses(&mut cluster, follower, &["is an older copy", REMEDY]).await;
        cluster.wipe_node(follower);
        (0..3).for_each(|node| cluster.start_node(node));
        for node in 0..3 {
            assert_serves(&cluster, node, 100).await;
        }
    });
}

#[test]
fn a_leader_on_an_older_disk_loses_nothing() {
    run_test(TEST, async {
        let mut cluster = ServedCluster::start("older-leader", 3, "").await;
        let leader = cluster.leader(0).await;
        let older = cluster.data(leader).with_extension("older");
        copy_running(&cluster, leader, &older);
        publish(&cluster, leader, 0..50).await;
        cluster.kill_node(leader).await;
        copy(&older, &cluster.data(leader));
        cluster.start_node(leader);
        // A peer may know that the disk is older; else the node catches up as a follower.
        let is_settled = || {
            let (has_stopped, admin) = (!cluster.is_running(leader), cluster.admin(leader));
            async move {
                let ready = http_get(&admin, "/readyz").await;
                (has_stopped || ready?.status == 200).then_some(has_stopped)
            }
        };
        if until("the node serves or stops", SOON, is_settled).await.0 {
            cluster.wipe_node(leader);
            cluster.start_node(leader);
        }
        cluster.ready(leader, SOON).await;
        publish(&cluster, leader, 50..150).await;
        for node in 0..3 {
            assert_serves(&cluster, node, 150).await;
        }
    });
}

#[test]
fn a_clone_of_the_leader_stops_and_the_cluster_goes_on() {
    run_test(TEST, async {
        let mut cluster = ServedCluster::start_first("clone", 4, 3, "").await;
        let leader = cluster.leader(0).await;
        publish(&cluster, leader, 0..50).await;
        copy_running(&cluster, leader, &cluster.data(3));
        let name = format!("node.name=n{leader}");
        let advertise = format!("cluster.advertise={}", cluster.proxy().address(leader));
        for flags in [
            &["--set", &name, "--set", &advertise][..],
            &["--set", &name],
        ] {
            cluster.set_program(3, &mainstay(), flags);
            assert_refuses(&mut cluster, 3, &["clone"]).await;
        }
        publish(&cluster, leader, 50..100).await;
        for node in 0..3 {
            assert_serves(&cluster, node, 100).await;
        }
    });
}

#[test]
fn a_clone_that_cannot_campaign_stops_if_it_reaches_the_original_or_another_node() {
    run_test(TEST, async {
        let mut cluster = ServedCluster::start_first("silent-clone", 4, 3, "").await;
        for reaches_original in [true, false] {
            let leader = cluster.leader(0).await;
            copy_running(&cluster, leader, &cluster.data(3));
            // The copy now lacks committed entries, so it sends no Raft message.
            publish(&cluster, leader, 0..10).await;
            cluster.proxy().heal();
            for node in (0..3).filter(|node| (*node == leader) != reaches_original) {
                cluster.proxy().set(3, node, Wire::Reset);
            }
            cluster.set_program(3, &mainstay(), &["--set", &format!("node.name=n{leader}")]);
            // If the pause for the copy cost the leadership, the new leader reports an older copy instead of a clone.
            assert_refuses(&mut cluster, 3, &["the consensus has stopped"]).await;
        }
        for node in 0..3 {
            assert_serves(&cluster, node, 10).await;
        }
    });
}

#[test]
fn a_damaged_snapshot_is_replaced_from_memory_or_refused_at_the_start() {
    run_test(TEST, async {
        let mut cluster = ServedCluster::start_first("snapshot", 2, 1, "").await;
        publish(&cluster, 0, 0..100).await;
        // A restored node has its state in a snapshot alone.
        let backup = cluster.data(0).with_extension("backup");
        let backup_command = |verb, data| {
            run(Command::new(mainstay())
                .args(["backup", verb])
                .arg(&backup)
                .arg("--data")
                .arg(data));
        };
        backup_command("create", cluster.data(0));
        cluster.term_node(0, SOON).await;
        cluster.wipe_node(0);
        backup_command("restore", cluster.data(0));
        cluster.start_node(0);
        cluster.ready(0, SOON).await;

        flip_bit_of_snapshot(&cluster.data(0));
        cluster.start_node(1);
        assert_serves(&cluster, 1, 100).await;
        assert!(cluster.logs().contains("is written again from memory"));
        cluster.term_node(0, SOON).await;
        cluster.start_node(0);
        assert_serves(&cluster, 0, 100).await;

        cluster.term_node(1, SOON).await;
        flip_bit_of_snapshot(&cluster.data(1));
        assert_refuses(&mut cluster, 1, &["is damaged at offset", REMEDY]).await;
        fs::remove_dir_all(cluster.data(1).join("snapshots")).unwrap();
        assert_refuses(&mut cluster, 1, &["has no snapshot", REMEDY]).await;
    });
}
