//! What one connection publishes on one topic at one QoS comes in order, and no message twice. Unless a node hangs, a client's
//! messages also come before its will, and that before the messages of its next connection.

use crate::{
    conn::{ConnNo, PubNo},
    invariant::Promise,
    simulation::Simulation,
};

impl Simulation {
    pub(crate) fn check_order(&mut self, conn: ConnNo, message: PubNo) {
        self.check_connection_order(conn, message);
        self.excuse_expired(conn);
        let key = |no: PubNo| {
            let record = &self.pubs[no];
            (
                record.conn,
                record.is_will,
                record.topic.clone(),
                record.qos.bits(),
            )
        };
        let own = key(message);
        let skipped = self.conns[conn]
            .owed
            .iter()
            .find(|owed| **owed < message && key(**owed) == own);
        if let Some(skipped) = skipped {
            let text = format!("conn {conn}: p{message} comes, and p{skipped} before it did not");
            return self.violate(Promise::Order, &text);
        }
        let last = self.conns[conn].last_live.insert(own, message);
        self.counts.add("message left in order");
        if let Some(last) = last.filter(|last| *last >= message) {
            let promise = if self.pubs[message].is_will {
                Promise::WillOnce
            } else {
                Promise::Order
            };
            self.violate(
                promise,
                &format!("conn {conn}: p{message} comes after p{last}"),
            );
        }
    }

    fn check_connection_order(&mut self, conn: ConnNo, message: PubNo) {
        let record = &self.pubs[message];
        let publisher = &self.conns[record.conn];
        // A resent message belongs to two connections. In a persistent session, QoS 0 may overtake the queue.
        let is_promised = self.p.is_finalized
            && !self.has_faults()
            && !self.has_closed_in_starvation(publisher)
            && !record.is_resent
            && self.clients[self.conns[conn].client].kept.is_none();
        let Some(epoch) = publisher.epoch.filter(|_| is_promised) else {
            return;
        };
        let (key, place) = (
            self.clients[publisher.client].key.clone(),
            (epoch, record.is_will),
        );
        let last = self.conns[conn].last_from.insert(key, place);
        if let Some(last) = last.filter(|last| *last > place) {
            let text = format!("conn {conn}: p{message} of {place:?} comes after one of {last:?}");
            self.violate(Promise::Order, &text);
        } else if last.is_some_and(|last| last < place) {
            self.counts.add("will or next connection in order");
        }
    }
}
