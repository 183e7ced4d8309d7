//! Who leads, and when the other nodes learn of it.
//!
//! There are no votes: once the leader has lost its quorum, any voter that reaches a majority may be chosen. The former
//! leader is stale until it hears from the new one. It accepts requests, but never has a quorum.

use crate::{
    node::{ControlIn, NodeNo},
    simulation::Simulation,
    trace::note,
};

impl Simulation {
    /// Whether the node is the newest leader and reaches a majority of the voters. Every commit, read index and
    /// confirmation requires this.
    pub(crate) fn has_quorum(&self, n: NodeNo) -> bool {
        self.raft.leader == Some(n) && self.nodes[n].is_leader && self.reaches_majority(n)
    }

    pub(crate) fn leader_with_quorum(&self) -> Option<NodeNo> {
        self.raft.leader.filter(|leader| self.has_quorum(*leader))
    }

    fn reaches_majority(&self, n: NodeNo) -> bool {
        let membership = &self.raft.membership;
        membership.has_majority(|voter| self.are_connected(n, voter))
    }

    /// Whether both nodes run, and Raft's messages pass in both directions.
    pub(crate) fn are_connected(&self, a: NodeNo, b: NodeNo) -> bool {
        let sends = |from, to| self.is_running(from) && self.net.raft_open(from, to, self.now);
        sends(a, b) && sends(b, a)
    }

    /// Whether the node is the newest leader, or a member that receives its messages.
    pub(crate) fn hears_leader(&self, n: NodeNo) -> bool {
        let sends = |leader: NodeNo| {
            self.nodes[leader].is_leader
                && self.is_running(leader)
                && self.net.raft_open(leader, n, self.now)
        };
        self.is_member(n) && self.is_running(n) && self.raft.leader.is_some_and(sends)
    }

    /// Elects a leader after the election timeout, or at once if the leader is to hand over.
    pub(super) fn watch_leader(&mut self) {
        if !self.raft.change_leader {
            if self.leader_with_quorum().is_some() {
                self.raft.election_at = None;
                return;
            }
            let timeout = match self.raft.leader {
                None => 50,
                Some(_) => self.rng.within(700, 1_500),
            };
            if self.now < *self.raft.election_at.get_or_insert(self.now + timeout) {
                return;
            }
        }
        let voters = self.raft.membership.voters.iter().copied();
        let mut candidates: Vec<NodeNo> = voters.filter(|n| self.reaches_majority(*n)).collect();
        if candidates.len() > 1 {
            candidates.retain(|n| Some(*n) != self.raft.leader);
        }
        if !candidates.is_empty() {
            let chosen = *self.rng.pick(&candidates);
            self.elect(chosen);
        }
    }

    fn elect(&mut self, n: NodeNo) {
        self.raft.change_leader = false;
        self.raft.election_at = None;
        self.raft.term += 1;
        self.raft.leader = Some(n);
        self.counts.add("leader elected");
        note!(self, "n{n} leads in term {}", self.raft.term);
        self.step_down(n);
        let node = &mut self.nodes[n];
        node.is_leader = true;
        node.believes = Some(n);
        node.reached_at = self.now;
        // A new leader does not know how much is committed until its own first entry is.
        let committed = node.replica.applied();
        self.tell_control(n, ControlIn::Leadership(true, self.raft.term));
        self.tell_control(n, ControlIn::Committed(committed));
        self.begin_term();
    }

    /// Members that hear from the leader learn of it, each after its own delay.
    pub(super) fn spread_leadership(&mut self) {
        for n in 0..self.nodes.len() {
            let is_new = self.nodes[n].believes != self.raft.leader;
            if is_new && self.hears_leader(n) && self.rng.chance(1, 2) {
                self.step_down(n);
                self.nodes[n].believes = self.raft.leader;
            }
        }
    }

    fn step_down(&mut self, n: NodeNo) {
        if std::mem::take(&mut self.nodes[n].is_leader) {
            self.counts.add("leader learned that it was deposed");
            note!(self, "n{n} steps down");
            self.tell_control(n, ControlIn::Leadership(false, self.raft.term));
        }
    }
}
