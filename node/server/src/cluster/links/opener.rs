//! The task of one link: opens its stream, gives it to the shard that carries the link, and opens the next when it ends.
//!
//! The node with the lower ID dials, the other accepts. Nothing that the link holds is lost when a stream breaks.

use std::{net::Shutdown, sync::Arc, time::Duration};

use mainstay_core::ids::NodeId;
use mainstay_core::{
    cluster::{control::LinkState, routing_table::Peer},
    ids::{Incarnation, ShardId},
};
use tokio::sync::{mpsc, oneshot};

use super::{hello::Hello, peer_reachability::PeerReachability, reach::is_gone};
use crate::cluster::{
    links::carrier::{Carriers, OpenStream, StreamEnd},
    transport::{Dialler, Endpoint, IncomingLink, Stream, StreamError},
};

/// A broken stream is opened again after this, doubled with each failure …
const FIRST_PAUSE: Duration = Duration::from_millis(20);
/// … up to this: a fence is 3 s, and a pair that both have leases should meet soon.
const LONGEST_PAUSE: Duration = Duration::from_millis(200);
/// Opening a stream, handshake and hello included.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// A stream that the peer opened, with its hello.
#[derive(Debug)]
pub(super) struct AcceptedStream {
    pub(super) hello: Hello,
    pub(super) incoming: IncomingLink,
}

/// Of which link this is the task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Name {
    pub(super) from: Incarnation,
    pub(super) to: Peer,
    pub(super) number: ShardId,
}

pub(super) struct Opener {
    pub(super) shared: OpenerContext,
    pub(super) name: Name,
    pub(super) standing: Arc<PeerReachability>,
    pub(super) accepted: mpsc::Receiver<AcceptedStream>,
    /// What this node's next hello asks for.
    expects: u64,
    /// Accepted while a stream stood that the peer had given up.
    next: Option<AcceptedStream>,
}

/// A stream after both hellos.
struct GreetedStream {
    stream: Stream,
    peer: Hello,
}

/// Why a stream could not be opened.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("the peer is not a member")]
    NoMember,
    #[error("timed out waiting for a response")]
    Silent,
    #[error("another incarnation responded")]
    OtherIncarnation,
    #[error("the stream failed")]
    Stream(#[from] StreamError),
}

