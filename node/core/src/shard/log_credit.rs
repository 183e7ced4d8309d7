//! Stops reading publishers before their messages would overflow the proposer, which would cost them their connections.
//!
//! A shard spends credit on each message for the log, and asks for more when half is gone. Control grants it once the proposer
//! is short enough; see `cluster/control/credit_requests.rs`. Publishers that find no credit wait in order, and share the next
//! grant equally.

use std::collections::VecDeque;

use crate::{
    cluster::shard_messages::ControlRequest,
    limits::{CREDIT_BYTES, MAX_CREDIT},
    shard::{Shard, connection::ReadPause, input::PacketOutcome},
    state::replica::LoggedPublish,
    time::Moment,
};

#[derive(Debug)]
pub(super) struct LogCredit {
    shards: u8,
    granted: Amount,
    spent: Amount,
    /// How many publishes have spent it. Those for spools share commands.
    publishes: usize,
    is_requested: bool,
    /// What one connection may spend in a row.
    turn: Amount,
    /// The slot that has published last, and what had been spent when it began.
    publisher: Option<(u32, Amount)>,
    /// The slot whose client has closed, and that may spend a second grant in advance.
    overdrawing: Option<u32>,
    /// Slots, which may have ended since.
    waiting: VecDeque<u32>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Amount {
    messages: usize,
    bytes: usize,
}

impl Amount {
    /// One shard's part of a node's grant.
    fn of_shard(size: usize, shards: u8) -> Self {
        let node = Self {
            messages: size,
            bytes: size * CREDIT_BYTES,
        };
        node.divided(shards.max(1).into())
    }

    fn divided(self, parts: usize) -> Self {
        Self {
            messages: (self.messages / parts).max(1),
            bytes: (self.bytes / parts).max(1),
        }
    }

    fn minus(self, other: Self) -> Self {
        Self {
            messages: self.messages - other.messages,
            bytes: self.bytes - other.bytes,
        }
    }

    fn reaches(self, limit: Self) -> bool {
        self.messages >= limit.messages || self.bytes >= limit.bytes
    }
}

impl LogCredit {
    pub(super) fn new(shards: u8) -> Self {
        let granted = Amount::of_shard(MAX_CREDIT, shards);
        Self {
            shards,
            granted,
            spent: Amount::default(),
            publishes: 0,
            is_requested: false,
            turn: granted,
            publisher: None,
            overdrawing: None,
            waiting: VecDeque::new(),
        }
    }

    /// The incarnation has ended, and its proposer with it.
    pub(super) fn clear(&mut self) {
        self.waiting.clear();
        self.refill(MAX_CREDIT);
    }

    /// Returns how many connections get a turn: no more than can send a message of the recent size.
    fn refill(&mut self, grant: usize) -> usize {
        self.granted = Amount::of_shard(grant, self.shards);
        let size = self.spent.bytes / std::mem::take(&mut self.publishes).max(1);
        let fitting = (self.granted.bytes / size.max(1)).clamp(1, self.granted.messages);
        let turns = fitting.min(self.waiting.len());
        self.turn = self.granted.divided(turns.max(1));
        (self.spent, self.is_requested) = (Amount::default(), false);
        (self.publisher, self.overdrawing) = (None, None);
        turns
    }

    fn may_overdraw(&self) -> bool {
        let largest = Amount::of_shard(MAX_CREDIT, self.shards);
        !self.spent.divided(2).reaches(largest)
    }

    fn allows(&mut self, slot: u32) -> bool {
        if self.overdrawing == Some(slot) {
            return self.may_overdraw();
        }
        self.publisher.take_if(|(last, _)| *last != slot);
        let (_, before) = *self.publisher.get_or_insert((slot, self.spent));
        !self.spent.reaches(self.granted) && !self.spent.minus(before).reaches(self.turn)
    }
}

impl Shard {
    /// # Errors
    /// The message has to wait.
    #[inline]
    pub(super) fn await_credit(&mut self, now: Moment, slot: u32) -> Result<(), PacketOutcome> {
        if self.log_credit.allows(slot) {
            return Ok(());
        }
        self.log_credit.waiting.push_back(slot);
        self.request_credit();
        self.pause(now, slot, ReadPause::Credit);
        Err(PacketOutcome::Stop)
    }

