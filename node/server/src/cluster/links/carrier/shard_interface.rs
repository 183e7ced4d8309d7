//! What `cluster::links` gives to shards: the links that exist, and streams that stand; and what comes back.

use std::{fmt, net::TcpStream, sync::Arc};

use mainstay_core::{
    cluster::{control::LinkState, routing_table::Peer, shard_messages::ShardEvent},
    ids::{Incarnation, Index, NodeSlot, ShardId},
};
use tokio::sync::oneshot;

use crate::cluster::transport::{Frames, StreamError};

/// The links that exist: this node's life, and those of its peers. `None`: none.
pub type LinkedPeers = Option<(Incarnation, Arc<[Peer]>)>;

/// The shards of this node, as `cluster::links` sees them.
pub trait Carriers: Send + Sync {
    /// How many there are.
    fn count(&self) -> u8;
    /// The links that exist from now on: before any shard hears of a table with these peers.
    fn set_links(&self, links: &LinkedPeers);
    /// A stream for the shard that carries its link.
    fn carry(&self, carry: OpenStream);
    /// What this node has applied and adopted, for all peers.
    fn report(&self, index: Index);
}

/// The shards of this node, as control sees them.
pub trait ShardSender: fmt::Debug + Send + Sync {
    /// Gives a shard an event, in order.
    fn push_event(&self, shard: ShardId, event: ShardEvent);
    /// Whether a shard is so far behind that control should not apply more for now.
    fn is_congested(&self) -> bool;
}

/// A stream that stands, both hellos said.
#[derive(Debug)]
pub struct OpenStream {
    pub from: Incarnation,
    pub to: Peer,
    /// Which of the links to that peer.
    pub number: ShardId,
    pub socket: TcpStream,
    pub frames: Frames,
    /// The number that the peer's hello asked for next.
    pub peer_expects: u64,
    /// Answered when the shard carries the stream.
    pub carried: oneshot::Sender<()>,
    /// Answered when the stream is over; dropped when there is no such link, or no more.
    pub ended: oneshot::Sender<EndedStream>,
}

/// A stream that is over; its link goes on with the next.
#[derive(Debug)]
pub struct EndedStream {
    /// What this node's next hello must ask for.
    pub expects: u64,
    pub why: StreamEnd,
}

/// Why a stream is carried no further.
#[derive(Debug, thiserror::Error)]
pub enum StreamEnd {
    /// Nothing came for too long.
    #[error("the peer is not responding")]
    Silent,
    /// Socket or TLS failed, or the peer ended it.
    #[error("the stream failed: {0}")]
    Failed(#[from] StreamError),
    /// What came is no frame, or not the one that should come.
    #[error("link protocol violation by the peer: {0}")]
    Broken(String),
}

/// What links tell control; in order for one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerEvent {
    /// How the links to a peer stand; for `handle_link`.
    Link {
        slot: NodeSlot,
        incarnation: Incarnation,
        state: LinkState,
    },
    /// What the peer has applied and adopted; for `handle_report`. It is repeated as long as the peer sends anything.
    Report {
        slot: NodeSlot,
        incarnation: Incarnation,
        index: Index,
    },
}
