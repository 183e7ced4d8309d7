//! A node's control while the node is a member that serves: all state that ends with the incarnation.
//!
//! [`super::Control`] creates a [`RunningIncarnation`] when the node's `NodeUp` is applied, and drops it when the
//! incarnation ends. Each input first changes the part that it concerns. Then [`RunningIncarnation::run_due_work`] does
//! what follows.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    cluster::{
        control::{
            Context, Output,
            append_lanes::{AppendLanes, AppendRequest},
            changed_queues::ChangedQueues,
            consumer_assignments::ConsumerAssignments,
            credit_requests::CreditRequests,
            data_group_duties::DataGroupDuties,
            delayed_answers::DelayedAnswers,
            device_reports::DeviceReports,
            dropped_messages::DroppedMessages,
            leader_duties::LeaderDuties,
            local_interest::{InterestState, LocalInterest},
            peers::Peers,
            pending_claims::PendingClaims,
            pending_releases::PendingReleases,
            pending_subscribes::{
                PendingSubscribes, SubscribeConditions, SubscribeRequest, propose_subscriptions,
            },
            publish_proposals::{self, BlockedPublishes},
            read_indexes::ReadIndexes,
            reply_target::ReplyTarget,
            reports::Reports,
            retained_scans::RetainedScans,
            routing::Routing,
        },
        proposer::ProposerFull,
        shard_messages::{ControlRequest, KeptSubscriptions, RequestId, ShardEvent},
    },
    ids::{Epoch, Incarnation, Index, LogPosition, NodeSet, NodeSlot, ShardId, ShardSet},
    protocol::{reason::CloseReason, topic::HashKey},
    state::replica::{Command, Delivery, FeatureLevel, Lane, Outcome},
    time::{Moment, Timing},
};

/// How many may wait for reports: one publish and 16 UNSUBSCRIBEs of each connection that a node can hold.
const MAX_REPORT_WAITERS: usize = (1 + 16) * 128 * 1024;

pub(super) const ALL_NODES: NodeSet = NodeSet(u64::MAX);

/// How long a node that shuts down waits for the progress of its consumers to reach a data group.
const DATA_GROUP_WAIT: Duration = Duration::from_secs(2);

/// What the node does in this incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IncarnationStage {
    /// It waits for the shards to adopt the first routing table, for its first lease, and for a step of the clock.
    Entering,
    Serving,
    /// It shuts down; these shards still have clients.
    Draining {
        waiting: ShardSet,
    },
    /// All clients are gone. The node proposes its own end when all other commands have their answer.
    Leaving {
        has_proposed: bool,
    },
}

/// Who waits until nodes have reported an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReportWaiter {
    /// A connection that changes a topic between log and links.
    Shard(ShardId, RequestId),
    /// A caller of [`super::Control::handle_barrier`], by its `reply`.
    Api(u64),
}

/// One incarnation of this node.
#[derive(Debug)]
pub(super) struct RunningIncarnation {
    pub(super) incarnation: Incarnation,
    pub(super) slot: NodeSlot,
    pub(super) stage: IncarnationStage,
    /// It has to end: a command that must not be lost could not be proposed, or a shard closed its connections without
    /// having been asked.
    pub(super) is_broken: bool,
    pub(super) peers: Peers,
    pub(super) routing: Routing,
    pub(super) read_indexes: ReadIndexes,
    pub(super) local_interest: LocalInterest,
    pub(super) subscribes: PendingSubscribes,
    pub(super) retained_scans: RetainedScans,
    pub(super) duties: LeaderDuties,
    pub(super) changed_queues: ChangedQueues,
    pub(super) device_reports: DeviceReports,
    pub(super) dropped_messages: DroppedMessages,
    pub(super) delayed_answers: DelayedAnswers,
    pub(super) blocked_publishes: BlockedPublishes,
    pub(super) credit_requests: CreditRequests,
    pub(super) spools: ConsumerAssignments,
    pub(super) append_lanes: AppendLanes,
    pub(super) group_duties: DataGroupDuties,
    /// While the node leaves, until when it waits for its commands to data groups.
    leave_at: Option<Moment>,
    pub(super) claims: PendingClaims,
    pub(super) releases: PendingReleases,
    /// The connections whose release comes next, and needs a fence.
    abandoned: BTreeSet<Epoch>,
    /// By the bits of the nodes that they wait for.
    report_waiters: BTreeMap<u64, BTreeSet<(Index, ReportWaiter)>>,
    pub(super) reports: Reports,
    /// The last applied index that changed routes.
    routes_changed_at: Index,
    /// The log was told what this node has in its settings for persistent sessions.
    has_proposed_limits: bool,
}

