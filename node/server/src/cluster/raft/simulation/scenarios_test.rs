//! Scripted runs: slow networks and disks, and rare windows that random faults seldom hit.

use std::{sync::Arc, time::Duration};

use mainstay_core::state::data_groups::DataGroupId;
use tokio::time::{Instant, sleep};

use super::{
    bugs::{self, Bug},
    clients::{Client, Ledger, spawn_writers},
    cluster::{Cluster, Node, Params, Role},
    process::Directory,
    simulate,
};

use crate::cluster::raft::{Payload, testing};

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Runs a script on a cluster that has converged, and then checks that nothing was lost.
fn scenario(
    params: Params,
    script: impl AsyncFnOnce(&Arc<Cluster>, &mut Client, &Arc<Ledger>, Node),
) {
    let run = Cluster::run(params, async |cluster| {
        let (mut client, ledger) = (Client::operator(cluster).await, Arc::default());
        let leader = cluster.converge().await;
        script(cluster, &mut client, &ledger, leader).await;
        ledger.check(cluster).await;
    });
    if let Err(violation) = simulate(1, run) {
        panic!("{violation}");
    }
}

fn follower(leader: &Node) -> usize {
    (leader.host + 1) % 3
}

fn applied(cluster: &Cluster, host: usize) -> u64 {
    cluster
        .node(host)
        .map_or(0, |node| node.state.lock().unwrap().0.0)
}

async fn leader_is_replaced(cluster: &Cluster, former: &Node, within: Duration) {
    let is_replaced = async || {
        cluster
            .leader()
            .is_some_and(|leader| leader.host != former.host)
    };
    cluster
        .wait("another node leads", within, is_replaced)
        .await;
}

/// Under load the leader stays and every node can read; then it is killed and replaced.
fn serves_and_fails_over(params: Params, failover: Duration) {
    scenario(params, async |cluster, _, ledger, leader| {
        spawn_writers(cluster, ledger, 3, &(0..100));
        let term = leader.handle.status().term;
        for node in (0..10).flat_map(|_| cluster.nodes()) {
            assert!(
                node.handle.read_index().await.is_some(),
                "n{} cannot read",
                node.host
            );
            sleep(Duration::from_millis(300)).await;
        }
        assert_eq!(leader.handle.status().term, term);
        assert!(ledger.len() > 10, "{} writes", ledger.len());
        assert_eq!(warnings(cluster).await, "");
        cluster.kill(leader.host);
        leader_is_replaced(cluster, &leader, failover).await;
    });
}

async fn warnings(cluster: &Cluster) -> String {
    let node = &cluster.nodes()[0].handle;
    let all = node.warnings(&node.patient_member_details().await);
    all.into_iter()
        .filter(|line| line.contains("timing.scale"))
        .collect()
}

async fn status_names(cluster: &Cluster, setting: &str) {
    let names_it = async || warnings(cluster).await.contains(setting);
    cluster.wait(setting, seconds(15), names_it).await;
}

#[test]
fn nodes_200_ms_apart_serve_by_default() {
    serves_and_fails_over(
        Params {
            delay: 100..105,
            ..Params::default()
        },
        seconds(4),
    );
}

#[test]
fn nodes_400_ms_apart_serve_with_the_scale_that_the_status_names() {
    scenario(Params::default(), async |cluster, _, _, _| {
        (0..3).for_each(|host| cluster.change_links(host, |link| link.delay = 200..205));
        status_names(cluster, "set timing.scale = 2 on all nodes").await;
        cluster.heal().await;
    });
    serves_and_fails_over(
        Params {
            delay: 200..205,
            timing_scale: 2,
            ..Params::default()
        },
        seconds(8),
    );
}

#[test]
fn nodes_with_400_ms_syncs_serve_with_the_scale_that_the_status_names() {
    scenario(Params::default(), async |cluster, _, ledger, _| {
        spawn_writers(cluster, ledger, 1, &(0..100));
        (0..3).for_each(|host| *cluster.host(host).sync_time.lock().unwrap() = 400..420);
        status_names(cluster, "set timing.scale = 3 on all nodes").await;
        cluster.heal().await;
    });
    serves_and_fails_over(
        Params {
            sync_time: 400..420,
            timing_scale: 3,
            ..Params::default()
        },
        seconds(12),
    );
}

#[test]
fn a_leader_that_sends_but_does_not_receive_is_replaced() {
    scenario(Params::default(), async |cluster, _, ledger, leader| {
        spawn_writers(cluster, ledger, 1, &(0..100));
        (0..3).for_each(|from| {
            cluster
                .network
                .change(from, leader.host, |link| link.loss_percent = 100)
        });
        leader_is_replaced(cluster, &leader, seconds(4)).await;
        cluster.heal().await;
    });
}

#[test]
fn a_leader_that_is_far_from_the_others_is_replaced() {
    scenario(Params::default(), async |cluster, _, _, leader| {
        cluster.change_links(leader.host, |link| link.delay = 150..155);
        leader_is_replaced(cluster, &leader, seconds(8)).await;
        cluster.heal().await;
    });
}

