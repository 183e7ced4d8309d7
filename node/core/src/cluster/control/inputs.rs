//! The inputs of control, a function for each (requests of shards are handled by `running_incarnation`: `handle_request`).
//!
//! Called by the node's control task, or by the simulation. Functions that act for a running incarnation check
//! its lease first.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use crate::{
    cluster::{
        control::{
            Control, ControlBug, FenceCause, LinkState, Output, Renewal,
            consumer_assignments::consumer_shard,
            node_state::NodeState,
            read_indexes::ReadRound,
            reply_target::ReplyTarget,
            running_incarnation::{ALL_NODES, IncarnationStage, ReportWaiter},
        },
        lease::LeaseRequest,
        proposer::ProposeError,
        routing_table::Peer,
        shard_messages::{ControlRequest, ShardEvent},
    },
    ids::{Incarnation, Index, NodeId, NodeSlot, ShardId},
    state::replica::{
        AppliedEntry, Command, Departure, Effect, FeatureLevel, Lane, Outcome, Refusal, Replica,
    },
    time::{Moment, WallClock, WallTime},
};

impl Control {
    /// This node has applied entries; `state` is the state after the last of them. No entries with a newer state mean
    /// that a snapshot was installed.
    pub fn handle_applied(
        &mut self,
        now: Moment,
        applied: Vec<AppliedEntry>,
        state: impl Into<Arc<Replica>>,
    ) {
        let state = state.into();
        self.check_lease(now);
        let incarnation = self.incarnation();
        let is_install = applied.is_empty() && state.applied() > self.state.applied();
        // The first state may come from a snapshot, with nodes of which no effect tells.
        let mut has_nodes_changed = is_install || self.state.applied() == Index(0);
        let before = std::mem::replace(&mut self.state, state).applied();
        if let NodeState::Running(running) = &mut self.node_state {
            let delivered = running.peers.lowest_report(before);
            running.claims.deliveries.add(&applied, delivered);
            running.changed_queues.begin_entries(&applied);
        }
        for entry in applied {
            for effect in &entry.effects {
                has_nodes_changed |=
                    matches!(effect, Effect::NodeUp { .. } | Effect::NodeDown { .. });
                self.handle_effect(now, entry.index, effect);
            }
        }
        if let Some((running, mut context, _)) = self.running_with_context(now) {
            running.changed_queues.end_entries(&mut context);
            running.dropped_messages.send(&mut context);
            running.append_lanes.handle_state(&mut context);
            running
                .spools
                .send_changes(&mut context, running.incarnation);
        }
        if is_install {
            self.installing = None;
            // Its clients would miss the effects of the entries that the snapshot replaces. Callers avoid this by
            // `may_install`.
            if let Some((running, ..)) = self.running_with_context(now) {
                running.is_broken = true;
            }
        }
        if has_nodes_changed {
            let up = || (self.state.nodes()).filter_map(|n| Some((n.id, n.slot, n.incarnation?)));
            self.grantor.handle_nodes(now, up());
            self.pace.handle_nodes(up().count());
            if let Some((running, context, _)) = self.running_with_context(now) {
                running.duties.handle_nodes_changed(context.state);
            }
        }
        self.proposer.handle_applied(self.state.applied());
        self.grantor.handle_applied(now, self.state.applied());
        let is_new = self.incarnation() != incarnation;
        if is_new && let Some((running, context, _)) = self.running_with_context(now) {
            running.rebuild(&context);
        }
        self.run_leader_duties(now);
        self.run_due_work(now);
    }

    pub fn handle_request(&mut self, now: Moment, shard: ShardId, request: ControlRequest) {
        self.handle_requests(now, [(shard, request)]);
    }

    /// Requests that are handled together share log entries and routing tables.
    pub fn handle_requests(
        &mut self,
        now: Moment,
        requests: impl IntoIterator<Item = (ShardId, ControlRequest)>,
    ) {
        for (shard, request) in requests {
            self.check_lease(now);
            if let Some((running, mut context, _)) = self.running_with_context(now) {
                running.handle_request(&mut context, shard, request);
            } else if matches!(request, ControlRequest::ConnectionsClosed) {
                self.handle_connections_closed(now, shard);
            }
        }
        self.run_due_work(now);
    }

