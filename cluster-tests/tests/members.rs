//! A cluster grows from one node to five and shrinks again, gets new disks and new addresses, under load: nothing that was
//! acknowledged is lost.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use cluster_tests::harness::{
    BalancedClients, ServedCluster, long, mainstay, run_test, time_limit, until,
};

const SOON: Duration = Duration::from_secs(60);
/// An election, and a lease that runs out, with time for a slow machine.
const LONGEST_WAIT: Duration = Duration::from_secs(20);

/// Waits until these nodes are all members, up, and so many vote, and nothing is under way.
async fn settled(cluster: &ServedCluster, nodes: &[usize], voters: usize) {
    let expected: Vec<String> = nodes.iter().map(|node| format!("n{node}")).collect();
    let what = format!("{expected:?} are members, and {voters} vote");
    until(&what, SOON, || async {
        let status = cluster.status(nodes[0]).await?;
        let members = &status.members;
        let names: Vec<&str> = members.iter().map(|member| &*member.name).collect();
        let votes = members.iter().filter(|member| member.role != "learner");
        let are_up = members.iter().all(|member| member.state == "up");
        let is_quiet = status.under_way.is_empty();
        (names == expected && are_up && votes.count() == voters && is_quiet).then_some(())
    })
    .await;
}

async fn add(cluster: &mut ServedCluster, nodes: &[usize]) {
    for node in nodes {
        cluster.start_node(*node);
    }
    for node in nodes {
        cluster.ready(*node, SOON).await;
    }
}

async fn leave(cluster: &mut ServedCluster, node: usize) {
    let mut command = Command::new(mainstay());
    command
        .args(["node", "leave", "--data"])
        .arg(cluster.data(node));
    let leaving = tokio::task::spawn_blocking(move || command.output());
    let output = leaving
        .await
        .expect("it runs")
        .expect("the program is there");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "n{node}: {said}");
    assert_eq!(
        cluster
            .ended_node(node, SOON)
            .await
            .expect("it was started")
            .code,
        Some(0),
        "n{node}: {said}"
    );
}

/// Prints a row of the table, and begins the next.
fn row(clients: &BalancedClients, step: &str, since: &mut Instant) {
    let (messages, longest) = clients.next_step();
    println!(
        "{step:<40} {:>6.1?} {longest:>8.2?} {messages:>7}",
        since.elapsed()
    );
    assert!(longest < time_limit(LONGEST_WAIT), "{step}: {longest:?}");
    *since = Instant::now();
}

/// Short: 200 messages a second, one node gets a new disk; long (`MAINSTAY_LONG=1`): 1,000, and all do.
#[test]
fn members_come_and_go_and_nothing_that_was_acknowledged_is_lost() {
    let (count, replaced) = match long() {
        true => (200, vec![0, 1, 2, 3, 4]),
        false => (40, vec![1]),
    };
    run_test(Duration::from_secs(400), async move {
        let more = "max_voters = 5\n";
        let mut cluster = ServedCluster::start_first("members", 5, 1, more).await;
        let nodes = (0..5).map(|node| (cluster.mqtt(node), cluster.admin(node)));
        let every = Duration::from_millis(200);
        let clients =
            BalancedClients::start(nodes.collect(), &cluster.broker(), count, every).await;
        println!(
            "{:<40} {:>6} {:>8} {:>7}",
            "step", "took", "wait", "messages"
        );
        let mut since = Instant::now();

        add(&mut cluster, &[1, 2]).await;
        settled(&cluster, &[0, 1, 2], 3).await;
        row(&clients, "1 to 3 nodes", &mut since);
        add(&mut cluster, &[3, 4]).await;
        settled(&cluster, &[0, 1, 2, 3, 4], 5).await;
        row(&clients, "3 to 5 nodes", &mut since);

        cluster.know_all();
        for node in replaced {
            cluster.kill_node(node).await;
            cluster.wipe_node(node);
            add(&mut cluster, &[node]).await;
            settled(&cluster, &[0, 1, 2, 3, 4], 5).await;
            row(&clients, &format!("n{node} with a new disk"), &mut since);
        }

        for node in 0..5 {
            cluster.kill_node(node).await;
        }
        cluster.move_nodes().await;
        add(&mut cluster, &[0, 1, 2, 3, 4]).await;
        settled(&cluster, &[0, 1, 2, 3, 4], 5).await;
        row(&clients, "all nodes at new addresses", &mut since);

        for (left, voters) in [
            (vec![0, 1, 2, 3], 3),
            (vec![0, 1, 2], 3),
            (vec![0, 1], 2),
            (vec![0], 1),
        ] {
            leave(&mut cluster, left.len()).await;
            settled(&cluster, &left, voters).await;
            row(
                &clients,
                &format!("{} to {} nodes", left.len() + 1, left.len()),
                &mut since,
            );
        }
        println!("{}", clients.settle().await);
    });
}
