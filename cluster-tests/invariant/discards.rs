//! A limit discards messages only when it is reached, never under `hold`, and from the largest backlog first: that
//! of the largest space, and there of the login that has the most. Streams pay before any backlog.
//!
//! Judges each command that counts such a drop, by the sizes and settings that an operator could read before and after it.
//! Permitted drops are credited to the [ledgers](super::accounting).

use std::{ops::Range, sync::Arc};

use mainstay_core::{
    ids::{Index, SpaceId},
    protocol::{codec::QoS, reason::DropReason},
    state::{
        catalog::{Edit, FULL_QUEUE_LABEL, HOLD_PUBLISHERS},
        data_groups::{Relayed, StoredPartition},
        integrations::IntegrationEdit,
        replica::{Command, Effect, Entry, Replica},
        spools::{
            AtLimit, Partition, PartitionId, Segment, SpoolId, SpoolLimits, SpoolLogin, SpoolRecord,
        },
    },
};

use crate::{
    conn::pub_of,
    invariant::{Promise, losses::reported},
    simulation::Simulation,
};

/// What a block or a record takes at most beside its data or padding.
pub(super) const OVERHEAD: u64 = 512;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Limit {
    Spool,
    Space,
    Cluster,
}

/// One spool, before and after a command.
pub(super) struct SpoolChange {
    pub(super) spool: SpoolId,
    space: SpaceId,
    /// The group of a user, who has only one. `None`: the space's own login, which has all other spools.
    payer: Option<SpoolId>,
    holds: bool,
    own_limit: Option<u64>,
    pub(super) before: Arc<Partition>,
    pub(super) after: Arc<Partition>,
    /// The most bytes that it can have had meanwhile.
    pub(super) peak: u64,
    /// Messages that have left it, and that no consumer or operator has taken.
    pub(super) lost: u64,
    /// The command ended it, so `after` is `before`.
    has_ended: bool,
}

impl SpoolChange {
    pub(super) fn may_exceed_shared_limit(&self, all: &[Self], limits: SpoolLimits) -> bool {
        let of_space = all.iter().filter(|one| one.space == self.space);
        of_space.map(|one| one.peak).sum::<u64>() > limits.space_bytes
            || all.iter().map(|one| one.peak).sum::<u64>() > limits.cluster_bytes
    }

    /// Whether it could have lost more. The newest chunk or block always stays.
    fn can_lose(&self) -> bool {
        let oldest = self.after.segment(self.after.next_pending(0));
        !self.holds && oldest.is_some_and(|one| one.offsets().end < self.after.next_offset())
    }

    /// Whether it has less than the one chunk, beside its oldest, that the cluster's limit leaves to each spool.
    fn is_within_allowance(&self, limits: SpoolLimits) -> bool {
        let oldest = match self.after.segment(self.after.next_pending(0)) {
            Some(Segment::Chunk(chunk)) => chunk.info().bytes.into(),
            _ => 0,
        };
        self.after.bytes() - oldest < limits.chunk_bytes()
    }
}

pub(super) fn counted(effects: &[Effect], why: DropReason) -> u64 {
    let copies = effects.iter().map(|effect| match effect {
        Effect::MessagesDropped { reason, copies, .. } if *reason == why => *copies,
        _ => 0,
    });
    copies.sum()
}

impl Simulation {
    /// An entry was committed. The effects of each command precede its answer.
    pub(crate) fn check_discards(&mut self, index: Index, entry: &Entry, effects: &[Effect]) {
        let Entry::Batch {
            first, commands, ..
        } = entry
        else {
            return;
        };
        for effects in effects.split_inclusive(|effect| matches!(effect, Effect::Answer { .. })) {
            let of_spools = counted(effects, DropReason::SpoolFull);
            let of_queues = counted(effects, DropReason::QueueFull);
            let Some(Effect::Answer { sequence, .. }) = effects.last() else {
                continue;
            };
            let at = (sequence - first) as usize;
            if matches!(commands[at], Command::DataGroups(_)) {
                // A report repeats the drops of a store, which were judged there.
                if reported(effects, |one| one.reason == DropReason::SpoolFull) != of_spools {
                    let text = format!("{of_spools} drops of a data group are not reported");
                    self.violate(Promise::Accounting, &text);
                }
            } else if of_spools > 0 || of_queues > 0 && self.p.tenants.is_some() {
                let states = [at, at + 1].map(|count| self.state_within(index, entry, count));
                self.check_spool_drops(&commands[at], &states, of_spools);
                self.check_queue_drops(&commands[at], effects, &states, of_queues);
            }
        }
    }