impl Opener {
    pub(super) fn new(
        shared: OpenerContext,
        name: Name,
        standing: Arc<PeerReachability>,
        accepted: mpsc::Receiver<AcceptedStream>,
    ) -> Self {
        Self {
            shared,
            name,
            standing,
            accepted,
            expects: 1,
            next: None,
        }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(mut self) {
        let number = self.name.number.0;
        self.standing.expect(self.shared.shards.count()).await;
        let mut has_stood = false;
        loop {
            let wire = self.open(has_stood).await;
            has_stood = true;
            self.standing.expect(wire.peer.shards).await;
            self.shared.learn(self.name.to, wire.peer.shards).await;
            match self.hold(wire).await {
                Ok(StreamEnd::Broken(what)) => {
                    tracing::error!(
                        peer = self.peer_name(),
                        number,
                        what,
                        "link protocol violation by the peer"
                    );
                    tokio::time::sleep(LONGEST_PAUSE).await;
                }
                Ok(end) => {
                    tracing::debug!(peer = self.peer_name(), number, reason = %end, "link is down")
                }
                // The hub ends this task soon, or the shard could not take the stream.
                Err(NoShard) => tokio::time::sleep(LONGEST_PAUSE).await,
            }
            self.say(LinkState::Reset).await;
        }
    }

    /// For the log; the peer's ID if it is not a member.
    fn peer_name(&self) -> String {
        let node = self.name.to.node;
        (self.shared.directory)(node).map_or_else(|| node.to_string(), |endpoint| endpoint.name)
    }

    /// Gives a stream to its shard and waits for its end.
    async fn hold(&mut self, wire: GreetedStream) -> Result<StreamEnd, NoShard> {
        let (socket, frames) = wire.stream.into_parts()?;
        let ours = socket.try_clone().map_err(StreamError::Socket)?;
        let ((carried_in, carried), (ended_in, mut ended)) =
            (oneshot::channel(), oneshot::channel());
        self.shared.shards.carry(OpenStream {
            from: self.name.from,
            to: self.name.to,
            number: self.name.number,
            socket,
            frames,
            peer_expects: wire.peer.expects,
            carried: carried_in,
            ended: ended_in,
        });
        if carried.await.is_ok() {
            tracing::debug!(
                peer = self.peer_name(),
                number = self.name.number.0,
                "link is up"
            );
            self.say(LinkState::Connected).await;
        }
        let ended = tokio::select! {
            ended = &mut ended => ended,
            Some(accepted) = self.accepted.recv() => {
                self.next = Some(accepted);
                // The peer has given this stream up; the shard sees that as any other end.
                let _ = ours.shutdown(Shutdown::Both);
                ended.await
            }
        };
        let ended = ended.map_err(|_| NoShard)?;
        self.expects = ended.expects;
        Ok(ended.why)
    }

    /// Opens the stream, as often as it takes. After one that stood, also looks whether the peer's process is gone.
    async fn open(&mut self, has_stood: bool) -> GreetedStream {
        let mut pause = FIRST_PAUSE;
        let mut is_said_gone = false;
        loop {
            if let Some(wire) = self.try_open(pause).await {
                return wire;
            }
            if has_stood && !is_said_gone && self.is_peer_gone().await {
                is_said_gone = true;
                self.say(LinkState::Refused).await;
            }
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// One try; takes at least `pause` if it fails.
    async fn try_open(&mut self, pause: Duration) -> Option<GreetedStream> {
        if self.shared.node < self.name.to.node {
            let dialled = tokio::time::timeout(OPEN_TIMEOUT, self.dial()).await;
            match dialled.unwrap_or(Err(DialError::Silent)) {
                Ok(wire) => return Some(wire),
                Err(error) => {
                    let error: &dyn std::error::Error = &error;
                    tracing::debug!(peer = self.peer_name(), error, "dial");
                }
            }
            tokio::time::sleep(pause).await;
            return None;
        }
        let accepted = match self.next.take() {
            Some(accepted) => accepted,
            None => tokio::time::timeout(pause, self.accepted.recv())
                .await
                .ok()??,
        };
        self.accept(accepted).await
    }

    async fn dial(&self) -> Result<GreetedStream, DialError> {
        let endpoint = (self.shared.directory)(self.name.to.node).ok_or(DialError::NoMember)?;
        let mut stream = self.shared.dialler.dial(&endpoint).await?;
        self.say_hello(&mut stream).await?;
        let peer = read_hello(&mut stream).await?;
        if peer.from != self.name.to.incarnation || peer.to != self.name.from {
            return Err(DialError::OtherIncarnation);
        }
        Ok(GreetedStream { stream, peer })
    }

    async fn accept(&self, accepted: AcceptedStream) -> Option<GreetedStream> {
        let AcceptedStream { hello, incoming } = accepted;
        let mut stream = incoming.stream;
        let known = (self.shared.directory)(self.name.to.node);
        if known.is_none_or(|endpoint| endpoint.name != incoming.caller.name) {
            stream.refuse("the incarnation belongs to another node");
            return None;
        }
        self.say_hello(&mut stream).await.ok()?;
        Some(GreetedStream {
            stream,
            peer: hello,
        })
    }

    async fn say_hello(&self, stream: &mut Stream) -> Result<(), StreamError> {
        let hello = Hello {
            number: self.name.number,
            shards: self.shared.shards.count(),
            from: self.name.from,
            to: self.name.to.incarnation,
            expects: self.expects,
        };
        stream.greet(|out| hello.encode(out)).await
    }

    async fn is_peer_gone(&self) -> bool {
        match (self.shared.directory)(self.name.to.node) {
            Some(endpoint) => is_gone(&endpoint.address, self.shared.trust_refused).await,
            None => false,
        }
    }

    async fn say(&self, state: LinkState) {
        self.standing.tell(self.name.number, state).await;
    }
}

/// No shard has the stream.
struct NoShard;

impl From<StreamError> for NoShard {
    fn from(_: StreamError) -> Self {
        Self
    }
}

/// The first frame of a stream.
pub(super) async fn read_hello(stream: &mut Stream) -> Result<Hello, StreamError> {
    Hello::decode(&stream.greeting().await?).ok_or(StreamError::NoHello)
}

/// Where a node is reached, if it is a member.
pub type Directory = Arc<dyn Fn(NodeId) -> Option<Endpoint> + Send + Sync>;

/// What every opener needs.
#[derive(Clone)]
pub(super) struct OpenerContext {
    pub(super) node: NodeId,
    pub(super) dialler: Arc<Dialler>,
    pub(super) directory: Directory,
    pub(super) shards: Arc<dyn Carriers>,
    pub(super) trust_refused: bool,
    /// To the hub: how many shards a peer has.
    pub(super) learned: mpsc::Sender<(Peer, u8)>,
}

impl OpenerContext {
    /// A peer with more shards than this node has more links.
    pub(super) async fn learn(&self, peer: Peer, shards: u8) {
        if shards > self.shards.count() {
            // The hub is gone only when the node stops.
            let _ = self.learned.send((peer, shards)).await;
        }
    }
}