impl RunningIncarnation {
    pub(super) fn new(
        incarnation: Incarnation,
        slot: NodeSlot,
        first_read: u64,
        hash: HashKey,
    ) -> Self {
        Self {
            incarnation,
            slot,
            stage: IncarnationStage::Entering,
            is_broken: false,
            peers: Peers::default(),
            routing: Routing::new(),
            read_indexes: ReadIndexes::new(first_read),
            local_interest: LocalInterest::new(hash),
            subscribes: PendingSubscribes::default(),
            retained_scans: RetainedScans::default(),
            duties: LeaderDuties::default(),
            changed_queues: ChangedQueues::default(),
            device_reports: DeviceReports::default(),
            dropped_messages: DroppedMessages::default(),
            delayed_answers: DelayedAnswers::default(),
            blocked_publishes: BlockedPublishes::default(),
            credit_requests: CreditRequests::default(),
            spools: ConsumerAssignments::default(),
            append_lanes: AppendLanes::new(incarnation),
            group_duties: DataGroupDuties::default(),
            leave_at: None,
            claims: PendingClaims::default(),
            releases: PendingReleases::default(),
            abandoned: BTreeSet::new(),
            report_waiters: BTreeMap::new(),
            reports: Reports::default(),
            routes_changed_at: incarnation.0.index(),
            has_proposed_limits: false,
        }
    }

    /// Reads routes and peers from the state, since the effects of earlier entries were ignored.
    pub(super) fn rebuild(&mut self, context: &Context<'_>) {
        self.routing.rebuild(context.state, context.bug);
        self.peers
            .rebuild(context.now, context.state, context.config.node);
    }

    /// The node stood still: clients that wait for the log may wait for their whole time again.
    pub(super) fn restart_timeouts(&mut self, now: Moment, timing: &Timing) {
        self.claims.restart_timeouts(now + timing.fence_after);
        self.subscribes.restart_timeouts(now);
    }

    /// The entry at this index changed routes.
    pub(super) fn handle_routes_changed(&mut self, index: Index) {
        self.routes_changed_at = index;
        self.routing.mark_log_changes();
    }

