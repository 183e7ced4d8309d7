//! What the driver does beside the messages of clients: activity, connection logs, quotas, revocation, publishing
//! without a connection.

use std::{sync::Arc, time::Duration};

use crate::{
    cluster::monitoring::ActivitySource,
    mqtt::{
        listener::Bounds,
        shards::{PublishError, Publisher, QuotaRates},
    },
    runtime::tasks::clock,
    storage::connection_log::{
        ClientIdText, CredentialUsed, DisconnectCause, EventKind, PublishLimit, RefusedFilters,
        TopicText,
    },
};
use cluster_tests::harness::{publish_packet, time_limit};
use mainstay_core::{
    cluster::shard_messages::ShardEvent,
    ids::{Actor, Principal, SpaceId},
    protocol::{codec::QoS, reason::CloseReason},
    shard::{ApiPublishError, Rates, Scope},
    state::catalog::RevokedAccess,
    time::Moment,
};

use super::{
    node::{Node, wait_for},
    transport::{WAYS, Way},
};

fn registry(node: &Node) -> Principal {
    Principal {
        space: SpaceId::Registry(node.registry),
        actor: Actor::Registry,
    }
}

fn device(node: &Node) -> Principal {
    Principal {
        space: SpaceId::Registry(node.registry),
        actor: Actor::Device(node.device),
    }
}

/// The next line of the principal's log.
fn event(node: &Node, principal: Principal) -> EventKind {
    let mut found = None;
    wait_for("an event", || {
        let event = node.events.lock().unwrap().try_recv();
        found = event.ok().filter(|event| event.principal == principal);
        found.is_some()
    });
    found.unwrap().what
}

#[tokio::test]
async fn a_devices_activity_is_kept_and_published_while_somebody_reads_it() {
    let node = Node::start(2);
    let mut back_end = node.connect_as(Way::Plain, node.registry, "back").await;
    let topic = format!("$monitoring/{}/json", node.device);
    back_end.subscribe(&topic, QoS::AtMostOnce).await;
    let mut next = async || String::from_utf8(back_end.message().await.unwrap()).unwrap();
    let mut unit = node
        .connect_as(Way::Tls(&rustls::version::TLS13), node.device, "d")
        .await;
    let connected = next().await;
    let ids = format!(
        "\"registry_id\":\"{}\",\"device_id\":\"{}\"}}",
        node.registry, node.device
    );
    assert!(connected.ends_with(&ids), "{connected}");
    assert!(
        connected.contains("\"last_auth_ip\":\"127.0.0.1\""),
        "{connected}"
    );
    assert!(!connected.contains("last_pub"), "{connected}");
    for _ in 0..20 {
        unit.send(&publish_packet("$me/device/events", b"x", None))
            .await;
    }
    unit.ping().await;
    let used = next().await;
    assert!(used.contains("last_pub_activity_time"), "{used}");
    assert!(!used.contains("last_sub_activity_time"), "{used}");
    unit.send(&[0xe0, 0]).await;
    let gone = next().await;
    assert!(gone.contains("last_disconnect_time"), "{gone}");
    let kept = node.shards.activities().activity(&node.device).unwrap();
    let (last_auth, ip) = kept.last_auth.unwrap();
    assert!(kept.last_disconnect >= Some(last_auth));
    assert_eq!(ip, "127.0.0.1".parse::<std::net::IpAddr>().unwrap());
    assert_eq!(kept.last_sub, None);
}

#[tokio::test]
async fn the_connection_log_gets_the_lines_of_the_service() {
    let node = Node::start(1);
    let mut unit = node.connect_as(Way::Plain, node.device, "a unit").await;
    let address = unit.stream().socket().local_addr().unwrap();
    let connected = event(&node, device(&node));
    let EventKind::Connected {
        credential: CredentialUsed::Password(_),
        address: from,
        client_id,
    } = connected
    else {
        panic!("{connected:?}");
    };
    assert_eq!((from, client_id), (address, ClientIdText::new("a unit")));
    unit.subscribe("$devices/+", QoS::AtMostOnce).await;
    let filters = RefusedFilters::new(["$devices/+"]);
    assert_eq!(
        event(&node, device(&node)),
        EventKind::SubscribeFailed { filters }
    );
    unit.send(&publish_packet("not/mine", b"x", None)).await;
    assert_eq!(
        event(&node, device(&node)),
        EventKind::Disconnected {
            reason: DisconnectCause::PublishDenied {
                topic: TopicText::new("not/mine"),
            },
        }
    );
    let mut unit = node.connect_as(Way::Plain, node.device, "a unit").await;
    unit.send(&[0xe0, 0]).await;
    event(&node, device(&node));
    assert_eq!(
        event(&node, device(&node)),
        EventKind::Disconnected {
            reason: DisconnectCause::Closed(CloseReason::ClientDisconnect),
        }
    );
}

#[tokio::test]
async fn who_publishes_too_much_is_held_back_and_loses_nothing() {
    let rates = QuotaRates {
        device: Rates {
            messages: 20,
            bytes: 0,
        },
        space: Rates::default(),
    };
    let node = Node::with(2, Bounds::default(), rates);
    for way in WAYS {
        let mut back_end = node.connect_as(way, node.registry, "back").await;
        back_end.subscribe("$devices/#", QoS::AtLeastOnce).await;
        let mut unit = node.connect_as(way, node.device, "d").await;
        let begin = clock::now();
        for id in 1..=40 {
            unit.send(&publish_packet("$me/device/events", &[id as u8], Some(id)))
                .await;
        }
        for id in 1..=40 {
            assert_eq!(back_end.message().await.unwrap(), [id]);
        }
        for id in 1..=40 {
            let got = unit.puback().await;
            assert_eq!(got, id);
        }
        // A full bucket has 20, and 20 more fill in a second.
        assert!(
            clock::now().since(begin) >= Duration::from_millis(900),
            "{way:?}"
        );
    }
}

