//! Brings appends and progress to the log that stores their partition.
//!
//! Part of a running incarnation. Shards know nothing of partitions: their blocks are split here, by the newest metadata state.
//! Each data group has a lane with its own limits, so one without a quorum delays only the records that it stores.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use crate::{
    cluster::{
        control::{Context, ControlBug, GroupProposal, Output, reply_target::ReplyTarget},
        proposer::{ProposeError, Proposer, ProposerFull},
        shard_messages::{RequestId, ShardEvent},
    },
    ids::{Actor, Epoch, Incarnation, LogPosition, ShardId},
    limits::PROPOSER_BYTES,
    state::{
        data_groups::{DataGroup, DataGroupEdit, DataGroupId},
        integrations::IntegrationRecord,
        replica::{Command, Entry, Lane, LoggedPublish, Outcome, Publisher, Refusal},
        spools::{Block, BlockPart, PartitionId, SpoolId, SpoolRecord},
    },
    time::Moment,
};

/// See [`crate::cluster::shard_messages::ControlRequest::Append`].
#[derive(Debug)]
pub(super) struct AppendRequest {
    pub(super) shard: ShardId,
    pub(super) id: RequestId,
    pub(super) spool: SpoolId,
    pub(super) block: Block,
    pub(super) is_optional: bool,
    pub(super) is_tracked: bool,
    pub(super) publishers: Vec<Option<Epoch>>,
}

#[derive(Debug)]
pub(super) struct AppendLanes {
    own: Incarnation,
    lanes: BTreeMap<DataGroupId, AppendLane>,
    /// Appends to the spools of a switch, in order.
    paused: Vec<AppendRequest>,
    paused_bytes: usize,
    /// The last switch, and until it is confirmed, how many commands each lane had taken before it.
    switch: Option<(LogPosition, Option<BTreeMap<DataGroupId, u64>>)>,
    /// What the shards were last told.
    is_tracking: bool,
}

#[derive(Debug)]
struct AppendLane {
    /// Progress has no waiter.
    proposer: Proposer<Option<Waiter>>,
    submitted: u64,
    /// That of its group, which keeps it when it is recovered.
    number: Option<u16>,
}

#[derive(Debug)]
struct Waiter {
    shard: ShardId,
    id: RequestId,
    records: Vec<u32>,
    /// Of those records.
    publishers: Vec<Option<Epoch>>,
}