    /// Proposes a command of the API or the local socket. [`Output::AnswerCommand`] with the same `reply` follows when
    /// this node has applied it. `false` if it was not taken: no incarnation runs, or too many commands wait. If the
    /// incarnation ends before the answer, none comes, and the command may be applied or not.
    pub fn handle_command(&mut self, now: Moment, reply: u64, mut command: Command) -> bool {
        self.check_lease(now);
        if let Some(refusal) = self.refusal_of(&command) {
            let outcome = Outcome::Refused(refusal);
            self.outputs
                .push_back(Output::AnswerCommand { reply, outcome });
            return true;
        }
        let taken = self
            .running_with_context(now)
            .is_some_and(|(running, context, _)| {
                let inner = match &mut command {
                    Command::WithToken { command, .. } => command,
                    other => other,
                };
                if let Command::EndSession(end) = inner {
                    end.at = running.duties.estimate().map(|clock| clock.read(now));
                }
                context
                    .proposer
                    .submit(Lane::Work, command, ReplyTarget::Api(reply))
                    .is_ok()
            });
        self.run_due_work(now);
        taken
    }

    /// The API waits until every node that is up has reported this index. [`Output::AllNodesReached`] with the same
    /// `reply` follows. `false` if no incarnation runs; if it ends before the answer, none comes.
    pub fn handle_barrier(&mut self, now: Moment, reply: u64, index: Index) -> bool {
        self.check_lease(now);
        let taken = self.running_with_context(now).is_some();
        if let Some((running, ..)) = self.running_with_context(now) {
            running.is_broken |= running
                .wait_for_reports((ALL_NODES, index), ReportWaiter::Api(reply))
                .is_err();
        }
        self.run_due_work(now);
        taken
    }

    /// The answer to [`Output::Propose`]: where the entry was committed.
    pub fn handle_proposed(&mut self, now: Moment, id: u64, outcome: Result<Index, ProposeError>) {
        self.check_lease(now);
        self.proposer.handle_proposed(now, id, outcome);
        if let NodeState::Starting(starting) = &mut self.node_state {
            starting.handle_proposed(now, id, outcome.ok(), self.config.timing.retry_after / 8);
        }
        self.run_due_work(now);
    }

    /// The answer to [`Output::ReadIndex`]; `None` if the leader could not be asked, or was not confirmed.
    pub fn handle_read_index(&mut self, now: Moment, id: u64, index: Option<Index>) {
        self.check_lease(now);
        if let Some((running, context, _)) = self.running_with_context(now) {
            match index {
                Some(index) => {
                    running.read_indexes.handle_answered(ReadRound(id));
                    if running.subscribes.handle_read_index(ReadRound(id), index) {
                        running.reports.want(index);
                    }
                }
                None => running.read_indexes.handle_failed(&context, ReadRound(id)),
            }
        }
        self.run_due_work(now);
    }

    /// The answer to [`Output::Renew`]; `granted` is `false` too if none came.
    pub fn handle_renewed(&mut self, now: Moment, id: u64, granted: bool) {
        self.check_lease(now);
        let was_paused = self.is_paused();
        self.holder.handle_renewed(now, id, granted);
        if was_paused && let NodeState::Running(running) = &mut self.node_state {
            running.restart_timeouts(now, &self.config.timing);
        }
        self.count_served_time(now);
        self.run_due_work(now);
    }

    /// To be called whenever this node begins or ceases to lead, and when the term changes.
    pub fn handle_leadership(&mut self, now: Moment, leads: bool, term: u64) {
        self.check_lease(now);
        if leads {
            self.grantor.became_leader(now, term);
        } else {
            self.grantor.lost_leadership();
        }
        self.run_leader_duties(now);
        self.run_due_work(now);
    }

