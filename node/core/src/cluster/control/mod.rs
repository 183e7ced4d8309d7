//! The part of a node that decides for all its shards: whether the node serves, what it proposes to the log, and where
//! its messages go.
//!
//! The node's control task, or the simulation, owns one [`Control`]. It calls the `handle_` functions in `inputs.rs`
//! with all that happens: applied entries, requests of the shards, answers of Raft, reports of the links. After each
//! call it carries out the [`Output`]s in their order. Control must never wait, nor see a message that goes by links.

mod append_lanes;
mod changed_queues;
mod claim_commands;
mod claim_history;
mod consumer_assignments;
mod context;
mod control_bug;
mod countable_time;
mod credit_requests;
mod data_group_duties;
mod data_group_inputs;
mod delayed_answers;
mod device_reports;
mod dropped_messages;
mod fence_cause;
mod handovers;
mod inputs;
mod leader_duties;
mod local_interest;
mod members;
mod node_state;
mod output;
mod pace;
mod peers;
mod pending_claims;
mod pending_releases;
mod pending_subscribes;
mod publish_proposals;
mod read_indexes;
mod recent_claims;
mod recent_deliveries;
mod reply_target;
mod reports;
mod retained_scans;
mod routing;
mod running_incarnation;
mod separation;
mod stores;
mod stream_watches;

#[cfg(test)]
mod alone_test;
#[cfg(test)]
mod claims_test;
#[cfg(test)]
mod clock_test;
#[cfg(test)]
mod cluster_test;
#[cfg(test)]
mod cost_test;
#[cfg(test)]
mod leader_duties_test;
#[cfg(test)]
mod level_test;
#[cfg(test)]
mod node_state_test;
#[cfg(test)]
mod overload_test;
#[cfg(test)]
mod pause_test;
#[cfg(test)]
mod pending_subscribes_test;
#[cfg(test)]
mod publish_proposals_test;
#[cfg(test)]
mod recent_claims_test;
#[cfg(test)]
mod repeated_subscribes_test;
#[cfg(test)]
mod separation_test;
#[cfg(test)]
mod testing;

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

pub use control_bug::ControlBug;
pub use fence_cause::FenceCause;
pub use output::{GroupProposal, LinkState, Output, Renewal};
pub use stores::GroupLeadership;

use crate::{
    cluster::{
        control::{
            context::Context,
            members::Members,
            node_state::{FIRST_NODE_UP_ID, NodeState, PendingNodeUp},
            pace::Pace,
            reply_target::ReplyTarget,
            running_incarnation::{IncarnationStage, RunningIncarnation},
            separation::Separation,
            stores::Stores,
        },
        lease::{Grantor, Holder, LeaseDecision, LeaseEnd},
        proposer::Proposer,
        shard_messages::ShardEvent,
    },
    ids::{Incarnation, Index, NodeId, NodeSlot, ShardId, ShardSet},
    protocol::topic::HashKey,
    state::{
        injected_bug::InjectedBug,
        persistent_sessions::SessionLimits,
        replica::{FeatureLevel, Replica, SpaceLimits},
        spools::SpoolLimits,
    },
    time::{ClockEstimate, ClusterTime, Moment, Timing, WallClock, WallTime},
};

/// The settings that control needs.
#[derive(Clone, Debug)]
pub struct Config {
    pub node: NodeId,
    pub name: Arc<str>,
    /// How many shards it has, 1 to 64.
    pub shards: u8,
    pub timing: Timing,
    /// What each space may have while this node leads.
    pub space_limits: SpaceLimits,
    /// What this node has in its settings for persistent sessions.
    pub session_limits: SessionLimits,
    pub spool_limits: SpoolLimits,
    /// The newest feature level to which the cluster may rise by itself, as far as this node is concerned.
    pub rises_to: FeatureLevel,
}

impl Config {
    pub(crate) fn all_shards(&self) -> ShardSet {
        (0..self.shards.min(ShardId::MAX)).fold(ShardSet::default(), |set, n| set.with(ShardId(n)))
    }
}

