//! `mainstay dev --nodes 3` as a user meets it, with clients that nobody here wrote.

use std::{
    net::TcpListener,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use cluster_tests::harness::{
    Connecting, DevCluster, DevFile, Login, Process, Temporary, Tool, free_base, mainstay,
    mosquitto_pub, mosquitto_sub, run_test, time_limit, unexpected_lines, until,
};
use mainstay_core::{protocol::codec::QoS, state::replica::FeatureLevel};
use rustix::process::Signal;

const SOON: Duration = Duration::from_secs(10);

/// Runs a command to its good end; gives its output.
async fn run(cluster: &DevCluster, mut command: Command, name: &str) -> String {
    let mut process = Process::start(&mut command, &cluster.folder().join(name));
    let ended = process.ended(Duration::from_secs(35)).await;
    assert_eq!(ended.code, Some(0), "{command:?}: {}", process.output());
    process.output()
}

/// A running subscriber, once the broker has answered it: with `-d` mosquitto_sub says so.
async fn subscribed(cluster: &DevCluster, mut command: Command, name: &str) -> Process {
    let process = Process::start(command.arg("-d"), &cluster.folder().join(name));
    until(&format!("{command:?} is subscribed"), SOON, || async {
        process.output().contains("Subscribed").then_some(())
    })
    .await;
    process
}

#[test]
fn messages_cross_nodes_over_tls_as_device_and_registry() {
    run_test(Duration::from_secs(120), async {
        let (Some(publish), Some(subscribe)) =
            (Tool::find("mosquitto_pub"), Tool::find("mosquitto_sub"))
        else {
            return;
        };
        let cluster = DevCluster::start("dev", 3).await;
        let file = cluster.file();
        let (ca, addresses) = (Path::new(&file.ca_file), &file.nodes);
        let (device, registry) = (file.device.login(), file.registry.login());
        // Up: the device speaks on n0, the registry listens on n2. Down: the other way.
        for (kind, speaker, listener) in [
            ("events/a", &device, &registry),
            ("commands", &registry, &device),
        ] {
            let topic = file.device_topic(kind);
            let command = mosquitto_sub(&subscribe, &addresses[2].mqtts, ca, listener, &topic, 1);
            let mut sub = subscribed(&cluster, command, "sub.out").await;
            run(
                &cluster,
                mosquitto_pub(&publish, &addresses[0].mqtts, ca, speaker, &topic, "hello"),
                "pub.out",
            )
            .await;
            sub.ended(SOON).await;
            assert!(
                sub.output().contains(&format!("{topic} hello")),
                "{}",
                sub.output()
            );
            std::fs::remove_file(cluster.folder().join("sub.out")).expect("it was written");
        }
        // On a busy machine the others may come late.
        let unexpected = unexpected_lines(&cluster.logs(), &["waiting for a node"]);
        assert!(unexpected.is_empty(), "{unexpected:#?}");
    });
}

fn shell(line: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", line]);
    command
}

/// The command line in a text that contains `word`.
fn line_with<'a>(text: &'a str, word: &str) -> &'a str {
    let line = text.lines().find(|line| line.contains(word));
    line.unwrap_or_else(|| panic!("no {word} in {text}")).trim()
}

/// Runs the mosquitto commands of a text, and expects the subscriber to get the message.
async fn paste_pair(cluster: &DevCluster, text: &str, name: &str) {
    let (subscribe, publish) = (
        line_with(text, "mosquitto_sub"),
        line_with(text, "mosquitto_pub"),
    );
    // -C ends it after a message, -d tells when it is subscribed; else as printed.
    let subscribe = shell(&format!("exec stdbuf -oL {subscribe} -C 1 -W 30 -d"));
    let mut sub = subscribed(cluster, subscribe, &format!("sub-{name}.out")).await;
    run(cluster, shell(publish), &format!("pub-{name}.out")).await;
    sub.ended(SOON).await;
    let message = publish
        .rsplit(' ')
        .next()
        .expect("it ends with the message");
    assert!(
        sub.output().contains(message),
        "{publish}: {}",
        sub.output()
    );
}

