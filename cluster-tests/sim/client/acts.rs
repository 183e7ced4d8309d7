//! What clients send, and what is remembered of it.

use std::rc::Rc;

use mainstay_core::{
    access,
    ids::Actor,
    protocol::{
        codec::{self, PublishHead, QoS, SubscriptionOptions},
        topic::TopicFilter,
    },
};

use crate::{
    agenda::Ev,
    client::{ClientNo, canonical, mqtt5::publish_properties, payload},
    conn::{ConnNo, Pub, PubNo, Sub},
    params::LARGE_WINDOW,
    simulation::Simulation,
    trace::note,
};

impl Simulation {
    pub(crate) fn client_sends(&mut self, c: ClientNo, conn: ConnNo, bytes: Vec<u8>) {
        self.clients[c].last_sent = self.now;
        self.send_up(conn, bytes);
    }

    /// Makes a message. Whether it stores follows from its topic, or in a broker's space from `retain`.
    pub(crate) fn new_pub(
        &mut self,
        conn: ConnNo,
        topic: &str,
        qos: QoS,
        retain: bool,
        is_will: bool,
    ) -> PubNo {
        let principal = self.clients[self.conns[conn].client].key.principal;
        let topic = canonical(&principal, topic, &self.alias);
        let stores = match principal.actor {
            Actor::Broker | Actor::User(_) => retain,
            Actor::Registry | Actor::Device(_) => {
                topic.contains("/state") || topic.contains("/config")
            }
        };
        let sent = self.order();
        let metadata = self.draw_metadata(conn, self.pubs.len());
        self.pubs.push(Pub {
            conn,
            space: principal.space,
            topic: Rc::from(topic),
            qos,
            stores,
            is_will,
            is_republished: false,
            sent,
            version: None,
            fired: 0,
            acked_at: None,
            is_resent: false,
            resent_by: Vec::new(),
            unknown_outcomes: 0,
            metadata,
            sent_at: self.awake(),
            read_at: None,
            logged: None,
            appended_at: None,
            undated: 0,
        });
        self.pubs.len() - 1
    }

    /// QoS 0 once in so many times, else 1 or 2.
    pub(super) fn draw_qos(&mut self, zero_one_in: u64) -> QoS {
        if self.rng.chance(1, zero_one_in) {
            QoS::AtMostOnce
        } else {
            *self.rng.pick(&[QoS::AtLeastOnce, QoS::ExactlyOnce])
        }
    }

    /// Sends the last message of QoS 2 again, if it has no answer yet.
    pub(super) fn client_repeats(&mut self, c: ClientNo, conn: ConnNo) {
        if let Some((_, mut bytes)) = self.conns[conn].again.clone() {
            bytes[0] |= 0x08;
            self.counts.add("message of QoS 2 sent again");
            self.client_sends(c, conn, bytes);
        }
    }

    pub(crate) fn client_publishes(&mut self, c: ClientNo, conn: ConnNo) {
        let record = &self.conns[conn];
        if record.unacked.len() + record.unreleased.len() > 12 {
            return;
        }
        let burst = if self.rng.chance(1, 12) {
            self.rng.within(2, 8)
        } else {
            1
        };
        let topic = self.rng.pick(&self.clients[c].topics).clone();
        let mut bytes = Vec::new();
        let version = self.conns[conn].version();
        for _ in 0..burst {
            let qos = self.draw_qos(3);
            if qos != QoS::AtMostOnce && !self.has_send_quota(conn) {
                break;
            }
            let retain = self.rng.chance(1, 4);
            let no = self.new_pub(conn, &topic, qos, retain, false);
            let packet_id = (qos != QoS::AtMostOnce).then(|| self.clients[c].packet());
            if let Some(id) = packet_id {
                self.conns[conn].unacked.insert(id.value(), no);
            }
            let parts = [topic.as_str()];
            let head = PublishHead {
                dup: false,
                qos,
                retain,
                topic: &parts,
                packet_id,
                properties: publish_properties(version, &self.pubs[no].metadata.sent),
            };
            let padding = if self.p.tenants.is_some() || self.rng.chance(1, 20) {
                self.rng.place(self.p.max_padding())
            } else {
                0
            };
            let start = bytes.len();
            let done = codec::encode_publish(&mut bytes, &head, &payload(no, padding));
            if let Err(error) = done {
                self.violate("codec", &format!("a client cannot publish: {error}"));
            }
            if let (QoS::ExactlyOnce, Some(id)) = (qos, packet_id) {
                if let Some(kept) = &mut self.clients[c].kept {
                    kept.unanswered
                        .insert(id.value(), (version, bytes[start..].to_vec()));
                }
                self.conns[conn].again = Some((id.value(), bytes[start..].to_vec()));
            }
            note!(
                self,
                "client {c} publishes p{no} {topic} {qos:?} retain {retain} on conn {conn}, expiry {:?}",
                self.pubs[no].metadata.expiry
            );
            self.counts.add(match (self.pubs[no].stores, qos) {
                (true, QoS::AtMostOnce) => "published by the log, QoS 0",
                (true, QoS::AtLeastOnce) => "published by the log, QoS 1",
                (true, QoS::ExactlyOnce) => "published by the log, QoS 2",
                (false, QoS::AtMostOnce) => "published by links, QoS 0",
                (false, QoS::AtLeastOnce) => "published by links, QoS 1",
                (false, QoS::ExactlyOnce) => "published by links, QoS 2",
            });
        }
        if !bytes.is_empty() {
            self.client_sends(c, conn, bytes);
        }
    }

