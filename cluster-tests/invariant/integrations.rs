//! An integration loses no acknowledged message, keeps the order of each key, and is advanced by one node at a time.
//!
//! Follows each record from the agreed backlog until the target has all its results, or it is filtered, a dead letter or a
//! counted drop. A record that one entry both appends and drops is never seen, and neither is one that apply leaves out; only
//! their number is known.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use mainstay_core::{
    forwarding::Message,
    ids::{Epoch, Incarnation, Index},
    state::{
        data_groups::Relayed,
        integrations::{
            ForwardingReport, Integration, IntegrationEdit, IntegrationRecord, MessageId,
        },
        replica::Replica,
        spools::{AtLimit, Block, Generation, Partition, PartitionId, SpoolId, SpoolRecord},
    },
};

use crate::{
    conn::{ConnNo, Pub, PubNo, pub_of},
    integrations::{PERMANENT, Target, transform},
    invariant::{Promise, connection_events::LastEvents, data_groups::records, streams::matches},
    plant::Plant,
    simulation::Simulation,
};

/// One integration, also after it was deleted.
#[derive(Debug)]
pub(crate) struct History {
    /// As it was created. Its filters and its events never change.
    pub(super) integration: Arc<Integration>,
    has_always_held: bool,
    /// Stands for the publisher of the messages that come in by it or that it republishes, and that it does not get.
    pub(crate) inbound: Option<ConnNo>,
    pub(crate) target: Target,
    pub(crate) created: Index,
    /// The order from which all nodes route to it.
    pub(crate) routed_since: Option<u64>,
    records: BTreeMap<u64, Record>,
    next_offsets: BTreeMap<PartitionId, u64>,
    /// Oldest first. The undivided one can recur.
    generations: Vec<Generation>,
    /// For each of them, the incarnations that were running when it was opened.
    running_at_open: Vec<Vec<Incarnation>>,
    /// Of each key, the place of its newest record.
    last_places: BTreeMap<String, (usize, PartitionId)>,
    pending: BTreeSet<u64>,
    /// By key, the generations and offsets that no later one may pass.
    unsent: BTreeMap<String, BTreeSet<(usize, u64)>>,
    ids: BTreeSet<MessageId>,
    /// Of each message that was published once, the ID of its first record, whether live or replayed.
    first_ids: BTreeMap<PubNo, MessageId>,
    /// How many records of a stream's replays are on their way to each generation of the backlog. A switch can hold the live
    /// record, which has the same ID, until the next one.
    pub(super) awaited_copies: BTreeMap<(Generation, MessageId), u64>,
    /// Live records in a relay. They arrive before their copies in the same generation, which have the same IDs.
    relayed_originals: BTreeSet<(Generation, MessageId)>,
    /// The replay of a stream repeats IDs.
    dead_letters: Vec<(MessageId, Content)>,
    dead_lettered: u64,
    /// Both by the reports that the log has accepted.
    delivered: u64,
    filtered: u64,
    /// Stored by the target, filtered, a dead letter, or seen to be dropped.
    settled: BTreeSet<Content>,
    /// As the log counts them, and those among them that were seen.
    drops: u64,
    seen_drops: u64,
    /// Those that the metadata state knows.
    logged_drops: u64,
    /// The last incarnation whose report was applied.
    reporters: BTreeMap<PartitionId, Incarnation>,
    newest: BTreeMap<(ConnNo, PartitionId), PubNo>,
    pub(super) last_events: LastEvents,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Content {
    Message(PubNo),
    Connected(Epoch),
    Disconnected(Epoch),
}

#[derive(Debug)]
struct Record {
    id: MessageId,
    /// Its index in [`History::generations`].
    generation: usize,
    key: String,
    content: Content,
    /// `None` if the transform fails on it. Without a transform it is its own result.
    results: Option<u8>,
    /// How many of them the target has.
    stored: u8,
    /// The transform fails on it, the target rejected it, or it failed while retries were limited.
    may_be_dead: bool,
    is_reported: bool,
}

impl Record {
    fn is_stored(&self) -> bool {
        self.results == Some(self.stored)
    }
}

impl History {
    fn new(integration: Arc<Integration>, target: Target, created: Index) -> Self {
        Self {
            has_always_held: integration.settings.at_limit == AtLimit::HoldPublishers,
            inbound: None,
            integration,
            target,
            created,
            routed_since: None,
            records: BTreeMap::new(),
            next_offsets: BTreeMap::new(),
            generations: Vec::new(),
            running_at_open: Vec::new(),
            last_places: BTreeMap::new(),
            logged_drops: 0,
            pending: BTreeSet::new(),
            unsent: BTreeMap::new(),
            ids: BTreeSet::new(),
            first_ids: BTreeMap::new(),
            awaited_copies: BTreeMap::new(),
            relayed_originals: BTreeSet::new(),
            dead_letters: Vec::new(),
            dead_lettered: 0,
            delivered: 0,
            filtered: 0,
            settled: BTreeSet::new(),
            drops: 0,
            seen_drops: 0,
            reporters: BTreeMap::new(),
            newest: BTreeMap::new(),
            last_events: LastEvents::new(),
        }
    }

