//! SUBSCRIBEs that wait until their SUBACK may leave.
//!
//! Part of a running incarnation. A SUBSCRIBE is answered when every node that is up routes to this node, when all
//! shards of this node route to the subscriber's, and when this node has applied all that was acknowledged before the
//! SUBSCRIBE came. For a persistent session the log must have the subscriptions too. The
//! retained messages for the SUBACK are read then, never earlier: otherwise one could be older than what was
//! acknowledged.
//!
//! Devices repeat their subscriptions at every connect. If the session has them and no retained message matches, a read index
//! replaces the command. That is checked again at the read index, and the command is proposed after all if it no longer holds.
//! A read index costs a round of heartbeats, so on a busy node the next command of any client serves as one.
//!
//! The CONNACK of a persistent session that comes back with subscriptions waits here in the same way.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use crate::{
    cluster::{
        control::{
            Context, ControlBug,
            local_interest::{InterestState, LocalInterest},
            read_indexes::{ReadIndexes, ReadRound},
            reply_target::{InterestNumber, ReplyTarget},
            reports::Reports,
        },
        proposer::ProposerFull,
        shard_messages::{KeptSubscriptions, RequestId, ShardEvent},
    },
    ids::{Epoch, Index, ShardId, SpaceId},
    protocol::{reason::CloseReason, topic::TopicFilter},
    state::{
        replica::{Command, Lane, Refusal, SessionUpdate},
        retained::RetainedMatches,
    },
    time::Moment,
};

/// SUBSCRIBEs that may wait: one of each connection that a node can hold, since all of them may come back at once after
/// a failure. Any further one fails.
const MAX_WAITING: usize = 128 * 1024;

/// How many retained topics control visits to find that a shard needs no view for a filter.
const PROBED_TOPICS: usize = 4;

/// The SUBSCRIBEs that wait, numbered in the order in which they came.
#[derive(Debug, Default)]
pub(super) struct PendingSubscribes {
    waiting: BTreeMap<u64, WaitingSubscribe>,
    next_number: u64,
    by_interest: BTreeMap<InterestNumber, Vec<u64>>,
    /// Those that have [`SubscribeRequest::repeated`]; at most one of a connection.
    repeated: BTreeMap<Epoch, u64>,
    /// Those that wait for [`RetainedAsOf::NextCommand`], each with the number of commands that the work lane had taken before it.
    behind_lane: VecDeque<(u64, u64)>,
    /// The conditions and the applied index for which all of them were last checked; none if they have to be checked
    /// again in any case.
    checked: Option<(SubscribeConditions, Index)>,
    /// The applied commands of the work lane.
    answered: u64,
    /// When the lane last advanced towards the commands of the oldest one. A slow log must not cost a client its connection, so
    /// timeouts count from here.
    advanced_at: Moment,
    /// When it last advanced at all. The oldest one may only wait for other nodes, while later ones still wait for the lane.
    lane_moved_at: Moment,
}

#[derive(Debug)]
pub(super) struct SubscribeRequest {
    pub(super) shard: ShardId,
    pub(super) id: RequestId,
    pub(super) space: SpaceId,
    pub(super) filters: Vec<TopicFilter>,
    /// Subscriptions of a persistent session whose command is not proposed.
    pub(super) repeated: Option<KeptSubscriptions>,
}

impl SubscribeRequest {
    /// Whether a command for these subscriptions would change nothing now.
    pub(super) fn changes_nothing(&self, context: &Context<'_>, keep: &KeptSubscriptions) -> bool {
        let (state, subscriptions) = (context.state, &keep.subscriptions);
        let is_unchanged = |own| {
            state.has_settled_subscriptions((own, keep.epoch), subscriptions)
                && (state.matches_no_retained((own, keep.epoch), subscriptions)
                    || context.bug.has(ControlBug::RepeatMissesRetained))
        };
        keep.is_repeated && context.proposer.incarnation().is_some_and(is_unchanged)
    }

    fn views(&self, context: &Context<'_>) -> Vec<RetainedMatches> {
        let retained = context.state.retained(self.space);
        let matches = |filter: &TopicFilter| RetainedMatches::new(retained.clone(), filter.clone());
        self.filters.iter().map(matches).collect()
    }
}

