//! What the system around a node does to it: readers of its log that stand still, signals, closed pipes.

use std::{
    fs,
    io::{ErrorKind, PipeWriter, Read as _, Write as _, pipe},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use cluster_tests::harness::{
    ConnectError, Connecting, DevCluster, HTTP2_PREFACE, Login, Process, SingleNode, http_get,
    mainstay, run_test, tail, time_limit, until,
};
use mainstay_core::protocol::codec::{ConnackCode, QoS};
use rustix::{
    fs::{OFlags, fcntl_getfl, fcntl_setfl},
    process::Signal,
};
use tokio::{io::AsyncWriteExt, net::UnixStream};

const SOON: Duration = Duration::from_secs(10);

/// Fills a pipe to its last byte; gives how many it took.
fn fill(mut pipe: &PipeWriter) -> usize {
    let flags = fcntl_getfl(pipe).expect("a pipe has flags");
    fcntl_setfl(pipe, flags | OFlags::NONBLOCK).expect("a pipe can be non-blocking");
    let mut filled = 0;
    for length in [4096, 1] {
        loop {
            match pipe.write(&vec![b'\n'; length]) {
                Ok(written) => filled += written,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => panic!("filling a pipe: {error}"),
            }
        }
    }
    fcntl_setfl(pipe, flags).expect("a pipe can be blocking");
    filled
}

/// Whether a process has handlers for these signals.
fn catches(pid: u32, signals: &[Signal]) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
    let caught = caught.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    let caught = caught.unwrap_or_default();
    signals
        .iter()
        .all(|signal| caught & (1 << (signal.as_raw() - 1)) != 0)
}

#[test]
fn a_log_that_nobody_reads_holds_nobody_up() {
    run_test(Duration::from_secs(90), async {
        let node = SingleNode::new("log", "[log]\nlevel = \"trace\"");
        let (mut reader, errors) = pipe().expect("a pipe can be had");
        let filled = fill(&errors);
        let mut process = Process::start_with(&mut node.serve(), &node.file("out"), errors);
        node.ready().await;
        // The buffer takes some thousand lines; none of them may cost a client anything, nor may those beyond. At this
        // level each ping of HTTP/2 is some lines.
        const DROPPED: &str = "mainstay_log_lines_dropped_total";
        let start = Instant::now();
        let (mut slowest, mut dropped) = (Duration::ZERO, 0.0);
        while dropped == 0.0 {
            assert!(
                start.elapsed() < Duration::from_secs(40),
                "nothing is dropped"
            );
            for _ in 0..10 {
                let mut pinging = UnixStream::connect(node.data().join("local.sock"))
                    .await
                    .expect("it is there");
                let pings = b"\0\0\x08\x06\0\0\0\0\0pingping".repeat(200);
                let pings = [HTTP2_PREFACE, &pings].concat();
                pinging.write_all(&pings).await.expect("it is open");
                let began = Instant::now();
                let client = Connecting::new(&node.mqtt(), &node.broker(), "c")
                    .open()
                    .await;
                let client = client.expect("a CONNACK, whoever reads the log");
                let answer = client.publish1("t", b"x", false).await.expect("sent");
                answer.await.expect("a PUBACK, whoever reads the log");
                slowest = slowest.max(began.elapsed());
            }
            dropped = node.metric(DROPPED, &[]).await.expect("it is a metric");
        }
        println!("{dropped} lines dropped, the slowest login took {slowest:?}");
        assert!(slowest < time_limit(Duration::from_secs(2)), "{slowest:?}");

        // Whoever reads again is told what is missing, and gets the last lines.
        let reading = std::thread::spawn(move || {
            let mut text = Vec::new();
            reader.read_to_end(&mut text).expect("a pipe can be read");
            text
        });
        process.signal(Signal::TERM);
        assert_eq!(process.ended(SOON).await.code, Some(0));
        let text = reading.join().expect("the reader ends with the node");
        let text = String::from_utf8_lossy(&text[filled..]).into_owned();
        assert!(text.contains("log lines were dropped"), "{}", tail(&text));
        // At this level connections that end may have a word behind it.
        assert!(text.contains("\"drained\""), "{}", tail(&text));
    });
}