    /// The forwarder may make a dead letter of a record, and go on with its key.
    pub(crate) fn may_give_up(&mut self, offset: u64) {
        if let Some(record) = self.records.get_mut(&offset) {
            record.may_be_dead = true;
        }
        self.let_pass(offset);
    }

    /// Whether records may be missing from `records`, if the state counts so many drops. It counts none for an integration that the
    /// same entry deletes.
    pub(super) fn has_gaps(&self, drops: u64) -> bool {
        drops.max(self.drops) > self.seen_drops
    }

    fn let_pass(&mut self, offset: u64) {
        if let Some(record) = self.records.get(&offset)
            && let Some(unsent) = self.unsent.get_mut(&record.key)
        {
            unsent.remove(&(record.generation, offset));
        }
    }

    /// Whether a record is the copy of a stream's replay, which is then no longer awaited.
    fn take_copy(&mut self, generation: Generation, record: &IntegrationRecord<'_>) -> bool {
        let key = self.kept_id(record).map(|id| (generation, id));
        let key = key.filter(|key| !self.relayed_originals.remove(key));
        let awaited = key.and_then(|key| self.awaited_copies.get_mut(&key));
        let awaited = awaited.filter(|count| **count > 0);
        awaited.map(|count| *count -= 1).is_some()
    }

    fn note_relayed(&mut self, generation: Generation, record: &IntegrationRecord<'_>) {
        let key = self.kept_id(record).map(|id| (generation, id));
        self.relayed_originals
            .extend(key.filter(|key| !self.awaited_copies.contains_key(key)));
    }

    /// Of a message that a stream keeps, unless it has been a dead letter.
    fn kept_id(&self, record: &IntegrationRecord<'_>) -> Option<MessageId> {
        let is_kept = record.provenance.is_some() && record.failure.is_none();
        is_kept.then(|| record.id(&self.integration, 0))
    }

    pub(super) fn takes(&self, message: &Pub) -> bool {
        message.space == self.integration.space
            && Some(message.conn) != self.inbound
            && !(message.is_republished && self.integration.settings.target.republishes())
            && matches(&self.integration.settings.filters, &message.topic)
    }

    /// A pending record that the target has not stored, and the other keys, for which it keeps failing one.
    pub(super) fn find_delayed(&self) -> Option<(u64, BTreeSet<&str>)> {
        let pending = || self.pending.iter().map(|at| (*at, &self.records[at]));
        let fails = |content| matches!(content, Content::Message(no) if self.target.fails(no));
        let failing = pending().filter(|(_, record)| fails(record.content));
        let blocked: BTreeSet<&str> = failing.map(|(_, record)| &*record.key).collect();
        let (offset, _) =
            pending().find(|(_, one)| !one.is_stored() && !blocked.contains(&*one.key))?;
        (!blocked.is_empty()).then_some((offset, blocked))
    }

    /// Returns how many records have left the backlog without a report.
    fn follow_done(&mut self, id: PartitionId, backlog: Option<&Partition>) -> u64 {
        let done = self.pending.extract_if(.., |at| {
            id.has_offset(*at) && backlog.is_none_or(|backlog| backlog.is_done(*at))
        });
        let mut dropped = 0;
        for offset in done.collect::<Vec<_>>() {
            self.let_pass(offset);
            let record = &self.records[&offset];
            if !record.is_reported {
                self.settled.insert(record.content);
                dropped += 1;
            }
        }
        self.seen_drops += dropped;
        dropped
    }
}

impl Simulation {
    pub(crate) fn history_of(&mut self, spool: SpoolId) -> &mut History {
        let mut all = self.integrations.iter_mut();
        all.find(|history| history.integration.spool == spool)
            .expect("the log has created it")
    }

