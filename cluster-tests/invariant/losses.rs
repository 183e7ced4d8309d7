//! A stored message goes only in one of the ways that "Delivery guarantees" lists, and is reported as that table says.
//!
//! Finds what each command takes out of queues and backlogs by comparing the states, so a drop that apply does not count is found
//! too. [`super::discards`] judges whether a limit was reached, and [`super::accounting`] what shards drop.

use std::ops::Range;

use mainstay_core::{
    ids::{Index, Principal, SessionKey},
    protocol::reason::DropReason,
    state::{
        catalog::Edit,
        discards::Discard,
        groups::Group,
        integrations::IntegrationEdit,
        replica::{Command, Effect, Entry, Replica},
        spools::{PartitionId, SpoolId},
    },
};

use crate::{invariant::Promise, simulation::Simulation};

/// Messages that have left the state, and that neither a consumer nor an operator has taken by their offsets.
#[derive(Clone, Copy, Debug)]
enum Loss {
    /// The count is of all queues together.
    QueueOverflow(u64),
    /// The count omits the messages that have an expiry.
    SessionEnd(Principal, u64),
    SpoolOverflow(SpoolId, u64),
    /// A group without a backlog counts too, since later messages are lost.
    GroupEnd(SpoolId),
    IntegrationEnd(SpoolId),
}

impl Simulation {
    /// An entry was committed. The effects of each command precede its answer.
    pub(crate) fn check_losses(&mut self, index: Index, entry: &Entry, effects: &[Effect]) {
        let commands = match entry {
            Entry::Batch { commands, .. } => &commands[..],
            _ => &[],
        };
        let before = &self.raft.states[index.0 as usize - 1];
        let found = losses(before, self.truth(), commands);
        if found.is_empty() {
            return;
        }
        let Entry::Batch { first, .. } = entry else {
            return self.violate(Promise::Accounting, &format!("{entry:?} causes {found:?}"));
        };
        for effects in effects.split_inclusive(|effect| matches!(effect, Effect::Answer { .. })) {
            let Some(Effect::Answer { sequence, .. }) = effects.last() else {
                continue;
            };
            let at = (sequence - first) as usize;
            let [before, after] = [at, at + 1].map(|count| self.state_within(index, entry, count));
            for loss in losses(&before, &after, &commands[at..=at]) {
                match self.way_of(loss, (index, &commands[at]), &before, effects) {
                    Ok(way) => self.counts.add(way),
                    Err(problem) => {
                        let text = format!("{loss:?} at index {}: {problem}", index.0);
                        return self.violate(Promise::Accounting, &text);
                    }
                }
            }
        }
    }

    /// The row of the table, or what is wrong.
    fn way_of(
        &self,
        loss: Loss,
        (index, command): (Index, &Command),
        before: &Replica,
        effects: &[Effect],
    ) -> Result<&'static str, &'static str> {
        let (way, lost, reported) = match loss {
            Loss::QueueOverflow(lost) => {
                let is_own = |one: &Discard| one.reason == DropReason::QueueFull;
                ("loss: a queue is full", lost, reported(effects, is_own))
            }
            Loss::SessionEnd(login, lost) => {
                let is_own =
                    |one: &Discard| *one == Discard::of_login(DropReason::SessionEnded, login);
                ("loss: a session ends", lost, reported(effects, is_own))
            }
            Loss::SpoolOverflow(spool, lost) => {
                let is_own =
                    |one: &Discard| is_of(one, spool) && one.reason == DropReason::SpoolFull;
                ("loss: a backlog is full", lost, reported(effects, is_own))
            }
            Loss::GroupEnd(spool) => {
                let group = before
                    .groups()
                    .get(spool)
                    .ok_or("there was no such group")?;
                let lost = before.backlog(spool).messages;
                let (way, unreported) = self.way_of_group((index, command), before, group, lost)?;
                let lost = if lost > unreported { lost } else { 0 };
                (way, lost, reported(effects, |one| is_of(one, spool)))
            }
            Loss::IntegrationEnd(spool) => {
                let id = before.integrations().of_spool(spool).map(|one| one.id);
                return match integration_edit(command) {
                    Some(IntegrationEdit::Delete { id: deleted }) if Some(*deleted) == id => {
                        Ok("loss: an operator deletes an integration")
                    }
                    _ => Err("nobody has deleted the integration"),
                };
            }
        };
        if reported < lost {
            return Err("the messages are dropped without a report");
        }
        Ok(way)
    }

