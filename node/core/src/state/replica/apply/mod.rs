//! How a committed log entry changes the replicated state.
//!
//! The node's Raft state machine, or the simulation, calls [`Replica::apply`] with each entry in the order of the log.
//! This file keeps the commands of each node in order; the others apply them. Apply must do the same on every node: it
//! never fails or waits, and looks at nothing but the state and the entry.

mod absorb;
#[cfg(test)]
mod absorb_test;
mod catalog;
mod clock;
mod config_file;
mod data_group_edits;
mod data_group_log;
mod dated_claims;
mod default_hold;
mod deferrals;
mod deferred_limits;
mod discards;
mod end_session;
#[cfg(any(test, feature = "plant"))]
mod ended_batches;
mod fences;
mod forwarding;
mod group_lifetime;
mod group_recovery;
mod groups;
mod handover;
mod held_publishers;
mod integrations;
mod interest;
mod limits;
mod nodes;
mod partitions;
mod presence;
mod publish;
mod publish_to_spools;
mod queues;
mod retained_copies;
mod retained_scan;
mod retained_sends;
mod sessions;
mod spools;
mod stored_positions;
mod streams;
mod suspension;
mod users;
mod wills;

pub(super) use self::spools::COPY_OVERHEAD;
use crate::{
    ids::{Incarnation, Index, LogPosition, NodeSlot},
    limits::{BATCH_COMMANDS, WILL_COPY_BYTES},
    protocol::reason::DropReason,
    state::{
        data_groups::Relayed,
        replica::{
            AppliedEntry, ApplyBug, Command, Effect, Entry, Lane, Outcome, Refusal, Replica,
        },
    },
};

/// What the functions that apply a command need to know of it.
struct CommandContext<'a> {
    position: LogPosition,
    /// The node that proposed the command.
    incarnation: Incarnation,
    slot: NodeSlot,
    effects: &'a mut Vec<Effect>,
    /// What is left of [`WILL_COPY_BYTES`] in this entry.
    will_copy_bytes: &'a mut usize,
}

impl CommandContext<'_> {
    fn count_dropped(&mut self, reason: DropReason, copies: u64) {
        if copies > 0 {
            self.effects.push(Effect::MessagesDropped {
                incarnation: self.incarnation,
                reason,
                copies,
            });
        }
    }
}

impl Replica {
    /// Applies one committed entry, unless it was applied before.
    ///
    /// Nodes repeat proposals, so a command may be in the log several times or too early. The commands of each lane are
    /// applied in the order of their numbers, each once. Repeated ones are ignored; for those that come too early,
    /// [`Effect::Gap`] asks for the ones before them.
    pub fn apply(&mut self, index: Index, entry: &Entry) -> AppliedEntry {
        let mut effects = Vec::new();
        if index > self.applied {
            self.applied = index;
            match entry {
                Entry::NodeUp { node, name, nonce } => {
                    self.node_up(index, *node, name, *nonce, &mut effects);
                    self.follow_effects(0, &mut effects);
                }
                Entry::Relay { first, commands } => {
                    self.apply_relay(*first, commands, &mut effects)
                }
                Entry::Direct {
                    incarnation,
                    relay_end,
                    first,
                    commands,
                } => {
                    self.apply_direct((*incarnation, *relay_end), *first, commands, &mut effects);
                }
                Entry::Batch { commands, .. } if commands.is_empty() && *entry == Entry::MARKER => {
                    self.data_groups.relay_to_all(&Relayed::Marker(index));
                }
                Entry::Batch {
                    incarnation,
                    lane,
                    first,
                    commands,
                } => {
                    self.apply_batch(index, *incarnation, *lane, *first, commands, &mut effects);
                }
            }
        }
        AppliedEntry { index, effects }
    }

    /// Skips an entry without commands, such as a change of Raft's members.
    pub fn skip(&mut self, index: Index) -> AppliedEntry {
        self.applied = self.applied.max(index);
        AppliedEntry {
            index,
            effects: Vec::new(),
        }
    }

