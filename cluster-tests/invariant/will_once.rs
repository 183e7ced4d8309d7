//! A will fires once: never twice, and not at all only if its client said goodbye or its credential is gone.
//! A delayed one is also cancelled by a resume.

use crate::{
    conn::{ConnNo, PubNo},
    invariant::Promise,
    simulation::Simulation,
};

impl Simulation {
    /// The log delivered a message.
    pub(crate) fn check_once(&mut self, message: PubNo) {
        let record = &self.pubs[message];
        if record.is_will {
            self.counts.add("will fired");
        }
        let record = &self.pubs[message];
        if record.fired > 1 + record.unknown_outcomes {
            let promise = if record.is_will {
                Promise::WillOnce
            } else {
                Promise::Order
            };
            self.violate(
                promise,
                &format!("p{message} was agreed {} times", record.fired),
            );
        }
    }

    /// Whether the will of a connection must be published once it has lost its session.
    pub(super) fn is_will_owed(&self, conn: ConnNo) -> bool {
        let record = &self.conns[conn];
        record.connack_left.is_some()
            && (!record.sent_disconnect || record.keeps_will)
            && !record.is_will_cancelled()
            && !self.was_revoked(conn)
            && !self.was_restricted(record.client, record.created)
    }

    /// At the end: every ownership that a client held and lost without a DISCONNECT has fired its will.
    pub(crate) fn check_wills(&mut self) {
        for conn in 0..self.conns.len() {
            let record = &self.conns[conn];
            let (Some(will), Some(epoch), Some(_)) =
                (record.will, record.epoch, record.connack_left)
            else {
                continue;
            };
            let owner = self.truth().session(&self.clients[record.client].key);
            let owns = owner.is_some_and(|session| session.epoch == epoch);
            let fired = self.pubs[will].fired;
            if owns && fired > 0 {
                self.violate(
                    Promise::WillOnce,
                    &format!("the will p{will} of the live conn {conn} fired"),
                );
            } else if !owns && fired == 0 && self.is_will_owed(conn) {
                self.violate(
                    Promise::WillOnce,
                    &format!("the will p{will} of conn {conn} never fired"),
                );
            } else if fired == 0 && record.is_will_cancelled() {
                self.counts.add("delayed will cancelled by a resume");
            } else if fired == 0 {
                self.counts
                    .add("will not fired after a DISCONNECT or revocation");
            }
        }
    }
}
