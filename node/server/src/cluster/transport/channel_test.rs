//! Calls to a peer whose host swallows a connection, as one does that is down or has moved.

use std::{net::SocketAddr, sync::Arc};

use mainstay_proto::internal::v1::ProbeRequest;
use tempfile::TempDir;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    runtime::Handle,
    sync::mpsc,
    task::JoinHandle,
};
use tonic::{Code, Status};

use super::{
    Channels, ClusterListener, ConnectError, Endpoint, SharedClusterId,
    testing::{Ca, TestServer},
};

/// A server, and the listener at its address. The test decides which connections reach the server.
struct Rig {
    channels: Channels,
    peer: Endpoint,
    host: TcpListener,
    server: SocketAddr,
}

impl Rig {
    async fn new() -> Self {
        let (folder, ca) = (TempDir::new().unwrap(), Ca::new());
        let credentials = |name| ca.credentials(folder.path(), name);
        let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let listener =
            ClusterListener::bind(any, &credentials("n1"), SharedClusterId::default()).await;
        let listener = listener.unwrap();
        let server = listener.address();
        let (service, links) = (Arc::new(TestServer::default()), mpsc::channel(1).0);
        tokio::spawn(listener.serve(service, links, std::future::pending()));
        let host = TcpListener::bind(any).await.unwrap();
        let channels = Channels::new(
            credentials("n0"),
            SharedClusterId::default(),
            Handle::current(),
        );
        Self {
            channels: channels.unwrap(),
            peer: Endpoint {
                name: "n1".into(),
                address: host.local_addr().unwrap().to_string(),
            },
            host,
            server,
        }
    }

    fn call(&self) -> JoinHandle<Result<(), Status>> {
        let mut client = self.channels.client(&self.peer).unwrap();
        tokio::spawn(async move { client.probe(ProbeRequest::default()).await.map(drop) })
    }

    async fn accept(&self) -> TcpStream {
        self.host.accept().await.unwrap().0
    }

    /// Passes all further connections to the server.
    fn pass(self) {
        tokio::spawn(async move {
            loop {
                self.pass_one().await;
            }
        });
    }

    async fn pass_one(&self) {
        let mut near = self.accept().await;
        let mut far = TcpStream::connect(self.server).await.unwrap();
        tokio::spawn(async move { copy_bidirectional(&mut near, &mut far).await });
    }
}

#[tokio::test]
async fn a_call_does_not_fail_with_the_attempt_of_a_cancelled_call() {
    let rig = Rig::new().await;
    let cancelled = rig.call();
    let _swallowed = rig.accept().await;
    cancelled.abort();
    let next = rig.call();
    rig.pass();
    next.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_call_fails_with_its_own_attempt_and_names_the_cause() {
    let rig = Rig::new().await;
    let call = rig.call();
    drop(rig.accept().await);
    rig.pass();
    let status = call.await.unwrap().unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    assert!(ConnectError::among(&status).is_some(), "{status:?}");
}

#[tokio::test]
async fn a_waiting_call_moves_to_a_new_connection_when_the_peer_has_restarted() {
    let rig = Rig::new().await;
    let call = rig.call();
    let _swallowed = rig.accept().await;
    rig.channels.note_restart("n1");
    rig.pass();
    call.await.unwrap().unwrap();
}

#[tokio::test]
async fn the_open_raft_connection_stays_for_the_clone_check() {
    let rig = Rig::new().await;
    let call = rig.call();
    rig.pass_one().await;
    call.await.unwrap().unwrap();
    rig.channels.note_restart("n1");
    // A second connection would not reach the server.
    rig.call().await.unwrap().unwrap();
}
