//! Identity, checks and streams between two nodes over loopback TLS.

use std::{io::Read, sync::Arc, time::Duration};

use mainstay_proto::internal::v1::ProbeRequest;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::{
    Channels, ClusterId, ClusterListener, ConnectError, Credentials, Dialler, Endpoint, Error,
    Identity, IncomingLink, SharedClusterId, StreamError, is_refused,
    testing::{Ca, TestServer, linked},
};
use tempfile::TempDir;

struct Served {
    address: String,
    stop: CancellationToken,
    links: mpsc::Receiver<IncomingLink>,
}

async fn serve(ca: &Ca, folder: &TempDir, name: &str, cluster_id: SharedClusterId) -> Served {
    serve_as(ca.credentials(folder.path(), name), cluster_id).await
}

async fn serve_as(credentials: Credentials, cluster_id: SharedClusterId) -> Served {
    let any: std::net::SocketAddr = "127.0.0.1:0".parse().unwrap();
    let server = ClusterListener::bind(any, &credentials, cluster_id)
        .await
        .unwrap();
    let address = server.address().to_string();
    let stop = CancellationToken::new();
    let (accepted, links) = mpsc::channel(8);
    tokio::spawn(server.serve(
        Arc::new(TestServer::default()),
        accepted,
        stop.clone().cancelled_owned(),
    ));
    Served {
        address,
        stop,
        links,
    }
}

/// Asks `served` under the name that it should have; the caller is whoever `ca` says it is.
async fn ask(channels: &Channels, name: &str, served: &Served) -> Result<(), tonic::Status> {
    let peer = Endpoint {
        name: name.into(),
        address: served.address.clone(),
    };
    let mut client = channels.client(&peer).unwrap();
    client.probe(ProbeRequest::default()).await.map(|_| ())
}

fn channels(ca: &Ca, folder: &TempDir, name: &str, cluster_id: SharedClusterId) -> Channels {
    let credentials = ca.credentials(folder.path(), name);
    Channels::new(credentials, cluster_id, tokio::runtime::Handle::current()).unwrap()
}

#[tokio::test]
async fn nodes_of_one_ca_talk_and_a_server_with_another_name_is_refused() {
    let (folder, ca) = (TempDir::new().unwrap(), Ca::new());
    let served = serve(&ca, &folder, "node-1", SharedClusterId::default()).await;
    let channels = channels(&ca, &folder, "node-0", SharedClusterId::default());
    ask(&channels, "node-1", &served).await.unwrap();
    let refused = ask(&channels, "node-2", &served).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused:?}");
    served.stop.cancel();
}

#[tokio::test]
async fn a_caller_that_claims_another_name_than_its_certificate_is_refused() {
    let (folder, ca) = (TempDir::new().unwrap(), Ca::new());
    let served = serve(&ca, &folder, "node-1", SharedClusterId::default()).await;
    let honest = ca.issue(folder.path(), "node-0");
    assert!(matches!(
        honest.load("node-2"),
        Err(Error::WrongName { .. })
    ));
    let lying = Channels::pretending(honest.load("node-0").unwrap(), "node-2");
    let refused = ask(&lying, "node-1", &served).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused:?}");
}

#[tokio::test]
async fn a_wildcard_serves_all_nodes_of_their_domain() {
    let (folder, ca) = (TempDir::new().unwrap(), Ca::new());
    let wildcard = Identity {
        domain: Some("nodes.svc".into()),
        ..ca.issue(folder.path(), "*.nodes.svc")
    };
    let cluster_id = SharedClusterId::default;
    let mut served = serve_as(wildcard.load("node-1").unwrap(), cluster_id()).await;
    let own_name = Identity {
        domain: wildcard.domain.clone(),
        ..ca.issue(folder.path(), "node-2")
    };
    for (identity, name) in [(&wildcard, "node-0"), (&own_name, "node-2")] {
        let credentials = identity.load(name).unwrap();
        let dialler = Dialler::new(&credentials, cluster_id()).unwrap();
        let runtime = tokio::runtime::Handle::current();
        let channels = Channels::new(credentials, cluster_id(), runtime).unwrap();
        ask(&channels, "node-1", &served).await.unwrap();
        let _stream = dialler.dial(&endpoint("node-1", &served)).await.unwrap();
        assert_eq!(served.links.recv().await.unwrap().caller.name, name);
    }
    // Who does not know the domain, or has another one, does not take it.
    for domain in [None, Some("other.svc".to_owned())] {
        let stranger = Identity {
            domain,
            ..wildcard.clone()
        };
        assert!(matches!(
            stranger.load("node-0"),
            Err(Error::WrongName { .. })
        ));
    }
    let former = channels(&ca, &folder, "node-0", cluster_id());
    assert!(ask(&former, "node-1", &served).await.is_err());
}

#[tokio::test]
async fn a_certificate_of_another_ca_is_refused() {
    let (folder, other, ca) = (TempDir::new().unwrap(), TempDir::new().unwrap(), Ca::new());
    let served = serve(&ca, &folder, "node-1", SharedClusterId::default()).await;
    let stranger = channels(&Ca::new(), &other, "node-0", SharedClusterId::default());
    assert!(ask(&stranger, "node-1", &served).await.is_err());
}

