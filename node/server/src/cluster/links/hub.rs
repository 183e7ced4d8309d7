//! All links of this node: starts and ends their openers as control says, and hands accepted streams over.
//!
//! One task owns the table; control's driver holds a [`HubHandle`]. A link is of one incarnation of this node and
//! one of the peer: when either ends, the link goes with all that it held.

use std::{collections::HashMap, fmt, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use mainstay_core::{
    cluster::routing_table::Peer,
    ids::{Incarnation, Index, NodeId, NodeSlot, ShardId},
};
use tokio::{runtime::Handle, sync::mpsc};
use tokio_util::sync::CancellationToken;

use super::{
    opener::{AcceptedStream, Name, Opener, read_hello},
    peer_reachability::PeerReachability,
};
use crate::{
    cluster::{
        links::{
            carrier::{Carriers, LinkedPeers, PeerEvent},
            opener::{Directory, OpenerContext},
        },
        transport::{Dialler, IncomingLink},
    },
    runtime::tasks::{Kind, Tasks},
};

/// Changes of the links that wait for the hub: nodes come and go rarely.
const COMMANDS: usize = 16;
/// Streams that have said hello and wait for the hub, and numbers of shards that were learned; some for each node.
const HELLOS: usize = 64;
/// A stream that says nothing holds nothing for longer.
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// What the hub is made of.
pub struct Parts {
    pub node: NodeId,
    /// Opens streams to other nodes.
    pub dialler: Dialler,
    pub directory: Directory,
    /// Who carries the links.
    pub shards: Arc<dyn Carriers>,
    /// Where they are opened.
    pub runtime: Handle,
    /// Whether a refused connection says that a process is gone, also off loopback.
    pub trust_refused: bool,
    pub events: mpsc::Sender<PeerEvent>,
}

/// Tells hub and shards what control wants; a clone tells the same.
#[derive(Clone)]
pub struct HubHandle {
    commands: mpsc::Sender<LinkedPeers>,
    shards: Arc<dyn Carriers>,
}

impl HubHandle {
    /// The links that should exist from now on; all others are dropped with what they hold. The shards know of them when
    /// this returns.
    pub(crate) async fn set_links(&self, links: Option<(Incarnation, Vec<Peer>)>) {
        let links = links.map(|(me, peers)| (me, peers.into()));
        self.shards.set_links(&links);
        // The hub is gone only when the node stops.
        let _ = self.commands.send(links).await;
    }

    /// What every peer is to be told, at once.
    pub fn report(&self, index: Index) {
        self.shards.report(index);
    }
}

/// The task that owns the openers.
pub struct Hub {
    shared: OpenerContext,
    tasks: Tasks,
    runtime: Handle,
    events: mpsc::Sender<PeerEvent>,
    commands: mpsc::Receiver<LinkedPeers>,
    incoming: mpsc::Receiver<IncomingLink>,
    hellos: (mpsc::Sender<AcceptedStream>, mpsc::Receiver<AcceptedStream>),
    learned: mpsc::Receiver<(Peer, u8)>,
    me: Option<Incarnation>,
    peers: HashMap<NodeSlot, Running>,
}

/// The links to one peer.
struct Running {
    peer: Peer,
    standing: Arc<PeerReachability>,
    /// Where accepted streams go, by the links' numbers.
    accepted: Vec<mpsc::Sender<AcceptedStream>>,
    stop: CancellationToken,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Hub {
    /// A hub without links. `incoming` are the streams that other nodes open.
    pub fn new(
        parts: Parts,
        incoming: mpsc::Receiver<IncomingLink>,
        tasks: Tasks,
    ) -> (Self, HubHandle) {
        let (commands_in, commands) = mpsc::channel(COMMANDS);
        let (learned_in, learned) = mpsc::channel(HELLOS);
        let handle = HubHandle {
            commands: commands_in,
            shards: Arc::clone(&parts.shards),
        };
        let shared = OpenerContext {
            node: parts.node,
            dialler: Arc::new(parts.dialler),
            directory: parts.directory,
            shards: parts.shards,
            trust_refused: parts.trust_refused,
            learned: learned_in,
        };
        let hub = Self {
            shared,
            tasks,
            runtime: parts.runtime,
            events: parts.events,
            commands,
            incoming,
            hellos: mpsc::channel(HELLOS),
            learned,
            me: None,
            peers: HashMap::new(),
        };
        (hub, handle)
    }

    /// Runs until the node stops or nobody can say anything to it any more.
    ///
    /// Boxed, because an `async fn` is compiled with its caller's optimization level.
    pub(crate) fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(self.run_loop())
    }

    /// Starts [`Self::run`] from this crate, so that no unoptimized code wraps each poll.
    pub fn spawn(self) {
        self.tasks.clone().spawn(Kind::Links, async move {
            self.run().await;
            Ok::<(), std::convert::Infallible>(())
        });
    }

    async fn run_loop(mut self) {
        let stop = self.tasks.stop().clone();
        loop {
            tokio::select! {
                links = self.commands.recv() => match links {
                    Some(links) => self.set_links(links),
                    None => return,
                },
                Some(incoming) = self.incoming.recv() => self.greet(incoming),
                Some(accepted) = self.hellos.1.recv() => self.hand_over(accepted),
                Some((peer, shards)) = self.learned.recv() => self.start(peer, shards),
                () = stop.cancelled() => return,
            }
        }
    }

    fn set_links(&mut self, links: LinkedPeers) {
        let (me, peers) = links.map_or((None, Arc::default()), |(me, peers)| (Some(me), peers));
        let keeps = me == self.me;
        self.peers
            .retain(|_, running| keeps && peers.contains(&running.peer));
        self.me = me;
        for &peer in peers.iter() {
            self.peers.entry(peer.slot).or_insert_with(|| Running {
                peer,
                standing: Arc::new(PeerReachability::new(peer, self.events.clone())),
                accepted: Vec::new(),
                stop: self.tasks.stop().child_token(),
            });
            self.start(peer, self.shared.shards.count());
        }
    }

    /// Starts the openers of a peer's links, up to so many, that do not run yet.
    fn start(&mut self, peer: Peer, links: u8) {
        let Some(from) = self.me else { return };
        let Some(running) = self.peers.get_mut(&peer.slot) else {
            return;
        };
        if running.peer != peer {
            return;
        }
        for number in (0..links).map(ShardId).skip(running.accepted.len()) {
            let (accepted_in, accepted) = mpsc::channel(1);
            running.accepted.push(accepted_in);
            let to = running.peer;
            let name = Name { from, to, number };
            let standing = Arc::clone(&running.standing);
            let opener = Opener::new(self.shared.clone(), name, standing, accepted);
            let stop = running.stop.clone();
            self.tasks
                .spawn_on(&self.runtime, Kind::PeerLink, async move {
                    tokio::select! {
                        () = opener.run() => {}
                        () = stop.cancelled() => {}
                    }
                    Ok::<(), std::io::Error>(())
                });
        }
    }

    /// Waits for the hello of a stream beside the hub: a silent one must not hold the others up.
    fn greet(&self, mut incoming: IncomingLink) {
        let hellos = self.hellos.0.clone();
        self.tasks.spawn(Kind::Request, async move {
            let hello = tokio::time::timeout(HELLO_TIMEOUT, read_hello(&mut incoming.stream)).await;
            match hello {
                Ok(Ok(hello)) => {
                    let _ = hellos.send(AcceptedStream { hello, incoming }).await;
                }
                Ok(Err(_)) | Err(_) => incoming.stream.refuse("no hello received"),
            }
            Ok::<(), std::io::Error>(())
        });
    }

    fn hand_over(&mut self, accepted: AcceptedStream) {
        let hello = accepted.hello;
        let mut peers = self.peers.values().map(|running| running.peer);
        let peer = peers.find(|peer| peer.incarnation == hello.from && self.me == Some(hello.to));
        if let Some(peer) = peer {
            self.start(peer, hello.shards);
        }
        let link = peer
            .filter(|peer| peer.node < self.shared.node)
            .and_then(|peer| self.peers.get(&peer.slot))
            .and_then(|running| running.accepted.get(usize::from(hello.number.0)));
        let refused = match link {
            Some(link) => link
                .try_send(accepted)
                .err()
                .map(mpsc::error::TrySendError::into_inner),
            None => Some(accepted),
        };
        if let Some(AcceptedStream { incoming, .. }) = refused {
            // The peer may know of an incarnation before this node does; it comes again.
            incoming.stream.refuse("unknown link");
        }
    }
}

impl fmt::Debug for HubHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HubHandle").finish_non_exhaustive()
    }
}

impl fmt::Debug for Hub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hub")
            .field("me", &self.me)
            .field("peers", &self.peers.len())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}
