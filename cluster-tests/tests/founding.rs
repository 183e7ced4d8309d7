//! How a node comes to serve: alone with the shortest file, and as one of a cluster that is founded once.

use std::{fs, path::Path, process::Command, time::Duration};

use cluster_tests::harness::{
    Client5, ConnectError, Connecting, Login, Process, ServedCluster, Temporary, free_base,
    http_get, mainstay, run_test, until,
};

/// A busy machine starts a node within this.
const SOON: Duration = Duration::from_secs(30);

#[test]
fn the_shortest_file_serves_from_an_empty_folder() {
    run_test(Duration::from_secs(60), async {
        let folder = Temporary::new("alone");
        let base = free_base(1);
        let (mqtt, admin) = (
            format!("127.0.0.1:{base}"),
            format!("127.0.0.1:{}", base + 1),
        );
        let file = folder.path().join("mainstay.toml");
        let data = folder.path().join("data");
        let text = format!(
            "[node]\nname = \"home\"\ndata = {data:?}\n[listeners.mqtt]\naddresses = [\"{mqtt}\"]\n"
        );
        fs::write(&file, text).expect("writable");
        // The second start finds what the first one made, the third what a power cut left of it.
        for start in 0..3 {
            if start == 2 {
                fs::write(data.join("identity/ca.key"), "").expect("the first start made it");
            }
            let mut command = Command::new(mainstay());
            // Only so that tests can run side by side: the default port is one for the whole machine.
            command.env("MAINSTAY_ADMIN_ADDRESSES", &admin);
            command.args(["serve", "--config"]).arg(&file);
            let log = folder.path().join(format!("{start}.log"));
            let _process = Process::start(&mut command, &log);
            until("the node is ready", SOON, || async {
                let answer = http_get(&admin, "/readyz").await?;
                (answer.status == 200).then_some(())
            })
            .await;
            let nobody = Login {
                username: "nobody".into(),
                password: "no password".into(),
            };
            let refused = Connecting::new(&mqtt, &nobody, "c").open().await;
            assert!(
                matches!(refused, Err(ConnectError::Refused { .. })),
                "{refused:?}"
            );
        }
    });
}

/// Clients that get CONNACK 1 fall back to MQTT 3.1.1, and a new cluster begins at the first feature level.
#[test]
fn a_new_cluster_never_tells_a_client_that_it_lacks_mqtt5() {
    run_test(Duration::from_secs(180), async {
        let mut cluster = ServedCluster::start("first-level", 3, "").await;
        for finalize in ["cluster.finalize=auto", "cluster.finalize=manual"] {
            for node in 0..3 {
                cluster.kill_node(node).await;
                cluster.wipe_node(node);
                cluster.set_program(node, &mainstay(), &["--set", finalize]);
            }
            (0..3).for_each(|node| cluster.start_node(node));
            let (addresses, login) = ([0, 1, 2].map(|node| cluster.mqtt(node)), cluster.broker());
            let code = async |node: usize| {
                let connected = Client5::connect(&addresses[node], &login, "c").await;
                connected.err()
            };
            // The cluster is empty, so it does not know the user name.
            let unknown = Some(0x86);
            let codes = tokio::join!(code(0), code(1), code(2));
            assert_eq!(codes, (unknown, unknown, unknown), "{finalize}");
        }
    });
}

fn count(log: &str, text: &str) -> usize {
    log.lines().filter(|line| line.contains(text)).count()
}

/// The last of three nodes says it everywhere: to the command line, to probes, in its metrics and once in its log.
async fn says_that_the_quorum_is_lost(cluster: &ServedCluster, last: usize) {
    let problem = "no quorum: 1 of 3 nodes reachable";
    until("the quorum is said to be lost", SOON, || async {
        let status = cluster.status(last).await?;
        (status.no_quorum?.problem == problem).then_some(())
    })
    .await;
    let status = cluster.status(last).await.expect("it answers");
    assert_eq!(status.leader, None);
    let up = status.members.iter().filter(|member| member.state == "up");
    assert_eq!(up.count(), 1, "{:?}", status.members);
    assert_eq!(status.waiting.len(), 2);
    for one in &status.waiting {
        assert!(one.silent_seconds.is_some(), "{one:?}");
    }
    let get = async |path| {
        http_get(&cluster.admin(last), path)
            .await
            .expect("it answers")
    };
    let ready = get("/readyz").await;
    assert_eq!(ready.status, 503);
    assert!(ready.body.contains(problem), "{}", ready.body);
    let metrics = get("/metrics").await.body;
    let gauge = "mainstay_raft_has_leader{group_kind=\"meta\"} 0";
    assert!(metrics.contains(gauge), "{metrics}");
    assert_eq!(count(&cluster.logs(), problem), 1);
}

