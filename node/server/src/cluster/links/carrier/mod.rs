//! The links of one shard to the other nodes.
//!
//! A pair of nodes has a link for each shard, so that messages go from the publisher's shard to the socket without
//! another thread, and on the other side from the socket to a shard that has subscribers: the shard of the same number,
//! where a space is at home on all nodes. The shard sends over the link of its own number. If nodes have different
//! numbers of shards, some shards of the node with fewer have several links, and answer over the one of their own number.
//!
//! `cluster::links` opens the streams and hands them over; what messages mean is core's.

mod link_socket;
mod shard_interface;
#[cfg(test)]
pub(crate) mod testing;

use std::time::Duration;

use mainstay_core::{
    cluster::{
        link::{Batch, ConfirmationToken, Link, LinkFrame, ReceivedFrame},
        routing_table::Peer,
    },
    ids::{Incarnation, Index, NodeSet, NodeSlot, ShardId},
    shard::{Origin, OutgoingBatch},
    time::Moment,
};
use mio::{Registry, event::Event};
use tokio::sync::mpsc;

use crate::runtime::tasks::clock;
use link_socket::LinkSocket;

pub use shard_interface::{
    Carriers, EndedStream, LinkedPeers, OpenStream, PeerEvent, ShardSender, StreamEnd,
};

/// The first token of links; those of connections are their slots, below it.
pub(crate) const FIRST_TOKEN: usize = 1 << 32;
/// A sign of life goes out so often, and the peer's is looked for.
const SIGN_PAUSE: Duration = Duration::from_millis(500);
/// Between looks at what wakes nobody when it changes: the lease, and a full channel to control.
const RETRY: Duration = Duration::from_millis(2);
/// Reads of one link in a round, each as long as the buffer; what is left comes in the next round.
const READS: usize = 4;
/// This many socket calls take under 1 ms of CPU time. Under a tight CPU limit, a shard gets only a few ms per second.
const STEPS_PER_CLOCK_READ: usize = 32;

/// The links. A round is: [`Links::read`], the shard's work, [`Links::push`], [`Links::send`].
#[derive(Debug)]
pub(crate) struct Links {
    shard: ShardId,
    linked: LinkedPeers,
    /// There are few, so each lookup goes through all.
    links: Vec<CarriedLink>,
    events: mpsc::Sender<PeerEvent>,
    report: Index,
    next_token: usize,
    next_heartbeat: Moment,
    /// The last look for signs of life had read what there was.
    was_read: bool,
    /// See [`Links::show_life`].
    steps: usize,
    /// The earliest time for another sign of life within a round.
    next_sign: Moment,
}

#[derive(Debug)]
struct CarriedLink {
    peer: Peer,
    number: ShardId,
    link: Link,
    wire: Option<LinkSocket>,
    /// The peer's report, as far as control knows it.
    reported: Index,
    /// Bytes have arrived since the last [`Self::repeat_report`].
    has_input: bool,
    next_repeat: Moment,
}

/// What came over a link.
#[derive(Debug)]
pub(crate) struct Arrival {
    pub(crate) from: Origin,
    pub(crate) batch: Batch,
    pub(crate) taken: Vec<ConfirmationToken>,
}

impl Links {
    pub(crate) fn new(shard: ShardId, events: mpsc::Sender<PeerEvent>) -> Self {
        Self {
            shard,
            linked: None,
            links: Vec::new(),
            events,
            report: Index(0),
            next_token: FIRST_TOKEN,
            next_heartbeat: Moment(0),
            was_read: true,
            steps: 0,
            next_sign: Moment(0),
        }
    }

    /// The links that exist from now on; all others are dropped, with their messages.
    pub(crate) fn set_links(&mut self, linked: LinkedPeers) {
        let same = |me| self.linked.as_ref().is_some_and(|(now, _)| *now == me);
        match &linked {
            Some((me, peers)) if same(*me) => {
                self.links.retain(|link| peers.contains(&link.peer));
            }
            _ => self.links.clear(),
        }
        self.linked = linked;
        for peer in self.peers() {
            self.find(peer, self.shard);
        }
    }