impl AppendLanes {
    pub(super) fn new(own: Incarnation) -> Self {
        Self {
            own,
            lanes: BTreeMap::new(),
            paused: Vec::new(),
            paused_bytes: 0,
            switch: None,
            is_tracking: false,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.paused.is_empty() && self.lanes.values().all(|lane| lane.proposer.is_empty())
    }

    pub(super) fn append(&mut self, context: &mut Context<'_>, request: AppendRequest) {
        let groups = context.state.data_groups();
        let generation = groups.layout(request.spool).current;
        let is_paused =
            groups.is_switching(request.spool) && !context.bug.has(ControlBug::SwitchWithoutPause);
        let is_remote = groups
            .partition(generation.partition_of(request.spool, 0))
            .is_some();
        if context.memory_full || context.disks_full && !is_remote {
            request.refuse(context, Refusal::DiskFull);
        } else if !is_paused && !is_remote {
            request.propose_to_metadata_log(context, self.own);
        } else if !request.is_tracked
            || is_paused && self.paused_bytes >= PROPOSER_BYTES >> u8::from(request.is_optional)
        {
            request.refuse(context, Refusal::Overloaded);
        } else if is_paused {
            self.paused_bytes += request.block.data.len();
            self.paused.push(request);
        } else {
            for part in generation.split(request.spool, &request.block) {
                self.append_part(context, &request, part);
            }
        }
    }

    /// # Errors
    /// [`ProposerFull`]: the incarnation has to end.
    pub(super) fn progress(
        &mut self,
        context: &mut Context<'_>,
        partition: PartitionId,
        done: Vec<Range<u64>>,
    ) -> Result<(), ProposerFull> {
        let command = Command::Progress { partition, done };
        let Some(group) = context.state.data_groups().group_of(partition) else {
            return context.propose_required(Lane::Work, command, ReplyTarget::Nobody);
        };
        let lane = self.lane(context, group.id);
        lane.submitted += 1;
        lane.proposer.submit_required(Lane::Work, command, None)
    }

    /// Why a log that may store a message of the API or of a bridge cannot take it now.
    pub(super) fn objection(
        &self,
        context: &Context<'_>,
        message: &LoggedPublish,
        bridge: Option<SpoolId>,
        origin: Option<u64>,
    ) -> Option<Refusal> {
        if context.state.data_groups().is_unused() && !context.disks_full {
            return None;
        }
        data_groups_of(context, message, bridge, origin).find_map(|group| {
            let Some(group) = group else {
                return context.disks_full.then_some(Refusal::DiskFull);
            };
            let is_overloaded = self
                .lanes
                .get(&group.id)
                .is_some_and(|lane| lane.proposer.is_half_full());
            group
                .is_disk_full
                .then_some(Refusal::DiskFull)
                .or(is_overloaded.then_some(Refusal::Overloaded))
        })
    }

    /// `applied`: the number of this incarnation's last command that the group has applied.
    pub(super) fn handle_proposed(
        &mut self,
        context: &mut Context<'_>,
        (group, id): (DataGroupId, u64),
        applied: Option<u64>,
    ) {
        if let Some(lane) = self.lanes.get_mut(&group) {
            lane.answer(context, applied.unwrap_or(0));
            // Unless it is answered by now, the entry has failed or came too early.
            lane.proposer
                .handle_proposed(context.now, id, Err(ProposeError::Unknown));
        }
    }

    /// Follows a new metadata state. To be called before any further request is handled.
    #[inline]
    pub(super) fn handle_state(&mut self, context: &mut Context<'_>) {
        // The last group can be deleted before a switch ends, whose appends are still paused.
        if self.is_tracking || self.switch.is_some() || !context.state.data_groups().is_unused() {
            self.follow_groups(context);
        }
    }

    /// # Errors
    /// [`ProposerFull`]: the incarnation has to end.
    pub(super) fn propose_due(&mut self, context: &mut Context<'_>) -> Result<(), ProposerFull> {
        let is_shared = context.bug.has(ControlBug::SharedLaneLimit);
        let fullest = self
            .lanes
            .values()
            .filter(|_| is_shared)
            .map(|lane| lane.proposer.len())
            .max();
        let lanes = self
            .lanes
            .iter_mut()
            .filter(|(_, lane)| fullest.is_none_or(|len| lane.proposer.len() == len));
        for (&group, lane) in lanes {
            while let Some((id, entry)) = lane.proposer.poll(context.now) {
                let known = context
                    .state
                    .data_groups()
                    .get(group)
                    .filter(|_| !context.bug.has(ControlBug::RelayRuleIgnored));
                let relay_end = known.map_or(0, |group| group.relay.end());
                if let Entry::Batch {
                    incarnation,
                    first,
                    mut commands,
                    ..
                } = Arc::unwrap_or_clone(entry)
                {
                    for (sequence, command) in (first..).zip(&mut commands) {
                        if let Some((kept, Some(waiter))) =
                            lane.proposer.pending_mut(Lane::Work, sequence)
                            && let Command::Append { block, .. } = kept
                            && waiter.remove_fenced(context, incarnation, block)
                        {
                            command.clone_from(kept);
                        }
                    }
                    let entry = Arc::new(Entry::Direct {
                        incarnation,
                        relay_end,
                        first,
                        commands,
                    });
                    let proposal = GroupProposal {
                        group,
                        direct: Some((incarnation, id)),
                    };
                    context
                        .outputs
                        .push_back(Output::ProposeToGroup { proposal, entry });
                }
            }
        }
        let is_answered = |(group, before): (&DataGroupId, &u64)| {
            self.lanes
                .get(group)
                .is_none_or(|lane| lane.answered() >= *before)
        };
        if let Some((began, before)) = &mut self.switch
            && before
                .take_if(|before| before.iter().all(is_answered))
                .is_some()
        {
            // In the lane of appends to the metadata log, which it has to follow too.
            let command = Command::DataGroups(Box::new(DataGroupEdit::ConfirmSwitch(*began)));
            context.propose_required(Lane::Work, command, ReplyTarget::Nobody)?;
        }
        Ok(())
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.lanes
            .values()
            .filter_map(|lane| lane.proposer.next_deadline())
            .min()
    }

    fn follow_groups(&mut self, context: &mut Context<'_>) {
        let groups = context.state.data_groups();
        if self.is_tracking == groups.is_unused() {
            self.is_tracking = !self.is_tracking;
            context.send_to_all_shards(&ShardEvent::TrackAppends(self.is_tracking));
        }
        let gone = self
            .lanes
            .extract_if(.., |group, _| groups.get(*group).is_none());
        for (_, mut lane) in gone.collect::<Vec<_>>() {
            match groups
                .iter()
                .find(|group| Some(group.number) == lane.number)
            {
                // The surviving replica may have some of these records, which are then stored twice.
                Some(recovered) => {
                    lane.proposer.renumber(Lane::Work);
                    self.lanes.insert(recovered.id, lane);
                }
                // A deleted group had no partition, so the spools of these appends were deleted.
                None => lane.answer(context, u64::MAX),
            }
        }
        let began = groups.switch().map(|switch| switch.began);
        if began != self.switch.as_ref().map(|(began, _)| *began) {
            let before = self
                .lanes
                .iter()
                .map(|(group, lane)| (*group, lane.submitted))
                .collect();
            self.switch = began.map(|began| (began, Some(before)));
            self.paused_bytes = 0;
            for request in std::mem::take(&mut self.paused) {
                self.append(context, request);
            }
        }
    }

    fn append_part(&mut self, context: &mut Context<'_>, request: &AppendRequest, part: BlockPart) {
        let BlockPart {
            partition,
            block,
            records,
        } = part;
        let publisher = |index: &u32| request.publishers.get(*index as usize).copied().flatten();
        let waiter = Waiter {
            shard: request.shard,
            id: request.id,
            publishers: records.iter().map(publisher).collect(),
            records,
        };
        let command = Command::Append { partition, block };
        let group = context.state.data_groups().group_of(partition);
        let Some(group) = group.filter(|group| !group.is_disk_full) else {
            return waiter.answer(context, Outcome::Refused(Refusal::DiskFull));
        };
        let lane = self.lane(context, group.id);
        if request.is_optional && lane.proposer.is_half_full() || !lane.proposer.has_room(&command)
        {
            return waiter.answer(context, Outcome::Refused(Refusal::Overloaded));
        }
        lane.submitted += u64::from(
            lane.proposer
                .submit(Lane::Work, command, Some(waiter))
                .is_ok(),
        );
    }

    fn lane(&mut self, context: &Context<'_>, group: DataGroupId) -> &mut AppendLane {
        self.lanes.entry(group).or_insert_with(|| {
            let mut proposer = Proposer::new(&context.config.timing, 1);
            proposer.start(self.own);
            AppendLane {
                proposer,
                submitted: 0,
                number: context
                    .state
                    .data_groups()
                    .get(group)
                    .map(|group| group.number),
            }
        })
    }
}

/// The data group that stores a message for each of its spools; `None` for the metadata log.
pub(super) fn data_groups_of<'a>(
    context: &Context<'a>,
    message: &LoggedPublish,
    bridge: Option<SpoolId>,
    origin: Option<u64>,
) -> impl Iterator<Item = Option<&'a DataGroup>> + use<'a> {
    let (state, topic) = (context.state, message.topic.as_str());
    let record = |actor: Option<Actor>, client_id| IntegrationRecord {
        topic,
        device: actor.and_then(Actor::device),
        client_id,
        ..IntegrationRecord::default()
    };
    let (group_key, key) = match message.publisher {
        Publisher::Api(principal) => (
            SpoolRecord::key_without_client(state.level(), topic, origin),
            record(Some(principal.actor), "")
                .or_keyed_by(state.level(), origin)
                .hashed_key(),
        ),
        Publisher::Session(epoch) => {
            let client = context
                .incarnation()
                .and_then(|own| state.owned_session(own, epoch));
            let of_site = message.site().map(|site| &site.client_id);
            let client_id = of_site.or(client.map(|client| &client.client_id));
            let client_id = client_id.map_or("", |id| &id.0);
            let actor = client.map(|client| client.principal.actor);
            (
                SpoolRecord::key_of(topic, client_id),
                record(actor, client_id).hashed_key(),
            )
        }
    };
    let mut keys = Vec::new();
    (state.groups()).find(&message.space, topic, state.catalog(), |spool, _, _| {
        keys.push((spool, group_key))
    });
    let integrations = state
        .integrations()
        .routes()
        .find(&message.space, topic, bridge);
    keys.extend(integrations.map(|one| (one.spool, key)));
    let groups = state.data_groups();
    (keys.into_iter())
        .map(|(spool, key)| groups.group_of(groups.layout(spool).current.partition_of(spool, key)))
}

