//! What the leader does for the cluster: it ends nodes, removes what ended nodes and deleted resources left, advances
//! the cluster's clock, ends sessions whose time is over, raises the feature level, and says what spaces may have.
//!
//! `inputs.rs` runs this on the leader when something that it depends on may have changed. Every node counts the
//! time that the cluster served, and steps the clock once before it serves. What is to be done follows from the replicated state and from the leases
//! alone, so that a new leader goes on where the last one stopped.

use std::{collections::BTreeSet, time::Duration};

use crate::{
    cluster::{
        control::{
            Context, ControlBug,
            countable_time::CountableTime,
            reply_target::{Duty, ReplyTarget},
        },
        proposer::ProposerFull,
        shard_messages::ShardEvent,
    },
    ids::{Incarnation, NodeId},
    limits::{CLOCK_STEP, CLOCK_STEP_MOST, DEADLINE_RESOLUTION},
    state::{
        catalog::{Change, Edit},
        replica::{Command, FeatureLevel, Lane, Outcome, Replica},
    },
    time::{ClockEstimate, ClusterTime, Moment, WallTime},
};

/// Deleted resources whose remains are removed at once. More would fill the lane that also ends nodes.
const MAX_PURGES: usize = 8;

/// The shortest time between two steps of the cluster clock, unless a session ends with the next one. Each step
/// costs a log entry.
const MIN_CLOCK_STEP: Duration = Duration::from_secs(1);

/// The longest time between two steps while stored messages with an expiry are recent. A restart loses the time since the last step, which only the
/// wall clock then counts.
const STORING_CLOCK_STEP: Duration = Duration::from_secs(5);

/// The leader's duties, and how long this node has served.
#[derive(Debug, Default)]
pub(super) struct LeaderDuties {
    /// Those whose command is proposed and not yet applied.
    proposed: BTreeSet<Duty>,
    served: CountableTime,
    /// The reading after which a step was requested, and the longest time for which it may be put off.
    requested_step: Option<(ClusterTime, Duration)>,
    /// What the shards were last told.
    estimate: Option<ClockEstimate>,
    /// Whether the last count found that time was missed.
    is_interrupted: bool,
    synchronization: Synchronization,
    /// When the next sweep, expiry or purge may be proposed while a node lags.
    next_paced: Moment,
}

/// Whether this node's estimate of the clock agrees with those of the other nodes.
///
/// A new incarnation has missed the time since the last step. A deadline that it set would pass early by that much, when a
/// node that counted this time takes the next step. So the node takes a reset step before it serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Synchronization {
    #[default]
    Pending,
    /// Another step came first, which may be an old one that this node applied late. After a second proposal any step is
    /// recent; insisting on its own could keep a distant node from serving while the leader steps often.
    Repeating,
    Done,
}

impl LeaderDuties {
    /// Proposes what is due. `nodes` are to be ended, `former` ones to be forgotten; `level` is a feature level that all members know and the cluster
    /// does not use yet.
    ///
    /// # Errors
    /// [`ProposerFull`]: a command could not be proposed.
    pub(super) fn propose_due(
        &mut self,
        context: &mut Context<'_>,
        nodes: Vec<(NodeId, Incarnation)>,
        former: Vec<NodeId>,
        level: Option<FeatureLevel>,
    ) -> Result<(), ProposerFull> {
        for (node, incarnation) in nodes {
            let command = Command::EndNode { node, incarnation };
            self.propose(context, Duty::EndNode(incarnation), command)?;
        }
        for node in former {
            let command = Command::ForgetNode { node };
            self.propose(context, Duty::ForgetNode(node), command)?;
        }
        // A sweep dates wills by the clock, so it waits for an applied step: a proposed one may be outdated and do nothing.
        let awaits_step =
            self.step_interval(context.state).is_zero() && self.next_step(context.state).is_some();
        for incarnation in context.state.ended().filter(|_| !awaits_step) {
            let command = Command::Sweep { incarnation };
            self.propose(context, Duty::Sweep(incarnation), command)?;
        }
        if let Some(level) = level {
            self.propose(context, Duty::RaiseLevel, Command::RaiseLevel { level })?;
        }
        let limits = context.config.space_limits;
        if context.state.level() >= FeatureLevel::SPACES && context.state.space_limits() != limits {
            let command = Command::LimitSpaces(limits);
            self.propose(context, Duty::LimitSpaces, command)?;
        }
        self.propose_clock_commands(context)?;
        let purges = self.proposed.iter();
        let mut purges = purges.filter(|duty| matches!(duty, Duty::Purge(_))).count();
        for id in context.state.catalog().deleting() {
            if purges == MAX_PURGES {
                break;
            }
            if self.proposed.contains(&Duty::Purge(id)) {
                continue;
            }
            let command = Command::Change(Box::new(Change {
                at: WallTime::default(),
                edit: Edit::Purge { id },
                operation: None,
            }));
            self.propose(context, Duty::Purge(id), command)?;
            purges += 1;
        }
        Ok(())
    }