    /// The newest feature level to which the cluster may rise by itself, as far as this node is concerned: in place of
    /// [`super::Config::rises_to`].
    pub fn handle_rises_to(&mut self, level: FeatureLevel) {
        self.config.rises_to = level;
    }

    /// What Raft has committed. To be called whenever that changes, or at least several times during `stall_after`: leases
    /// and apply lag are measured by it.
    pub fn handle_committed(&mut self, index: Index) {
        self.grantor.handle_committed(index);
        self.pace.handle_committed(index);
    }

    /// The highest [`Control::apply_lag`] that another node has reported recently. To be called at each renewal.
    pub fn handle_peer_lag(&mut self, lag: Duration) {
        self.pace.handle_peer_lag(lag);
    }

    /// A node, maybe this one, asks for a lease. [`Output::AnswerRenewal`] with the same `reply` follows.
    pub fn handle_renewal(&mut self, now: Moment, reply: u64, renewal: Renewal) {
        self.queue_renewal(now, reply, renewal);
        self.run_due_work(now);
    }

    /// As [`Self::handle_renewal`], but only the next input starts the confirmation, so that a batch of renewals shares one.
    pub fn queue_renewal(&mut self, now: Moment, reply: u64, renewal: Renewal) {
        self.check_lease(now);
        let Renewal {
            node,
            incarnation,
            applied,
            unreachable,
            knows,
        } = renewal;
        if self.state.departure(node) == Some(Departure::Removed) {
            // It was taken for dead. It ends without a lease, and is then dropped.
            let granted = false;
            self.outputs
                .push_back(Output::AnswerRenewal { reply, granted });
            return;
        }
        self.members.handle_known_level(node, incarnation, knows);
        let ask = LeaseRequest {
            node,
            incarnation,
            applied,
            unreachable,
        };
        self.grantor.handle_renewal(now, reply, ask);
    }

    /// The newest membership in this node's log, learners included. To be called whenever it changes.
    pub fn handle_members(
        &mut self,
        now: Moment,
        members: BTreeSet<NodeId>,
        voters: BTreeSet<NodeId>,
    ) {
        self.check_lease(now);
        self.members.set(members, voters);
        self.run_leader_duties(now);
        self.run_due_work(now);
    }

    /// The answer to [`Output::Confirm`]: the read index, or `None` if no majority has confirmed.
    pub fn handle_confirmed(&mut self, now: Moment, id: u64, read_index: Option<Index>) {
        self.check_lease(now);
        self.grantor.handle_confirmed(now, id, read_index);
        self.run_leader_duties(now);
        self.run_due_work(now);
    }

    /// Another node has applied the log up to this index, and all its shards route by it. A repeated index shows that the node
    /// is alive.
    pub fn handle_report(
        &mut self,
        now: Moment,
        slot: NodeSlot,
        incarnation: Incarnation,
        index: Index,
    ) {
        self.check_lease(now);
        if let Some((running, ..)) = self.running_with_context(now) {
            running.peers.handle_report(now, slot, incarnation, index);
            running.reports.want(index);
        }
        self.run_due_work(now);
    }

    /// A link to another node has changed.
    pub fn handle_link(
        &mut self,
        now: Moment,
        slot: NodeSlot,
        incarnation: Incarnation,
        state: LinkState,
    ) {
        self.check_lease(now);
        if let NodeState::Running(running) = &mut self.node_state
            && running.peers.handle_link(now, slot, incarnation, state)
        {
            let has_lost_majority = running.peers.has_lost_majority(self.members.voters());
            if has_lost_majority && self.holder.is_held(now) {
                self.holder.give_up();
            }
            match state {
                LinkState::Connected => self.grantor.handle_link(incarnation, false),
                LinkState::Refused => self.grantor.handle_link(incarnation, true),
                LinkState::Reset => {}
            }
        }
        self.run_leader_duties(now);
        self.run_due_work(now);
    }