#[test]
fn a_log_that_nobody_reads_does_not_hold_the_end_up() {
    run_test(Duration::from_secs(60), async {
        // A node that ends by an error, and one that is told to.
        let node = SingleNode::new("end", "");
        let taken = std::net::TcpListener::bind(node.mqtt()).expect("the port was free");
        let (reader, errors) = pipe().expect("a pipe can be had");
        fill(&errors);
        let errors_too = errors.try_clone().expect("a pipe can be cloned");
        let mut process = Process::start_with(&mut node.serve(), &node.file("out"), errors);
        assert_eq!(process.ended(SOON).await.code, Some(1));
        drop(taken);
        let mut process = Process::start_with(&mut node.serve(), &node.file("out"), errors_too);
        node.ready().await;
        process.signal(Signal::TERM);
        assert_eq!(process.ended(SOON).await.code, Some(0));
        drop(reader);
    });
}

#[test]
fn signals_are_handled_from_the_first_moment_and_without_certificates() {
    run_test(Duration::from_secs(60), async {
        let node = SingleNode::new("signals", "");
        // A configuration that never comes.
        let never = node.file("never.toml");
        let made = Command::new("mkfifo").arg(&never).status();
        assert!(made.expect("mkfifo is there").success());
        let mut command = Command::new(mainstay());
        command.arg("serve").arg("--config").arg(&never);
        let mut process = Process::start(&mut command, &node.file("never.log"));
        let all = [Signal::HUP, Signal::INT, Signal::TERM];
        until("signals are caught", SOON, || async {
            catches(process.pid(), &all).then_some(())
        })
        .await;
        process.signal(Signal::HUP);
        process.signal(Signal::TERM);
        let ended = process.ended(SOON).await;
        assert_eq!((ended.code, ended.signal), (Some(0), None));
        assert!(
            ended.after < time_limit(Duration::from_secs(2)),
            "{ended:?}"
        );

        let mut process = Process::start(&mut node.serve(), &node.file("log"));
        node.ready().await;
        process.signal(Signal::HUP);
        let client = Connecting::new(&node.mqtt(), &node.broker(), "c")
            .open()
            .await;
        let client = client.expect("a hangup changes nothing");
        process.signal(Signal::HUP);
        let answer = client.publish1("t", b"x", false).await.expect("sent");
        answer.await.expect("a PUBACK");
        process.signal(Signal::TERM);
        let ended = process.ended(SOON).await;
        assert_eq!((ended.code, ended.signal), (Some(0), None));
        assert!(process.output().contains("\"drained\""));
    });
}

#[test]
fn a_hangup_ends_dev_in_order_and_renews_certificates_of_its_nodes() {
    run_test(Duration::from_secs(90), async {
        let mut cluster = DevCluster::start("hangup", 1).await;
        let pid = i32::try_from(cluster.pid(0)).expect("a process ID");
        let pid = rustix::process::Pid::from_raw(pid).expect("a process ID");
        rustix::process::kill_process(pid, Signal::HUP).expect("the node runs");
        until("the node has read its certificates", SOON, || async {
            cluster
                .logs()
                .contains("certificates read again")
                .then_some(())
        })
        .await;
        assert!(cluster.is_ready(0).await);
        cluster.parent().signal(Signal::HUP);
        let ended = cluster.parent().ended(Duration::from_secs(20)).await;
        assert_eq!((ended.code, ended.signal), (Some(0), None));
        assert!(cluster.logs().contains("\"drained\""), "its node was told");
    });
}

