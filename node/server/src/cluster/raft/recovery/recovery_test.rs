//! A cluster that lost its majority goes on as a new one, whatever interrupts the change.

use std::{fs, path::Path};

use mainstay_core::{
    ids::NodeId,
    state::replica::{FeatureLevel, Replica},
};
use tempfile::TempDir;

use crate::cluster::raft::{
    FormerMember, NodeFile, NodeFileError, Presence, Recovery, RecoveryError, Survivor,
    ask_former_members,
    node_file::{UNFINISHED_RECOVERY, random_cluster},
    testing::{Node, Nodes, entry, eventually},
};
use crate::{
    cluster::transport::{Channels, ClusterId, Endpoint, SharedClusterId},
    runtime::tasks::Tasks,
    storage::queued_messages::{self, ContentCache},
};

fn contents(folder: &Path) -> ContentCache {
    let tasks = Tasks::new(tokio::runtime::Handle::current());
    queued_messages::open(&tasks, &folder.join("contents"), 1 << 20).unwrap()
}

fn seven(state: &Replica) -> bool {
    state.node(NodeId(7)).is_some()
}

async fn ask(
    cluster: &Nodes,
    asking: usize,
    id: &ClusterId,
    members: Vec<Endpoint>,
) -> Vec<FormerMember> {
    let name = &cluster.seeds[asking].name;
    let credentials = cluster.ca.credentials(&cluster.data(asking), name);
    let runtime = tokio::runtime::Handle::current();
    let channels = Channels::new(credentials, SharedClusterId::default(), runtime).unwrap();
    ask_former_members(&channels, id, members).await
}