    /// Whether this node and all of [`Control::separated_from`] can connect to each other.
    pub fn handle_separation_checked(&mut self, now: Moment, are_reachable: bool) {
        self.separation.handle_checked(are_reachable);
        self.run_due_work(now);
    }

    /// The process is to exit. The shards close their clients, then the node proposes its own end, then
    /// [`Output::Drained`] follows. The caller has to bound the time.
    pub fn handle_drain(&mut self, now: Moment) {
        self.check_lease(now);
        self.is_draining = true;
        if let Some((running, mut context, _)) = self.running_with_context(now) {
            running.drain(&mut context);
        } else if matches!(self.node_state, NodeState::Starting(_)) {
            self.node_state = NodeState::Over;
            self.outputs.push_back(Output::Drained);
        }
        self.run_due_work(now);
    }

    /// Raft wants to install a snapshot. The incarnation ends; [`Control::may_install`] says when the shards are empty.
    pub fn handle_snapshot_request(&mut self, now: Moment) {
        self.installing = Some(now);
        if let Some((running, ..)) = self.running_with_context(now) {
            running.is_broken = true;
        }
        self.run_due_work(now);
    }

    /// The time of day. It must not end sessions, since a node's clock may be wrong; only
    /// [`ControlBug::TimeOfDayTrusted`] uses it.
    pub fn handle_wall(&mut self, wall: WallTime) {
        if self.bug.has(ControlBug::TimeOfDayTrusted) {
            self.wall = wall;
        }
    }

    /// The wall clock, which dates presence changes, and messages and events for integrations. To be called before the first input, and then
    /// about once a second.
    pub fn handle_wall_clock(&mut self, now: Moment, wall: WallTime) {
        let clock = WallClock::new(now, wall);
        if clock.differs_from(self.wall_clock) {
            self.wall_clock = clock;
            let (_, mut context, _) = self.borrow_parts(now);
            context.send_to_all_shards(&ShardEvent::WallClock(clock));
        }
    }

    /// Whether the disks of some log's majority are nearly full. If so, commands that make the metadata state larger are refused,
    /// since every node stores that, and messages wait for a while.
    pub fn handle_disks(&mut self, full: bool) {
        self.disks_full = full;
    }

    /// The same for the memory of any member, which also stops appends to data groups.
    pub fn handle_memory(&mut self, full: bool) {
        self.memory_full = full;
    }

    /// The bytes of this node's disk that the spools of one log may take.
    pub fn handle_disk_share(&mut self, bytes: u64) {
        self.disk_share = Some(bytes);
    }

    pub fn handle_tick(&mut self, now: Moment) {
        self.check_lease(now);
        self.grantor.handle_applied(now, self.state.applied());
        self.run_leader_duties(now);
        self.run_due_work(now);
    }

    fn refusal_of(&self, command: &Command) -> Option<Refusal> {
        // It would follow the resignation, after which this node may get the group again.
        if let Command::ForwardedFrom(partition, ..) | Command::ForwardedWithReplay(partition, ..) =
            command
            && self
                .state
                .data_groups()
                .group_of(*partition)
                .is_some_and(|group| group.is_resigning())
        {
            return Some(Refusal::StaleEpoch);
        }
        ((self.disks_full || self.memory_full) && command.grows()).then_some(Refusal::DiskFull)
    }

