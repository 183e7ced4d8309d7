//! Once a revocation is answered, no connection of what it covers is served on a node that is up, and nothing
//! that such a connection sends is accepted.

use mainstay_core::{
    ids::Index,
    protocol::{
        codec::{ConnackCode, Packet, QoS, ReasonCode},
        reason::CloseReason,
    },
    state::{catalog::RevokedAccess, replica::Replica},
};

use crate::{
    conn::{ConnNo, PubNo},
    invariant::Promise,
    simulation::Simulation,
};

/// A revocation that the log agreed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Revocation {
    pub(crate) what: RevokedAccess,
    pub(crate) index: Index,
    /// The order of its answer, if it has come.
    pub(crate) answered: Option<u64>,
}

impl Simulation {
    /// Its answer leaves: everything of it is closed.
    pub(crate) fn revocation_in_force(&mut self, index: Index) {
        let order = self.order();
        for revocation in &mut self.revocations {
            if revocation.index == index {
                revocation.answered = Some(order);
            }
        }
        for conn in 0..self.conns.len() {
            let record = &self.conns[conn];
            let node = &self.nodes[record.node];
            let is_up = node.me.is_some_and(|me| self.running.contains(&me));
            // One that is fenced is not served, whatever its socket does.
            let is_held = record.closed_by_node.is_none()
                && record.id.is_some_and(|id| {
                    let core = &node.shards[record.shard].core;
                    core.closing(id.slot) != Some(CloseReason::Fence)
                });
            if is_held && is_up && self.is_open(record.node) && self.is_revoked(conn, |_| true) {
                let text = format!(
                    "conn {conn} is open on n{} when its revocation at {} is answered",
                    record.node, index.0
                );
                return self.violate(Promise::RevocationComplete, &text);
            }
        }
    }

    /// Whether an answered revocation covers a connection that had its session before.
    fn is_revoked(&self, conn: ConnNo, also: impl Fn(u64) -> bool) -> bool {
        self.revocations
            .iter()
            .any(|r| r.answered.is_some_and(&also) && self.is_covered(conn, r))
    }

    /// Whether any revocation covers a connection that had its session before.
    pub(crate) fn was_revoked(&self, conn: ConnNo) -> bool {
        self.revocations.iter().any(|r| self.is_covered(conn, r))
    }

    fn is_covered(&self, conn: ConnNo, revocation: &Revocation) -> bool {
        let record = &self.conns[conn];
        let client = &self.clients[record.client];
        // In one entry with it: before it, or it would have been refused.
        let is_older = record
            .epoch
            .is_some_and(|epoch| epoch.0.index() <= revocation.index);
        is_older
            && revocation
                .what
                .covers(&client.key.principal, client.credential)
    }

    /// Something leaves a node for a client.
    pub(crate) fn check_served(&mut self, conn: ConnNo, packet: &Packet<'_>) {
        let is_refusal = match packet {
            Packet::Connack(connack) => connack.code != ConnackCode::Accepted,
            Packet::Connack5(connack) => connack.reason.code != ReasonCode::SUCCESS,
            _ => false,
        };
        if !is_refusal && self.is_revoked(conn, |_| true) {
            let text = format!("conn {conn} gets {packet:?} after its revocation was answered");
            self.violate(Promise::RevocationComplete, &text);
        }
    }

    /// A message leaves for a subscriber: its publisher was entitled when it sent it.
    pub(crate) fn check_publisher(&mut self, message: PubNo) {
        let record = &self.pubs[message];
        // What a persistent session sent at QoS 2 it sends again when it is admitted again.
        let is_repeated = record.qos == QoS::ExactlyOnce
            && self.clients[self.conns[record.conn].client].kept.is_some();
        let is_late = |answered| record.sent > answered;
        if !record.is_will && !is_repeated && self.is_revoked(record.conn, is_late) {
            let text = format!("p{message} was sent after its publisher's revocation was answered");
            self.violate(Promise::RevocationComplete, &text);
        }
    }

    /// The log agreed a message: not of a connection whose credential went before it.
    pub(crate) fn check_stored_by(&mut self, message: PubNo, index: Index) {
        let record = &self.pubs[message];
        let conn = record.conn;
        let is_kept = self.clients[self.conns[conn].client].kept.is_some();
        if is_kept && record.qos == QoS::ExactlyOnce {
            // A later connection of the session may have sent it again.
            return;
        }
        let late = |r: &Revocation| r.index < index && self.is_covered(conn, r);
        // One that came back meanwhile counts again, until the connection is closed or on a node that died.
        let client = &self.clients[self.conns[conn].client];
        let admits = |state: &Replica| {
            let catalog = state.catalog();
            catalog.is_login_allowed(&client.key.principal, client.credential)
        };
        // If the entry takes the credential away only after the message, the state after the entry does not tell.
        let is_earlier = |r: &Revocation| r.index == index && self.is_covered(conn, r);
        let before = &self.raft.states[index.0 as usize - 1];
        let was_admitted = admits(before) && !self.revocations.iter().any(is_earlier);
        let is_admitted = was_admitted || admits(self.truth());
        if !is_admitted && self.revocations.iter().any(late) {
            let text = format!("p{message} was agreed after its publisher's credential was gone");
            self.violate(Promise::RevocationComplete, &text);
        }
    }
}
