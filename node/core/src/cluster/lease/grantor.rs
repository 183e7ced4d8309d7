//! The leases that the leader gives to all nodes, itself included.
//!
//! Owned by `control` on every node, and idle unless the node leads. No lease may be given before a majority has
//! confirmed, after the request came, that this node still leads. [`NodeHealth`] decides which nodes are to be ended.

use std::collections::{BTreeMap, VecDeque};

use crate::{
    cluster::lease::{LeaseBug, LeaseRequest, node_health::NodeHealth},
    ids::{Incarnation, Index, NodeId, NodeSlot},
    state::injected_bug::InjectedBug,
    time::{Moment, Timing},
};

/// Requests that wait for a confirmation: those of 64 nodes during more than one lease.
const MAX_WAITING: usize = 1024;
/// How often the committed index is noted during `stall_after`, with one more.
const SAMPLES: u32 = 32;

/// What control has to do for the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseDecision {
    /// Ask Raft for a majority's confirmation that this node leads, in a round that begins now.
    Confirm { id: u64 },
    /// Answer a request.
    Grant { reply: u64, granted: bool },
}

/// The requests for leases that this node has to answer while it leads.
#[derive(Debug)]
pub(crate) struct Grantor {
    timing: Timing,
    term: Option<u64>,
    health: NodeHealth,
    waiting: VecDeque<WaitingRequest>,
    /// When each node that asked recently is expected to ask again.
    expected: BTreeMap<NodeId, Moment>,
    /// The round under way, and when it began.
    round: Option<(u64, Moment)>,
    next_round: u64,
    committed: Index,
    /// Covers all that earlier leaders committed. This node does not know for how long that has been so: every node must
    /// have applied that much.
    floor: Option<Index>,
    /// What was committed at which time, oldest first.
    samples: VecDeque<(Moment, Index)>,
    decisions: VecDeque<LeaseDecision>,
    bug: InjectedBug<LeaseBug>,
}

#[derive(Debug)]
struct WaitingRequest {
    reply: u64,
    ask: LeaseRequest,
    came: Moment,
    /// The index that the node must have applied. Fixed on arrival, so that a slow confirmation does not count as its lag.
    required: Index,
    /// The first round that began after it came.
    round: u64,
}

impl Grantor {
    pub(crate) fn new(me: NodeId, timing: Timing) -> Self {
        Self {
            timing,
            term: None,
            health: NodeHealth::new(me, timing),
            waiting: VecDeque::new(),
            expected: BTreeMap::new(),
            round: None,
            next_round: 1,
            committed: Index(0),
            floor: None,
            samples: VecDeque::new(),
            decisions: VecDeque::new(),
            bug: InjectedBug::default(),
        }
    }

    pub(crate) fn leads(&self) -> bool {
        self.term.is_some()
    }

    /// This node was elected. All nodes have their whole time from now on. The same term again changes nothing.
    pub(crate) fn became_leader(&mut self, now: Moment, term: u64) {
        if self.term != Some(term) {
            self.lost_leadership();
            self.term = Some(term);
            self.health.elected(now);
        }
    }

    /// This node no longer leads: all requests that wait are refused.
    pub(crate) fn lost_leadership(&mut self) {
        self.term = None;
        self.floor = None;
        self.round = None;
        let refused = self.waiting.drain(..);
        self.decisions.extend(refused.map(|w| LeaseDecision::Grant {
            reply: w.reply,
            granted: false,
        }));
    }

    /// The nodes that run an incarnation have changed.
    pub(crate) fn handle_nodes(
        &mut self,
        now: Moment,
        up: impl Iterator<Item = (NodeId, NodeSlot, Incarnation)>,
    ) {
        self.health.handle_nodes(now, up);
    }

    /// This node has a link to the incarnation again, or its process was found to be gone (`refused`).
    pub(crate) fn handle_link(&mut self, incarnation: Incarnation, refused: bool) {
        self.health.handle_link(incarnation, refused);
    }

    /// What Raft has committed. Leases are measured by this and not by what this node has applied: else a leader that
    /// applies too slowly would keep its own lease.
    pub(crate) fn handle_committed(&mut self, index: Index) {
        self.committed = self.committed.max(index);
    }

    /// What this node has applied; to be called when time passes, too.
    pub(crate) fn handle_applied(&mut self, now: Moment, applied: Index) {
        let spacing = self.timing.stall_after / (SAMPLES - 2);
        if self
            .samples
            .back()
            .is_none_or(|(at, _)| now.since(*at) >= spacing)
        {
            let known = self.committed.max(applied);
            self.samples.push_back((now, known));
        }
        // The newest sample that is old enough stays in front.
        let enough = |at: Moment| now.since(at) >= self.timing.stall_after;
        while self.samples.get(1).is_some_and(|(at, _)| enough(*at)) {
            self.samples.pop_front();
        }
    }