    /// Acts on an effect of an applied entry. Without a running incarnation only nodes that come and go matter.
    fn handle_effect(&mut self, now: Moment, index: Index, effect: &Effect) {
        match *effect {
            Effect::NodeUp {
                node,
                slot,
                incarnation,
                nonce,
            } => {
                self.handle_node_up(
                    now,
                    index,
                    Peer {
                        node,
                        slot,
                        incarnation,
                    },
                    nonce,
                );
                return;
            }
            Effect::NodeDown {
                node,
                slot,
                incarnation,
            } => {
                self.handle_node_down(
                    now,
                    index,
                    Peer {
                        node,
                        slot,
                        incarnation,
                    },
                );
                return;
            }
            _ => {}
        }
        let Some((running, mut context, _)) = self.running_with_context(now) else {
            return;
        };
        let own = running.incarnation;
        match effect {
            Effect::Answer {
                incarnation,
                lane,
                sequence,
                outcome,
            } if *incarnation == own => {
                if let Some(target) = context.proposer.handle_answer(*lane, *sequence) {
                    running.handle_outcome(&mut context, target, index, *outcome);
                }
                running.end_command();
            }
            Effect::Answer { .. } => running.end_command(),
            Effect::SlowSubscriber { session } => running
                .delayed_answers
                .handle_long_queue(&context, *session),
            Effect::Gap {
                incarnation,
                lane,
                expected,
            } if *incarnation == own => {
                context.proposer.handle_gap(now, *lane, *expected);
            }
            Effect::SessionLost {
                incarnation,
                conn,
                epoch,
                why,
            } => {
                let (conn, epoch, why) = (*conn, *epoch, *why);
                let is_own = *incarnation == own;
                if let Some(key) = context.state.handed_over_session(*incarnation, epoch) {
                    if is_own {
                        running
                            .claims
                            .begin_handover(&mut context, key, conn, epoch);
                        running.is_broken |=
                            running.releases.expedite(&mut context, epoch).is_err();
                    }
                    return;
                }
                if is_own {
                    running
                        .blocked_publishes
                        .remove_connection(&mut context, epoch);
                    context.send_to_shard(conn.shard, ShardEvent::SessionLost { conn, epoch, why });
                }
                // The new owner needs the former one's acknowledgements before it sends from the queue.
                if running.claims.is_watching(epoch) {
                    running.changed_queues.send(&mut context);
                    running.is_broken |= running.claims.end_handover(&mut context, epoch).is_err();
                }
            }
            Effect::DeviceOffline {
                incarnation,
                principal,
            } if *incarnation == own => {
                (running.device_reports).report_disconnect(&mut context, *principal);
            }
            Effect::Claimed {
                incarnation,
                client,
                epoch,
                date,
            } if *incarnation != own => {
                let recent = &mut running.claims.recent;
                recent.add_remote(&context, (*client, *epoch), *date);
            }
            // The answer follows.
            Effect::Claimed { .. } => {}
            Effect::Deliver(delivery) => {
                running.claims.recent.handle_delivery(delivery);
                running.deliver(&mut context, delivery);
            }
            Effect::Interest {
                space,
                filter,
                nodes,
            } => {
                running.routing.set_nodes(*space, filter, *nodes);
                running.handle_routes_changed(index);
            }
            Effect::QueuedFilter(route) => {
                running.routing.set_queued(route);
                running.handle_routes_changed(index);
            }
            Effect::QueueChanged {
                incarnation,
                conn,
                session,
            } => {
                running.blocked_publishes.handle_queue_changed(*session);
                if *incarnation == own {
                    running.changed_queues.add(*conn, *session);
                }
            }
            Effect::PathChanged {
                incarnation,
                conn,
                session,
            } => {
                running.handle_routes_changed(index);
                // At once, so that the shard knows of the change before it gets the next message.
                if *incarnation == own {
                    running.changed_queues.add_prompt(*conn, *session);
                    running.changed_queues.send(&mut context);
                }
            }
            Effect::RetainedScanPaused { incarnation, epoch } if *incarnation == own => {
                running.retained_scans.handle_paused(*epoch);
            }
            Effect::MessagesDropped {
                incarnation,
                reason,
                copies,
            } if *incarnation == own => running.dropped_messages.add(*reason, *copies),
            Effect::MessagesDiscarded {
                incarnation,
                discard,
                copies,
            } if *incarnation == own => running.dropped_messages.discards.add(**discard, *copies),
            Effect::GroupLeft { spool, login } => {
                let (spool, login) = (*spool, *login);
                let shard = consumer_shard(&context, spool);
                context.send_to_shard(shard, ShardEvent::GroupLeft { spool, login });
            }
            Effect::GroupChanged(spool) | Effect::IntegrationChanged(spool) => {
                running.spools.handle_changed(*spool);
                running.handle_routes_changed(index);
            }
            Effect::SpoolChanged(spool) => running.spools.handle_changed(*spool),
            Effect::HeldSpoolsChanged => running.routing.mark_log_changes(),
            Effect::DataGroupChanged => running.spools.handle_data_group_changed(),
            Effect::DeadlineStored => running.duties.handle_deadline_stored(context.state),
            Effect::Catalog { revoked } => {
                if let Some(revoked) = revoked {
                    running.routing.revoke(*revoked, index);
                }
                running.handle_routes_changed(index);
            }
            // They are for another node.
            Effect::Gap { .. }
            | Effect::DeviceOffline { .. }
            | Effect::MessagesDropped { .. }
            | Effect::MessagesDiscarded { .. }
            | Effect::RetainedScanPaused { .. } => {}
            // They were handled above.
            Effect::NodeUp { .. } | Effect::NodeDown { .. } => {}
            // They are for the storage of messages.
            Effect::MessageQueued(_) | Effect::ChunkSealed(_) => {}
        }
    }

