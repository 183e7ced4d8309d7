//! What a node shows while it starts: its readiness and its log.

use std::{
    fs::{self, File},
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    path::Path,
    time::Duration,
};

use cluster_tests::harness::{
    ConnectError, Connecting, Process, SingleNode, http_get, run_test, until,
};
use mainstay_core::protocol::codec::ConnackCode;
use rustix::fs::{CWD, Mode, OFlags, mkfifoat, open};

const SOON: Duration = Duration::from_secs(30);

/// Puts a new named pipe at `path`.
fn place_pipe(path: &Path) {
    let new = path.with_extension("new");
    mkfifoat(CWD, &new, Mode::RUSR | Mode::WUSR).expect("the directory is writable");
    fs::rename(new, path).expect("the directory is writable");
}

/// Answers the node's reads of the pipe at `path` until its probes listen. Returns the pipe that it then waits for.
async fn hold_start(node: &SingleNode, path: &Path, contents: &str) -> File {
    loop {
        let (pipe, _) = until("the node reads the file", SOON, || async {
            // Fails as long as there is no reader.
            open(path, OFlags::WRONLY | OFlags::NONBLOCK, Mode::empty()).ok()
        })
        .await;
        let mut pipe = File::from(pipe);
        if TcpStream::connect(node.admin()).is_ok() {
            return pipe;
        }
        place_pipe(path);
        pipe.write_all(contents.as_bytes()).expect("it is read");
    }
}

#[test]
fn a_node_is_not_ready_before_its_api_and_local_socket_are_open() {
    run_test(Duration::from_secs(120), async {
        let node = SingleNode::new("ready-last", "");
        let (certificate, key) = (node.file("api.crt"), node.file("api.key"));
        let mut api: SocketAddr = node.admin().parse().expect("it is an address");
        api.set_port(api.port() + 1);
        let config = fs::read_to_string(node.config()).expect("it was written")
            + &format!(
                "[api]\naddresses = [\"{api}\"]\ncertificate_file = {certificate:?}\nkey_file = {key:?}\n"
            );
        fs::write(node.config(), config).expect("the directory is writable");
        let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a name");
        let key_text = pair.signing_key.serialize_pem();
        fs::write(&certificate, pair.cert.pem()).expect("the directory is writable");
        place_pipe(&key);

        let _process = Process::start(&mut node.serve(), &node.file("out"));
        let mut pipe = hold_start(&node, &key, &key_text).await;
        until("the node serves MQTT", SOON, || async {
            let login = Connecting::new(&node.mqtt(), &node.broker(), "c");
            match login.open().await {
                // The broker does not exist yet.
                Err(ConnectError::Refused { code }) if code != ConnackCode::ServerUnavailable => {
                    Some(())
                }
                _ => None,
            }
        })
        .await;
        let answer = http_get(&node.admin(), "/readyz")
            .await
            .expect("it listens");
        assert_eq!(answer.status, 503, "{answer:?}");
        assert!(answer.body.contains("is starting"), "{answer:?}");

        fs::remove_file(&key).expect("the directory is writable");
        fs::write(&key, &key_text).expect("the directory is writable");
        pipe.write_all(key_text.as_bytes()).expect("it is read");
        drop(pipe);
        // It also runs a command over the local socket.
        node.ready().await;
        TcpStream::connect(api).expect("the API is open");
    });
}

#[test]
fn a_text_log_in_a_file_has_node_names_and_no_color_codes() {
    run_test(Duration::from_secs(90), async {
        let node = SingleNode::new("text-log", "[log]\nformat = \"text\"");
        let process = Process::start(node.serve().env_remove("NO_COLOR"), &node.file("out"));
        let (log, _) = until("the node leads", SOON, || async {
            Some(process.output()).filter(|log| log.contains("leads=true"))
        })
        .await;
        assert!(!log.contains('\x1b'), "{log}");
        assert!(log.contains("leader=\"n0\""), "{log}");
        assert!(log.contains("voters=\"n0\""), "{log}");
    });
}

#[test]
fn a_health_check_may_begin_with_a_proxy_header() {
    run_test(Duration::from_secs(90), async {
        let node = SingleNode::new("proxied-check", "");
        let _process = Process::start(&mut node.serve(), &node.file("out"));
        node.ready().await;
        // As an AWS NLB sends it: LOCAL, with 84 bytes of zeros.
        let local = [&b"\r\n\r\n\0\r\nQUIT\n\x20\x11\0\x54"[..], &[0; 84]].concat();
        for header in [
            &local[..],
            b"PROXY TCP4 192.0.2.7 192.0.2.8 49153 9464\r\n",
            b"",
        ] {
            let mut stream = TcpStream::connect(node.admin()).expect("it listens");
            stream.set_read_timeout(Some(SOON)).expect("it is a socket");
            let request = [header, b"GET /readyz HTTP/1.0\r\n\r\n"].concat();
            stream.write_all(&request).expect("it is read");
            let mut answer = String::new();
            stream.read_to_string(&mut answer).expect("it answers");
            assert!(
                answer.starts_with("HTTP/1.0 200 OK"),
                "{header:?}: {answer}"
            );
        }
    });
}