    /// A node asks for a lease. The answer is a [`LeaseDecision::Grant`] with the same `reply`.
    pub(crate) fn handle_renewal(&mut self, now: Moment, reply: u64, ask: LeaseRequest) {
        if self.term.is_none() || self.waiting.len() >= MAX_WAITING {
            self.decisions.push_back(LeaseDecision::Grant {
                reply,
                granted: false,
            });
            return;
        }
        let spread = self.timing.renewal_spread();
        self.expected.retain(|_, at| now.since(*at) <= spread);
        self.expected.insert(ask.node, now + self.timing.renew);
        let waiting = WaitingRequest {
            reply,
            ask,
            came: now,
            required: self.required(now),
            round: self.next_round,
        };
        if self.bug.has(LeaseBug::UnconfirmedLeader) {
            self.answer(now, &waiting, Some(self.committed));
            return;
        }
        self.waiting.push_back(waiting);
    }

    /// A majority has confirmed in this round that the node leads, which gives a read index, or not. That answers the
    /// requests that came before the round.
    pub(crate) fn handle_confirmed(&mut self, now: Moment, id: u64, read_index: Option<Index>) {
        if self.term.is_none() || id >= self.next_round {
            return;
        }
        if self.round.is_some_and(|(current, _)| current == id) {
            self.round = None;
        } else if read_index.is_none() {
            return;
        }
        while self
            .waiting
            .front()
            .is_some_and(|waiting| waiting.round <= id)
        {
            let Some(waiting) = self.waiting.pop_front() else {
                break;
            };
            self.answer(now, &waiting, read_index);
        }
    }

    /// The next thing to do. A new round begins when requests wait and the last round has ended, or has had no answer
    /// for `retry_after`. A late answer counts all the same.
    pub(crate) fn poll(&mut self, now: Moment) -> Option<LeaseDecision> {
        if let Some(decision) = self.decisions.pop_front() {
            return Some(decision);
        }
        let idle = self
            .round
            .is_none_or(|(_, began)| now.since(began) >= self.timing.retry_after);
        let is_gathering = self.gathers_until().is_some_and(|until| now < until);
        if self.waiting.is_empty() || !idle || is_gathering {
            return None;
        }
        let id = self.next_round;
        self.next_round += 1;
        self.round = Some((id, now));
        Some(LeaseDecision::Confirm { id })
    }

    /// The nodes that the leader has to end, for `run_leader_duties` of control. They get no further lease.
    pub(crate) fn nodes_to_end(&mut self, now: Moment) -> Vec<(NodeId, Incarnation)> {
        if self.term.is_none() {
            Vec::new()
        } else {
            self.health.nodes_to_end(now)
        }
    }

    /// When to call [`Self::poll`] and [`Self::nodes_to_end`] again.
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.term?;
        let again = self.round.map(|(_, began)| began + self.timing.retry_after);
        let round = again.or_else(|| self.gathers_until());
        round.into_iter().chain(self.health.next_deadline()).min()
    }

    #[cfg(any(test, feature = "plant"))]
    pub(crate) fn plant(&mut self, bug: LeaseBug) {
        self.bug = InjectedBug::new(bug);
    }

    /// How long the next round waits for requests that are about to arrive. Each round costs a heartbeat to every member.
    fn gathers_until(&self) -> Option<Moment> {
        let until = self.waiting.front()?.came + self.timing.renewal_spread();
        let is_any_expected = self.expected.values().any(|at| *at <= until);
        is_any_expected.then_some(until)
    }

    fn answer(&mut self, now: Moment, waiting: &WaitingRequest, read_index: Option<Index>) {
        let ask = &waiting.ask;
        // The entry at a read index is of this term. Waiting for it would use up the time that an election leaves of a lease.
        self.floor = self
            .floor
            .or(read_index.map(|index| Index(index.0.saturating_sub(1))));
        let granted = read_index.is_some()
            && ask.applied >= waiting.required.max(self.floor.unwrap_or_default())
            && self.health.may_have_lease(ask.node, ask.incarnation);
        if granted {
            self.health.handle_granted(now, ask);
        }
        self.decisions.push_back(LeaseDecision::Grant {
            reply: waiting.reply,
            granted,
        });
    }

    /// What was committed `stall_after` ago.
    fn required(&self, now: Moment) -> Index {
        let mut samples = self.samples.iter();
        let newest = samples.rfind(|(at, _)| now.since(*at) >= self.timing.stall_after);
        newest.map_or(Index(0), |(_, index)| *index)
    }
}
