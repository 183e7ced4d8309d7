//! When a client that is gone without a word is noticed, and that one which only sleeps stays connected.
//!
//! A network that falls silent takes minutes and a namespace of its own, so that test belongs to the long form and to root.

use std::{
    fs::File,
    io::{Read, Write},
    net::TcpStream,
    os::fd::AsFd,
    process::Command,
    time::{Duration, Instant},
};

use cluster_tests::harness::{
    Client5, Connecting, Login, Process, SingleNode, Tool, run_test, subscribe_packet, until,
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

    fn reconnect(&self) {
        let (name, cable) = (&self.name, self.cable());
        self.run(&format!("-n {name} address add {GUEST} dev {cable}b"));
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

/// Logs in and subscribes to a topic.
fn log_in(stream: &mut TcpStream, login: &Login, keep_alive: u16, topic: &str) {
    let client_id = format!("{topic}-{keep_alive}");
    let connect = Connecting::new(HOST, login, &client_id).keep_alive(keep_alive);
    let out = [connect.packet(), subscribe_packet(topic, QoS::AtLeastOnce)].concat();
    stream.write_all(&out).expect("it is connected");
    // CONNACK and SUBACK.
    stream.read_exact(&mut [0; 4 + 5]).expect("both come");
}

/// The minutes until the first TCP probe of each of the node's client connections, rounded up and sorted.
fn minutes_to_probe(node: &SingleNode) -> Vec<u64> {
    const TICKS_PER_MINUTE: u64 = 60 * 100;
    let address: std::net::SocketAddr = node.mqtt().parse().expect("it is an address");
    let local = format!(":{:04X}", address.port());
    let table = std::fs::read_to_string("/proc/net/tcp").expect("it is Linux");
    let minutes = table.lines().filter_map(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let is_client = fields[1].ends_with(&local) && fields[3] == "01";
        let ticks = fields[5].strip_prefix("02:").filter(|_| is_client)?;
        let ticks = u64::from_str_radix(ticks, 16).expect("it is a number");
        Some(ticks.div_ceil(TICKS_PER_MINUTE))
    });
    let mut minutes: Vec<_> = minutes.collect();
    minutes.sort_unstable();
    minutes
}

#[test]
fn tcp_probes_begin_when_the_keep_alive_has_run_out() {
    run_test(Duration::from_secs(120), async {
        let node = SingleNode::new("probes", "[limits]\nmax_keep_alive_seconds = 600");
        let _process = Process::start(&mut node.serve(), &node.file("log"));
        node.ready().await;
        let (address, login) = (node.mqtt(), node.broker());
        let without = Connecting::new(&address, &login, "without").open().await;
        let _without = without.expect("a CONNACK");
        // It asks for none, and gets the Server Keep Alive.
        let assigned = Client5::connect(&address, &login, "assigned").await;
        let _assigned = assigned.expect("a CONNACK");
        let with = Connecting::new(&address, &login, "with").keep_alive(1_200);
        let _with = with.open().await.expect("a CONNACK");
        let found = || std::future::ready((minutes_to_probe(&node) == [1, 15, 30]).then_some(()));
        until("the timers are set", Duration::from_secs(10), found).await;
    });
}

#[test]
#[ignore = "takes two minutes; the long form runs it"]
fn a_client_that_is_gone_without_a_word_is_noticed_when_the_documentation_says() {
    if !rustix::process::geteuid().is_root() {
        eprintln!("SKIPPED: only root can make a network namespace");
        return;
    }
    let Some(ip) = Tool::find("ip") else { return };
    run_test(Duration::from_secs(300), async {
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
        log_in(&mut idle, &node.broker(), 0, "nothing");
        let mut busy = network.connect(far.clone());
        log_in(&mut busy, &node.broker(), 0, "something");
        // The longest keep-alive is beyond the kernel's limit for the time before the first probe.
        let sleepers = [(u16::MAX, "nothing"), (1_200, "something")].map(|(keep_alive, topic)| {
            let mut sleeper = network.connect(far.clone());
            log_in(&mut sleeper, &node.broker(), keep_alive, topic);
            sleeper
        });
        let near = Connecting::new(&node.mqtt(), &node.broker(), "near");
        let near = near.open().await.expect("a CONNACK");

        network.cut();
        let start = Instant::now();
        let sent = near.publish1("something", b"x", false).await;
        sent.expect("sent").await.expect("acknowledged");
        for (left, expected) in [(4.0, 30), (3.0, 75)] {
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

        // The sleep lasts well beyond the detection of the others.
        tokio::time::sleep_until((start + Duration::from_secs(90)).into()).await;
        network.reconnect();
        const PINGRESP: &[u8] = b"\xd0\0";
        let message = [b"\x32\x0e\0\x09something\0\x01x", PINGRESP].concat();
        for (mut sleeper, expected) in sleepers.into_iter().zip([PINGRESP, &message]) {
            // Retransmissions are up to two minutes apart.
            let patience = Some(Duration::from_secs(130));
            sleeper.set_read_timeout(patience).expect("it is a socket");
            sleeper.write_all(b"\xc0\0").expect("it is connected");
            let mut received = vec![0; expected.len()];
            sleeper.read_exact(&mut received).expect("it is connected");
            assert_eq!(received, expected);
        }
    });
}
