//! Faults of the network and mistakes of operators: the cluster settles, keeps its fault tolerance and names the problem.

use std::{
    collections::BTreeSet,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use cluster_tests::harness::{
    BalancedClients, Client, Connecting, Login, Process, Proxy, ServedCluster, Status, Temporary,
    Wire, free_base, http_get, mainstay, run_test, until,
};
use mainstay_core::state::replica::FeatureLevel;
use rustix::process::Signal;

const SOON: Duration = Duration::from_secs(30);
const TEST_TIMEOUT: Duration = Duration::from_secs(150);
/// Longer than it takes to end a node without a lease or a link, so a cycle would show.
const CYCLE: Duration = Duration::from_secs(7);
/// A few rounds of the leader, which looks at its members every second.
const LEADER_ROUNDS: Duration = Duration::from_secs(3);
/// Each status starts a process.
const POLL_PAUSE: Duration = Duration::from_millis(200);

/// The output of a command, as an error if it fails.
async fn command(args: &[&str], data: &Path) -> Result<String, String> {
    let output = tokio::process::Command::new(mainstay())
        .args(args)
        .arg("--data")
        .arg(data)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .expect("the binary runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

async fn wait_for_status(
    cluster: &ServedCluster,
    node: usize,
    what: &str,
    fits: impl Fn(&Status) -> bool,
) -> Status {
    let start = Instant::now();
    loop {
        match cluster.status(node).await {
            Some(status) if fits(&status) => return status,
            status => assert!(
                start.elapsed() < SOON,
                "n{node}: not within {SOON:?}: {what}\n{status:?}"
            ),
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

async fn status_of(cluster: &ServedCluster, node: usize) -> Status {
    wait_for_status(cluster, node, "it responds", |_| true).await
}

async fn wait_for_warning(cluster: &ServedCluster, node: usize, text: &str) {
    let warns = |status: &Status| status.warnings.iter().any(|line| line.contains(text));
    wait_for_status(cluster, node, &format!("a warning with {text:?}"), warns).await;
}

async fn wait_for_log(cluster: &ServedCluster, text: &str) {
    let is_logged = || async { cluster.logs().contains(text).then_some(()) };
    until(&format!("a log line with {text:?}"), SOON, is_logged).await;
}

/// Runs the assertions of `check` repeatedly for this long.
async fn holds_for(period: Duration, check: impl AsyncFn()) {
    let start = Instant::now();
    while start.elapsed() < period {
        check().await;
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

fn voters(status: &Status) -> usize {
    let members = status.members.iter();
    members.filter(|member| member.role != "learner").count()
}

/// Kills a follower and removes it through another node. Returns what the command printed.
async fn remove_dead(cluster: &mut ServedCluster, node: usize, through: usize) -> String {
    cluster.kill_node(node).await;
    let (name, start) = (format!("n{node}"), Instant::now());
    loop {
        match command(&["cluster", "remove", &name], &cluster.data(through)).await {
            Ok(text) => return text,
            Err(text) => assert!(
                text.contains("responded in the last few seconds") && start.elapsed() < SOON,
                "{text}"
            ),
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

/// The leader and the two followers of a cluster of three.
async fn roles(cluster: &ServedCluster) -> [usize; 3] {
    let leader = cluster.leader(0).await;
    [leader, (leader + 1) % 3, (leader + 2) % 3]
}

async fn subscribed_client(cluster: &ServedCluster, node: usize) -> Client {
    let client = Connecting::new(&cluster.mqtt(node), &cluster.broker(), &format!("c{node}"));
    let client = client.open_within(SOON).await;
    client.subscribe_all(&["topic"]).await;
    client
}

async fn publish(client: &Client) {
    let sent = client.publish1("topic", b"payload", false).await;
    let acknowledged = sent.expect("the connection is open").await;
    acknowledged.expect("the message is acknowledged");
}

/// Starts a restored copy of the cluster as `n0` on other ports, with the same certificates and seeds.
async fn start_restored_copy(cluster: &ServedCluster, directory: &Path) -> Process {
    let (backup, data) = (directory.join("backup"), directory.join("data"));
    let backup = backup.to_str().expect("the path is UTF-8");
    let created = command(&["backup", "create", backup], &cluster.data(0)).await;
    created.expect("the backup is created");
    let restored = command(&["backup", "restore", backup], &data).await;
    restored.expect("the backup is restored");
    let base = free_base(1);
    let mut serve = std::process::Command::new(mainstay());
    serve
        .args(["serve", "--config"])
        .arg(cluster.config_file(0));
    for setting in [
        format!("node.data={}", data.display()),
        format!("listeners.mqtt.addresses=127.0.0.1:{base}"),
        format!("admin.addresses=127.0.0.1:{}", base + 3),
        format!("cluster.listen=127.0.0.1:{}", base + 4),
        format!("cluster.advertise=127.0.0.1:{}", base + 4),
    ] {
        serve.args(["--set", &setting]);
    }
    let copy = Process::start(&mut serve, &directory.join("copy.log"));
    let is_ready = || async {
        let response = http_get(&format!("127.0.0.1:{}", base + 3), "/readyz").await?;
        (response.status == 200).then_some(())
    };
    until("the restored copy is ready", SOON, is_ready).await;
    copy
}

/// A node with an empty disk joins the cluster of its seeds, even if a restored copy calls it first. Both clusters warn.
#[test]
fn an_empty_node_joins_only_the_cluster_of_its_seeds() {
    run_test(TEST_TIMEOUT, async {
        // The proxy passes only calls of the nodes it knows, so the copy takes the place of n3 there.
        let mut cluster = ServedCluster::start_first("foreign", 4, 3, "").await;
        let original = status_of(&cluster, 0).await.cluster_id;
        let spare = Temporary::new("foreign-copy");
        let copy = start_restored_copy(&cluster, spare.path()).await;
        cluster.proxy().set_pid(3, copy.pid());

        cluster.kill_node(2).await;
        cluster.wipe_node(2);
        // Only the copy can call the empty node for now.
        for node in [0, 1] {
            cluster.proxy().set(node, 2, Wire::Reset);
        }
        cluster.start_node(2);
        holds_for(LEADER_ROUNDS, async || {
            let status = status_of(&cluster, 2).await;
            assert_eq!(status.cluster_id, "", "n2 joined the restored copy");
        })
        .await;
        cluster.proxy().heal();
        cluster.ready(2, SOON).await;
        assert_eq!(status_of(&cluster, 2).await.cluster_id, original);

        wait_for_warning(&cluster, 0, "is called by a node n0 of another cluster").await;
        let status = command(&["cluster", "status", "--json"], &spare.path().join("data")).await;
        let status: Status = serde_json::from_str(&status.expect("the copy runs")).expect("JSON");
        assert_eq!(status.members.len(), 1, "{status:?}");
        let seed = format!(
            "n1 at {} belongs to another cluster",
            cluster.proxy().address(1)
        );
        assert!(
            status.warnings.iter().any(|line| line.contains(&seed)),
            "{status:?}"
        );
    });
}

/// Of two followers that cannot reach each other, one stays out until the link is back. Every node names the pair.
#[test]
fn a_partition_between_two_followers_settles() {
    run_test(TEST_TIMEOUT, async {
        let cluster = ServedCluster::start("pair", 3, "").await;
        let [leader, a, b] = roles(&cluster).await;
        let _subscribers = [
            subscribed_client(&cluster, a).await,
            subscribed_client(&cluster, b).await,
        ];
        cluster.proxy().set(a, b, Wire::Silent);
        cluster.proxy().set(b, a, Wire::Silent);
        let named_pair = |status: &Status| {
            [(a, b), (b, a)].into_iter().find(|(out, serving)| {
                let pair = format!("n{out} and n{serving} cannot reach each other");
                status.warnings.iter().any(|line| line.contains(&pair))
            })
        };
        let status = wait_for_status(&cluster, leader, "the pair is named", |status| {
            named_pair(status).is_some()
        })
        .await;
        let (out, serving) = named_pair(&status).expect("it was waited for");
        let client = &subscribed_client(&cluster, serving).await;
        holds_for(CYCLE, async || {
            assert!(
                !cluster.is_ready(out).await,
                "n{out} serves again without the link"
            );
            publish(client).await;
        })
        .await;
        let pair = format!("n{out} and n{serving} cannot reach each other");
        for node in 0..3 {
            wait_for_warning(&cluster, node, &pair).await;
        }
        wait_for_log(&cluster, &pair).await;
        let probe = http_get(&cluster.admin(out), "/readyz").await;
        assert!(probe.is_some_and(|probe| probe.body.contains(&pair)));

        cluster.proxy().heal();
        cluster.ready(out, SOON).await;
        wait_for_status(&cluster, serving, "no warning", |status| {
            status.warnings.is_empty()
        })
        .await;
        publish(client).await;
    });
}

/// A dead member is removed at the first feature level, and the upgrade can then be finalized.
#[test]
fn a_dead_member_is_removed_before_the_upgrade_is_finalized() {
    run_test(TEST_TIMEOUT, async {
        // With this file and manual finalization, a new cluster stays at the level of one that was upgraded from 0.1.0.
        let directories = [(); 4].map(|()| Temporary::new("level-data"));
        for directory in &directories {
            let release = "feature_level = 1\nversion = \"0.1.0\"\nfirst_level = 1\n";
            std::fs::write(directory.path().join("release.toml"), release).expect("it is writable");
        }
        let directories = directories
            .each_ref()
            .map(|directory| Some(directory.path()));
        let mut cluster =
            ServedCluster::start_on("level", &directories, "finalize = \"manual\"").await;
        let [_, follower, dead] = roles(&cluster).await;

        remove_dead(&mut cluster, dead, follower).await;
        let is_removed = |status: &Status| status.members.len() == 3 && voters(status) == 3;
        let status = wait_for_status(&cluster, follower, "three voters remain", is_removed).await;
        assert_eq!(status.feature_level, FeatureLevel::FIRST.0);
        let finalized = command(&["cluster", "finalize"], &cluster.data(follower)).await;
        finalized.expect("the upgrade is finalized");
        let is_newest = |status: &Status| status.feature_level == FeatureLevel::NEWEST.0;
        wait_for_status(&cluster, follower, "the newest level", is_newest).await;
    });
}

/// After one of three nodes is removed, a message still needs two disks, and the status warns. The cluster can shrink further.
#[test]
fn removing_one_of_three_nodes_keeps_two_voters_and_warns() {
    run_test(TEST_TIMEOUT, async {
        let mut cluster = ServedCluster::start("shrink", 3, "").await;
        let [leader, follower, dead] = roles(&cluster).await;
        let printed = remove_dead(&mut cluster, dead, leader).await;
        assert!(printed.contains("warning: 2 members are left"), "{printed}");
        let status = wait_for_status(&cluster, leader, "two members", |status| {
            status.members.len() == 2
        })
        .await;
        assert_eq!(voters(&status), 2, "one disk acknowledges: {status:?}");
        for node in [leader, follower] {
            wait_for_warning(&cluster, node, "tolerates no failure of either").await;
        }

        let client = subscribed_client(&cluster, leader).await;
        let left = command(&["node", "leave"], &cluster.data(follower)).await;
        let printed = left.expect("the second voter leaves");
        assert!(printed.contains("on one disk alone"), "{printed}");
        wait_for_warning(&cluster, leader, "on its disk alone").await;
        publish(&client).await;
    });
}

/// Nodes that disagree on `cluster.max_voters` say so, and the leader's lower value applies only once all have it.
#[test]
fn a_leader_demotes_no_voter_while_the_members_disagree_on_max_voters() {
    run_test(TEST_TIMEOUT, async {
        let mut cluster = ServedCluster::start("disagree", 3, "").await;
        let [agrees_last, a, b] = roles(&cluster).await;
        let restart_with_one_voter = async |cluster: &mut ServedCluster, node| {
            cluster.term_node(node, SOON).await;
            cluster.set_program(node, &mainstay(), &["--set", "cluster.max_voters=1"]);
            cluster.start_node(node);
            cluster.ready(node, SOON).await;
        };
        for node in [a, b] {
            restart_with_one_voter(&mut cluster, node).await;
        }
        // One of the two is elected while the third is paused.
        cluster.signal(agrees_last, Signal::STOP);
        let former = format!("n{agrees_last}");
        let has_new_leader =
            |status: &Status| status.leader.as_ref().is_some_and(|name| *name != former);
        wait_for_status(&cluster, a, "another node leads", has_new_leader).await;
        cluster.signal(agrees_last, Signal::CONT);
        cluster.ready(agrees_last, SOON).await;
        holds_for(LEADER_ROUNDS, async || {
            let status = status_of(&cluster, a).await;
            assert_eq!(voters(&status), 3, "voters were demoted: {status:?}");
        })
        .await;
        let values = format!(
            "cluster.max_voters (1 on n{}, n{}; 3 on {former})",
            a.min(b),
            a.max(b)
        );
        for node in 0..3 {
            wait_for_warning(&cluster, node, &values).await;
        }
        wait_for_log(&cluster, &values).await;

        restart_with_one_voter(&mut cluster, agrees_last).await;
        wait_for_status(&cluster, a, "one voter", |status| voters(status) == 1).await;
    });
}

/// A leader behind a firewall that drops incoming connections hands over for good, and the other two nodes serve.
#[test]
fn a_leader_that_nobody_can_call_hands_over() {
    run_test(TEST_TIMEOUT, async {
        let cluster = ServedCluster::start("firewall", 3, "").await;
        let [former, a, b] = roles(&cluster).await;
        // Closer followers would replace the leader themselves, as in the next test.
        for (from, to) in [(a, b), (b, a)] {
            let one_way = Wire::Delay(Duration::from_millis(30));
            cluster.proxy().set(from, to, one_way);
        }
        cluster.proxy().drop_incoming(former);
        let name = format!("n{former}");
        let is_replaced =
            |status: &Status| status.leader.as_ref().is_some_and(|leader| *leader != name);
        let leader = wait_for_status(&cluster, a, "another node leads", is_replaced)
            .await
            .leader;
        wait_for_log(
            &cluster,
            "a majority of the voters cannot connect to this node",
        )
        .await;
        for node in [a, b] {
            cluster.ready(node, SOON).await;
        }
        let clients = [
            subscribed_client(&cluster, a).await,
            subscribed_client(&cluster, b).await,
        ];
        holds_for(CYCLE, async || {
            assert_eq!(status_of(&cluster, a).await.leader, leader);
            for client in &clients {
                publish(client).await;
            }
        })
        .await;
        cluster.proxy().heal();
        cluster.ready(former, SOON).await;
    });
}

#[test]
#[ignore = "long form: the followers must respond to each other within 50 ms"]
fn followers_replace_a_leader_that_they_cannot_call_and_keep_their_clients() {
    run_test(TEST_TIMEOUT, async {
        let cluster = ServedCluster::start("firewall-followers", 3, "").await;
        let [former, a, b] = roles(&cluster).await;
        let clients = [
            subscribed_client(&cluster, a).await,
            subscribed_client(&cluster, b).await,
        ];
        cluster.proxy().drop_incoming(former);
        wait_for_log(&cluster, "replacing a slow leader").await;
        holds_for(CYCLE, async || {
            for client in &clients {
                publish(client).await;
            }
        })
        .await;
    });
}

/// Six nodes with two data groups, and the login of a broker whose spools are partitioned.
async fn start_data_groups(test: &str) -> (ServedCluster, Login) {
    let cluster = ServedCluster::start(test, 6, "data_groups = 2").await;
    let login = Login {
        username: "arepartitionedbroker".to_owned(),
        ..cluster.broker()
    };
    cluster.seed(&format!(
        "[[broker]]\nid = \"{}\"\nname = \"p\"\npassword = \"{}\"\nlabels = {{ mainstay-spools = \"partitioned\" }}\n",
        login.username, login.password
    ));
    (cluster, login)
}

/// The nodes whose replicas of the data group with this index are up.
fn replicas_of(status: &Status, group: usize) -> Vec<usize> {
    let group = status.data_groups.get(group);
    let replicas = group.and_then(|group| group["replicas"].as_array());
    let replicas = replicas.into_iter().flatten();
    let up = replicas.filter(|replica| replica["state"] == "up");
    up.filter_map(|replica| replica["node"].as_str()?.strip_prefix('n')?.parse().ok())
        .collect()
}

/// Waits until each node has one replica, and the second data group has a partition and a leader that stays.
async fn wait_for_group_leader(cluster: &ServedCluster) -> (Status, usize) {
    let leader_of = |status: &Status| {
        let group = status.data_groups.get(1);
        let group = group.filter(|group| group["partitions"] == 1)?;
        // The leader hands over to a node that neither consumes nor leads the metadata log.
        let name = group["leader"].as_str();
        let name = name.filter(|name| group["consumer"] != *name)?;
        let leader = name.strip_prefix('n')?.parse::<usize>().ok()?;
        (status.members.get(leader)?.role != "leader").then_some(leader)
    };
    let what = "each node has one replica, and group 2 a leader";
    let status = wait_for_status(cluster, 0, what, |status| {
        // A node that was wiped may return in the other group.
        let (first, second) = (replicas_of(status, 0), replicas_of(status, 1));
        let is_spread = (first.len(), second.len()) == (3, 3)
            && !first.iter().any(|node| second.contains(node));
        is_spread && leader_of(status).is_some()
    })
    .await;
    let leader = leader_of(&status).expect("the status has one");
    (status, leader)
}

/// A node that cannot call a data group's leader has its messages forwarded.
#[test]
fn a_data_group_takes_messages_across_one_way_firewalls() {
    run_test(TEST_TIMEOUT, async {
        let (mut cluster, login) = start_data_groups("group-firewall").await;
        let worker = Connecting::new(&cluster.mqtt(0), &login, "worker")
            .open_within(SOON)
            .await;
        worker.subscribe_all(&["$share/workers/topic"]).await;
        let (caller, leader) = loop {
            let (status, leader) = wait_for_group_leader(&cluster).await;
            let members = status.members;
            // Of two nodes, the one with the lower ID opens their link, which must stand.
            match (0..6).find(|node| {
                members[*node].id > members[leader].id && members[*node].role != "leader"
            }) {
                Some(caller) => break (caller, leader),
                None => {
                    cluster.kill_node(leader).await;
                    cluster.wipe_node(leader);
                    cluster.start_node(leader);
                    cluster.ready(leader, SOON).await;
                    wait_for_status(&cluster, 0, "its former ID is gone", |status| {
                        status.members.len() == 6
                    })
                    .await;
                }
            }
        };
        cluster.proxy().drop_calls(caller, leader);
        for key in 0..20 {
            let client = Connecting::new(&cluster.mqtt(caller), &login, &format!("key-{key}"));
            let client = client.open_within(SOON).await;
            tokio::time::timeout(SOON, publish(&client))
                .await
                .expect("the PUBACK comes");
        }
        let warning = format!("n{caller} cannot connect to n{leader}, the leader of data group 2");
        wait_for_warning(&cluster, 0, &warning).await;
    });
}

#[test]
fn the_leader_of_a_data_group_hands_over_if_no_follower_can_call_it() {
    run_test(TEST_TIMEOUT, async {
        let (cluster, login) = start_data_groups("group-uncalled").await;
        let worker = Connecting::new(&cluster.mqtt(0), &login, "worker")
            .open_within(SOON)
            .await;
        worker.subscribe_all(&["$share/workers/topic"]).await;
        // Cut off from the leader of the metadata log, a node would lose its lease first, and hand over for that reason.
        wait_for_status(&cluster, 0, "group 2 is on learners", |status| {
            let replicas = replicas_of(status, 1).into_iter();
            replicas
                .filter(|node| status.members[*node].role == "learner")
                .count()
                == 3
        })
        .await;
        let (status, leader) = wait_for_group_leader(&cluster).await;
        let replicas = replicas_of(&status, 1);
        for follower in replicas.into_iter().filter(|node| *node != leader) {
            cluster.proxy().drop_calls(follower, leader);
        }
        wait_for_log(&cluster, "no follower can connect to this node").await;
    });
}

/// No one-way fault of a node in the second data group stalls a publisher, and a backlog survives all of them.
#[test]
#[ignore = "takes four minutes; the long form runs it"]
fn no_one_way_fault_in_a_further_data_group_stalls_a_publisher() {
    // A stalled publisher would wait for as long as the fault lasts.
    const LONGEST_WAIT: Duration = Duration::from_secs(20);
    const FAULT_LASTS: Duration = Duration::from_secs(23);
    // Each gets the affected node, and another node of its group.
    type Fault = fn(&Proxy, usize, usize);
    let faults: [(&str, Fault); 4] = [
        ("nobody can call", |proxy, node, _| {
            proxy.drop_incoming(node)
        }),
        ("nobody is called by", |proxy, node, _| {
            (0..6).for_each(|to| proxy.drop_calls(node, to));
        }),
        ("a peer is not called by", Proxy::drop_calls),
        ("a peer receives nothing from", |proxy, node, peer| {
            proxy.set(node, peer, Wire::Silent);
        }),
    ];
    run_test(Duration::from_secs(900), async move {
        let (cluster, login) = start_data_groups("group-one-way").await;
        let worker = Connecting::new(&cluster.mqtt(0), &login, "worker").kept();
        let offline = worker.open_within(SOON).await;
        offline.subscribe_all(&["$share/workers/steady/#"]).await;
        offline.disconnect().await;
        let nodes = (0..6).map(|node| (cluster.mqtt(node), cluster.admin(node)));
        let every = Duration::from_millis(500);
        let clients = BalancedClients::start(nodes.collect(), &login, 60, every).await;
        let leader_of = |status: &Status| {
            let group = status.data_groups.get(1)?;
            let is_whole = group["partitions"] == 1 && group["state"] == "available";
            let name = group["leader"].as_str().filter(|_| is_whole)?;
            name.strip_prefix('n')?.parse::<usize>().ok()
        };
        for (role, offset) in [("the leader", 0), ("a follower", 1)] {
            for (what, fault) in faults {
                let is_settled = |status: &Status| leader_of(status).is_some();
                let status = wait_for_status(&cluster, 0, "group 2 is whole", is_settled).await;
                let leader = leader_of(&status).unwrap();
                let [node, peer] = [offset, offset + 1].map(|step| 3 + (leader + step) % 3);
                clients.next_step();
                fault(cluster.proxy(), node, peer);
                tokio::time::sleep(FAULT_LASTS).await;
                cluster.proxy().heal();
                for node in 0..6 {
                    cluster.ready(node, SOON).await;
                }
                // A wait is measured only when it ends.
                tokio::time::sleep(LEADER_ROUNDS).await;
                let (messages, longest) = clients.next_step();
                println!("{what} {role}: {messages} messages, the longest wait {longest:.1?}");
                assert!(messages > 0 && longest < LONGEST_WAIT, "{what} {role}");
            }
        }
        let acknowledged = clients.settle().await.acknowledged;
        let (worker, mut received) = (worker.open_within(SOON).await, BTreeSet::new());
        while received.len() < acknowledged {
            let message = worker.next_within(SOON).await;
            let message = message.unwrap_or_else(|| panic!("{} of {acknowledged}", received.len()));
            received.insert(message.payload);
        }
    });
}

/// All series with the name of a member disappear when it is removed, and a former leader reports no lag.
#[test]
fn metrics_of_a_former_member_are_dropped() {
    run_test(TEST_TIMEOUT, async {
        let mut cluster = ServedCluster::start("series", 3, "").await;
        let [leader, stays, dead] = roles(&cluster).await;
        let admin = cluster.admin(leader);
        let series_with = async |text: &str| {
            let metrics = http_get(&admin, "/metrics")
                .await
                .expect("the node runs")
                .body;
            metrics.lines().filter(|line| line.contains(text)).count()
        };
        let wait_for_series = async |text: &str, count: usize| {
            let has_count = || async { (series_with(text).await == count).then_some(()) };
            until(&format!("{count} series with {text}"), SOON, has_count).await;
        };
        // The lag, and the histogram of round trips with 15 buckets, sum and count.
        let per_peer = 18;
        let label = |node: usize| format!("peer=\"n{node}\"");
        wait_for_series(&label(dead), per_peer).await;
        remove_dead(&mut cluster, dead, leader).await;
        wait_for_series(&label(dead), 0).await;
        assert_eq!(series_with(&label(stays)).await, per_peer);

        // A node that drains hands its leadership over.
        let drained = command(&["node", "drain"], &cluster.data(leader)).await;
        drained.expect("the node drains");
        wait_for_series("mainstay_raft_replication_lag_entries{", 0).await;
    });
}