#[test]
fn a_leader_is_confirmed_during_a_burst_of_late_heartbeats() {
    scenario(Params::default(), async |cluster, _, _, leader| {
        let term = leader.handle.status().term;
        cluster.change_links(leader.host, |link| link.delay = 250..255);
        for _ in 0..3 {
            assert!(leader.handle.confirm().await.is_some());
        }
        cluster.heal().await;
        sleep(seconds(5)).await;
        assert_eq!(leader.handle.status().term, term);
    });
}

#[test]
fn a_disk_stall_of_a_second_costs_no_election() {
    scenario(
        Params::default(),
        async |cluster, client, ledger, leader| {
            let term = leader.handle.status().term;
            (0..3).for_each(|host| *cluster.host(host).sync_time.lock().unwrap() = 900..901);
            client.write(ledger, 8).await;
            cluster.heal().await;
            sleep(seconds(5)).await;
            assert_eq!(leader.handle.status().term, term);
        },
    );
}

#[test]
fn a_distant_follower_gets_many_entries_in_each_round_trip() {
    scenario(
        Params::default(),
        async |cluster, client, ledger, leader| {
            let host = follower(&leader);
            cluster.kill(host);
            for _ in 0..800 {
                client.write(ledger, 8).await;
            }
            cluster.change_links(host, |link| link.delay = 50..51);
            cluster.start(host, None).await;
            let has_all = async || applied(cluster, host) >= applied(cluster, leader.host);
            cluster
                .wait("the follower catches up", seconds(2), has_all)
                .await;
        },
    );
}

#[test]
fn a_follower_on_a_thin_line_catches_up_on_large_entries() {
    // 3 Mbit/s; and 0.5 Mbit/s, at which one entry takes longer than the timeout of a call.
    for (bytes_per_second, count) in [(375_000, 16), (62_500, 8)] {
        scenario(
            Params::default(),
            async |cluster, client, ledger, leader| {
                let host = follower(&leader);
                cluster.kill(host);
                for _ in 0..count {
                    client.write(ledger, 250_000).await;
                }
                cluster.change_links(host, |link| link.bytes_per_second = Some(bytes_per_second));
                cluster.start(host, None).await;
                let has_all = async || applied(cluster, host) >= applied(cluster, leader.host);
                cluster
                    .wait(
                        "the follower catches up",
                        seconds(3 * count * 250_000 / bytes_per_second),
                        has_all,
                    )
                    .await;
            },
        );
    }
}

#[test]
fn a_join_that_outlasts_several_snapshots_needs_one_and_shows_its_progress() {
    let params = Params {
        founders: 1,
        snapshot_entries: 10,
        keep_entries: 0,
        ..Params::default()
    };
    scenario(params, async |cluster, client, ledger, leader| {
        for _ in 0..12 {
            client.write(ledger, 200_000).await;
        }
        // The snapshot takes 12 s, and the leader writes another every 4 s.
        spawn_writers(cluster, ledger, 1, &(400..401));
        cluster.change_links(1, |link| link.bytes_per_second = Some(200_000));
        cluster.host(1).role = Role::Member;
        cluster.start(1, None).await;
        let began = Instant::now();
        let shows_progress = async || {
            let members = leader.handle.patient_member_details().await;
            members.iter().any(|member| {
                member
                    .snapshot_progress
                    .is_some_and(|(received, length)| received > 0 && received < length)
            }) || cluster
                .node(1)
                .unwrap()
                .handle
                .snapshot_progress()
                .is_some_and(|(received, _)| received > 0)
        };
        cluster
            .wait("the progress is shown", seconds(12), shows_progress)
            .await;
        let has_all = async || applied(cluster, 1) + 2 >= applied(cluster, 0);
        cluster
            .wait(
                "the node catches up",
                seconds(20) - began.elapsed(),
                has_all,
            )
            .await;
    });
}

#[test]
fn a_damaged_snapshot_on_the_leader_is_replaced_from_memory() {
    let params = Params {
        founders: 1,
        snapshot_entries: 20,
        keep_entries: 0,
        ..Params::default()
    };
    scenario(params, async |cluster, client, ledger, leader| {
        while leader.handle.status().purged.0 == 0 {
            client.write(ledger, 100).await;
            sleep(Duration::from_millis(200)).await;
        }
        let snapshots = cluster.host(0).disk.snapshots.clone();
        let name = snapshots.list().pop().unwrap();
        let mut content = snapshots.content(&name);
        *content.last_mut().unwrap() ^= 1;
        snapshots.set_content(&name, content);
        cluster.host(1).role = Role::Member;
        cluster.converge().await;
        cluster.kill(0);
    });
}

