//! Closes some clients of this node so that they connect again, to another one as a rule: those first that wait for no
//! answer. `drain` says how many, and when.

use mainstay_core::{protocol::reason::CloseReason, time::Moment};
use tokio::sync::oneshot;

use super::{
    driver::Driver,
    handle::Shards,
    mailbox::{ClientsToClose, Item},
};
use crate::runtime::tcp_info;

impl Shards {
    /// Begins to close up to `count` clients that came before a moment; how many. Only where none is idle, others are
    /// closed: these get the answers that they wait for first.
    pub(crate) async fn close_clients(
        &self,
        count: usize,
        came_before: Moment,
        why: CloseReason,
    ) -> usize {
        for only_idle in [true, false] {
            let closed = self
                .close_on_all(count, |count, reply| ClientsToClose {
                    count,
                    came_before,
                    only_idle,
                    why,
                    reply,
                })
                .await;
            if closed > 0 {
                return closed;
            }
        }
        0
    }

    /// Each shard closes its part; then those that have more close what the others did not have.
    async fn close_on_all(
        &self,
        count: usize,
        ask: impl Fn(usize, oneshot::Sender<usize>) -> ClientsToClose,
    ) -> usize {
        let mailboxes = self.mailboxes();
        let mut left = count;
        for nth in 0..2 * mailboxes.len() {
            let shards = mailboxes.len().saturating_sub(nth).max(1);
            let (reply, closed) = oneshot::channel();
            if left > 0 {
                let asked = ask(left.div_ceil(shards), reply);
                mailboxes[nth % mailboxes.len()].push(Item::Close(Box::new(asked)));
                // A shard that has ended has no clients.
                left -= closed.await.unwrap_or(0);
            }
        }
        count - left
    }
}

impl Driver {
    /// Goes on behind the client that was looked at last, so that a call need not look at all of them.
    pub(super) fn close_clients(&mut self, asked: ClientsToClose) {
        let mut closed = 0;
        for _ in 0..self.conns.len() {
            if closed >= asked.count {
                break;
            }
            self.next_to_close = (self.next_to_close + 1) % self.conns.len();
            let Some(Some(conn)) = self.conns.get(self.next_to_close) else {
                continue;
            };
            // A part of a packet is the beginning of a question.
            let is_idle = |slot| conn.rest.is_none() && self.core.is_idle(slot);
            let slot = u32::try_from(self.next_to_close).expect("core counts slots by a u32");
            if conn.info.accepted < asked.came_before && (!asked.only_idle || is_idle(slot)) {
                // A busy shard may not have seen the close yet, nor the messages and the DISCONNECT before it.
                if tcp_info::has_peer_closed(&conn.stream) {
                    self.core.handle_publisher_closed(self.now, slot);
                }
                closed += usize::from(self.core.close_in_order(self.now, slot, asked.why));
            }
        }
        // Whoever asked may be gone, as when the drain was taken back.
        let _gone = asked.reply.send(closed);
    }
}