    #[inline]
    pub(super) fn spend_credit(&mut self, message: &LoggedPublish) {
        self.spend_credit_on(1, message.topic.as_str().len() + message.body.bytes());
    }

    #[inline]
    pub(super) fn spend_credit_on(&mut self, commands: usize, bytes: usize) {
        let credit = &mut self.log_credit;
        credit.publishes += 1;
        credit.spent.messages += commands;
        credit.spent.bytes += bytes;
        if credit.spent.reaches(credit.granted.divided(2)) {
            self.request_credit();
        }
    }

    pub(super) fn allow_overdraft(&mut self, now: Moment, slot: u32) {
        let pause = self
            .connections
            .get(slot)
            .map(|connection| connection.pause);
        if pause == Some(ReadPause::Credit) && self.log_credit.may_overdraw() {
            self.log_credit.overdrawing = Some(slot);
            self.resume(now, slot, ReadPause::Credit);
        }
    }

    pub(super) fn handle_credit(&mut self, now: Moment, grant: usize) {
        for _ in 0..self.log_credit.refill(grant) {
            if let Some(slot) = self.log_credit.waiting.pop_front() {
                self.resume(now, slot, ReadPause::Credit);
            }
        }
        // Those that were resumed may have ended, and then spend nothing.
        if !self.log_credit.waiting.is_empty() {
            self.request_credit();
        }
    }