    pub(super) fn handle_request(
        &mut self,
        context: &mut Context<'_>,
        shard: ShardId,
        request: ControlRequest,
    ) {
        let result = match request {
            ControlRequest::TableAdopted(index) => {
                self.routing.handle_adopted(shard, index);
                Ok(())
            }
            ControlRequest::Login(login) => {
                self.claims.add(context, *login);
                Ok(())
            }
            ControlRequest::ClaimantClosed(conn) => {
                self.claims.handle_closed(conn);
                Ok(())
            }
            ControlRequest::PortionTaken => {
                self.changed_queues.handle_portion_taken(context, shard);
                Ok(())
            }
            ControlRequest::Credit => {
                self.credit_requests.add(context, shard);
                Ok(())
            }
            ControlRequest::ExtendHandover(epoch) => self.claims.extend_handover(context, epoch),
            ControlRequest::Release {
                id,
                key,
                epoch,
                publishes_will,
                sent,
                terms,
                why,
            } => {
                self.blocked_publishes.remove_connection(context, epoch);
                let cause = context.release_time(&key).map(|at| (at, why));
                let former = context.state.appending_predecessor(&key, epoch);
                let former = former
                    .filter(|_| publishes_will)
                    .map(|former| (key.clone(), former));
                let mut command = Command::release(key, epoch, publishes_will, sent, terms, cause);
                let is_abandoned = self.abandoned.remove(&epoch);
                if is_abandoned {
                    command = command.fenced(context.state);
                }
                let target = id.map_or(ReplyTarget::Nobody, |id| ReplyTarget::SessionUpdate {
                    shard,
                    id,
                });
                if let Some((key, former)) = former {
                    self.claims
                        .release_after_handover(context, (&key, former), (command, target));
                    return;
                }
                // Without a handover, the client's next claim would not wait for the release. One that discards a will does not
                // wait either, since a failure of this node would publish it; apply drops that of a revoked login anyway.
                let may_wait = id.is_none()
                    && !is_abandoned
                    && (publishes_will || why == CloseReason::AuthRevoked)
                    && context.state.level() >= FeatureLevel::RELEASE_0_4
                    && !self.claims.is_watching(epoch);
                match may_wait {
                    true => self.releases.add(context, epoch, command),
                    false => context.propose_required(Lane::Work, command, target),
                }
            }
            ControlRequest::UpdateSession {
                id: None,
                epoch,
                update,
            } => context.propose_required(
                Lane::Work,
                Command::UpdateSession { epoch, update },
                ReplyTarget::Nobody,
            ),
            ControlRequest::UpdateSession {
                id: Some(id),
                epoch,
                update,
            } => {
                let earlier =
                    (self.subscribes).propose_repeated(context, &mut self.local_interest, epoch);
                let command = Command::UpdateSession { epoch, update };
                context.propose_session_update(shard, id, command);
                earlier
            }
            ControlRequest::Subscribe {
                id,
                space,
                filters,
                keep,
                joins,
            } => self.subscribe(
                context,
                SubscribeRequest {
                    shard,
                    id,
                    space,
                    filters,
                    repeated: None,
                },
                keep,
                joins,
            ),
            ControlRequest::LeaveGroup { epoch, asked } => context.propose_required(
                Lane::Work,
                Command::LeaveGroup { epoch, asked },
                ReplyTarget::Nobody,
            ),
            ControlRequest::Append {
                id,
                partition,
                block,
                is_optional,
                is_tracked,
                publishers,
            } => {
                let request = AppendRequest {
                    shard,
                    id,
                    spool: partition.spool,
                    block,
                    is_optional,
                    is_tracked,
                    publishers,
                };
                self.append_lanes.append(context, request);
                Ok(())
            }
            ControlRequest::AbandonAppends(epoch) => {
                self.abandoned.insert(epoch);
                Ok(())
            }
            ControlRequest::RemainingKeys(keys) => {
                context.propose_required(Lane::Work, keys.into(), ReplyTarget::Nobody)
            }
            ControlRequest::DropWill { key, epoch } => {
                let mut owners = context
                    .state
                    .session(&key)
                    .into_iter()
                    .chain(context.state.former_owner(&key));
                match owners.any(|owner| owner.epoch == epoch && owner.will.is_some()) {
                    true => context.propose_required(
                        Lane::Work,
                        Command::DropWill { key, epoch },
                        ReplyTarget::Nobody,
                    ),
                    false => Ok(()),
                }
            }
            ControlRequest::Progress { partition, done } => {
                self.append_lanes.progress(context, partition, done)
            }
            ControlRequest::ReleaseFilters { space, filters } => {
                filters.iter().try_for_each(|filter| {
                    self.local_interest
                        .remove(context, &mut self.routing, shard, space, filter)
                })
            }
            ControlRequest::Publish { id, message } => {
                let message = (shard, id, message);
                self.blocked_publishes
                    .propose_or_block(context, self.incarnation, message);
                Ok(())
            }
            ControlRequest::Admit {
                id,
                message,
                has_spools,
                bridge,
                key,
                must_retain,
            } => {
                let outcome = match self.append_lanes.objection(context, &message, bridge, key) {
                    Some(refusal) if has_spools => Outcome::Refused(refusal),
                    _ => publish_proposals::admit(context, &message, has_spools, must_retain),
                };
                context.send_to_shard(shard, ShardEvent::PublishResult { id, outcome });
                Ok(())
            }
            ControlRequest::PublishAdmitted { id, message } => {
                context.propose_publish(shard, id, message);
                Ok(())
            }
            ControlRequest::WaitForAllNodes { id, index } => {
                self.wait_for_reports((ALL_NODES, index), ReportWaiter::Shard(shard, id))
            }
            ControlRequest::WaitForNodes { id, index, nodes } => {
                self.wait_for_reports((nodes, index), ReportWaiter::Shard(shard, id))
            }
            ControlRequest::Backlog(epoch) => {
                if let Some((conn, session)) =
                    context.state.persistent_connection(self.incarnation, epoch)
                {
                    self.changed_queues.add_prompt(conn, session);
                    self.changed_queues.send(context);
                }
                Ok(())
            }
            ControlRequest::WatchStream(spool) => {
                self.spools.streams.add(context, spool, shard);
                Ok(())
            }
            ControlRequest::UnwatchStream(spool) => {
                self.spools.streams.remove(spool, shard);
                Ok(())
            }
            ControlRequest::UpdatePositions(updates) => {
                let time = self.duties.estimate().unwrap_or_default().read(context.now);
                let at = context.wall_clock.read(context.now);
                context.propose_required(
                    Lane::Work,
                    Command::UpdatePositions { at, time, updates },
                    ReplyTarget::Nobody,
                )
            }
            ControlRequest::Several(requests) => {
                for request in requests {
                    self.handle_request(context, shard, request);
                }
                Ok(())
            }
            ControlRequest::ConnectionsClosed => {
                self.handle_connections_closed(shard);
                Ok(())
            }
        };
        self.is_broken |= result.is_err();
    }

