//! SUBACK and UNSUBACK are barriers: what any node accepts after them is delivered by the new subscriptions.
//!
//! Short: 500 races; long (`MAINSTAY_LONG=1`): 5,000.

use std::time::Duration;

use cluster_tests::harness::{Connecting, DevCluster, Races, long, run_test};
use mainstay_core::protocol::codec::QoS;
use tokio::task::JoinSet;

#[test]
fn a_publish_right_after_the_suback_is_never_missed() {
    let races = if long() { 5_000 } else { 500 };
    run_test(Duration::from_secs(60 + races as u64 / 5), async move {
        let cluster = DevCluster::start_with_long_timeouts("barrier", 3).await;
        let login = cluster.file().broker.login();
        let addresses: Vec<String> = (0..3).map(|node| cluster.mqtt(node)).collect();
        // On an idle cluster first: this is the figure for SUBACK.
        let idle = Races::run(99, (&addresses[0], &addresses[1]), &login, 100).await;
        println!("idle cluster: SUBACK {}", idle.subacks);
        let mut lanes = JoinSet::new();
        let pairs = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];
        for (lane, (subscribe, publish)) in pairs.into_iter().enumerate() {
            let (subscribe, publish, login) = (
                addresses[subscribe].clone(),
                addresses[publish].clone(),
                login.clone(),
            );
            let count = races / pairs.len() + 1;
            lanes.spawn(
                async move { Races::run(lane, (&subscribe, &publish), &login, count).await },
            );
        }
        let mut all = idle.clone();
        let mut busy = Races::default();
        while let Some(lane) = lanes.join_next().await {
            busy.extend(lane.expect("a lane ends by itself"));
        }
        println!("6 lanes at once: SUBACK {}", busy.subacks);
        all.extend(busy);
        println!("{} races, {} missed", all.run, all.missed.len());
        assert!(
            all.missed.is_empty(),
            "missed: {:?}",
            &all.missed[..all.missed.len().min(5)]
        );
    });
}

#[test]
fn a_lagging_node_does_not_publish_by_a_subscription_that_has_ended() {
    /// Far below the lease, so the node keeps its clients.
    const PAUSE: Duration = Duration::from_millis(200);
    run_test(Duration::from_secs(90), async {
        let cluster = DevCluster::start_with_long_timeouts("unsuback", 3).await;
        let (login, leader) = (cluster.file().broker.login(), cluster.leader().await);
        let lagging = (leader + 1) % 3;
        let within = Duration::from_secs(10);
        let subscriber = Connecting::new(&cluster.mqtt(leader), &login, "sub").kept();
        let subscriber = subscriber.open_within(within).await;
        let publisher = Connecting::new(&cluster.mqtt(lagging), &login, "pub");
        let publisher = publisher.open_within(within).await;
        for round in 0..5 {
            let (topic, wide) = (format!("{round}/a"), format!("{round}/#"));
            let filters = [(&*topic, QoS::AtLeastOnce), (&*wide, QoS::AtMostOnce)];
            subscriber.subscribe(&filters).await.expect("SUBACK");
            cluster.stop_node(lagging);
            let publish = async {
                subscriber.unsubscribe(&[&topic]).await.expect("UNSUBACK");
                let puback = publisher.publish1(&topic, b"after", false).await;
                puback.expect("it is sent").await.expect("PUBACK");
            };
            let resume = async {
                tokio::time::sleep(PAUSE).await;
                cluster.wake_node(lagging);
            };
            tokio::join!(publish, resume);
            let message = subscriber.next_within(within).await.expect("it arrives");
            assert_eq!((message.topic, message.qos), (topic, QoS::AtMostOnce));
        }
    });
}