#[tokio::test]
async fn the_api_and_connections_publish_from_one_quota() {
    let rates = QuotaRates {
        device: Rates {
            messages: 3,
            bytes: 0,
        },
        space: Rates::default(),
    };
    let node = Node::with(2, Bounds::default(), rates);
    let publisher = Publisher::new(node.shards.clone());
    // First, so that the quota does not refill during a slow login.
    let mut unit = node.connect_as(Way::Plain, node.device, "d").await;
    let begin = clock::now();
    let mut results = Vec::new();
    for _ in 0..20 {
        let published = publisher.publish(device(&node), "$me/device/events", "x".into(), true);
        results.push(published.await);
    }
    let passed = results.iter().filter(|result| result.is_ok()).count() as u128;
    let filled = clock::now().since(begin).as_millis() * 3 / 1000;
    assert!((3..=3 + filled).contains(&passed), "{passed}");
    let refused = PublishError::Unpublished(ApiPublishError::OverQuota);
    assert!(results.contains(&Err(refused)));
    // More than a full bucket, so the connection is throttled however late it starts.
    let packets = (1..=5).flat_map(|id| publish_packet("$me/device/events", b"x", Some(id)));
    unit.send(&packets.collect::<Vec<_>>()).await;
    for _ in 0..5 {
        unit.puback().await;
    }
    let filled = clock::now().since(begin).as_millis() * 3 / 1000;
    assert!(
        passed + 5 <= 3 + filled + 1,
        "{passed} + 5 with {filled} refilled"
    );
    let connected = event(&node, device(&node));
    assert!(
        matches!(connected, EventKind::Connected { .. }),
        "{connected:?}"
    );
    // Once, although the API refused many.
    let limit = PublishLimit::Rate;
    let refused = EventKind::PublishRefused { limit };
    assert_eq!(event(&node, device(&node)), refused);
    let scope = Scope::Device;
    assert_eq!(event(&node, device(&node)), EventKind::Throttled { scope });
}

#[tokio::test]
async fn a_revocation_closes_at_once_also_who_does_not_read() {
    let node = Node::start(1);
    for way in WAYS {
        let mut unit = node.connect_as(way, node.device, "d").await;
        unit.subscribe("$me/device/commands", QoS::AtMostOnce).await;
        let mut back_end = node.connect_as(Way::Plain, node.registry, "back").await;
        let commands = format!("$devices/{}/commands", node.device);
        // More than the sockets take.
        for id in 1..=100 {
            back_end
                .send(&publish_packet(&commands, &[7; 200_000], Some(id)))
                .await;
            back_end.puback().await;
        }
        while node.events.lock().unwrap().try_recv().is_ok() {}
        let begin = clock::now();
        let mut table = (*node.shards.serving().unwrap()).clone();
        table.revoked = vec![RevokedAccess::Principal(device(&node))];
        node.tell(&ShardEvent::AdoptTable(Arc::new(table)));
        assert_eq!(
            event(&node, device(&node)),
            EventKind::Disconnected {
                reason: DisconnectCause::Closed(CloseReason::AuthRevoked),
            }
        );
        // What lingers to write its last bytes does for 5 s.
        assert!(
            clock::now().since(begin) < time_limit(Duration::from_secs(4)),
            "{way:?}"
        );
        back_end.ping().await;
    }
}

#[tokio::test]
async fn a_message_without_a_connection_is_answered_as_a_puback_would_be() {
    let node = Node::start(2);
    let publisher = Publisher::new(node.shards.clone());
    let mut unit = node.connect_as(Way::Plain, node.device, "d").await;
    unit.subscribe("$me/device/#", QoS::AtLeastOnce).await;
    let publish = async |principal, topic: String, confirmed| {
        publisher
            .publish(principal, &topic, "x".into(), confirmed)
            .await
    };
    let commands = format!("$devices/{}/commands", node.device);
    let config = format!("$devices/{}/config", node.device);
    let events = format!("$devices/{}/events", node.device);
    for confirmed in [false, true] {
        assert_eq!(
            publish(registry(&node), commands.clone(), confirmed).await,
            Ok(())
        );
        assert_eq!(unit.message().await.unwrap(), b"x");
    }
    assert_eq!(publish(registry(&node), config, true).await, Ok(()));
    assert_eq!(publish(device(&node), events.clone(), true).await, Ok(()));
    let refused = |why| Err(PublishError::Unpublished(why));
    for (principal, topic, why) in [
        (registry(&node), events.clone(), ApiPublishError::Denied),
        (device(&node), commands, ApiPublishError::Denied),
        (device(&node), "a/+".to_owned(), ApiPublishError::BadTopic),
        (
            Principal {
                space: SpaceId::Broker(node.device),
                actor: Actor::Broker,
            },
            "t".to_owned(),
            ApiPublishError::Denied,
        ),
    ] {
        assert_eq!(publish(principal, topic, true).await, refused(why));
    }
    node.window.set(Moment(0));
    let late = publish(device(&node), events, true).await;
    assert_eq!(late, refused(ApiPublishError::Unavailable));
}