impl AppendRequest {
    fn propose_to_metadata_log(self, context: &mut Context<'_>, own: Incarnation) {
        let Self {
            shard,
            id,
            spool,
            mut block,
            is_optional,
            publishers,
            ..
        } = self;
        // A switch may have paused it for longer than a release waits.
        let records = (0..).take(publishers.len()).collect();
        let mut waiter = Waiter {
            shard,
            id,
            records,
            publishers,
        };
        if waiter.remove_fenced(context, own, &mut block) && waiter.records.is_empty() {
            return;
        }
        let command = Command::Append {
            partition: spool.partition(),
            block,
        };
        let is_refused = is_optional && context.proposer.is_half_full()
            || context
                .proposer
                .submit(Lane::Work, command, ReplyTarget::Append { shard, id })
                .is_err();
        if is_refused {
            let outcome = Outcome::Refused(Refusal::Overloaded);
            context.send_to_shard(shard, ShardEvent::AppendResult { id, outcome });
        }
    }

    fn refuse(&self, context: &mut Context<'_>, refusal: Refusal) {
        let (id, outcome) = (self.id, Outcome::Refused(refusal));
        context.send_to_shard(self.shard, ShardEvent::AppendResult { id, outcome });
    }
}

impl AppendLane {
    fn answered(&self) -> u64 {
        self.submitted - self.proposer.len() as u64
    }

