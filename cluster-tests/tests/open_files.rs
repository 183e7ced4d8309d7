//! A node with too few open files, and connections that say nothing.

use std::{
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use cluster_tests::harness::{
    Client, Connecting, DevCluster, HTTP2_PREFACE, Login, Process, SingleNode, Tool, http_get,
    mainstay, metric, run_test, tail, time_limit, until,
};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UnixStream},
    task::JoinSet,
};

const SOON: Duration = Duration::from_secs(10);

/// Lets this process have as many open files as it may.
fn allow_many_files() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        ..limit
    };
    setrlimit(Resource::Nofile, raised).expect("the soft limit can be raised");
}

/// The same command with a hard limit of 1,024 open files.
fn limited(command: &Command) -> Command {
    let mut limited = Command::new("sh");
    limited.args([
        "-c",
        "ulimit -Sn 200 && ulimit -Hn 1024 && exec \"$0\" \"$@\"",
    ]);
    limited.arg(command.get_program()).args(command.get_args());
    limited
}

/// So many clients try to come in at once; those that did, and how many were turned away.
async fn excess(mqtt: &str, login: &Login, clients: usize) -> (Vec<Client>, usize) {
    let mut trying = JoinSet::new();
    for number in 0..clients {
        let client = Connecting::new(mqtt, login, &format!("c{number}"));
        trying.spawn(async move { client.open().await });
    }
    let tried = trying.join_all().await;
    let connected: Vec<_> = tried.into_iter().filter_map(Result::ok).collect();
    let refused = clients - connected.len();
    (connected, refused)
}

#[test]
fn more_clients_than_files_leave_the_node_its_own() {
    const CLIENTS: usize = 3_000;
    const REFUSED: &str = "mainstay_connection_rejected_total";
    run_test(Duration::from_secs(120), async {
        allow_many_files();
        let node = SingleNode::new("files", "");
        let mut process = Process::start(&mut limited(&node.serve()), &node.file("log"));
        node.ready().await;
        let (connected, refused) = excess(&node.mqtt(), &node.broker(), CLIENTS).await;
        println!("{} in, {refused} refused", connected.len());
        assert!(
            (700..=768).contains(&connected.len()),
            "{}",
            connected.len()
        );
        let counted = node
            .metric(REFUSED, &["reason=\"open_files\""])
            .await
            .expect("it is counted");
        assert!(counted >= refused as f64, "{counted} of {refused}");

        for path in ["/livez", "/readyz", "/metrics"] {
            let answer = http_get(&node.admin(), path).await.expect("an answer");
            assert_eq!(answer.status, 200, "{path}");
        }
        until("the open files are counted", SOON, || async {
            let open = node.metric("mainstay_open_files", &[]).await?;
            (open > 700.0 && open < 1_024.0).then_some(())
        })
        .await;
        let limit = node.metric("mainstay_open_files_limit", &[]).await;
        assert_eq!(limit, Some(1_024.0));
        let mut status = Command::new(mainstay());
        status
            .args(["cluster", "status", "--data"])
            .arg(node.data());
        let mut status = Process::start(&mut status, &node.file("status"));
        assert_eq!(
            status.ended(SOON).await.code,
            Some(0),
            "{}",
            status.output()
        );
        // More than a segment of the log holds.
        for _ in 0..300 {
            let sent = connected[0].publish1("t", &[7; 250_000], true).await;
            sent.expect("sent").await.expect("a PUBACK");
        }

        drop(connected);
        Connecting::new(&node.mqtt(), &node.broker(), "later")
            .open_within(SOON)
            .await;
        process.signal(Signal::TERM);
        assert_eq!(process.ended(SOON).await.code, Some(0));
        let log = process.output();
        assert!(log.contains("hard limit of open files"), "{log}");
        assert!(!log.contains("Too many open files"), "{log}");
    });
}

