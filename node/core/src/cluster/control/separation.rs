//! Keeps a node out of service after the leader ended it because it had no link to a peer.
//!
//! Owned by [`super::Control`], and kept across incarnations. A node that came back at once would accept clients, stall the
//! peer's publishers and be ended again. Links exist only between incarnations, so the node has to start one to find out
//! whether the link works. It does so when the peer seems reachable, and requests no lease before the link is up.

use std::collections::BTreeSet;

use crate::{ids::NodeId, time::Moment};

#[derive(Debug, Default)]
pub(super) struct Separation {
    /// Running nodes that this node needs a link to before it serves again.
    peers: BTreeSet<NodeId>,
    /// Leaves time for the first reachability check.
    not_before: Moment,
    is_unreachable: bool,
}

impl Separation {
    pub(super) fn peers(&self) -> &BTreeSet<NodeId> {
        &self.peers
    }

    /// The leader ended this node while it had no link to `unlinked`.
    pub(super) fn handle_ended(&mut self, unlinked: Vec<NodeId>, not_before: Moment) {
        self.peers.extend(unlinked);
        if !self.peers.is_empty() {
            self.not_before = not_before;
        }
    }

    pub(super) fn handle_checked(&mut self, are_reachable: bool) {
        self.is_unreachable = !are_reachable && !self.peers.is_empty();
    }

    /// Stops waiting for the peers that `keep` rejects.
    pub(super) fn retain(&mut self, keep: impl FnMut(&NodeId) -> bool) {
        self.peers.retain(keep);
        if self.peers.is_empty() {
            *self = Self::default();
        }
    }

    /// When the node may start an incarnation; `None` while a peer is known to be unreachable.
    pub(super) fn start_at(&self) -> Option<Moment> {
        (!self.is_unreachable).then_some(self.not_before)
    }
}
