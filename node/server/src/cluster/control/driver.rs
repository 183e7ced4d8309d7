//! The task around core's `Control`.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use mainstay_core::{
    cluster::{
        control::{Config, Control, GroupProposal, Output},
        lease::LeaseEnd,
        proposer,
    },
    forwarding::Assignment,
    ids::{Incarnation, Index, NodeId, NodeSlot},
    state::{
        replica::{Command, Outcome, Replica},
        spools::PartitionId,
    },
    time::{ClockEstimate, Moment},
};
use tokio::{
    runtime,
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

use super::stall_watch::StallWatch;
use crate::{
    cluster::{
        control::{
            Handle, Inbox,
            handle::SharedControl,
            inbox::{ASKS, HandleRequest},
            metrics,
        },
        links::{
            HubHandle,
            carrier::{PeerEvent, ShardSender},
        },
        monitoring::Tails,
        raft,
    },
    runtime::{
        overload,
        tasks::{Kind, Tasks, block_in_place, clock},
    },
};

/// Results of read indexes, renewals and confirmations on their way back. Core starts a few of each per second, and all
/// time out, so the channel never holds its senders for long.
const RESULTS: usize = 256;
/// Inputs of one kind handled in one go before others get their turn.
const RUN: usize = 256;
/// Raft gets the thread after this much work. Tokio would let control handle 128 batches first, which in a mass disconnect can
/// outlast the election timeout.
const YIELD_AFTER: Duration = Duration::from_millis(50);

/// Runs of applied entries handled in one go; each is up to 64 entries of 512 commands.
const APPLIED_RUNS: usize = 8;
const MANY_EFFECTS: usize = 50_000;
/// Commands would wait for their lane's pause anyway. So after requests that only propose, the next ones do not wake control if it
/// has a deadline within this time.
const REQUEST_DELAY: Duration = Duration::from_millis(3);
/// A shard with a full mailbox is looked at again after this.
const CONGESTED_PAUSE: Duration = Duration::from_millis(2);
/// Replaces a deadline that never comes, which an `Instant` cannot hold.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// Metrics of the agreed state are taken so often: scrapes are seconds apart.
const MEASURE_EVERY: Duration = Duration::from_secs(1);
/// Between two checks whether the peers that keep this node out are reachable again.
const SEPARATION_CHECK_PAUSE: Duration = Duration::from_millis(500);

/// What the driver works with.
#[derive(Debug)]
pub struct Parts {
    /// Carries proposals, reads and renewals.
    pub raft: raft::RaftHandle,
    pub shards: Arc<dyn ShardSender>,
    /// They get the messages that go through the log.
    pub tails: Tails,
    pub hub: HubHandle,
    /// Gets a channel for each integration that this node begins to own.
    pub assignments: mpsc::Sender<watch::Receiver<Assignment>>,
    /// The shared end of the lease.
    pub lease_end: LeaseEnd,
    /// Where everything comes from.
    pub inbox: Inbox,
    /// Starts the requests' tasks …
    pub tasks: Tasks,
    /// … on this runtime.
    pub runtime: runtime::Handle,
}

/// A module that control cannot go on without has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{module} has stopped")]
pub(crate) struct EndedModule {
    module: &'static str,
}

/// Owns core's control and its channels.
#[derive(Debug)]
pub struct Driver {
    control: Control,
    parts: Parts,
    asks: mpsc::Receiver<HandleRequest>,
    results: mpsc::Receiver<Done>,
    result_sender: mpsc::Sender<Done>,
    /// Results of proposals; polled here, since a task for each entry is expensive. The lanes bound their number.
    proposals: FuturesUnordered<BoxFuture<'static, Done>>,
    shared: Arc<SharedControl>,
    drained: watch::Sender<bool>,
    grants: HashMap<u64, oneshot::Sender<bool>>,
    answers: HashMap<u64, oneshot::Sender<Option<Outcome>>>,
    barriers: HashMap<u64, oneshot::Sender<()>>,
    readers: Vec<(Index, oneshot::Sender<Arc<Replica>>)>,
    install: Option<raft::PrepareInstall>,
    forwarders: HashMap<PartitionId, watch::Sender<Assignment>>,
    next: u64,
    /// Replaces the state of `control` while that is released.
    placeholder: Arc<Replica>,
    incarnation: Option<Incarnation>,
    separated_from: BTreeSet<NodeId>,
    is_checking_separation: bool,
    is_paused: bool,
    /// When the metrics of the agreed state are due again.
    measure_at: Moment,
    left_queues: metrics::QueueCounters,
    stall_watch: StallWatch,
}

/// What became of something that the driver started.
#[derive(Debug)]
enum Done {
    Proposed(u64, Result<Index, proposer::ProposeError>),
    ProposedToGroup(GroupProposal, Option<u64>),
    ReadIndex(u64, Option<Index>),
    Renewed(u64, bool),
    Confirmed(u64, Option<Index>),
    SeparationChecked(bool),
    Reader(Option<Index>, oneshot::Sender<Arc<Replica>>),
}

/// What has woken the driver.
enum Input {
    Applied(Vec<raft::AppliedRun>),
    Groups(Vec<raft::GroupEvent>),
    Result(Done),
    GroupView,
    Renewal(raft::IncomingRenewal),
    Peers(Vec<PeerEvent>),
    Install(raft::PrepareInstall),
    Asks(Vec<HandleRequest>),
    /// Requests of shards, or the timer.
    Other,
}

impl Driver {
    /// Makes the driver and its handle; nothing happens before [`Driver::run`].
    pub fn new(config: Config, seed: u64, parts: Parts) -> (Self, Handle) {
        let (ask_sender, asks) = mpsc::channel(ASKS);
        let (result_sender, results) = mpsc::channel(RESULTS);
        let (drained, drained_receiver) = watch::channel(false);
        let shared = Arc::new(SharedControl {
            lease_end: parts.lease_end.clone(),
            timing: config.timing,
            serving: AtomicBool::new(false),
            served_once: AtomicBool::new(false),
            is_level_rising: AtomicBool::new(false),
            level_awaited_since: OnceLock::new(),
            cluster_time: AtomicU64::new(0),
            clock: ArcSwap::default(),
            state: parts.raft.shared_state(),
            stalls: ArcSwap::default(),
            reports: [const { AtomicU64::new(0) }; NodeSlot::MAX as usize],
        });
        let handle = Handle {
            asks: ask_sender,
            shared: shared.clone(),
            drained: drained_receiver,
            raft: parts.raft.clone(),
            token: None,
        };
        let mut control = Control::new(config, parts.lease_end.clone(), seed);
        if parts.raft.expects_data_groups() {
            control.expect_data_groups();
        }
        let driver = Self {
            control,
            parts,
            asks,
            results,
            result_sender,
            proposals: FuturesUnordered::new(),
            shared,
            drained,
            grants: HashMap::new(),
            answers: HashMap::new(),
            barriers: HashMap::new(),
            readers: Vec::new(),
            install: None,
            forwarders: HashMap::new(),
            next: 0,
            placeholder: Arc::default(),
            incarnation: None,
            separated_from: BTreeSet::new(),
            is_checking_separation: false,
            is_paused: false,
            measure_at: Moment::default(),
            left_queues: metrics::QueueCounters::default(),
            stall_watch: StallWatch::default(),
        };
        (driver, handle)
    }

    /// Runs until the channels of the node's other modules are closed.
    ///
    /// Boxed, because an `async fn` is compiled with its caller's optimization level.
    pub(crate) fn run(self) -> BoxFuture<'static, Result<(), EndedModule>> {
        Box::pin(self.run_loop())
    }

    /// Starts [`Self::run`] from this crate, so that no unoptimized code wraps each poll.
    pub fn spawn(self) {
        let (tasks, runtime) = (self.parts.tasks.clone(), self.parts.runtime.clone());
        tasks.spawn_on(&runtime, Kind::Control, self.run());
    }

    async fn run_loop(mut self) -> Result<(), EndedModule> {
        self.control.handle_wall_clock(clock::now(), clock::wall());
        self.handle_group_view();
        let mut timer = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        let mut timer_set_to = None;
        let mut were_proposals = false;
        let (mut woke_at, mut since_yield) = (clock::nanos(), Duration::ZERO);
        loop {
            self.carry_out().await;
            let now = clock::now();
            // A deadline that is due gives a millisecond to whatever else is ready.
            let mut deadline = self
                .control
                .next_deadline()
                .max(now + Duration::from_millis(1));
            // Deliveries wait in the log while a shard is far behind; the lease ends a node that stays so.
            let has_room = !self.parts.shards.is_congested();
            if !has_room {
                deadline = deadline.min(now + CONGESTED_PAUSE);
            }
            // Most inputs leave the deadline as it is, and setting a timer can wake another thread.
            if timer_set_to.replace(deadline) != Some(deadline) {
                let wait = deadline.since(now).min(MAX_WAIT);
                timer.as_mut().reset(Instant::now() + wait);
            }
            let delays_requests =
                std::mem::take(&mut were_proposals) && deadline <= now + REQUEST_DELAY;
            let is_released = has_room && self.incarnation.is_some();
            if is_released {
                *self.control.state_mut() = Arc::clone(&self.placeholder);
                self.shared.state.release();
            }
            // Only after the release, or apply would have to copy the state.
            since_yield += Duration::from_nanos(clock::nanos().saturating_sub(woke_at));
            if since_yield >= YIELD_AFTER {
                since_yield = Duration::ZERO;
                tokio::task::yield_now().await;
            }
            let inbox = &mut self.parts.inbox;
            let mut applied = Vec::new();
            let mut of_groups = Vec::new();
            let mut requests = Vec::new();
            let mut peers = Vec::new();
            let mut asks = Vec::new();
            // No branch is preferred: whichever is always ready would starve renewals, reports or a drain.
            let input = tokio::select! {
                count = inbox.applied.recv_many(&mut applied, APPLIED_RUNS), if has_room => {
                    if count == 0 { return self.ended("the consensus") }
                    Input::Applied(applied)
                }
                1.. = inbox.groups.recv_many(&mut of_groups, APPLIED_RUNS) => Input::Groups(of_groups),
                Some(result) = self.results.recv() => Input::Result(result),
                Some(result) = self.proposals.next() => Input::Result(result),
                changed = inbox.group_view.changed() => {
                    if changed.is_err() { return self.ended("the consensus") }
                    Input::GroupView
                }
                Some(renewal) = inbox.renewals.recv() => Input::Renewal(renewal),
                count = inbox.requests.recv_many(&mut requests, RUN), if !delays_requests && !inbox.requests.is_closed() => {
                    if count == 0 { return self.ended("a shard") }
                    Input::Other
                }
                count = inbox.peers.recv_many(&mut peers, RUN) => {
                    if count == 0 { return self.ended("the link manager") }
                    Input::Peers(peers)
                }
                Some(install) = inbox.installs.recv() => Input::Install(install),
                1.. = self.asks.recv_many(&mut asks, RUN) => Input::Asks(asks),
                () = &mut timer => {
                    timer_set_to = None;
                    Input::Other
                }
            };
            if is_released && self.reacquire_state(&input).await.is_none() {
                return self.ended("the consensus");
            }
            woke_at = clock::nanos();
            self.handle_input(input);
            self.take_waiting_renewals();
            self.take_waiting_results();
            if delays_requests {
                let waiting = std::iter::from_fn(|| self.parts.inbox.requests.try_recv().ok());
                requests.extend(waiting.take(RUN));
            }
            if !requests.is_empty() {
                were_proposals = requests.len() < RUN
                    && requests.iter().all(|(_, request)| request.only_proposes());
                // Claims are compared by the time of day, which may just have been set.
                self.control.handle_wall_clock(clock::now(), clock::wall());
                self.control.handle_requests(clock::now(), requests);
            }
            // Leases are measured by what is committed, also where this node's own apply lags. At least each
            // renewal comes through here, so it is looked at some times within `stall_after`.
            self.control.handle_committed(self.parts.raft.committed());
            let raft = &self.parts.raft;
            self.control.handle_disks(raft.are_disks_full());
            self.control.handle_memory(raft.is_memory_full());
            if let Some(share) = raft.disk_share() {
                self.control.handle_disk_share(share.get());
            }
            let now = clock::now();
            self.control.handle_tick(now);
            if now >= self.measure_at {
                let interval = MEASURE_EVERY + now.since(self.measure_at);
                self.measure_at = now + MEASURE_EVERY;
                metrics::record(self.control.state(), &mut self.left_queues);
                let is_log_slow = self.control.take_slow_log();
                // Commands also wait for a slow disk or a missing leader, but then apply is mostly idle.
                let is_apply_busy = overload::take_apply_time() >= interval / 2;
                let is_apply_behind = self.control.take_long_wait() && is_apply_busy;
                if self.control.is_overloaded() || is_apply_behind {
                    overload::note(overload::Cause::Apply);
                } else if is_log_slow {
                    overload::note(overload::Cause::Log);
                }
                overload::record_metrics(self.control.apply_lag());
                let time = self.control.cluster_time(now);
                metrics::record_groups(self.control.state(), time);
                let lost = self.parts.raft.lost_chunks();
                self.control.handle_lost_chunks(&lost);
                self.stall_watch
                    .update(now, self.control.state(), &lost, &self.shared);
                self.shared
                    .cluster_time
                    .store(time.unwrap_or_default().0, Ordering::Relaxed);
                self.control.handle_wall_clock(clock::now(), clock::wall());
                self.parts.raft.hear(self.control.linked_nodes());
                self.parts.raft.set_level(self.control.state().level());
                // A node that joins learns it from the members.
                self.control.handle_rises_to(self.parts.raft.rises_to());
            }
        }
    }

    /// Takes back the state that was released. If apply has changed it, its run comes before `input`.
    async fn reacquire_state(&mut self, input: &Input) -> Option<()> {
        if let Some(state) = self.shared.state.reacquire() {
            *self.control.state_mut() = state;
        } else if let Input::Applied(runs) = input {
            *self.control.state_mut() = Arc::clone(&runs[0].state);
        } else {
            let run = self.parts.inbox.applied.recv().await?;
            *self.control.state_mut() = Arc::clone(&run.state);
            self.handle_applied(vec![run]);
        }
        Some(())
    }

    /// Heartbeats must not wait for a new incarnation, which builds all routes, or for the effects of a broadcast.
    fn may_take_long(&self, runs: &[raft::AppliedRun]) -> bool {
        let entries = runs.iter().flat_map(|run| &run.applied);
        self.incarnation.is_none()
            || entries.map(|entry| entry.effects.len()).sum::<usize>() >= MANY_EFFECTS
    }

    fn handle_input(&mut self, input: Input) {
        match input {
            Input::Applied(runs) if self.may_take_long(&runs) => {
                block_in_place(|| self.handle_applied(runs))
            }
            Input::Applied(runs) => self.handle_applied(runs),
            Input::Groups(events) => events
                .into_iter()
                .for_each(|event| self.handle_group_event(event)),
            Input::Result(result) => self.handle_result(result),
            Input::GroupView => self.handle_group_view(),
            Input::Renewal(renewal) => self.queue_renewal(renewal),
            Input::Peers(events) => events.into_iter().for_each(|event| self.handle_peer(event)),
            Input::Install(install) => {
                self.install = Some(install);
                self.control.handle_snapshot_request(clock::now());
            }
            Input::Asks(asks) => asks.into_iter().for_each(|ask| self.handle_ask(ask)),
            Input::Other => {}
        }
    }

    fn queue_renewal(&mut self, (renewal, reply): raft::IncomingRenewal) {
        let name = self.name();
        self.grants.insert(name, reply);
        self.control.queue_renewal(clock::now(), name, renewal);
    }

    /// A busy leader gets only a few turns a second. With one renewal per turn, the queue would grow until every lease has expired.
    fn take_waiting_renewals(&mut self) {
        for _ in 0..self.parts.inbox.renewals.len() {
            if let Ok(renewal) = self.parts.inbox.renewals.try_recv() {
                self.queue_renewal(renewal);
            }
        }
    }

    /// Confirmations and grants are among them, and must not wait for a turn each.
    fn take_waiting_results(&mut self) {
        for _ in 0..self.results.len() {
            if let Ok(result) = self.results.try_recv() {
                self.handle_result(result);
            }
        }
    }

    /// A closed channel is the end of its module: expected when the node stops, a failure at any other time.
    fn ended(&self, module: &'static str) -> Result<(), EndedModule> {
        if self.parts.tasks.stop().is_cancelled() {
            Ok(())
        } else {
            Err(EndedModule { module })
        }
    }

    fn handle_group_view(&mut self) {
        let group_view = self.parts.inbox.group_view.borrow_and_update().clone();
        let now = clock::now();
        self.control
            .handle_members(now, group_view.members, group_view.voters);
        self.control
            .handle_leadership(now, group_view.leads, group_view.term);
    }

    fn name(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn handle_applied(&mut self, runs: Vec<raft::AppliedRun>) {
        for mut run in runs {
            if run.state.applied() < run.index {
                Arc::make_mut(&mut run.state).skip(run.index);
            }
            let time = || self.control.cluster_time(clock::now()).unwrap_or_default();
            self.parts.tails.handle_applied(&run.applied, time);
            self.control
                .handle_applied(clock::now(), run.applied, run.state);
        }
        let state = Arc::clone(self.control.state_mut());
        self.shared.state.set_handled(Arc::clone(&state));
        let applied = state.applied();
        for (_, reader) in self.readers.extract_if(.., |(index, _)| *index <= applied) {
            // A reader that went away needs no answer.
            let _gone = reader.send(state.clone());
        }
    }

    fn handle_group_event(&mut self, event: raft::GroupEvent) {
        let now = clock::now();
        match event {
            raft::GroupEvent::Applied(group, mut run) => {
                if run.state.applied() < run.index {
                    Arc::make_mut(&mut run.state).skip(run.index);
                }
                self.control
                    .handle_group_applied(now, group, &run.applied, run.state);
            }
            raft::GroupEvent::Leadership(group, leadership) => {
                self.control.handle_group_leadership(now, group, leadership)
            }
            raft::GroupEvent::Stopped(group) => self.control.handle_group_stopped(now, group),
            raft::GroupEvent::Propose(edit) => {
                let name = self.name();
                let _is_taken =
                    self.control
                        .handle_command(now, name, Command::DataGroups(Box::new(edit)));
            }
        }
    }

    fn handle_result(&mut self, result: Done) {
        let now = clock::now();
        match result {
            Done::Proposed(id, outcome) => self.control.handle_proposed(now, id, outcome),
            Done::ProposedToGroup(proposal, progress) => {
                self.control.handle_group_proposed(now, proposal, progress)
            }
            Done::ReadIndex(id, index) => self.control.handle_read_index(now, id, index),
            Done::Renewed(id, granted) => {
                self.control
                    .handle_peer_lag(self.parts.raft.peer_apply_lag());
                self.control.handle_renewed(now, id, granted);
            }
            Done::Confirmed(id, index) => {
                // This starts the next round, which then covers them too.
                self.take_waiting_renewals();
                self.control.handle_confirmed(clock::now(), id, index);
            }
            Done::SeparationChecked(are_reachable) => {
                self.is_checking_separation = false;
                self.control.handle_separation_checked(now, are_reachable);
            }
            Done::Reader(Some(index), reader) => {
                if index <= self.control.state().applied() {
                    let _gone = reader.send(Arc::clone(self.control.state_mut()));
                } else {
                    self.readers.push((index, reader));
                }
            }
            Done::Reader(None, _) => {}
        }
    }

    fn handle_peer(&mut self, event: PeerEvent) {
        let now = clock::now();
        match event {
            PeerEvent::Report {
                slot,
                incarnation,
                index,
            } => {
                self.shared.reports[usize::from(slot.0)].store(index.0, Ordering::Relaxed);
                self.control.handle_report(now, slot, incarnation, index);
            }
            PeerEvent::Link {
                slot,
                incarnation,
                state,
            } => {
                self.control.handle_link(now, slot, incarnation, state);
            }
        }
    }

    fn handle_ask(&mut self, ask: HandleRequest) {
        match ask {
            HandleRequest::Propose { command, reply } => {
                let name = self.name();
                if self.control.handle_command(clock::now(), name, command) {
                    self.answers.insert(name, reply);
                } else {
                    // A caller that went away needs no answer.
                    let _gone = reply.send(None);
                }
            }
            HandleRequest::Barrier { index, reply } => {
                let name = self.name();
                // Dropped if it was not taken: its caller learns that no incarnation runs.
                if self.control.handle_barrier(clock::now(), name, index) {
                    self.barriers.insert(name, reply);
                }
            }
            HandleRequest::Read { reply } => {
                let raft = self.parts.raft.clone();
                self.start(async move { Done::Reader(raft.read_index().await, reply) });
            }
            HandleRequest::Drain => self.control.handle_drain(clock::now()),
        }
    }

    async fn carry_out(&mut self) {
        while let Some(output) = self.control.poll_output() {
            self.carry_out_one(output).await;
        }
        if let Some(cause) = self.control.take_fence_cause() {
            overload::note_fence(cause);
        }
        if self.control.incarnation() != self.incarnation {
            self.incarnation = self.control.incarnation();
            // Commands of the ended incarnation are never answered; their callers must not wait for it.
            self.answers.clear();
            self.barriers.clear();
            if let Some(incarnation) = self.incarnation {
                self.parts.raft.set_incarnation(incarnation);
                self.left_queues.begin(self.control.state());
            }
        }
        if self.control.may_install()
            && let Some(install) = self.install.take()
        {
            // The state machine waits for this; if it is gone, the node is ending.
            let _gone = install.answer.send(());
        }
        self.check_separation();
        self.publish_clock();
        let serving = self.control.is_serving(clock::now());
        let is_paused = self.control.is_paused();
        match (std::mem::replace(&mut self.is_paused, is_paused), is_paused) {
            (false, true) => overload::note_pause(),
            (true, false) if serving => {
                tracing::info!("the lease was renewed; the node serves its clients again")
            }
            _ => {}
        }
        self.shared.serving.store(serving, Ordering::Relaxed);
        self.parts.raft.set_serving(serving);
        if serving {
            self.shared.served_once.store(true, Ordering::Relaxed);
        }
    }

    /// Without an estimate, the clock stands still at its last step.
    fn publish_clock(&self) {
        let estimate = self
            .control
            .clock_estimate()
            .unwrap_or_else(|| ClockEstimate {
                time: self.control.state().time().unwrap_or_default(),
                ..ClockEstimate::default()
            });
        if **self.shared.clock.load() != estimate {
            self.shared.clock.store(Arc::new(estimate));
        }
    }

    /// Publishes which peers keep this node out, and checks them for as long as there are any.
    fn check_separation(&mut self) {
        let peers = self.control.separated_from();
        if *peers != self.separated_from {
            self.separated_from.clone_from(peers);
            self.parts.raft.set_separated_from(peers.clone());
        }
        if peers.is_empty() || self.is_checking_separation {
            return;
        }
        self.is_checking_separation = true;
        let (raft, peers) = (self.parts.raft.clone(), peers.clone());
        self.start(async move {
            let pause = tokio::time::sleep(SEPARATION_CHECK_PAUSE);
            Done::SeparationChecked(tokio::join!(raft.are_reachable(&peers), pause).0)
        });
    }

    async fn carry_out_one(&mut self, output: Output) {
        let raft = &self.parts.raft;
        match output {
            Output::Shard(shard, event) => self.parts.shards.push_event(shard, event),
            Output::Propose { id, entry } => {
                // Handed over here, in order; only its result is awaited.
                let fate = raft.propose(&entry);
                self.proposals.push(Box::pin(async move {
                    let fate = fate.await.map_err(|error| match error {
                        raft::ProposeError::NotLeader => proposer::ProposeError::NotLeader,
                        raft::ProposeError::Unknown => proposer::ProposeError::Unknown,
                    });
                    Done::Proposed(id, fate)
                }));
            }
            Output::ReadIndex { id } => {
                let raft = raft.clone();
                self.start(async move { Done::ReadIndex(id, raft.read_index().await) });
            }
            Output::Renew { id, renewal } => {
                raft.set_apply_lag(self.control.apply_lag());
                let (raft, timing) = (raft.clone(), self.shared.timing);
                self.start(async move {
                    Done::Renewed(id, raft.renew_and_watch_leader(renewal, timing).await)
                });
            }
            Output::Confirm { id } => {
                let raft = raft.clone();
                self.start(async move { Done::Confirmed(id, raft.confirm().await) });
            }
            Output::AnswerRenewal { reply, granted } => {
                if let Some(reply) = self.grants.remove(&reply) {
                    let _gone = reply.send(granted);
                }
            }
            Output::AnswerCommand { reply, outcome } => {
                if let Some(reply) = self.answers.remove(&reply) {
                    let _gone = reply.send(Some(outcome));
                }
            }
            Output::AllNodesReached { reply } => {
                if let Some(reply) = self.barriers.remove(&reply) {
                    let _gone = reply.send(());
                }
            }
            Output::Links { links } => self.parts.hub.set_links(links).await,
            Output::Report(index) => self.parts.hub.report(index),
            Output::Forward {
                partition,
                assignment,
            } => self.assign(partition, assignment).await,
            Output::ProposeToGroup { proposal, entry } => {
                let progress = raft.propose_to_group(proposal.group, &entry);
                self.proposals.push(Box::pin(async move {
                    Done::ProposedToGroup(proposal, progress.await)
                }));
            }
            Output::Drained => {
                self.drained.send_replace(true);
            }
        }
    }

    async fn assign(&mut self, partition: PartitionId, assignment: Option<Assignment>) {
        match (assignment, self.forwarders.get(&partition)) {
            (None, _) => drop(self.forwarders.remove(&partition)),
            (Some(assignment), Some(forwarder)) => drop(forwarder.send_replace(assignment)),
            (Some(assignment), None) => {
                let (sender, receiver) = watch::channel(assignment);
                self.forwarders.insert(partition, sender);
                // Its receiver is gone only when the node stops.
                let _gone = self.parts.assignments.send(receiver).await;
            }
        }
    }

    fn start(&self, work: impl Future<Output = Done> + Send + 'static) {
        let results = self.result_sender.clone();
        self.parts
            .tasks
            .spawn_on(&self.parts.runtime, Kind::Request, async move {
                // The driver is gone only when the node is.
                let _gone = results.send(work.await).await;
                Ok::<(), std::convert::Infallible>(())
            });
    }
}