/// Waits until the other side closes; gives how long that took.
async fn silent(mut stream: impl AsyncRead + Unpin, address: &str) -> Duration {
    let start = Instant::now();
    let end = tokio::time::timeout(time_limit(Duration::from_secs(20)), async {
        while stream
            .read(&mut [0; 1024])
            .await
            .is_ok_and(|bytes| bytes > 0)
        {}
    });
    end.await
        .unwrap_or_else(|_| panic!("{address} keeps who says nothing"));
    println!("{address}: closed after {:?}", start.elapsed());
    start.elapsed()
}

/// A program that shakes hands over TLS, says `first` and then nothing.
async fn silent_over_tls(tool: Tool, address: String, alpn: &str, first: &[u8]) {
    let mut command = tokio::process::Command::from(tool.command());
    let mut child = command
        .args(["s_client", "-quiet", "-alpn", alpn, "-connect", &address])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("openssl runs");
    let mut input = child.stdin.take().expect("it was asked for");
    input.write_all(first).await.expect("openssl reads");
    let output = child.stdout.take().expect("it was asked for");
    silent(
        output,
        &format!("{address} over TLS as {alpn}, {} bytes", first.len()),
    )
    .await;
}

#[test]
fn who_says_nothing_is_closed_at_every_port() {
    run_test(Duration::from_secs(90), async {
        let cluster = DevCluster::start_with_long_timeouts("silent", 1).await;
        let addresses = cluster.file().nodes[0].clone();
        let mut waiting = JoinSet::new();
        for (name, address) in [
            ("mqtt", &addresses.mqtt),
            ("mqtts", &addresses.mqtts),
            ("ws", &addresses.ws),
            ("wss", &addresses.wss),
            ("api", &addresses.api),
            ("admin", &addresses.admin),
            ("peer", &addresses.peer),
        ] {
            let stream = TcpStream::connect(address)
                .await
                .expect("the address is open");
            waiting.spawn(async move { silent(stream, name).await });
        }
        let mut half_a_head = TcpStream::connect(&addresses.admin)
            .await
            .expect("it is open");
        half_a_head
            .write_all(b"GET /livez HT")
            .await
            .expect("it is open");
        waiting.spawn(async move {
            let after = silent(half_a_head, "admin, half a head").await;
            assert!(after < time_limit(Duration::from_secs(9)), "{after:?}");
            after
        });
        let socket = cluster.data().join("n0/local.sock");
        let socket = UnixStream::connect(socket).await.expect("it is there");
        waiting.spawn(async move { silent(socket, "local socket").await });
        if let Some(openssl) = Tool::find("openssl") {
            let half = b"GET / HTTP/1.1\r\n";
            tokio::join!(
                silent_over_tls(openssl.clone(), addresses.api.clone(), "h2", b""),
                silent_over_tls(openssl.clone(), addresses.api.clone(), "h2", HTTP2_PREFACE),
                silent_over_tls(openssl.clone(), addresses.api.clone(), "http/1.1", half),
                silent_over_tls(openssl, addresses.mqtts.clone(), "mqtt", b""),
            );
        }
        waiting.join_all().await;
    });
}

/// Asks over a connection that is kept; gives the answer's head.
async fn ask_again(stream: &mut TcpStream) -> String {
    let asked = stream.write_all(b"GET /livez HTTP/1.1\r\nhost: n\r\n\r\n");
    asked.await.expect("the connection was not closed");
    let mut answer = Vec::new();
    let answered = tokio::time::timeout(SOON, async {
        while !answer.ends_with(b"ok\n") {
            let read = stream.read_buf(&mut answer).await.expect("it is open");
            assert!(read > 0, "closed without an answer");
        }
    });
    answered.await.expect("an answer in time");
    String::from_utf8(answer).expect("it is text")
}

/// Asks for everything at the admin port, as a kubelet and Prometheus do: over new connections.
async fn probe(admin: &str) {
    for path in ["/livez", "/readyz", "/metrics"] {
        let start = Instant::now();
        let answer = http_get(admin, path).await;
        let took = start.elapsed();
        assert_eq!(answer.map(|answer| answer.status), Some(200), "{path}");
        assert!(
            took < time_limit(Duration::from_secs(2)),
            "{path} took {took:?}"
        );
    }
}

