//! Clients that are members of shared groups, beside all that other clients do.
//!
//! No topic matches two groups, or a group and an ordinary subscription of a worker. The topic of a delivery therefore
//! tells which checker follows it: [`crate::invariant::shared_groups`], or those of ordinary subscriptions.

use std::{collections::BTreeMap, sync::Arc};

use mainstay_core::{
    ids::{Actor, ClientId, Principal, SessionKey},
    protocol::codec::{self, PacketId, Publish, QoS, Suback, SubackCode, SubscriptionOptions},
    state::catalog::Credential,
};

use crate::{
    client::{Client, ClientNo},
    conn::ConnNo,
    invariant::{
        Promise,
        shared_groups::{Group, GroupNo, LASTING_GROUP},
    },
    simulation::Simulation,
    trace::note,
};

#[derive(Debug)]
pub(crate) struct Worker {
    /// It never leaves [`LASTING_GROUP`], and its session does not end.
    is_anchor: bool,
    /// The last SUBSCRIBE for each group, unless an UNSUBSCRIBE followed.
    joins: BTreeMap<GroupNo, Join>,
}

#[derive(Clone, Copy, Debug)]
struct Join {
    conn: ConnNo,
    packet: PacketId,
    /// The order of the first SUBACK of this membership.
    since: Option<u64>,
}

impl Simulation {
    /// Adds two groups, and workers with clean, persistent and expiring sessions.
    pub(crate) fn add_workers(&mut self, principal: Principal, credential: Credential) {
        let of_device = |kind: &str| format!("{}{kind}", self.alias.1);
        // A member that its own group holds is not read, and stalls like one that does not acknowledge.
        let feeds_own_group = self
            .p
            .groups
            .is_some_and(|groups| !groups.holds || groups.stalls);
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        let (shared, filters, topics): (_, Vec<String>, Vec<String>) = match principal.actor {
            Actor::Broker | Actor::User(_) => (
                ["b/+", "c/#"],
                owned(&["a", "k"]),
                owned(if feeds_own_group {
                    &["a", "b/1"]
                } else {
                    &["a"]
                }),
            ),
            Actor::Registry | Actor::Device(_) => (
                ["$devices/+/events/#", "$devices/+/state/+"],
                owned(&["$devices/+/state", &of_device("state")]),
                vec![of_device("commands")],
            ),
        };
        self.groups = shared
            .map(|filter| Group::new(principal.space, "g", filter))
            .into();
        let worker = |name: &str, is_anchor| {
            let client_id = ClientId(Arc::from(name));
            let key = SessionKey {
                principal,
                client_id,
            };
            let joins = BTreeMap::new();
            Client {
                worker: Some(Worker { is_anchor, joins }),
                ..Client::new(key, credential, topics.clone(), filters.clone())
            }
        };
        self.clients.extend([
            worker("anchor", true).persistent(),
            worker("worker-1", false),
            worker("worker-2", false),
            worker("worker-3", false).persistent().brief(),
        ]);
        self.counts.add("run with shared groups");
    }

    pub(super) fn worker_turn(&mut self, c: ClientNo, conn: ConnNo) {
        let group = self.rng.place(self.groups.len());
        let is_anchor = self.clients[c].worker.as_ref().is_some_and(|w| w.is_anchor);
        if self.join_of(c, group).is_none() {
            // The other group often has no member, and ends.
            if group == LASTING_GROUP || self.rng.chance(1, 8) {
                self.join(c, conn, group);
            }
            return;
        }
        match self.rng.below(40) {
            0 if group == LASTING_GROUP && !is_anchor => self.leave_group(c, conn, group),
            0..=5 if group != LASTING_GROUP => self.leave_group(c, conn, group),
            6 => self.join(c, conn, group),
            7 if self.may_member_stall() => {
                note!(self, "client {c} stalls on conn {conn}");
                self.counts.add("member stalls");
                self.conns[conn].shared.is_stalled = true;
            }
            _ => {}
        }
    }

    /// One at a time, so that healing does not wait for a series of timeouts.
    fn may_member_stall(&self) -> bool {
        let is_stalled = |conn: ConnNo| self.conns[conn].shared.is_stalled;
        self.p.groups.is_some_and(|groups| groups.stalls) && !self.open_conns().any(is_stalled)
    }

