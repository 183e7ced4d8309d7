//! What was acknowledged at QoS 1 or 2 reaches each persistent session that subscribed, whatever dies; at QoS 2
//! once; and in order.

use mainstay_core::protocol::codec::{Publish, QoS};

use crate::{
    client::ClientNo,
    conn::{ConnNo, PubNo},
    invariant::Promise,
    simulation::Simulation,
};

impl Simulation {
    /// A message is acknowledged to its publisher: who subscribed before it was sent must get it, now or later.
    pub(crate) fn owe_kept(&mut self, message: PubNo) {
        let sent = self.pubs[message].sent;
        for c in 0..self.clients.len() {
            let client = &self.clients[c];
            let Some(kept) = &client.kept else { continue };
            let Some(last) = kept.last_conn() else {
                continue;
            };
            let (of, topic) = (self.pubs[message].space, &self.pubs[message].topic);
            let space = client.key.principal.space;
            let is_entitled =
                self.conns[last].is_entitled(of, space, (topic, self.is_own(last, message)), sent);
            if is_entitled && !kept.got.contains(&message) && !kept.held_or_got(message) {
                self.counts.add("acknowledged for a persistent session");
                if let Some(kept) = &mut self.clients[c].kept {
                    kept.owed.insert(message);
                }
            }
        }
    }

    /// A copy above QoS 0 came, no stored value.
    pub(crate) fn check_kept(&mut self, c: ClientNo, no: PubNo, publish: &Publish<'_>) {
        self.excuse_expired_of_session(c, &[]);
        self.check_not_skipped(c, no);
        let record = &self.pubs[no];
        let (of, is_will) = (record.conn, record.is_will);
        let key = (of, is_will, record.topic.clone(), record.qos.bits());
        let is_revived = publish.dup && self.may_be_skipped(no);
        let Some(kept) = &mut self.clients[c].kept else {
            return;
        };
        let is_first = kept.got.insert(no);
        if publish.qos == QoS::ExactlyOnce && !kept.once.insert(no) {
            return self.violate(
                Promise::AcknowledgedSurvives,
                &format!("client {c} gets p{no} of QoS 2 twice"),
            );
        }
        if !is_first {
            if !publish.dup {
                let text = format!("client {c} gets p{no} again without DUP");
                self.violate(Promise::AcknowledgedSurvives, &text);
            }
            self.counts.add("message repeated to a persistent session");
            return;
        }
        self.counts.add("message for a persistent session");
        if is_revived {
            // The last connection may have skipped it, which this one cannot know.
            return self.counts.add("expired message sent as a possible repeat");
        }
        let last = kept.order.insert(key.clone(), no);
        let skipped = kept.owed.iter().copied().find(|owed| *owed < no);
        if let Some(last) = last.filter(|last| *last >= no) {
            return self.violate(
                Promise::Order,
                &format!("client {c}: p{no} comes after p{last}"),
            );
        }
        let Some(skipped) = skipped else { return };
        let other = &self.pubs[skipped];
        if (
            other.conn,
            other.is_will,
            other.topic.clone(),
            other.qos.bits(),
        ) == key
        {
            let text = format!("client {c}: p{no} comes, and p{skipped} before it did not");
            self.violate(Promise::Order, &text);
        }
    }

    /// A message is acknowledged to its publisher: an open connection of a persistent session that has subscribed since
    /// before it was sent gets it, also while the QoS of that changes [MQTT-3.8.4-3].
    pub(crate) fn owe_flow(&mut self, message: PubNo) {
        let record = &self.pubs[message];
        let (of, topic, sent) = (record.space, record.topic.clone(), record.sent);
        let conns: Vec<ConnNo> = self.open_conns().collect();
        for conn in conns {
            let record = &self.conns[conn];
            let client = &self.clients[record.client];
            let has_left = record.left_names.iter().any(|(left, _)| *left == message);
            if client.kept.is_some()
                && client.key.principal.space == of
                && record.is_accepted
                && record.began < sent
                && !has_left
                && record.is_subscribed_since((&topic, self.is_own(conn, message)), sent)
            {
                self.conns[conn].through.insert(message);
                self.counts
                    .add("acknowledged for an open persistent session");
            }
        }
    }

    /// A live message leaves for a persistent session: by its queue or by the links, not by both.
    pub(crate) fn check_flow(&mut self, conn: ConnNo, message: PubNo, name: &str) {
        let record = &mut self.conns[conn];
        record.through.remove(&message);
        if !record.left_names.insert((message, name.to_owned())) {
            self.violate(
                Promise::AcknowledgedSurvives,
                &format!("conn {conn}: p{message} comes twice"),
            );
        }
    }
}