    /// The log has applied an edit.
    pub(super) fn follow_integration_edit(&mut self, edit: &IntegrationEdit) {
        if let IntegrationEdit::Update { id, settings, .. } = edit {
            let mut all = self.integrations.iter_mut();
            if let Some(history) = all.find(|history| history.integration.id == *id) {
                history.has_always_held &= settings.at_limit == AtLimit::HoldPublishers;
            }
        }
    }

    /// An entry was committed, and its reports were followed.
    pub(super) fn follow_integrations(&mut self, index: Index) {
        let integrations = self.truth().integrations().clone();
        let mut opened = Vec::new();
        for (integration, status) in integrations.iter() {
            let spool = integration.spool;
            let mut known = self.integrations.iter();
            if !known.any(|history| history.integration.spool == spool) {
                self.counts.add("integration created");
                let target = Target::draw(&mut self.rng);
                let mut history = History::new(Arc::clone(integration), target, index);
                if self.p.tenants.is_some() && *integration.settings.name == *PERMANENT {
                    history.inbound = Some(self.add_bridge(integration));
                } else if integration.settings.target.republishes() {
                    history.inbound = Some(self.add_publisher(integration));
                }
                self.integrations.push(history);
            }
            let current = self.truth().data_groups().layout(spool).current;
            if self.history_of(spool).generations.last() != Some(&current) {
                let running = self.truth().nodes().filter_map(|node| node.incarnation);
                let running = running.collect();
                let history = self.history_of(spool);
                history.running_at_open.push(running);
                history.generations.push(current);
                opened.push((spool, current));
            }
            let history = self.history_of(spool);
            let drops = std::mem::replace(&mut history.logged_drops, status.dropped);
            // They must not excuse the losses of a group.
            self.spool_drops -= status.dropped - drops;
            self.counts
                .add_many("dropped by an integration", status.dropped - drops);
        }
        // Events are checked in the order of the metadata log, which has made them. An entry that completes a switch can have
        // some for the former generation, which is delivered first.
        let (later, earlier): (Vec<_>, Vec<_>) = self
            .newly_relayed()
            .into_iter()
            .filter(|(id, _)| id.spool.is_of_integration())
            .partition(|(id, _)| opened.contains(&(id.spool, id.generation())));
        self.check_relayed_events(&earlier);
        self.follow_backlogs(None);
        self.check_relayed_events(&later);
    }

    fn check_relayed_events(&mut self, blocks: &[(PartitionId, Block)]) {
        for (id, block) in blocks {
            for record in records(block)
                .filter_map(IntegrationRecord::decode)
                .filter(|record| record.failure.is_none())
            {
                self.history_of(id.spool)
                    .note_relayed(id.generation(), &record);
                self.check_event(id.spool, &record);
            }
        }
    }

    /// A store has applied these commands. A record that it dropped at once was never followed.
    pub(super) fn forget_relayed(&mut self, commands: &[Relayed]) {
        for command in commands {
            if let Relayed::Append(id, block) = command
                && let Some(history) =
                    (self.integrations.iter_mut()).find(|one| one.integration.spool == id.spool)
            {
                for record in records(block).filter_map(IntegrationRecord::decode) {
                    if let Some(kept) = history.kept_id(&record) {
                        history.relayed_originals.remove(&(id.generation(), kept));
                    }
                }
            }
        }
    }

    /// Any log has committed an entry. `appender`: the incarnation that proposed it directly to a data group.
    pub(super) fn follow_backlogs(&mut self, appender: Option<Incarnation>) {
        for (integration, status) in self.truth().integrations().clone().iter() {
            let spool = integration.spool;
            let drops = status.dropped + self.unreported_drops(Some(spool));
            let present: Vec<PartitionId> = self.truth().partitions_of(spool).collect();
            let has_shared_limits = self.p.spool_bytes().is_some();
            let history = self.history_of(spool);
            let counted = drops - std::mem::replace(&mut history.drops, drops);
            let has_limit =
                has_shared_limits || history.integration.settings.backlog_bytes.is_some();
            let may_drop = has_limit && !history.has_always_held;
            let former = history
                .next_offsets
                .keys()
                .copied()
                .filter(|id| !present.contains(id));
            let all: Vec<PartitionId> = former.chain(present.iter().copied()).collect();
            let dropped: u64 = all
                .into_iter()
                .map(|id| self.follow_partition(id, appender))
                .sum();
            if dropped > counted || dropped > 0 && !may_drop {
                let text = format!("{spool:?} drops {dropped} records, and counts {counted}");
                return self.violate(Promise::Integrations, &text);
            }
        }
    }