/// It may answer `false` for views that match nothing.
fn are_empty(views: &[RetainedMatches]) -> bool {
    views.iter().all(|view| {
        let mut visits = view
            .values
            .search(Some(&view.filter), None, None)
            .enumerate();
        visits.all(|(misses, (_, message))| message.is_none() && misses < PROBED_TOPICS)
    })
}

/// Returns the number of the command.
///
/// # Errors
/// [`ProposerFull`]: other commands have filled the proposer.
pub(super) fn propose_subscriptions(
    context: &mut Context<'_>,
    interest: &mut LocalInterest,
    keep: KeptSubscriptions,
) -> Result<InterestNumber, ProposerFull> {
    let (number, epoch) = (interest.next_number(), keep.epoch);
    let update = SessionUpdate::Subscribe(keep.subscriptions);
    let command = Command::UpdateSession { epoch, update };
    context.propose_required(Lane::Work, command, ReplyTarget::Interest(number))?;
    Ok(number)
}

#[derive(Debug)]
struct WaitingSubscribe {
    request: SubscribeRequest,
    since: Moment,
    /// Commands for its filters that are not applied yet.
    unapplied: BTreeSet<InterestNumber>,
    /// Where the last of the applied ones is in the log.
    interest_index: Index,
    /// The first routing table with its shard for the filters that were applied already. For the others, the table that
    /// reaches `interest_index` has it.
    table: u64,
    retained_as_of: RetainedAsOf,
}

impl WaitingSubscribe {
    fn timeout_start(&self, (advanced_at, lane_moved_at): (Moment, Moment)) -> Moment {
        self.since.max(match self.waits_for_lane() {
            true => lane_moved_at,
            false => advanced_at,
        })
    }

    fn waits_for_lane(&self) -> bool {
        !self.unapplied.is_empty() || matches!(self.retained_as_of, RetainedAsOf::NextCommand)
    }

    /// Returns whether all nodes have to report this index.
    fn set_read_index(&mut self, index: Index) -> bool {
        self.retained_as_of = RetainedAsOf::At(index);
        // An earlier connection may have subscribed without waiting until every node routes to the queue.
        if self.request.repeated.is_some() {
            self.interest_index = self.interest_index.max(index);
        }
        self.request.repeated.is_some()
    }
}

/// Which index this node must have applied before the retained messages are read.
#[derive(Clone, Copy, Debug)]
enum RetainedAsOf {
    /// That of the request's own commands: they are in the log behind everything that was acknowledged before them.
    OwnCommands,
    /// That of any command that the work lane takes after the request, for the same reason.
    NextCommand,
    /// The one that this round of read indexes, or a later one, brings.
    ReadIndex(ReadRound),
    At(Index),
}

/// How far this node and the others are; a SUBSCRIBE is answered when they have come far enough for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SubscribeConditions {
    /// The index that all nodes, this one included, have reported.
    pub(super) reported: Index,
    /// The newest routing table that all shards have adopted.
    pub(super) table: u64,
}

impl PendingSubscribes {
    /// Adds a request. `states` are those of the interest in its filters; `table` is the first routing table with them.
    pub(super) fn add(
        &mut self,
        context: &mut Context<'_>,
        read_indexes: &mut ReadIndexes,
        request: SubscribeRequest,
        states: &[InterestState],
        table: u64,
    ) {
        if self.waiting.len() >= MAX_WAITING {
            let (id, why) = (request.id, CloseReason::NoQuorum);
            context.send_to_shard(request.shard, ShardEvent::SubscribeFailed { id, why });
            return;
        }
        let number = self.next_number;
        self.next_number += 1;
        let mut interest_index = Index(0);
        let mut unapplied = BTreeSet::new();
        let mut has_proposed = false;
        for state in states {
            match *state {
                InterestState::Applied(index) => interest_index = interest_index.max(index),
                InterestState::Pending(interest) => _ = unapplied.insert(interest),
                InterestState::Proposed(interest) => {
                    has_proposed = true;
                    unapplied.insert(interest);
                }
            }
        }
        for interest in &unapplied {
            self.by_interest.entry(*interest).or_default().push(number);
        }
        let retained_as_of = if has_proposed || context.bug.has(ControlBug::ViewWithoutReadIndex) {
            RetainedAsOf::OwnCommands
        } else if request.repeated.is_some() {
            (self.behind_lane).push_back((context.proposer.submitted(), number));
            RetainedAsOf::NextCommand
        } else {
            RetainedAsOf::ReadIndex(read_indexes.request())
        };
        // Those that still wait for a command or a read index are checked when that comes. Thousands may come at once, and
        // each check goes through all that wait.
        if matches!(retained_as_of, RetainedAsOf::OwnCommands) && unapplied.is_empty() {
            self.checked = None;
        }
        if let Some(keep) = &request.repeated {
            self.repeated.insert(keep.epoch, number);
        }
        let waiting = WaitingSubscribe {
            request,
            since: context.now,
            unapplied,
            interest_index,
            table,
            retained_as_of,
        };
        self.waiting.insert(number, waiting);
    }

