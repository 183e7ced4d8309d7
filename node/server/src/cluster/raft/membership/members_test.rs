//! Members that come, move and go, over loopback TLS.

use mainstay_core::{ids::NodeId, state::replica::Command};

use crate::cluster::raft::{
    RemovalError, VotingRole,
    testing::{Node, Nodes, eventually},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_were_moved_with_their_disks_are_the_same_nodes() {
    let mut cluster = Nodes::new(3, |_| {}).await;
    let mut nodes = cluster.start_all().await;
    let mut written = nodes[0].write(1).await;
    let ids: Vec<NodeId> = nodes.iter().map(|node| node.handle.node()).collect();
    // One alone, which the others learn from itself; then all at once, which they learn from the new seeds.
    for moved in [vec![2], vec![0, 1, 2]] {
        let mut kept = Vec::new();
        for (at, node) in nodes.into_iter().enumerate() {
            if moved.contains(&at) {
                node.stop().await;
            } else {
                kept.push(node);
            }
        }
        for at in &moved {
            cluster.move_to_new_address(*at).await;
        }
        for at in moved {
            kept.push(cluster.start(at).await);
        }
        nodes = kept;
        for node in &nodes {
            node.seen("what was written before", |seen| seen.index >= written)
                .await;
        }
        written = nodes[2].write(2).await;
        let expected: Vec<&str> = cluster.seeds.iter().map(|seed| &*seed.address).collect();
        for node in &nodes {
            eventually("the members have their new addresses", || {
                let members = node.handle.members();
                let has = |at: usize| {
                    members
                        .iter()
                        .any(|one| one.node == ids[at] && one.address == expected[at])
                };
                members.len() == 3 && (0..3).all(has)
            })
            .await;
        }
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_exchanged_their_names_are_the_same_nodes() {
    let cluster = Nodes::new(3, |_| {}).await;
    let nodes = cluster.start_all().await;
    nodes[0].write(1).await;
    let ids: Vec<NodeId> = nodes.iter().map(|node| node.handle.node()).collect();
    let mut nodes = nodes.into_iter();
    let kept = nodes.next().unwrap();
    for node in nodes {
        node.stop().await;
    }
    let (first, second) = (cluster.data(1), cluster.data(2));
    let aside = cluster.folder.path().join("aside");
    for (from, to) in [(&first, &aside), (&second, &first), (&aside, &second)] {
        std::fs::rename(from, to).unwrap();
    }
    let (first, second) = tokio::join!(cluster.start(1), cluster.start(2));
    for node in [&kept, &first, &second] {
        eventually("the members have their new names", || {
            let members = node.handle.members();
            let has = |id, name| members.iter().any(|one| one.node == id && one.name == name);
            has(ids[1], "node-2") && has(ids[2], "node-1")
        })
        .await;
    }
    // They take each other's calls too.
    kept.stop().await;
    let index = first.write(2).await;
    second.seen("the write", |seen| seen.index >= index).await;
    for node in [first, second] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_joins_by_the_address_of_any_member() {
    let cluster = Nodes::new(5, |settings| {
        // Those that come later know one member, and no settings have them.
        let comes_later =
            settings.folder.ends_with("node-3") || settings.folder.ends_with("node-4");
        settings.seeds.truncate(3);
        if comes_later {
            settings.seeds.retain(|seed| seed.name == "node-1");
        }
    })
    .await;
    let mut nodes = Vec::new();
    for at in 0..3 {
        nodes.push(cluster.start(at).await);
    }
    nodes[0].raise_level().await;
    let index = nodes[0].write(1).await;
    for at in 3..5 {
        let later = cluster.start(at).await;
        later.seen("the write", |seen| seen.index >= index).await;
        nodes.push(later);
    }
    eventually("all know five members, of which three vote", || {
        nodes.iter().all(|node| {
            let members = node.handle.members();
            let voters = members.iter().filter(|one| one.role == VotingRole::Voter);
            members.len() == 5 && voters.count() == 3
        })
    })
    .await;
    for node in nodes {
        node.stop().await;
    }
}

fn voters(node: &Node) -> usize {
    let members = node.handle.members();
    let voters = members.iter().filter(|one| one.role == VotingRole::Voter);
    voters.count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_leaves_and_comes_back_and_a_removed_one_does_not() {
    let cluster = Nodes::new(4, |_| {}).await;
    let mut nodes = cluster.start_all().await;
    nodes[0].raise_level().await;
    eventually("four members", || nodes[0].handle.members().len() == 4).await;
    let leaves = |node: NodeId, may_return| vec![Command::RemoveMember { node, may_return }];

    // One that votes gives its vote to the fourth, and comes back later with its disk.
    let gone = nodes.remove(1);
    let id = gone.handle.node();
    gone.handle.check_removal(id, true).await.unwrap();
    gone.handle.begin_leaving();
    nodes[0].run(leaves(id, true)).await;
    tokio::time::timeout(crate::cluster::raft::testing::DEADLINE, gone.handle.left())
        .await
        .expect("it has left in time");
    gone.stop().await;
    eventually("three voters", || {
        nodes[0].handle.members().len() == 3 && voters(&nodes[0]) == 3
    })
    .await;
    nodes[0].run(vec![Command::ForgetNode { node: id }]).await;
    let back = cluster.start(1).await;
    let index = nodes[0].write(1).await;
    back.seen("what it missed", |seen| seen.index >= index)
        .await;
    assert_eq!(back.handle.node(), id);

    // While it answers it is not removed by others. When it is dead it is, for good.
    let refused = nodes[0].handle.check_removal(id, false).await;
    assert!(matches!(refused, Err(RemovalError::Refused(why)) if why.contains("node leave")));
    back.stop().await;
    let is_dead = async {
        while nodes[0].handle.check_removal(id, false).await.is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    let found = tokio::time::timeout(crate::cluster::raft::testing::DEADLINE, is_dead).await;
    found.expect("it counts as dead in time");
    nodes[0].run(leaves(id, false)).await;
    eventually("three members", || nodes[0].handle.members().len() == 3).await;
    let back = cluster.start(1).await;
    eventually("it says that it was removed", || {
        let waiting = back.handle.waiting();
        waiting.iter().any(|one| one.reason.contains("was removed"))
    })
    .await;
    assert_eq!(nodes[0].handle.members().len(), 3);
    back.stop().await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_members_that_all_want_to_leave_at_once_the_last_one_stays() {
    let cluster = Nodes::new(3, |_| {}).await;
    let nodes = cluster.start_all().await;
    nodes[0].raise_level().await;
    eventually("three members", || nodes[0].handle.members().len() == 3).await;
    let mut refused = Vec::new();
    for node in &nodes {
        let answer = node.handle.check_removal(node.handle.node(), true).await;
        refused.extend(answer.err());
    }
    assert!(
        matches!(&refused[..], [RemovalError::Refused(why)] if why.contains("the last member")),
        "{refused:?}"
    );
    for node in nodes {
        node.stop().await;
    }
}