#[test]
fn a_node_that_lost_its_disk_waits_for_its_cluster_and_founds_no_second_one() {
    run_test(Duration::from_secs(120), async {
        // The key once said how many nodes are enough to found a cluster.
        let mut cluster = ServedCluster::start("wiped", 3, "bootstrap_expect = 1").await;
        let before = cluster.status(1).await.expect("it answers").cluster_id;
        cluster.kill_node(1).await;
        cluster.kill_node(2).await;
        says_that_the_quorum_is_lost(&cluster, 0).await;
        cluster.start_node(1);
        cluster.ready(0, SOON).await;
        until("it says that the quorum is back", SOON, || async {
            (count(&cluster.logs(), "the quorum is back") == 1).then_some(())
        })
        .await;
        assert_eq!(count(&cluster.logs(), "no quorum: "), 1);
        cluster.kill_node(0).await;
        cluster.kill_node(1).await;
        fs::remove_dir_all(cluster.data(0)).expect("it is the test's");
        cluster.start_node(0);
        until("it says for whom it waits", SOON, || async {
            let waiting = cluster.status(0).await?.waiting;
            let names: Vec<&str> = waiting.iter().map(|one| one.name.as_str()).collect();
            let logs = cluster.logs();
            let is_logged = |name: &&str| {
                let mut lines = logs.lines();
                lines.any(|line| line.contains("waiting for a node") && line.contains(name))
            };
            (names == ["n1", "n2"] && names.iter().all(is_logged)).then_some(())
        })
        .await;
        assert!(!cluster.is_ready(0).await);
        cluster.start_node(1);
        cluster.start_node(2);
        for node in 0..3 {
            cluster.ready(node, SOON).await;
            let status = cluster.status(node).await.expect("it answers");
            assert_eq!(status.cluster_id, before, "n{node}");
            assert!(status.waiting.is_empty(), "{:?}", status.waiting);
        }
    });
}

fn copy(from: &Path, to: &Path) {
    for file in ["ca.crt", "tls.crt", "tls.key"] {
        fs::copy(from.join(file), to.join(file)).expect("the test's folder is writable");
    }
}

#[test]
fn a_new_ca_between_nodes_needs_no_restart_and_stops_none() {
    run_test(Duration::from_secs(120), async {
        let mut cluster = ServedCluster::start("new-ca", 3, "").await;
        let folder = cluster.data(0).parent().expect("a folder").to_owned();
        let (old, new) = (folder.join("certificates/peer"), folder.join("new"));
        let made = Command::new(mainstay())
            .args(["config", "certs", "--names", "n0,n1,n2", "--out"])
            .arg(&new)
            .output();
        assert!(made.expect("the binary runs").status.success());
        let new = new.join("peer");

        // A node that starts with the new files is refused by the others, and both sides say why.
        let file = folder.join("n0.toml");
        let text = fs::read_to_string(&file).expect("readable");
        let (was, is) = (old.display().to_string(), new.display().to_string());
        fs::write(&file, text.replace(&was, &is)).expect("writable");
        cluster.kill_node(0).await;
        cluster.start_node(0);
        until("both sides say why", SOON, || async {
            let logs = cluster.logs();
            let says = |what: &str, why: &str| {
                let mut lines = logs.lines();
                lines.any(|line| line.contains(what) && line.contains(why))
            };
            let untrusted = "is from a CA that this node does not trust";
            let refused = "does not trust the CA of this node's certificate";
            (says("no connection to a node", untrusted)
                && says("no connection from a node", refused))
            .then_some(())
        })
        .await;
        assert!(!cluster.is_ready(0).await);

        // As soon as the others have them too it is in, and none of them was started again.
        copy(&new, &old);
        cluster.ready(0, SOON).await;
        cluster.kill_node(1).await;
        cluster.start_node(1);
        for node in 0..3 {
            cluster.ready(node, SOON).await;
            let metrics = http_get(&cluster.admin(node), "/metrics").await;
            let metrics = metrics.expect("the node serves its metrics").body;
            for certificate in ["cluster", "cluster_ca"] {
                let name = "mainstay_tls_certificate_not_after_timestamp_seconds";
                let line = format!("{name}{{listener=\"{certificate}\"}} ");
                assert!(metrics.contains(&line), "{certificate}: {metrics}");
            }
            if node == 2 {
                // The others were started again, and count anew.
                let refused = "mainstay_peer_refusals_total{reason=\"certificate\"} ";
                let line = metrics.lines().find(|line| line.starts_with(refused));
                assert!(line.is_some_and(|line| !line.ends_with(" 0")), "{metrics}");
            }
        }
    });
}
