//! The nodes of the cluster, their incarnations, and how far the lanes of each were applied.
//!
//! Only apply changes it. A node keeps its slot until it is no member any more. An incarnation that has ended stays here
//! until its sessions and its interest are removed, and keeps its slot from others as long.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{
    ids::{Incarnation, NodeId, NodeSet, NodeSlot},
    state::replica::Lane,
};

/// A node, as the applied log knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeInfo<'a> {
    pub id: NodeId,
    pub name: &'a Arc<str>,
    pub slot: NodeSlot,
    /// Its running incarnation; none: the node is down.
    pub incarnation: Option<Incarnation>,
}

/// How a member leaves the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Departure {
    /// In order. If it comes back, it joins again.
    Leaves,
    /// It was removed, and is refused for good.
    Removed,
    /// It serves clients, but gets no vote or replica, also after a restart. From feature level 9 on.
    Evacuated,
}

#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) name: Arc<str>,
    pub(super) slot: NodeSlot,
    pub(super) running: Option<NodeIncarnation>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct NodeIncarnation {
    pub(super) incarnation: Incarnation,
    /// The nonce of its NodeUp.
    pub(super) nonce: u64,
    /// The last applied number of each lane, in the order of [`Lane::ALL`].
    pub(super) lanes: [u64; 2],
}

/// All nodes; a clone is O(1).
///
/// - Slots are unique and below [`NodeSlot::MAX`]; so there are at most as many nodes.
/// - `running` holds exactly what the nodes run.
#[derive(Clone, Debug, Default)]
pub(super) struct Nodes {
    nodes: OrdMap<NodeId, Node>,
    running: OrdMap<Incarnation, NodeId>,
    ended: OrdMap<Incarnation, NodeSlot>,
    /// Those that leave are here until they are forgotten, and those that were removed for ever.
    departures: OrdMap<NodeId, Departure>,
}

impl Nodes {
    pub(super) fn get(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(&id)
    }

    /// Sets a node's entry; what it ran must have been ended before.
    pub(super) fn insert(&mut self, id: NodeId, node: Node) {
        if let Some(running) = &node.running {
            self.running.insert(running.incarnation, id);
        }
        self.nodes.insert(id, node);
    }

    /// Ends what a node runs.
    pub(super) fn end(&mut self, id: NodeId) -> Option<(NodeSlot, Incarnation)> {
        let node = self.nodes.get_mut(&id)?;
        let incarnation = node.running.take()?.incarnation;
        self.running.remove(&incarnation);
        Some((node.slot, incarnation))
    }

    /// Forgets a node that runs nothing; gives its slot.
    pub(super) fn remove(&mut self, id: NodeId) -> Option<NodeSlot> {
        self.nodes.remove(&id).map(|node| node.slot)
    }

    pub(super) fn departure(&self, id: NodeId) -> Option<Departure> {
        self.departures.get(&id).copied()
    }

    /// All departures in the order of the IDs.
    pub(super) fn departures(&self) -> impl Iterator<Item = (NodeId, Departure)> {
        self.departures.iter().map(|(id, how)| (*id, *how))
    }

    pub(super) fn depart(&mut self, id: NodeId, how: Departure) {
        self.departures.insert(id, how);
    }

    /// Ends a node's departure if it is of this kind: the node stays, or has left.
    pub(super) fn end_departure(&mut self, id: NodeId, how: Departure) {
        if self.departure(id) == Some(how) {
            self.departures.remove(&id);
        }
    }

    /// Keeps an ended incarnation until it is swept.
    pub(super) fn keep_ended(&mut self, incarnation: Incarnation, slot: NodeSlot) {
        self.ended.insert(incarnation, slot);
    }

    /// Forgets an ended incarnation.
    pub(super) fn forget_ended(&mut self, incarnation: Incarnation) {
        self.ended.remove(&incarnation);
    }

    /// Forgets all ended incarnations of a slot: the bug [`super::ApplyBug::SlotBeforeSweep`].
    pub(super) fn forget_ended_of(&mut self, slot: NodeSlot) {
        let others = self.ended.iter().filter(|(_, of)| **of != slot);
        self.ended = others
            .map(|(incarnation, of)| (*incarnation, *of))
            .collect();
    }

    /// The slot of an ended incarnation that is still to be swept.
    pub(super) fn ended_slot(&self, incarnation: Incarnation) -> Option<NodeSlot> {
        self.ended.get(&incarnation).copied()
    }

    /// The ended incarnations that are still to be swept, oldest first.
    pub(super) fn ended(&self) -> impl Iterator<Item = (Incarnation, NodeSlot)> {
        self.ended
            .iter()
            .map(|(incarnation, slot)| (*incarnation, *slot))
    }

    /// The slot of a running incarnation's node.
    pub(super) fn running_slot(&self, incarnation: Incarnation) -> Option<NodeSlot> {
        self.nodes
            .get(self.running.get(&incarnation)?)
            .map(|node| node.slot)
    }

    /// The last applied number of a running incarnation's lane.
    pub(super) fn lane(&self, incarnation: Incarnation, lane: Lane) -> Option<u64> {
        let node = self.nodes.get(self.running.get(&incarnation)?)?;
        Some(node.running.as_ref()?.lanes[place(lane)])
    }

    /// Sets the last applied number of a lane; of an ended incarnation nothing is kept.
    pub(super) fn set_lane(&mut self, incarnation: Incarnation, lane: Lane, sequence: u64) {
        let node = self
            .running
            .get(&incarnation)
            .and_then(|id| self.nodes.get_mut(id));
        if let Some(running) = node.and_then(|node| node.running.as_mut()) {
            running.lanes[place(lane)] = sequence;
        }
    }

    /// The lowest slot that no node has, and of which nothing is left to sweep; none if the cluster is full.
    pub(super) fn free_slot(&self) -> Option<NodeSlot> {
        let of_nodes = self.nodes.values().map(|node| node.slot);
        let taken = of_nodes
            .chain(self.ended.values().copied())
            .fold(NodeSet::default(), NodeSet::with);
        (0..NodeSlot::MAX)
            .map(NodeSlot)
            .find(|slot| !taken.contains(*slot))
    }

    /// All nodes in the order of their IDs.
    pub(super) fn iter(&self) -> impl Iterator<Item = (NodeId, &Node)> {
        self.nodes.iter().map(|(id, node)| (*id, node))
    }
}

impl Node {
    /// What others see of it.
    pub(super) fn info(&self, id: NodeId) -> NodeInfo<'_> {
        NodeInfo {
            id,
            name: &self.name,
            slot: self.slot,
            incarnation: self.running.map(|running| running.incarnation),
        }
    }
}

fn place(lane: Lane) -> usize {
    match lane {
        Lane::Liveness => 0,
        Lane::Work => 1,
    }
}