    /// The way in which a group has ended, and the largest backlog that needs no report. No run lasts until a kept group expires.
    fn way_of_group(
        &self,
        (index, command): (Index, &Command),
        before: &Replica,
        group: &Group,
        backlog: u64,
    ) -> Result<(&'static str, u64), &'static str> {
        let members = || group.members.keys();
        if members().all(|key| before.is_suspended(group, key)) {
            return Err("the group has no member that the rules admit");
        }
        if group.is_reserved(before.catalog()) {
            return Err("the group is reserved");
        }
        if matches!(command, Command::Change(_)) {
            return Err("an edit ends the group");
        }
        if matches!(command, Command::LeaveGroup { .. })
            || members().any(|key| self.has_sent_disconnect(key, index))
        {
            let window = group.connections().map(|one| one.window).max();
            return Ok(("loss: the last member leaves", window.unwrap_or(0).into()));
        }
        match backlog {
            0 => Ok(("group ends without a backlog", 0)),
            _ => Err("its last member sent neither UNSUBSCRIBE nor DISCONNECT"),
        }
    }

    /// On the last connection of a session that was accepted before this index.
    fn has_sent_disconnect(&self, key: &SessionKey, index: Index) -> bool {
        let own = self.conns.iter().filter(|conn| {
            conn.is_accepted
                && self.clients[conn.client].key == *key
                && conn.epoch.is_some_and(|epoch| epoch.0.index() < index)
        });
        own.max_by_key(|conn| conn.epoch)
            .is_some_and(|conn| conn.sent_disconnect)
    }
}

fn losses(before: &Replica, after: &Replica, commands: &[Command]) -> Vec<Loss> {
    let mut found = losses_of_queues(before, after);
    let mut spools = Vec::new();
    for (spool, _) in before.groups().iter() {
        match after.groups().get(spool) {
            Some(_) => spools.push(spool),
            None => found.push(Loss::GroupEnd(spool)),
        }
    }
    for (one, _) in before.integrations().iter() {
        match after.integrations().of_spool(one.spool) {
            Some(_) => spools.extend([one.spool, one.spool.dead_letters()]),
            None => found.push(Loss::IntegrationEnd(one.spool)),
        }
    }
    for spool in spools {
        let lost = |id| {
            let old = before.spools().partition(id)?;
            let taken = commands.iter().flat_map(|one| taken_from(id, one, before));
            let left = old.pending() - old.pending_in(&Vec::from_iter(taken));
            let Some(new) = after.spools().partition(id) else {
                return Some(left);
            };
            Some((left + new.next_offset() - old.next_offset()).saturating_sub(new.pending()))
        };
        let lost: u64 = before.partitions_of(spool).filter_map(lost).sum();
        found.extend((lost > 0).then_some(Loss::SpoolOverflow(spool, lost)));
    }
    found
}

fn losses_of_queues(before: &Replica, after: &Replica) -> Vec<Loss> {
    let (old, new) = (before.persistent_sessions(), after.persistent_sessions());
    let dropped = new.counts().dropped - old.counts().dropped;
    let mut found = Vec::from_iter((dropped > 0).then_some(Loss::QueueOverflow(dropped)));
    for (number, _) in old.queues_with_messages() {
        if let (Some(session), None) = (old.get(number), new.get(number)) {
            let lasting = old.entries(number, 0).filter(|(_, entry)| {
                let content = entry.message.content();
                content.is_some_and(|content| content.body.expiry().is_none())
            });
            found.push(Loss::SessionEnd(
                session.key.principal,
                lasting.count() as u64,
            ));
        }
    }
    found
}

/// The offsets that a consumer or an operator takes out of a partition.
fn taken_from(id: PartitionId, command: &Command, state: &Replica) -> Vec<Range<u64>> {
    let backlog_of = |integration| state.integrations().get(integration).map(|one| one.spool);
    match (command, integration_edit(command)) {
        (Command::Progress { partition, done }, _) if *partition == id => done.clone(),
        (Command::Forwarded(report), _) if report.spool.partition() == id => report.done.clone(),
        (
            Command::ForwardedFrom(partition, report, _)
            | Command::ForwardedWithReplay(partition, report, ..),
            _,
        ) if *partition == id => report.done.clone(),
        (Command::SkipChunk(chunk), _) if chunk.partition == id => vec![chunk.offsets()],
        (
            _,
            Some(
                IntegrationEdit::PurgeDeadLetters { id: of, offsets }
                | IntegrationEdit::ReplayDeadLetters {
                    id: of, offsets, ..
                },
            ),
        ) if backlog_of(of).map(SpoolId::dead_letters) == Some(id.spool) => offsets.clone(),
        (
            _,
            Some(IntegrationEdit::SkipMessages {
                id: of, offsets, ..
            }),
        ) if backlog_of(of) == Some(id.spool) => offsets.clone(),
        _ => Vec::new(),
    }
}

fn integration_edit(command: &Command) -> Option<&IntegrationEdit> {
    match command {
        Command::Change(change) => match &change.edit {
            Edit::Integration(edit) => Some(edit),
            _ => None,
        },
        _ => None,
    }
}

fn is_of(discard: &Discard, spool: SpoolId) -> bool {
    discard.spool == Some(spool) && discard.login.is_some()
}

pub(super) fn reported(effects: &[Effect], is_counted: impl Fn(&Discard) -> bool) -> u64 {
    let copies = effects.iter().map(|effect| match effect {
        Effect::MessagesDiscarded {
            discard, copies, ..
        } if is_counted(discard) => *copies,
        _ => 0,
    });
    copies.sum()
}
