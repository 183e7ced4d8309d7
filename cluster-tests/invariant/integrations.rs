//! An integration loses no acknowledged message, keeps the order of each key, and is advanced by one node at a time.
//!
//! Follows each record from the agreed backlog to the target, a dead letter or a counted drop. A record that one entry
//! both appends and drops is never seen, and neither is one that apply leaves out; only their number is known.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use mainstay_core::{
    forwarding::Message,
    ids::{Epoch, Incarnation, Index},
    protocol::topic::TopicFilter,
    state::{
        integrations::{
            ForwardingReport, Integration, IntegrationEdit, IntegrationRecord, MessageId,
        },
        spools::{AtLimit, Partition, SpoolId, SpoolRecord},
    },
};

use crate::{
    conn::{ConnNo, Pub, PubNo, pub_of},
    integrations::{PERMANENT, Target},
    invariant::{Promise, connection_events::LastEvents},
    simulation::Simulation,
};

/// One integration, also after it was deleted.
#[derive(Debug)]
pub(crate) struct History {
    /// As it was created. Its filters and its events never change.
    pub(super) integration: Arc<Integration>,
    has_always_held: bool,
    /// Stands for the publisher of the messages that come in by it, and that it does not get.
    inbound: Option<ConnNo>,
    pub(crate) target: Target,
    pub(crate) created: Index,
    /// The order from which all nodes route to it.
    pub(crate) routed_since: Option<u64>,
    records: BTreeMap<u64, Record>,
    next_offset: u64,
    pending: BTreeSet<u64>,
    /// By key, the offsets that no later one may pass.
    unsent: BTreeMap<String, BTreeSet<u64>>,
    ids: BTreeSet<MessageId>,
    dead_letters: BTreeMap<MessageId, Content>,
    dead_lettered: u64,
    /// Stored by the target, a dead letter, or seen to be dropped.
    settled: BTreeSet<Content>,
    /// As the log counts them, and those among them that were seen.
    drops: u64,
    seen_drops: u64,
    /// The last incarnation whose report was applied.
    reporter: Option<Incarnation>,
    newest: BTreeMap<ConnNo, PubNo>,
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
    key: String,
    content: Content,
    is_stored: bool,
    /// The target rejected it, or it failed while retries were limited.
    may_be_dead: bool,
    is_reported: bool,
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
            next_offset: 0,
            pending: BTreeSet::new(),
            unsent: BTreeMap::new(),
            ids: BTreeSet::new(),
            dead_letters: BTreeMap::new(),
            dead_lettered: 0,
            settled: BTreeSet::new(),
            drops: 0,
            seen_drops: 0,
            reporter: None,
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

    /// Whether records may be missing from `records`.
    pub(super) fn has_gaps(&self) -> bool {
        self.drops > self.seen_drops
    }

    fn let_pass(&mut self, offset: u64) {
        let record = self.records.get(&offset);
        if let Some(unsent) = record.and_then(|record| self.unsent.get_mut(&record.key)) {
            unsent.remove(&offset);
        }
    }

    fn takes(&self, message: &Pub) -> bool {
        let matches =
            |filter: &TopicFilter| filter.as_str() == "#" || filter.matches(&message.topic);
        message.space == self.integration.space
            && Some(message.conn) != self.inbound
            && self.integration.settings.filters.iter().any(matches)
    }

    /// A pending record that the target has not stored, and the other keys, for which it keeps failing one.
    pub(super) fn find_delayed(&self) -> Option<(u64, BTreeSet<&str>)> {
        let pending = || self.pending.iter().map(|at| (*at, &self.records[at]));
        let fails = |content| matches!(content, Content::Message(no) if self.target.fails(no));
        let failing = pending().filter(|(_, record)| fails(record.content));
        let blocked: BTreeSet<&str> = failing.map(|(_, record)| &*record.key).collect();
        let (offset, _) =
            pending().find(|(_, one)| !one.is_stored && !blocked.contains(&*one.key))?;
        (!blocked.is_empty()).then_some((offset, blocked))
    }

