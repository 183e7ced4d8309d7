//! Restarts: a node with far more queued messages than it holds in memory is killed, starts again, and delivers all in order.
//! Three nodes are restarted in turn, drained and filled again, under clients that notice no more than they must.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use cluster_tests::harness::{
    BalancedClients, Connecting, Mark, ServedCluster, Visitor, http_get, long, mainstay, metric,
    run_test, time_limit, unexpected_lines, until, with_long_timeouts,
};
use mainstay_core::protocol::codec::QoS;

/// A message with what it counts for beside its payload has 200 bytes and more; the bound is the least that can be set.
const MESSAGES: usize = 20_000;
const LIMITS: &str = "[limits]\nqueue_memory_bytes = 1048576\n";
/// Publishes without their answer.
const WINDOW: usize = 500;

/// Waits until most contents went to disk in this life of the node; how many did.
async fn put_away(cluster: &ServedCluster) -> u64 {
    let start = Instant::now();
    loop {
        let count = count_put_away(cluster).await;
        if count > MESSAGES as u64 / 2 {
            return count;
        }
        assert!(
            start.elapsed() < Duration::from_secs(60),
            "only {count} contents went to disk"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn count_put_away(cluster: &ServedCluster) -> u64 {
    let admin = cluster.admin(0);
    let count = metric(&admin, "mainstay_queued_messages_put_away_total").await;
    count.expect("the metric is there") as u64
}

#[test]
fn queues_that_memory_has_no_room_for_survive_a_kill_in_order() {
    run_test(Duration::from_secs(180), async {
        let mut cluster = ServedCluster::start("restart", 1, &with_long_timeouts(LIMITS)).await;
        let (address, login) = (cluster.mqtt(0), cluster.broker());
        let mut subscribers = Vec::new();
        for (number, filter) in ["s/#", "s/a", "s/b"].into_iter().enumerate() {
            let filters = [(filter, QoS::AtLeastOnce)];
            subscribers.push(Visitor::subscriber(number, &login, &filters, &address).await);
        }
        let publisher = Connecting::new(&address, &login, "publisher").open().await;
        let publisher = publisher.expect("the node serves");
        let mut answers = Vec::new();
        for number in 0..MESSAGES {
            let (topic, of) = [("s/a", 10), ("s/b", 11)][number % 2];
            let payload = format!("{of}.{}", number / 2);
            let sent = publisher.publish1(topic, payload.as_bytes(), false).await;
            answers.push(sent.expect("the connection stands"));
            if answers.len() == WINDOW {
                for answer in answers.drain(..) {
                    answer.await.expect("it is acknowledged");
                }
            }
        }
        for answer in answers {
            answer.await.expect("it is acknowledged");
        }
        let before = put_away(&cluster).await;

        cluster.kill_node(0).await;
        cluster.start_node(0);
        let ready = cluster.ready(0, Duration::from_secs(60)).await;
        let after = put_away(&cluster).await;

        let marks = |of| (0..MESSAGES / 2).map(move |number| Mark { of, number });
        for (client, of) in subscribers.iter_mut().zip([&[10, 11][..], &[10], &[11]]) {
            let start = Instant::now();
            while !client.lacks(of.iter().flat_map(|of| marks(*of))).is_empty() {
                assert!(
                    start.elapsed() < Duration::from_secs(60),
                    "messages are missing"
                );
                let soon = Instant::now() + Duration::from_millis(500);
                client.visit(&address, soon, true).await;
            }
            assert!(client.wrong().is_empty(), "{:?}", client.wrong());
        }
        let unexpected = unexpected_lines(&cluster.logs(), &[]);
        assert!(unexpected.is_empty(), "{unexpected:#?}");
        println!(
            "{MESSAGES} messages, {before} of them on disk, {after} after the restart, ready in {ready:?}; none missing, all in order"
        );
    });
}

/// No publish may wait for longer, from its first sending to its PUBACK, whatever is done to the nodes. It was 3 to 6 s in
/// debug builds on two cores with ten times as much to do.
const LONGEST_WAIT: Duration = Duration::from_secs(15);
const SOON: Duration = Duration::from_secs(60);

/// Runs a command for operators on a node; what it prints.
fn operate(cluster: &ServedCluster, node: usize, command: &[&str]) -> String {
    let mut program = Command::new(mainstay());
    program.args(command).arg("--data").arg(cluster.data(node));
    let output = program.output().expect("the program is there");
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    assert!(output.status.success(), "{command:?}: {text}");
    text
}

async fn all_connected(clients: &BalancedClients) {
    until("all clients are connected", SOON, || async {
        clients.are_connected().then_some(())
    })
    .await;
}

/// Short: 300 clients; long (`MAINSTAY_LONG=1`): 5,000.
#[test]
fn clients_of_nodes_that_are_restarted_in_turn_and_drained_lose_nothing_and_move_once() {
    let (count, every) = match long() {
        true => (5_000, Duration::from_secs(10)),
        false => (300, Duration::from_secs(2)),
    };
    run_test(Duration::from_secs(300), async move {
        let mut cluster = ServedCluster::start("rolling", 3, "[drain]\ndelay_seconds = 1\n").await;
        let nodes = (0..3).map(|node| (cluster.mqtt(node), cluster.admin(node)));
        let clients =
            BalancedClients::start(nodes.collect(), &cluster.broker(), count, every).await;
        all_connected(&clients).await;
        for node in 0..3 {
            clients.next_step();
            let ended = cluster.term_node(node, Duration::from_secs(15)).await;
            let ended = ended.expect("it ran");
            assert_eq!(ended.code, Some(0));
            cluster.start_node(node);
            let ready = cluster.ready(node, SOON).await;
            all_connected(&clients).await;
            let spread = clients.connections();
            println!(
                "n{node} ended after {:.2?}, was ready after {ready:.2?} more: {spread:?}",
                ended.after
            );
        }

        clients.next_step();
        let said = operate(&cluster, 1, &["node", "drain", "--wait", "--rate", "1000"]);
        assert!(said.ends_with("draining: 0 connections left\n"), "{said}");
        let probe = http_get(&cluster.admin(1), "/readyz")
            .await
            .expect("it runs");
        assert_eq!(probe.status, 404, "{}", probe.body);
        assert_eq!(
            metric(&cluster.admin(1), "mainstay_draining").await,
            Some(1.0)
        );
        let status = cluster.status(1).await.expect("it answers");
        assert_eq!(status.draining_connections, Some(0));
        assert!(status.members.iter().all(|member| member.state == "up"));
        assert_ne!(status.leader.as_deref(), Some("n1"));
        // The clients notice their closed connections a moment after the node has counted them.
        until("all clients are connected to n0 and n2", SOON, || async {
            (clients.connections()[1] == 0 && clients.are_connected()).then_some(())
        })
        .await;

        operate(&cluster, 1, &["node", "undrain"]);
        until("the load balancer knows that n1 is ready", SOON, || async {
            clients.knows_ready(1).then_some(())
        })
        .await;
        let planned = operate(&cluster, 0, &["cluster", "rebalance", "--dry-run"]);
        clients.next_step();
        let said = operate(&cluster, 0, &["cluster", "rebalance", "--rate", "1000"]);
        let said = planned + &said;
        println!("{said}");
        assert!(!said.contains("not included"), "{}", cluster.logs());
        let share = count / 3;
        until("n1 has its share of the clients", SOON, || async {
            let spread = clients.connections();
            (clients.are_connected() && spread[1] >= share * 9 / 10).then_some(())
        })
        .await;
        println!("after rebalance: {:?}", clients.connections());

        let account = clients.settle().await;
        println!("{account}");
        assert!(account.closed >= count, "each node had clients: {account}");
        assert_eq!(account.most_closed, 1, "{account}");
        assert!(account.longest_wait < time_limit(LONGEST_WAIT), "{account}");
    });
}