    /// A data group has committed an entry.
    pub(super) fn check_store_discards(
        &mut self,
        before: &Replica,
        after: &Replica,
        entry: &Entry,
    ) {
        if before.store().dropped.spool_full == after.store().dropped.spool_full {
            return;
        }
        let mut state = before.clone();
        for count in 1.. {
            let mut part = entry.clone();
            let (is_whole, last) = match &mut part {
                Entry::Relay { commands, .. } => {
                    let is_whole = count >= commands.len();
                    commands.truncate(count);
                    (
                        is_whole,
                        match commands.last() {
                            Some(Relayed::Append(id, block)) => Some((*id, block.clone())),
                            _ => None,
                        },
                    )
                }
                Entry::Direct { commands, .. } => {
                    let is_whole = count >= commands.len();
                    commands.truncate(count);
                    (
                        is_whole,
                        match commands.last() {
                            Some(Command::Append { partition, block }) => {
                                Some((*partition, block.clone()))
                            }
                            _ => None,
                        },
                    )
                }
                _ => return,
            };
            let earlier = state.clone();
            state.apply(Index(state.applied().0 + 1), &part);
            let counted = state.store().dropped.spool_full - earlier.store().dropped.spool_full;
            if let Some((partition, block)) = last.filter(|_| counted > 0) {
                self.check_spool_drops(
                    &Command::Append { partition, block },
                    &[earlier, state.clone()],
                    counted,
                );
            }
            if is_whole {
                return;
            }
        }
    }

    /// The state after the first commands of an entry.
    pub(super) fn state_within(&self, index: Index, entry: &Entry, count: usize) -> Replica {
        let mut state = self.raft.states[index.0 as usize - 1].clone();
        let mut part = entry.clone();
        if let Entry::Batch { commands, .. } = &mut part {
            commands.truncate(count);
        }
        state.apply(index, &part);
        state
    }

    fn check_spool_drops(&mut self, command: &Command, states: &[Replica; 2], counted: u64) {
        let all = self.spool_changes(command, states);
        // What a stream loses is no drop; `streams` judges it.
        let backlogs = || all.iter().filter(|one| !one.spool.is_of_stream());
        let lost: u64 = backlogs().map(|one| one.lost).sum();
        let limits = states[0].spools().limits();
        // Wills and events cannot wait, so even under `hold` they are refused at twice a limit.
        let is_overfull = |one: &SpoolChange| one.holds && exceeded(one, &all, limits, 2).is_some();
        // A sweep can also fill a group with wills and then end it. Its ledger checks the sum of both losses.
        let unseen = backlogs().filter(|one| is_overfull(one) || one.has_ended);
        let reported = states[0]
            .data_groups()
            .layouts()
            .map(|(spool, _)| spool)
            .filter(|spool| states[0].is_overfull(*spool));
        let unseen: Vec<SpoolId> = unseen.map(|one| one.spool).chain(reported).collect();
        let may_refuse = match command {
            Command::Append { .. } => false,
            // It cannot wait either, and nobody is owed it.
            Command::Publish(message) => {
                message.qos == QoS::AtMostOnce && !states[0].held_spools().is_empty()
            }
            _ => !unseen.is_empty(),
        };
        if lost > counted || lost < counted && !may_refuse {
            let text = format!("spools lose {lost} stored messages, and count {counted} drops");
            return self.violate(Promise::Accounting, &text);
        }
        self.counts
            .add_many("will or event refused at twice a limit", counted - lost);
        for ledger in &mut self.ledgers {
            if unseen.iter().any(|spool| ledger.is_of(*spool))
                && !matches!(command, Command::Publish(_))
            {
                ledger.unnamed_drops += counted - lost;
            }
        }
        for victim in backlogs().filter(|one| one.lost > 0) {
            match judge(victim, &all, limits) {
                Ok(limit) => self.counts.add_many(limit, victim.lost),
                Err(problem) => {
                    let (spool, lost, peak) = (victim.spool, victim.lost, victim.peak);
                    let text = format!("{spool:?} of {peak} bytes loses {lost} messages {problem}");
                    return self.violate(Promise::Accounting, &text);
                }
            }
            self.credit_drops(victim);
        }
    }