    fn answer(&mut self, context: &mut Context<'_>, applied: u64) {
        while let Some(waiter) = self.proposer.poll_applied(Lane::Work, applied) {
            if let Some(waiter) = waiter {
                // Not `Done`: it has no position in the metadata log.
                waiter.answer(context, Outcome::Unchanged);
            }
        }
    }
}

impl Waiter {
    /// Refuses the records of connections that have lost their session, and removes them from the block. Returns whether there were
    /// any. An earlier proposal may still store them, but only before the fence; see `state/replica/apply/fences.rs`.
    fn remove_fenced(
        &mut self,
        context: &mut Context<'_>,
        own: Incarnation,
        block: &mut Block,
    ) -> bool {
        let state = context.state;
        let has_ended =
            |publisher: &Option<Epoch>| publisher.is_some_and(|epoch| !state.owns(own, epoch));
        if !state.fences_appends()
            || !self
                .publishers
                .chunk_by(PartialEq::eq)
                .any(|run| has_ended(&run[0]))
        {
            return false;
        }
        let (mut rest, mut data, mut fenced) = (&*block.data, Vec::new(), Vec::new());
        for (index, publisher) in std::mem::take(&mut self.records)
            .into_iter()
            .zip(std::mem::take(&mut self.publishers))
        {
            let Some((record, after)) = SpoolRecord::split(rest) else {
                break;
            };
            rest = after;
            if has_ended(&publisher) {
                fenced.push(index);
            } else {
                data.extend_from_slice(record);
                self.records.push(index);
                self.publishers.push(publisher);
            }
        }
        (block.data, block.records) = (data.into(), self.records.len() as u32);
        let (id, outcome) = (self.id, Outcome::Refused(Refusal::StaleEpoch));
        context.send_to_shard(
            self.shard,
            ShardEvent::AppendPartResult {
                id,
                outcome,
                records: fenced,
            },
        );
        true
    }

    fn answer(self, context: &mut Context<'_>, outcome: Outcome) {
        let Self {
            shard, id, records, ..
        } = self;
        context.send_to_shard(
            shard,
            ShardEvent::AppendPartResult {
                id,
                outcome,
                records,
            },
        );
    }
}