    fn request_credit(&mut self) {
        if !std::mem::replace(&mut self.log_credit.is_requested, true) {
            self.request(ControlRequest::Credit);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::{routing_table::Routes, shard_messages::ShardEvent},
        ids::ConnId,
        limits::Limits,
        shard::test_rig::*,
    };

    const SHARDS: u8 = 64;
    const CREDIT: usize = MAX_CREDIT / SHARDS as usize;

    fn publishers(count: usize) -> (Rig, Vec<ConnId>) {
        let table = table(1, Vec::new(), Routes::default());
        let mut rig = Rig::new(SHARDS, Limits::default(), table);
        let clients = (0..count).map(|number| rig.client(broker(), &number.to_string()));
        let clients = clients.collect();
        (rig, clients)
    }

    /// How many of two retained messages the shard reads. Above QoS 0, equal ones would be resends.
    fn offer(rig: &mut Rig, client: ConnId, bytes: usize) -> usize {
        let packet = publish("t", &vec![0; bytes], 0, true);
        rig.feed(client, &packet.repeat(2)) / packet.len()
    }

    fn slots(clients: &[ConnId]) -> Vec<u32> {
        clients.iter().map(|client| client.slot).collect()
    }

    fn credit_requests(rig: &mut Rig) -> usize {
        let is_request = |request: &ControlRequest| matches!(request, ControlRequest::Credit);
        rig.requests().into_iter().filter(is_request).count()
    }

    #[test]
    fn publishers_without_credit_wait_and_then_take_turns() {
        let (mut rig, clients) = publishers(2 * CREDIT);
        let read = clients.iter().map(|client| offer(&mut rig, *client, 1));
        assert_eq!(read.sum::<usize>(), CREDIT);
        assert_eq!(credit_requests(&mut rig), 1);

        rig.resumed();
        rig.event(ShardEvent::Credit(MAX_CREDIT));
        let next = &clients[CREDIT / 2..][..CREDIT];
        assert_eq!(rig.resumed(), slots(next));
        assert!(next.iter().all(|one| offer(&mut rig, *one, 1) == 1));
        assert_eq!(credit_requests(&mut rig), 1);

        rig.event(ShardEvent::Credit(MAX_CREDIT));
        let after = [&clients[CREDIT * 3 / 2..], &next[..CREDIT / 2]].concat();
        assert_eq!(rig.resumed(), slots(&after));
        assert!(clients.iter().all(|one| rig.is_closed(*one).is_none()));
    }

    #[test]
    fn a_publisher_that_never_stops_leaves_the_other_half_of_a_grant() {
        let (mut rig, clients) = publishers(2);
        let stream = |rig: &mut Rig, client| {
            let reads = (0..CREDIT).map(|_| offer(rig, client, 1));
            reads.take_while(|read| *read > 0).sum::<usize>()
        };
        for expected in [[CREDIT, 0], [CREDIT / 2; 2]] {
            assert_eq!([0, 1].map(|one| stream(&mut rig, clients[one])), expected);
            rig.event(ShardEvent::Credit(MAX_CREDIT));
        }
    }

    #[test]
    fn a_smaller_grant_resumes_fewer_publishers() {
        let (mut rig, clients) = publishers(CREDIT);
        let read = clients.iter().map(|client| offer(&mut rig, *client, 1));
        assert_eq!(read.sum::<usize>(), CREDIT);
        rig.resumed();
        rig.event(ShardEvent::Credit(MAX_CREDIT / 8));
        assert_eq!(rig.resumed(), slots(&clients[CREDIT / 2..][..CREDIT / 8]));
    }

    #[test]
    fn a_grant_resumes_no_more_publishers_than_its_bytes_cover() {
        let (mut rig, clients) = publishers(4);
        let bytes = CREDIT * CREDIT_BYTES * 2 / 3;
        let read = clients.iter().map(|client| offer(&mut rig, *client, bytes));
        assert_eq!(Vec::from_iter(read), [2, 0, 0, 0]);
        rig.event(ShardEvent::Credit(MAX_CREDIT));
        assert_eq!(rig.resumed(), slots(&clients[1..2]));
    }

    #[test]
    fn a_client_that_has_closed_is_read_without_credit_up_to_a_bound() {
        let (mut rig, clients) = publishers(CREDIT + 1);
        let (first, closed) = clients.split_at(CREDIT / 2);
        assert!(first.iter().all(|one| offer(&mut rig, *one, 1) == 2));
        let read = closed.iter().map(|client| {
            assert_eq!(offer(&mut rig, *client, 1), 0);
            rig.shard.handle_peer_closed(rig.now, client.slot);
            offer(&mut rig, *client, 1)
        });
        assert_eq!(read.sum::<usize>(), CREDIT);
    }

    #[test]
    fn a_drain_reads_on_a_waiting_client_only_if_it_has_closed() {
        let (mut rig, clients) = publishers(CREDIT + 2);
        for client in &clients {
            offer(&mut rig, *client, 1);
            rig.shard.handle_peer_closed(rig.now, client.slot);
            offer(&mut rig, *client, 0);
        }
        let (closed, open) = (clients[CREDIT + 1], rig.client(broker(), "open"));
        assert_eq!([closed, open].map(|one| offer(&mut rig, one, 1)), [0, 0]);
        rig.shard.drain(rig.now);
        assert_eq!(
            [closed, open].map(|one| rig.is_closed(one).is_some()),
            [false, true]
        );
        rig.event(ShardEvent::Credit(MAX_CREDIT));
        rig.event(ShardEvent::Credit(MAX_CREDIT));
        assert!(offer(&mut rig, closed, 1) > 0);
    }

    #[test]
    fn large_messages_spend_credit_by_their_size_and_others_spend_none() {
        let (mut rig, clients) = publishers(3);
        let bytes = CREDIT * CREDIT_BYTES / 2;
        assert_eq!(offer(&mut rig, clients[0], bytes), 2);
        assert_eq!(offer(&mut rig, clients[1], 1), 0);
        rig.send(clients[2], &publish("live", b"x", 1, false));
        assert_eq!(rig.read(clients[2]), [ReceivedPacket::Puback(1)]);
    }
}
