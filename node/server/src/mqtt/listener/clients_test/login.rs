//! What a listener lets in, and how it refuses the rest.

use std::{
    io::{Read, Write},
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use crate::mqtt::{listener::Bounds, shards::ConnectionLimits};
use cluster_tests::harness::{STEP_TIMEOUT, time_limit, until};
use futures_util::future::join_all;
use mainstay_core::{ids::ResourceId, protocol::codec::QoS};

use super::{
    node::{Node, PASSWORD, wait_for},
    transport::{WAYS, Way, plain, tcp, tls},
};

#[tokio::test]
async fn bytes_that_are_no_tls_end_the_connection() {
    let node = Node::start(1);
    let mut stream = tcp(node.tls);
    stream
        .write_all(&node.connect_packet(node.brokers[0].as_str(), PASSWORD, "c"))
        .unwrap();
    let mut answer = Vec::new();
    // An alert may come, never a packet.
    let _ = stream.read_to_end(&mut answer);
    assert!(
        answer.first().is_none_or(|byte| *byte == 0x15),
        "{answer:?}"
    );
}

#[tokio::test]
async fn a_proxy_header_is_demanded_or_taken_before_mqtt_and_tls() {
    let node = Node::start(1);
    let v1 = b"PROXY TCP4 203.0.113.9 127.0.0.1 40000 1883\r\n";
    let mut v2 = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x00\x0c".to_vec();
    v2.extend_from_slice(&[203, 0, 113, 9, 127, 0, 0, 1, 1, 2, 3, 4]);
    for header in [&v1[..], &v2] {
        let mut stream = tcp(node.proxied);
        let packet = node.connect_packet(node.brokers[0].as_str(), PASSWORD, "c");
        stream.write_all(&[header, &packet].concat()).unwrap();
        assert_eq!(plain(stream).connack().await, 0);

        let mut stream = tcp(node.tls);
        stream.write_all(header).unwrap();
        let mut client = tls(&node, stream, &rustls::version::TLS13).await;
        client.send(&packet).await;
        assert_eq!(client.connack().await, 0);
    }
    let mut stream = tcp(node.proxied);
    stream
        .write_all(&node.connect_packet(node.brokers[0].as_str(), PASSWORD, "c"))
        .unwrap();
    assert_eq!(
        stream.read(&mut [0; 8]).unwrap_or(0),
        0,
        "no header, no answer"
    );
    let mut stream = tcp(node.proxied);
    stream.write_all(b"PROXY TCP4 nonsense\r\n").unwrap();
    assert_eq!(stream.read(&mut [0; 8]).unwrap_or(0), 0);
}

#[tokio::test]
async fn above_the_maximum_of_connections_the_next_is_answered_with_3_until_one_leaves() {
    let bounds = Bounds {
        max_connections: 2,
        ..Bounds::default()
    };
    let node = Node::with_bounds(1, bounds);
    let first = node.connect(Way::Plain, 0, "a").await;
    let _second = node.connect(Way::Plain, 0, "b").await;
    assert_eq!(try_to_connect(&node, PASSWORD).await, 3);
    drop(first);
    let is_accepted = || async { (try_to_connect(&node, PASSWORD).await == 0).then_some(()) };
    until("a client is accepted", STEP_TIMEOUT, is_accepted).await;
}

#[tokio::test]
async fn at_a_limit_of_connections_only_who_replaces_one_comes_in() {
    let code = async |node: &Node, principal, client_id| {
        let mut client = node.open(Way::Plain).await;
        let name: ResourceId = principal;
        client
            .send(&node.connect_packet(name.as_str(), PASSWORD, client_id))
            .await;
        (client.connack().await, client)
    };
    let limits = |device, space| ConnectionLimits { device, space };
    for (max_connections, connections) in [
        (1, limits(10, 10)),
        (10, limits(1, 10)),
        (10, limits(10, 1)),
    ] {
        let bounds = Bounds {
            max_connections,
            connections,
            ..Bounds::default()
        };
        let node = Node::with_bounds(1, bounds);
        let (first, _client) = code(&node, node.device, "a").await;
        assert_eq!(first, 0);
        assert_eq!(code(&node, node.device, "b").await.0, 3, "{bounds:?}");
        assert_eq!(code(&node, node.device, "again").await.0, 0, "{bounds:?}");
        // Others notice a limit of the device's registry or node alone.
        let other = code(&node, node.brokers[0], "c").await.0;
        assert_eq!(other == 3, max_connections == 1, "{bounds:?}");
    }
}

#[tokio::test]
async fn half_open_connections_above_their_bound_wait_and_come_in_later() {
    let bounds = Bounds {
        max_half_open: 2,
        ..Bounds::default()
    };
    let node = Node::with_bounds(1, bounds);
    let silent = [tcp(node.plain), tcp(node.plain)];
    let mut waiting = node.open(Way::Plain).await;
    waiting
        .send(&node.connect_packet(node.brokers[0].as_str(), PASSWORD, "c"))
        .await;
    drop(silent);
    assert_eq!(waiting.connack().await, 0);
}

#[tokio::test]
async fn connections_that_say_nothing_give_way_to_clients() {
    let bounds = Bounds {
        max_half_open: 100,
        // Longer than a client waits here.
        connect_timeout: Duration::from_secs(60),
        ..Bounds::default()
    };
    let node = Node::with_bounds(1, bounds);
    // Some say nothing, some not all: half a CONNECT, a PROXY header, a handshake, a request.
    let packet = node.connect_packet(node.brokers[0].as_str(), PASSWORD, "c");
    let beginnings = [
        (node.plain, &[][..]),
        (node.plain, &packet[..20]),
        (node.proxied, b"PROXY TCP4 203"),
        (node.tls, &[0x16, 3, 1, 2]),
        (node.ws, b"GET /mqtt HTTP/1.1\r\n"),
    ];
    let silent: Vec<_> = (0..150)
        .map(|number| {
            let (door, beginning) = beginnings[number % beginnings.len()];
            let mut stream = tcp(door);
            stream.write_all(beginning).unwrap();
            stream
        })
        .collect();
    for way in WAYS {
        let mut client = node.connect(way, 0, "c").await;
        client.ping().await;
    }
    drop(silent);
}

#[tokio::test]
async fn a_connect_must_be_whole_in_time_whatever_comes_of_it_and_its_keep_alive() {
    let bounds = Bounds {
        connect_timeout: Duration::from_secs(1),
        ..Bounds::default()
    };
    let node = Node::with_bounds(1, bounds);
    // Its keep-alive is 60 s.
    let packet = node.connect_packet(node.brokers[0].as_str(), PASSWORD, "c");
    for way in [Way::Plain, Way::Tls(&rustls::version::TLS13)] {
        let start = Instant::now();
        let mut client = node.open(way).await;
        client.send(&packet[..packet.len() - 1]).await;
        assert!(client.ended().await, "{way:?}");
        let took = start.elapsed();
        let bounds = Duration::from_millis(900)..time_limit(Duration::from_secs(8));
        assert!(bounds.contains(&took), "{way:?}: {took:?}");
    }
    let mut header = tcp(node.proxied);
    header.write_all(b"PROXY TCP4 203").unwrap();
    assert_eq!(header.read(&mut [0; 8]).unwrap_or(0), 0);
}

#[tokio::test]
async fn connects_that_would_hold_too_much_at_once_are_answered_with_3() {
    let bounds = Bounds {
        max_held_bytes: 80 * 1024,
        ..Bounds::default()
    };
    let node = Node::with_bounds(1, bounds);
    let password = "x".repeat(50_000);
    let packet = node.connect_packet(node.brokers[0].as_str(), &password, "c");
    let mut first = node.open(Way::Plain).await;
    first.send(&packet[..10_000]).await;
    // The first is heard before the second, or the other way round.
    let mut second = node.open(Way::Plain).await;
    second.send(&packet[..10_000]).await;
    let is_first_refused = tokio::select! {
        _ = first.stream().peek() => true,
        _ = second.stream().peek() => false,
    };
    let (mut refused, mut held) = if is_first_refused {
        (first, second)
    } else {
        (second, first)
    };
    assert_eq!(refused.connack().await, 3);
    assert_eq!(
        try_to_connect(&node, PASSWORD).await,
        0,
        "small ones have room"
    );
    held.send(&packet[10_000..]).await;
    assert_eq!(held.connack().await, 4, "it was held, and is only wrong");
}

#[tokio::test]
async fn guesses_are_answered_with_4_for_ever_and_the_right_password_gets_in_among_them() {
    let node = Node::start(1);
    let (guessed, over) = (AtomicUsize::new(0), AtomicBool::new(false));
    let guess = async || {
        while !over.load(Ordering::Relaxed) {
            let number = guessed.fetch_add(1, Ordering::Relaxed);
            assert_eq!(try_to_connect(&node, &format!("guess {number}")).await, 4);
        }
    };
    let log_in = async {
        // More than are looked at in a minute.
        let are_many = || async { (guessed.load(Ordering::Relaxed) > 400).then_some(()) };
        until("many guesses", STEP_TIMEOUT, are_many).await;
        // A first attempt gets a turn only by chance.
        while try_to_connect(&node, PASSWORD).await == 0 {}
        let mut retries = Vec::new();
        for _ in 0..2 {
            retries.push(try_to_connect(&node, PASSWORD).await);
        }
        over.store(true, Ordering::Relaxed);
        assert_eq!(retries, [0, 0], "checked, and then cached");
    };
    tokio::join!(join_all((0..8).map(|_| guess())), log_in);
}

/// The answer to a login as a broker of the node.
async fn try_to_connect(node: &Node, password: &str) -> u8 {
    let mut client = node.open(Way::Plain).await;
    client
        .send(&node.connect_packet(node.brokers[0].as_str(), password, "c"))
        .await;
    client.connack().await
}

#[tokio::test]
async fn a_will_of_the_longest_payload_is_let_in_and_a_longer_connect_is_answered_with_3() {
    let node = Node::start(1);
    let payload = vec![0; 65_535];
    let topic = "w".repeat(1_000);
    for (length, code) in [(PASSWORD.len(), 0), (20_000, 3)] {
        let password = format!("{PASSWORD:x<length$}");
        let connecting = node.connecting(node.brokers[0].as_str(), &password, "c");
        let packet = connecting.will(&topic, &payload, QoS::AtMostOnce).packet();
        let mut client = node.open(Way::Plain).await;
        client.send(&packet).await;
        assert_eq!(client.connack().await, code);
    }
}

#[tokio::test]
async fn a_closed_gate_refuses_at_the_port_and_keeps_who_is_in() {
    let node = Node::start(1);
    let mut client = node.connect(Way::Plain, 0, "c").await;
    node.gate.close();
    wait_for("the port to be closed", || {
        std::net::TcpStream::connect(node.plain).is_err()
    });
    client.ping().await;
}