    /// Returns how many records have left the backlog without a report.
    fn follow_done(&mut self, backlog: &Partition) -> u64 {
        let done = self.pending.extract_if(.., |at| backlog.is_done(*at));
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
        for (integration, status) in integrations.iter() {
            let spool = integration.spool;
            let mut known = self.integrations.iter();
            if !known.any(|history| history.integration.spool == spool) {
                self.counts.add("integration created");
                let target = Target::draw(&mut self.rng);
                let mut history = History::new(Arc::clone(integration), target, index);
                if self.p.tenants.is_some() && *integration.settings.name == *PERMANENT {
                    history.inbound = Some(self.add_bridge(integration));
                }
                self.integrations.push(history);
            }
            let drops = std::mem::replace(&mut self.history_of(spool).drops, status.dropped);
            // They must not excuse the losses of a group.
            self.spool_drops -= status.dropped - drops;
            self.counts
                .add_many("dropped by an integration", status.dropped - drops);
            self.follow_backlog(spool, status.dropped - drops);
        }
    }

    fn follow_backlog(&mut self, spool: SpoolId, counted_drops: u64) {
        let backlog = self.truth().spools().partition(spool.partition());
        let backlog = Arc::clone(backlog.expect("an integration has a backlog"));
        let has_shared_limits = self.p.spool_bytes().is_some();
        let history = self.history_of(spool);
        let first = std::mem::replace(&mut history.next_offset, backlog.next_offset());
        if first == backlog.next_offset() && history.pending.len() as u64 == backlog.pending() {
            return;
        }
        let appended = backlog
            .read_pending(first, usize::MAX, usize::MAX)
            .expect("the agreed state is in memory");
        let unseen = backlog.next_offset() - first - appended.len() as u64;
        let dropped = history.follow_done(&backlog) + unseen;
        let has_limit = has_shared_limits || history.integration.settings.backlog_bytes.is_some();
        let may_drop = has_limit && !history.has_always_held;
        if dropped > counted_drops || dropped > 0 && !may_drop {
            let text = format!("{spool:?} drops {dropped} records, and counts {counted_drops}");
            return self.violate(Promise::Integrations, &text);
        }
        for (offset, bytes) in appended {
            match IntegrationRecord::decode(&bytes) {
                Some(record) => self.follow_record(spool, offset, &record),
                None => self.violate("codec", "a record of an integration cannot be decoded"),
            }
        }
    }

    fn follow_record(&mut self, spool: SpoolId, offset: u64, record: &IntegrationRecord<'_>) {
        let Some(content) = Content::of(record) else {
            return self.violate("codec", "a record that nobody sent");
        };
        let history = self.history_of(spool);
        let (id, key) = (record.id(&history.integration, offset), record.key());
        history.pending.insert(offset);
        let unsent = history.unsent.entry(key.to_owned()).or_default();
        unsent.insert(offset);
        let followed = Record {
            id,
            key: key.to_owned(),
            content,
            is_stored: false,
            may_be_dead: false,
            is_reported: false,
        };
        history.records.insert(offset, followed);
        if record.failure.is_some() {
            if history.dead_letters.remove(&id) != Some(content) {
                let text = format!("{content:?} is replayed as {id}, which is not a dead letter");
                self.violate(Promise::Integrations, &text);
            }
            return self.counts.add("dead letter replayed");
        }
        if !history.ids.insert(id) {
            let text = format!("{content:?} gets the ID {id}, which is in use");
            return self.violate(Promise::Integrations, &text);
        }
        match content {
            Content::Message(message) => {
                self.check_appended(spool, message, record);
                if self.p.tenants.is_some() {
                    self.note_copy(spool, message);
                }
            }
            Content::Connected(_) | Content::Disconnected(_) => self.check_event(spool, record),
        }
    }

