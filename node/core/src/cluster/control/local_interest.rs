//! The filters that clients of this node subscribe to, and the node's interest in them.
//!
//! Part of a running incarnation. Control tells the log when a filter gets its first subscriber on this node, and when
//! it loses its last. Both commands must go through the same lane: else the end could overtake the beginning.
//!
//! The shards of a new filter enter the routes only when its command is applied. No SUBACK can leave earlier, and one
//! routing table then carries both changes.
//!
//! One client can add or release more filters at once than the proposer takes, so the commands wait here, in order. The ends
//! of interests follow at the pace of [`super::pace`], and a filter that gets a subscriber again meanwhile costs no command.
//! They wait for the end of a reconnect storm, since an unused interest only costs some traffic between nodes.

use std::{
    collections::{HashMap, VecDeque, hash_map::Entry},
    hash::{BuildHasher, Hash, Hasher},
};

use crate::{
    cluster::{
        control::{
            Context, ControlBug,
            reply_target::{InterestNumber, ReplyTarget},
            routing::Routing,
        },
        proposer::ProposerFull,
    },
    ids::{Index, ShardId, ShardSet, SpaceId},
    limits::PROPOSER_QUEUE,
    protocol::topic::{HashKey, TopicFilter},
    state::replica::{Command, Lane},
    time::Moment,
};

/// Commands in the proposer at a time. They leave room for those of everything else.
const MAX_PROPOSED: usize = PROPOSER_QUEUE / 4;
/// Beyond this many unused filters, their ends no longer wait for a storm, which may never end.
const MAX_POSTPONED: usize = PROPOSER_QUEUE;

/// The filters with a subscriber on this node. How many there are is bounded by the subscriptions of all its sessions.
#[derive(Debug)]
pub(super) struct LocalInterest {
    /// Never iterated, so its order decides nothing.
    filters: HashMap<FilterKey, LocalFilter, HashKey>,
    /// The filters whose command has no response yet, in the order of the lane.
    pending: VecDeque<(InterestNumber, FilterKey)>,
    last_number: u64,
    unproposed: VecDeque<(Command, ReplyTarget)>,
    /// Interests that are proposed and have no response yet.
    proposed: usize,
    /// Filters that have lost their last subscriber, each at most once. They stay in `filters` until their end is proposed.
    unused: VecDeque<FilterKey>,
    proposed_ends: usize,
    postponed_until: Moment,
}

/// Keeps its hash, so that growing the table reads no text.
#[derive(Clone, Debug, PartialEq, Eq)]
struct FilterKey {
    hash: u64,
    space: SpaceId,
    filter: TopicFilter,
}

#[derive(Debug)]
struct LocalFilter {
    /// Never [`InterestState::Proposed`].
    state: InterestState,
    /// How many subscriptions each shard has; a shard without any is not in it.
    subscriptions: Vec<(ShardId, u32)>,
    /// It is in [`LocalInterest::unused`].
    is_listed: bool,
}

/// How far the interest in a filter is when a subscription is added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InterestState {
    /// The log has had it since this index.
    Applied(Index),
    /// An earlier subscription proposed it, and the command has no answer yet.
    Pending(InterestNumber),
    /// This subscription has proposed it.
    Proposed(InterestNumber),
}

impl LocalInterest {
    pub(super) fn new(hash: HashKey) -> Self {
        Self {
            filters: HashMap::with_hasher(hash),
            pending: VecDeque::new(),
            last_number: 0,
            unproposed: VecDeque::new(),
            proposed: 0,
            unused: VecDeque::new(),
            proposed_ends: 0,
            postponed_until: Moment::default(),
        }
    }

    fn key(&self, space: SpaceId, filter: &TopicFilter) -> FilterKey {
        FilterKey {
            hash: self
                .filters
                .hasher()
                .hash_one((space.id().as_str(), filter)),
            space,
            filter: filter.clone(),
        }
    }

    /// Counts the new subscriptions of a SUBSCRIBE. Returns what it must wait for: the highest applied index and the last
    /// unapplied command, which the lane applies after all earlier ones.
    ///
    /// # Errors
    /// [`ProposerFull`]: an interest could not be proposed.
    pub(super) fn add(
        &mut self,
        context: &mut Context<'_>,
        routing: &mut Routing,
        shard: ShardId,
        space: SpaceId,
        filters: &[TopicFilter],
    ) -> Result<Vec<InterestState>, ProposerFull> {
        let (mut applied, mut pending, mut proposed) = (Index(0), None, None);
        for filter in filters {
            match self.add_one(context, routing, shard, self.key(space, filter))? {
                InterestState::Applied(index) => applied = applied.max(index),
                InterestState::Pending(number) => pending = pending.max(Some(number)),
                InterestState::Proposed(number) => proposed = Some(number),
            }
        }
        let last = proposed.map(InterestState::Proposed);
        let last = last.or(pending.map(InterestState::Pending));
        Ok([InterestState::Applied(applied)]
            .into_iter()
            .chain(last)
            .collect())
    }

