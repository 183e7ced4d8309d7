//! Nodes start and end.
//!
//! `EndNode` only marks an incarnation as ended. `Sweep` then removes its sessions and its interest in batches, and
//! publishes the wills: one command must never take long. A node that is no member any more is forgotten, so that another
//! one can have its slot.

use std::sync::Arc;

use crate::{
    ids::{Incarnation, Index, LogPosition, NodeId},
    limits::SWEEP_BATCH,
    state::{
        integrations::{ConnectionChange, DisconnectReason},
        replica::{
            ApplyBug, Departure, Effect, FeatureLevel, Outcome, Refusal, Replica,
            apply::{CommandContext, group_lifetime::EndCause},
            nodes::{Node, NodeIncarnation},
        },
    },
};

impl Replica {
    pub(super) fn node_up(
        &mut self,
        index: Index,
        id: NodeId,
        name: &Arc<str>,
        nonce: u64,
        effects: &mut Vec<Effect>,
    ) {
        let slot = match self.nodes.get(id) {
            Some(node) if node.running.is_some_and(|running| running.nonce == nonce) => return,
            Some(node) => Some(node.slot),
            None => self.nodes.free_slot(),
        };
        let Some(slot) = slot else { return };
        let is_removed = self.nodes.departure(id) == Some(Departure::Removed);
        if is_removed && !self.bug.has(ApplyBug::RemovedComesBack) {
            return;
        }
        // One that comes back before it has left stays.
        self.nodes.end_departure(id, Departure::Leaves);
        self.end(id, effects);
        let incarnation = Incarnation(LogPosition::new(index, 0));
        let running = Some(NodeIncarnation {
            incarnation,
            nonce,
            lanes: [0; 2],
        });
        self.nodes.insert(
            id,
            Node {
                name: Arc::clone(name),
                slot,
                running,
            },
        );
        effects.push(Effect::NodeUp {
            node: id,
            slot,
            incarnation,
            nonce,
        });
        self.assign_integrations(effects);
    }

    pub(super) fn end_node(
        &mut self,
        step: &mut CommandContext<'_>,
        id: NodeId,
        incarnation: Incarnation,
    ) -> Outcome {
        let running = self.node(id).and_then(|node| node.incarnation);
        if running != Some(incarnation) {
            return Outcome::Unchanged;
        }
        self.end(id, step.effects);
        self.assign_integrations(step.effects);
        self.agree_on_session_limits();
        Outcome::Done(step.position)
    }

    pub(super) fn remove_member(
        &mut self,
        step: &CommandContext<'_>,
        id: NodeId,
        may_return: bool,
    ) -> Outcome {
        let how = match may_return {
            true => Departure::Leaves,
            false => Departure::Removed,
        };
        let known = self.nodes.departure(id);
        if self.level < FeatureLevel::MEMBERS
            || known == Some(how)
            || known == Some(Departure::Removed)
        {
            return Outcome::Unchanged;
        }
        // It has come back since the proposer found it down. It would lose its vote, and never leave.
        let running = self.node(id).and_then(|node| node.incarnation);
        let is_back = running.is_some_and(|incarnation| incarnation != step.incarnation);
        if may_return && self.level >= FeatureLevel::RELEASE_0_6 && is_back {
            return Outcome::Unchanged;
        }
        // The leader checks this too, but a new leader does not know what its predecessor has allowed.
        let is_last = || {
            let nodes = self.nodes.iter().map(|(node, _)| node);
            nodes
                .filter(|node| self.nodes.departure(*node).is_none())
                .eq([id])
        };
        if may_return && self.level >= FeatureLevel::RELEASE_0_4 && is_last() {
            return Outcome::Refused(Refusal::LastMember);
        }
        self.nodes.depart(id, how);
        Outcome::Done(step.position)
    }

