//! A cluster of an earlier release is upgraded node by node under load, rolled back, upgraded again and finalized, and loses
//! nothing that was acknowledged. After that, the manual's commands lead back to the earlier release.
//!
//! Short: from 0.6.0; long (`MAINSTAY_LONG=1`): from every release. Until `mainstay cluster finalize` the cluster writes
//! only what the earlier release reads. If that knows the newest feature level, there is nothing to finalize.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use cluster_tests::harness::{
    BalancedClients, Client5, Connecting, Login, ManualCommands, Member, Message5, Process,
    ServedCluster, SingleNode, Temporary, Traffic, long, mainstay, metric, released_mainstay,
    run_test, time_limit, until, with_long_timeouts,
};
use mainstay_core::{
    protocol::codec::{PropertyId, Value, encode_properties},
    state::replica::FeatureLevel,
};
use rustix::process::Signal;

/// A node that is told to end hands over first.
const ENDED_WITHIN: Duration = Duration::from_secs(30);
const READY_WITHIN: Duration = Duration::from_secs(60);
/// 64 MiB through the log of three nodes.
const SNAPSHOT_WITHIN: Duration = Duration::from_secs(180);
/// Close to the largest payload that a broker of 0.2.0 takes by default.
const LARGE: usize = 250_000;
/// A level that could rise does so with the next renewals, which are 0.3 s apart.
const LEVEL_HOLDS_FOR: Duration = Duration::from_secs(2);
/// A node that ends in order hands over, so publishers wait for no lease; with time for a slow machine.
const LONGEST_WAIT: Duration = Duration::from_secs(10);
/// All nodes know of a new level as soon as they have applied it.
const LEVEL_KNOWN_WITHIN: Duration = Duration::from_secs(5);
/// The leader looks at its members each second.
const REFUSED_WITHIN: Duration = Duration::from_secs(30);

/// A program, with flags for nodes that run it.
struct Release {
    program: PathBuf,
    flags: &'static [&'static str],
    /// The newest feature level that it knows.
    level: FeatureLevel,
    /// How messages of the tested binary name it.
    name: &'static str,
}

impl Release {
    fn tested() -> Self {
        Self {
            program: mainstay(),
            flags: &["--set", "cluster.finalize=manual"],
            level: FeatureLevel::NEWEST,
            name: concat!("version ", env!("CARGO_PKG_VERSION")),
        }
    }

    /// The latest release, and in the long form those before it.
    fn earlier() -> impl Iterator<Item = Self> {
        let releases = [
            ("0.6.0", FeatureLevel::RELEASE_0_6, "version 0.6.0"),
            ("0.5.0", FeatureLevel::RELEASE_0_5, "version 0.5.0"),
            ("0.4.0", FeatureLevel::RELEASE_0_4, "version 0.4.0"),
            ("0.3.0", FeatureLevel::MQTT5, "version 0.3.0"),
            ("0.2.0", FeatureLevel::MEMBERS, "version 0.2.0"),
            ("0.1.0", FeatureLevel::FIRST, "a version before 0.2.0"),
        ];
        let count = if long() { releases.len() } else { 1 };
        let releases = releases.into_iter().take(count);
        releases.filter_map(|(version, level, name)| {
            let program = released_mainstay(version);
            let program = program.inspect_err(|why| println!("SKIPPED: upgrade: {why}"));
            Some(Self {
                program: program.ok()?,
                flags: &[],
                level,
                name,
            })
        })
    }

    /// Whether finalizing an upgrade from this release raises the feature level.
    fn lacks_a_level(&self) -> bool {
        self.level < FeatureLevel::NEWEST
    }
}

/// Runs a test for each earlier release.
fn from_each_release(most: Duration, test: &impl AsyncFn(&Release, &Release)) {
    for old in Release::earlier() {
        println!("from {}", old.name);
        run_test(most, test(&old, &Release::tested()));
    }
}

/// Ends a node as an operator does, and starts it again with another release.
async fn replace(cluster: &mut ServedCluster, node: usize, release: &Release) -> Duration {
    cluster.term_node(node, ENDED_WITHIN).await;
    cluster.set_program(node, &release.program, release.flags);
    cluster.start_node(node);
    cluster.ready(node, READY_WITHIN).await
}

/// What `mainstay cluster finalize` prints, and whether it succeeds.
async fn finalize(data: &Path) -> (bool, String) {
    cluster_command("finalize", data).await
}