#[tokio::test]
async fn a_call_of_another_cluster_is_refused() {
    let (folder, ca) = (TempDir::new().unwrap(), Ca::new());
    let (ours, theirs) = (SharedClusterId::default(), SharedClusterId::default());
    assert!(ours.join(&ClusterId::from_random(1)));
    assert!(theirs.join(&ClusterId::from_random(2)));
    assert!(
        !ours.join(&ClusterId::from_random(3)),
        "a node never changes its cluster"
    );
    let served = serve(&ca, &folder, "node-1", ours.clone()).await;
    let refused = ask(&channels(&ca, &folder, "node-0", theirs), "node-1", &served).await;
    assert_eq!(refused.unwrap_err().code(), Code::FailedPrecondition);
    ask(&channels(&ca, &folder, "node-2", ours), "node-1", &served)
        .await
        .unwrap();
}

#[tokio::test]
async fn a_refused_connection_is_told_from_other_failures() {
    let (folder, ca) = (TempDir::new().unwrap(), Ca::new());
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = closed.local_addr().unwrap().to_string();
    drop(closed);
    let nobody = Served {
        address,
        stop: CancellationToken::new(),
        links: mpsc::channel(1).1,
    };
    let channels = channels(&ca, &folder, "node-0", SharedClusterId::default());
    assert!(is_refused(
        &ask(&channels, "node-1", &nobody).await.unwrap_err()
    ));
    let served = serve(&ca, &folder, "node-1", SharedClusterId::default()).await;
    assert!(!is_refused(
        &ask(&channels, "node-2", &served).await.unwrap_err()
    ));
}

fn endpoint(name: &str, served: &Served) -> Endpoint {
    Endpoint {
        name: name.into(),
        address: served.address.clone(),
    }
}

/// What a node that is refused hears.
async fn refusal(dialler: &Dialler, served: &Served) -> String {
    let mut stream = dialler.dial(&endpoint("node-1", served)).await.unwrap();
    match tokio::time::timeout(Duration::from_secs(30), stream.greeting()).await {
        Ok(Err(StreamError::Refused(why))) => why,
        other => panic!("not refused: {other:?}"),
    }
}

#[tokio::test]
async fn frames_of_any_size_cross_a_link_in_order_and_signs_of_life_are_no_frames() {
    let (a, b) = linked().await;
    let ((mut from, mut a), (mut to, mut b)) = (a.into_parts().unwrap(), b.into_parts().unwrap());
    for socket in [&from, &to] {
        socket.set_nonblocking(false).unwrap();
    }
    let sizes = [1, 5, 16 * 1024, 70_000, 3 * 1024 * 1024, 2];
    let sending = std::thread::spawn(move || {
        for (number, size) in (1_u8..).zip(sizes) {
            a.push_sign().unwrap();
            // Some of it as a head, the rest as it lies elsewhere.
            let rest = vec![number; size / 2];
            let head = size - rest.len();
            a.push(|out| out.resize(out.len() + head, number), &rest)
                .unwrap();
            while a.is_sending() {
                a.write_to(&mut from).unwrap();
            }
        }
        // Closed with something unread, it would be reset.
        from
    });
    let mut buffer = [0; 10_000];
    for (number, size) in (1_u8..).zip(sizes) {
        let frame = loop {
            if let Some(frame) = b.next_frame().unwrap() {
                break frame;
            }
            let bytes = to.read(&mut buffer).unwrap();
            b.receive(&buffer[..bytes]).unwrap();
        };
        assert_eq!(frame.len(), size);
        assert!(frame.iter().all(|byte| *byte == number));
    }
    drop(sending.join().unwrap());
    b.receive(&[]).unwrap();
    assert!(matches!(b.next_frame(), Err(StreamError::Closed)));
}

#[tokio::test]
async fn a_link_is_checked_as_a_call_is() {
    let (folder, other, ca) = (TempDir::new().unwrap(), TempDir::new().unwrap(), Ca::new());
    let (ours, theirs) = (SharedClusterId::default(), SharedClusterId::default());
    assert!(ours.join(&ClusterId::from_random(1)) && theirs.join(&ClusterId::from_random(2)));
    let mut served = serve(&ca, &folder, "node-1", ours.clone()).await;
    let own = ca.credentials(folder.path(), "node-0");

    let lying = Dialler::named(&own, "node-2", ours.clone()).unwrap();
    assert!(refusal(&lying, &served).await.contains("another node"));
    let foreign = Dialler::new(&own, theirs).unwrap();
    assert!(refusal(&foreign, &served).await.contains("another cluster"));

    let honest = Dialler::new(&own, ours.clone()).unwrap();
    assert!(matches!(
        honest.dial(&endpoint("node-3", &served)).await,
        Err(StreamError::Connect(ConnectError::Untrusted(_)))
    ));
    let stranger = Ca::new().credentials(other.path(), "node-0");
    let stranger = Dialler::new(&stranger, ours).unwrap();
    assert!(stranger.dial(&endpoint("node-1", &served)).await.is_err());
    assert!(served.links.try_recv().is_err(), "none of them was let in");
}
