//! Replicas whose states differ are noticed, and healthy ones are never accused.
//!
//! States are damaged on the disk of a stopped node, in a way that keeps all checksums valid.

use std::{
    fs,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use cluster_tests::harness::{
    Client, Connecting, ServedCluster, Temporary, Traffic, http_get, mainstay, metric,
    released_mainstay, run_test, until,
};
use serde::Deserialize;
use tokio::task::JoinSet;

const TEST_WITHIN: Duration = Duration::from_secs(240);
/// For a node to start or stop, and for a diverged one to be out of service.
const MINUTE: Duration = Duration::from_secs(60);

const TOPIC: &str = "value";
const VALUE: &[u8] = b"the acknowledged value, which all replicas must hold";
/// Close to the largest payload that a broker accepts by default.
const LARGE: &[u8] = &[b'.'; 250_000];
/// The generator polynomial of CRC-32C. XOR with it changes data, but no CRC-32C over that data.
const CRC_NEUTRAL: [u8; 5] = [0xf1, 0x76, 0xec, 0x05, 0x01];

const DIVERGED: &str = "mainstay_consistency_diverged";
const CONFLICT: &str = "mainstay_consistency_conflict";
const MISMATCHES: &str = "mainstay_consistency_entry_mismatches_total";

#[test]
fn a_damaged_follower_goes_out_of_service_keeps_its_data_and_rejoins_empty() {
    run_test(TEST_WITHIN, async {
        let mut cluster = ServedCluster::start("diverged-follower", 3, "").await;
        publish(&cluster, 0, TOPIC, VALUE).await;
        let healthy = cluster.leader(0).await;
        let damaged = (healthy + 1) % 3;
        all_consistent(&cluster, damaged).await;

        cluster.term_node(damaged, MINUTE).await;
        let report = verify(&cluster, healthy).await;
        assert_eq!(report.code, Some(3), "{report:?}");
        assert_eq!(
            report.members[damaged].reason.as_deref(),
            Some("it is offline")
        );
        let damaged_value = damage(&cluster.data(damaged), 0);
        cluster.start_node(damaged);
        let (report, _) = until("verify finds it", MINUTE, || async {
            Some(verify(&cluster, healthy).await).filter(|report| report.code != Some(3))
        })
        .await;
        assert_eq!(report.code, Some(1), "{report:?}");
        assert_eq!(report.with("diverged"), [damaged], "{report:?}");
        assert_eq!(report.with("consistent").len(), 2, "{report:?}");
        out_of_service(&cluster, damaged).await;
        println!(
            "{}",
            run(&cluster.data(healthy), &["cluster", "verify"]).await.1
        );

        // It stays out after a restart, although no majority is there to tell it so.
        for node in 0..3 {
            cluster.kill_node(node).await;
        }
        cluster.start_node(damaged);
        names_the_remedy(&cluster, damaged).await;
        let report = verify(&cluster, damaged).await;
        assert_eq!(
            (report.code, report.with("diverged")),
            (Some(1), vec![damaged])
        );
        others(damaged).for_each(|node| cluster.start_node(node));
        out_of_service(&cluster, damaged).await;

        let saved = Temporary::new("diverged-backup");
        let file = saved.path().join("diverged.backup").display().to_string();
        succeed(&cluster.data(damaged), &["backup", "create", &file]).await;
        let ended = cluster.term_node(damaged, MINUTE).await;
        assert_eq!(ended.and_then(|ended| ended.code), Some(0));
        cluster.wipe_node(damaged);
        cluster.start_node(damaged);
        all_consistent(&cluster, healthy).await;
        assert_eq!(retained(&cluster, damaged).await, VALUE);
        drop(cluster);

        let data = saved.path().join("restored");
        succeed(&data, &["backup", "restore", &file]).await;
        let restored = ServedCluster::start_on("diverged-restored", &[Some(&data)], "").await;
        assert_eq!(retained(&restored, 0).await, damaged_value);
        assert_eq!(verify(&restored, 0).await.code, Some(0));
    });
}

#[test]
fn a_damaged_leader_closes_its_clients_once_a_majority_disagrees() {
    run_test(TEST_WITHIN, async {
        let mut cluster = ServedCluster::start("diverged-leader", 3, "").await;
        publish(&cluster, 0, TOPIC, VALUE).await;
        all_consistent(&cluster, 0).await;
        // n1 misses an entry, so of n0 and n1 only n0 can be elected.
        cluster.term_node(1, MINUTE).await;
        publish(&cluster, 0, "later", b"x").await;
        cluster.kill_node(0).await;
        cluster.kill_node(2).await;
        damage(&cluster.data(0), 0);
        cluster.start_node(0);
        cluster.start_node(1);

        // One against one is no majority.
        for node in [0, 1] {
            cluster.ready(node, MINUTE).await;
            gauge_is(&cluster, node, CONFLICT, 1.0).await;
        }
        let report = verify(&cluster, 1).await;
        assert_eq!(
            (report.code, report.with("conflict")),
            (Some(1), vec![0, 1])
        );
        let client = connect(&cluster, 0).await;
        assert_eq!(cluster.leader(1).await, 0);
        assert_eq!(client.ended_at(), None);

        cluster.start_node(2);
        out_of_service(&cluster, 0).await;
        until("its client is closed", MINUTE, || async {
            client.ended_at()
        })
        .await;
        let report = verify(&cluster, 2).await;
        assert_eq!((report.code, report.with("diverged")), (Some(1), vec![0]));
        assert_ne!(cluster.leader(1).await, 0);
        gauge_is(&cluster, 1, CONFLICT, 0.0).await;
    });
}

#[test]
fn without_a_majority_nodes_serve_raise_the_alarm_and_are_repaired_by_recovery() {
    run_test(TEST_WITHIN, async {
        // As in a cluster that 0.1.0 bootstrapped, so that there is something to finalize.
        let directories = [0, 1, 2].map(|_| Temporary::new("conflict-data"));
        for directory in &directories {
            let release = "feature_level = 1\nversion = \"0.1.0\"\nfirst_level = 1\n";
            fs::write(directory.path().join("release.toml"), release).unwrap();
        }
        let directories = directories.each_ref().map(|one| Some(one.path()));
        let mut cluster =
            ServedCluster::start_on("conflict", &directories, "finalize = \"manual\"").await;
        publish(&cluster, 0, TOPIC, VALUE).await;
        all_consistent(&cluster, 0).await;
        for node in 0..3 {
            cluster.kill_node(node).await;
        }
        damage(&cluster.data(1), 0);
        let chosen_value = damage(&cluster.data(0), 8);
        (0..3).for_each(|node| cluster.start_node(node));

        for node in 0..3 {
            gauge_is(&cluster, node, CONFLICT, 1.0).await;
            publish(&cluster, node, "later", b"x").await;
            let warnings = warnings(&cluster, node).await;
            assert!(warnings.contains("Repair a forked cluster"), "{warnings}");
        }
        let report = verify(&cluster, 2).await;
        assert_eq!(
            (report.code, report.with("conflict")),
            (Some(1), vec![0, 1, 2])
        );
        println!("{}", run(&cluster.data(0), &["cluster", "verify"]).await.1);
        let (code, output) = run(&cluster.data(0), &["cluster", "finalize"]).await;
        assert!(
            code == Some(1) && output.contains("no majority"),
            "{output}"
        );

        let saved = Temporary::new("conflict-backups");
        for node in 0..3 {
            let file = saved.path().join(format!("n{node}.backup"));
            succeed(
                &cluster.data(node),
                &["backup", "create", file.to_str().unwrap()],
            )
            .await;
        }
        cluster.term_node(2, MINUTE).await;
        cluster.wipe_node(2);
        cluster.start_node(2);
        until("the empty node is refused", MINUTE, || async {
            let is_refusal = |line: &str| line.contains("\"reason\":\"the states of");
            cluster.logs().lines().any(is_refusal).then_some(())
        })
        .await;
        assert!(!cluster.is_ready(2).await);

        for node in 0..3 {
            cluster.kill_node(node).await;
        }
        recover(&cluster, 0).await;
        cluster.start_node(0);
        cluster.ready(0, MINUTE).await;
        for node in others(0) {
            cluster.wipe_node(node);
            cluster.start_node(node);
        }
        all_consistent(&cluster, 0).await;
        for node in 0..3 {
            assert_eq!(retained(&cluster, node).await, chosen_value);
            gauge_is(&cluster, node, CONFLICT, 0.0).await;
        }
        succeed(&cluster.data(0), &["cluster", "finalize"]).await;
    });
}

#[test]
#[ignore = "long form: needs the binary of 0.2.0"]
fn a_fork_in_released_data_is_found_by_the_upgrade() {
    let released = match released_mainstay("0.2.0") {
        Ok(program) => program,
        Err(why) => return println!("SKIPPED: consistency: {why}"),
    };
    run_test(TEST_WITHIN, async move {
        let mut cluster = ServedCluster::start_program(&released, "old-fork", 3, "").await;
        publish(&cluster, 0, TOPIC, VALUE).await;
        // Healthy nodes have to agree whether they load a snapshot of the released binary or not.
        write_snapshots(&cluster).await;
        assert_eq!(retained(&cluster, 2).await, VALUE);
        cluster.term_node(2, MINUTE).await;
        let damaged_value = damage(&cluster.data(2), 0);
        cluster.start_node(2);
        assert_eq!(retained(&cluster, 2).await, damaged_value);

        restart_with(&mut cluster, 0, &mainstay()).await;
        cluster.ready(0, MINUTE).await;
        let report = verify(&cluster, 0).await;
        assert_eq!(
            (report.code, report.with("unchecked")),
            (Some(3), vec![0, 1, 2])
        );
        let reason = report.members[2].reason.as_deref();
        assert_eq!(reason, Some("it runs a release before 0.3.0"));
        // The released binary starts on a directory that has been checked, and applies the markers in its log.
        restart_with(&mut cluster, 0, &released).await;
        for node in 0..3 {
            cluster.ready(node, MINUTE).await;
        }

        for node in 0..3 {
            restart_with(&mut cluster, node, &mainstay()).await;
            if node < 2 {
                cluster.ready(node, MINUTE).await;
            }
        }
        out_of_service(&cluster, 2).await;

        // Recovery creates another cluster, for which the node has not diverged.
        for node in 0..3 {
            cluster.kill_node(node).await;
        }
        recover(&cluster, 2).await;
        cluster.start_node(2);
        assert_eq!(retained(&cluster, 2).await, damaged_value);
    });
}

/// Members skip a marker that another one follows at once.
#[test]
fn simultaneous_checks_all_find_a_healthy_cluster_consistent() {
    run_test(TEST_WITHIN, async {
        let cluster = ServedCluster::start("simultaneous-checks", 3, "").await;
        all_consistent(&cluster, 0).await;
        let mut callers = JoinSet::new();
        for caller in 0..9 {
            let data = cluster.data(caller % 3);
            callers.spawn(async move {
                for _ in 0..20 {
                    succeed(&data, &["cluster", "verify"]).await;
                }
            });
        }
        callers.join_all().await;
    });
}

#[test]
fn a_healthy_cluster_under_load_with_restarts_never_reports_a_difference() {
    run_test(TEST_WITHIN, async {
        let mut cluster = ServedCluster::start("consistent", 3, "").await;
        // n1 keeps the queue of an offline client on disk, and the others keep it in memory.
        let spills = ["--set", "limits.queue_memory_bytes=1048576"];
        cluster.set_program(1, &mainstay(), &spills);
        let offline = Connecting::new(&cluster.mqtt(0), &cluster.broker(), "offline").kept();
        let offline = offline.open_within(MINUTE).await;
        offline.subscribe_all(&["queued"]).await;
        offline.disconnect().await;
        for _ in 0..12 {
            publish(&cluster, 0, "queued", LARGE).await;
        }
        write_snapshots(&cluster).await;
        let addresses: Vec<String> = (0..3).map(|node| cluster.mqtt(node)).collect();
        let traffic = Traffic::start(&addresses, &cluster.broker()).await;

        // n1 loads its own snapshot, while the others keep the state that they applied.
        cluster.kill_node(1).await;
        cluster.start_node(1);
        all_consistent(&cluster, 0).await;
        for node in 0..3 {
            let mismatches = metric(&cluster.admin(node), MISMATCHES).await;
            assert_eq!(mismatches, Some(0.0), "n{node}");
        }
        let leader = cluster.leader(0).await;
        cluster.term_node(leader, MINUTE).await;
        cluster.start_node(leader);
        for node in 0..3 {
            all_consistent(&cluster, node).await;
        }
        println!("{}", traffic.end().await);
        let logs = cluster.logs();
        let differences: Vec<&str> = logs
            .lines()
            .filter(|line| line.contains(" differ"))
            .collect();
        assert_eq!(differences, [""; 0]);
    });
}

/// What `mainstay cluster verify --json` prints.
#[derive(Debug, Deserialize)]
struct Report {
    #[serde(skip)]
    code: Option<i32>,
    /// Ordered by name.
    members: Vec<MemberResult>,
}

#[derive(Debug, Deserialize)]
struct MemberResult {
    result: String,
    reason: Option<String>,
}

impl Report {
    /// The nodes with this result.
    fn with(&self, result: &str) -> Vec<usize> {
        let nodes = 0..self.members.len();
        nodes
            .filter(|node| self.members[*node].result == result)
            .collect()
    }
}

async fn verify(cluster: &ServedCluster, node: usize) -> Report {
    let (code, output) = run(&cluster.data(node), &["cluster", "verify", "--json"]).await;
    // An error message may follow the JSON.
    let report = serde_json::Deserializer::from_str(&output)
        .into_iter()
        .next();
    let Some(Ok(report)) = report else {
        panic!("cluster verify printed no JSON: {output}")
    };
    Report { code, ..report }
}

/// Waits until three members serve and were checked. No check on the way may find a difference.
async fn all_consistent(cluster: &ServedCluster, asked: usize) {
    for node in 0..3 {
        cluster.ready(node, MINUTE).await;
    }
    until("all members are consistent", MINUTE, || async {
        let report = verify(cluster, asked).await;
        // A node that rejoined empty is listed beside its former self for a moment.
        assert!(
            report.code != Some(1) || report.members.len() > 3,
            "{report:?}"
        );
        (report.code == Some(0) && report.with("consistent") == [0, 1, 2]).then_some(())
    })
    .await;
}

/// The node refuses clients, all nodes say why, and the others serve.
async fn out_of_service(cluster: &ServedCluster, damaged: usize) {
    names_the_remedy(cluster, damaged).await;
    let refused = Connecting::new(&cluster.mqtt(damaged), &cluster.broker(), "refused");
    assert!(refused.open().await.is_err());
    for node in others(damaged) {
        publish(cluster, node, "later", b"x").await;
        assert_eq!(retained(cluster, node).await, VALUE);
        gauge_is(cluster, node, DIVERGED, 0.0).await;
        until("the others show it", MINUTE, || async {
            let member = cluster.status(node).await?.members.swap_remove(damaged);
            (member.consistency? == "diverged" && member.state == "down").then_some(())
        })
        .await;
        let warnings = warnings(cluster, node).await;
        assert!(
            warnings.contains(&format!("n{damaged} is out of service")),
            "{warnings}"
        );
    }
}

async fn names_the_remedy(cluster: &ServedCluster, damaged: usize) {
    let (admin, remedy) = (
        cluster.admin(damaged),
        "restart it with an empty data directory",
    );
    until("/readyz names the remedy", MINUTE, || async {
        let response = http_get(&admin, "/readyz").await?;
        (response.status == 503 && response.body.contains(remedy)).then_some(())
    })
    .await;
    gauge_is(cluster, damaged, DIVERGED, 1.0).await;
    let warnings = warnings(cluster, damaged).await;
    assert!(warnings.contains(remedy), "{warnings}");
    // Otherwise Kubernetes would restart it forever.
    for probe in ["/livez", "/startupz"] {
        let response = http_get(&admin, probe).await;
        assert_eq!(response.map(|response| response.status), Some(200));
    }
}

async fn warnings(cluster: &ServedCluster, node: usize) -> String {
    let (status, _) = until("a node has a status", MINUTE, || cluster.status(node)).await;
    status.warnings.join("\n")
}

async fn gauge_is(cluster: &ServedCluster, node: usize, name: &str, expected: f64) {
    let what = format!("{name} of n{node} is {expected}");
    until(&what, MINUTE, || async {
        (metric(&cluster.admin(node), name).await? == expected).then_some(())
    })
    .await;
}

/// Changes [`VALUE`] at this offset in the log and the snapshots of a stopped node. Returns the new value.
fn damage(data: &Path, offset: usize) -> Vec<u8> {
    let mut damaged = VALUE.to_vec();
    for (byte, mask) in damaged[offset..].iter_mut().zip(CRC_NEUTRAL) {
        *byte ^= mask;
    }
    let mut changed = 0;
    for path in [files(&data.join("log")), files(&data.join("snapshots"))].concat() {
        let bytes = fs::read(&path).expect("the file is readable");
        let file = fs::File::options().write(true).open(&path);
        let file = file.expect("the file is writable");
        for (at, found) in (0..).zip(bytes.windows(VALUE.len())) {
            if found[0] == VALUE[0] && found == VALUE {
                file.write_all_at(&damaged, at)
                    .expect("the file is writable");
                changed += 1;
            }
        }
    }
    assert!(changed > 0, "the value is not in {}", data.display());
    damaged
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("the node has created it");
    entries.flatten().map(|entry| entry.path()).collect()
}

/// Publishes large messages until the log is so long that every node has written a snapshot.
async fn write_snapshots(cluster: &ServedCluster) {
    let client = connect(cluster, 0).await;
    for node in 0..3 {
        while metric(&cluster.admin(node), "mainstay_raft_snapshots_total").await < Some(1.0) {
            for _ in 0..10 {
                let sent = client.publish1("large", LARGE, true).await;
                let acknowledged = sent.expect("the client is connected").await;
                acknowledged.expect("the message is acknowledged");
            }
        }
    }
    client.disconnect().await;
}

async fn connect(cluster: &ServedCluster, node: usize) -> Client {
    let client = Connecting::new(&cluster.mqtt(node), &cluster.broker(), "consistency");
    client.open_within(MINUTE).await
}

async fn publish(cluster: &ServedCluster, node: usize, topic: &str, payload: &[u8]) {
    let client = connect(cluster, node).await;
    let sent = client.publish1(topic, payload, true).await;
    let acknowledged = sent.expect("the client is connected").await;
    acknowledged.expect("the message is acknowledged");
    client.disconnect().await;
}

/// The retained message of [`TOPIC`] on a node.
async fn retained(cluster: &ServedCluster, node: usize) -> Vec<u8> {
    let client = connect(cluster, node).await;
    client.subscribe_all(&[TOPIC]).await;
    let message = client.next_within(MINUTE).await;
    client.disconnect().await;
    message.expect("the topic has a retained message").payload
}

async fn restart_with(cluster: &mut ServedCluster, node: usize, program: &Path) {
    cluster.term_node(node, MINUTE).await;
    cluster.set_program(node, program, &[]);
    cluster.start_node(node);
}

async fn recover(cluster: &ServedCluster, node: usize) {
    let config = cluster.config_file(node).display().to_string();
    let arguments = ["cluster", "recover", "--yes", "--config", &config];
    succeed(&cluster.data(node), &arguments).await;
}

fn others(node: usize) -> impl Iterator<Item = usize> {
    (0..3).filter(move |other| *other != node)
}

async fn succeed(data: &Path, arguments: &[&str]) {
    let (code, output) = run(data, arguments).await;
    assert_eq!(code, Some(0), "{arguments:?}: {output}");
}

/// Runs a command on a data directory. Returns its exit status, and its standard output followed by its standard error.
async fn run(data: &Path, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = tokio::process::Command::new(mainstay());
    command.args(arguments).arg("--data").arg(data);
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = output.await.expect("the binary can be started");
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.code(),
        String::from_utf8_lossy(&text).into_owned(),
    )
}
