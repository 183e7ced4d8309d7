//! What a client sent before it closed counts, even if it connects again at once: its messages are published, and its
//! DISCONNECT discards its will.
//!
//! A takeover does not wait for a node that hangs or ends, so only runs with faults have a time after which nothing is promised.

use mainstay_core::{
    ids::Epoch,
    protocol::{codec::QoS, reason::CloseReason},
    state::replica::{Effect, FeatureLevel, Replica},
};

use crate::{
    conn::{Conn, ConnNo, Pub},
    invariant::Promise,
    simulation::Simulation,
};

/// For which a takeover waits for a node that hangs.
const PATIENCE: u64 = 1_000;
/// After this time a takeover skips the publishes that wait in a space under `hold`. A shard cannot tell whether they wait
/// for room or for a slow log.
const HELD_PATIENCE: u64 = 500;

/// A connection whose client has connected again as soon as its DISCONNECT was at the node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PromptReconnect {
    conn: ConnNo,
    at: u64,
    /// The log has the end of the connection from its own node.
    is_released: bool,
}

impl Simulation {
    pub(crate) fn note_prompt_reconnect(&mut self, conn: ConnNo) {
        let record = &self.conns[conn];
        let runs = record
            .incarnation
            .is_some_and(|one| self.running.contains(&one));
        let key = &self.clients[record.client].key;
        let owner = self.truth().session(key).map(|owner| owner.epoch);
        if runs && owner == record.epoch && self.truth().level() >= FeatureLevel::RELEASE_0_4 {
            self.reconnects.push(PromptReconnect {
                conn,
                at: self.now,
                is_released: false,
            });
        }
    }

    pub(super) fn note_released(&mut self, epoch: Epoch) {
        for one in &mut self.reconnects {
            one.is_released |= self.conns[one.conn].epoch == Some(epoch);
        }
    }

    /// Forgets the connections for which the promise ends with this effect.
    pub(super) fn follow_reconnects(&mut self, effect: &Effect) {
        match effect {
            Effect::SessionLost { epoch, .. } if self.has_faults() => {
                self.reconnects.retain(|one| {
                    self.conns[one.conn].epoch != Some(*epoch) || self.now < one.at + PATIENCE
                })
            }
            Effect::NodeDown { incarnation, .. } => self.reconnects.retain(|one| {
                one.is_released || self.conns[one.conn].incarnation != Some(*incarnation)
            }),
            _ => {}
        }
    }

    /// Whether a node or the metadata log may hang.
    pub(super) fn has_faults(&self) -> bool {
        self.p.fault_every != 0 || self.p.members_every != 0
    }

    /// Whether the nodes were starved between the client's close and that of its node. A handover does not outlast such a hang.
    pub(super) fn has_closed_in_starvation(&self, record: &Conn) -> bool {
        let (first, last) = (record.closed_by_client, record.closed_by_node);
        self.starvations.iter().any(|span| {
            first.is_some_and(|at| at <= *span.end()) && last.is_none_or(|at| at >= *span.start())
        })
    }

    /// While the metadata log has no fault, no will follows a DISCONNECT, whatever the data groups do.
    fn check_wills_after_disconnect(&mut self) {
        let has_fired = |record: &Conn| {
            record.close_reason == Some(CloseReason::ClientDisconnect)
                && !record.keeps_will
                && !record.disconnected_late
                && !self.has_closed_in_starvation(record)
                && record.will.is_some_and(|will| self.pubs[will].fired > 0)
        };
        if let Some(conn) = self
            .conns
            .iter()
            .position(has_fired)
            .filter(|_| self.p.is_finalized && !self.has_faults())
        {
            self.violate(
                Promise::LastPackets,
                &format!("conn {conn} has sent DISCONNECT, and its will is published"),
            );
        }
    }

    /// Under `hold`, a client whose publish has waited for `no_progress_timeout` is read without its publishes.
    fn may_be_passed_over(&self, conn: ConnNo) -> bool {
        let (record, patience) = (
            &self.conns[conn],
            self.p.limits.no_progress_timeout.as_millis() as u64,
        );
        let space = self.clients[record.client].key.principal.space;
        let has_waited = |one: &Pub| {
            let until = one
                .acked_at
                .filter(|_| !one.is_resent)
                .or(record.closed_by_node);
            one.conn == conn
                && !one.is_will
                && one.qos != QoS::AtMostOnce
                && Some(one.sent_at + patience) <= until
        };
        self.pubs.iter().any(has_waited)
            && self
                .raft
                .states
                .iter()
                .any(|state| state.catalog().holds_publishers(&space))
    }

    /// So is, at once, a member whose own group is at twice its limit.
    fn was_in_overfull_group(&self, conn: ConnNo) -> bool {
        let record = &self.conns[conn];
        let key = &self.clients[record.client].key;
        self.raft.states.iter().any(|state| {
            let spools = || state.groups().memberships(key).into_iter();
            state.session(key).map(|owner| owner.epoch) == record.epoch
                && spools().any(|spool| state.is_overfull(spool))
        })
    }

    /// At the end.
    pub(crate) fn check_last_packets(&mut self) {
        // A message that a full queue or data group holds is given up with its connection, unacknowledged.
        let has_full_group =
            |state: &Replica| state.data_groups().iter().any(|group| group.is_disk_full);
        let may_hold =
            self.p.holds || self.p.tenants.is_some() || self.raft.states.iter().any(has_full_group);
        // So is one that waits for a full spool or a data group, if its connection is overdue.
        let mut states = self.raft.states.iter();
        let was_spool_held = states.any(|state| !state.held_spools().is_empty());
        let has_hold = was_spool_held
            || self.p.groups.is_some_and(|groups| groups.holds)
            || self.p.data_groups.is_some();
        self.check_wills_after_disconnect();
        for PromptReconnect { conn, at, .. } in std::mem::take(&mut self.reconnects) {
            let record = &self.conns[conn];
            let is_overdue = record.closed_by_node >= Some(at + HELD_PATIENCE);
            let may_hold = may_hold || (has_hold && is_overdue) || self.may_be_passed_over(conn);
            // The node may have closed it for a reason of its own before it read the DISCONNECT.
            let is_orderly = matches!(
                record.close_reason,
                Some(CloseReason::ClientDisconnect | CloseReason::Takeover)
            );
            if !is_orderly
                || self.has_closed_in_starvation(record)
                || self.was_revoked(conn)
                || self.was_restricted(record.client, record.created)
            {
                continue;
            }
            let mut own = self
                .pubs
                .iter()
                .enumerate()
                .filter(|(_, one)| one.conn == conn);
            let problem = own.find_map(|(no, one)| match one.is_will {
                true if one.fired > 0 && !record.keeps_will => {
                    Some(format!("its will p{no} is published"))
                }
                false
                    if one.stores
                        && one.fired == 0
                        && !may_hold
                        && !self.was_in_overfull_group(conn) =>
                {
                    Some(format!("its message p{no} is lost"))
                }
                _ => None,
            });
            match problem {
                Some(problem) => {
                    let text = format!("conn {conn} has sent DISCONNECT, and {problem}");
                    return self.violate(Promise::LastPackets, &text);
                }
                None => self
                    .counts
                    .add("last packets before a prompt reconnect counted"),
            }
        }
    }
}
