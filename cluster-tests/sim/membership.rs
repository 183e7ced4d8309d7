//! Scripted membership: nodes join, leave, are removed, lose their disks and return, and the cluster is restored.
//!
//! An event sets the [`Standing`] of a node. Once a second, a leader with a quorum moves the membership one atomic step
//! towards the standings. This produces the inputs of control and of apply; it is no model of the product's membership
//! code, which the Raft simulation runs. No event may take away a majority of the voters permanently.

use std::{collections::BTreeSet, sync::Arc};

use mainstay_core::state::replica::{Command, Departure, FeatureLevel};

use crate::{
    agenda::Ev,
    control::NO_REPLY,
    net::Lines,
    node::{ControlIn, Node, NodeNo},
    simulation::Simulation,
    trace::note,
};

/// Milliseconds between two steps of the membership.
const PERIOD: u64 = 1_000;
/// The most nodes that are meant to be members at once.
const MAX_MEMBERS: usize = 7;

/// The members of the Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Membership {
    /// Voters and learners.
    pub(crate) members: BTreeSet<NodeNo>,
    pub(crate) voters: BTreeSet<NodeNo>,
}

impl Membership {
    pub(crate) fn has_majority(&self, counts: impl Fn(NodeNo) -> bool) -> bool {
        self.voters.iter().filter(|n| counts(**n)).count() > self.voters.len() / 2
    }
}

/// What the operator means a node to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// A member. If its process exits, it restarts.
    Member,
    /// Asked to leave; its process exits once it is no longer a member.
    Leaving,
    /// It has left, and keeps its disk.
    Left,
    /// Removed permanently. It may restart, and must be refused.
    Removed,
    /// Its disk is lost, or a restored cluster has replaced its own.
    Lost,
}

impl Simulation {
    /// The nodes that are meant to be members.
    pub(crate) fn expected(&self) -> impl Iterator<Item = NodeNo> {
        (0..self.nodes.len()).filter(|n| self.nodes[*n].standing == Standing::Member)
    }

    pub(crate) fn some_expected(&mut self) -> NodeNo {
        let all: Vec<NodeNo> = self.expected().collect();
        *self.rng.pick(&all)
    }

    /// Where a client may try to connect, including nodes that are not members.
    pub(crate) fn some_address(&mut self) -> NodeNo {
        self.some_node(|simulation, n| simulation.nodes[n].is_alive)
            .unwrap_or_else(|| self.some_expected())
    }

    fn some_node(&mut self, fits: impl Fn(&Self, NodeNo) -> bool) -> Option<NodeNo> {
        let all: Vec<NodeNo> = (0..self.nodes.len()).filter(|n| fits(self, *n)).collect();
        (!all.is_empty()).then(|| *self.rng.pick(&all))
    }

    pub(crate) fn is_member(&self, n: NodeNo) -> bool {
        self.raft.membership.members.contains(&n)
    }

    /// The largest odd number of the members that stay vote, up to `max_voters`.
    pub(crate) fn with_voters(&self, members: BTreeSet<NodeNo>) -> Membership {
        let staying = self.expected().filter(|n| members.contains(n));
        let mut voters: BTreeSet<NodeNo> = staying.take(self.p.max_voters).collect();
        if voters.len().is_multiple_of(2) {
            voters.pop_last();
        }
        Membership { members, voters }
    }

    /// Drives departures, and makes the next change of the membership.
    pub(crate) fn step_membership(&mut self) {
        self.agenda.put(self.now + PERIOD, Ev::Members);
        for n in 0..self.nodes.len() {
            self.drive_departure(n);
        }
        let Some(leader) = self.leader_with_quorum() else {
            return;
        };
        let Some((change, next)) = self.next_membership(leader) else {
            return;
        };
        self.counts.add(change);
        note!(self, "{change}: {next:?}");
        self.raft.change_leader |= !next.voters.contains(&leader);
        self.raft.membership = next;
        self.append(None, None);
    }

    fn next_membership(&mut self, leader: NodeNo) -> Option<(&'static str, Membership)> {
        let drops_offline = self.is_healing || self.rng.chance(1, 4);
        let mut next = self.raft.membership.clone();
        let is_online = |n| self.are_connected(leader, n);
        let departs = |n: NodeNo| self.truth().departure(self.nodes[n].id).is_some();

        next.members
            .extend(self.expected().filter(|n| is_online(*n) && !departs(*n)));
        if next != self.raft.membership {
            return Some(("learners admitted", next));
        }

        let moved = self.with_voters(next.members.clone());
        if moved != next && moved.has_majority(is_online) {
            return Some(("voters changed", moved));
        }

        let is_gone = |n: NodeNo| {
            let known = self.truth().node(self.nodes[n].id);
            let is_down = known.is_none_or(|node| node.incarnation.is_none());
            departs(n) && is_down || drops_offline && !is_online(n)
        };
        next.members
            .retain(|n| *n == leader || next.voters.contains(n) || !is_gone(*n));
        (next != self.raft.membership).then_some(("learners dropped", next))
    }

    /// Repeats a departure's command until the log has it. A node that leaves then drains, and exits once it is dropped.
    fn drive_departure(&mut self, n: NodeNo) {
        match self.nodes[n].standing {
            Standing::Leaving if !self.is_member(n) => {
                self.counts.add("node left");
                note!(self, "n{n} has left");
                self.nodes[n].standing = Standing::Left;
                self.crash(n, None);
            }
            Standing::Leaving => {
                // A drained node cannot propose.
                let through = match self.nodes[n].has_drained {
                    true => self.some_expected(),
                    false => n,
                };
                self.request_departure(through, n, Departure::Leaves);
                let is_committed = self.truth().departure(self.nodes[n].id).is_some();
                let node = &mut self.nodes[n];
                if is_committed && node.replica.departure(node.id).is_some() && !node.is_draining {
                    node.is_draining = true;
                    self.tell_control(n, ControlIn::Drain);
                }
            }
            Standing::Removed => {
                let through = self.some_expected();
                self.request_departure(through, n, Departure::Removed);
            }
            Standing::Member | Standing::Left | Standing::Lost => {}
        }
    }