async fn presence(cluster: &Nodes, asking: usize, survivor: &Survivor) -> Vec<FormerMember> {
    ask(cluster, asking, &survivor.cluster, survivor.others.clone()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_node_begins_a_new_cluster_with_all_of_its_log() {
    let cluster = Nodes::new(3, |settings| settings.raised_by_operator = true).await;
    let mut nodes: Vec<Option<Node>> = cluster.start_all().await.into_iter().map(Some).collect();
    let leader = nodes[0].as_ref().unwrap().leader().await;
    let is_leader = |node: &Option<Node>| node.as_ref().unwrap().handle.node() == leader;
    let last = nodes.iter().position(is_leader).unwrap();
    let others: Vec<usize> = (0..3).filter(|at| *at != last).collect();
    // No release is older than this cluster, and all its first members learn that.
    let rises = |node: &Option<Node>| node.as_ref().unwrap().handle.rises_to();
    eventually("the newest level", || {
        nodes.iter().all(|node| rises(node) == FeatureLevel::NEWEST)
    })
    .await;
    // One member is enough to find its leader.
    let follower = nodes[others[0]].as_ref().unwrap();
    follower.leader().await;
    let id = follower.file.cluster_id().get().unwrap();
    let known = vec![cluster.seeds[others[0]].clone()];
    let mut found = ask(&cluster, others[1], &id, known).await;
    found.retain(|one| matches!(one.presence, Presence::Runs(_)));
    assert!(
        found
            .iter()
            .any(|one| one.node.name == cluster.seeds[last].name),
        "{found:?}"
    );
    for other in &others {
        nodes[*other].take().unwrap().stop().await;
    }
    let node = nodes[last].take().unwrap();
    let before = node.handle.status().last_log;
    let handle = node.handle.clone();
    // Nobody can commit this any more.
    let proposing = tokio::spawn(async move {
        loop {
            let _ = handle.propose(&entry(1)).await;
            tokio::task::yield_now().await;
        }
    });
    eventually("the entry in the log", || {
        node.handle.status().last_log > before
    })
    .await;
    proposing.abort();
    let index = node.handle.status().last_log;
    let former = node.file.cluster_id().get().unwrap();
    node.stop().await;

    let data = cluster.data(last);
    let mut cache = contents(&data);
    let survivor = Survivor::read(&data, cache.anew()).unwrap();
    assert_eq!(survivor.index, index);
    assert_eq!(survivor.name, cluster.seeds[last].name);
    assert!(seven(&survivor.state) && !survivor.is_majority && survivor.term > 0);
    let gone = presence(&cluster, last, &survivor).await;
    let names: Vec<&str> = gone.iter().map(|one| one.node.name.as_str()).collect();
    assert_eq!(
        names,
        others
            .iter()
            .map(|at| &cluster.seeds[*at].name)
            .collect::<Vec<_>>()
    );
    let is_gone = |one: &FormerMember| matches!(one.presence, Presence::Gone(_));
    assert!(gone.iter().all(is_gone), "{gone:?}");
    let running = cluster.start(others[0]).await;
    let found = presence(&cluster, last, &survivor).await;
    let runs = |one: &FormerMember| {
        one.node.name == cluster.seeds[others[0]].name
            && matches!(&one.presence, Presence::Runs(why) if why.contains("this cluster"))
    };
    assert!(found.iter().any(runs), "{found:?}");
    running.stop().await;

    let recovery = survivor.replace("1", &mut cache).unwrap();
    assert!(matches!(
        NodeFile::open(&data),
        Err(NodeFileError::UnfinishedRecovery { .. })
    ));
    recovery.finish().unwrap();
    assert!(recovery.former.join("log").exists() && recovery.former.join("node.toml").exists());
    drop(cache);

    // The node leads alone, and others join with empty folders.
    let node = cluster.start(last).await;
    assert_ne!(recovery.cluster, former);
    assert_eq!(
        node.file.cluster_id().get().as_ref(),
        Some(&recovery.cluster)
    );
    node.seen("what was in its log", |seen| seven(&seen.state))
        .await;
    node.write(2).await;
    // Nobody makes a third cluster beside it of another node's former data.
    let found = ask(
        &cluster,
        others[1],
        &former,
        vec![cluster.seeds[last].clone()],
    )
    .await;
    assert!(
        matches!(&found[0].presence, Presence::Runs(why) if why.contains("was recovered as")),
        "{found:?}"
    );
    fs::remove_dir_all(cluster.data(others[0])).unwrap();
    fs::create_dir(cluster.data(others[0])).unwrap();
    let joined = cluster.start(others[0]).await;
    joined.seen("all data", |seen| seven(&seen.state)).await;
    // One with its former data is refused, and does not found a cluster either.
    let recovered_as = format!("cluster {former} was recovered as {}", recovery.cluster);
    let stale = cluster.start(others[1]).await;
    eventually("the refusal", || {
        let waiting = stale.handle.waiting();
        waiting.iter().any(|one| one.reason.contains(&recovered_as))
    })
    .await;
    assert_eq!(stale.file.cluster_id().get(), Some(former));
    for node in [node, joined, stale] {
        node.stop().await;
    }
}

#[tokio::test]
async fn a_node_that_never_had_a_cluster_has_nothing_to_recover() {
    let folder = TempDir::new().unwrap();
    let data = folder.path().join("data");
    fs::create_dir(&data).unwrap();
    let read = || Survivor::read(&data, contents(folder.path()));
    assert!(matches!(read(), Err(RecoveryError::NoCluster { .. })));
    assert_eq!(fs::read_dir(&data).unwrap().count(), 0, "nothing is made");
    NodeFile::open(&data).unwrap();
    assert!(matches!(read(), Err(RecoveryError::NoCluster { .. })));
}

/// A folder at the moment of the mark, with the former and the new data.
fn marked() -> TempDir {
    let folder = TempDir::new().unwrap();
    let (data, new) = (folder.path(), folder.path().join("recovering"));
    fs::create_dir_all(data.join("before-recover-1")).unwrap();
    for (base, what) in [(data, "former"), (&new, "new")] {
        fs::create_dir_all(base.join("snapshots")).unwrap();
        fs::write(base.join("snapshots/state"), what).unwrap();
        let cluster = random_cluster().unwrap();
        NodeFile::create(base, NodeId(1), &cluster).unwrap();
    }
    fs::create_dir(data.join("log")).unwrap();
    fs::write(data.join(UNFINISHED_RECOVERY), "before-recover-1").unwrap();
    folder
}

#[test]
fn a_recovery_that_was_interrupted_anywhere_can_go_on() {
    let moves = [
        ("log", "before-recover-1/log"),
        ("snapshots", "before-recover-1/snapshots"),
        ("node.toml", "before-recover-1/node.toml"),
        ("recovering/snapshots", "snapshots"),
        ("recovering/node.toml", "node.toml"),
    ];
    for done in 0..=moves.len() {
        let folder = marked();
        let data = folder.path();
        let expected = fs::read(data.join("recovering/node.toml")).unwrap();
        for (from, to) in &moves[..done] {
            fs::rename(data.join(from), data.join(to)).unwrap();
        }
        let unfinished = NodeFile::check_finished(data);
        assert!(matches!(
            unfinished,
            Err(NodeFileError::UnfinishedRecovery { .. })
        ));
        let recovery = Recovery::resume(data).unwrap().unwrap();
        recovery.finish().unwrap();
        assert_eq!(
            fs::read(data.join("node.toml")).unwrap(),
            expected,
            "{done}"
        );
        let state = |base: &Path| fs::read_to_string(base.join("snapshots/state")).unwrap();
        assert_eq!(
            (state(data), state(&recovery.former)),
            ("new".into(), "former".into())
        );
        assert!(recovery.former.join("log").exists() && !data.join("log").exists());
        assert!(!data.join("recovering").exists());
        assert!(Recovery::resume(data).unwrap().is_none());
        NodeFile::open(data).unwrap();
    }
}

#[test]
fn former_data_that_cannot_be_moved_stays_and_a_node_can_start_with_it() {
    let folder = marked();
    let data = folder.path();
    let expected = fs::read(data.join("node.toml")).unwrap();
    // Nothing can be moved into a file, as little as a mount point can be moved.
    let former = data.join("before-recover-1");
    fs::remove_dir(&former).unwrap();
    fs::write(&former, "").unwrap();
    let refused = Recovery::resume(data).unwrap_err();
    assert!(matches!(refused, RecoveryError::Stuck(_)), "{refused}");
    NodeFile::open(data).unwrap();
    assert_eq!(fs::read(data.join("node.toml")).unwrap(), expected);
    let state = fs::read_to_string(data.join("snapshots/state")).unwrap();
    assert!(state == "former" && data.join("log").exists());
    assert!(!data.join("recovering").exists());
}

#[test]
fn a_link_that_was_moved_aside_is_not_moved_again() {
    let folder = marked();
    let data = folder.path();
    let former = data.join("before-recover-1");
    fs::rename(data.join("log"), data.join("elsewhere")).unwrap();
    // A relative link leads nowhere once it was moved.
    std::os::unix::fs::symlink("elsewhere", former.join("log")).unwrap();
    let recovery = Recovery::resume(data).unwrap().unwrap();
    recovery.finish().unwrap();
    assert!(former.join("log").is_symlink() && !data.join("log").exists());
}