    pub(crate) fn client_subscribes(&mut self, c: ClientNo, conn: ConnNo) {
        let live = self.conns[conn]
            .subs
            .iter()
            .filter(|sub| !sub.has_ended)
            .count();
        let filters = self.clients[c].filters.clone();
        // One filter is churned most.
        let text = if self.rng.chance(1, 3) {
            filters[0].clone()
        } else {
            self.rng.pick(&filters).clone()
        };
        let is_new = !self.conns[conn]
            .subs
            .iter()
            .any(|sub| !sub.has_ended && sub.text == text);
        if is_new && live >= 6 {
            return;
        }
        let qos = self.draw_qos(4);
        self.subscribe_to(c, conn, &text, qos);
    }

    pub(crate) fn subscribe_to(&mut self, c: ClientNo, conn: ConnNo, text: &str, qos: QoS) {
        let principal = self.clients[c].key.principal;
        let grant = |text: &str| {
            let filter = TopicFilter::new(text).ok()?;
            access::subscribe(&principal, &filter, self.truth().catalog()).ok()
        };
        // Through the alias it matches what it would by the device's own name.
        let own = text
            .strip_prefix(&*self.alias.0)
            .map(|rest| format!("{}{rest}", self.alias.1));
        let (Some(granted), Some(matched)) = (grant(text), grant(own.as_deref().unwrap_or(text)))
        else {
            return self.violate("codec", &format!("the workload asks for {text}"));
        };
        let interest = granted.canonical.iter().chain(&granted.aliased);
        let interest = interest.cloned().collect();
        let packet = self.clients[c].packet();
        let no_local = self.conns[conn].terms.no_local;
        let mut sub = Sub {
            text: text.to_owned(),
            canonical: matched.canonical,
            interest,
            qos,
            no_local,
            packet: packet.value(),
            floor: Default::default(),
            granted: None,
            has_suback_left: false,
            has_ended: false,
            is_replaced: false,
            was_live: false,
        };
        for ((space, topic), version) in &self.acked {
            if *space == principal.space && sub.matches(topic) {
                sub.floor.insert(topic.clone(), *version);
            }
        }
        self.end_sub(conn, text, true);
        self.conns[conn].subs.push(sub);
        let mut bytes = Vec::new();
        let options = SubscriptionOptions {
            no_local,
            ..SubscriptionOptions::default()
        };
        let encoded = match self.conns[conn].is_mqtt5() {
            true => codec::encode_subscribe5(&mut bytes, packet, &[(text, qos)], options),
            false => codec::encode_subscribe(&mut bytes, packet, &[(text, qos)]),
        };
        if no_local {
            self.counts.add("subscribe with No Local");
        }
        if let Err(error) = encoded {
            self.violate("codec", &format!("a client cannot subscribe: {error}"));
        }
        note!(
            self,
            "client {c} subscribes to {text} {qos:?} on conn {conn}, packet {packet}"
        );
        self.counts.add("subscribe");
        self.client_sends(c, conn, bytes);
    }

    /// Before feature level 10, a full queue has no room for the stored values of a SUBSCRIBE: the client asks until it has.
    pub(super) fn subscribe_again(&mut self, c: ClientNo, conn: ConnNo, packet: u16) {
        self.counts.add("subscribe without room");
        let subs = self.conns[conn].subs.iter();
        let refused = subs.filter(|sub| sub.packet == packet && !sub.has_ended);
        let asked: Vec<(String, QoS)> = refused.map(|sub| (sub.text.clone(), sub.qos)).collect();
        for (text, qos) in asked {
            self.subscribe_to(c, conn, &text, qos);
        }
    }

