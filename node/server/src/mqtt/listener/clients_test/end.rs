//! How connections end, and that nothing read before the end is lost.

use std::net::Shutdown;

use cluster_tests::harness::publish_packet;
use mainstay_core::protocol::codec::QoS;
use tokio::io::AsyncWriteExt;
use tokio_util::either::Either;

use super::{
    node::Node,
    transport::{WAYS, Way},
};

#[tokio::test]
async fn data_and_end_in_one_event_are_both_seen() {
    let node = Node::start(1);
    for (number, way) in WAYS.into_iter().enumerate() {
        let mut subscriber = node.connect(Way::Plain, number, "s").await;
        subscriber.subscribe("t", QoS::AtMostOnce).await;
        for round in 0..50_u8 {
            let mut publisher = node.connect(way, number, "p").await;
            let mut bytes = Vec::new();
            for message in 0..20 {
                bytes.extend(publish_packet("t", &[round, message], None));
            }
            publisher.send(&bytes).await;
            publisher.stream().shutdown_socket(Shutdown::Both);
            drop(publisher);
            for message in 0..20 {
                assert_eq!(
                    subscriber.message().await.unwrap(),
                    [round, message],
                    "{way:?}"
                );
            }
        }
    }
}

#[tokio::test]
async fn more_than_a_read_buffer_before_the_end_is_read_to_the_end() {
    let node = Node::start(1);
    let mut subscriber = node.connect(Way::Plain, 0, "s").await;
    subscriber.subscribe("t", QoS::AtMostOnce).await;
    for round in 0..10_u8 {
        let mut publisher = node.connect(Way::Plain, 0, "p").await;
        let payload = vec![round; 100_000];
        publisher
            .send(
                &[
                    publish_packet("t", &payload, None),
                    publish_packet("t", &payload, None),
                ]
                .concat(),
            )
            .await;
        drop(publisher);
        for _ in 0..2 {
            assert!(subscriber.message().await.unwrap() == payload);
        }
    }
}

#[tokio::test]
async fn a_client_that_half_closes_is_closed_and_its_publishes_are_delivered() {
    let node = Node::start(1);
    let mut subscriber = node.connect(Way::Plain, 0, "s").await;
    subscriber.subscribe("t", QoS::AtMostOnce).await;
    let mut publisher = node.connect(Way::Plain, 0, "p").await;
    publisher.send(&publish_packet("t", b"last", None)).await;
    publisher.stream().shutdown_socket(Shutdown::Write);
    assert_eq!(subscriber.message().await.unwrap(), b"last");
    assert!(publisher.ended().await);
}

#[tokio::test]
async fn a_tls_client_that_says_goodbye_is_closed() {
    let node = Node::start(1);
    for way in WAYS {
        let mut client = node.connect(way, 0, "c").await;
        let Either::Right(stream) = &mut client.stream().wire else {
            continue;
        };
        stream.get_mut().1.send_close_notify();
        stream.flush().await.unwrap();
        assert!(client.ended().await, "{way:?}");
    }
}