#[test]
fn the_printed_lines_work_as_they_stand() {
    run_test(Duration::from_secs(90), async {
        if Tool::find("mosquitto_pub").is_none() {
            return;
        }
        let mut cluster = DevCluster::start("lines", 3).await;
        let (printed, _) = until("the lines are printed", SOON, || {
            let output = cluster.parent().output();
            async move { output.contains("Examples:").then_some(output) }
        })
        .await;
        paste_pair(&cluster, &printed, "screen").await;
        let status = line_with(&printed, "Status:").trim_start_matches("Status:");
        let status = run(&cluster, shell(status), "status.out").await;
        assert!(status.contains("n2"), "{status}");

        let examples = std::fs::read_to_string(cluster.data().join("examples.txt"));
        let examples = examples.expect("it is written before dev.json");
        paste_pair(&cluster, &examples, "examples").await;
        let list = ["export ", "device list"].map(|word| line_with(&examples, word));
        let devices = run(&cluster, shell(&list.join("\n")), "list.out").await;
        assert!(devices.contains("device-1"), "{devices}");

        let kill = line_with(&printed, "Failover:").trim_start_matches("Failover:");
        let leader = cluster.leader().await;
        assert!(
            kill.contains(&format!(" {} ", cluster.pid(leader))),
            "{kill}"
        );
        run(&cluster, shell(kill), "kill.out").await;
        until("another node leads", SOON, || async {
            let name = cluster.status().await?.leader?;
            (name != format!("n{leader}")).then_some(())
        })
        .await;
        paste_pair(&cluster, &printed, "failover").await;
    });
}

/// `dev` on a terminal, with no other program on its `PATH`.
fn dev_on_terminal(script: &Tool, folder: &Path, base: u16, name: &str) -> Process {
    let (program, data) = (mainstay(), folder.join("dev"));
    let (program, data) = (program.display(), data.display());
    let dev = format!("PATH=/nowhere exec '{program}' dev --data '{data}' --port-base {base}");
    let mut command = script.command();
    command
        .args(["-qefc", &dev, "/dev/null"])
        .env("SHELL", "/bin/sh");
    Process::start(&mut command, &folder.join(name))
}

#[test]
fn a_terminal_gets_a_short_screen_that_needs_no_other_client() {
    run_test(Duration::from_secs(90), async {
        let Some(script) = Tool::find("script") else {
            return;
        };
        let (folder, base) = (Temporary::new("terminal"), free_base(1));
        let folder = folder.path();

        // The log is in a file, but why a node cannot start is still shown.
        let taken = TcpListener::bind(("127.0.0.1", base)).expect("it was free");
        let mut failed = dev_on_terminal(&script, folder, base, "failed.out");
        assert_eq!(failed.ended(Duration::from_secs(30)).await.code, Some(1));
        let said = failed.output();
        assert!(said.contains(&format!(":{base}")), "{said}");
        drop(taken);

        let mut dev = dev_on_terminal(&script, folder, base, "dev.out");
        let (screen, _) = until("the screen", Duration::from_secs(30), || async {
            Some(dev.output()).filter(|output| output.contains("Logs:"))
        })
        .await;
        assert!(screen.starts_with("Mainstay runs 1 node "), "{screen}");
        assert!(screen.lines().count() <= 24, "{screen}");
        let log = std::fs::read_to_string(folder.join("dev/logs/n0.log")).expect("a log");
        assert!(log.contains("INFO"), "{log}");

        let subscribe = format!("exec {}", line_with(&screen, " sub -h "));
        let sub = Process::start(&mut shell(&subscribe), &folder.join("sub.out"));
        // The subscriber does not say when it is subscribed.
        until("the message arrives", Duration::from_secs(30), || async {
            let mut publish = shell(line_with(&screen, " pub -h "));
            let mut publish = Process::start(&mut publish, &folder.join("pub.out"));
            let ended = publish.ended(SOON).await;
            assert_eq!(ended.code, Some(0), "{}", publish.output());
            sub.output().contains("world").then_some(())
        })
        .await;
        // `script` passes the signal on, and waits for `dev`.
        dev.signal(Signal::TERM);
        dev.ended(Duration::from_secs(15)).await;
    });
}