#[test]
fn a_crash_at_any_step_of_a_snapshot_that_replaces_conflicting_entries_is_survived() {
    for steps in 0..9 {
        let params = Params {
            snapshot_entries: 20,
            keep_entries: 0,
            ..Params::default()
        };
        scenario(params, async |cluster, client, ledger, leader| {
            // The isolated leader appends more entries than the others commit.
            cluster.change_links(leader.host, |link| link.loss_percent = 100);
            for _ in 0..60 {
                let entry = Payload(testing::entry(1).encode());
                leader
                    .handle
                    .shared
                    .raft
                    .client_write_ff(entry, None)
                    .await
                    .unwrap();
            }
            leader_is_replaced(cluster, &leader, seconds(4)).await;
            cluster.kill(leader.host);
            while cluster.leader().unwrap().handle.status().purged.0 == 0 {
                client.write(ledger, 8).await;
                sleep(Duration::from_millis(100)).await;
            }
            cluster.heal_network();
            cluster
                .start(leader.host, Some((Directory::Snapshots, steps)))
                .await;
            sleep(seconds(4)).await;
            cluster.kill(leader.host);
        });
    }
}

#[test]
fn a_node_on_an_older_disk_does_not_follow_the_leader_that_it_helped_to_depose() {
    scenario(
        Params::default(),
        async |cluster, client, ledger, deposed| {
            let copies: Vec<_> = (0..3).map(|host| cluster.host(host).disk.copy()).collect();
            cluster.change_links(deposed.host, |link| link.loss_percent = 100);
            leader_is_replaced(cluster, &deposed, seconds(4)).await;
            client.write(ledger, 8).await;
            let successor = cluster.leader().unwrap().host;
            let voter = 3 - successor - deposed.host;
            // The restart makes the successor forget what the voter has acknowledged.
            [voter, successor]
                .iter()
                .for_each(|host| cluster.kill(*host));
            cluster.start(successor, None).await;
            {
                let mut machine = cluster.host(voter);
                (machine.disk, machine.is_tampered) = (copies[voter].copy(), true);
            }
            // The voter reaches both, and they still cannot reach each other.
            for (from, to) in [(voter, deposed.host), (deposed.host, voter)] {
                cluster
                    .network
                    .change(from, to, |link| link.loss_percent = 0);
            }
            cluster.start(voter, None).await;
            let has_quorum = async || deposed.handle.propose(&testing::entry(1)).await.is_ok();
            cluster
                .wait(
                    "the deposed leader can write through the next one",
                    seconds(30),
                    async || {
                        has_quorum().await
                            || cluster
                                .leader()
                                .is_some_and(|leader| leader.handle.status().term > 2)
                    },
                )
                .await;
            cluster.heal().await;
        },
    );
}

#[test]
fn a_replica_on_an_older_disk_does_not_lead_its_term_again() {
    roll_back_a_group_leader(None).unwrap();
    let violation = roll_back_a_group_leader(Some(Bug::GroupGuardSkipped)).unwrap_err();
    assert!(violation.contains("two processes lead"), "{violation}");
}

/// The copy predates an election that the third replica missed too. The one that voted is reachable only during the start.
fn roll_back_a_group_leader(bug: Option<Bug>) -> Result<u64, String> {
    const GROUP: DataGroupId = DataGroupId(1);
    let params = Params {
        founders: 6,
        data_groups: 2,
        ..Params::default()
    };
    bugs::plant(bug);
    let run = Cluster::run(params, async |cluster| {
        Client::operator(cluster).await;
        cluster.converge().await;
        let nodes = cluster.nodes().into_iter();
        let mut replicas: Vec<_> = nodes
            .filter_map(|node| Some((node.host, node.handle.shared.node.replica(GROUP)?)))
            .collect();
        replicas.sort_by_key(|(_, replica)| replica.shared.group_view.borrow().leads);
        let [(host, replica), (other, _), (former, leader)] = &replicas[..] else {
            panic!("expected three replicas");
        };
        let set_loss = |a: usize, b: usize, percent| {
            for (from, to) in [(a, b), (b, a)] {
                cluster
                    .network
                    .change(from, to, |link| link.loss_percent = percent);
            }
        };
        let disks = Arc::clone(&cluster.host(*host).disk.groups);
        let older = disks.lock().unwrap()[&GROUP].copy();
        set_loss(*other, *host, 100);
        set_loss(*other, *former, 100);
        leader.shared.transfer_leader_to(replica.shared.me.0).await;
        let leads = async || replica.shared.group_view.borrow().leads;
        cluster.wait("the replica leads", seconds(5), leads).await;
        sleep(seconds(1)).await;
        cluster.kill(*host);
        cluster.checker.roll_back(GROUP.0..=GROUP.0, *host);
        disks.lock().unwrap().insert(GROUP, older);
        cluster.host(*host).is_tampered = true;
        set_loss(*other, *host, 0);
        cluster.start(*host, None).await;
        sleep(Duration::from_millis(200)).await;
        set_loss(*former, *host, 100);
        sleep(seconds(8)).await;
    });
    simulate(1, run)
}