    fn peers(&self) -> Vec<Peer> {
        let peers = self.linked.iter().flat_map(|(_, peers)| peers.iter());
        peers.copied().collect()
    }

    /// The link of this number, made if there may be one.
    fn find(&mut self, peer: Peer, number: ShardId) -> Option<&mut CarriedLink> {
        let is_it = |link: &CarriedLink| link.peer == peer && link.number == number;
        let place = match self.links.iter().position(is_it) {
            Some(place) => place,
            None => {
                let (me, peers) = self.linked.as_ref()?;
                if !peers.contains(&peer) {
                    return None;
                }
                let mut link = Link::new(*me, peer.incarnation);
                if number == self.shard {
                    link.set_report(self.report);
                }
                self.links.push(CarriedLink {
                    peer,
                    number,
                    link,
                    wire: None,
                    reported: Index(0),
                    has_input: false,
                    next_repeat: Moment(0),
                });
                self.links.len() - 1
            }
        };
        self.links.get_mut(place)
    }

    /// Takes a stream over from `cluster::links`. One of a link that is no more is dropped.
    pub(crate) fn plug(&mut self, now: Moment, registry: &Registry, plug: OpenStream) {
        if self.linked.as_ref().is_none_or(|(me, _)| *me != plug.from) {
            return;
        }
        let token = mio::Token(self.next_token);
        self.next_token += 1;
        let Some(carried) = self.find(plug.to, plug.number) else {
            return;
        };
        let resumed = carried.link.handle_connected(plug.peer_expects);
        let wire = LinkSocket::new(registry, token, plug.socket, plug.frames, plug.ended);
        match (wire, resumed) {
            (Ok(wire), Ok(())) => {
                carried.wire = Some(wire);
                // Who opened the stream may be gone.
                let _ = plug.carried.send(());
            }
            // One side forgot what it must not; control ends one of the two linked.
            (Ok(wire), Err(error)) => wire.end(&carried.link, StreamEnd::Broken(error.to_string())),
            // Whoever opened the stream hears that nobody has it.
            (Err(_), _) => {}
        }
        self.next_heartbeat = self.next_heartbeat.max(now);
    }

    /// What this node has applied and adopted; goes out at once.
    pub(crate) fn set_report(&mut self, index: Index) {
        self.report = self.report.max(index);
        for carried in &mut self.links {
            if carried.number == self.shard {
                carried.link.set_report(self.report);
            }
        }
    }

    /// Messages and answers for a peer, from one incarnation to another; what has no link is dropped.
    pub(crate) fn push(
        &mut self,
        from: Incarnation,
        to: (NodeSlot, Incarnation),
        batch: OutgoingBatch,
    ) {
        if self.linked.as_ref().is_none_or(|(me, _)| *me != from) {
            return;
        }
        let is_it = |carried: &&mut CarriedLink| {
            (carried.peer.slot, carried.peer.incarnation) == to && carried.number == self.shard
        };
        if let Some(carried) = self.links.iter_mut().find(is_it) {
            carried.link.set_time(clock::now());
            carried.link.push(batch.batch, &batch.taken);
        }
    }

    /// The peers for whom more waits than should.
    pub(crate) fn congested(&self) -> NodeSet {
        let full = self.links.iter().filter(|carried| carried.link.is_full());
        full.fold(NodeSet::default(), |set, carried| {
            set.with(carried.peer.slot)
        })
    }

    /// Takes an event of epoll with a token of links.
    pub(crate) fn handle_event(&mut self, event: &Event) {
        let mut wires = self.links.iter_mut().flat_map(|carried| &mut carried.wire);
        if let Some(wire) = wires.find(|wire| wire.token == event.token()) {
            wire.handle_event(event);
        }
    }

    /// Reads what has come, through a buffer that is lent.
    pub(crate) fn read(&mut self, buffer: &mut [u8], mut take: impl FnMut(Arrival)) {
        for carried in &mut self.links {
            for _ in 0..READS {
                if carried.wire.as_ref().is_none_or(|wire| !wire.readable) {
                    break;
                }
                if let Err(why) = carried.read(buffer, &mut take) {
                    carried.end(why);
                }
            }
            carried.tell(&self.events);
        }
        self.was_read = true;
    }