    /// A record is what was published, and follows the earlier messages of its connection.
    fn check_appended(&mut self, spool: SpoolId, no: PubNo, record: &IntegrationRecord<'_>) {
        let message = &self.pubs[no];
        let key = &self.clients[self.conns[message.conn].client].key;
        let mut all = self.integrations.iter_mut();
        let Some(history) = all.find(|history| history.integration.spool == spool) else {
            return;
        };
        let is_same = (record.topic, record.qos) == (&*message.topic, message.qos)
            && (record.device, record.client_id)
                == (key.principal.actor.device(), &*key.client_id.0)
            && record.body.properties == message.metadata.forwarded;
        if !is_same || !history.takes(message) {
            let text = format!("{spool:?} gets p{no} as {record:?}");
            return self.violate(Promise::Integrations, &text);
        }
        if !message.is_will
            && !message.is_resent
            && let Some(newest) = history.newest.insert(message.conn, no)
            && newest >= no
        {
            let text = format!("{spool:?} gets p{no} after p{newest}");
            self.violate(Promise::Order, &text);
        }
    }

    pub(crate) fn target_stores(&mut self, spool: SpoolId, message: &Message) {
        let (history, offset) = (self.history_of(spool), message.offset());
        let (id, sent) = message.decode(&history.integration);
        let record = history.records.get_mut(&offset);
        let Some(record) =
            record.filter(|record| record.id == id && Some(record.content) == Content::of(&sent))
        else {
            let text = format!("the target of {spool:?} gets {sent:?} as {id} at {offset}");
            return self.violate(Promise::Integrations, &text);
        };
        let is_repeat = std::mem::replace(&mut record.is_stored, true);
        history.settled.insert(record.content);
        let first = history.unsent[&record.key].first().copied();
        history.let_pass(offset);
        if let Some(first) = first.filter(|first| *first < offset) {
            let text = format!("the target of {spool:?} gets {offset} before {first} of its key");
            return self.violate(Promise::Order, &text);
        }
        self.counts.add(match is_repeat {
            true => "record repeated to a target",
            false => "record stored by a target",
        });
    }

    /// The log has accepted a report of an incarnation.
    pub(super) fn follow_report(&mut self, reporter: Incarnation, report: &ForwardingReport) {
        let spool = report.spool;
        let before = self.history_of(spool).reporter.replace(reporter);
        if let Some(before) = before.filter(|before| *before != reporter) {
            if self.running.contains(&before) {
                let text = format!("{before:?} and {reporter:?} both advance {spool:?}");
                return self.violate(Promise::OneForwarder, &text);
            }
            self.counts.add("integration taken over");
        }
        let history = self.history_of(spool);
        let mut dead = BTreeMap::new();
        let mut rest = report
            .dead_letters
            .as_ref()
            .map_or(&[][..], |one| &one.data);
        while let Some((bytes, after)) = SpoolRecord::split(rest) {
            let letter = IntegrationRecord::decode(bytes).unwrap_or_default();
            // The ID of a dead letter does not depend on its offset.
            dead.insert(letter.id(&history.integration, 0), Content::of(&letter));
            rest = after;
        }
        let dead_count = dead.len() as u64;
        history.dead_lettered += dead_count;
        for offset in report.done.iter().flat_map(Clone::clone) {
            let record = history.records.get_mut(&offset);
            let is_justified = record.is_some_and(|record| {
                record.is_reported = true;
                if dead.remove(&record.id) != Some(Some(record.content)) {
                    return record.is_stored;
                }
                history.dead_letters.insert(record.id, record.content);
                history.settled.insert(record.content);
                record.may_be_dead
            });
            if !is_justified {
                let text = format!(
                    "{offset} of {spool:?} is done before the target has confirmed or rejected it"
                );
                return self.violate(Promise::Integrations, &text);
            }
        }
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
            .flat_map(|n| self.nodes[n].forwarders.spools());
        let mut forwarded: Vec<SpoolId> = forwarded.collect();
        forwarded.sort_unstable();
        if forwarded != spools {
            let text = format!("the nodes forward {forwarded:?}, the log has {spools:?}");
            return self.violate(Promise::OneForwarder, &text);
        }
        for no in 0..self.integrations.len() {
            match spools.contains(&self.integrations[no].integration.spool) {
                true => self.check_nothing_lost(no),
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

    /// The acknowledged messages since all nodes route to it, and the wills since it was created.
    fn owed_messages(&self, history: &History) -> impl Iterator<Item = Content> {
        let is_owed = |message: &Pub| match message.is_will {
            true => message.version.map(|version| Index(version >> 16)) > Some(history.created),
            false => message.is_acked && history.routed_since.is_some_and(|at| at < message.sent),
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