    pub(super) fn spool_changes(
        &self,
        command: &Command,
        [before, after]: &[Replica; 2],
    ) -> Vec<SpoolChange> {
        let groups = before.groups().iter();
        let groups =
            groups.map(|(spool, one)| (spool, one.space, before.holds_when_full(spool), None));
        let integrations = before.integrations().iter().flat_map(|(one, _)| {
            let holds = one.settings.at_limit == AtLimit::HoldPublishers;
            [one.spool, one.spool.dead_letters()]
                .map(|spool| (spool, one.space, holds, one.settings.backlog_bytes))
        });
        let streams = before.streams().iter();
        let streams =
            streams.map(|one| (one.spool, one.space, false, Some(one.settings.max_bytes)));
        let taken = taken_by(command, before);
        let is_of_user = |spool| {
            let login = before.groups().get(spool).and_then(|one| one.login());
            login.is_some_and(|login| login.is_user())
        };
        let local = groups.chain(integrations).chain(streams).flat_map(
            |(spool, space, holds, own_limit)| {
                before
                    .partitions_of(spool)
                    .map(move |id| (id, space, holds, own_limit, is_of_user(spool)))
            },
        );
        let stored =
            before
                .store()
                .partitions
                .iter()
                .map(|(id, StoredPartition { policy, .. })| {
                    (
                        *id,
                        policy.space,
                        policy.holds,
                        policy.max_bytes,
                        matches!(policy.login, SpoolLogin::User(_)),
                    )
                });
        let change = |(id, space, holds, own_limit, is_of_user): (PartitionId, _, _, _, bool)| {
            let (spool, before) = (id.spool, Arc::clone(before.spools().partition(id)?));
            let after = after.spools().partition(id);
            let has_ended = after.is_none();
            let after = Arc::clone(after.unwrap_or(&before));
            // An append ends a restored generation only by evicting all that it had left.
            let kept = match command {
                Command::Append { .. } if has_ended => 0,
                _ => after.pending(),
            };
            let appended = after.next_offset() - before.next_offset();
            let added = match command {
                Command::Append { block, .. } if appended > 0 => block.data.len() as u64 + OVERHEAD,
                _ => appended * (self.p.max_padding() as u64 + OVERHEAD),
            };
            // The last report of a restored generation ends it.
            let taken = taken.filter(|(of, _)| *of == spool && !has_ended);
            let taken = taken.map_or(0, |(_, offsets)| before.pending_in(offsets));
            Some(SpoolChange {
                payer: is_of_user.then_some(spool),
                peak: before.bytes() + added,
                lost: before.pending() + appended - taken - kept,
                has_ended,
                spool,
                space,
                holds,
                own_limit,
                before,
                after,
            })
        };
        local.chain(stored).filter_map(change).collect()
    }

    fn credit_drops(&mut self, victim: &SpoolChange) {
        let Some(ledger) = self.ledgers.iter_mut().find(|one| one.is_of(victim.spool)) else {
            return;
        };
        // A spool drops its oldest messages.
        let dropped = victim
            .before
            .read_pending(0, victim.lost as usize, usize::MAX);
        let dropped = dropped.expect("the agreed state is in memory");
        ledger.unnamed_drops += victim.lost - dropped.len() as u64;
        for (_, record) in dropped {
            let record = SpoolRecord::decode(&record);
            if let Some(message) = record.and_then(|record| pub_of(record.body.payload)) {
                ledger.settle(message);
            }
        }
    }

    fn check_queue_drops(
        &mut self,
        command: &Command,
        effects: &[Effect],
        states: &[Replica; 2],
        counted: u64,
    ) {
        if counted == 0 || self.p.tenants.is_none() {
            return;
        }
        let mut spaces: Vec<SpaceId> = Vec::new();
        for effect in effects {
            if let Effect::Deliver(delivery) = effect {
                spaces.push(delivery.space);
            }
        }
        let has_will = !spaces.is_empty() && !matches!(command, Command::Publish(_));
        if let Command::Publish(message) = command {
            spaces.push(message.space);
        }
        let may_drop = |no: &usize| {
            let space = self.ledgers[*no].space;
            let is_full = |state| {
                self.queue_of(*no, state)
                    .is_some_and(|queue| match holds(&states[0], space) {
                        true => has_will && queue.messages >= 2 * queue.limits.messages,
                        false => queue.is_full(),
                    })
            };
            (spaces.is_empty() || spaces.contains(&space)) && states.iter().any(is_full)
        };
        let full: Vec<usize> = (0..self.ledgers.len()).filter(may_drop).collect();
        if full.is_empty() {
            let text =
                format!("{counted} messages are dropped from a queue that holds or has room");
            return self.violate(Promise::Accounting, &text);
        }
        self.counts
            .add_many("dropped at the limit of a queue", counted);
        for no in full {
            self.ledgers[no].unnamed_drops += counted;
        }
    }
}