#[test]
fn a_closed_pipe_ends_every_command_quietly() {
    run_test(Duration::from_secs(120), async {
        let cluster = DevCluster::start("pipe", 1).await;
        let file = cluster.file();
        let (data, folder) = (cluster.data(), cluster.folder().to_owned());
        let data = data.to_str().expect("a plain path");
        let made = folder.join("made");
        let made = made.to_str().expect("a plain path");
        let config = format!("{data}/n0/mainstay.toml");
        let export = folder.join("export");
        let seed = folder.join("seed.toml");
        fs::write(&seed, "[[broker]]\nname = \"b2\"\n").expect("the folder is writable");
        let api = format!(
            "--endpoint {} --ca {} --token {} --folder-id {}",
            file.nodes[0].api, file.ca_file, file.api_token, file.folder_id
        );
        let commands = [
            "--help".to_owned(),
            "--version".to_owned(),
            "completions bash".to_owned(),
            "completions zsh".to_owned(),
            format!("config certs --out {made} --names a,b"),
            format!("config certs --out {made} --names a,b"),
            format!("config check {config}"),
            format!("cluster status --data {data}"),
            format!("cluster status --json --data {data}"),
            format!("cluster measure-log --seconds 1 --data {data}"),
            format!("node seed --data {data} --file {}", seed.display()),
            format!("token create --role viewer --data {data}"),
            format!("token list --data {data}"),
            format!("token service-account create --name s --role viewer --data {data}"),
            format!("token service-account list --data {data}"),
            format!("iot registry list {api}"),
            format!("iot registry list --format yaml {api}"),
            format!("export {} {api}", export.display()),
        ];
        for command in commands {
            for both in [false, true] {
                let closed = || {
                    let (reader, writer) = pipe().expect("a pipe can be had");
                    drop(reader);
                    Stdio::from(writer)
                };
                let errors = if both { closed() } else { Stdio::piped() };
                let output = Command::new(mainstay())
                    .args(command.split(' '))
                    .stdin(Stdio::null())
                    .stdout(closed())
                    .stderr(errors)
                    .spawn()
                    .and_then(std::process::Child::wait_with_output)
                    .expect("the binary runs");
                let errors = String::from_utf8_lossy(&output.stderr);
                let code = output.status.code();
                assert!(matches!(code, Some(0..=2)), "{command}: {code:?} {errors}");
                assert!(!errors.contains("panic"), "{command}: {errors}");
                assert!(!errors.contains("mainstay:"), "{command}: {errors}");
            }
        }
        assert!(http_get(&file.nodes[0].admin, "/livez").await.is_some());
    });
}

#[test]
fn a_seeded_account_can_log_in_at_every_node_at_once() {
    run_test(Duration::from_secs(180), async {
        let cluster = DevCluster::start("seeded", 3).await;
        let seed = cluster.folder().join("seed.toml");
        let seed_with = |text: String, log: &str| {
            fs::write(&seed, text).expect("the folder is writable");
            let mut command = Command::new(mainstay());
            command.args(["node", "seed", "--data"]);
            command.arg(cluster.data().join("n0"));
            command.arg("--file").arg(&seed);
            Process::start(&mut command, &cluster.folder().join(log))
        };
        for round in 0..20 {
            let login = Login {
                username: format!("areseeded{round:011}"),
                password: "Test-password-0001".to_owned(),
            };
            let text = format!(
                "[[broker]]\nid = \"{}\"\nname = \"насос {round}\"\npassword = \"{}\"\n",
                login.username, login.password
            );
            let mut seeding = seed_with(text, "seed.log");
            let ended = seeding.ended(Duration::from_secs(30)).await;
            let said = seeding.output();
            assert_eq!(ended.code, Some(0), "{said}");
            // Earlier releases took any name.
            assert!(said.contains("warning: broker are"), "{said}");
            for node in [2, 1, 0] {
                let client = Connecting::new(&cluster.mqtt(node), &login, "c");
                let client = client.open().await;
                assert!(client.is_ok(), "round {round}, node {node}: {client:?}");
            }
        }
        // A refusal says where, and shows nothing of a file that holds passwords.
        let text = "[[broker]]\nname = \"first\"\n[[broker]]\nid = \"areseeded00000000000\"\nname = \"hidden\"\n";
        let mut seeding = seed_with(text.to_owned(), "refused.log");
        let ended = seeding.ended(Duration::from_secs(30)).await;
        assert_eq!(ended.code, Some(1));
        let said = seeding.output();
        assert!(said.contains("broker 2: the ID is taken"), "{said}");
        assert!(
            !said.contains("hidden") && !said.contains("areseeded"),
            "{said}"
        );
    });
}