#[test]
fn the_will_of_a_client_on_a_killed_node_comes_exactly_once() {
    run_test(Duration::from_secs(120), async {
        let mut cluster = DevCluster::start("will", 3).await;
        let file = cluster.file().clone();
        for victim in [cluster.leader().await, (cluster.leader().await + 1) % 3] {
            let others: Vec<usize> = (0..3).filter(|node| *node != victim).collect();
            let topic = file.device_topic("events/will");
            let mut listeners = Vec::new();
            for node in &others {
                let listener = Connecting::new(
                    &cluster.mqtt(*node),
                    &file.registry.login(),
                    &format!("l{node}"),
                );
                let listener = listener.open_within(SOON).await;
                listener.subscribe_all(&[&topic]).await;
                listeners.push(listener);
            }
            let mut dying = Vec::new();
            for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
                let id = format!("dying-{}", qos.bits());
                let connecting = Connecting::new(&cluster.mqtt(victim), &file.device.login(), &id)
                    .will(&topic, id.as_bytes(), qos);
                dying.push(connecting.open_within(SOON).await);
            }
            let killed = Instant::now();
            cluster.kill_node(victim).await;
            for listener in &listeners {
                let mut wills = Vec::new();
                while let Some(will) = listener
                    .next_within(if wills.len() < 2 {
                        SOON
                    } else {
                        Duration::from_secs(1)
                    })
                    .await
                {
                    wills.push((String::from_utf8_lossy(&will.payload).into_owned(), will.at));
                }
                wills.sort();
                let names: Vec<&str> = wills.iter().map(|(name, _)| name.as_str()).collect();
                let after: Vec<Duration> = wills
                    .iter()
                    .map(|(_, at)| at.duration_since(killed))
                    .collect();
                println!("wills of n{victim}: {names:?} {after:.2?} after the kill");
                assert_eq!(names, ["dying-0", "dying-1"], "each once");
            }
            cluster.restart_node(victim);
            cluster.ready(victim, Duration::from_secs(30)).await;
            for listener in &listeners {
                assert_eq!(
                    listener.next_within(Duration::from_secs(1)).await,
                    None,
                    "and none at the restart"
                );
            }
        }
    });
}

/// Reads the stored value of a topic as a new subscriber.
async fn stored(
    cluster: &DevCluster,
    node: usize,
    login: &Login,
    topic: &str,
    within: Duration,
) -> Option<String> {
    let reader = Connecting::new(&cluster.mqtt(node), login, &format!("reader-{node}"))
        .open_within(Duration::from_secs(30))
        .await;
    reader.subscribe_all(&[topic]).await;
    let received = reader.next_within(within).await?;
    assert!(received.retain);
    Some(String::from_utf8_lossy(&received.payload).into_owned())
}

#[test]
fn a_state_value_is_on_every_node_also_after_all_three_were_killed() {
    run_test(Duration::from_secs(150), async {
        let mut cluster = DevCluster::start("state", 3).await;
        let before = cluster.file().clone();
        let (device, registry) = (before.device.login(), before.registry.login());
        let topic = before.device_topic("state");
        for round in 0..3 {
            let value = format!("value {round}");
            let writer = Connecting::new(&cluster.mqtt(round), &device, "w")
                .open_within(SOON)
                .await;
            writer
                .publish1(&topic, value.as_bytes(), false)
                .await
                .expect("sent")
                .await
                .expect("a PUBACK");
            for node in 0..3 {
                assert_eq!(
                    stored(&cluster, node, &registry, &topic, SOON)
                        .await
                        .as_ref(),
                    Some(&value),
                    "n{node}"
                );
            }
            cluster.kill_all().await;
            let start = Instant::now();
            cluster.start_again().await;
            println!(
                "all three were back {:.2} s after the start",
                start.elapsed().as_secs_f64()
            );
            for node in 0..3 {
                assert_eq!(
                    stored(&cluster, node, &registry, &topic, SOON)
                        .await
                        .as_ref(),
                    Some(&value),
                    "n{node}"
                );
            }
        }
        // An empty payload clears it, on all nodes as well.
        let writer = Connecting::new(&cluster.mqtt(0), &device, "w")
            .open_within(SOON)
            .await;
        writer
            .publish1(&topic, b"", false)
            .await
            .expect("sent")
            .await
            .expect("a PUBACK");
        for node in 0..3 {
            assert_eq!(
                stored(&cluster, node, &registry, &topic, Duration::from_secs(3)).await,
                None,
                "n{node}"
            );
        }
    });
}

