//! Connections that fail say why, silent hosts are given up, and certificates are renewed while nodes run.

use std::{fs, net::SocketAddr, sync::Arc, time::Instant};

use mainstay_proto::internal::v1::ProbeRequest;
use tokio::{net::TcpListener, runtime::Handle, sync::mpsc};

use super::{
    CONNECT_TIMEOUT, Channels, ClusterListener, ConnectError, Credentials, Dialler, Endpoint,
    Identity, SharedClusterId, StreamError,
    testing::{Ca, TestServer},
};
use tempfile::TempDir;

async fn serve(address: SocketAddr, credentials: &Credentials) -> Endpoint {
    let server = ClusterListener::bind(address, credentials, SharedClusterId::default());
    let server = server.await.unwrap();
    let endpoint = Endpoint {
        name: credentials.name().to_owned(),
        address: server.address().to_string(),
    };
    let (accepted, mut links) = mpsc::channel(8);
    tokio::spawn(server.serve(
        Arc::new(TestServer::default()),
        accepted,
        std::future::pending(),
    ));
    tokio::spawn(async move { while links.recv().await.is_some() {} });
    endpoint
}

fn any() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

fn channels(credentials: &Credentials) -> Channels {
    Channels::new(
        credentials.clone(),
        SharedClusterId::default(),
        Handle::current(),
    )
    .unwrap()
}

async fn ask(channels: &Channels, peer: &Endpoint) -> Result<(), String> {
    let mut client = channels.client(peer).unwrap();
    let asked = client.probe(ProbeRequest::default()).await;
    asked
        .map(|_| ())
        .map_err(|status| match ConnectError::among(&status) {
            Some(error) => error.to_string(),
            None => format!("{status:?}"),
        })
}

#[tokio::test]
async fn a_host_that_accepts_and_says_nothing_is_given_up_and_tried_anew() {
    let (folder, ca) = (TempDir::new().unwrap(), Ca::new());
    let own = ca.credentials(folder.path(), "node-0");
    let silent = TcpListener::bind(any()).await.unwrap();
    let address = silent.local_addr().unwrap();
    let peer = Endpoint {
        name: "node-1".into(),
        address: address.to_string(),
    };
    let channels = channels(&own);
    let dialler = Dialler::new(&own, SharedClusterId::default()).unwrap();
    let start = Instant::now();
    let (called, dialled) = tokio::join!(ask(&channels, &peer), dialler.dial(&peer));
    assert!(start.elapsed() < cluster_tests::harness::time_limit(2 * CONNECT_TIMEOUT));
    let why = called.unwrap_err();
    assert!(why.contains("accepted and said nothing"), "{why}");
    assert!(matches!(
        dialled,
        Err(StreamError::Connect(ConnectError::Silent { .. }))
    ));

    drop(silent);
    let there = serve(address, &ca.credentials(folder.path(), "node-1")).await;
    assert_eq!(ask(&channels, &there).await, Ok(()));
}

#[tokio::test]
async fn who_is_not_reached_is_told_with_the_reason() {
    let (folder, ca) = (TempDir::new().unwrap(), Ca::new());
    let own = ca.credentials(folder.path(), "node-0");
    let told = async |own: &Credentials, name: &str, address: &str| {
        let peer = Endpoint {
            name: name.into(),
            address: address.into(),
        };
        ask(&channels(own), &peer).await.unwrap_err()
    };
    let closed = TcpListener::bind(any()).await.unwrap().local_addr();
    let why = told(&own, "node-1", &closed.unwrap().to_string()).await;
    assert!(why.contains("refused"), "{why}");
    let why = told(&own, "node-1", "nobody.invalid:1").await;
    assert!(why.contains("name was not found"), "{why}");

    let there = serve(any(), &ca.credentials(folder.path(), "node-1")).await;
    let why = told(&own, "node-2", &there.address).await;
    assert!(why.contains("certificate"), "another name: {why}");
    let ended = ca.issue_until(folder.path(), "node-3", 2001);
    let ended = ended.load("node-3").unwrap();
    let why = told(&ended, "node-1", &there.address).await;
    assert!(why.contains("this node's certificate has expired"), "{why}");
    assert!(why.contains("this node's wall clock is 20"), "{why}");
    let late = serve(any(), &ended).await;
    let why = told(&own, "node-3", &late.address).await;
    assert!(why.contains("certificate expired"), "{why}");
    assert!(why.contains("this node's wall clock is 20"), "{why}");

    let (other, stranger) = (TempDir::new().unwrap(), Ca::new());
    let stranger = stranger.credentials(other.path(), "node-0");
    let why = told(&stranger, "node-1", &there.address).await;
    assert!(why.contains("does not trust"), "{why}");
}

