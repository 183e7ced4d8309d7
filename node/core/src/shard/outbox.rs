//! What the driver of a shard has to carry out. The shard fills it in each call, the driver empties it.

use std::sync::Arc;

use crate::{
    cluster::{
        link::{Batch, ConfirmationToken, Message},
        shard_messages::ControlRequest,
    },
    ids::{ConnId, Epoch, Incarnation, NodeSlot},
    session::{MissingContents, QueueDelivery},
    shard::{
        ApiPublishError, ClientActivity,
        cluster_view::{ClusterView, Origin, RemoteReceivers},
        connection::{Connection, Flag},
    },
    state::{replica::SessionUpdate, spools::Chunk},
};

/// What goes to one other shard or node: messages, and confirmations of its own messages.
#[derive(Clone, Debug, Default)]
pub struct OutgoingBatch {
    /// Messages, in order.
    pub batch: Batch,
    /// Tokens of messages that all receivers here have taken, in any order.
    pub taken: Vec<ConfirmationToken>,
}

impl OutgoingBatch {
    /// Whether nothing is in it.
    pub fn is_empty(&self) -> bool {
        self.batch.is_empty() && self.taken.is_empty()
    }

    /// Empties it and keeps its memory.
    pub(crate) fn clear(&mut self) {
        self.batch.clear();
        self.taken.clear();
    }
}

/// Contents that a client gets next and that are not in memory. The driver has them read on another thread, and hands
/// them to [`super::Shard::handle_fetched`], in any order between connections.
#[derive(Clone, Debug)]
pub struct Fetch {
    pub conn: ConnId,
    pub messages: MissingContents,
}

/// The outputs of a shard since the driver last took them. `handle_flushed` and `forget` may add to it too.
#[derive(Debug, Default)]
pub struct Outbox {
    /// For control, in order.
    pub requests: Vec<ControlRequest>,
    /// At most one for each connection, until that has its contents.
    pub fetches: Vec<Fetch>,
    /// To be read on another thread and handed to [`super::Shard::handle_chunk_read`]; one at a time for each partition.
    pub chunk_reads: Vec<Arc<Chunk>>,
    /// For the other shards of this node, by number; the shard's own stays empty.
    pub siblings: Vec<OutgoingBatch>,
    /// For other nodes. A batch for an incarnation that has ended is dropped; a broken connection loses nothing.
    pub peers: Vec<(NodeSlot, Incarnation, OutgoingBatch)>,
    /// Slots with output, or to be closed; each once until [`super::Shard::output`] is called for it.
    pub dirty: Vec<u32>,
    /// Answers to what the API publishes, by number. Like a PUBACK, an `Ok` must not leave without a lease.
    pub published: Vec<(u64, Result<(), ApiPublishError>)>,
    /// What clients did, in order. To be read before a slot is forgotten.
    pub notes: Vec<ClientActivity>,
    /// Set when access was revoked. One of the requests says that its connections have ended, so the driver closes their
    /// sockets, or the first batch of very many, before it sends any request, and then resets this.
    pub close_before_requests: bool,
    /// Slots that are read again. The driver first gives them the input that was left.
    pub resume: Vec<u32>,
}

impl Outbox {
    /// Whether there is nothing to carry out.
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
            && self.fetches.is_empty()
            && self.chunk_reads.is_empty()
            && self.dirty.is_empty()
            && self.resume.is_empty()
            && self.published.is_empty()
            && self.notes.is_empty()
            && self.siblings.iter().all(OutgoingBatch::is_empty)
            && self.peers.iter().all(|(_, _, batch)| batch.is_empty())
    }

    /// Lists a connection that has output, or is to be closed.
    #[inline]
    pub(super) fn mark_dirty(&mut self, slot: u32, connection: &mut Connection) {
        if !connection.has(Flag::Dirty) {
            connection.set(Flag::Dirty, true);
            self.dirty.push(slot);
        }
    }

    /// Asks the log for a change of a persistent session that nobody waits for.
    pub(super) fn push_session_update(&mut self, epoch: Epoch, update: SessionUpdate) {
        let id = None;
        self.requests
            .push(ControlRequest::UpdateSession { id, epoch, update });
    }

    /// Requests the queue of a session that a QoS 0 message waits for, if the connection may not know all of it.
    pub(super) fn request_backlog(&mut self, epoch: Epoch, queue: &mut QueueDelivery) {
        if queue.order.poll_request() {
            self.requests.push(ControlRequest::Backlog(epoch));
        }
    }

    /// Adds a message for other shards and nodes.
    #[inline]
    pub(super) fn send(
        &mut self,
        cluster: &ClusterView,
        receivers: RemoteReceivers,
        message: &Message<'_>,
    ) {
        for shard in receivers.shards.iter() {
            if let Some(batch) = self.siblings.get_mut(usize::from(shard.0)) {
                batch.batch.push(message);
            }
        }
        for slot in receivers.nodes.iter() {
            if let Some(peer) = cluster.peer(slot) {
                self.peer(slot, peer.incarnation).batch.push(message);
            }
        }
    }

    pub(super) fn push_taken(&mut self, to: Origin, token: ConfirmationToken) {
        match to {
            Origin::Sibling(shard) => {
                if let Some(batch) = self.siblings.get_mut(usize::from(shard.0)) {
                    batch.taken.push(token);
                }
            }
            Origin::Node(slot, incarnation) => self.peer(slot, incarnation).taken.push(token),
        }
    }

    /// Drops what was to leave for other shards and nodes.
    pub(super) fn clear_batches(&mut self) {
        self.siblings.iter_mut().for_each(OutgoingBatch::clear);
        self.peers.clear();
    }

    pub(super) fn peer(&mut self, slot: NodeSlot, incarnation: Incarnation) -> &mut OutgoingBatch {
        let at = self
            .peers
            .iter()
            .position(|peer| peer.0 == slot && peer.1 == incarnation);
        let at = at.unwrap_or_else(|| {
            self.peers
                .push((slot, incarnation, OutgoingBatch::default()));
            self.peers.len() - 1
        });
        &mut self.peers[at].2
    }
}