/// A node's control.
///
/// - Each input is handled in three steps: the lease is checked, the input changes the state, and `run_due_work` does
///   what follows.
/// - All that belongs to an incarnation ends with it. Late answers to its requests are recognised by their IDs and
///   ignored.
#[derive(Debug)]
pub struct Control {
    config: Config,
    random: u64,
    node_state: NodeState,
    holder: Holder,
    grantor: Grantor,
    proposer: Proposer<ReplyTarget>,
    pace: Pace,
    /// Why the last incarnation that served has ended, until the caller takes it.
    fence_cause: Option<FenceCause>,
    /// Whether this node applied the log too slowly when its lease last expired.
    has_lagged: bool,
    members: Members,
    separation: Separation,
    state: Arc<Replica>,
    stores: Stores,
    /// This node has `cluster.data_groups` set.
    expects_data_groups: bool,
    /// The node shuts down: it starts no further incarnation.
    is_draining: bool,
    /// Since when Raft has wanted to install a snapshot. The node starts no incarnation before that is done, or before
    /// `down_after` has passed.
    installing: Option<Moment>,
    next_node_up_id: u64,
    next_read_round: u64,
    outputs: VecDeque<Output>,
    /// As [`Context`] has it.
    wall: WallTime,
    wall_clock: WallClock,
    /// As [`Context`] has it.
    disks_full: bool,
    disk_share: Option<u64>,
    memory_full: bool,
    bug: InjectedBug<ControlBug>,
}

impl Control {
    /// Keeps restored partitions until the data groups exist again. Merged into one before that, a spool could not be partitioned
    /// again until its backlog was consumed.
    pub fn expect_data_groups(&mut self) {
        self.expects_data_groups = true;
    }

    /// The first input starts the first incarnation. `lease_end` is the end of the lease, which the shards read. `seed`
    /// must differ between processes, so that their nonces do.
    pub fn new(config: Config, lease_end: LeaseEnd, seed: u64) -> Self {
        let timing = config.timing;
        let mut control = Self {
            random: seed,
            node_state: NodeState::Over,
            holder: Holder::new(timing, lease_end),
            grantor: Grantor::new(config.node, timing),
            proposer: Proposer::new(&timing, 1),
            pace: Pace::new(&timing),
            fence_cause: None,
            has_lagged: false,
            members: Members::default(),
            separation: Separation::default(),
            state: Arc::default(),
            stores: Stores::default(),
            expects_data_groups: false,
            is_draining: false,
            installing: None,
            next_node_up_id: FIRST_NODE_UP_ID,
            next_read_round: 1,
            outputs: VecDeque::new(),
            wall: WallTime::default(),
            wall_clock: WallClock::default(),
            disks_full: false,
            disk_share: None,
            memory_full: false,
            bug: InjectedBug::default(),
            config,
        };
        control.node_state = NodeState::Starting(PendingNodeUp::new(Moment(0), control.random()));
        control
    }

    /// Switches a bug on, for tests of the checks that have to find it.
    #[cfg(any(test, feature = "plant"))]
    pub fn plant(&mut self, bug: ControlBug) {
        use crate::cluster::lease::LeaseBug;

        self.bug = InjectedBug::new(bug);
        match bug {
            ControlBug::LeaseByOldAnswer => self.holder.plant(LeaseBug::CountsFromAnswer),
            ControlBug::UnconfirmedLeader => self.grantor.plant(LeaseBug::UnconfirmedLeader),
            _ => {}
        }
    }

    /// The next output to carry out. To be called after each input until there is none.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When to call `handle_tick`; `Moment(u64::MAX)` if only another input can bring work.
    pub fn next_deadline(&mut self) -> Moment {
        let down_after = self.config.timing.down_after;
        let installed = self.installing.map(|since| since + down_after);
        let start_at = self.separation.start_at();
        let (node_state, context, _) = self.borrow_parts(Moment(0));
        let node_state = match node_state {
            NodeState::Starting(starting) => start_at.and_then(|start_at| {
                let next = starting.next_deadline().max(installed)?;
                Some(next.max(start_at))
            }),
            NodeState::Running(running) => running.next_deadline(&context),
            NodeState::Emptying { .. } | NodeState::Over => None,
        };
        let all = [
            node_state,
            self.holder.next_deadline(),
            self.grantor.next_deadline(),
            self.proposer.next_deadline(),
            self.stores.relay_deadline(self.state.data_groups()),
        ];
        all.into_iter().flatten().min().unwrap_or(Moment(u64::MAX))
    }

    /// What the node's own `is_ready` comes to.
    #[cfg(test)]
    pub(crate) fn is_ready(&self, now: Moment) -> bool {
        self.stage() == Some(IncarnationStage::Serving) && self.holder.is_ready(now)
    }