    pub(super) fn worker_got(&mut self, c: ClientNo, conn: ConnNo, publish: &Publish<'_>) {
        let Some(id) = publish.packet_id else { return };
        let kept = self.clients[c].kept.as_ref();
        if let Some(held) = kept.and_then(|kept| kept.held.get(&id.value())) {
            let text =
                format!("client {c} gets a message of a group as {id}, which is p{held} still");
            return self.violate(Promise::Negotiated, &text);
        }
        if !self.conns[conn].shared.is_stalled {
            self.client_owes(c, conn, codec::encode_puback, id);
        }
    }

    pub(super) fn worker_got_suback(&mut self, c: ClientNo, conn: ConnNo, suback: &Suback<'_>) {
        let (packet, order) = (suback.packet_id, self.order());
        let is_granted = |code| matches!(code, SubackCode::Granted(qos) if qos <= QoS::AtLeastOnce);
        if !suback.codes().all(is_granted) {
            return self.violate(
                Promise::SharedGroups,
                &format!("conn {conn} gets {suback:?}"),
            );
        }
        let joins = self.clients[c].worker.iter_mut();
        for join in joins.flat_map(|worker| worker.joins.values_mut()) {
            if (join.conn, join.packet) == (conn, packet) {
                join.since.get_or_insert(order);
            }
        }
    }

    /// While all heals, a worker joins the groups that it is not sure to be in.
    pub(crate) fn join_missing_groups(&mut self, c: ClientNo, conn: ConnNo) {
        for group in 0..self.groups.len() {
            if self.clients[c].worker.is_some() && self.join_of(c, group).is_none() {
                self.join(c, conn, group);
            }
        }
    }

    /// Whether it is no worker, or has a SUBACK for every group.
    pub(crate) fn has_joined_all(&self, c: ClientNo) -> bool {
        self.clients[c].worker.is_none()
            || (0..self.groups.len()).all(|group| self.member_since(c, group).is_some())
    }

    /// The order from which the client has been a member without interruption.
    pub(crate) fn member_since(&self, c: ClientNo, group: GroupNo) -> Option<u64> {
        self.join_of(c, group)?.since
    }

    /// The SUBSCRIBE that holds for the client's present session, or that awaits its SUBACK.
    fn join_of(&self, c: ClientNo, group: GroupNo) -> Option<Join> {
        let client = &self.clients[c];
        let join = *client.worker.as_ref()?.joins.get(&group)?;
        let is_resumed = client.kept.as_ref().is_some_and(|kept| {
            join.since.is_some() && self.conns[join.conn].tenure.session == kept.session
        });
        (client.conn == Some(join.conn) || is_resumed).then_some(join)
    }

    fn join(&mut self, c: ClientNo, conn: ConnNo, group: GroupNo) {
        let qos = match group != LASTING_GROUP && self.rng.chance(1, 30) {
            true => QoS::AtMostOnce,
            false => *self.rng.pick(&[QoS::AtLeastOnce, QoS::ExactlyOnce]),
        };
        self.groups[group].had_qos0_member |= qos == QoS::AtMostOnce;
        let (since, packet) = (self.member_since(c, group), self.clients[c].packet());
        if let Some(worker) = &mut self.clients[c].worker {
            worker.joins.insert(
                group,
                Join {
                    conn,
                    packet,
                    since,
                },
            );
        }
        self.conns[conn]
            .shared
            .subscribes
            .insert(packet.value(), group);
        let filters = [(self.groups[group].text.as_str(), qos)];
        let mut bytes = Vec::new();
        let options = SubscriptionOptions::default();
        match self.conns[conn].is_mqtt5() {
            true => codec::encode_subscribe5(&mut bytes, packet, &filters, options),
            false => codec::encode_subscribe(&mut bytes, packet, &filters),
        }
        .expect("it is short");
        note!(
            self,
            "client {c} joins group {group} at {qos:?} on conn {conn}, packet {packet}"
        );
        self.counts.add("member subscribes");
        self.client_sends(c, conn, bytes);
    }

    fn leave_group(&mut self, c: ClientNo, conn: ConnNo, group: GroupNo) {
        if let Some(worker) = &mut self.clients[c].worker {
            worker.joins.remove(&group);
        }
        let packet = self.clients[c].packet();
        let encode = match self.conns[conn].is_mqtt5() {
            true => codec::encode_unsubscribe5,
            false => codec::encode_unsubscribe,
        };
        let mut bytes = Vec::new();
        encode(&mut bytes, packet, &[&self.groups[group].text]).expect("it is short");
        note!(self, "client {c} leaves group {group} on conn {conn}");
        self.counts.add("member unsubscribes");
        self.client_sends(c, conn, bytes);
    }
}
