//! What the parts of control need to do their work: the time, the replicated state, the proposer and the outputs.
//!
//! [`super::Control`] makes a [`Context`] for each input. Nothing here decides anything.

use std::collections::VecDeque;

use crate::{
    cluster::{
        control::{
            Config, ControlBug, Output, pace::Pace, reply_target::ReplyTarget, stores::Stores,
        },
        proposer::{Proposer, ProposerFull},
        shard_messages::{RequestId, ShardEvent},
    },
    ids::{Incarnation, SessionKey, ShardId},
    limits::{BATCH_COMMANDS, WILL_COPY_BYTES},
    state::{
        injected_bug::InjectedBug,
        replica::{
            Command, FeatureLevel, Lane, LoggedPublish, Outcome, Refusal, Replica, SessionUpdate,
        },
    },
    time::{Moment, WallClock, WallTime},
};

/// Putting a message into this many queues takes about as long as applying another command.
const COPIES_PER_COMMAND: usize = 64;
/// With fewer persistent sessions or retained messages, no command is worth the lookup of its fan-out.
const LARGE_STATE: usize = 1_024;

/// Borrowed from [`super::Control`] while one input is handled.
pub(super) struct Context<'a> {
    pub(super) now: Moment,
    /// The time by which sessions end before the cluster has a clock. 0, by which none ends, unless a test injects
    /// [`ControlBug::TimeOfDayTrusted`].
    pub(super) wall: WallTime,
    pub(super) wall_clock: WallClock,
    pub(super) config: &'a Config,
    /// The disks of the cluster are nearly full: nothing that makes the state larger is proposed.
    pub(super) disks_full: bool,
    /// The cause of that is memory. Otherwise a data group with room still takes records.
    pub(super) memory_full: bool,
    /// The bytes of this node's disk that the spools of one log may take, once it was measured.
    pub(super) disk_share: Option<u64>,
    /// The state after the last applied entry.
    pub(super) state: &'a Replica,
    pub(super) stores: &'a mut Stores,
    pub(super) proposer: &'a mut Proposer<ReplyTarget>,
    pub(super) pace: &'a Pace,
    pub(super) outputs: &'a mut VecDeque<Output>,
    pub(super) bug: InjectedBug<ControlBug>,
}

impl Context<'_> {
    pub(super) fn send_to_shard(&mut self, shard: ShardId, event: ShardEvent) {
        self.outputs.push_back(Output::Shard(shard, event));
    }

    pub(super) fn send_to_all_shards(&mut self, event: &ShardEvent) {
        for shard in self.config.all_shards().iter() {
            self.send_to_shard(shard, event.clone());
        }
    }

    /// This node's.
    pub(super) fn incarnation(&self) -> Option<Incarnation> {
        self.state.node(self.config.node)?.incarnation
    }

    /// The wall clock, if presence, integrations or a will's expiry need it for this session.
    pub(super) fn event_time(&self, key: &SessionKey) -> Option<WallTime> {
        let has_presence =
            key.principal.actor.device().is_some() && self.state.level() >= FeatureLevel::MQTT5;
        (has_presence || self.has_integration(key) || self.state.has_expiring_will(key))
            .then(|| self.wall_clock.read(self.now))
    }

    /// The wall clock, if a release has to carry it with its cause. The cause decides whether a member's groups outlast it.
    pub(super) fn release_time(&self, key: &SessionKey) -> Option<WallTime> {
        let is_member =
            self.state.level() >= FeatureLevel::RELEASE_0_7 && self.state.groups().is_member(key);
        (is_member.then(|| self.wall_clock.read(self.now))).or_else(|| self.event_time(key))
    }

    /// Or a stream.
    pub(super) fn has_integration(&self, key: &SessionKey) -> bool {
        let routes = self.state.integrations().routes();
        !routes.with_streams(&key.principal.space).is_empty()
    }

    /// How many releases, or ends of an interest, may be in the work lane. The commands of connected clients come first.
    pub(super) fn cleanup_allowance(&self) -> usize {
        let (yields, lane) = (self.proposer.has_backlog(), self.proposer.len());
        let allowance = self.pace.allowance(yields, lane);
        allowance.min(self.pace.max_cleanups)
    }

    /// Proposes a command that cannot be refused to anybody, such as the end of a session.
    ///
    /// # Errors
    /// [`ProposerFull`]: the incarnation has to end, since the state would stay wrong without the command.
    pub(super) fn propose_required(
        &mut self,
        lane: Lane,
        command: Command,
        target: ReplyTarget,
    ) -> Result<(), ProposerFull> {
        let weight = self.weight_of(&command);
        self.proposer.submit_required(lane, command, target)?;
        self.weigh_last(lane, weight);
        Ok(())
    }

    /// Proposes a command that may be refused in the work lane.
    ///
    /// # Errors
    /// [`ProposerFull`]: too many commands wait.
    pub(super) fn propose(
        &mut self,
        command: Command,
        target: ReplyTarget,
    ) -> Result<(), ProposerFull> {
        let weight = self.weight_of(&command);
        self.proposer.submit(Lane::Work, command, target)?;
        self.weigh_last(Lane::Work, weight);
        Ok(())
    }

    /// How many ordinary commands take as long to apply as this one.
    fn weight_of(&self, command: &Command) -> usize {
        let size = match command {
            Command::UpdateSession {
                update: SessionUpdate::Subscribe(_) | SessionUpdate::ScanRetained,
                ..
            } => self.state.retained_count(),
            Command::UpdateSession { .. } => 0,
            _ => self.state.persistent_sessions().len(),
        };
        let incarnation = self.proposer.incarnation().filter(|_| size >= LARGE_STATE);
        let copies = |own| self.state.max_copies(own, std::slice::from_ref(command));
        1 + incarnation.map_or(0, copies) / COPIES_PER_COMMAND
            + self.state.will_spool_bytes(command) / (WILL_COPY_BYTES / BATCH_COMMANDS)
    }

    fn weigh_last(&mut self, lane: Lane, weight: usize) {
        if lane == Lane::Work && weight > 1 {
            self.proposer.weigh_last(weight);
        }
    }

    /// Proposes a connection's change of its persistent session, or refuses it if too many commands wait.
    pub(super) fn propose_session_update(
        &mut self,
        shard: ShardId,
        id: RequestId,
        command: Command,
    ) {
        let target = ReplyTarget::SessionUpdate { shard, id };
        if self.proposer.submit(Lane::Work, command, target).is_err() {
            let outcome = Outcome::Refused(Refusal::Overloaded);
            self.send_to_shard(shard, ShardEvent::SessionUpdateResult { id, outcome });
        }
    }

    /// Proposes a message, or refuses it if too many commands wait.
    pub(super) fn propose_publish(
        &mut self,
        shard: ShardId,
        id: RequestId,
        message: LoggedPublish,
    ) {
        let target = ReplyTarget::Publish { shard, id };
        if self.propose(Command::Publish(message), target).is_err() {
            self.refuse_publish(shard, id, Refusal::Overloaded);
        }
    }

    pub(super) fn refuse_publish(&mut self, shard: ShardId, id: RequestId, refusal: Refusal) {
        let outcome = Outcome::Refused(refusal);
        self.send_to_shard(shard, ShardEvent::PublishResult { id, outcome });
    }
}
