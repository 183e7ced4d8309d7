//! The leader's time of day jumps by a month, forward and back, while a client is away: its session waits for it, and
//! the nodes say that their clocks differ.

use std::time::{Duration, Instant};

use cluster_tests::harness::{
    Connecting, Mark, ServedCluster, Visitor, metric, run_test, shiftable_mainstay,
    unexpected_lines, until, with_long_timeouts,
};
use mainstay_core::protocol::codec::QoS;

const MONTH: i64 = 30 * 24 * 3_600;
const WITHIN: Duration = Duration::from_secs(30);
const WARNING: &str = "one of the two clocks is wrong";

/// Lets a client with a kept session come, read for a moment and leave.
async fn visit(client: &mut Visitor, address: &str) {
    let soon = Instant::now() + Duration::from_millis(300);
    client.visit(address, soon, true).await;
}

/// Waits until the cluster's clock has taken a step from now on, which is when sessions could end: another session that
/// loses its connection asks for one.
async fn step(cluster: &ServedCluster, node: usize, other: &mut Visitor) {
    let admin = cluster.admin(node);
    let clock = || metric(&admin, "mainstay_cluster_clock_seconds");
    let before = clock().await.unwrap_or_default();
    visit(other, &cluster.mqtt(node)).await;
    until("the cluster's clock goes on", WITHIN, || async {
        clock().await.filter(|now| *now > before)
    })
    .await;
}

#[test]
fn a_session_outlives_every_jump_of_the_leaders_time_of_day() {
    run_test(Duration::from_secs(180), async {
        let cluster = ServedCluster::start_program(
            &shiftable_mainstay(),
            "clock",
            3,
            &with_long_timeouts(""),
        )
        .await;
        let leader = cluster.leader(0).await;
        let other = (leader + 1) % 3;
        let (address, login) = (cluster.mqtt(other), cluster.broker());
        let subscriber = async |number, filter| {
            Visitor::subscriber(number, &login, &[(filter, QoS::AtLeastOnce)], &address).await
        };
        let (mut away, mut restless) = (subscriber(0, "s/#").await, subscriber(1, "r/#").await);
        step(&cluster, other, &mut restless).await;
        for (round, wrong_by) in [MONTH, -MONTH, 0].into_iter().enumerate() {
            let publisher = Connecting::new(&address, &login, "publisher").open().await;
            let publisher = publisher.expect("the node serves");
            for number in 0..5 {
                let payload = format!("10.{}", round * 5 + number);
                let sent = publisher.publish1("s/a", payload.as_bytes(), false).await;
                let answer = sent.expect("the connection stands");
                answer.await.expect("it is acknowledged");
            }
            cluster.set_clock(leader, wrong_by);
            until(
                "the other node knows how far the clocks differ",
                WITHIN,
                || async {
                    let seconds =
                        metric(&cluster.admin(other), "mainstay_clock_difference_seconds").await?;
                    let expected = wrong_by.unsigned_abs() as f64;
                    ((seconds - expected).abs() < 2.0).then_some(())
                },
            )
            .await;
            step(&cluster, other, &mut restless).await;
            let marks = || (0..(round + 1) * 5).map(|number| Mark { of: 10, number });
            let since = Instant::now();
            while !away.lacks(marks()).is_empty() {
                assert!(since.elapsed() < WITHIN, "messages are gone");
                visit(&mut away, &address).await;
            }
            assert!(away.wrong().is_empty(), "{:?}", away.wrong());
        }
        let logs = cluster.logs();
        let warnings = logs.lines().filter(|line| line.contains(WARNING)).count();
        assert_eq!(warnings, 2, "each of the other nodes says it once");
        assert!(logs.contains("agrees with the leader's again"));
        let unexpected = unexpected_lines(&logs, &[WARNING]);
        assert!(unexpected.is_empty(), "{unexpected:#?}");
        println!("15 messages waited through jumps of a month, none missing");
    });
}