    /// Nothing is read in this round, since what came could not be handed on.
    pub(crate) fn skip_reading(&mut self) {
        self.was_read = false;
    }

    /// Sends what waits, and signs of life. `may_send` is the lease.
    pub(crate) fn send(&mut self, now: Moment, may_send: impl Fn() -> bool) {
        let signs = self.next_heartbeat <= now;
        if signs {
            // From now: a process that was stopped must not count what it did not wait for.
            self.next_heartbeat = now + SIGN_PAUSE;
            self.next_sign = self.next_heartbeat;
        }
        for carried in &mut self.links {
            // A link that is not read cannot show that its peer is silent.
            carried.has_input |= !self.was_read && carried.wire.is_some();
            carried.repeat_report(now, &self.events);
            let Some(wire) = &mut carried.wire else {
                continue;
            };
            let signed = if signs {
                // A timer of its own would wake both nodes once more after each burst.
                carried.link.force_ack();
                wire.exchange_signs(self.was_read)
            } else {
                Ok(())
            };
            let sent = signed.and_then(|()| Ok(wire.send(&mut carried.link, &may_send)?));
            if let Err(why) = sent {
                carried.end(why);
            }
        }
    }

    /// For each step of a loop over many sockets: peers must not take a long round for a broken link.
    #[inline]
    pub(crate) fn show_life(&mut self) {
        self.steps += 1;
        if self.steps == STEPS_PER_CLOCK_READ {
            self.steps = 0;
            self.send_due_signs(clock::now());
        }
    }

    #[cold]
    fn send_due_signs(&mut self, now: Moment) {
        if now < self.next_sign {
            return;
        }
        self.next_sign = now + SIGN_PAUSE;
        for carried in &mut self.links {
            let wire = carried.wire.as_mut();
            if let Some(Err(error)) = wire.map(|wire| wire.send_sign(&mut carried.link)) {
                carried.end(error.into());
            }
        }
    }

    /// When the next round is due, unless an event comes before.
    pub(crate) fn next_deadline(&self, now: Moment) -> Option<Moment> {
        let retry = now + RETRY;
        let next = |carried: &CarriedLink| {
            let reported = (carried.reported < carried.link.peer_report()).then_some(retry);
            let standing = carried.wire.as_ref().map(|wire| {
                let again = if self.was_read { now } else { retry };
                let read = wire.readable.then_some(again);
                let send = wire.next_deadline(&carried.link, retry);
                let deadlines = read.into_iter().chain(send);
                deadlines.fold(self.next_heartbeat, Moment::min)
            });
            reported.into_iter().chain(standing).min()
        };
        self.links.iter().filter_map(next).min()
    }
}

impl CarriedLink {
    fn read(&mut self, buffer: &mut [u8], take: &mut impl FnMut(Arrival)) -> Result<(), StreamEnd> {
        let Some(wire) = &mut self.wire else {
            return Ok(());
        };
        self.has_input |= wire.read(buffer)? > 0;
        let broken = |why: &dyn std::fmt::Display| StreamEnd::Broken(why.to_string());
        while let Some(frame) = wire.frames.next_frame()? {
            let frame = LinkFrame::decode(frame).map_err(|error| broken(&error))?;
            // Nothing of a frame may be handled, or acknowledged, if a part of it cannot be read.
            frame.batch.check().map_err(|error| broken(&error))?;
            let received = self.link.handle_frame(frame);
            if let ReceivedFrame::New(batch, taken) = received.map_err(|error| broken(&error))? {
                let from = Origin::Node(self.peer.slot, self.peer.incarnation);
                take(Arrival { from, batch, taken });
            }
        }
        Ok(())
    }

    /// Shows control that the peer is alive while the log stands still. Only one link of a peer has a report.
    fn repeat_report(&mut self, now: Moment, events: &mpsc::Sender<PeerEvent>) {
        if now >= self.next_repeat && std::mem::take(&mut self.has_input) {
            self.next_repeat = now + SIGN_PAUSE / 2;
            self.reported = Index(0);
            self.tell(events);
        }
    }