    fn add_one(
        &mut self,
        context: &mut Context<'_>,
        routing: &mut Routing,
        shard: ShardId,
        key: FilterKey,
    ) -> Result<InterestState, ProposerFull> {
        let (space, filter) = (key.space, key.filter.clone());
        let local = match self.filters.entry(key) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                self.last_number += 1;
                let number = InterestNumber(self.last_number);
                let command = Command::AddInterest { space, filter };
                self.unproposed
                    .push_back((command, ReplyTarget::Interest(number)));
                self.pending.push_back((number, new.key().clone()));
                new.insert(LocalFilter {
                    state: InterestState::Pending(number),
                    subscriptions: vec![(shard, 1)],
                    is_listed: false,
                });
                self.propose_waiting(context)?;
                return Ok(InterestState::Proposed(number));
            }
        };
        match local.subscriptions.iter_mut().find(|(of, _)| *of == shard) {
            Some((_, count)) => *count = count.saturating_add(1),
            None => {
                local.subscriptions.push((shard, 1));
                local.update_routes(routing, space, &filter);
            }
        }
        Ok(local.state)
    }

    /// A subscription of a shard has ended. Nothing happens if the shard has none.
    ///
    /// # Errors
    /// [`ProposerFull`]: the end of the interest could not be proposed.
    pub(super) fn remove(
        &mut self,
        context: &mut Context<'_>,
        routing: &mut Routing,
        shard: ShardId,
        space: SpaceId,
        filter: &TopicFilter,
    ) -> Result<(), ProposerFull> {
        let Entry::Occupied(mut known) = self.filters.entry(self.key(space, filter)) else {
            return Ok(());
        };
        let local = known.get_mut();
        let mut shards = local.subscriptions.iter();
        let Some(at) = shards.position(|(of, _)| *of == shard) else {
            return Ok(());
        };
        local.subscriptions[at].1 -= 1;
        if local.subscriptions[at].1 > 0 {
            return Ok(());
        }
        local.subscriptions.swap_remove(at);
        local.update_routes(routing, space, filter);
        if local.subscriptions.is_empty() && !std::mem::replace(&mut local.is_listed, true) {
            self.unused.push_back(known.key().clone());
            self.propose_waiting(context)?;
        }
        Ok(())
    }

    /// # Errors
    /// [`ProposerFull`]: other commands have filled the proposer.
    pub(super) fn propose_waiting(
        &mut self,
        context: &mut Context<'_>,
    ) -> Result<(), ProposerFull> {
        while self.proposed < MAX_PROPOSED
            && let Some((command, target)) = self.unproposed.pop_front()
        {
            context.propose_required(Lane::Work, command, target)?;
            self.proposed += 1;
            if self.unproposed.is_empty() {
                self.unproposed.shrink_to(64);
            }
        }
        // An end must follow its beginning.
        while self.unproposed.is_empty()
            && (self.postponed_until <= context.now || self.unused.len() > MAX_POSTPONED)
            && self.proposed_ends < context.cleanup_allowance()
            && let Some(key) = self.unused.pop_front()
        {
            self.propose_end(context, key)?;
            if self.unused.is_empty() {
                self.unused.shrink_to(64);
                if self.filters.len() < self.filters.capacity() / 8 {
                    self.filters.shrink_to(2 * self.filters.len());
                }
            }
        }
        Ok(())
    }

    /// Claims or releases are waiting. Devices back off for seconds, and one that returns to this node needs its filters again.
    /// The node's next renewal ends the pause, so it needs no timer.
    pub(super) fn postpone_ends(&mut self, context: &Context<'_>) {
        self.postponed_until = context.now + context.config.timing.down_after * 2;
    }

    fn propose_end(
        &mut self,
        context: &mut Context<'_>,
        key: FilterKey,
    ) -> Result<(), ProposerFull> {
        let Entry::Occupied(mut known) = self.filters.entry(key) else {
            return Ok(());
        };
        if !known.get().subscriptions.is_empty() {
            known.get_mut().is_listed = false;
            return Ok(());
        }
        let (FilterKey { space, filter, .. }, _) = known.remove_entry();
        let lane = match context.bug.has(ControlBug::RemoveOvertakesAdd) {
            true => Lane::Liveness,
            false => Lane::Work,
        };
        self.proposed_ends += 1;
        let command = Command::RemoveInterest { space, filter };
        context.propose_required(lane, command, ReplyTarget::InterestEnd)
    }

    pub(super) fn handle_end_applied(&mut self) {
        self.proposed_ends -= 1;
    }

    /// The number of another command that SUBSCRIBEs wait for.
    pub(super) fn next_number(&mut self) -> InterestNumber {
        self.last_number += 1;
        InterestNumber(self.last_number)
    }

    /// The interest was applied at this index, or the log had it already.
    pub(super) fn handle_applied(
        &mut self,
        routing: &mut Routing,
        number: InterestNumber,
        index: Index,
    ) {
        // Apply never refuses an interest, so any other number is that of another kind of command.
        if self
            .pending
            .front()
            .is_none_or(|(first, _)| *first != number)
        {
            return;
        }
        self.proposed -= 1;
        // The filter may have lost its last subscriber meanwhile, and got a new one.
        if let Some((_, key)) = self.pending.pop_front()
            && let Some(local) = self.filters.get_mut(&key)
            && local.state == InterestState::Pending(number)
        {
            local.state = InterestState::Applied(index);
            local.update_routes(routing, key.space, &key.filter);
            // The SUBACK waits for this index, which must not count as adopted before the shards have these routes.
            routing.mark_log_changes();
        }
    }
}

impl Hash for FilterKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

impl LocalFilter {
    fn update_routes(&self, routing: &mut Routing, space: SpaceId, filter: &TopicFilter) {
        if matches!(self.state, InterestState::Applied(_)) {
            let shards = self.subscriptions.iter();
            let shards = shards.fold(ShardSet::default(), |set, (shard, _)| set.with(*shard));
            routing.set_shards(space, filter, shards);
        }
    }
}