    fn apply_batch(
        &mut self,
        index: Index,
        incarnation: Incarnation,
        lane: Lane,
        first: u64,
        commands: &[Command],
        effects: &mut Vec<Effect>,
    ) {
        let Some(slot) = self.nodes.running_slot(incarnation) else {
            #[cfg(any(test, feature = "plant"))]
            if self.bug.has(ApplyBug::EndedIncarnation) {
                self.apply_batch_of_ended(index, incarnation, lane, first, commands, effects);
            }
            return;
        };
        let Some(mut answered) = self.nodes.lane(incarnation, lane) else {
            return;
        };
        let mut sequence = answered.saturating_add(1);
        let Some(applied_before) = sequence.checked_sub(first) else {
            if self.bug.has(ApplyBug::GapAsRepeat) {
                let passed = (first - 1).saturating_add(commands.len() as u64);
                self.nodes.set_lane(incarnation, lane, passed);
                return;
            }
            effects.push(Effect::Gap {
                incarnation,
                lane,
                expected: sequence,
            });
            return;
        };
        let skip = usize::try_from(applied_before).unwrap_or(usize::MAX);
        let mut will_copy_bytes = WILL_COPY_BYTES;
        let mut last_publish = None;
        // A message for one session has three.
        effects.reserve(3 * commands.len());
        for (offset, command) in commands.iter().enumerate().skip(skip) {
            if offset == BATCH_COMMANDS {
                // Positions of commands in an entry end here.
                effects.push(Effect::Gap {
                    incarnation,
                    lane,
                    expected: sequence,
                });
                break;
            }
            let position = LogPosition::new(index, offset);
            let mut step = CommandContext {
                position,
                incarnation,
                slot,
                effects: &mut *effects,
                will_copy_bytes: &mut will_copy_bytes,
            };
            let dropped = self.persistent_sessions.counts().dropped;
            let expired = self.persistent_sessions.expired;
            let first_effect = step.effects.len();
            let outcome = self.apply_command(&mut step, command, &mut last_publish);
            self.follow_effects(first_effect, step.effects);
            let copies = self.persistent_sessions.counts().dropped - dropped;
            if copies > 0 {
                self.report_overflows(&mut step, copies);
            }
            step.count_dropped(
                DropReason::Expired,
                self.persistent_sessions.expired - expired,
            );
            effects.push(Effect::Answer {
                incarnation,
                lane,
                sequence,
                outcome,
            });
            answered = sequence;
            sequence = sequence.saturating_add(1);
            if !matches!(command, Command::Publish(_)) {
                last_publish = None;
                if self.nodes.running_slot(incarnation).is_none() {
                    // The node has ended itself.
                    return;
                }
            }
        }
        self.nodes.set_lane(incarnation, lane, answered);
    }