#[test]
fn connections_that_are_kept_or_silent_never_hold_a_probe_up() {
    run_test(Duration::from_secs(90), async {
        let node = SingleNode::new("kept", "");
        let _process = Process::start(&mut node.serve(), &node.file("log"));
        node.ready().await;
        let open = || async {
            let stream = TcpStream::connect(node.admin()).await;
            stream.expect("the port is open")
        };
        // As many as balancers and scrapers keep: none is closed, nor told to end.
        let mut kept = Vec::new();
        for _ in 0..20 {
            kept.push(open().await);
        }
        for _ in 0..3 {
            for stream in &mut kept {
                let answer = ask_again(stream).await;
                assert!(!answer.contains("connection: close"), "{answer}");
            }
        }
        for _ in 0..100 {
            let mut stream = open().await;
            ask_again(&mut stream).await;
            kept.push(stream);
        }
        probe(&node.admin()).await;
        for _ in 0..100 {
            kept.push(open().await);
        }
        probe(&node.admin()).await;
    });
}

/// Connects again and again, and says nothing.
async fn stay_silent(address: String) {
    loop {
        if let Ok(mut stream) = TcpStream::connect(&address).await {
            while stream.read(&mut [0; 64]).await.is_ok_and(|read| read > 0) {}
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn full_ports_leave_a_node_its_own_files() {
    run_test(Duration::from_secs(240), async {
        allow_many_files();
        let mut cluster = DevCluster::start_with_long_timeouts("ports", 1).await;
        let file = cluster.file().clone();
        let ports = file.nodes[0].clone();
        cluster.kill_all().await;
        let data = cluster.data().join("n0");
        let mut serve = Command::new(mainstay());
        serve.arg("serve").arg("--config");
        serve.arg(data.join("mainstay.toml"));
        let log = cluster.folder().join("limited.log");
        let mut process = Process::start(&mut limited(&serve), &log);
        until("the node is ready", Duration::from_secs(60), || async {
            let answer = http_get(&ports.admin, "/readyz").await?;
            (answer.status == 200).then_some(())
        })
        .await;

        let (clients, refused) = excess(&ports.mqtt, &file.broker.login(), 1_000).await;
        assert!(refused > 0, "the node is full of clients");
        let run = |arguments: String| {
            let mut command = Command::new(mainstay());
            command.args(arguments.split(' '));
            let log = cluster.folder().join("command.log");
            async move {
                let mut running = Process::start(&mut command, &log);
                let ended = running.ended(Duration::from_secs(20)).await;
                assert_eq!(ended.code, Some(0), "{arguments}: {}", running.output());
            }
        };
        let list = format!(
            "iot registry list --endpoint {} --ca {} --token {} --folder-id {}",
            ports.api, file.ca_file, file.api_token, file.folder_id
        );
        run(list.clone()).await;

        let mut silent = JoinSet::new();
        for (address, count) in [
            (&ports.admin, 60),
            (&ports.api, 60),
            (&ports.mqtt, 60),
            (&ports.peer, 200),
        ] {
            for _ in 0..count {
                silent.spawn(stay_silent(address.clone()));
            }
        }
        let mut local = Vec::new();
        for _ in 0..40 {
            let socket = UnixStream::connect(data.join("local.sock")).await;
            local.push(socket.expect("it is there"));
        }
        // Some segments of the log.
        for number in 0..400 {
            let sent = clients[0].publish1("t", &[7; 250_000], true).await;
            sent.expect("sent").await.expect("a PUBACK");
            if number % 50 == 0 {
                probe(&ports.admin).await;
            }
        }
        let (open, _) = until("the open files are counted", SOON, || async {
            let open = metric(&ports.admin, "mainstay_open_files").await?;
            (open > 800.0).then_some(open)
        })
        .await;
        println!("{} clients, {open} open files", clients.len());
        assert!(open < 1_000.0, "{open}");
        run(list).await;
        run(format!("cluster status --data {}", data.display())).await;
        silent.shutdown().await;
        process.signal(Signal::TERM);
        assert_eq!(process.ended(SOON).await.code, Some(0));
        let log = process.output();
        assert!(!log.contains("Too many open files"), "{}", tail(&log));
    });
}