async fn cluster_command(command: &str, data: &Path) -> (bool, String) {
    let output = tokio::process::Command::new(mainstay())
        .args(["cluster", command, "--data"])
        .arg(data)
        .stdin(Stdio::null())
        .output()
        .await
        .expect("the program runs");
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    (output.status.success(), text)
}

/// The feature level as a node says it; 0.1.0 says none.
async fn level(cluster: &ServedCluster, node: usize) -> Option<u32> {
    let level = metric(&cluster.admin(node), "mainstay_feature_level").await?;
    Some(level as u32)
}

/// The new nodes say that the old release's level is used, and go on saying so.
async fn level_stays(cluster: &ServedCluster, new: &[usize], old: &Release) {
    for node in new {
        until("a node says its level", READY_WITHIN, || {
            level(cluster, *node)
        })
        .await;
    }
    let since = Instant::now();
    while since.elapsed() < LEVEL_HOLDS_FOR {
        for node in new {
            let found = level(cluster, *node).await;
            assert_eq!(found, Some(old.level.0), "n{node}");
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn level_is_newest(cluster: &ServedCluster) {
    let all_newest = || async {
        for node in 0..3 {
            if level(cluster, node).await != Some(FeatureLevel::NEWEST.0) {
                return None;
            }
        }
        Some(())
    };
    let within = time_limit(LEVEL_KNOWN_WITHIN);
    until("all have the newest level", within, all_newest).await;
}

/// Sets a large retained value again and again, until the log is so long that this node writes a snapshot of the state.
async fn until_snapshot(cluster: &ServedCluster, node: usize) {
    let client = Connecting::new(&cluster.mqtt(node), &cluster.broker(), "large");
    let client = client.open_within(READY_WITHIN).await;
    let (admin, start) = (cluster.admin(node), Instant::now());
    while metric(&admin, "mainstay_raft_snapshots_total").await < Some(1.0) {
        assert!(
            start.elapsed() < SNAPSHOT_WITHIN,
            "n{node} wrote no snapshot"
        );
        let mut answers = Vec::new();
        for _ in 0..20 {
            let sent = client.publish1("large", &[b'.'; LARGE], true).await;
            answers.push(sent.expect("the connection stands"));
        }
        for answer in answers {
            answer.await.expect("it is acknowledged");
        }
    }
    client.disconnect().await;
}

/// A node of the old release with an empty directory joins if it knows the level. Otherwise the leader refuses it, and says which
/// version is wanted.
async fn old_node_asks_to_join(cluster: &mut ServedCluster, node: usize, old: &Release) {
    cluster.kill_node(node).await;
    cluster.wipe_node(node);
    cluster.set_program(node, &old.program, old.flags);
    cluster.start_node(node);
    if !old.lacks_a_level() {
        cluster.ready(node, READY_WITHIN).await;
        return;
    }
    let wanted = format!(
        "this cluster uses feature level {}, which version {} and later know; it runs {}",
        FeatureLevel::NEWEST,
        FeatureLevel::NEWEST.since().expect("a level that is known"),
        old.name
    );
    until(
        "the leader refuses the old node",
        REFUSED_WITHIN,
        || async { cluster.logs().contains(&wanted).then_some(()) },
    )
    .await;
}

/// The client ID of a persistent session that MQTT 3.1.1 creates and MQTT 5 resumes, and its topic.
const RESUMED: &str = "resumed";

/// Queues a message for that session through each node, with all that the level of the earlier release allows.
async fn queue(cluster: &ServedCluster, old: &Release, queued: &mut Vec<Message5>) {
    if old.level < FeatureLevel::MQTT5 {
        queue_without_mqtt5(cluster, queued).await;
    } else {
        queue_with_mqtt5(cluster, queued).await;
    }
}

/// Each node refuses what needs feature level 7.
async fn queue_without_mqtt5(cluster: &ServedCluster, queued: &mut Vec<Message5>) {
    for node in 0..3 {
        let (address, login) = (cluster.mqtt(node), cluster.broker());
        let refused = Client5::connect(&address, &login, RESUMED).await.err();
        assert_eq!(refused, Some(1), "n{node}");
        let client = Connecting::new(&address, &login, "queues");
        let client = client.open_within(READY_WITHIN).await;
        let payload = queued.len().to_string().into_bytes();
        let sent = client.publish1(RESUMED, &payload, false).await;
        let answer = sent.expect("the client is connected");
        answer.await.expect("it is acknowledged");
        queued.push(Message5 {
            payload,
            ..Message5::default()
        });
        let sent = client.publish1(RESUMED, &vec![0; 2 * LARGE], false).await;
        if let Ok(answer) = sent {
            assert!(answer.await.is_err(), "n{node} took a larger payload");
        }
    }
}

/// Queues a message that needs feature level 7 through each node.
async fn queue_with_mqtt5(cluster: &ServedCluster, queued: &mut Vec<Message5>) {
    for node in 0..3 {
        let client = Client5::connect(&cluster.mqtt(node), &cluster.broker(), "queues").await;
        let property = (PropertyId::UserProperty, Value::Pair("name", "value"));
        let message = Message5 {
            properties: encode_properties([property]).expect("it fits"),
            payload: vec![0; 2 * LARGE],
        };
        let mut client = client.expect("MQTT 5 is accepted");
        assert_eq!(client.publish(RESUMED, &message, false).await, 0);
        queued.push(message);
    }
}

#[test]
fn a_cluster_is_upgraded_node_by_node_and_back_and_loses_nothing() {
    from_each_release(Duration::from_secs(400), &async |old, new| {
        let mut cluster =
            ServedCluster::start_program(&old.program, "upgrade", 3, &with_long_timeouts("")).await;
        let addresses: Vec<String> = (0..3).map(|node| cluster.mqtt(node)).collect();
        let traffic = Traffic::start(&addresses, &cluster.broker()).await;
        traffic.check().await;
        let session = Connecting::new(&addresses[0], &cluster.broker(), RESUMED).kept();
        let session = session.open_within(READY_WITHIN).await;
        session.subscribe_all(&[RESUMED]).await;
        session.disconnect().await;
        let mut queued = Vec::new();
        queue(&cluster, old, &mut queued).await;

        let leader = cluster.leader(0).await;
        let (first, last) = ((leader + 1) % 3, (leader + 2) % 3);
        for node in [first, leader] {
            let took = replace(&mut cluster, node, new).await;
            println!("n{node} is new; ready after {took:.2?}");
            traffic.check().await;
        }
        if cluster.leader(first).await == last {
            replace(&mut cluster, last, old).await;
        }
        let leading = cluster.leader(first).await;
        assert_ne!(leading, last, "a new node leads");
        println!("the new n{leading} leads beside the old n{last}");
        queue(&cluster, old, &mut queued).await;
        until_snapshot(&cluster, first).await;
        let (is_done, said) = finalize(&cluster.data(first)).await;
        if old.lacks_a_level() {
            let (name, level) = (old.name, old.level);
            let held = format!("n{last} runs {name}, which knows feature level {level}");
            assert!(!is_done && said.contains(&held), "{said}");
        } else {
            assert!(is_done && said.contains("already"), "{said}");
        }
        assert!(cluster.is_running(last), "the old node goes on");

        let took = replace(&mut cluster, last, new).await;
        println!("all are new, n{last} after {took:.2?}");
        level_stays(&cluster, &[0, 1, 2], old).await;
        traffic.check().await;
        let status = cluster.status(first).await.expect("a node answers");
        let waits = |line: &String| line.contains("waits for `mainstay cluster finalize`");
        let is_waiting = status.under_way.iter().any(waits);
        assert_eq!(is_waiting, old.lacks_a_level(), "{status:?}");
        let version = Some(env!("CARGO_PKG_VERSION"));
        let all_new = |member: &Member| member.version.as_deref() == version;
        assert!(status.members.iter().all(all_new), "{status:?}");

        // The first of them has a snapshot and a log that the new release wrote.
        for (step, release) in [("rolled back", old), ("upgraded again", new)] {
            for node in [first, leader, last] {
                let took = replace(&mut cluster, node, release).await;
                println!("n{node} is {step}; ready after {took:.2?}");
                traffic.check().await;
            }
            queue(&cluster, old, &mut queued).await;
        }
        let (is_done, said) = finalize(&cluster.data(last)).await;
        println!("{}", said.trim());
        assert!(is_done, "{said}");
        queue_with_mqtt5(&cluster, &mut queued).await;
        level_is_newest(&cluster).await;
        let (is_done, said) = finalize(&cluster.data(first)).await;
        assert!(is_done && said.contains("already"), "{said}");
        traffic.check().await;
        // Each release has led the other and loaded its snapshots; clients would notice only some differences.
        let (is_consistent, said) = cluster_command("verify", &cluster.data(first)).await;
        assert!(is_consistent, "{said}");

        for node in 0..3 {
            cluster.kill_node(node).await;
        }
        (0..3).for_each(|node| cluster.start_node(node));
        for node in 0..3 {
            cluster.ready(node, READY_WITHIN).await;
        }
        level_is_newest(&cluster).await;
        println!("all were killed and started again");
        let resumed = Client5::connect(&addresses[last], &cluster.broker(), RESUMED).await;
        let mut resumed = resumed.expect("MQTT 5 is accepted");
        assert!(resumed.session_present);
        for (nth, expected) in queued.iter().enumerate() {
            assert!(resumed.message().await == *expected, "message {nth}");
        }
        println!("{}", traffic.end().await);
        old_node_asks_to_join(&mut cluster, last, old).await;
    });
}

/// Short: 200 messages a second; long (`MAINSTAY_LONG=1`): 1,000.
#[test]
fn publishers_go_on_while_a_cluster_is_upgraded_goes_back_and_is_upgraded_again() {
    let count = if long() { 200 } else { 40 };
    from_each_release(Duration::from_secs(300), &async |old, new| {
        let mut cluster =
            ServedCluster::start_program(&old.program, "rolling", 3, &with_long_timeouts("")).await;
        let nodes = (0..3).map(|node| (cluster.mqtt(node), cluster.admin(node)));
        let every = Duration::from_millis(200);
        let clients =
            BalancedClients::start(nodes.collect(), &cluster.broker(), count, every).await;
        for (step, release) in [
            ("to this release", new),
            ("back to the former one", old),
            ("to this release again", new),
        ] {
            let since = Instant::now();
            clients.next_step();
            for node in 0..3 {
                replace(&mut cluster, node, release).await;
                until("the load balancer knows of it", READY_WITHIN, || async {
                    clients.knows_ready(node).then_some(())
                })
                .await;
            }
            let took = since.elapsed();
            let (messages, longest) = clients.next_step();
            println!("{step}: {took:.1?}, {messages} messages, the longest wait {longest:.2?}");
            assert!(
                messages > 0 && longest < time_limit(LONGEST_WAIT),
                "{step}: {longest:?}"
            );
        }
        let (is_done, said) = finalize(&cluster.data(0)).await;
        assert!(is_done, "{said}");
        level_is_newest(&cluster).await;
        println!("{}", clients.settle().await);
    });
}

const PAGE: &str = "operate/rolling-upgrade.md";
const WAY_BACK: &str = "Roll back after finalization";

async fn set_value(address: &str, login: &Login, value: &str) {
    let client = Connecting::new(address, login, "writer");
    let client = client.open_within(READY_WITHIN).await;
    let sent = client.publish1("value", value.as_bytes(), true).await;
    let answer = sent.expect("the client is connected");
    answer.await.expect("it is acknowledged");
    client.disconnect().await;
}

async fn value(address: &str, login: &Login) -> String {
    let client = Connecting::new(address, login, "reader");
    let client = client.open_within(READY_WITHIN).await;
    client.subscribe_all(&["value"]).await;
    let message = client.next_within(READY_WITHIN).await;
    client.disconnect().await;
    String::from_utf8_lossy(&message.expect("it is retained").payload).into_owned()
}

/// Runs a block of the manual with the binary of a release.
fn follow(commands: &ManualCommands, release: &Release, data: &Path) {
    let directory = data.parent().expect("it is in the test's directory");
    let output = commands.run(&release.program, data, directory);
    assert!(output.status.success(), "{commands:?}: {output:?}");
}

async fn stop_all(cluster: &mut ServedCluster) {
    for node in 0..3 {
        cluster.term_node(node, ENDED_WITHIN).await;
    }
}

async fn start_all(cluster: &mut ServedCluster, release: &Release) {
    for node in 0..3 {
        cluster.set_program(node, &release.program, release.flags);
        cluster.start_node(node);
    }
    for node in 0..3 {
        cluster.ready(node, READY_WITHIN).await;
    }
}

/// Upgrades all nodes, finalizes, changes the value and stops the cluster.
async fn upgrade_and_stop(cluster: &mut ServedCluster, new: &Release) {
    for node in 0..3 {
        replace(cluster, node, new).await;
    }
    let (is_done, said) = finalize(&cluster.data(0)).await;
    assert!(is_done, "{said}");
    level_is_newest(cluster).await;
    set_value(&cluster.mqtt(0), &cluster.broker(), "upgraded").await;
    stop_all(cluster).await;
}

/// All nodes have the value from before the upgrade, and replicate a new one.
async fn is_rolled_back(cluster: &ServedCluster) {
    for expected in ["before", "rolled back"] {
        for node in 0..3 {
            assert_eq!(
                value(&cluster.mqtt(node), &cluster.broker()).await,
                expected
            );
        }
        set_value(&cluster.mqtt(1), &cluster.broker(), "rolled back").await;
    }
}

#[test]
fn copies_of_the_data_directories_roll_back_a_finalized_cluster() {
    let save = ManualCommands::find(PAGE, WAY_BACK, "mkdir");
    let put_back = ManualCommands::find(PAGE, WAY_BACK, "node.toml");
    from_each_release(Duration::from_secs(300), &async |old, new| {
        let mut cluster =
            ServedCluster::start_program(&old.program, "copies", 3, &with_long_timeouts("")).await;
        set_value(&cluster.mqtt(0), &cluster.broker(), "before").await;
        stop_all(&mut cluster).await;
        (0..3).for_each(|node| follow(&save, old, &cluster.data(node)));
        start_all(&mut cluster, old).await;

        upgrade_and_stop(&mut cluster, new).await;

        (0..3).for_each(|node| follow(&put_back, old, &cluster.data(node)));
        start_all(&mut cluster, old).await;
        is_rolled_back(&cluster).await;
    });
}

#[test]
fn a_copy_of_the_data_directory_rolls_back_a_single_node() {
    let save = ManualCommands::find(PAGE, WAY_BACK, "mkdir");
    let put_back = ManualCommands::find(PAGE, WAY_BACK, "node.toml");
    from_each_release(Duration::from_secs(180), &async |old, new| {
        let node = SingleNode::new("copy", "");
        let (address, login) = (node.mqtt(), node.broker());
        let start = |release: &Release| {
            let mut command = Command::new(&release.program);
            command.args(["serve", "--config"]).arg(node.config());
            Process::start(&mut command, &node.file("node.log"))
        };
        let stop = async |mut process: Process| {
            process.signal(Signal::TERM);
            assert_eq!(process.ended(ENDED_WITHIN).await.code, Some(0));
        };
        let process = start(old);
        node.ready().await;
        set_value(&address, &login, "before").await;
        stop(process).await;
        follow(&save, old, &node.data());

        let process = start(new);
        let first = Client5::connect(&address, &login, "first").await;
        first.expect("MQTT 5 is accepted from the first moment");
        assert_eq!(value(&address, &login).await, "before");
        until("the node has finalized", READY_WITHIN, || async {
            let level = node.metric("mainstay_feature_level", &[]).await?;
            (level as u32 == new.level.0).then_some(())
        })
        .await;
        set_value(&address, &login, "upgraded").await;
        stop(process).await;

        follow(&put_back, old, &node.data());
        let _process = start(old);
        assert_eq!(value(&address, &login).await, "before");
    });
}

/// 0.1.0 has no backups.
#[test]
fn a_backup_of_the_earlier_release_rolls_back_a_finalized_cluster() {
    for old in Release::earlier().filter(|old| old.level > FeatureLevel::FIRST) {
        roll_back_with_a_backup(&old);
    }
}

fn roll_back_with_a_backup(old: &Release) {
    let directory = Temporary::new("backups");
    let backups = directory.path().to_string_lossy();
    let commands =
        |heading, words| ManualCommands::find(PAGE, heading, words).with("/var/backups", &backups);
    let save = commands(WAY_BACK, "backup create");
    let restore = commands(WAY_BACK, "backup restore");
    run_test(Duration::from_secs(300), async {
        let mut cluster = ServedCluster::start_program(&old.program, "restore", 3, "").await;
        set_value(&cluster.mqtt(0), &cluster.broker(), "before").await;
        follow(&save, old, &cluster.data(0));

        upgrade_and_stop(&mut cluster, &Release::tested()).await;

        (0..3).for_each(|node| cluster.wipe_node(node));
        follow(&restore, old, &cluster.data(0));
        start_all(&mut cluster, old).await;
        is_rolled_back(&cluster).await;

        // Restored for the tested release, the cluster finalizes by itself, and no client falls back meanwhile.
        stop_all(&mut cluster).await;
        (0..3).for_each(|node| cluster.wipe_node(node));
        follow(&restore, &Release::tested(), &cluster.data(0));
        for node in [2, 1, 0] {
            cluster.set_program(node, &mainstay(), &[]);
            cluster.start_node(node);
        }
        for node in 0..3 {
            let first = Client5::connect(&cluster.mqtt(node), &cluster.broker(), "first").await;
            first.expect("MQTT 5 is accepted from the first moment");
        }
    });
}
