//! How the links to one peer stand together, for control: a peer is reached when all of them stand.

use mainstay_core::{
    cluster::{control::LinkState, routing_table::Peer},
    ids::{ShardId, ShardSet},
};
use tokio::sync::{Mutex, mpsc};

use crate::cluster::links::carrier::PeerEvent;

/// Shared by the openers of the links to one peer.
#[derive(Debug)]
pub(super) struct PeerReachability {
    peer: Peer,
    events: mpsc::Sender<PeerEvent>,
    /// Held while control is told, so that it hears in order.
    links: Mutex<Known>,
}

#[derive(Debug)]
struct Known {
    all: ShardSet,
    up: ShardSet,
}

impl PeerReachability {
    pub(super) fn new(peer: Peer, events: mpsc::Sender<PeerEvent>) -> Self {
        let links = Mutex::new(Known {
            all: ShardSet::default(),
            up: ShardSet::default(),
        });
        Self {
            peer,
            events,
            links,
        }
    }

    /// Says what a link did, as far as it changes how the peer is reached.
    pub(super) async fn tell(&self, number: ShardId, state: LinkState) {
        let mut links = self.links.lock().await;
        links.up = match state {
            LinkState::Connected => links.up.with(number),
            LinkState::Reset | LinkState::Refused => links.up.without(number),
        };
        if state == LinkState::Connected && links.up != links.all {
            return;
        }
        let event = PeerEvent::Link {
            slot: self.peer.slot,
            incarnation: self.peer.incarnation,
            state,
        };
        // Control is gone only when the node stops.
        let _ = self.events.send(event).await;
    }

    /// There are so many links at least, though they may not stand yet.
    pub(super) async fn expect(&self, links: u8) {
        let numbers = (0..links).map(ShardId);
        let mut known = self.links.lock().await;
        known.all = numbers.fold(known.all, ShardSet::with);
    }
}