    /// Proposes the command of a connection's repeated SUBSCRIBE after all, if one waits. It must precede the connection's next change.
    ///
    /// # Errors
    /// [`ProposerFull`]: other commands have filled the proposer.
    pub(super) fn propose_repeated(
        &mut self,
        context: &mut Context<'_>,
        interest: &mut LocalInterest,
        epoch: Epoch,
    ) -> Result<(), ProposerFull> {
        if let Some(number) = self.repeated.remove(&epoch)
            && let Some(waiting) = self.waiting.get_mut(&number)
            && let Some(keep) = waiting.request.repeated.take()
        {
            let command = propose_subscriptions(context, interest, keep)?;
            waiting.unapplied.insert(command);
            waiting.retained_as_of = RetainedAsOf::OwnCommands;
            self.by_interest.entry(command).or_default().push(number);
        }
        Ok(())
    }

    /// The node stood still: all of them may wait for their whole time again.
    pub(super) fn restart_timeouts(&mut self, now: Moment) {
        for waiting in self.waiting.values_mut() {
            waiting.since = now;
        }
    }

    /// The command of an interest was applied at this index. The wait for the other nodes begins now.
    pub(super) fn handle_interest_applied(
        &mut self,
        now: Moment,
        interest: InterestNumber,
        index: Index,
    ) {
        self.checked = None;
        for number in self.by_interest.remove(&interest).unwrap_or_default() {
            if let Some(waiting) = self.waiting.get_mut(&number) {
                waiting.unapplied.remove(&interest);
                waiting.since = now;
                waiting.interest_index = waiting.interest_index.max(index);
            }
        }
    }

    /// The command of an interest was refused: all that wait for it fail.
    pub(super) fn handle_interest_refused(
        &mut self,
        context: &mut Context<'_>,
        interest: InterestNumber,
        refusal: Refusal,
    ) {
        for number in self.by_interest.remove(&interest).unwrap_or_default() {
            if let Some(WaitingSubscribe { request, .. }) = self.waiting.remove(&number) {
                let (id, why) = (request.id, CloseReason::NoQuorum);
                let event = match refusal {
                    Refusal::NoRoom => ShardEvent::NoRoomForRetained { id },
                    _ => ShardEvent::SubscribeFailed { id, why },
                };
                context.send_to_shard(request.shard, event);
            }
        }
    }

    /// Returns whether a SUBSCRIBE waits for all nodes to report this index.
    pub(super) fn handle_read_index(&mut self, round: ReadRound, index: Index) -> bool {
        self.checked = None;
        let mut needs_reports = false;
        for waiting in self.waiting.values_mut() {
            if matches!(waiting.retained_as_of, RetainedAsOf::ReadIndex(from) if from <= round) {
                needs_reports |= waiting.set_read_index(index);
            }
        }
        needs_reports
    }