    /// Whether no step of the clock is due soon. Duties have no timer: they are checked at each input and lease renewal.
    pub(super) fn is_idle(&self, state: &Replica) -> bool {
        let Some(time) = state.time() else {
            return false;
        };
        let soon = time + Duration::from_millis(self.served.since(time)) + 2 * MIN_CLOCK_STEP;
        let expiry = state.persistent_sessions().next_message_expiry();
        self.step_interval(state) == CLOCK_STEP
            && (state.next_end().into_iter().chain(expiry)).all(|end| end > soon)
    }

    /// Whether a command that declares a node down is not applied yet.
    pub(super) fn is_ending_node(&self) -> bool {
        (self.proposed.iter()).any(|duty| matches!(duty, Duty::EndNode(_)))
    }

    pub(super) fn estimate(&self) -> Option<ClockEstimate> {
        self.estimate
    }

    /// The command of a duty is applied: it can be proposed again if there is more to do.
    pub(super) fn handle_done(&mut self, duty: Duty, outcome: Outcome) {
        self.proposed.remove(&duty);
        if duty == Duty::SynchronizeClock {
            self.synchronization = match (self.synchronization, outcome) {
                (Synchronization::Pending, Outcome::Unchanged) => Synchronization::Repeating,
                _ => Synchronization::Done,
            };
        }
    }

    /// For a node that has its first lease: proposes a step of the clock. Returns whether the node may serve.
    ///
    /// # Errors
    /// [`ProposerFull`]: the step could not be proposed.
    pub(super) fn synchronize_clock(
        &mut self,
        context: &mut Context<'_>,
    ) -> Result<bool, ProposerFull> {
        self.count_served_time(context, true);
        // Without estimates, every deadline counts from the next step.
        let Some(from) = context.state.time().filter(|_| self.estimate.is_some()) else {
            self.synchronization = Synchronization::Done;
            return Ok(true);
        };
        if self.synchronization == Synchronization::Done {
            return Ok(true);
        }
        let millis = Replica::RESET_STEP_MILLIS;
        let command = Command::AdvanceClock { from, millis };
        self.propose(context, Duty::SynchronizeClock, command)?;
        Ok(false)
    }

    /// Proposes a command, unless the last one for the same duty is still under way.
    fn propose(
        &mut self,
        context: &mut Context<'_>,
        duty: Duty,
        command: Command,
    ) -> Result<(), ProposerFull> {
        let may_publish = matches!(duty, Duty::Sweep(_) | Duty::Expire | Duty::Purge(_));
        // These are repeated for as long as there is work, as fast as the leader applies them. While a node lags, one is
        // proposed for each report of its lag.
        if may_publish && context.pace.is_lagging() && !self.proposed.contains(&duty) {
            if context.now < self.next_paced {
                return Ok(());
            }
            self.next_paced = context.now + context.config.timing.renew;
        }
        if self.proposed.insert(duty) {
            let dates_presence =
                matches!(duty, Duty::Sweep(_)) && context.state.level() >= FeatureLevel::MQTT5;
            // A delayed will may have an expiry, which counts from now.
            let dates_wills = may_publish && context.state.has_delayed_wills_to_date();
            if dates_presence
                || dates_wills
                || may_publish && !context.state.integrations().routes().is_empty()
            {
                let clock = Command::SetWallClock(context.wall_clock.read(context.now));
                context.propose_required(Lane::Liveness, clock, ReplyTarget::Nobody)?;
            }
            context.propose_required(Lane::Liveness, command, ReplyTarget::Duty(duty))?;
        }
        Ok(())
    }