    fn handle_node_up(&mut self, now: Moment, index: Index, peer: Peer, nonce: u64) {
        if peer.node == self.config.node {
            let is_mine =
                matches!(&self.node_state, NodeState::Starting(own) if own.nonce == nonce);
            if is_mine && self.installing.is_none() {
                self.start_incarnation(peer.incarnation, peer.slot);
            }
        } else if let Some((running, ..)) = self.running_with_context(now) {
            running.peers.add(now, peer);
            running.handle_routes_changed(index);
        }
    }

    fn handle_node_down(&mut self, now: Moment, index: Index, peer: Peer) {
        if peer.node == self.config.node {
            if let Some(running) = self.running()
                && running.incarnation == peer.incarnation
            {
                let down_after = self.config.timing.down_after;
                let unlinked = match running.stage {
                    IncarnationStage::Serving => {
                        let unlinked = running.peers.unlinked(now, down_after);
                        unlinked.map(|peer| peer.node).collect()
                    }
                    _ => Vec::new(),
                };
                self.separation.handle_ended(unlinked, now + down_after);
                self.end_incarnation(FenceCause::DeclaredDown);
            }
        } else if let Some((running, ..)) = self.running_with_context(Moment(0)) {
            running.peers.remove(peer.slot, peer.incarnation);
            running.handle_routes_changed(index);
        }
    }

    /// In every stage: a node that drains still dates deadlines, which would pass early if its estimate stood still.
    fn count_served_time(&mut self, now: Moment) {
        let serves = self.holder.is_held(now);
        if let Some((running, mut context, _)) = self.running_with_context(now) {
            running.duties.count_served_time(&mut context, serves);
        }
    }

    /// Does what only the leader has to do. Without a running incarnation it cannot propose anything, but it finds out
    /// which nodes are to be ended, so that it gives them no lease.
    fn run_leader_duties(&mut self, now: Moment) {
        let mut due = self.grantor.nodes_to_end(now);
        // Declaring another node down would end this one's pause, so that waits for its next lease.
        due.retain(|(node, _)| *node == self.config.node || !self.is_paused());
        self.count_served_time(now);
        if !self.grantor.leads() || self.is_draining {
            return;
        }
        let level = self.members.next_level(&self.state);
        let former = self.members.to_forget(&self.state).collect();
        let groups = self.state.data_groups();
        let awaits_groups = self.expects_data_groups && groups.iter().next().is_none();
        let may_switch = !groups.is_unused() && !awaits_groups;
        if let Some((running, mut context, _)) = self.running_with_context(now) {
            running.is_broken |= running
                .duties
                .propose_due(&mut context, due, former, level)
                .is_err();
            if may_switch && let Some(clock) = running.duties.estimate() {
                running.is_broken |= running
                    .group_duties
                    .propose_switch(&mut context, clock.read(now))
                    .is_err();
            }
        }
    }
}