    /// A recovered group leaves offsets unused. They are not dropped records.
    pub(crate) fn note_skipped_offsets(&mut self, store: &Replica) {
        for id in store
            .store()
            .partitions
            .keys()
            .filter(|id| id.spool.is_of_integration())
        {
            if let Some(partition) = store.spools().partition(*id) {
                self.history_of(id.spool)
                    .next_offsets
                    .insert(*id, partition.next_offset());
            }
        }
    }

    /// Returns how many records it has dropped.
    fn follow_partition(&mut self, id: PartitionId, appender: Option<Incarnation>) -> u64 {
        let backlog = self.partition(id).cloned();
        let history = self.history_of(id.spool);
        let Some(backlog) = backlog else {
            history.next_offsets.remove(&id);
            return history.follow_done(id, None);
        };
        let first = history
            .next_offsets
            .insert(id, backlog.next_offset())
            .unwrap_or(id.first_offset());
        let known = history.pending.range(id.first_offset()..first).count();
        if first == backlog.next_offset() && known as u64 == backlog.pending() {
            return 0;
        }
        let appended = backlog
            .read_pending(first, usize::MAX, usize::MAX)
            .expect("the agreed state is in memory");
        let unseen = backlog
            .next_offset()
            .saturating_sub(first + appended.len() as u64);
        let dropped = history.follow_done(id, Some(&backlog)) + unseen;
        for (offset, bytes) in appended {
            match IntegrationRecord::decode(&bytes) {
                Some(record) => self.follow_record(id, offset, &record, appender),
                None => self.violate("codec", "a record of an integration cannot be decoded"),
            }
        }
        dropped
    }

    /// A key has one partition in each generation, and a published message never goes to an earlier generation than its predecessor.
    fn check_place(
        &mut self,
        place: (usize, PartitionId),
        record: &IntegrationRecord<'_>,
        must_be_newest: bool,
    ) {
        let last = self
            .history_of(place.1.spool)
            .last_places
            .entry(key_of(record))
            .or_insert(place);
        let before = std::mem::replace(last, place.max(*last));
        if before.0 == place.0 && before != place || before.0 > place.0 && must_be_newest {
            self.violate(
                Promise::Order,
                &format!("{record:?} goes to {place:?} after {before:?}"),
            );
        }
    }

    /// Whether an incarnation had ended when the next generation was opened. A switch does not wait for its appends, so a
    /// stalled group can commit them after later messages have entered that generation. They are still delivered first.
    fn predates_switch(
        &mut self,
        spool: SpoolId,
        generation: usize,
        appender: Incarnation,
    ) -> bool {
        let running = self.history_of(spool).running_at_open.get(generation + 1);
        running.is_some_and(|running| !running.contains(&appender))
    }