fn holds(state: &Replica, space: SpaceId) -> bool {
    let owner = state.catalog().get(&space.id());
    let label = owner.and_then(|owner| owner.settings.labels.get(FULL_QUEUE_LABEL));
    label.is_some_and(|value| **value == *HOLD_PUBLISHERS)
}

/// The messages that a command takes out of one spool while it adds to another.
fn taken_by<'a>(command: &'a Command, state: &Replica) -> Option<(SpoolId, &'a [Range<u64>])> {
    match command {
        Command::Forwarded(report)
        | Command::ForwardedFrom(_, report, _)
        | Command::ForwardedWithReplay(_, report, ..) => Some((report.spool, &report.done)),
        Command::Change(change) => {
            let Edit::Integration(edit) = &change.edit else {
                return None;
            };
            let IntegrationEdit::ReplayDeadLetters { id, offsets, .. } = &**edit else {
                return None;
            };
            Some((state.integrations().get(id)?.spool.dead_letters(), offsets))
        }
        _ => None,
    }
}

/// The narrowest limit of a spool that may have been exceeded so many times.
fn exceeded(
    own: &SpoolChange,
    all: &[SpoolChange],
    limits: SpoolLimits,
    times: u64,
) -> Option<Limit> {
    let of_space = all.iter().filter(|one| one.space == own.space);
    let own_limit = limits.spool_bytes.min(own.own_limit.unwrap_or(u64::MAX));
    let sizes = [
        (Limit::Spool, own.peak, own_limit),
        (
            Limit::Space,
            of_space.map(|one| one.peak).sum(),
            limits.space_bytes,
        ),
        (
            Limit::Cluster,
            all.iter().map(|one| one.peak).sum(),
            limits.cluster_bytes,
        ),
    ];
    let found = sizes
        .into_iter()
        .find(|(_, bytes, limit)| *bytes > times * limit);
    found.map(|(limit, ..)| limit)
}

/// The limit that permits a loss, or what is wrong with it.
fn judge(
    victim: &SpoolChange,
    all: &[SpoolChange],
    limits: SpoolLimits,
) -> Result<&'static str, String> {
    if victim.holds {
        return Err("under hold".to_owned());
    }
    let is_space_full = match exceeded(victim, all, limits, 1) {
        None => return Err("below all limits".to_owned()),
        Some(Limit::Spool) => return Ok("dropped at the limit of a spool"),
        Some(limit) => limit == Limit::Space,
    };
    let of = |space: SpaceId| all.iter().filter(move |one| one.space == space);
    let space_peak: u64 = of(victim.space).map(|one| one.peak).sum();
    // Spools shrink by whole chunks, so sizes that are close prove nothing.
    let is_clearly_larger = |bytes: u64, than: u64| bytes > than * 3 / 2 + limits.spool_bytes / 4;
    let own = of(victim.space).filter(|one| one.payer == victim.payer);
    let payer_peak: u64 = own.map(|one| one.peak).sum();
    let is_filled_by_hold = all.iter().any(|one| one.holds && one.peak > 0)
        && all.iter().map(|one| one.peak).sum::<u64>() > limits.cluster_bytes * 5 / 4;
    let should_pay = |other: &&SpoolChange| {
        if other.spool.is_of_stream() {
            // The same command may have given it a will afterwards.
            let keeps_older = other.after.next_pending(0) < other.before.next_offset();
            return keeps_older && (other.space == victim.space || !is_space_full);
        }
        let bytes = other.after.bytes();
        let is_larger = if other.space != victim.space {
            !is_space_full && is_clearly_larger(bytes, space_peak)
        } else if other.payer != victim.payer {
            is_clearly_larger(bytes, payer_peak)
        } else {
            is_clearly_larger(bytes, victim.peak)
        };
        // The allowance counts only once a spool that cannot be evicted has filled the cluster.
        let is_exempt = is_filled_by_hold && other.is_within_allowance(limits);
        is_larger && other.can_lose() && !is_exempt
    };
    match all.iter().find(should_pay) {
        Some(other) => Err(format!(
            "while {:?} keeps {} bytes",
            other.spool,
            other.after.bytes()
        )),
        None if is_space_full => Ok("dropped at the limit of a space"),
        None => Ok("dropped at the limit of the cluster"),
    }
}
