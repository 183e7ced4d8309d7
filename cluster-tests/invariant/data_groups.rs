//! What data groups add to the promises: the relay applies once, a stalled group delays only its own records, and a will follows
//! its connection's messages. The other invariants follow partitioned spools through the functions here.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use mainstay_core::{
    cluster::shard_messages::ShardEvent,
    ids::Epoch,
    state::{
        data_groups::{DataGroup, DataGroupId, Relayed},
        integrations::IntegrationRecord,
        replica::{Command, Entry, FeatureLevel, Replica},
        spools::{Block, Partition, PartitionId, SpoolId, SpoolRecord},
    },
};

use crate::{
    conn::{ConnNo, PubNo, pub_of},
    data_groups::{Condition, GroupLog},
    invariant::Promise,
    simulation::Simulation,
};

/// How long a shard keeps a release behind the appends of its connection.
const RELEASE_WAIT: u64 = 5_000;
/// Without faults, a group stores a record within this time of its publication, or of the longest retry after its own stall.
const APPEND_WITHIN: u64 = 1_500;
const LONGEST_RETRY: u64 = 4_000;

#[derive(Debug, Default)]
pub(crate) struct GroupHistory {
    /// The partitions for which a consumer has started.
    consumed: BTreeSet<PartitionId>,
    /// When a switch or a new layout was last seen.
    switched_at: u64,
    /// The end of each group's relay when a connection was released. Its will and its successor's messages follow that offset.
    released: BTreeMap<(Epoch, DataGroupId), u64>,
    /// The groups that the last entry of the metadata log has recovered.
    recovered: Vec<DataGroupId>,
}

impl Simulation {
    /// The agreed records of a partition, in whichever log. `None` until its store has created it.
    pub(crate) fn partition(&self, id: PartitionId) -> Option<&Arc<Partition>> {
        match self.truth().data_groups().group_of(id) {
            Some(group) => self.group_logs[&group.id].truth().spools().partition(id),
            None => self.truth().spools().partition(id),
        }
    }

    /// The records of a spool that are in data groups or in their relays, also if the spool was just deleted.
    pub(super) fn remote_backlog(&self, spool: SpoolId) -> u64 {
        let of_group = |log: &GroupLog| {
            let (state, relay) = (log.truth(), log.unapplied().iter());
            let stored = state
                .store()
                .statuses(state.spools())
                .filter(|(id, _)| id.spool == spool);
            let relayed = relay.filter_map(|command| match command {
                Relayed::Append(id, block) if id.spool == spool => Some(u64::from(block.records)),
                _ => None,
            });
            stored
                .map(|(_, status)| status.backlog.messages)
                .chain(relayed)
                .sum::<u64>()
        };
        let logs = self.group_logs.values();
        logs.filter(|log| log.condition != Condition::Replaced)
            .map(of_group)
            .sum()
    }

    /// Drops that the stores have counted, and the metadata state does not know yet: of one spool, or of all.
    pub(super) fn unreported_drops(&self, spool: Option<SpoolId>) -> u64 {
        let groups = self.truth().data_groups();
        let own = groups
            .partitions()
            .filter(|(id, _)| spool.is_none_or(|spool| id.spool == spool));
        let unreported = own.filter_map(|(id, known)| {
            let store = self.group_logs[&groups.group_of(id)?.id].truth().store();
            Some(store.partitions.get(&id)?.dropped - known.status.dropped)
        });
        unreported.sum()
    }

    /// Before a backup absorbs the groups, which then report nothing more.
    pub(crate) fn note_unreported_drops(&mut self) {
        self.spool_drops += self.unreported_drops(None);
    }

    /// An entry of the metadata log was committed.
    pub(crate) fn follow_relays(&mut self) {
        let groups = self.truth().data_groups().clone();
        if groups.switch().is_some() {
            self.group_history.switched_at = self.now;
        }
        for group in groups.iter() {
            let origin = groups.origin_of(group.id).and_then(|origin| origin.source);
            if let Some(source) = origin.filter(|_| !self.group_logs.contains_key(&group.id)) {
                self.follow_recovery(source, group.id);
            }
            let log = self
                .group_logs
                .entry(group.id)
                .or_insert_with(GroupLog::empty);
            log.relay
                .extend(group.relay.iter_from(log.relay.len() as u64).cloned());
            let (first, applied) = (group.relay.first(), log.truth().store().relayed);
            if first > applied {
                let text = format!(
                    "the relay of group {} is trimmed to {first}, and applied up to {applied}",
                    group.id
                );
                self.violate(Promise::DataGroups, &text);
            }
        }
    }

