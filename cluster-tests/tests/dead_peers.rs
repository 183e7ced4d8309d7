//! When a client that is gone without a word is noticed, by a network that falls silent.
//!
//! It takes minutes and a network namespace of its own, so it belongs to the long form and to root.

use std::{
    fs::File,
    io::{Read, Write},
    net::TcpStream,
    os::fd::AsFd,
    process::Command,
    time::{Duration, Instant},
};

use cluster_tests::harness::{
    Connecting, Login, Process, SingleNode, Tool, long, run_test, subscribe_packet, until,
};
use mainstay_core::protocol::codec::QoS;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// The two ends of the cable; a link-local network is nobody's.
const HOST: &str = "169.254.213.1";
const GUEST: &str = "169.254.213.2/30";

/// A network namespace with a cable to this one; both go with this value.
struct Network {
    ip: Tool,
    name: String,
}

impl Network {
    fn new(ip: Tool) -> Self {
        let name = format!("mainstay-{}", std::process::id());
        let network = Self { ip, name };
        let (name, cable) = (network.name.as_str(), network.cable());
        let other_end = format!("{cable}b");
        for command in [
            format!("netns add {name}"),
            format!("link add {cable} type veth peer name {other_end}"),
            format!("link set {other_end} netns {name}"),
            format!("address add {HOST}/30 dev {cable}"),
            format!("link set {cable} up"),
            format!("-n {name} address add {GUEST} dev {other_end}"),
            format!("-n {name} link set {other_end} up"),
        ] {
            network.run(&command);
        }
        network
    }

    fn cable(&self) -> String {
        format!("ms{}", std::process::id())
    }

    fn run(&self, arguments: &str) {
        let status = self.ip.command().args(arguments.split(' ')).status();
        assert!(
            status.is_ok_and(|status| status.success()),
            "ip {arguments}"
        );
    }

    /// A connection that comes from there.
    fn connect(&self, address: String) -> TcpStream {
        let name_space = File::open(format!("/run/netns/{}", self.name)).expect("it was made");
        let connecting = std::thread::spawn(move || {
            // The thread's own, which ends right behind it.
            move_into_link_name_space(name_space.as_fd(), Some(LinkNameSpaceType::Network))
                .expect("root may");
            TcpStream::connect(address).expect("the address is open")
        });
        connecting.join().expect("it connects")
    }

    /// From now on nobody answers there, and nobody is told. The cable stays up, as it does when a device dies far away.
    fn cut(&self) {
        let (name, cable) = (&self.name, self.cable());
        self.run(&format!("-n {name} address delete {GUEST} dev {cable}b"));
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // The name space lives as long as its sockets; the cable need not.
        let cable = self.cable();
        for arguments in [["link", "delete", &cable], ["netns", "delete", &self.name]] {
            let _ = self.ip.command().args(arguments).status();
        }
    }
}

/// Logs in without a keep-alive, and takes messages of a topic.
fn log_in(stream: &mut TcpStream, login: &Login, client_id: &str, topic: &str) {
    let connect = Connecting::new(HOST, login, client_id).packet();
    let out = [connect, subscribe_packet(topic, QoS::AtMostOnce)].concat();
    stream.write_all(&out).expect("it is connected");
    // CONNACK and SUBACK.
    stream.read_exact(&mut [0; 4 + 5]).expect("both come");
}

#[test]
fn a_client_that_is_gone_without_a_word_is_noticed_when_the_documentation_says() {
    if !long() {
        eprintln!("SKIPPED: takes 80 s (MAINSTAY_LONG=1)");
        return;
    }
    if !rustix::process::geteuid().is_root() {
        eprintln!("SKIPPED: only root can make a network namespace");
        return;
    }
    let Some(ip) = Tool::find("ip") else { return };
    run_test(Duration::from_secs(180), async {
        let node = SingleNode::new("dead", "");
        let network = Network::new(ip);
        let local = node.mqtt();
        let port = local.rsplit(':').next().expect("it has a port");
        let far = format!("{HOST}:{port}");
        let mut serve: Command = node.serve();
        let addresses = format!("listeners.mqtt.addresses={local},{far}");
        let _process = Process::start(serve.args(["--set", &addresses]), &node.file("log"));
        node.ready().await;
        let mut idle = network.connect(far.clone());
        log_in(&mut idle, &node.broker(), "idle", "nothing");
        let mut busy = network.connect(far);
        log_in(&mut busy, &node.broker(), "busy", "something");
        let near = Connecting::new(&node.mqtt(), &node.broker(), "near");
        let near = near.open().await.expect("a CONNACK");

        network.cut();
        let start = Instant::now();
        near.publish0("something", b"x", false).await.expect("sent");
        for (left, expected) in [(2.0, 30), (1.0, 75)] {
            let gone = || async {
                let connected = node.metric("mainstay_connections", &[]).await?;
                (connected <= left).then_some(())
            };
            until("the dead client is noticed", Duration::from_secs(100), gone).await;
            let after = start.elapsed();
            println!("noticed after {after:?}, expected {expected} s");
            let expected = Duration::from_secs(expected);
            assert!(after + Duration::from_secs(2) > expected, "{after:?}");
            assert!(after < expected + Duration::from_secs(10), "{after:?}");
        }
    });
}
