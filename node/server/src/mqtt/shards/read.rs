//! The round's reading: sockets into core, until a short read, the work limit or backpressure.

use mainstay_core::{
    cluster::link::ConfirmationToken,
    protocol::reason::CloseReason,
    shard::{Origin, Shard},
    time::Moment,
};

use super::{
    conn::{Conn, SocketResult},
    driver::{Driver, EVENTS, ROUND_BYTES},
    mailbox::Item,
    pipelined::PipelinedPublishes,
};
use crate::{
    cluster::links::carrier::Arrival,
    mqtt::{shards::scratch::Scratch, websocket::End},
};

/// Requests held back above which no socket is read: they are made by what is read.
pub(super) const HELD_REQUESTS: usize = 1024;

/// What one read of a socket came to.
enum ReadOutcome {
    /// Nothing more now; an event will say when.
    Drained,
    /// There may be more: again in the next round.
    More,
    /// Core does not want more; it will say when.
    Paused,
    /// The connection is over.
    Lost(CloseReason),
}

impl Driver {
    /// Reads the ready sockets, each once, up to the round's work limit.
    pub(super) fn read_ready(&mut self) {
        let mut budget = ROUND_BYTES;
        for _ in 0..self.ready.len().min(EVENTS) {
            if budget == 0 || !self.may_read() {
                return;
            }
            let Some(slot) = self.ready.pop_front() else {
                return;
            };
            self.links.show_life();
            let Some(Some(conn)) = self.conns.get_mut(slot as usize) else {
                continue;
            };
            conn.state.listed = false;
            if conn.state.lost.is_some() || self.core.closing(slot).is_some() {
                continue;
            }
            let messages = self.core.received_messages();
            let counts = self.latency.before(&mut self.core);
            let (outcome, bytes) =
                read_socket(&mut self.core, conn, &mut self.scratch, self.now, slot);
            let messages = self.core.received_messages() - messages;
            if let Some(counts) = counts.filter(|_| messages > 0) {
                self.latency.after_publish(&mut self.core, slot, counts);
            }
            self.meter.received(conn.info.listener, bytes);
            conn.info.traffic.add_received(messages, bytes);
            conn.info.rates.add_received(self.now, messages, bytes);
            budget = budget.saturating_sub(bytes);
            if conn.has_pending() && !conn.state.blocked && !conn.state.dirty {
                conn.state.dirty = true;
                self.dirty.push(slot);
            }
            match outcome {
                ReadOutcome::More => self.relist(slot),
                ReadOutcome::Drained if conn.state.read_closed => self.relist(slot),
                // Reading opens the receive window, so only an empty read shows that the old client has sent no more.
                ReadOutcome::Drained if bytes == 0 => {
                    self.core.handle_input_drained(self.now, slot)
                }
                ReadOutcome::Drained if self.core.is_taken_over(slot) => self.relist(slot),
                ReadOutcome::Drained => {}
                ReadOutcome::Paused => {}
                // Core has not handled all packets before the end yet.
                ReadOutcome::Lost(CloseReason::IoError) if self.core.is_reading_ahead(slot) => {
                    (conn.state.peer_ended, conn.state.read_closed) = (true, true);
                    self.core.handle_peer_closed(self.now, slot);
                }
                ReadOutcome::Lost(why) => {
                    conn.state.lost = Some(why);
                    self.lost.push(slot);
                    self.note_violation(slot);
                }
            }
        }
    }

    /// Reads the links: before the mail of the round is taken, and core gets it after the mail. A message may have been
    /// held back by its publisher until this node reported one that went by the log, and that lies in the mail by then.
    ///
    /// Nothing is read while core has no table, without which it would answer nobody, or a sibling has no room for what it
    /// would get.
    pub(super) fn read_links(&mut self) -> Vec<Arrival> {
        let mut arrivals = Vec::new();
        if self.core.incarnation().is_none() || self.is_sibling_full() {
            self.links.skip_reading();
        } else {
            let take = |arrival| arrivals.push(arrival);
            self.links.read(&mut self.scratch.read, take);
        }
        arrivals
    }

    /// Gives core what links have brought.
    pub(super) fn handle_arrivals(&mut self, arrivals: Vec<Arrival>) {
        for Arrival { from, batch, taken } in arrivals {
            let counts = self.latency.before(&mut self.core);
            self.core.handle_batch(self.now, from, &batch);
            if let Some(counts) = counts {
                let arrival = self.latency.round_start();
                self.latency.after_arrival(&mut self.core, arrival, counts);
            }
            self.give_answers(from, taken);
        }
    }