    fn follow_recovery(&mut self, source: DataGroupId, id: DataGroupId) {
        let log = self.copy_group_log(source);
        self.group_logs.insert(id, log);
        self.group_history.recovered.push(id);
        let released = &mut self.group_history.released;
        let of_source = released.iter().filter(|((_, group), _)| *group == source);
        let copied: Vec<_> = of_source
            .map(|((epoch, _), end)| ((*epoch, id), *end))
            .collect();
        released.extend(copied);
    }

    /// After the invariants have followed the metadata entry.
    pub(crate) fn finish_recoveries(&mut self) {
        for id in std::mem::take(&mut self.group_history.recovered) {
            self.finish_recovery(id);
        }
    }

    /// The records that the last entry of the metadata log has relayed.
    pub(super) fn newly_relayed(&self) -> Vec<(PartitionId, Block)> {
        let before = self.raft.states[self.raft.states.len() - 2].data_groups();
        let new = self.truth().data_groups().iter().flat_map(|group| {
            // By its number, which a recovered group keeps.
            let known = before.iter().find(|known| known.number == group.number);
            group
                .relay
                .iter_from(known.map_or(0, |known| known.relay.end()))
        });
        let blocks = new.filter_map(|command| match command {
            Relayed::Append(id, block) => Some((*id, block.clone())),
            _ => None,
        });
        blocks.collect()
    }

    /// A data group has committed an entry.
    pub(crate) fn on_group_commit(&mut self, id: DataGroupId, before: &Replica, entry: &Entry) {
        let (from, to) = (
            before.progress_of(entry),
            self.group_logs[&id].truth().progress_of(entry),
        );
        self.counts.add_many(
            "entry of a data group repeated or too early",
            (from == to).into(),
        );
        match entry {
            Entry::Relay { first, commands } if from < to => {
                if commands[(from - first) as usize..]
                    != self.group_logs[&id].relay[from as usize..to as usize]
                {
                    let text = format!(
                        "group {id} applies other commands from {from} to {to} than were relayed"
                    );
                    self.violate(Promise::DataGroups, &text);
                }
                self.counts.add_many("relayed command", to - from);
            }
            Entry::Direct {
                first, commands, ..
            } if from < to => {
                for command in &commands[(from + 1 - first) as usize..] {
                    if let Command::Append { partition, block } = command {
                        self.follow_direct_append(id, *partition, block);
                    }
                }
            }
            _ => return,
        }
        let after = self.group_logs[&id].truth().clone();
        self.check_store_discards(before, &after, entry);
        self.follow_backlogs(match entry {
            Entry::Direct { incarnation, .. } => Some(*incarnation),
            _ => None,
        });
        if let Entry::Relay { first, commands } = entry {
            self.forget_relayed(&commands[(from - first) as usize..]);
        }
    }

    /// A consumer drops the QoS 0 records that it finds at its start. That is right only if it had a predecessor.
    pub(crate) fn check_consumer_start(&mut self, event: &ShardEvent) {
        let ShardEvent::Consume {
            partition: id,
            state: Some((_, records)),
            ..
        } = event
        else {
            return;
        };
        let is_first = self.group_history.consumed.insert(*id);
        let groups = self.truth().data_groups();
        let is_undisturbed = groups
            .group_of(*id)
            .zip(groups.partition(*id))
            .is_some_and(|(group, known)| group.consumer_since <= known.created);
        if is_first && is_undisturbed && records.pending() > 0 {
            self.violate(
                Promise::DataGroups,
                &format!("the first consumer of {id:?} inherits its records"),
            );
        }
    }

