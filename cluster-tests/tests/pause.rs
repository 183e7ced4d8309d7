//! A node that is a cluster of its own stands still for a while, as when its virtual machine is moved: clients stay.

use std::time::Duration;

use cluster_tests::harness::{Client, Connecting, DevCluster, run_test, time_limit};
use mainstay_core::protocol::codec::QoS;

/// Above `timing.fence_after_ms`, and above one and a half keep-alives.
const PAUSES: [Duration; 2] = [Duration::from_secs(6), Duration::from_secs(12)];
/// Clients ping twice as often, all the time.
const KEEP_ALIVE: u16 = 5;
const CLIENTS: usize = 20;
/// After waking: longer than a lease and all that could end a client late.
const AFTER: Duration = Duration::from_secs(5);

#[test]
fn clients_of_a_single_node_survive_its_pause() {
    run_test(Duration::from_secs(120), async {
        let cluster = DevCluster::start("pause", 1).await;
        let (address, login) = (cluster.mqtt(0), cluster.file().broker.login());
        let open = async |name: &str| -> Client {
            let client = Connecting::new(&address, &login, name).keep_alive(KEEP_ALIVE);
            let client = client.will(&format!("wills/{name}"), b"gone", QoS::AtLeastOnce);
            client.open().await.expect("the node serves")
        };
        let watcher = open("watcher").await;
        watcher.subscribe_all(&["#"]).await;
        let mut clients = Vec::new();
        for number in 0..CLIENTS {
            clients.push(open(&format!("client-{number}")).await);
        }
        let before = cluster.status().await.expect("the node answers").members;
        for pause in PAUSES {
            cluster.stop_node(0);
            let late = clients[0].publish1("said/meanwhile", b"x", false).await;
            // One more comes while the node stands still.
            let (comes, ()) = tokio::join!(open("newcomer"), async {
                tokio::time::sleep(pause).await;
                cluster.wake_node(0);
            });
            late.expect("it stands")
                .await
                .expect("what came meanwhile is answered");
            let message = watcher
                .next_within(time_limit(AFTER))
                .await
                .expect("and passed on");
            assert_eq!(message.topic, "said/meanwhile", "no will comes");
            tokio::time::sleep(AFTER).await;
            let ended = clients.iter().filter(|client| client.ended_at().is_some());
            assert_eq!(ended.count(), 0, "clients that were closed by {pause:?}");
            assert_eq!(watcher.ended_at(), None);
            comes.disconnect().await;
            let wills = watcher.next_within(Duration::from_millis(100)).await;
            assert_eq!(wills, None);
        }
        let after = cluster.status().await.expect("the node answers").members;
        assert_eq!(
            after[0].incarnation, before[0].incarnation,
            "it went on as the same"
        );
    });
}