    fn follow_record(
        &mut self,
        partition: PartitionId,
        offset: u64,
        record: &IntegrationRecord<'_>,
        appender: Option<Incarnation>,
    ) {
        let (spool, is_remote) = (
            partition.spool,
            self.truth().data_groups().partition(partition).is_some(),
        );
        let Some(content) = Content::of(record) else {
            return self.violate("codec", "a record that nobody sent");
        };
        let is_copy = appender.is_none()
            && self
                .history_of(spool)
                .take_copy(partition.generation(), record);
        // A relay may take longer than a switch, and the older generation is still delivered first.
        let is_relayed = is_remote && appender.is_none();
        let is_published = record.failure.is_none()
            && !is_copy
            && !is_relayed
            && matches!(content, Content::Message(no) if !self.pubs[no].is_will);
        let mut generations = self.history_of(spool).generations.iter();
        let generation = generations
            .rposition(|one| *one == partition.generation())
            .unwrap_or(0);
        let is_late = appender.is_some_and(|one| self.predates_switch(spool, generation, one));
        self.check_place((generation, partition), record, is_published && !is_late);
        let omitted = if self.plant == Some(Plant::PartitionOmitted) {
            partition.first_offset()
        } else {
            0
        };
        let results = match self.p.has_transforms() {
            true => transform::count_results(record),
            false => Some(1),
        };
        let history = self.history_of(spool);
        let (id, key) = (
            record.id(&history.integration, offset - omitted),
            key_of(record),
        );
        history.pending.insert(offset);
        let unsent = history.unsent.entry(key.clone()).or_default();
        if results > Some(0) {
            unsent.insert((generation, offset));
        }
        let followed = Record {
            id,
            generation,
            key,
            content,
            results,
            stored: 0,
            may_be_dead: results.is_none(),
            is_reported: false,
        };
        history.records.insert(offset, followed);
        if record.failure.is_some() {
            if !remove_one(&mut history.dead_letters, &(id, content)) {
                let text = format!("{content:?} is replayed as {id}, which is not a dead letter");
                self.violate(Promise::Integrations, &text);
            }
            return self.counts.add("dead letter replayed");
        }
        if !is_copy && !history.ids.insert(id) {
            let text = format!("{content:?} gets the ID {id}, which is in use");
            return self.violate(Promise::Integrations, &text);
        }
        match content {
            Content::Message(message) if is_copy => {
                self.counts.add("stream record replayed");
                self.check_same_id(spool, message, id);
                let keeps_expiry =
                    record.body.expiry.is_some() == self.pubs[message].metadata.expiry.is_some();
                if !self.is_record_of(message, record) || !keeps_expiry {
                    self.violate(Promise::Replays, &format!("p{message} becomes {record:?}"));
                }
            }
            Content::Message(message) => {
                self.check_same_id(spool, message, id);
                self.check_appended(partition, message, record);
                if self.p.tenants.is_some() {
                    self.note_copy(spool, message);
                }
            }
            Content::Connected(_) | Content::Disconnected(_) if is_remote => {}
            Content::Connected(_) | Content::Disconnected(_) => self.check_event(spool, record),
        }
    }

    fn check_same_id(&mut self, spool: SpoolId, no: PubNo, id: MessageId) {
        if !self.p.has_streams() || self.pubs[no].is_resent {
            return;
        }
        match self.history_of(spool).first_ids.insert(no, id) {
            Some(first) if first != id => {
                let text = format!("{spool:?} gets p{no} as {first}, and again as {id}");
                self.violate(Promise::Replays, &text);
            }
            Some(_) => self.counts.add("event ID repeated by a replay"),
            None => {}
        }
    }

    pub(super) fn is_record_of(&self, no: PubNo, record: &IntegrationRecord<'_>) -> bool {
        let message = &self.pubs[no];
        let key = &self.clients[self.conns[message.conn].client].key;
        (record.topic, record.qos) == (&*message.topic, message.qos)
            && (record.device, record.client_id)
                == (key.principal.actor.device(), &*key.client_id.0)
            && record.body.properties == message.metadata.forwarded
    }

    /// A record is what was published, and follows the earlier messages of its connection.
    fn check_appended(
        &mut self,
        partition: PartitionId,
        no: PubNo,
        record: &IntegrationRecord<'_>,
    ) {
        let spool = partition.spool;
        let (is_same, message) = (self.is_record_of(no, record), &self.pubs[no]);
        let mut all = self.integrations.iter_mut();
        let Some(history) = all.find(|history| history.integration.spool == spool) else {
            return;
        };
        if !is_same || !history.takes(message) {
            let text = format!("{spool:?} gets p{no} as {record:?}");
            return self.violate(Promise::Integrations, &text);
        }
        self.counts.add_many(
            "republished result for another integration",
            message.is_republished.into(),
        );
        if message.is_ordered()
            && let Some(newest) = history.newest.insert((message.conn, partition), no)
            && newest >= no
        {
            let text = format!("{spool:?} gets p{no} after p{newest}");
            self.violate(Promise::Order, &text);
        }
    }