    /// What the data groups still have to do before the run may end.
    pub(crate) fn find_unsettled_data_group(&self) -> Option<String> {
        let (truth, groups) = (self.truth(), self.truth().data_groups());
        if let Some(waiting) = truth
            .repartitioning(truth.time().unwrap_or_default())
            .find(|(spool, _)| self.withheld_in_spool(*spool).is_none())
        {
            return Some(format!("{waiting:?} is not in its layout"));
        }
        // A surplus group stays while it has a partition with withheld records.
        let is_switching = truth
            .repartitioning(truth.time().unwrap_or_default())
            .next()
            .is_some();
        let is_unsettled = |group: &&DataGroup| {
            let (log, state) = (
                &self.group_logs[&group.id],
                self.group_logs[&group.id].truth(),
            );
            let mut statuses = state.store().statuses(state.spools());
            let is_reported = statuses.all(|(id, status)| {
                groups
                    .partition(id)
                    .is_some_and(|known| known.status == status)
            });
            !log.is_quiet()
                || !is_reported
                || group.relay.bytes() > 0
                || group.number >= groups.count() && !is_switching
        };
        groups
            .iter()
            .find(is_unsettled)
            .map(|group| format!("{group:?} has work"))
    }

    fn follow_direct_append(&mut self, group: DataGroupId, id: PartitionId, block: &Block) {
        self.counts
            .add_many("record appended to a data group", block.records.into());
        if !id.spool.is_of_integration() {
            self.follow_append(id.spool, block);
        }
        for record in records(block) {
            let body = match id.spool.is_of_integration() {
                true => IntegrationRecord::decode(record).map(|record| record.body),
                false => SpoolRecord::decode(record).map(|record| record.body),
            };
            if let Some(message) = body.and_then(|body| pub_of(body.payload)) {
                self.check_precedes_release(group, message);
            }
        }
        self.check_not_delayed(group, id, block);
    }

    /// The last entry of the metadata log has released this connection.
    pub(super) fn note_relay_ends(&mut self, epoch: Epoch) {
        let groups = self
            .truth()
            .data_groups()
            .iter()
            .filter(|_| self.truth().level() >= FeatureLevel::RELEASE_0_5);
        let ends: Vec<_> = groups
            .map(|group| ((epoch, group.id), group.relay.end()))
            .collect();
        self.group_history.released.extend(ends);
    }

    /// A record is stored before the group learns of its connection's end, or never.
    fn check_precedes_release(&mut self, group: DataGroupId, no: PubNo) {
        let (message, relayed) = (
            &self.pubs[no],
            self.group_logs[&group].truth().store().relayed,
        );
        let tenure = &self.conns[message.conn].tenure;
        let is_released = |conn: &ConnNo| {
            let epoch = self.conns[*conn].tenure.epoch;
            let end = epoch.and_then(|epoch| self.group_history.released.get(&(epoch, group)));
            end.is_some_and(|end| *end <= relayed)
        };
        // The record is that of one of its senders, and precedes the will of the last.
        let senders = || std::iter::once(&message.conn).chain(&message.resent_by);
        let has_will = |conn: &&ConnNo| {
            self.conns[**conn]
                .will
                .is_some_and(|will| self.pubs[will].fired > 0)
        };
        let is_late = senders().all(is_released)
            || senders().last().filter(has_will).is_some_and(is_released);
        // Without a fence, which older feature levels lack, a release waits for a limited time. It waits only for the appends of its
        // own connection, which a message that was sent again need not be.
        let is_early = self.slept == 0
            && !message.is_resent
            && tenure
                .release_sent
                .is_some_and(|at| at < message.sent_at + RELEASE_WAIT);
        if is_late || is_early {
            self.violate(
                Promise::DataGroups,
                &format!("p{no} is appended after its connection was released"),
            );
        }
    }

    fn check_not_delayed(&mut self, group: DataGroupId, id: PartitionId, block: &Block) {
        let first = records(block)
            .next()
            .filter(|_| id.spool.is_of_integration() && self.p.is_steady());
        let Some(record) = first.and_then(IntegrationRecord::decode) else {
            return;
        };
        let age = (self.time_of_day(0).0 - record.at.0).max(0) as u64 / 1_000_000;
        let disturbed = self.group_logs[&group]
            .stalled_until
            .max(self.group_history.switched_at);
        if self.now - age < disturbed + LONGEST_RETRY {
            return;
        }
        self.counts.add("append to an undisturbed data group");
        if age > APPEND_WITHIN {
            self.violate(
                Promise::DataGroups,
                &format!("a record waits {age} ms for group {group}, which has a quorum"),
            );
        }
    }
}

pub(super) fn records(block: &Block) -> impl Iterator<Item = &[u8]> {
    let first = SpoolRecord::split(&block.data);
    std::iter::successors(first, |(_, rest)| SpoolRecord::split(rest)).map(|(record, _)| record)
}