#[test]
fn sigterm_drains_a_node_within_ten_seconds() {
    run_test(Duration::from_secs(120), async {
        let mut cluster = DevCluster::start("drain", 3).await;
        let file = cluster.file().clone();
        let mut watch = Command::new(mainstay());
        watch.args(["cluster", "status", "--watch", "--data"]);
        let log = cluster.folder().join("watch.out");
        let watcher = Process::start(watch.arg(cluster.data()), &log);
        for lead in [true, false] {
            let leader = cluster.leader().await;
            let node = if lead { leader } else { (leader + 1) % 3 };
            if !cluster.is_child(node) {
                // Only of a process of our own can the exit code be seen.
                cluster.kill_node(node).await;
                cluster.restart_node(node);
                cluster.ready(node, Duration::from_secs(30)).await;
                if lead && cluster.leader().await != node {
                    println!("the leader moved; n{node} is drained as a follower");
                }
            }
            let other = (node + 1) % 3;
            let topic = file.device_topic("events/w");
            let listener = Connecting::new(&cluster.mqtt(other), &file.registry.login(), "l")
                .open_within(SOON)
                .await;
            listener.subscribe_all(&[&topic]).await;
            let drained = Connecting::new(&cluster.mqtt(node), &file.device.login(), "d")
                .will(&topic, b"drained", QoS::AtLeastOnce)
                .open_within(SOON)
                .await;
            let start = Instant::now();
            let ended = cluster
                .term_node(node, time_limit(Duration::from_secs(15)))
                .await
                .expect("it is our own");
            println!(
                "n{node} ended with {:?} after {:.2?}",
                ended.code, ended.after
            );
            assert_eq!(ended.code, Some(0));
            assert!(ended.after <= time_limit(SOON), "{ended:?}");
            assert!(drained.ended_at().is_some(), "its client was closed");
            let will = listener
                .next_within(time_limit(Duration::from_secs(2)))
                .await
                .expect("the will fires on a drain");
            assert_eq!(will.payload, b"drained");
            // Its own end was committed: nobody waits for `down_after`.
            let within = time_limit(Duration::from_secs(2));
            let down = until("the others see it down", within, || async {
                let status = cluster.status().await?;
                status
                    .members
                    .iter()
                    .any(|member| member.name == format!("n{node}") && member.state == "down")
                    .then_some(())
            });
            down.await;
            println!("  down {:.2?} after SIGTERM", start.elapsed());
            until("whoever watches sees it", SOON, || async {
                let name = format!("n{node} ");
                let is_down = |line: &str| line.starts_with(&name) && line.contains(" down ");
                watcher.output().lines().any(is_down).then_some(())
            })
            .await;
            cluster.restart_node(node);
            cluster.ready(node, Duration::from_secs(30)).await;
        }
    });
}

#[test]
fn a_wrong_password_is_connack_4_and_a_lone_survivor_answers_3() {
    run_test(Duration::from_secs(120), async {
        let mut cluster = DevCluster::start("connack", 3).await;
        let file = cluster.file().clone();
        let wrong = Login {
            password: "Not-the-password-1".into(),
            ..file.device.login()
        };
        let nobody = Login {
            username: "are00000000000000000".into(),
            ..file.device.login()
        };
        for login in [wrong, nobody] {
            for node in 0..3 {
                match Connecting::new(&cluster.mqtt(node), &login, "x")
                    .open()
                    .await
                {
                    Err(ConnectError::Refused {
                        code: ConnackCode::BadUsernameOrPassword,
                    }) => {}
                    other => panic!("n{node}: expected CONNACK 4, found {other:?}"),
                }
            }
        }
        let survivor = 1;
        let client = Connecting::new(&cluster.mqtt(survivor), &file.device.login(), "c")
            .open_within(SOON)
            .await;
        cluster.kill_node(0).await;
        cluster.kill_node(2).await;
        let killed = Instant::now();
        let closed = tokio::time::timeout(SOON, client.ended())
            .await
            .expect("a minority closes its clients");
        println!(
            "the survivor closed its client {:.2?} after the second kill",
            closed.duration_since(killed)
        );
        match Connecting::new(&cluster.mqtt(survivor), &file.device.login(), "x")
            .open()
            .await
        {
            Err(ConnectError::Refused {
                code: ConnackCode::ServerUnavailable,
            }) => {}
            other => panic!("expected CONNACK 3, found {other:?}"),
        }
        assert!(!cluster.is_ready(survivor).await);
        // With one more there is a majority again, without anyone's help.
        cluster.restart_node(0);
        for node in [0, survivor] {
            let client = Connecting::new(&cluster.mqtt(node), &file.device.login(), "x");
            client.open_within(Duration::from_secs(30)).await;
        }
    });
}