    /// This node has applied a command of its own.
    pub(super) fn handle_outcome(
        &mut self,
        context: &mut Context<'_>,
        target: ReplyTarget,
        index: Index,
        outcome: Outcome,
    ) {
        match target {
            ReplyTarget::Claim(id) => {
                self.is_broken |= self.claims.handle_outcome(context, id, outcome).is_err();
            }
            ReplyTarget::Release => self.releases.handle_applied(),
            ReplyTarget::Publish { shard, id } => {
                self.delayed_answers.answer(context, (shard, id, outcome))
            }
            ReplyTarget::Append { shard, id } => {
                context.send_to_shard(shard, ShardEvent::AppendResult { id, outcome })
            }
            ReplyTarget::SessionUpdate { shard, id } => {
                context.send_to_shard(shard, ShardEvent::SessionUpdateResult { id, outcome })
            }
            ReplyTarget::Interest(number) => {
                let at = match outcome {
                    Outcome::Done(position) => position.index(),
                    Outcome::Unchanged => index,
                    Outcome::Refused(refusal) => {
                        self.subscribes
                            .handle_interest_refused(context, number, refusal);
                        return;
                    }
                };
                self.local_interest
                    .handle_applied(&mut self.routing, number, at);
                self.subscribes
                    .handle_interest_applied(context.now, number, at);
                self.reports.want(at);
            }
            ReplyTarget::InterestEnd => self.local_interest.handle_end_applied(),
            ReplyTarget::RetainedScan => self.retained_scans.handle_applied(),
            ReplyTarget::Duty(duty) => self.duties.handle_done(duty, outcome),
            ReplyTarget::GroupDuty(duty) => self.group_duties.handle_done(duty),
            ReplyTarget::Api(reply) => context
                .outputs
                .push_back(Output::AnswerCommand { reply, outcome }),
            ReplyTarget::Nobody => {}
        }
    }

    /// All effects of a command are handled.
    pub(super) fn end_command(&mut self) {
        self.delayed_answers.end_command();
        self.changed_queues.end_command();
    }

    pub(super) fn deliver(&self, context: &mut Context<'_>, delivery: &std::sync::Arc<Delivery>) {
        for shard in self
            .routing
            .shards(delivery.space, delivery.topic.as_str())
            .iter()
        {
            context.send_to_shard(shard, ShardEvent::Deliver(delivery.clone()));
        }
    }

    pub(super) fn drain(&mut self, context: &mut Context<'_>) {
        if matches!(
            self.stage,
            IncarnationStage::Entering | IncarnationStage::Serving
        ) {
            self.stage = IncarnationStage::Draining {
                waiting: context.config.all_shards(),
            };
            self.claims.refuse_unproposed(context, CloseReason::Drain);
            context.send_to_all_shards(&ShardEvent::Drain);
        }
    }