    /// Takes the applied index as the read index of those that a later command has followed. The others ask the leader once the
    /// lane is empty.
    pub(super) fn follow_lane(
        &mut self,
        context: &Context<'_>,
        read_indexes: &mut ReadIndexes,
        reports: &mut Reports,
    ) {
        let (answered, applied) = (context.proposer.answered(), context.state.applied());
        let is_empty = answered == context.proposer.submitted();
        let is_due = |(before, _): &mut (u64, u64)| is_empty || *before < answered;
        while let Some((before, number)) = self.behind_lane.pop_front_if(is_due) {
            // It may have failed, or have a command of its own by now.
            let Some(waiting) = (self.waiting.get_mut(&number))
                .filter(|waiting| matches!(waiting.retained_as_of, RetainedAsOf::NextCommand))
            else {
                continue;
            };
            waiting.since = context.now;
            if before < answered {
                waiting.set_read_index(applied);
                reports.want(applied);
                self.checked = None;
            } else {
                waiting.retained_as_of = RetainedAsOf::ReadIndex(read_indexes.request());
            }
        }
    }

    /// Answers those whose conditions hold, and fails those that have waited for twice `down_after`: within that time a
    /// node that hangs has been ended, so that nobody waits for its report any more.
    ///
    /// # Errors
    /// [`ProposerFull`]: the command of a repeated one could not be proposed.
    pub(super) fn answer_due(
        &mut self,
        context: &mut Context<'_>,
        interest: &mut LocalInterest,
        reached: SubscribeConditions,
    ) -> Result<(), ProposerFull> {
        let applied = context.state.applied();
        let patience = context.config.timing.down_after * 2;
        let answered = context.proposer.answered();
        if std::mem::replace(&mut self.answered, answered) != answered {
            self.lane_moved_at = context.now;
            let oldest = self.waiting.first_key_value();
            if oldest.is_some_and(|(_, oldest)| oldest.waits_for_lane()) {
                self.advanced_at = context.now;
            }
        }
        let is_due = self
            .next_deadline(context.config.timing.down_after)
            .is_some_and(|at| at <= context.now);
        if self.checked == Some((reached, applied)) && !is_due {
            return Ok(());
        }
        self.checked = Some((reached, applied));
        let is_ready = |waiting: &WaitingSubscribe| {
            let retained_as_of = match waiting.retained_as_of {
                RetainedAsOf::OwnCommands => waiting.interest_index,
                RetainedAsOf::NextCommand | RetainedAsOf::ReadIndex(_) => return false,
                RetainedAsOf::At(index) => index,
            };
            waiting.unapplied.is_empty()
                && waiting.interest_index <= reached.reported
                && waiting.table <= reached.table
                && retained_as_of <= applied
        };
        let (now, progress) = (context.now, (self.advanced_at, self.lane_moved_at));
        let is_late =
            |waiting: &WaitingSubscribe| now.since(waiting.timeout_start(progress)) >= patience;
        let done = self
            .waiting
            .extract_if(.., |_, waiting| is_ready(waiting) || is_late(waiting));
        for (number, waiting) in done.collect::<Vec<_>>() {
            let has_failed = !waiting.unapplied.is_empty() || is_late(&waiting);
            let SubscribeRequest { shard, id, .. } = waiting.request;
            if let Some(keep) = &waiting.request.repeated {
                let epoch = keep.epoch;
                if !has_failed && !waiting.request.changes_nothing(context, keep) {
                    self.waiting.insert(number, waiting);
                    self.propose_repeated(context, interest, epoch)?;
                    continue;
                }
                self.repeated.remove(&epoch);
                context.send_to_shard(shard, ShardEvent::SubscriptionsUnchanged { id });
            }
            if has_failed {
                let why = CloseReason::NoQuorum;
                context.send_to_shard(shard, ShardEvent::SubscribeFailed { id, why });
                continue;
            }
            let mut views = waiting.request.views(context);
            // While a view exists, each change of a retained message copies its path in the tree.
            if waiting.request.repeated.is_some() || are_empty(&views) {
                views.iter_mut().for_each(RetainedMatches::clear);
            }
            context.send_to_shard(shard, ShardEvent::Subscribed { id, views });
        }
        Ok(())
    }

    pub(super) fn next_deadline(&self, down_after: Duration) -> Option<Moment> {
        let (_, oldest) = self.waiting.first_key_value()?;
        Some(oldest.timeout_start((self.advanced_at, self.lane_moved_at)) + down_after * 2)
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }
}