    /// Gives each answer of another node to the shard that waits for it: mostly this one, which has the link.
    fn give_answers(&mut self, from: Origin, mut taken: Vec<ConfirmationToken>) {
        while let Some(shard) = taken.first().map(|token| token.shard()) {
            let of_others = taken.extract_if(.., |token| token.shard() != shard);
            let of_others: Vec<_> = of_others.collect();
            if shard == self.id {
                self.core.handle_taken(self.now, from, &taken);
            } else if let Some(mailbox) = self.mailboxes.get(usize::from(shard.0)) {
                mailbox.push(Item::Taken(from, taken));
            }
            // A token of a shard that this node does not have was made by nobody here.
            taken = of_others;
        }
    }

    /// Puts a connection at the back of the ready list, unless it has sent nothing since its CONNECT.
    pub(super) fn relist(&mut self, slot: u32) {
        let Some(Some(conn)) = self.conns.get_mut(slot as usize) else {
            return;
        };
        // Epoll may not have reported the last bytes of a connection that was taken over.
        if !conn.state.listed && (conn.state.has_had_input || self.core.is_taken_over(slot)) {
            conn.state.listed = true;
            self.ready.push_back(slot);
        }
    }

    /// Whether what reading makes has somewhere to go.
    pub(super) fn may_read(&self) -> bool {
        self.held.len() < HELD_REQUESTS && !self.is_sibling_full() && !self.core.is_paused(self.now)
    }

    fn is_sibling_full(&self) -> bool {
        let own = usize::from(self.id.0);
        let mut siblings = self.mailboxes.iter().enumerate();
        siblings.any(|(id, mailbox)| id != own && mailbox.is_full())
    }

    /// Connections that core wants to hear of again.
    pub(super) fn collect_resumed(&mut self) {
        let mut resume = std::mem::take(&mut self.core.outbox().resume);
        for slot in resume.drain(..) {
            self.relist(slot);
        }
        if self.core.outbox().resume.is_empty() {
            self.core.outbox().resume = resume;
        }
    }
}

/// Handles what waits, then reads once; the bytes that were read.
fn read_socket(
    core: &mut Shard,
    conn: &mut Conn,
    scratch: &mut Scratch,
    now: Moment,
    slot: u32,
) -> (ReadOutcome, usize) {
    feed_rest(core, conn, now, slot);
    if conn.state.read_closed && !core.wants_input(slot) {
        match core.is_claiming(slot) && has_publish(conn, scratch) {
            true => core.handle_publisher_closed(now, slot),
            false => core.handle_peer_closed(now, slot),
        }
        // It may be read again, and the next read would find only its end.
        feed_rest(core, conn, now, slot);
    }
    if !core.wants_input(slot) {
        // A registry or broker that holds its publishers may not read this client for days.
        if conn.state.is_broken && core.holds_publishers(slot) {
            core.hurry_closed_client(now, slot);
        }
        return (ReadOutcome::Paused, 0);
    }
    if conn.state.peer_ended {
        return (ReadOutcome::Lost(reason(conn)), 0);
    }
    let held = restore_cipher(conn, scratch);
    let bytes = match conn.read(&mut scratch.read[held..]) {
        SocketResult::Bytes(bytes) => bytes,
        SocketResult::WouldBlock => {
            conn.state.read_closed = false;
            return (ReadOutcome::Drained, 0);
        }
        SocketResult::End | SocketResult::Failed => {
            return (ReadOutcome::Lost(CloseReason::IoError), 0);
        }
    };
    let filled = held + bytes;
    let ended = if conn.layers.is_some() {
        match unwrap_layers(conn, scratch, filled) {
            Ok(ended) => {
                feed_plain(core, conn, now, slot, &scratch.plain);
                ended
            }
            Err(why) => return (ReadOutcome::Lost(why), bytes),
        }
    } else {
        feed_plain(core, conn, now, slot, &scratch.read[..filled]);
        false
    };
    if conn.rest.is_some() {
        core.handle_partial_input(now, slot);
    }
    let outcome = if ended && !core.wants_input(slot) && core.closing(slot).is_none() {
        // It is held back: what it sent before its end, a DISCONNECT perhaps, is handled first.
        conn.state.peer_ended = true;
        ReadOutcome::Paused
    } else if ended {
        ReadOutcome::Lost(reason(conn))
    } else if filled == scratch.read.len() {
        ReadOutcome::More
    } else {
        ReadOutcome::Drained
    };
    (outcome, bytes)
}

