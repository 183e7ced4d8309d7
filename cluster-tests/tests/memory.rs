//! Nodes under a memory limit refuse to grow the state before they are killed, and store again once there is room.
//!
//! Short: retained messages of 16.5 kB, which the allocator rounds up the most. Long (`MAINSTAY_LONG=1`): also of 200 bytes and
//! of 250 kB. Needs root, for the cgroups.

use std::time::Duration;

use cluster_tests::harness::{
    ServedCluster, SmallMemory, long, mainstay, metric, run_test, until, with_long_timeouts,
};

use super::disk::{connect, publish_numbered};

const LIMIT: u64 = 512 << 20;
const SOON: Duration = Duration::from_secs(60);
const FILLED_WITHIN: Duration = Duration::from_secs(300);

/// A cluster with a cgroup for each node; the cluster has to be dropped first.
async fn start(test: &str, limits: &[u64]) -> Option<(Vec<SmallMemory>, ServedCluster)> {
    let cgroups = limits.iter().map(|limit| SmallMemory::create(*limit));
    let Some(cgroups) = cgroups.collect::<Option<Vec<_>>>() else {
        eprintln!(
            "SKIPPED: a cgroup cannot be created here (needs root); the memory limit is not tested"
        );
        return None;
    };
    let mut cluster = ServedCluster::start(test, 3, &with_long_timeouts("")).await;
    for (node, cgroup) in cgroups.iter().enumerate() {
        cluster.term_node(node, SOON).await;
        cluster.set_program(node, &cgroup.program(&mainstay()), &[]);
        cluster.start_node(node);
        cluster.ready(node, SOON).await;
    }
    Some((cgroups, cluster))
}

async fn until_full_is(cluster: &ServedCluster, is_full: bool) {
    for node in 0..3 {
        until(
            &format!("memory_full of n{node} is {is_full}"),
            SOON,
            || async {
                let found = metric(&cluster.admin(node), "mainstay_memory_full").await;
                (found == Some(f64::from(is_full))).then_some(())
            },
        )
        .await;
    }
}

fn topic(number: u64) -> String {
    format!("kept/{number}")
}

async fn fill_and_clear(size: usize) {
    let Some((_cgroups, mut cluster)) = start("memory", &[LIMIT; 3]).await else {
        return;
    };
    let limit = metric(&cluster.admin(0), "mainstay_memory_limit_bytes").await;
    assert_eq!(limit, Some(LIMIT as f64));
    let publisher = connect(&cluster, 0, "publisher").await;
    let too_many = LIMIT / size as u64;
    // The publisher is closed when it has waited for room in vain.
    let publishing = publish_numbered(&publisher, topic, size, 0..too_many, true);
    let named = until("the status names a node", FILLED_WITHIN, || async {
        let status = cluster.status(0).await?;
        (!status.low_memory.is_empty()).then_some(())
    });
    let (stored, _) = tokio::join!(publishing, named);
    assert!(stored < too_many);
    for node in 0..3 {
        assert!(
            cluster.is_running(node),
            "n{node} was killed after {stored} messages"
        );
    }
    let used = metric(&cluster.admin(0), "mainstay_memory_used_bytes").await;

    // Every fourth, so that the allocator cannot return whole pages.
    let publisher = connect(&cluster, 0, "publisher").await;
    let fourth = |number| topic(number * 4);
    let cleared = publish_numbered(&publisher, fourth, 0, 0..stored / 4, true).await;
    assert_eq!(cleared, stored / 4, "messages can be deleted");
    until_full_is(&cluster, false).await;
    let again = publish_numbered(&publisher, fourth, size, 0..stored / 40, true).await;
    assert_eq!(again, stored / 40, "there is room again");

    // Last, since a restart frees memory too.
    let more = publish_numbered(&publisher, topic, size, stored..too_many, true).await;
    assert!(stored + more < too_many);
    for node in 0..3 {
        assert!(cluster.is_running(node), "n{node} was killed");
        cluster.kill_node(node).await;
        cluster.start_node(node);
        cluster.ready(node, SOON).await;
    }
    let used = used.unwrap_or_default() / f64::from(1 << 20);
    println!("{stored} messages of {size} bytes fit, in {used:.0} MiB");
}

#[test]
fn retained_messages_are_refused_before_a_node_is_killed_and_deleting_makes_room() {
    let sizes: &[usize] = if long() {
        &[16_500, 200, 250_000]
    } else {
        &[16_500]
    };
    for size in sizes {
        run_test(Duration::from_secs(600), fill_and_clear(*size));
    }
}

#[test]
fn the_smallest_limit_bounds_the_cluster_until_it_is_raised() {
    run_test(Duration::from_secs(180), async {
        let Some((cgroups, mut cluster)) = start("smallest", &[LIMIT, LIMIT, LIMIT / 2]).await
        else {
            return;
        };
        let publisher = connect(&cluster, 0, "publisher").await;
        let publishing = publish_numbered(&publisher, topic, 16_500, 0..7_000, true);
        let raising = async {
            until_full_is(&cluster, true).await;
            let status = cluster.status(0).await.expect("it answers");
            assert_eq!(status.low_memory, ["n2"]);
            assert!(cgroups[2].set_limit(LIMIT));
        };
        let (stored, ()) = tokio::join!(publishing, raising);
        assert_eq!(stored, 7_000, "the publisher has only waited");
        assert!(cluster.is_running(2));
    });
}
