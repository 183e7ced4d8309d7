//! Links between nodes: the core's own [`Link`] at both ends, one for each shard of a pair of nodes.
//!
//! Link number k is carried by shard k at both ends. What this shard has for the other node goes out on it, and the
//! messages that come in on it go to this shard; so the order of what one shard sends is kept, and no other. The
//! receiving end does what the real one does: messages go to the shard of the link, answers to the shard that their
//! token names.

mod stream;

use std::{collections::VecDeque, sync::Arc};

use mainstay_core::{
    cluster::{
        link::{Batch, ConfirmationToken, Link, LinkError, LinkFrame, Message, ReceivedFrame},
        routing_table::Peer,
    },
    ids::{Incarnation, Index, NodeSlot, ShardId},
    shard::{Origin, OutgoingBatch},
    time::Moment,
};

pub(crate) use stream::{Stream, StreamNo};

use crate::{
    node::{ControlIn, NodeNo, Part},
    params::SHARDS,
    plant::Plant,
    shard::Item,
    simulation::Simulation,
};

/// The link that reports travel on: one is enough, and control needs none of their order with messages.
const REPORTS: usize = 0;
/// Frames that a link sends in one step at most.
const FRAMES: usize = 8;
/// Without a lease nothing is sent; it is looked at again after this.
const HELD_PAUSE: u64 = 10;

/// Names a link at one of its ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LinkId {
    pub(crate) slot: NodeSlot,
    /// The shard that carries it, here and there.
    pub(crate) shard: usize,
}

/// One end of a link.
#[derive(Debug)]
pub(crate) struct LinkEnd {
    peer: NodeNo,
    life: Incarnation,
    pub(crate) link: Link,
    stream: Option<StreamNo>,
    /// It stood once, and was reset since.
    was_reset: bool,
    /// When it is to be connected, if it does not stand.
    dial_at: Option<u64>,
    told: Index,
    inbox: VecDeque<(StreamNo, Vec<u8>)>,
}

impl LinkEnd {
    fn new(me: Incarnation, peer: NodeNo, life: Incarnation) -> Self {
        Self {
            peer,
            life,
            link: Link::new(me, life),
            stream: None,
            was_reset: false,
            dial_at: None,
            told: Index(0),
            inbox: VecDeque::new(),
        }
    }

    /// Whether it has nothing that is not acknowledged.
    pub(crate) fn is_idle(&self) -> bool {
        self.link.queued_bytes() == 0 && self.link.window_bytes() == 0 && self.inbox.is_empty()
    }
}

impl Simulation {
    pub(crate) fn set_links(&mut self, n: NodeNo, links: Option<(Incarnation, Vec<Peer>)>) {
        let (me, peers) = match links {
            Some((me, peers)) => (Some(me), peers),
            None => (None, Vec::new()),
        };
        let keeps = self.nodes[n].me == me;
        self.nodes[n].me = me;
        let mut before = std::mem::take(&mut self.nodes[n].links);
        for peer in peers {
            let Some(no) = self.nodes.iter().position(|node| node.id == peer.node) else {
                continue;
            };
            for shard in 0..usize::from(SHARDS) {
                let of = LinkId {
                    slot: peer.slot,
                    shard,
                };
                let known = before.get(&of);
                let stays = keeps && known.is_some_and(|end| end.life == peer.incarnation);
                if stays && let Some(end) = before.remove(&of) {
                    self.nodes[n].links.insert(of, end);
                } else if let Some(me) = me {
                    let end = LinkEnd::new(me, no, peer.incarnation);
                    self.nodes[n].links.insert(of, end);
                    self.dial_soon(n, of);
                }
            }
        }
        for stream in before.into_values().filter_map(|end| end.stream) {
            self.reset_stream(stream);
        }
    }

    pub(crate) fn report(&mut self, n: NodeNo, index: Index) {
        let links = self.nodes[n].links.iter_mut();
        for (_, end) in links.filter(|(of, _)| of.shard == REPORTS) {
            end.link.set_report(index);
        }
        self.wake_soon(n, Part::Links(REPORTS));
    }

    /// What a shard has for another node, on the link that it carries.
    pub(crate) fn push_to_peer(
        &mut self,
        n: NodeNo,
        of: LinkId,
        life: Incarnation,
        outgoing: OutgoingBatch,
    ) {
        match self.nodes[n].links.get_mut(&of) {
            Some(end) if end.life == life => {
                end.link.set_time(Moment(self.now));
                end.link.push(outgoing.batch, &outgoing.taken);
                self.wake_soon(n, Part::Links(of.shard));
            }
            _ => self.counts.add("outgoing without a link"),
        }
    }