    pub(super) fn evacuate(
        &mut self,
        step: &CommandContext<'_>,
        nodes: &[NodeId],
        is_cancelled: bool,
    ) -> Outcome {
        if self.level < FeatureLevel::RELEASE_0_5 {
            return Outcome::Unchanged;
        }
        let stays = |node: NodeId| self.nodes.departure(node).is_none() && !nodes.contains(&node);
        if !is_cancelled && !self.nodes.iter().any(|(node, _)| stays(node)) {
            return Outcome::Refused(Refusal::LastMember);
        }
        for &node in nodes {
            if is_cancelled {
                self.nodes.end_departure(node, Departure::Evacuated);
            } else if self.nodes.departure(node).is_none() {
                self.nodes.depart(node, Departure::Evacuated);
            }
        }
        Outcome::Done(step.position)
    }

    pub(super) fn forget_node(&mut self, step: &mut CommandContext<'_>, id: NodeId) -> Outcome {
        let is_running = self
            .nodes
            .get(id)
            .is_some_and(|node| node.running.is_some());
        if self.level < FeatureLevel::MEMBERS || is_running {
            return Outcome::Unchanged;
        }
        self.forget_session_limits(id);
        self.limit_spools(step, id, None);
        self.nodes.end_departure(id, Departure::Leaves);
        self.nodes.end_departure(id, Departure::Evacuated);
        let slot = self.nodes.remove(id);
        if self.bug.has(ApplyBug::SlotBeforeSweep)
            && let Some(slot) = slot
        {
            self.nodes.forget_ended_of(slot);
        }
        Outcome::Done(step.position)
    }

    pub(super) fn sweep(
        &mut self,
        step: &mut CommandContext<'_>,
        incarnation: Incarnation,
    ) -> Outcome {
        let Some(slot) = self.nodes.ended_slot(incarnation) else {
            return Outcome::Unchanged;
        };
        let budget = self.will_budget();
        let mut left = SWEEP_BATCH - self.sweep_former_owners(step, incarnation, budget);
        while left > 0 && !budget.is_spent(self, step) {
            let Some((key, session)) = self.owners.remove_first(incarnation) else {
                break;
            };
            // The leader steps the clock before it sweeps.
            let now = self.clock.time;
            let kept = self.disconnect_session(step, &key, None, now, EndCause::Other);
            if self.bug.has(ApplyBug::WillTwice) {
                self.publish_or_delay_will(step, &key, &session, kept, now);
            }
            self.publish_or_delay_will(step, &key, &session, kept, now);
            let change = ConnectionChange::Disconnected(DisconnectReason::NodeDown);
            self.forward_event(step, (&key, session.epoch), change, now);
            self.record_disconnect(step, &key, DisconnectReason::NodeDown, now);
            self.remove_unused_grant(&key);
            left -= 1;
        }
        while left > 0 && !budget.is_spent(self, step) {
            let Some((space, filter, nodes)) = self.interest.remove_first(slot, incarnation) else {
                break;
            };
            step.effects.push(Effect::Interest {
                space,
                filter,
                nodes,
            });
            left -= 1;
        }
        self.forget_if_empty(incarnation);
        Outcome::Done(step.position)
    }

    /// Forgets an ended incarnation that has nothing left.
    pub(super) fn forget_if_empty(&mut self, incarnation: Incarnation) {
        if !self.has_remains(incarnation) {
            self.nodes.forget_ended(incarnation);
        }
    }

    /// Whether a sweep would find something of an incarnation.
    pub(in crate::state::replica) fn has_remains(&self, incarnation: Incarnation) -> bool {
        self.owners.has(incarnation)
            || self.interest.has(incarnation)
            || self.former_owners.first(incarnation).is_some()
    }

    fn end(&mut self, id: NodeId, effects: &mut Vec<Effect>) {
        if let Some((slot, incarnation)) = self.nodes.end(id) {
            self.relay_node_down(incarnation);
            self.nodes.keep_ended(incarnation, slot);
            self.forget_if_empty(incarnation);
            effects.push(Effect::NodeDown {
                node: id,
                slot,
                incarnation,
            });
            self.move_consumers(incarnation, effects);
        }
    }
}
