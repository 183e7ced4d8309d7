//! Messages through real sockets: plain and TLS, small and large, on one shard and across shards.

use cluster_tests::harness::publish_packet;
use mainstay_core::protocol::codec::{Packet, QoS};

use super::{
    node::Node,
    transport::{WAYS, Way},
};

#[tokio::test]
async fn a_thousand_messages_arrive_in_order_over_each_transport_and_qos() {
    let node = Node::start(2);
    for (number, way) in WAYS.into_iter().enumerate() {
        for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
            let topic = format!("t/{number}/{}", qos as u8);
            let mut subscriber = node.connect(way, number, "s").await;
            subscriber.subscribe(&topic, qos).await;
            let mut publisher = node.connect(way, number, "p").await;
            let mut bytes = Vec::new();
            for message in 1..=1_000_u16 {
                let id = (qos == QoS::AtLeastOnce).then_some(message);
                bytes.extend(publish_packet(&topic, format!("m{message}").as_bytes(), id));
            }
            publisher.send(&bytes).await;
            for message in 1..=1_000 {
                let payload = subscriber.message().await.unwrap();
                assert_eq!(payload, format!("m{message}").as_bytes(), "{way:?}");
            }
            if qos == QoS::AtLeastOnce {
                for message in 1..=1_000 {
                    let id = publisher.puback().await;
                    assert_eq!(id, message);
                }
            }
        }
    }
}

#[tokio::test]
async fn payloads_of_256_kib_pass_whole_both_ways_of_tls_and_plain() {
    let node = Node::start(1);
    let payload: Vec<u8> = (0..256 * 1024_u32).map(|i| (i % 251) as u8).collect();
    for (number, way) in WAYS.into_iter().enumerate() {
        let mut subscriber = node.connect(way, number, "s").await;
        subscriber.subscribe("big", QoS::AtLeastOnce).await;
        let mut publisher = node.connect(Way::Plain, number, "p").await;
        let mut secure = node.connect(way, number, "p2").await;
        for id in 1..=4 {
            publisher
                .send(&publish_packet("big", &payload, Some(id)))
                .await;
            secure
                .send(&publish_packet("big", &payload, Some(id)))
                .await;
        }
        for _ in 0..8 {
            assert!(subscriber.message().await.unwrap() == payload, "{way:?}");
        }
    }
}

#[tokio::test]
async fn a_packet_byte_by_byte_and_many_packets_in_one_write_are_the_same() {
    let node = Node::start(1);
    let mut subscriber = node.connect(Way::Plain, 0, "s").await;
    subscriber.subscribe("t", QoS::AtMostOnce).await;
    for (number, way) in WAYS.into_iter().enumerate() {
        let mut publisher = node.connect(way, 0, &format!("p{number}")).await;
        for byte in publish_packet("t", b"slow", None) {
            publisher.send(&[byte]).await;
        }
        assert_eq!(subscriber.message().await.unwrap(), b"slow");
        // What comes right behind the CONNECT is handled after the login.
        let mut eager = node.open(way).await;
        let username = node.brokers[0];
        let client_id = format!("e{number}");
        let mut bytes = node.connect_packet(username.as_str(), super::node::PASSWORD, &client_id);
        bytes.extend(publish_packet("t", b"eager", None));
        bytes.extend([0xc0, 0]);
        eager.send(&bytes).await;
        assert_eq!(eager.connack().await, 0);
        assert_eq!(subscriber.message().await.unwrap(), b"eager", "{way:?}");
        eager
            .next(|packet| assert!(matches!(packet, Packet::Pingresp)))
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn spaces_on_different_shards_work_side_by_side() {
    let node = Node::start(2);
    let mut pairs = Vec::new();
    for broker in 0..node.brokers.len() {
        let mut subscriber = node.connect(Way::Plain, broker, "s").await;
        subscriber.subscribe("t", QoS::AtLeastOnce).await;
        pairs.push((subscriber, node.connect(Way::Plain, broker, "p").await));
    }
    for (number, (_, publisher)) in pairs.iter_mut().enumerate() {
        publisher
            .send(&publish_packet("t", &[number as u8], Some(1)))
            .await;
    }
    for (number, (subscriber, _)) in pairs.iter_mut().enumerate() {
        assert_eq!(subscriber.message().await.unwrap(), [number as u8]);
    }
}

#[tokio::test]
async fn a_space_that_is_spread_over_shards_is_one_space() {
    let node = Node::start(2);
    // Beyond a thousand connections the space is spread.
    let (mut idle, mut subscribers) = (Vec::new(), Vec::new());
    for n in 0..1_100 {
        idle.push(node.connect(Way::Plain, 0, &format!("i{n}")).await);
    }
    for n in 0..8 {
        let mut subscriber = node.connect(Way::Plain, 0, &format!("s{n}")).await;
        subscriber.subscribe("t", QoS::AtLeastOnce).await;
        subscribers.push(subscriber);
    }
    let mut publisher = node.connect(Way::Plain, 0, "p").await;
    for id in 1..=100 {
        publisher
            .send(&publish_packet("t", &[id as u8], Some(id)))
            .await;
    }
    for subscriber in &mut subscribers {
        for id in 1..=100 {
            assert_eq!(subscriber.message().await.unwrap(), [id as u8]);
        }
    }
    for id in 1..=100 {
        let answered = publisher.puback().await;
        assert_eq!(answered, id, "after all shards have taken it");
    }
    drop(idle);
}

#[tokio::test]
async fn a_slow_reader_gets_all_qos_1_messages_in_order_and_holds_nobody_else() {
    let node = Node::start(1);
    for (number, way) in WAYS.into_iter().enumerate() {
        let mut slow = node.connect(way, number, "slow").await;
        slow.subscribe("t", QoS::AtLeastOnce).await;
        let mut publisher = node.connect(Way::Plain, number, "p").await;
        let payload = vec![7; 8 * 1024];
        let total = 2_000_u16;
        let sending = tokio::spawn(async move {
            for id in 1..=total {
                let mut payload = payload.clone();
                payload[..2].copy_from_slice(&id.to_be_bytes());
                publisher
                    .send(&publish_packet("t", &payload, Some(id)))
                    .await;
            }
            publisher
        });
        // While the reader stands still, another pair of the same shard goes on.
        let mut other = node.connect(Way::Plain, 10 + number, "o").await;
        other.subscribe("o", QoS::AtMostOnce).await;
        for _ in 0..100 {
            other.send(&publish_packet("o", b"x", None)).await;
            other.message().await.unwrap();
        }
        for id in 1..=total {
            let payload = slow.message().await.unwrap();
            assert_eq!(payload[..2], id.to_be_bytes(), "{way:?}");
        }
        let mut publisher = sending.await.unwrap();
        // Answers are held back while the reader is behind, so they may all come at the end.
        for _ in 1..=total {
            publisher.puback().await;
        }
    }
}
