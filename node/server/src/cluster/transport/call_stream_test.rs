//! Call streams against a real listener.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use futures_util::future::join_all;
use mainstay_proto::internal::v1::ProposeRequest;
use tempfile::TempDir;
use tokio::{runtime::Handle, sync::mpsc};
use tonic::Code;

use super::{
    CallStream, Channels, ClusterListener, Endpoint, SharedClusterId,
    testing::{Ca, TestServer},
};

struct Peer {
    server: Arc<TestServer>,
    endpoint: Endpoint,
    calls: CallStream<ProposeRequest>,
}

impl Peer {
    async fn start(has_streams: bool) -> Self {
        let (directory, ca) = (TempDir::new().unwrap(), Ca::new());
        let credentials = |name| ca.credentials(directory.path(), name);
        let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let listener =
            ClusterListener::bind(any, &credentials("node-1"), SharedClusterId::default())
                .await
                .unwrap();
        let endpoint = Endpoint {
            name: "node-1".into(),
            address: listener.address().to_string(),
        };
        let server = Arc::new(TestServer {
            streams: has_streams.then(AtomicU32::default),
            ..TestServer::default()
        });
        tokio::spawn(listener.serve(
            Arc::clone(&server),
            mpsc::channel(1).0,
            std::future::pending(),
        ));
        let channels = Channels::new(
            credentials("node-0"),
            SharedClusterId::default(),
            Handle::current(),
        );
        let calls = CallStream::new(Arc::new(channels.unwrap()));
        Self {
            server,
            endpoint,
            calls,
        }
    }

    fn call(
        &mut self,
        from: u64,
        entry: &'static str,
    ) -> impl Future<Output = Result<u64, Code>> + use<> {
        let request = ProposeRequest {
            from,
            entry: entry.into(),
            ..ProposeRequest::default()
        };
        let call = self.calls.call(&self.endpoint, request);
        async {
            call.await
                .map(|response| response.index)
                .map_err(|status| status.code())
        }
    }

    fn streams(&self) -> u32 {
        self.server
            .streams
            .as_ref()
            .unwrap()
            .load(Ordering::Relaxed)
    }
}

#[tokio::test]
async fn concurrent_calls_share_one_stream_and_get_their_own_responses() {
    let mut peer = Peer::start(true).await;
    for _ in 0..10 {
        let responses = join_all([1, 2, 3].map(|from| peer.call(from, ""))).await;
        assert_eq!(responses, [Ok(1), Ok(2), Ok(3)]);
    }
    assert_eq!(peer.streams(), 1);
}

#[tokio::test]
async fn an_error_belongs_to_its_call_and_leaves_the_later_ones_unknown() {
    let mut peer = Peer::start(true).await;
    let responses = join_all(["", "fail", ""].map(|entry| peer.call(1, entry))).await;
    assert_eq!(
        responses,
        [Ok(1), Err(Code::FailedPrecondition), Err(Code::Aborted)]
    );
    assert_eq!(peer.call(2, "").await, Ok(2));
    assert_eq!(peer.streams(), 2);
}

#[tokio::test]
async fn an_abandoned_call_does_not_block_the_next_one() {
    let mut peer = Peer::start(true).await;
    assert_eq!(peer.call(1, "").await, Ok(1));
    drop(peer.call(2, "hang"));
    assert_eq!(peer.call(3, "").await, Ok(3));
    assert_eq!(peer.streams(), 2);
}

#[tokio::test]
async fn a_release_without_streams_gets_unary_calls() {
    let mut peer = Peer::start(false).await;
    for _ in 0..2 {
        let responses = join_all(["", "fail", ""].map(|entry| peer.call(1, entry))).await;
        assert_eq!(responses, [Ok(1), Err(Code::FailedPrecondition), Ok(1)]);
    }
    assert!(!peer.calls.notify(ProposeRequest::default()));
}