    fn apply_command<'a>(
        &mut self,
        step: &mut CommandContext<'_>,
        command: &'a Command,
        last_publish: &mut Option<publish::LastPublish<'a>>,
    ) -> Outcome {
        match command {
            Command::WithToken { token, at, command } => match self.tokens.is_valid(*token, *at) {
                true => self.apply_command(step, command, last_publish),
                false => Outcome::Refused(Refusal::TokenInvalid),
            },
            Command::Change(change) => self.change_by_hand(step, change),
            Command::Claim(claim) => self.claim(step, claim, None, None),
            Command::ClaimAt { claim, at, peer } => {
                self.integrations.set_wall_clock(*at);
                self.claim(step, claim, peer.as_deref().copied(), None)
            }
            Command::ClaimWithGrant(granted) => {
                if let Some(at) = granted.at {
                    self.integrations.set_wall_clock(at);
                }
                self.claim(step, &granted.claim, granted.peer, Some(&granted.grant))
            }
            Command::ClaimDated(dated) => self.claim_dated(step, dated),
            Command::KeepRetained { epoch, topics } => self.keep_retained(step, *epoch, topics),
            Command::File(command) => self.file_command(step, command),
            Command::RecordBackup(made_at) => {
                self.last_backup = Some(*made_at);
                Outcome::Done(step.position)
            }
            Command::RecordFollower(follower) => {
                self.backup_follower = *follower;
                Outcome::Done(step.position)
            }
            Command::SetWallClock(at) => {
                self.integrations.set_wall_clock(*at);
                Outcome::Done(step.position)
            }
            Command::Forwarded(report) => {
                self.report_forwarding(step, report.spool.partition(), report, 0)
            }
            Command::ForwardedFrom(partition, report, filtered) => {
                self.report_forwarding(step, *partition, report, u64::from(*filtered))
            }
            Command::ForwardedWithReplay(partition, report, filtered, replayed) => {
                let outcome =
                    self.report_forwarding(step, *partition, report, u64::from(*filtered));
                if matches!(outcome, Outcome::Done(_)) {
                    self.count_replayed(report.spool, **replayed);
                }
                outcome
            }
            Command::UpdatePositions { at, time, updates } => {
                self.update_positions(step, (*at, *time), updates)
            }
            Command::DataGroups(edit) => self.edit_data_groups(step, edit),
            Command::DropWill { key, epoch } => self.drop_will(step, key, *epoch),
            Command::EndSession(end) => self.end_by_administrator(step, end),
            Command::Release {
                key,
                epoch,
                publishes_will,
                sent,
            } => self.release(step, (key, *epoch), *publishes_will, *sent, None, None),
            Command::ReleaseAt {
                key,
                epoch,
                publishes_will,
                sent,
                terms,
                cause,
            } => self.release(step, (key, *epoch), *publishes_will, *sent, *terms, *cause),
            Command::ReleaseFenced(release) => self.release_fenced(step, release),
            Command::AddInterest { space, filter } => self.add_interest(step, *space, filter),
            Command::RemoveInterest { space, filter } => self.remove_interest(step, *space, filter),
            Command::Publish(message) => self.publish(step, message, last_publish),
            Command::EndNode { node, incarnation } => self.end_node(step, *node, *incarnation),
            Command::Sweep { incarnation } => self.sweep(step, *incarnation),
            Command::UpdateSession { epoch, update } => self.update_session(step, *epoch, update),
            Command::Expire { at } => self.expire(step, *at),
            Command::RaiseLevel { level } => self.raise_level(step, *level),
            Command::AdvanceClock { from, millis } => self.advance_clock(step, *from, *millis),
            Command::LimitSpaces(limits) => self.limit_spaces(step, *limits),
            Command::LimitSessions(limits) => self.limit_sessions(step, *limits),
            Command::RemoveMember { node, may_return } => {
                self.remove_member(step, *node, *may_return)
            }
            Command::Evacuate {
                nodes,
                is_cancelled,
            } => self.evacuate(step, nodes, *is_cancelled),
            Command::ForgetNode { node } => self.forget_node(step, *node),
            Command::JoinGroup(join) => self.join_group(step, join, None),
            Command::JoinGroupWithMaxPacket(join, max) => self.join_group(step, join, Some(*max)),
            Command::LeaveGroup { epoch, asked } => self.leave_group(step, *epoch, asked),
            Command::DeleteGroup(spool) => self.delete_group(step, *spool),
            // Of a restored generation, which is in this log.
            Command::Append { partition, block }
                if self.data_groups.layout(partition.spool).current.0 != partition.generation =>
            {
                self.append_to_spool(step, partition.spool, block);
                Outcome::Done(step.position)
            }
            Command::Append { partition, block } => self.append(step, *partition, block),
            Command::Progress { partition, done } => self.progress(step, *partition, done),
            Command::SkipChunk(chunk) => self.skip_chunk(step, chunk),
            Command::LimitSpools { node, limits } => self.limit_spools(step, *node, Some(*limits)),
            Command::ReportDisk { node, share } => self.report_disk(step, *node, *share),
        }
    }
}
