//! What a connection negotiated holds: properties arrive unaltered, Receive Maximum and the send window are never
//! exceeded, no packet identifier is in use twice, and No Local keeps a client's own messages from it.

use mainstay_core::{
    ids::Actor,
    protocol::codec::{self, PropertyId, Publish, QoS},
    state::persistent_sessions::WINDOW,
};

use crate::{
    conn::{ConnNo, PubNo},
    invariant::Promise,
    simulation::Simulation,
};

impl Simulation {
    /// The topic of a PUBLISH that leaves, by its alias if it has none.
    pub(crate) fn resolve_topic(&mut self, conn: ConnNo, publish: &Publish<'_>) -> String {
        let Some(alias) = publish.properties.number(PropertyId::TopicAlias) else {
            return publish.topic.to_owned();
        };
        let record = &mut self.conns[conn];
        if !publish.topic.is_empty() {
            record.aliases.insert(alias, publish.topic.to_owned());
        }
        let is_allowed = (1..=record.terms.options.topic_alias_maximum.into()).contains(&alias);
        let topic = record.aliases.get(&alias).filter(|_| is_allowed).cloned();
        self.counts.add("message with a topic alias");
        topic.unwrap_or_else(|| {
            self.violate(
                Promise::Negotiated,
                &format!("conn {conn} gets the topic alias {alias}"),
            );
            String::new()
        })
    }

    /// A PUBLISH leaves a node.
    pub(crate) fn check_negotiated(&mut self, conn: ConnNo, message: PubNo, publish: &Publish<'_>) {
        self.check_properties(conn, message, publish);
        self.check_window(conn, publish);
        self.check_no_local(conn, message, publish);
    }

    pub(super) fn check_properties(&mut self, conn: ConnNo, message: PubNo, publish: &Publish<'_>) {
        if !self.conns[conn].is_mqtt5() {
            return;
        }
        let forwarded = || {
            publish
                .properties
                .iter()
                .filter(|(id, _)| !matches!(id, PropertyId::MessageExpiry | PropertyId::TopicAlias))
        };
        let sent = &self.pubs[message].metadata.forwarded;
        if codec::encode_properties(forwarded()).as_ref() != Ok(sent) {
            let text = format!(
                "conn {conn}: p{message} had {sent:x?}, and comes with {:?}",
                forwarded().collect::<Vec<_>>()
            );
            self.violate(Promise::Negotiated, &text);
        } else if !sent.is_empty() {
            self.counts.add("message with its properties");
        }
    }

    pub(super) fn check_window(&mut self, conn: ConnNo, publish: &Publish<'_>) {
        let Some(id) = publish.packet_id else { return };
        let record = &mut self.conns[conn];
        if !record.in_flight.insert(id.value()) {
            let text = format!("conn {conn} gets the packet identifier {id}, which is in use");
            return self.violate(Promise::Negotiated, &text);
        }
        let (client, limits) = (&self.clients[record.client], &self.p.limits);
        let is_device = matches!(client.key.principal.actor, Actor::Device(_));
        let shared = record.shared.unacked_count() as u64;
        let default = if client.kept.is_some() {
            // By default the queue has a window of its own, beside that of the groups.
            WINDOW + shared.min(limits.send_window.into())
        } else {
            limits.send_window.into()
        };
        let window = limits
            .backend_send_window
            .filter(|_| !is_device)
            .map_or(default, u64::from);
        let (open, maximum) = (
            record.in_flight.len() as u64,
            record.terms.options.receive_maximum.into(),
        );
        let shared_window = limits.backend_send_window.unwrap_or(limits.send_window);
        if open > window.min(maximum) || shared > shared_window.into() {
            let text = format!(
                "conn {conn} has {open} unacknowledged messages, {shared} of groups: window {window}, Receive Maximum {maximum}"
            );
            self.violate(Promise::Negotiated, &text);
        } else if open == maximum {
            self.counts.add("Receive Maximum reached");
        } else if open > WINDOW {
            self.counts.add("message beyond the default window");
        }
    }

    fn check_no_local(&mut self, conn: ConnNo, message: PubNo, publish: &Publish<'_>) {
        let (record, receiver) = (&self.pubs[message], &self.conns[conn]);
        // A queue knows the session that published; links know only the connection.
        let is_queued =
            self.clients[receiver.client].kept.is_some() && publish.qos != QoS::AtMostOnce;
        let is_own =
            record.conn == conn || (is_queued && self.conns[record.conn].client == receiver.client);
        if !is_own || record.is_will || publish.retain {
            return;
        }
        if !receiver
            .subs
            .iter()
            .any(|sub| sub.takes(&record.topic, true))
        {
            self.violate(
                Promise::Negotiated,
                &format!("conn {conn} gets its own p{message} despite No Local"),
            );
        }
    }

    /// Whether a message is of a client with the same name.
    pub(crate) fn is_own(&self, conn: ConnNo, message: PubNo) -> bool {
        let key = |conn: ConnNo| &self.clients[self.conns[conn].client].key;
        key(conn) == key(self.pubs[message].conn)
    }
}