/// Whether a PUBLISH follows the CONNECT of a client that has closed before its CONNACK.
#[cold]
fn has_publish(conn: &mut Conn, scratch: &mut Scratch) -> bool {
    if !PipelinedPublishes::may_be_in(conn.unhandled()) {
        read_ahead(conn, scratch);
    }
    PipelinedPublishes::may_be_in(conn.unhandled())
}

/// Reads once from a connection that core does not read, and keeps the MQTT for later.
#[cold]
pub(super) fn read_ahead(conn: &mut Conn, scratch: &mut Scratch) {
    let held = restore_cipher(conn, scratch);
    let SocketResult::Bytes(bytes) = conn.read(&mut scratch.read[held..]) else {
        return;
    };
    let plain = if conn.layers.is_some() {
        conn.state.peer_ended |= unwrap_layers(conn, scratch, held + bytes).unwrap_or(true);
        &scratch.plain[..]
    } else {
        &scratch.read[..bytes]
    };
    conn.rest().plain.extend_from_slice(plain);
    conn.tidy_rest();
}

/// Copies the beginning of a record to the read buffer, and returns its length.
#[inline]
fn restore_cipher(conn: &Conn, scratch: &mut Scratch) -> usize {
    match (&conn.layers, &conn.rest) {
        (Some(_), Some(rest)) => {
            scratch.read[..rest.cipher.len()].copy_from_slice(&rest.cipher);
            rest.cipher.len()
        }
        _ => 0,
    }
}

/// Why a connection closes whose client has ended it.
fn reason(conn: &Conn) -> CloseReason {
    match conn.end() {
        Some(End::Violation(_)) => CloseReason::ProtocolError,
        Some(End::Closed) | None => CloseReason::IoError,
    }
}

/// Takes MQTT out of the first `filled` bytes of the read buffer into `scratch.plain`; whether the peer has ended.
fn unwrap_layers(
    conn: &mut Conn,
    scratch: &mut Scratch,
    filled: usize,
) -> Result<bool, CloseReason> {
    scratch.plain.clear();
    let Some(layers) = &mut conn.layers else {
        return Ok(false);
    };
    let result = layers.receive(&mut scratch.read[..filled], &mut scratch.plain);
    let progress = result.map_err(|_| CloseReason::ProtocolError)?;
    let left = &scratch.read[progress.consumed..filled];
    if !left.is_empty() || conn.rest.is_some() {
        let rest = conn.rest();
        rest.cipher.clear();
        rest.cipher.extend_from_slice(left);
        if left.is_empty() {
            rest.cipher = Vec::new();
        }
        conn.tidy_rest();
    }
    Ok(progress.closed)
}

/// Gives core what was just read, behind what waits, and keeps what it does not take.
fn feed_plain(core: &mut Shard, conn: &mut Conn, now: Moment, slot: u32, bytes: &[u8]) {
    if conn
        .rest
        .as_ref()
        .is_some_and(|rest| !rest.plain.is_empty())
    {
        conn.rest().plain.extend_from_slice(bytes);
        feed_rest(core, conn, now, slot);
        return;
    }
    if bytes.is_empty() {
        return;
    }
    let consumed = core.handle_input(now, slot, bytes);
    if consumed < bytes.len() && core.closing(slot).is_none() {
        conn.rest().plain.extend_from_slice(&bytes[consumed..]);
    }
}

/// Gives core what waits.
fn feed_rest(core: &mut Shard, conn: &mut Conn, now: Moment, slot: u32) {
    let Some(rest) = conn.rest.as_mut().filter(|rest| !rest.plain.is_empty()) else {
        if core.has_read_ahead(slot) {
            core.handle_input(now, slot, &[]);
        }
        return;
    };
    rest.at += core.handle_input(now, slot, &rest.plain[rest.at..]);
    // Moving is worth it only when much is handled; or a held-back client would move its bytes for each packet.
    if rest.at >= rest.plain.len() / 2 {
        rest.plain.drain(..rest.at);
        rest.at = 0;
    }
    conn.tidy_rest();
}