    /// Whether clients are served.
    pub fn is_serving(&self, now: Moment) -> bool {
        self.stage() == Some(IncarnationStage::Serving) && self.holder.is_held(now)
    }

    /// Whether the lease has expired, and the node keeps its clients while it waits for the next one.
    pub fn is_paused(&self) -> bool {
        self.holder.has_lapsed()
    }

    /// Whether a snapshot may be installed: no incarnation runs, and no shard has a client.
    pub fn may_install(&self) -> bool {
        matches!(self.node_state, NodeState::Starting(_) | NodeState::Over)
    }

    pub fn incarnation(&self) -> Option<Incarnation> {
        self.running().map(|running| running.incarnation)
    }

    /// This node's slot while it runs an incarnation.
    pub fn slot(&self) -> Option<NodeSlot> {
        self.running().map(|running| running.slot)
    }

    /// The nodes to which this one has a link: their signs of life come twice a second.
    pub fn linked_nodes(&self) -> impl Iterator<Item = NodeId> {
        let running = self.running().into_iter();
        running.flat_map(|running| running.peers.linked())
    }

    /// The nodes that this one needs a link to before it serves again. While there are any, the caller should check them
    /// repeatedly and call [`Self::handle_separation_checked`].
    pub fn separated_from(&self) -> &BTreeSet<NodeId> {
        self.separation.peers()
    }

    /// Whether this node leads.
    pub(crate) fn leads(&self) -> bool {
        self.grantor.leads()
    }

    /// Lets the driver share the state, or take it away between two inputs.
    pub fn state_mut(&mut self) -> &mut Arc<Replica> {
        &mut self.state
    }

    /// The replicated state after the last entry that control was given.
    pub fn state(&self) -> &Replica {
        &self.state
    }

    /// The last index up to which this node has applied the log and all its shards route by it; 0 without an
    /// incarnation.
    pub(crate) fn adopted_index(&mut self) -> Index {
        let Some((running, context, _)) = self.running_with_context(Moment(0)) else {
            return Index(0);
        };
        running.routing.adopted_index(&context)
    }

    /// This node's estimate of the cluster clock; `None` without an incarnation, and before feature level 7.
    pub fn cluster_time(&self, now: Moment) -> Option<ClusterTime> {
        Some(self.clock_estimate()?.read(now))
    }

    /// The estimate that the shards were last given; `None` like [`Self::cluster_time`].
    pub fn clock_estimate(&self) -> Option<ClockEstimate> {
        self.running()?.duties.estimate()
    }

    /// Commands that wait for their answer.
    pub fn unanswered(&self) -> usize {
        self.proposer.len()
    }

    /// How long the oldest committed entry has waited for this node and its shards; zero unless it serves. The caller passes
    /// it to [`Self::handle_peer_lag`] on the other nodes.
    pub fn apply_lag(&self) -> Duration {
        self.pace.lag()
    }

    /// Whether this node proposes far less than it could, because it or a peer applies too slowly.
    pub fn is_overloaded(&self) -> bool {
        self.pace.is_overloaded()
    }

    /// Whether a command of the work lane has waited long since the last call, for any reason.
    pub fn take_long_wait(&mut self) -> bool {
        self.pace.take_long_wait()
    }

    /// Whether publishers have had to wait long for the log since the last call.
    pub fn take_slow_log(&mut self) -> bool {
        match &mut self.node_state {
            NodeState::Running(running) => std::mem::take(&mut running.credit_requests.is_log_slow),
            _ => false,
        }
    }

    /// Why this node has closed all its clients, once for each time.
    pub fn take_fence_cause(&mut self) -> Option<FenceCause> {
        self.fence_cause.take()
    }

    /// For the simulation: releases and ends of interest are proposed one at a time, as they wait under overload.
    pub fn pace_cleanups_singly(&mut self) {
        self.pace.max_cleanups = 1;
    }

    /// SUBSCRIBEs whose SUBACK may not leave yet.
    pub fn waiting_subscribes(&self) -> usize {
        self.running().map_or(0, |running| running.subscribes.len())
    }

    fn running(&self) -> Option<&RunningIncarnation> {
        match &self.node_state {
            NodeState::Running(running) => Some(running),
            _ => None,
        }
    }

    fn stage(&self) -> Option<IncarnationStage> {
        self.running().map(|running| running.stage)
    }