/// Two nodes that run on while their files change.
struct Pair {
    folder: TempDir,
    nodes: [(Identity, Credentials, Endpoint); 2],
}

impl Pair {
    async fn new(ca: &Ca) -> Self {
        let folder = TempDir::new().unwrap();
        let start = async |name| {
            let identity = ca.issue(folder.path(), name);
            let credentials = identity.load(name).unwrap();
            let endpoint = serve(any(), &credentials).await;
            (identity, credentials, endpoint)
        };
        let nodes = [start("node-0").await, start("node-1").await];
        Self { folder, nodes }
    }

    /// Changes the files of one node after the other; after each change all new connections must succeed, also those of
    /// a node that was started again.
    async fn change(&self, step: &str, change: impl Fn(&Identity, &str)) {
        for (identity, credentials, _) in &self.nodes {
            change(identity, credentials.name());
            credentials.reload().unwrap();
            self.all_connect(step).await;
        }
    }

    async fn all_connect(&self, step: &str) {
        for (from, to) in [(0, 1), (1, 0)] {
            let (identity, running, _) = &self.nodes[from];
            let restarted = identity.load(running.name()).unwrap();
            for own in [running, &restarted] {
                let asked = ask(&channels(own), &self.nodes[to].2).await;
                assert_eq!(asked, Ok(()), "{step}: {from} to {to}");
            }
            let restarted = serve(any(), &restarted).await;
            let asked = ask(&channels(&self.nodes[to].1), &restarted).await;
            assert_eq!(asked, Ok(()), "{step}: {to} to {from}, restarted");
        }
    }
}

#[tokio::test]
async fn a_ca_is_changed_in_three_steps_and_nodes_connect_at_each() {
    let (old, new) = (Ca::new(), Ca::new());
    let pair = Pair::new(&old).await;
    pair.change("a certificate of the same CA", |_, name| {
        old.issue(pair.folder.path(), name);
    })
    .await;
    let both = old.pem() + &new.pem();
    pair.change("both CAs", |identity, _| {
        fs::write(&identity.ca_file, &both).unwrap();
    })
    .await;
    pair.change("new certificates", |identity, name| {
        new.issue(pair.folder.path(), name);
        fs::write(&identity.ca_file, &both).unwrap();
    })
    .await;
    pair.change("the new CA alone", |identity, _| {
        fs::write(&identity.ca_file, new.pem()).unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_ca_that_was_changed_at_once_lets_nodes_restart_and_a_broken_file_changes_nothing() {
    let (old, new) = (Ca::new(), Ca::new());
    let pair = Pair::new(&old).await;
    for (_, running, _) in &pair.nodes {
        new.issue(pair.folder.path(), running.name());
        running.reload().unwrap();
    }
    pair.all_connect("all files at once").await;
    // A certificate of the old CA is still taken.
    let folder = TempDir::new().unwrap();
    let late = old.issue(folder.path(), "node-2");
    fs::write(&late.ca_file, new.pem()).unwrap();
    let late = serve(any(), &late.load("node-2").unwrap()).await;
    assert_eq!(ask(&channels(&pair.nodes[0].1), &late).await, Ok(()));

    let (identity, running, _) = &pair.nodes[0];
    fs::write(&identity.key_file, "no key").unwrap();
    assert!(running.reload().is_err());
    assert_eq!(ask(&channels(running), &pair.nodes[1].2).await, Ok(()));
}

#[tokio::test]
async fn a_hangup_has_the_files_read_also_when_nothing_changed() {
    let folder = TempDir::new().unwrap();
    let running = Ca::new().credentials(folder.path(), "node-0");
    let (ask, asked) = tokio::sync::watch::channel(());
    let watch = tokio::spawn(running.clone().watch(asked));
    let before = running.server();
    ask.send_replace(());
    let start = Instant::now();
    while Arc::ptr_eq(&before, &running.server()) {
        assert!(start.elapsed() < std::time::Duration::from_secs(30));
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    watch.abort();
}
