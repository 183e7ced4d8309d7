//! What one client may take of a node: a sleeper costs its publishers a second, once, and memory up to a bound; and who
//! asks for more subscriptions than it may have is refused, and seen.

use std::time::{Duration, Instant};

use cluster_tests::harness::{
    Client, Connecting, Connection, Login, ServedCluster, metric, run_test, subscribe_packet,
    time_limit, until, with_long_timeouts,
};
use mainstay_core::protocol::codec::{Packet, QoS, SubackCode};
use tokio::{io::AsyncReadExt, net::TcpStream, time::timeout};

/// The least bound on unread messages that can be set, and few subscriptions.
const LIMITS: &str = "[limits]\nunread_bytes = 67108864\nsession_subscriptions = 3\n";
/// Publishes without their answer.
const WINDOW: usize = 20;
/// No publisher waits longer.
const MOST_WAIT: Duration = Duration::from_secs(2);
const CLOSED: &str =
    "mainstay_connections_closed_total{listener=\"plain\",reason=\"slow_consumer\"}";

/// Subscribes a client that reads only when it is told to.
async fn new_sleeper(address: &str, login: &Login, client_id: &str, filter: &str) -> Connection {
    let stream = TcpStream::connect(address).await;
    let mut sleeper = Connection::new(stream.expect("the node listens"));
    let connect = Connecting::new(address, login, client_id).packet();
    let subscribe = subscribe_packet(filter, QoS::AtLeastOnce);
    sleeper.send(&[connect, subscribe].concat()).await;
    assert_eq!(sleeper.connack().await, 0);
    sleeper.suback().await;
    sleeper
}

/// Reads and acknowledges one message.
async fn take_one(sleeper: &mut Connection) {
    let id = sleeper.next(|packet| match packet {
        Packet::Publish(publish) => publish.packet_id,
        _ => None,
    });
    let id = id.await.flatten().expect("a message at QoS 1");
    sleeper.acknowledge(id).await;
}

/// Whether the node has closed the connection: what it sent before is read first.
async fn is_closed(sleeper: &mut Connection) -> bool {
    let mut some = vec![0; 1 << 20];
    loop {
        match timeout(Duration::from_millis(500), sleeper.stream().read(&mut some)).await {
            Ok(Ok(0)) => return true,
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return error.kind() == std::io::ErrorKind::ConnectionReset,
            Err(_) => return false,
        }
    }
}

/// Publishes so many messages at QoS 1; the longest wait for an answer.
async fn publish(client: &Client, topic: &str, count: usize, size: usize) -> Duration {
    let (payload, mut longest) = (vec![0; size], Duration::ZERO);
    for _ in 0..count.div_ceil(WINDOW) {
        let mut answers = Vec::new();
        for _ in 0..WINDOW {
            let answer = client.publish1(topic, &payload, false).await;
            answers.push((Instant::now(), answer.expect("the connection stands")));
        }
        for (sent, answer) in answers {
            let at = answer.await.expect("an answer comes");
            longest = longest.max(at.saturating_duration_since(sent));
        }
    }
    longest
}

/// What is not counted yet has no metric.
async fn counted(cluster: &ServedCluster, name: &str) -> f64 {
    metric(&cluster.admin(0), name).await.unwrap_or_default()
}

async fn closed(cluster: &ServedCluster, count: u32) {
    let what = format!("{count} slow clients are closed");
    until(&what, Duration::from_secs(20), || async {
        (counted(cluster, CLOSED).await >= f64::from(count)).then_some(())
    })
    .await;
}

#[test]
fn a_sleeper_holds_its_publishers_for_a_second_once_and_clients_that_sleep_share_a_bound() {
    run_test(Duration::from_secs(120), async {
        let cluster = ServedCluster::start("slow-readers", 1, &with_long_timeouts(LIMITS)).await;
        let (address, login) = (cluster.mqtt(0), cluster.broker());
        let open = |name| Connecting::new(&address, &login, name);
        let [publisher, reader] = [open("publisher"), open("reader")].map(|client| async move {
            let client = client.open().await;
            client.expect("the node serves")
        });
        let (publisher, reader) = (publisher.await, reader.await);
        reader.subscribe_all(&["live/a"]).await;
        let mut sleeper = new_sleeper(&address, &login, "sleeper", "live/#").await;
        let first = publisher.publish1("live/a", b"x", false).await;
        take_one(&mut sleeper).await;
        first.expect("it stands").await.expect("an answer comes");

        // Far more than sockets hold, and less than the session may.
        const COUNT: usize = 1_500;
        let longest = publish(&publisher, "live/a", COUNT, 20_000).await;
        println!("a client fell asleep: its publisher waited {longest:?} at most");
        assert!(longest < time_limit(MOST_WAIT), "{longest:?}");
        for _ in 0..=COUNT {
            let message = reader.next_within(Duration::from_secs(10)).await;
            message.expect("who reads misses nothing");
        }
        closed(&cluster, 1).await;
        assert!(is_closed(&mut sleeper).await, "it had its time");

        let mut back = new_sleeper(&address, &login, "sleeper", "live/#").await;
        let longest = publish(&publisher, "live/a", COUNT, 20_000).await;
        println!("it came back and slept on: {longest:?} at most");
        assert!(longest < time_limit(MOST_WAIT), "{longest:?}");
        let unread = counted(&cluster, "mainstay_unread_bytes").await;
        assert!(unread > 10e6, "what waits for it is counted: {unread}");

        // Three more, whose queues together reach the bound long before any of them reaches its own.
        let mut others = Vec::new();
        for name in ["b", "c", "d"] {
            others.push(new_sleeper(&address, &login, name, "live/b").await);
        }
        while counted(&cluster, CLOSED).await < 2.0 {
            publish(&publisher, "live/b", WINDOW, 100_000).await;
            let unread = counted(&cluster, "mainstay_unread_bytes").await;
            assert!(unread < 80e6, "{unread} bytes are unread");
        }
        assert!(
            is_closed(&mut back).await,
            "who stood still longest goes first"
        );
        closed(&cluster, 5).await;
        for other in &mut others {
            assert!(is_closed(other).await);
        }
        assert_eq!(counted(&cluster, "mainstay_unread_bytes").await, 0.0);
    });
}

#[test]
fn a_client_with_too_many_subscriptions_is_refused_counted_and_logged() {
    run_test(Duration::from_secs(60), async {
        let cluster = ServedCluster::start("subscriptions", 1, &with_long_timeouts(LIMITS)).await;
        let client = Connecting::new(&cluster.mqtt(0), &cluster.broker(), "greedy");
        let client = client.open().await.expect("the node serves");
        let asked = ["a", "b", "c", "d", "e"].map(|filter| (filter, QoS::AtMostOnce));
        let (codes, _) = client.subscribe(&asked).await.expect("it stands");
        let refused = codes.iter().filter(|code| **code == SubackCode::Failure);
        assert_eq!((codes.len(), refused.count()), (5, 2));
        until("both are counted", Duration::from_secs(30), || async {
            let refused = counted(&cluster, "mainstay_subscriptions_refused_total").await;
            (refused == 2.0).then_some(())
        })
        .await;
        let logs = cluster.logs();
        assert!(
            logs.contains("limits.session_subscriptions") && logs.contains("greedy"),
            "{logs}"
        );
    });
}