    /// Does what follows from the inputs so far: routing tables, answers, reports and proposals.
    pub(super) fn run_due_work(&mut self, context: &mut Context<'_>, has_lease: bool) {
        self.is_broken |= self.releases.propose_due(context).is_err();
        if self.releases.is_waiting() || self.claims.is_waiting() {
            self.local_interest.postpone_ends(context);
        }
        self.is_broken |= self.local_interest.propose_waiting(context).is_err();
        self.peers.update_links(context, self.incarnation);
        let as_of = LogPosition::new(Index(self.routes_changed_at.0 + 1), 0);
        self.routing
            .publish(context, (self.slot, self.incarnation), as_of, &self.peers);
        if self.stage == IncarnationStage::Entering && has_lease && self.routing.adopted_table() > 0
        {
            let is_synchronized = self.duties.synchronize_clock(context);
            self.is_broken |= is_synchronized.is_err();
            if is_synchronized.unwrap_or(false) {
                self.stage = IncarnationStage::Serving;
                context.send_to_all_shards(&ShardEvent::Serve(self.incarnation));
            }
        }
        let adopted = self.routing.adopted_index(context);
        let reached = SubscribeConditions {
            reported: self.peers.lowest_report(adopted),
            table: self.routing.adopted_table(),
        };
        (self.subscribes).follow_lane(context, &mut self.read_indexes, &mut self.reports);
        self.is_broken |= (self.subscribes)
            .answer_due(context, &mut self.local_interest, reached)
            .is_err();
        self.answer_report_waiters(context, adopted);
        self.read_indexes.ask_if_due(context);
        self.delayed_answers.send_due(context);
        if self.stage == IncarnationStage::Serving {
            self.blocked_publishes.propose_unblocked(context);
        } else {
            self.blocked_publishes.refuse_all(context);
        }
        self.credit_requests.grant_due(context);
        self.device_reports.repeat_outdated(context);
        self.changed_queues.send_portions(context);
        self.claims.yields = self.releases.is_waiting();
        self.claims
            .fail_late(context, &self.peers, self.duties.estimate());
        self.propose_session_limits(context);
        if self.stage == IncarnationStage::Serving {
            self.spools.propose_limits(context);
            self.retained_scans.propose_due(context, self.incarnation);
        }
        if !context.state.data_groups().is_unused() {
            self.is_broken |= self.append_lanes.propose_due(context).is_err();
            self.is_broken |= self
                .group_duties
                .propose_due(context, self.incarnation)
                .is_err();
        }
        let report = self
            .reports
            .poll(context.now, adopted, self.routes_changed_at);
        context.outputs.extend(report.map(Output::Report));
        self.propose_own_end(context);
    }