    pub(super) fn client_unsubscribes(&mut self, c: ClientNo, conn: ConnNo) {
        let live: Vec<String> = self.conns[conn]
            .subs
            .iter()
            .filter(|sub| !sub.has_ended)
            .map(|sub| sub.text.clone())
            .collect();
        if live.is_empty() {
            return;
        }
        let text = self.rng.pick(&live).clone();
        self.end_sub(conn, &text, false);
        let packet = self.clients[c].packet();
        let mut bytes = Vec::new();
        let encode = match self.conns[conn].is_mqtt5() {
            true => codec::encode_unsubscribe5,
            false => codec::encode_unsubscribe,
        };
        if let Err(error) = encode(&mut bytes, packet, &[&text]) {
            self.violate("codec", &format!("a client cannot unsubscribe: {error}"));
        }
        note!(self, "client {c} unsubscribes from {text} on conn {conn}");
        self.counts.add("unsubscribe");
        self.client_sends(c, conn, bytes);
        if self.rng.chance(1, 2) {
            // And at once again: the end must not overtake the beginning.
            self.counts.add("subscribe right after unsubscribe");
            self.subscribe_to(c, conn, &text, QoS::AtLeastOnce);
        }
    }

    /// A subscription ends at its client: what it alone is owed for is owed no more.
    pub(crate) fn end_sub(&mut self, conn: ConnNo, text: &str, is_replaced: bool) {
        let record = &mut self.conns[conn];
        record.changed_filters.insert(text.to_owned());
        let same = record.subs.iter_mut().filter(|sub| sub.text == text);
        for sub in same.filter(|sub| !sub.has_ended) {
            (sub.has_ended, sub.is_replaced) = (true, is_replaced);
        }
        if !is_replaced {
            record.through.clear();
        }
        let owed = std::mem::take(&mut record.owed);
        let expects = std::mem::take(&mut record.expects);
        let record = &self.conns[conn];
        let (pubs, subs) = (&self.pubs, &record.subs);
        let live = || {
            subs.iter()
                .filter(|sub| !sub.has_ended && sub.has_suback_left)
        };
        let is_owed = |no: PubNo| {
            live().any(|sub| {
                sub.qos >= QoS::AtLeastOnce && sub.takes(&pubs[no].topic, self.is_own(conn, no))
            })
        };
        let owed = owed.into_iter().filter(|no| is_owed(*no)).collect();
        // The others were promised only what was acknowledged when they were asked for.
        let promised = |topic: &Rc<str>| live().filter_map(|sub| sub.floor.get(topic)).max();
        let last = |topic: &Rc<str>| record.last_version.get(topic);
        let expects = expects.into_keys().filter_map(|topic| {
            let floor = promised(&topic).filter(|floor| last(&topic) < Some(*floor))?;
            Some((topic, *floor))
        });
        let expects = expects.collect();
        let record = &mut self.conns[conn];
        record.owed = owed;
        record.expects = expects;
    }

    pub(crate) fn client_closes(&mut self, c: ClientNo, conn: ConnNo, politely: bool) {
        if politely && self.conns[conn].is_accepted {
            let bytes = self.draw_disconnect(c, conn);
            let owner = self.truth().session(&self.clients[c].key);
            let owner = owner.map(|owner| owner.epoch);
            self.conns[conn].disconnected_late = owner != self.conns[conn].epoch;
            self.conns[conn].sent_disconnect = true;
            self.send_up(conn, bytes);
            self.counts.add("client disconnects");
        } else {
            self.counts.add("client breaks off");
            if self.rng.chance(1, 2) {
                self.send_part_of_a_packet(conn);
            }
        }
        note!(self, "client {c} closes conn {conn}, politely {politely}");
        self.send_up(conn, Vec::new());
        self.conns[conn].closed_by_client = Some(self.now);
        self.conns[conn].owed.clear();
        self.clients[c].conn = None;
        // Long enough for intervals to run out, or for a queue to outgrow the default window.
        let client = &mut self.clients[c];
        let (one_in, longest) = match self.p.limits.backend_send_window {
            _ if client.is_brief => (2, 4_000),
            Some(LARGE_WINDOW) => (2, 12_000),
            _ => (6, 4_000),
        };
        if client.kept.is_some() && self.rng.chance(1, one_in) {
            client.returns_at = self.now + self.rng.within(500, longest);
        }
    }

    /// Publishes, sends DISCONNECT and closes. It connects again as soon as all that has arrived, as over loopback.
    pub(crate) fn client_reconnects(&mut self, c: ClientNo, conn: ConnNo) {
        self.client_publishes(c, conn);
        self.client_closes(c, conn, true);
        self.agenda
            .put(self.conns[conn].up_last, Ev::Reconnect(conn));
    }

    pub(crate) fn reconnect(&mut self, old: ConnNo) {
        let c = self.conns[old].client;
        if self.is_healing || self.clients[c].conn.is_some() {
            return;
        }
        self.counts.add("client reconnects at once");
        self.note_prompt_reconnect(old);
        let n = match self.rng.chance(1, 2) {
            true => self.conns[old].node,
            false => self.some_address(),
        };
        self.client_connects(c, n);
    }

    /// The connection ended at the node.
    pub(crate) fn client_lost(&mut self, c: ClientNo, conn: ConnNo) {
        self.conns[conn].closed_by_client = Some(self.now);
        if self.clients[c].conn == Some(conn) {
            self.clients[c].conn = None;
        }
    }
}