    fn request_departure(&mut self, through: NodeNo, n: NodeNo, departure: Departure) {
        let node = self.nodes[n].id;
        if self.truth().departure(node) != Some(departure) {
            let may_return = departure == Departure::Leaves;
            let command = Command::RemoveMember { node, may_return };
            self.tell_control(through, ControlIn::Command(NO_REPLY, Box::new(command)));
        }
    }

    /// Runs one event, and schedules the next.
    pub(crate) fn member_event(&mut self) {
        if self.is_healing || self.p.members_every == 0 {
            return;
        }
        let next = self.now + self.rng.within(100, self.p.members_every);
        self.agenda.put(next, Ev::MemberEvent);
        if self.truth().level() < FeatureLevel::MEMBERS {
            return;
        }
        let count = self.expected().count();
        match self.rng.below(16) {
            0..=3 if count < MAX_MEMBERS => {
                self.counts.add("member event: new node");
                self.start_empty(Arc::from(format!("n{}", self.nodes.len())), 500);
            }
            4..=6 if count > 1 => self.leave_some(),
            7..=8 if count > 1 => self.remove_some(),
            9..=11 => self.lose_disk(),
            12..=13 if count < MAX_MEMBERS => self.return_some(),
            14 => self.move_some(),
            15 if self.p.restores => self.restore_cluster(),
            _ => {}
        }
    }

    /// Adds a node with an empty disk, which starts within `wait` milliseconds.
    fn start_empty(&mut self, name: Arc<str>, wait: u64) -> NodeNo {
        let n = self.nodes.len();
        note!(self, "n{n} is new, and is called {name}");
        self.nodes.push(Node::new(self, n, name));
        self.net.grow();
        self.hurt_until.push(0);
        self.closed_since.push(None);
        let at = self.now + self.rng.within(0, wait);
        self.agenda.put(at, Ev::Boot(n));
        n
    }

    fn leave_some(&mut self) {
        let n = self.some_expected();
        // A real cluster refuses to let its last member leave.
        let another_stays = self.expected().any(|o| o != n && self.is_member(o));
        if self.is_running(n) && self.is_member(n) && another_stays {
            self.counts.add("member event: node leaves");
            note!(self, "n{n} is to leave");
            self.nodes[n].standing = Standing::Leaving;
        }
    }

    /// Permanently removes a member that the leader cannot reach.
    fn remove_some(&mut self) {
        let Some(leader) = self.leader_with_quorum() else {
            return;
        };
        let offline = self.some_node(|simulation, n| {
            simulation.nodes[n].standing == Standing::Member
                && simulation.is_member(n)
                && !simulation.are_connected(leader, n)
        });
        if let Some(n) = offline {
            self.counts.add("member event: offline node removed");
            note!(self, "n{n} is removed");
            self.nodes[n].standing = Standing::Removed;
        }
    }

    /// A node loses its disk. Usually an empty node takes its name.
    fn lose_disk(&mut self) {
        let n = self.some_expected();
        let keeps_disk = |o: NodeNo| o != n && self.nodes[o].standing != Standing::Lost;
        if !self.raft.membership.has_majority(keeps_disk) {
            return;
        }
        self.counts.add("member event: disk lost");
        note!(self, "n{n} loses its disk");
        self.crash(n, None);
        self.nodes[n].standing = Standing::Lost;
        if self.rng.chance(3, 4) || self.expected().count() == 0 {
            self.start_empty(Arc::clone(&self.nodes[n].name), 4_000);
        }
    }

    /// A node that has left, or was removed, restarts with its disk.
    fn return_some(&mut self) {
        let departed = self.some_node(|simulation, n| {
            let node = &simulation.nodes[n];
            !node.is_alive && matches!(node.standing, Standing::Left | Standing::Removed)
        });
        let Some(n) = departed else { return };
        note!(self, "n{n} returns with its disk");
        if self.nodes[n].standing == Standing::Left {
            self.counts.add("member event: node that left returns");
            self.nodes[n].standing = Standing::Member;
        } else {
            self.counts.add("member event: removed node returns");
        }
        self.boot(n);
    }

    /// A node restarts at another address, and is unreachable for a while.
    fn move_some(&mut self) {
        let until = self.now + self.span();
        let Some(n) = self.victim(until) else { return };
        self.counts.add("member event: node moves");
        note!(self, "n{n} moves until {until}");
        let start = self.rng.within(10, 1_000);
        self.crash(n, Some(self.now + start));
        for other in 0..self.nodes.len() {
            self.net.cut(n, other, Lines::Both, until);
            self.net.cut(other, n, Lines::Both, until);
        }
    }

    /// Replaces all nodes. The first new one starts from a backup of all that is committed, and the others join it.
    fn restore_cluster(&mut self) {
        self.p.restores = false;
        self.counts.add("member event: cluster restored");
        let names = self.expected().map(|n| Arc::clone(&self.nodes[n].name));
        let mut names: Vec<Arc<str>> = names.collect();
        for n in 0..self.nodes.len() {
            self.crash(n, None);
            self.nodes[n].standing = Standing::Lost;
        }
        self.absorb_groups();
        let first = self.start_empty(names.remove(0), 2_000);
        note!(self, "n{first} has the restored state");
        self.nodes[first].replica = self.truth().clone();
        self.raft.restore(self.with_voters([first].into()));
        for name in names {
            self.start_empty(name, 5_000);
        }
    }
}