    /// The running incarnation, if there is one, what it needs, and the lease.
    fn running_with_context(
        &mut self,
        now: Moment,
    ) -> Option<(&mut RunningIncarnation, Context<'_>, &mut Holder)> {
        match self.borrow_parts(now) {
            (NodeState::Running(running), context, holder) => Some((running, context, holder)),
            _ => None,
        }
    }

    fn borrow_parts(&mut self, now: Moment) -> (&mut NodeState, Context<'_>, &mut Holder) {
        let context = Context {
            now,
            wall: self.wall,
            wall_clock: self.wall_clock,
            disks_full: self.disks_full || self.memory_full,
            disk_share: self.disk_share,
            memory_full: self.memory_full,
            config: &self.config,
            state: &self.state,
            stores: &mut self.stores,
            proposer: &mut self.proposer,
            pace: &self.pace,
            outputs: &mut self.outputs,
            bug: self.bug,
        };
        (&mut self.node_state, context, &mut self.holder)
    }

    /// The generator SplitMix64. Nonces must differ, but may be guessed.
    fn random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut word = self.random;
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        word ^ (word >> 31)
    }

    /// This node's `NodeUp` was applied.
    fn start_incarnation(&mut self, incarnation: Incarnation, slot: NodeSlot) {
        let hash = HashKey::new(self.random(), self.random());
        self.node_state = NodeState::Running(Box::new(RunningIncarnation::new(
            incarnation,
            slot,
            self.next_read_round,
            hash,
        )));
        self.proposer.start(incarnation);
    }

    /// Ends the incarnation. The shards close all clients without another byte.
    fn end_incarnation(&mut self, mut cause: FenceCause) {
        let NodeState::Running(running) = &self.node_state else {
            return;
        };
        // A node that lags is declared down during its pause, and may first notice that its links are closed.
        let lacks_lease = cause == FenceCause::NoLease
            || self.is_paused()
                && matches!(cause, FenceCause::DeclaredDown | FenceCause::LinksLost);
        if lacks_lease && self.has_lagged {
            cause = FenceCause::ApplyLag;
        }
        self.fence_cause = (running.stage == IncarnationStage::Serving).then_some(cause);
        self.next_read_round = running.read_indexes.next();
        self.outputs.extend(running.spools.resignations());
        self.holder.stop();
        self.proposer.stop();
        self.outputs.push_back(Output::Links { links: None });
        if matches!(running.stage, IncarnationStage::Leaving { .. }) {
            self.node_state = NodeState::Over;
            self.outputs.push_back(Output::Drained);
            return;
        }
        let waiting = self.config.all_shards();
        self.node_state = NodeState::Emptying { waiting };
        for shard in waiting.iter() {
            self.outputs
                .push_back(Output::Shard(shard, ShardEvent::Fence));
        }
    }

    /// A shard has closed all its clients. After the last shard, the node starts its next incarnation.
    fn handle_connections_closed(&mut self, now: Moment, shard: ShardId) {
        let NodeState::Emptying { waiting } = &mut self.node_state else {
            return;
        };
        *waiting = waiting.without(shard);
        if !waiting.is_empty() {
            return;
        }
        if self.is_draining {
            self.node_state = NodeState::Over;
            self.outputs.push_back(Output::Drained);
        } else {
            self.node_state = NodeState::Starting(PendingNodeUp::new(now, self.random()));
        }
    }

    /// Pauses or ends the incarnation if its lease has expired, and ends it if it cannot go on.
    ///
    /// A paused node keeps its clients, sends them nothing, and asks for another lease. That is safe, because the leader
    /// gives none to an incarnation that it has declared down, or that has not applied the log.
    fn check_lease(&mut self, now: Moment) {
        let is_over = self.holder.is_fenced(now);
        let NodeState::Running(running) = &mut self.node_state else {
            return;
        };
        if !running.is_broken && !is_over && !self.holder.has_lapsed() {
            return;
        }
        let (me, timing, voters) = (self.config.node, &self.config.timing, self.members.voters());
        if !self.holder.has_lapsed() {
            self.has_lagged = self.pace.has_stalled(now, timing.fence_after);
        }
        let is_brief = |expired: Moment| now.since(expired) < timing.max_pause();
        // A former leader must not declare a node down to which its successor has since given a lease.
        let may_pause = self.members.is_alone(me)
            || running.stage == IncarnationStage::Serving
                && running.peers.has_linked_majority(me, voters)
                && !running.duties.is_ending_node()
                && self.holder.expired_at().is_some_and(is_brief);
        let cause = if running.is_broken {
            match self.installing {
                Some(_) => FenceCause::Snapshot,
                None => FenceCause::ProposerFull,
            }
        } else if may_pause {
            if is_over {
                self.holder.ask_again(now);
                running.restart_timeouts(now, timing);
            }
            return;
        } else if running.peers.has_lost_majority(voters) {
            FenceCause::LinksLost
        } else {
            FenceCause::NoLease
        };
        self.end_incarnation(cause);
    }

    /// Does what follows from the input that was just handled.
    fn run_due_work(&mut self, now: Moment) {
        self.check_lease(now);
        if !self.stores.is_empty() {
            // Before this node's own appends, which name the end of the relay.
            let timing = (now, self.config.timing.retry_after);
            self.stores
                .propose_relays(timing, self.state.data_groups(), &mut self.outputs);
        }
        self.update_separation();
        let is_separated = !self.separation.peers().is_empty();
        let may_start = self.separation.start_at().is_some_and(|at| now >= at);
        if may_start && matches!(self.node_state, NodeState::Starting(_)) {
            self.propose_node_up(now);
        }
        let down_after = self.config.timing.down_after;
        let is_alone = self.members.is_alone(self.config.node);
        if let Some((running, mut context, holder)) = self.running_with_context(now) {
            running.run_due_work(&mut context, holder.is_held(now));
            // Before the shards have a routing table, the leader would refuse the lease.
            if running.routing.adopted_table() > 0 && !holder.is_started() && !is_separated {
                holder.start(now);
            }
            if let Some(id) = holder.poll(now) {
                // The shards must know of a pause before the next lease lets them deliver.
                if holder.has_lapsed() {
                    running.duties.count_served_time(&mut context, false);
                }
                // Renewals are most of the wake-ups of an idle node.
                if is_alone && running.duties.is_idle(context.state) {
                    holder.postpone(now);
                } else {
                    holder.align(now, context.wall_clock.read(now));
                }
                let renewal = Renewal {
                    node: context.config.node,
                    incarnation: running.incarnation,
                    applied: running.routing.adopted_index(&context),
                    unreachable: running.peers.unreachable(now, down_after),
                    knows: context.config.rises_to.max(context.state.level()),
                };
                context.outputs.push_back(Output::Renew { id, renewal });
            }
        }
        self.update_pace(now);
        while let Some((id, entry)) = self.proposer.poll(now) {
            self.outputs.push_back(Output::Propose { id, entry });
        }
        self.send_lease_answers(now);
        // The work may have found that the incarnation cannot go on.
        self.check_lease(now);
    }

    fn update_pace(&mut self, now: Moment) {
        let is_serving = self.stage() == Some(IncarnationStage::Serving);
        let adopted = is_serving.then(|| self.adopted_index());
        self.pace.update(now, adopted, &self.proposer);
        self.proposer.set_pace(self.pace.batch(), self.pace.round());
    }

    /// A peer no longer keeps this node out once it is linked or has ended. A leader never stays out: without an
    /// incarnation it could not end any node.
    fn update_separation(&mut self) {
        if self.separation.peers().is_empty() {
            return;
        }
        let (leads, state) = (self.leads(), &self.state);
        let linked: BTreeSet<NodeId> = self.linked_nodes().collect();
        self.separation.retain(|peer| {
            let is_up = state
                .node(*peer)
                .is_some_and(|node| node.incarnation.is_some());
            is_up && !linked.contains(peer) && !leads
        });
    }

    fn propose_node_up(&mut self, now: Moment) {
        if self
            .installing
            .is_some_and(|since| now.since(since) < self.config.timing.down_after)
        {
            return;
        }
        self.installing = None;
        let nonce = self.random();
        let id = self.next_node_up_id;
        self.next_node_up_id += 1;
        if let (NodeState::Starting(starting), mut context, _) = self.borrow_parts(now) {
            starting.propose(&mut context, nonce, id);
        }
    }

    fn send_lease_answers(&mut self, now: Moment) {
        while let Some(verdict) = self.grantor.poll(now) {
            self.outputs.push_back(match verdict {
                LeaseDecision::Confirm { id } => Output::Confirm { id },
                LeaseDecision::Grant { reply, granted } => Output::AnswerRenewal { reply, granted },
            });
        }
    }
}
