//! What becomes agreed, and what leaves: where the promises' questions are asked from.

use mainstay_core::{
    ids::{Incarnation, Index},
    protocol::codec::QoS,
    state::replica::Effect,
};

use crate::{
    conn::{ConnNo, PubNo, pub_of},
    invariant::Promise,
    invariant::revocation_complete::Revocation,
    simulation::Simulation,
    trace::note,
};

impl Simulation {
    /// An entry was committed and has these effects.
    pub(crate) fn on_commit(&mut self, index: Index, effects: &[Effect]) {
        for effect in effects {
            note!(self, "index {}: effect {effect:?}", index.0);
        }
        self.follow_groups(effects);
        self.follow_ledgers(effects);
        self.follow_integrations(index);
        let mut just_ended: Vec<Incarnation> = Vec::new();
        for (ordinal, effect) in effects.iter().enumerate() {
            self.follow_reconnects(effect);
            match effect {
                Effect::NodeUp {
                    node,
                    slot,
                    incarnation,
                    ..
                } => {
                    self.running.insert(*incarnation);
                    self.check_node_up(index, *node, *slot);
                }
                Effect::NodeDown { incarnation, .. } => {
                    self.counts.add("incarnation ended in the log");
                    self.running.remove(incarnation);
                    just_ended.push(*incarnation);
                }
                Effect::Answer { incarnation, .. } => {
                    let runs =
                        self.running.contains(incarnation) || just_ended.contains(incarnation);
                    self.check_acts(*incarnation, runs);
                }
                Effect::Gap { .. } => self.counts.add("gap in a lane"),
                Effect::Deliver(delivery) => {
                    if let Some(message) = pub_of(&delivery.body.payload) {
                        self.note_logged(message);
                        self.delivered_by_log(message, (index.0 << 16) | ordinal as u64);
                    }
                }
                Effect::MessageQueued(message) => {
                    if let Some(message) = message
                        .content()
                        .and_then(|content| pub_of(&content.body.payload))
                    {
                        self.note_logged(message);
                    }
                }
                Effect::SessionLost { .. } => self.counts.add("takeover"),
                Effect::MessagesDropped { copies, .. } => {
                    self.counts.add_many("copies dropped by the log", *copies);
                }
                Effect::MessagesDiscarded { copies, .. } => {
                    self.counts
                        .add_many("discards reported by the log", *copies);
                }
                Effect::Catalog {
                    revoked: Some(what),
                } => {
                    self.counts.add("revocation in the log");
                    self.revocations.push(Revocation {
                        what: *what,
                        index,
                        answered: None,
                    });
                }
                Effect::Interest { .. }
                | Effect::Catalog { revoked: None }
                | Effect::QueuedFilter(_)
                | Effect::DeadlineStored
                | Effect::GroupLeft { .. }
                | Effect::RetainedScanPaused { .. }
                | Effect::DeviceOffline { .. }
                | Effect::SlowSubscriber { .. }
                | Effect::PathChanged { .. }
                | Effect::GroupChanged(_)
                | Effect::IntegrationChanged(_)
                | Effect::SpoolChanged(_)
                | Effect::HeldSpoolsChanged
                | Effect::DataGroupChanged
                | Effect::ChunkSealed(_)
                | Effect::Claimed { .. }
                | Effect::QueueChanged { .. } => {}
            }
        }
    }

    pub(super) fn delivered_by_log(&mut self, message: PubNo, version: u64) {
        self.pubs[message].version.get_or_insert(version);
        self.pubs[message].fired += 1;
        self.check_once(message);
        self.check_stored_by(message, Index(version >> 16));
        if self.pubs[message].qos == QoS::AtMostOnce {
            return;
        }
        let order = self.order();
        for conn in self.entitled(message, order) {
            if !self.conns[conn].left_pubs.contains(&message) {
                self.conns[conn].owed.insert(message);
            }
        }
    }

    /// The open connections that a message of this order must reach.
    pub(crate) fn entitled(&self, no: PubNo, order: u64) -> Vec<ConnNo> {
        let message = &self.pubs[no];
        self.open_conns()
            .filter(|conn| {
                let record = &self.conns[*conn];
                let space = self.clients[record.client].key.principal.space;
                record.is_accepted
                    && self.clients[record.client].kept.is_none()
                    && record.is_entitled(
                        message.space,
                        space,
                        (&message.topic, self.is_own(*conn, no)),
                        order,
                    )
            })
            .collect()
    }

    /// A message leaves a node for a subscriber.
    pub(crate) fn publish_left(
        &mut self,
        conn: ConnNo,
        message: PubNo,
        name: &str,
        is_retained: bool,
    ) {
        let topic = self.pubs[message].topic.clone();
        let is_same = match name.strip_prefix("$me/device/") {
            Some(rest) => topic
                .split_once('/')
                .and_then(|(_, t)| t.split_once('/'))
                .is_some_and(|(_, t)| t == rest),
            None => match name.strip_prefix(&*self.alias.0) {
                Some(rest) => topic.strip_prefix(&*self.alias.1) == Some(rest),
                None => *topic == *name,
            },
        };
        if !is_same {
            self.violate(
                Promise::PubackMeansTaken,
                &format!("conn {conn}: p{message} of {topic} came as {name}"),
            );
        }
        self.check_subscribed(conn, message);
        self.check_publisher(message);
        if self.clients[self.conns[conn].client].kept.is_some() {
            self.check_queued_value(conn, message, is_retained);
            if !is_retained {
                self.check_flow(conn, message, name);
            }
            return;
        }
        self.check_value(conn, message, is_retained);
        if !is_retained {
            self.check_order(conn, message);
        }
        let record = &mut self.conns[conn];
        record.left_pubs.insert(message);
        record.owed.remove(&message);
    }

    /// A PUBACK leaves a node for a publisher.
    pub(crate) fn puback_left(&mut self, conn: ConnNo, message: PubNo) {
        let is_kept = self.clients[self.conns[conn].client].kept.is_some();
        let is_twice_safe = is_kept && self.pubs[message].qos == QoS::ExactlyOnce;
        if self.pubs[message].stores || is_twice_safe {
            self.check_stored(message);
        } else {
            self.check_taken(conn, message);
        }
        // One that an earlier connection of the session sent was applied before.
        if self.pubs[message].stores && !is_kept {
            self.check_ack_of_owner(conn, message);
        }
        self.owe_kept(message);
        self.owe_flow(message);
    }
}
