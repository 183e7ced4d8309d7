//! Which nodes the leader has to end.
//!
//! Owned by [`super::Grantor`]. A node is ended if it got no lease for `down_after`, if its process is gone, or if it
//! and another node cannot reach each other. From then on it must get no lease: its end may be in the log already.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    cluster::lease::LeaseRequest,
    ids::{Incarnation, NodeId, NodeSet, NodeSlot},
    time::{Moment, Timing},
};

/// What the leader knows of each node that runs an incarnation.
#[derive(Debug)]
pub(super) struct NodeHealth {
    me: NodeId,
    timing: Timing,
    elected: Moment,
    up: BTreeMap<NodeSlot, Node>,
    /// Incarnations whose process is gone. Every node notes them, so that a new leader knows them.
    refused: BTreeSet<Incarnation>,
}

#[derive(Debug)]
struct Node {
    node: NodeId,
    incarnation: Incarnation,
    /// When it got its last lease from this leader, or when it came up.
    last_lease: Moment,
    has_had_lease: bool,
    unreachable: NodeSet,
    is_due: bool,
}

impl NodeHealth {
    pub(super) fn new(me: NodeId, timing: Timing) -> Self {
        let (up, refused) = (BTreeMap::new(), BTreeSet::new());
        Self {
            me,
            timing,
            elected: Moment(0),
            up,
            refused,
        }
    }

    pub(super) fn elected(&mut self, now: Moment) {
        self.elected = now;
        for node in self.up.values_mut() {
            node.has_had_lease = false;
            node.is_due = false;
        }
    }

    pub(super) fn handle_nodes(
        &mut self,
        now: Moment,
        up: impl Iterator<Item = (NodeId, NodeSlot, Incarnation)>,
    ) {
        let mut before = std::mem::take(&mut self.up);
        for (node, slot, incarnation) in up {
            let known = before
                .remove(&slot)
                .filter(|known| known.incarnation == incarnation);
            let fresh = || Node {
                node,
                incarnation,
                last_lease: now,
                has_had_lease: false,
                unreachable: NodeSet::default(),
                is_due: false,
            };
            self.up.insert(slot, known.unwrap_or_else(fresh));
        }
        let up = &self.up;
        self.refused
            .retain(|gone| up.values().any(|node| node.incarnation == *gone));
    }

    pub(super) fn handle_link(&mut self, incarnation: Incarnation, refused: bool) {
        let concerns = |node: &Node| node.incarnation == incarnation && node.node != self.me;
        if !refused {
            self.refused.remove(&incarnation);
        } else if self.up.values().any(concerns) {
            self.refused.insert(incarnation);
        }
    }

    pub(super) fn may_have_lease(&self, node: NodeId, incarnation: Incarnation) -> bool {
        let same = |known: &&Node| known.node == node && known.incarnation == incarnation;
        self.up
            .values()
            .find(same)
            .is_some_and(|known| !known.is_due)
    }

    pub(super) fn handle_granted(&mut self, now: Moment, ask: &LeaseRequest) {
        let same = |known: &&mut Node| known.incarnation == ask.incarnation;
        if let Some(known) = self.up.values_mut().find(same) {
            known.last_lease = now;
            known.has_had_lease = true;
            known.unreachable = ask.unreachable;
        }
    }

    /// This node is the whole cluster. If it had no lease for long, it only stood still.
    pub(super) fn renew_single_node(&mut self, now: Moment) {
        let me = self.me;
        for node in self.up.values_mut().filter(|node| node.node == me) {
            node.last_lease = now;
        }
    }

    pub(super) fn nodes_to_end(&mut self, now: Moment) -> Vec<(NodeId, Incarnation)> {
        let (elected, down_after) = (self.elected, self.timing.down_after);
        for node in self.up.values_mut() {
            node.is_due |= now.since(node.last_lease.max(elected)) >= down_after
                || self.refused.contains(&node.incarnation);
        }
        while let Some(slot) = self.worse_of_separated_pair(now) {
            if let Some(node) = self.up.get_mut(&slot) {
                node.is_due = true;
            }
        }
        let due = self.up.values().filter(|node| node.is_due);
        due.map(|node| (node.node, node.incarnation)).collect()
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        let waits = self.up.values().filter(|node| !node.is_due);
        waits
            .map(|node| node.last_lease.max(self.elected) + self.timing.down_after)
            .min()
    }

    /// Of two nodes with leases that cannot reach each other, the one with fewer links; if both have as many, not
    /// the leader, which cannot stay out; else the one with the higher slot. Publishers on one would otherwise wait forever
    /// for subscribers on the other.
    fn worse_of_separated_pair(&self, now: Moment) -> Option<NodeSlot> {
        let lease: Duration = self.timing.fence_after;
        let has_lease =
            |node: &Node| node.has_had_lease && !node.is_due && now.since(node.last_lease) < lease;
        for (a, first) in self.up.iter().filter(|(_, node)| has_lease(node)) {
            for b in first.unreachable.iter().filter(|b| b > a) {
                let Some(second) = self.up.get(&b).filter(|node| has_lease(node)) else {
                    continue;
                };
                if second.unreachable.contains(*a) {
                    let rank = |slot, node: &Node| (self.links(slot, node), node.node == self.me);
                    let is_first_worse = rank(*a, first) < rank(b, second);
                    return Some(if is_first_worse { *a } else { b });
                }
            }
        }
        None
    }

    /// How many nodes a node reaches.
    fn links(&self, of: NodeSlot, node: &Node) -> usize {
        self.up
            .keys()
            .filter(|slot| **slot != of && !node.unreachable.contains(**slot))
            .count()
    }
}