    pub(crate) fn target_stores(&mut self, spool: SpoolId, message: &Message) {
        let is_deleted = self.truth().integrations().of_spool(spool).is_none();
        let (history, offset) = (self.history_of(spool), message.offset());
        // A data group takes records until it applies the deletion, and those are not followed.
        if is_deleted && !history.records.contains_key(&offset) {
            return;
        }
        let (id, sent) = message.decode(&history.integration);
        let (number, count) = transform::place_of(&sent);
        let is_expected = |record: &&mut Record| {
            (
                record.id.of_result(number),
                Some(record.content),
                record.results,
            ) == (id, Content::of(&sent), Some(count))
        };
        let Some(record) = history.records.get_mut(&offset).filter(is_expected) else {
            let text = format!("the target of {spool:?} gets {sent:?} as {id} at {offset}");
            return self.violate(Promise::Integrations, &text);
        };
        if number > record.stored {
            let text = format!(
                "the target of {spool:?} gets result {number} of {offset} before result {}",
                record.stored
            );
            return self.violate(Promise::Order, &text);
        }
        let is_repeat = number < record.stored;
        record.stored += u8::from(!is_repeat);
        let (first, place) = (
            history.unsent[&record.key].first().copied(),
            (record.generation, offset),
        );
        if record.is_stored() {
            history.settled.insert(record.content);
            history.let_pass(offset);
        }
        if let Some(first) = first.filter(|first| *first < place) {
            let text =
                format!("the target of {spool:?} gets {place:?} before {first:?} of its key");
            return self.violate(Promise::Order, &text);
        }
        self.counts.add(match is_repeat {
            true => "record repeated to a target",
            false => "record stored by a target",
        });
    }

    /// The log has accepted a report of an incarnation.
    pub(super) fn follow_report(
        &mut self,
        reporter: Incarnation,
        partition: PartitionId,
        report: &ForwardingReport,
        filtered: u32,
    ) {
        let spool = report.spool;
        let before = self.history_of(spool).reporters.insert(partition, reporter);
        if let Some(before) = before.filter(|before| *before != reporter) {
            // The consumer of a data group can resign.
            if self.running.contains(&before) && partition == spool.partition() {
                let text = format!("{before:?} and {reporter:?} both advance {spool:?}");
                return self.violate(Promise::OneForwarder, &text);
            }
            self.counts.add("integration taken over");
        }
        let history = self.history_of(spool);
        let mut dead = Vec::new();
        let mut rest = report
            .dead_letters
            .as_ref()
            .map_or(&[][..], |one| &one.data);
        while let Some((bytes, after)) = SpoolRecord::split(rest) {
            let letter = IntegrationRecord::decode(bytes).unwrap_or_default();
            // The ID of a dead letter does not depend on its offset.
            dead.push((letter.id(&history.integration, 0), Content::of(&letter)));
            rest = after;
        }
        let dead_count = dead.len() as u64;
        history.dead_lettered += dead_count;
        let mut without_result = 0;
        let mut done: Vec<u64> = report.done.iter().flat_map(Clone::clone).collect();
        // Of two records with one ID, a dead letter stands for the one that has failed.
        done.sort_by_key(|at| {
            history
                .records
                .get(at)
                .map(|one| (one.is_stored(), !one.may_be_dead))
        });
        for offset in done {
            let record = history.records.get_mut(&offset);
            let is_justified = record.is_some_and(|record| {
                if std::mem::replace(&mut record.is_reported, true) {
                    return false;
                }
                history.settled.insert(record.content);
                if !remove_one(&mut dead, &(record.id, Some(record.content))) {
                    match record.results {
                        Some(0) => without_result += 1,
                        _ => history.delivered += 1,
                    }
                    return record.is_stored();
                }
                history.dead_letters.push((record.id, record.content));
                record.may_be_dead
            });
            if !is_justified {
                let text = format!(
                    "{offset} of {spool:?} is done twice, or before the target has confirmed or rejected it"
                );
                return self.violate(Promise::Integrations, &text);
            }
        }
        history.filtered += without_result;
        if without_result != u64::from(filtered) {
            let text =
                format!("{spool:?} reports {filtered} of {without_result} messages as filtered");
            self.violate(Promise::Integrations, &text);
        }
        self.counts.add_many("message filtered", without_result);
        if !dead.is_empty() {
            let text = format!("the dead letters {dead:?} stay in the backlog of {spool:?}");
            self.violate(Promise::Integrations, &text);
        }
        self.counts.add_many("dead letter", dead_count);
    }

    /// What the integrations still have to do before the run may end.
    pub(crate) fn find_unsettled_integration(&self) -> Option<String> {
        let n = self
            .expected()
            .find(|n| !self.nodes[*n].forwarders.is_idle())?;
        Some(format!("the forwarders of n{n} have work"))
    }