    /// Whether all links to the other node stand at this end.
    fn all_stand(&self, n: NodeNo, slot: NodeSlot) -> bool {
        let mut links = self.nodes[n].links.iter();
        links.all(|(of, end)| of.slot != slot || end.stream.is_some())
    }

    /// A step of the links that a shard carries.
    pub(crate) fn step_links(&mut self, n: NodeNo, shard: usize) {
        let links = self.nodes[n].links.keys().copied();
        let own: Vec<LinkId> = links.filter(|of| of.shard == shard).collect();
        for of in own {
            while let Some((stream, bytes)) = self.nodes[n]
                .links
                .get_mut(&of)
                .and_then(|end| end.inbox.pop_front())
            {
                self.receive(n, of, stream, &bytes);
            }
            self.send_frames(n, of);
        }
    }

    fn send_frames(&mut self, n: NodeNo, of: LinkId) {
        for _ in 0..FRAMES {
            let is_held = !self.is_open(n);
            let Some(end) = self.nodes[n].links.get_mut(&of) else {
                return;
            };
            let Some(stream) = end.stream else { return };
            if is_held {
                return self.wake(n, Part::Links(of.shard), self.now + HELD_PAUSE);
            }
            end.link.set_time(Moment(self.now));
            // The real driver delays an ack without content until its next heartbeat; here it leaves at once.
            let frame = end.link.poll_frame().or_else(|| {
                end.link.force_ack();
                end.link.poll_frame()
            });
            let Some(frame) = frame else {
                return;
            };
            self.check_lease(n, "a frame");
            self.frame_leaves(n, stream, &frame);
        }
        self.wake_soon(n, Part::Links(of.shard));
    }

    fn receive(&mut self, n: NodeNo, of: LinkId, stream: StreamNo, bytes: &[u8]) {
        let Some(end) = self.nodes[n].links.get_mut(&of) else {
            return;
        };
        if end.stream != Some(stream) {
            return;
        }
        let frame = match LinkFrame::decode(bytes) {
            Ok(frame) => frame,
            Err(error) => return self.violate("link", &format!("a frame cannot be read: {error}")),
        };
        let received = end.link.handle_frame(frame);
        let (report, life) = (end.link.peer_report(), end.life);
        let is_news = report > end.told;
        end.told = report;
        match received {
            Ok(ReceivedFrame::New(batch, taken)) => self.hand_over(n, of, life, batch, &taken),
            Ok(ReceivedFrame::Duplicate) => self.counts.add("frame came twice"),
            Ok(ReceivedFrame::Nothing) => {}
            Err(LinkError::OtherIncarnation { .. }) => {
                self.counts.add("frame of another incarnation");
                self.reset_stream(stream);
                return;
            }
            Err(error) => return self.violate("link", &format!("n{n}: {error}")),
        }
        if is_news {
            self.tell_control(n, ControlIn::Report(of.slot, life, report));
        }
        self.wake_soon(n, Part::Links(of.shard));
    }

    fn hand_over(
        &mut self,
        n: NodeNo,
        of: LinkId,
        life: Incarnation,
        batch: Batch,
        taken: &[ConfirmationToken],
    ) {
        if !self.all_stand(n, of.slot) {
            self.counts
                .add("frame while another link of the pair is down");
        }
        let origin = Origin::Node(of.slot, life);
        let mut batch = batch;
        if self.plant == Some(Plant::TakenOnReceipt) {
            batch = self.answer_on_receipt(n, of, life, &batch);
        }
        if !batch.is_empty() {
            self.give(n, of.shard, Item::Batch(origin, batch));
        }
        for shard in 0..SHARDS {
            let own: Vec<ConfirmationToken> = taken
                .iter()
                .copied()
                .filter(|token| token.shard() == ShardId(shard))
                .collect();
            if !own.is_empty() {
                self.give(n, usize::from(shard), Item::Taken(origin, own));
            }
        }
    }

    /// The planted bug: the same messages without tokens, which are answered already.
    fn answer_on_receipt(
        &mut self,
        n: NodeNo,
        of: LinkId,
        life: Incarnation,
        batch: &Batch,
    ) -> Batch {
        let (mut rest, mut taken) = (Batch::default(), Vec::new());
        for message in batch.iter().flatten() {
            taken.extend(message.token);
            rest.push(&Message {
                token: None,
                ..message
            });
        }
        let outgoing = OutgoingBatch {
            batch: Batch::default(),
            taken,
        };
        self.push_to_peer(n, of, life, outgoing);
        rest
    }

    pub(crate) fn payloads(batch: &Batch) -> Vec<Arc<[u8]>> {
        batch
            .iter()
            .flatten()
            .map(|message| Arc::from(message.body.payload))
            .collect()
    }
}