    /// Tells control what the peer has applied, if that is new.
    fn tell(&mut self, events: &mpsc::Sender<PeerEvent>) {
        let index = self.link.peer_report();
        let report = PeerEvent::Report {
            slot: self.peer.slot,
            incarnation: self.peer.incarnation,
            index,
        };
        // A full channel is tried again soon.
        if index > self.reported && events.try_send(report).is_ok() {
            self.reported = index;
        }
    }

    fn end(&mut self, why: StreamEnd) {
        if let Some(wire) = self.wire.take() {
            wire.end(&self.link, why);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Read, net::TcpStream, sync::Arc};

    use mainstay_core::ids::{LogPosition, NodeId};
    use tokio::sync::oneshot;

    use super::*;
    use crate::cluster::transport::{Frames, testing::linked};

    const ME: Incarnation = Incarnation(LogPosition(1));
    const YOU: Incarnation = Incarnation(LogPosition(2));

    /// Links with one peer, and that peer's end of the stream.
    async fn plugged(poll: &mio::Poll) -> (Links, TcpStream, Frames) {
        let (ours, theirs) = linked().await;
        let (socket, frames) = ours.into_parts().unwrap();
        let (remote, received) = theirs.into_parts().unwrap();
        let peer = Peer {
            node: NodeId(2),
            slot: NodeSlot(1),
            incarnation: YOU,
        };
        let mut links = Links::new(ShardId(0), mpsc::channel(1).0);
        links.set_links(Some((ME, Arc::new([peer]))));
        let stream = OpenStream {
            from: ME,
            to: peer,
            number: ShardId(0),
            socket,
            frames,
            peer_expects: 1,
            carried: oneshot::channel().0,
            ended: oneshot::channel().0,
        };
        links.plug(Moment(0), poll.registry(), stream);
        (links, remote, received)
    }

    fn bytes_sent(links: Links, mut remote: TcpStream) -> Vec<u8> {
        // Closes the socket, which ends the read.
        drop(links);
        let mut bytes = Vec::new();
        remote.set_nonblocking(false).unwrap();
        remote.read_to_end(&mut bytes).unwrap();
        bytes
    }

    #[tokio::test]
    async fn a_long_round_sends_signs_of_life_at_the_usual_interval() {
        let poll = mio::Poll::new().unwrap();
        let mut lengths = Vec::new();
        for checks in [&[0][..], &[0, 499], &[0, 499, 500, 999]] {
            let (mut links, remote, _) = plugged(&poll).await;
            for &millis in checks {
                links.send_due_signs(Moment(millis));
            }
            lengths.push(bytes_sent(links, remote).len());
        }
        assert_eq!(lengths, [1, 1, 2].map(|signs| signs * lengths[0]));

        let (mut links, remote, _) = plugged(&poll).await;
        for _ in 0..2 {
            links.next_sign = Moment(0);
            (0..STEPS_PER_CLOCK_READ).for_each(|_| links.show_life());
        }
        assert_eq!(bytes_sent(links, remote).len(), 2 * lengths[0]);
        assert_ne!(lengths[0], 0);
    }

    #[tokio::test]
    async fn the_heartbeat_sends_a_pending_acknowledgement() {
        let poll = mio::Poll::new().unwrap();
        let (mut links, remote, mut received) = plugged(&poll).await;
        links.send(Moment(0), || true);

        let mut sender = Link::new(YOU, ME);
        sender.push(Batch::default(), &[ConfirmationToken(7)]);
        let frame = sender.poll_frame().unwrap();
        links.links[0].link.handle_frame(frame).unwrap();
        links.send(Moment(0) + SIGN_PAUSE / 2, || true);
        assert!(links.links[0].link.needs_ack(), "it did not wait");
        links.send(Moment(0) + SIGN_PAUSE, || true);

        received.receive(&bytes_sent(links, remote)).unwrap();
        let mut acks = Vec::new();
        while let Some(frame) = received.next_frame().unwrap() {
            acks.push(LinkFrame::decode(frame).unwrap().ack);
        }
        assert_eq!(acks, [0, 1]);
    }
}