    pub(super) fn next_deadline(&self, context: &Context<'_>) -> Option<Moment> {
        let report = self
            .reports
            .next_deadline(self.routing.adopted_index(context));
        let subscribes = self
            .subscribes
            .next_deadline(context.config.timing.down_after);
        [
            report,
            subscribes,
            self.read_indexes.next_deadline(),
            self.claims.next_deadline(),
            self.device_reports.next_deadline(),
            self.delayed_answers.next_deadline(),
            self.blocked_publishes.next_deadline(),
            self.append_lanes.next_deadline(),
            self.group_duties.next_deadline(context),
            self.leave_at,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// `keep`: what a persistent session is to keep of the subscriptions.
    ///
    /// # Errors
    /// [`ProposerFull`]: an interest could not be proposed.
    fn subscribe(
        &mut self,
        context: &mut Context<'_>,
        mut asked: SubscribeRequest,
        keep: Option<KeptSubscriptions>,
        joins: Vec<Command>,
    ) -> Result<(), ProposerFull> {
        let mut interest = self.local_interest.add(
            context,
            &mut self.routing,
            asked.shard,
            asked.space,
            &asked.filters,
        )?;
        if let Some(keep) = keep {
            let state = context.state;
            (self.subscribes).propose_repeated(context, &mut self.local_interest, keep.epoch)?;
            // On a full disk, clients that come back may repeat the subscriptions that their session has.
            if context.disks_full
                && !state.has_subscriptions(self.incarnation, keep.epoch, &keep.subscriptions)
            {
                let (id, why) = (asked.id, CloseReason::DiskFull);
                context.send_to_shard(asked.shard, ShardEvent::SubscribeFailed { id, why });
                return Ok(());
            }
            let is_applied = |state: &InterestState| matches!(state, InterestState::Applied(_));
            if joins.is_empty()
                && interest.iter().all(is_applied)
                && asked.changes_nothing(context, &keep)
            {
                asked.repeated = Some(keep);
            } else {
                let number = propose_subscriptions(context, &mut self.local_interest, keep)?;
                interest.push(InterestState::Proposed(number));
            }
        }
        for join in joins {
            let number = self.local_interest.next_number();
            context.propose_required(Lane::Work, join, ReplyTarget::Interest(number))?;
            interest.push(InterestState::Proposed(number));
        }
        let table = self.routing.table_with_all_shards();
        self.subscribes
            .add(context, &mut self.read_indexes, asked, &interest, table);
        Ok(())
    }

    fn handle_connections_closed(&mut self, shard: ShardId) {
        match &mut self.stage {
            // Nobody asked for that, so its clients are gone while control counts on them.
            IncarnationStage::Entering | IncarnationStage::Serving => self.is_broken = true,
            IncarnationStage::Draining { waiting } => {
                *waiting = waiting.without(shard);
                if waiting.is_empty() {
                    self.stage = IncarnationStage::Leaving {
                        has_proposed: false,
                    };
                }
            }
            IncarnationStage::Leaving { .. } => {}
        }
    }

    fn answer_report_waiters(&mut self, context: &mut Context<'_>, adopted: Index) {
        self.report_waiters.retain(|nodes, waiters| {
            let reported = self.peers.lowest_report_of(NodeSet(*nodes), adopted);
            while let Some(&(index, waiter)) = waiters.first()
                && index <= reported
            {
                waiters.pop_first();
                match waiter {
                    ReportWaiter::Shard(shard, id) => {
                        context.send_to_shard(shard, ShardEvent::AllNodesReached { id })
                    }
                    ReportWaiter::Api(reply) => {
                        context.outputs.push_back(Output::AllNodesReached { reply })
                    }
                }
            }
            !waiters.is_empty()
        });
    }

    /// Lets somebody wait until these nodes have reported an index.
    ///
    /// # Errors
    /// [`ProposerFull`]: too many wait already.
    pub(super) fn wait_for_reports(
        &mut self,
        (nodes, index): (NodeSet, Index),
        waiter: ReportWaiter,
    ) -> Result<(), ProposerFull> {
        let waiters = self.report_waiters.entry(nodes.0).or_default();
        waiters.insert((index, waiter));
        self.reports.want(index);
        if waiters.len() > MAX_REPORT_WAITERS {
            return Err(ProposerFull);
        }
        Ok(())
    }

    /// Tells the log once what this node has in its settings for persistent sessions, if it had something else before.
    fn propose_session_limits(&mut self, context: &mut Context<'_>) {
        let (state, limits) = (context.state, context.config.session_limits);
        if !self.has_proposed_limits
            && self.stage == IncarnationStage::Serving
            && state.level() >= FeatureLevel::SESSION_LIMITS
        {
            // If too many commands wait, it is tried again after the next input.
            self.has_proposed_limits = state.session_limits_of(self.slot) == Some(&limits) || {
                let command = Command::LimitSessions(limits);
                let done = context
                    .proposer
                    .submit(Lane::Work, command, ReplyTarget::Nobody);
                done.is_ok()
            };
        }
    }

    /// Proposes the node's own end. All other commands need their answer first: if a client's DISCONNECT were lost, its
    /// will would be published.
    fn propose_own_end(&mut self, context: &mut Context<'_>) {
        if self.stage
            != (IncarnationStage::Leaving {
                has_proposed: false,
            })
            || !context.proposer.is_empty()
            || self.releases.is_waiting()
        {
            return;
        }
        if self.append_lanes.is_empty()
            || *self.leave_at.get_or_insert(context.now + DATA_GROUP_WAIT) <= context.now
        {
            self.leave_at = None;
            self.stage = IncarnationStage::Leaving { has_proposed: true };
            let (node, incarnation) = (context.config.node, self.incarnation);
            let command = Command::EndNode { node, incarnation };
            let done = context.propose_required(Lane::Liveness, command, ReplyTarget::Nobody);
            self.is_broken |= done.is_err();
        }
    }
}