    /// At the end, when the backlogs are empty.
    pub(crate) fn check_integrations(&mut self) {
        let all = self.truth().integrations().iter();
        let spools: Vec<SpoolId> = all.map(|(one, _)| one.spool).collect();
        let forwarded = self
            .expected()
            .flat_map(|n| self.nodes[n].forwarders.partitions());
        let mut forwarded: Vec<PartitionId> = forwarded.collect();
        forwarded.sort_unstable();
        if !forwarded.iter().copied().eq(spools
            .iter()
            .flat_map(|spool| self.truth().partitions_of(*spool)))
        {
            let text = format!("the nodes forward {forwarded:?}, the log has {spools:?}");
            return self.violate(Promise::OneForwarder, &text);
        }
        for no in 0..self.integrations.len() {
            match spools.contains(&self.integrations[no].integration.spool) {
                true => {
                    self.check_nothing_lost(no);
                    self.check_status(no);
                }
                false => self.counts.add("integration deleted"),
            }
        }
    }

    fn check_nothing_lost(&mut self, no: usize) {
        let history = &self.integrations[no];
        let spool = history.integration.spool;
        let mut owed = self.owed_events(history);
        owed.extend(self.owed_messages(history));
        let lost = owed.iter().filter(|one| !history.settled.contains(one));
        let lost: Vec<&Content> = lost.collect();
        let unseen_drops = history.drops - history.seen_drops;
        // A backlog that holds publishers leaves out only wills and events.
        let is_published =
            |content: &&Content| matches!(content, Content::Message(no) if !self.pubs[*no].is_will);
        if lost.len() as u64 > unseen_drops
            || history.has_always_held && lost.iter().any(is_published)
        {
            let text = format!("{spool:?} lost {lost:?}; {unseen_drops} drops may explain that");
            return self.violate(Promise::Integrations, &text);
        }
        let copies: u64 = history.awaited_copies.values().sum();
        if copies > unseen_drops {
            let text = format!("{spool:?} lacks {copies} copies, with {unseen_drops} drops");
            return self.violate(Promise::Replays, &text);
        }
        let dead_letters = self.truth().spools();
        let dead_letters = dead_letters.partition(spool.dead_letters().partition());
        let appended = dead_letters.map_or(0, |partition| partition.next_offset());
        if appended != history.dead_lettered {
            let reported = history.dead_lettered;
            let text = format!("{spool:?} got {appended} of {reported} dead letters");
            return self.violate(Promise::Integrations, &text);
        }
        self.counts
            .add_many("owed to an integration", owed.len() as u64);
    }

    /// The replicated counts are exact, but a message that a limit drops before its report is applied takes one from `delivered`.
    fn check_status(&mut self, no: usize) {
        let (history, all) = (&self.integrations[no], self.truth().integrations());
        let spool = history.integration.spool;
        let status = all.status(spool).expect("it was not deleted");
        let (delivered, filtered) = (history.delivered, history.filtered);
        if !(status.delivered..=status.delivered + status.dropped).contains(&delivered)
            || (all.filtered(spool), status.dead_lettered) != (filtered, history.dead_lettered)
        {
            let text = format!(
                "{spool:?} has delivered {delivered} and filtered {filtered}, and counts {} filtered in {status:?}",
                all.filtered(spool)
            );
            self.violate(Promise::Integrations, &text);
        }
    }

    /// The acknowledged messages since all nodes route to it, and the wills since it was created.
    fn owed_messages(&self, history: &History) -> impl Iterator<Item = Content> {
        let is_owed = |message: &Pub| match message.is_will {
            true => message.version.map(|version| Index(version >> 16)) > Some(history.created),
            false => {
                message.acked_at.is_some()
                    && history.routed_since.is_some_and(|at| at < message.sent)
            }
        };
        let all = self.pubs.iter().enumerate();
        all.filter(move |(_, message)| history.takes(message) && is_owed(message))
            .map(|(no, _)| Content::Message(no))
    }
}

impl Content {
    fn of(record: &IntegrationRecord<'_>) -> Option<Self> {
        match record.event {
            Some(event) => Some(Self::of_event(event)),
            None => pub_of(record.body.payload).map(Self::Message),
        }
    }
}

fn remove_one<T: PartialEq>(list: &mut Vec<T>, item: &T) -> bool {
    let at = list.iter().position(|one| one == item);
    at.map(|at| list.swap_remove(at)).is_some()
}

/// A message without a device or client has only the hash of a key.
fn key_of(record: &IntegrationRecord<'_>) -> String {
    record
        .assigned_key
        .map_or_else(|| record.key().to_owned(), |hash| format!("#{hash:x}"))
}