    /// A node has come up and has no estimate of the clock yet, or has ended and leaves wills.
    pub(super) fn handle_nodes_changed(&mut self, state: &Replica) {
        self.request_step(state, Duration::ZERO);
    }

    /// See [`crate::state::replica::Effect::DeadlineStored`].
    pub(super) fn handle_deadline_stored(&mut self, state: &Replica) {
        self.request_step(state, MIN_CLOCK_STEP);
    }

    fn request_step(&mut self, state: &Replica, within: Duration) {
        if let Some(time) = state
            .time()
            .filter(|_| state.level() >= FeatureLevel::MQTT5)
        {
            self.requested_step = Some((time, within.min(self.step_interval(state))));
        }
    }

    /// How long after the last step the next one is due, unless something ends earlier.
    fn step_interval(&self, state: &Replica) -> Duration {
        match self.requested_step {
            Some((after, within)) if Some(after) == state.time() => within,
            // The time of a session that has lost its connection begins with the next step.
            _ if state.awaits_step() => MIN_CLOCK_STEP,
            // Streams drop old records at each step.
            _ => {
                let latest = state.latest_publish();
                let is_recent = latest.0 > 0 && state.time() < Some(latest + 2 * CLOCK_STEP);
                let longest = if is_recent {
                    STORING_CLOCK_STEP
                } else {
                    CLOCK_STEP
                };
                (state.streams().retention_interval())
                    .map_or(longest, |wanted| wanted.clamp(MIN_CLOCK_STEP, longest))
            }
        }
    }

    /// Counts the time in which this node serves, and tells the shards. All nodes do, so that a new leader need not begin at 0.
    pub(super) fn count_served_time(&mut self, context: &mut Context<'_>, serves: bool) {
        let (serves, lease) = if context.bug.has(ControlBug::StandstillCounted) {
            (true, Duration::MAX)
        } else {
            (serves, context.config.timing.fence_after)
        };
        let missed = self.served.count(context.now, serves, lease);
        // A node with a lease applies an entry within `stall_after` of its commit, and a commit at any supported latency is faster.
        let max_carry = context.config.timing.stall_after;
        let last_reset = context.state.last_clock_reset();
        (self.served).follow(context.state.time(), last_reset, max_carry);
        let Some(stepped) = context
            .state
            .time()
            .filter(|_| context.state.level() >= FeatureLevel::MQTT5)
        else {
            return;
        };
        if self.estimate.is_none() {
            // The level may have risen just now, and estimates differ until the next step.
            self.request_step(context.state, Duration::ZERO);
        }
        let time = stepped + Duration::from_millis(self.served.since(stepped));
        let lasts = context.config.timing.fence_after;
        let mut interrupted_until = self.interrupted_until(context, time, missed);
        let was_interrupted = std::mem::replace(&mut self.is_interrupted, missed.is_some());
        if let Some(known) = self
            .estimate
            .filter(|_| missed.is_some() && !was_interrupted)
        {
            // Members of groups notice an interruption by a change of this time, also if an earlier one reaches further.
            interrupted_until =
                interrupted_until.max(known.interrupted_until + Duration::from_millis(1));
        }
        let is_outdated = |known: ClockEstimate| {
            (known.read(context.now), known.interrupted_until) != (time, interrupted_until)
                || context.now.since(known.at) >= lasts / 2
        };
        if self.estimate.is_none_or(is_outdated) {
            let estimate = ClockEstimate {
                time,
                at: context.now,
                until: context.now + lasts,
                interrupted_until,
            };
            self.estimate = Some(estimate);
            context.send_to_all_shards(&ShardEvent::Clock(estimate));
        }
    }