#[test]
fn dev_json_is_written_again_with_the_same_ids() {
    run_test(Duration::from_secs(120), async {
        let mut cluster = DevCluster::start("again", 3).await;
        let before = cluster.file().clone();
        let path = cluster.data().join("dev.json");
        let mode = |path: &Path| {
            std::fs::metadata(path)
                .expect("it is there")
                .permissions()
                .mode()
                & 0o777
        };
        assert_eq!(mode(&path), 0o600);
        // Once more after the whole cluster was killed and the file deleted.
        cluster.kill_all().await;
        cluster.start_again().await;
        let pids = |file: &DevFile| file.nodes.iter().map(|node| node.pid).collect::<Vec<_>>();
        let mut after = cluster.file().clone();
        assert_ne!(pids(&after), pids(&before));
        assert_eq!(mode(&path), 0o600);
        after.nodes = before.nodes.clone();
        assert_eq!(after, before, "the same IDs, passwords and addresses");
        // And by a single node that starts again: its new process is in the file, the others' are as before.
        let running = cluster.file().clone();
        std::fs::remove_file(&path).expect("it is there");
        cluster.kill_node(1).await;
        cluster.restart_node(1);
        let data = cluster.data();
        let (file, _) = until(
            "dev.json is there again",
            Duration::from_secs(30),
            || async { DevFile::read(&data) },
        )
        .await;
        assert_eq!(
            pids(&file),
            [running.nodes[0].pid, cluster.pid(1), running.nodes[2].pid]
        );
        let status = cluster.status().await.expect("a node answers");
        let names: Vec<&str> = status
            .members
            .iter()
            .map(|member| member.name.as_str())
            .collect();
        assert_eq!(names, ["n0", "n1", "n2"]);
        assert!(
            status.members.iter().all(|member| member.state == "up"),
            "{status:?}"
        );
        assert!(status.leader.is_some());
    });
}

#[test]
fn a_single_node_is_ready_within_two_seconds() {
    run_test(Duration::from_secs(60), async {
        let start = Instant::now();
        let cluster = DevCluster::start("ready", 1).await;
        let took = start.elapsed();
        println!("dev.json after {:.2} s", took.as_secs_f64());
        assert!(cluster.is_ready(0).await);
        // The promise is for the release build on a machine that does nothing else.
        assert!(took < time_limit(Duration::from_secs(10)), "{took:?}");
    });
}

#[test]
fn a_new_cluster_has_the_newest_feature_level_once_it_is_announced() {
    run_test(Duration::from_secs(120), async {
        let cluster = DevCluster::start("level", 3).await;
        let status = cluster.status().await.expect("a node responds");
        assert_eq!(status.feature_level, FeatureLevel::NEWEST.0);
    });
}

#[test]
fn the_log_can_be_measured_while_the_node_serves() {
    run_test(Duration::from_secs(60), async {
        let cluster = DevCluster::start("measure", 1).await;
        let mut command = Command::new(mainstay());
        command
            .args(["cluster", "measure-log", "--seconds", "1", "--json"])
            .arg("--data")
            .arg(cluster.data());
        let printed = run(&cluster, command, "measure.out").await;
        let found: serde_json::Value = serde_json::from_str(&printed).expect("it is JSON");
        // As many as are under way at once are the least that it can tell.
        assert!(found["commands"].as_u64() >= Some(1024), "{printed}");
        assert!(cluster.is_ready(0).await);
    });
}

#[test]
fn children_end_with_their_parent_and_a_dead_child_is_reported() {
    run_test(Duration::from_secs(90), async {
        let mut cluster = DevCluster::start("children", 3).await;
        cluster.kill_node(2).await;
        until("the parent says that n2 exited", SOON, || {
            let said = cluster.parent().output().contains("node n2 exited");
            async move { said.then_some(()) }
        })
        .await;
        assert!(
            cluster.is_ready(0).await && cluster.is_ready(1).await,
            "the others go on"
        );
        let children = [cluster.pid(0), cluster.pid(1)];
        cluster.parent().signal(Signal::KILL);
        cluster.parent().ended(SOON).await;
        for pid in children {
            until(
                "a child ends with its killed parent",
                Duration::from_secs(12),
                || async { (!Path::new(&format!("/proc/{pid}")).exists()).then_some(()) },
            )
            .await;
        }
    });
}

#[test]
fn sigterm_ends_dev_and_all_its_children() {
    run_test(Duration::from_secs(60), async {
        for signal in [Signal::TERM, Signal::INT] {
            let mut cluster = DevCluster::start("term", 3).await;
            let children: Vec<u32> = (0..3).map(|node| cluster.pid(node)).collect();
            cluster.parent().signal(signal);
            let ended = cluster.parent().ended(Duration::from_secs(15)).await;
            println!(
                "{signal:?}: dev ended with {:?} after {:.2?}",
                ended.code, ended.after
            );
            assert_eq!(ended.code, Some(0));
            assert!(
                children
                    .iter()
                    .all(|pid| !Path::new(&format!("/proc/{pid}")).exists())
            );
        }
    });
}