    /// See [`ClockEstimate::interrupted_until`]. `time` is the new estimate, and `missed` the time that it has not counted just now.
    fn interrupted_until(
        &self,
        context: &Context<'_>,
        time: ClusterTime,
        missed: Option<Duration>,
    ) -> ClusterTime {
        let (state, timing) = (context.state, &context.config.timing);
        let known = self.estimate.unwrap_or_default();
        // The shards have dated messages up to this time.
        let before = known.read(context.now);
        let latest = if self.synchronization != Synchronization::Done {
            if state.level() < FeatureLevel::RELEASE_0_7 {
                // No message has a deadline by the wall clock yet.
                return known.interrupted_until;
            }
            if state.data_groups().iter().next().is_some() {
                // Estimates may have run until the next step was due, during its commit, and for one more lease.
                time + CLOCK_STEP + 2 * timing.down_after
            } else if state.nodes().nth(1).is_none() {
                state.latest_publish() + DEADLINE_RESOLUTION
            } else {
                // The messages of other nodes may be on their way to the log.
                time.max(state.latest_publish()) + timing.stall_after
            }
        } else if missed.is_none() && before.since(time) <= DEADLINE_RESOLUTION {
            return known.interrupted_until;
        } else if state.nodes().nth(1).is_none() {
            before
        } else {
            // Other nodes may have gone on, and may have been ahead. A longer interruption ends the incarnation.
            let longest = timing.fence_after + timing.max_pause();
            before.max(time + missed.unwrap_or_default().min(longest)) + timing.stall_after
        };
        known.interrupted_until.max(latest)
    }

    fn propose_clock_commands(&mut self, context: &mut Context<'_>) -> Result<(), ProposerFull> {
        let queues = context.state.persistent_sessions();
        let is_over = match context.state.time() {
            None => {
                context.wall != WallTime::default()
                    && queues.has_expired_by_time_of_day(context.wall)
            }
            Some(time) => context.state.next_end().is_some_and(|end| end <= time),
        };
        if is_over
            || queues.has_ended()
            || context.state.is_limiting_sessions()
            || context.state.catalog().is_passing_roles()
        {
            self.propose(context, Duty::Expire, Command::Expire { at: context.wall })?;
        }
        self.propose_step(context)
    }

    fn propose_step(&mut self, context: &mut Context<'_>) -> Result<(), ProposerFull> {
        if let Some((from, millis)) = self.next_step(context.state) {
            let command = Command::AdvanceClock { from, millis };
            self.propose(context, Duty::AdvanceClock, command)?;
        }
        Ok(())
    }

    /// The step that the cluster's clock is to take now, if any: from which reading on, and how many milliseconds. It
    /// is due when something ends by it, or after [`Self::step_interval`].
    fn next_step(&self, state: &Replica) -> Option<(ClusterTime, u32)> {
        let time = state.time()?;
        let passed = Duration::from_millis(self.served.since(time));
        let expiry = state.persistent_sessions().next_message_expiry();
        let ends = (state.next_end().into_iter().chain(expiry))
            .any(|end| end > time && end <= time + passed);
        let is_due = ends || passed >= self.step_interval(state);
        // A leader that has not served yet dates the wills of a sweep by the clock, so it must reset the others' estimates.
        if self.served.is_reset_due() || is_due && self.synchronization != Synchronization::Done {
            return Some((time, Replica::RESET_STEP_MILLIS));
        }
        let millis = u32::try_from(passed.min(CLOCK_STEP_MOST).as_millis()).unwrap_or(u32::MAX);
        (is_due && millis > Replica::RESET_STEP_MILLIS).then_some((time, millis))
    }
}
