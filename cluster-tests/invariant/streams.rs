//! A stream gets every acknowledged message that matches, in each publisher's order, and loses records only by age, by size,
//! to a shared limit, or with its deletion.
//!
//! Keeps every record that a stream ever had, for [readers](super::stream_readers) and [replays](super::replays) to be held
//! against. [`super::discards`] checks that streams pay before backlogs.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use bytes::Bytes;
use mainstay_core::{
    ids::Index,
    protocol::topic::TopicFilter,
    state::{
        catalog::Edit,
        integrations::IntegrationRecord,
        replica::{Command, Effect, Entry, Replica},
        spools::{Segment, SpoolId},
        streams::Stream,
    },
    time::ClusterTime,
};

use crate::{
    conn::{ConnNo, PubNo, pub_of},
    invariant::{Promise, discards::OVERHEAD},
    simulation::Simulation,
};

/// One stream, also after it was deleted.
#[derive(Debug, Default)]
pub(crate) struct StreamHistory {
    pub(crate) name: Arc<str>,
    /// Where its filters changed last.
    pub(crate) filtered_at: Index,
    /// The order from which all nodes route by them.
    pub(crate) routed_since: Option<u64>,
    /// All that it ever had, the present ones last. A node may still route by earlier ones.
    filters: Vec<Vec<TopicFilter>>,
    /// By offset. `None`: one command has both appended and dropped it.
    records: Vec<Option<StreamRecord>>,
    /// The offset below which all records are gone.
    pub(super) first: u64,
    messages: BTreeSet<PubNo>,
    newest: BTreeMap<ConnNo, PubNo>,
    /// The offsets that the client with the stored position has received.
    pub(crate) received: BTreeSet<u64>,
    /// That position began under mistaken rules, so it does not know which topics are its own.
    pub(super) has_narrow_position: bool,
}

#[derive(Debug)]
pub(super) struct StreamRecord {
    pub(super) message: PubNo,
    bytes: Bytes,
    /// Its age counts from this time or a later one.
    time: ClusterTime,
}

impl StreamHistory {
    pub(crate) fn end(&self) -> u64 {
        self.records.len() as u64
    }

    pub(super) fn records(&self, range: Range<u64>) -> impl Iterator<Item = (u64, &StreamRecord)> {
        let range = range.start..range.end.min(self.end());
        range.filter_map(|offset| Some((offset, self.records[offset as usize].as_ref()?)))
    }
}

impl StreamRecord {
    pub(super) fn decode(&self) -> IntegrationRecord<'_> {
        IntegrationRecord::decode_from_stream(&self.bytes).expect("it was decoded before")
    }
}

impl Simulation {
    /// An entry was committed.
    pub(crate) fn follow_streams(&mut self, index: Index, entry: &Entry, effects: &[Effect]) {
        let (before, after) = (&self.raft.states[index.0 as usize - 1], self.truth());
        if before.streams().is_empty() && after.streams().is_empty() {
            return;
        }
        let states = [before.clone(), after.clone()];
        let commands: &[Command] = match entry {
            Entry::Batch { commands, .. } => commands,
            _ => &[],
        };
        self.follow_stream_commands((index, entry), (0, commands), states);
        for effect in effects {
            if let Effect::Deliver(delivery) = effect
                && let Some(will) = pub_of(&delivery.body.payload)
                && self.pubs[will].is_will
            {
                self.check_in_streams(will, |one| {
                    one.filtered_at < index && one.records.iter().all(Option::is_some)
                });
            }
        }
    }

    /// All nodes have applied this index.
    pub(crate) fn note_streams_routed(&mut self, index: Index) {
        let order = self.order();
        let all = self.stream_histories.values_mut();
        for history in all.filter(|history| history.filtered_at <= index) {
            history.routed_since.get_or_insert(order);
        }
    }

    /// A publisher has its acknowledgement.
    pub(crate) fn check_streams_have(&mut self, no: PubNo) {
        let sent = self.pubs[no].sent;
        self.check_in_streams(no, |one| one.routed_since.is_some_and(|at| at < sent));
    }

    fn check_in_streams(&mut self, no: PubNo, is_owed: impl Fn(&StreamHistory) -> bool) {
        let message = &self.pubs[no];
        let own = self.truth().streams().of_space(&message.space);
        let takers: Vec<&StreamHistory> = own
            .filter(|stream| matches(&stream.settings.filters, &message.topic))
            .map(|stream| &self.stream_histories[&stream.spool])
            .filter(|history| is_owed(history))
            .collect();
        let owed = takers.len() as u64;
        match takers.iter().find(|one| !one.messages.contains(&no)) {
            Some(one) => self.violate(Promise::Streams, &format!("{} lacks p{no}", one.name)),
            None if owed > 0 => self.counts.add_many("owed to a stream", owed),
            None => {}
        }
    }

    /// Halves the commands of an entry from `start` on, until each that drops records or edits a stream or replay is alone.
    fn follow_stream_commands(
        &mut self,
        (index, entry): (Index, &Entry),
        (start, commands): (usize, &[Command]),
        [before, after]: [Replica; 2],
    ) {
        let drops = |one: &Arc<Stream>| first_of(&before, one.spool) != first_of(&after, one.spool);
        let edits = |one: &Command| match one {
            Command::Change(change) => matches!(change.edit, Edit::Stream(_)),
            _ => false,
        };
        if commands.len() < 2 || !before.streams().iter().any(drops) && !commands.iter().any(edits)
        {
            return self.follow_stream_step(index, commands, &[before, after]);
        }
        let (left, right) = commands.split_at(commands.len() / 2);
        let middle = self.state_within(index, entry, start + left.len());
        self.follow_stream_commands((index, entry), (start, left), [before, middle.clone()]);
        self.follow_stream_commands((index, entry), (start + left.len(), right), [middle, after]);
    }

    fn follow_stream_step(&mut self, index: Index, commands: &[Command], states: &[Replica; 2]) {
        let [before, after] = states;
        for stream in after.streams().iter() {
            let history = self.stream_histories.entry(stream.spool).or_default();
            if history.filters.last() != Some(&stream.settings.filters) {
                history.name = Arc::clone(&stream.name);
                history.filters.push(stream.settings.filters.clone());
                (history.filtered_at, history.routed_since) = (index, None);
            }
            // A publisher's node dates its blocks, and apply dates wills.
            let times = commands.iter().filter_map(|command| match command {
                Command::Append { partition, block } if partition.spool == stream.spool => {
                    Some(block.time)
                }
                Command::Publish(message) => message.spooled_at.as_ref().map(|stamp| stamp.at.1),
                _ => None,
            });
            let time = times.chain(before.time()).min().unwrap_or_default();
            let end = self.stream_history(stream.spool).end();
            self.follow_stream_appends(stream, after, time);
            // Its copies in other spools may have evicted it at once.
            let history = self.stream_history(stream.spool);
            if let [Command::Publish(message)] = commands
                && history.end() > end
            {
                history.messages.extend(pub_of(&message.body.payload));
            }
            self.follow_stream_drops(stream, commands, states);
        }
        for stream in before.streams().iter() {
            if after.streams().get(stream.spool).is_none() {
                let history = self.stream_history(stream.spool);
                history.first = history.end();
                self.counts.add("stream deleted");
            }
        }
        self.follow_replays(commands, states);
        self.follow_positions(states);
    }

    fn follow_stream_appends(&mut self, stream: &Stream, state: &Replica, time: ClusterTime) {
        let partition = state.spools().partition(stream.spool.partition());
        let partition = partition.expect("a stream has its partition");
        let end = self.stream_history(stream.spool).end();
        let appended = partition.read_pending(end, usize::MAX, usize::MAX);
        for (offset, bytes) in appended.expect("the agreed state is in memory") {
            let record = IntegrationRecord::decode_from_stream(&bytes).unwrap_or_default();
            let Some(message) = pub_of(record.body.payload) else {
                return self.violate("codec", "a record that nobody sent");
            };
            self.check_stream_record(stream, message, &record);
            let history = self.stream_history(stream.spool);
            history.messages.insert(message);
            history.records.resize_with(offset as usize, || None);
            history.records.push(Some(StreamRecord {
                message,
                bytes,
                time,
            }));
        }
        let records = &mut self.stream_history(stream.spool).records;
        records.resize_with(partition.next_offset() as usize, || None);
        if partition.pending() != partition.next_offset() - partition.next_pending(0) {
            self.violate(Promise::Streams, &format!("{} has a hole", stream.name));
        }
    }

    /// A record is what was published, and follows the earlier messages of its connection.
    fn check_stream_record(&mut self, stream: &Stream, no: PubNo, record: &IntegrationRecord<'_>) {
        let (is_same, message) = (self.is_record_of(no, record), &self.pubs[no]);
        let history = self.stream_histories.entry(stream.spool).or_default();
        let is_taken = message.space == stream.space
            && history.filters.iter().any(|one| matches(one, record.topic));
        if !is_same || !is_taken {
            let text = format!("{} gets p{no} as {record:?}", stream.name);
            self.violate(Promise::Streams, &text);
        } else if message.is_ordered()
            && let Some(newest) = history.newest.insert(message.conn, no)
            && newest >= no
        {
            let text = format!("{} gets p{no} after p{newest}", stream.name);
            self.violate(Promise::Order, &text);
        }
    }

    /// Judges the newest record that has left, since the older ones had to leave before it.
    fn follow_stream_drops(
        &mut self,
        stream: &Stream,
        commands: &[Command],
        states: &[Replica; 2],
    ) {
        let ([before, after], spool) = (states, stream.spool);
        let first = first_of(after, spool);
        let dropped = first - std::mem::replace(&mut self.stream_history(spool).first, first);
        let evicted = before.streams().get(spool).map_or(0, |one| one.evicted);
        let evicted = stream.evicted - evicted;
        let (Some(command), true) = (commands.last(), dropped > 0 || evicted > 0) else {
            return;
        };
        let all = self.spool_changes(command, states);
        let Some(own) = all.iter().find(|one| one.spool == spool) else {
            return;
        };
        let now = after.time().unwrap_or_default();
        let is_old = self.stream_histories[&spool]
            .records(first.saturating_sub(1)..first)
            .any(|(_, record)| now.since(record.time) >= stream.settings.max_age());
        // Of several wills, a later one may seal the blocks, which makes the stream smaller again.
        let is_single = own.after.next_offset() - own.before.next_offset() <= 1;
        let bytes_with_newest = match own.before.segment(first.saturating_sub(1)) {
            Some(Segment::Chunk(chunk))
                if is_single || matches!(command, Command::Append { .. }) =>
            {
                own.after.bytes() + u64::from(chunk.info().bytes) + OVERHEAD
            }
            _ => own.peak,
        };
        let limits = before.spools().limits();
        let reason = if evicted > 0 {
            let is_due = evicted <= dropped && own.may_exceed_shared_limit(&all, limits);
            is_due.then_some("stream record dropped at a shared limit")
        } else if is_old {
            Some("stream record dropped by age")
        } else {
            let is_due = bytes_with_newest > stream.settings.max_bytes.min(limits.spool_bytes);
            is_due.then_some("stream record dropped by size")
        };
        match reason {
            Some(reason) => self.counts.add_many(reason, dropped),
            None => {
                let text =
                    format!("{stream:?} loses {dropped} records below {first} for no reason");
                self.violate(Promise::Streams, &text);
            }
        }
    }

    fn stream_history(&mut self, spool: SpoolId) -> &mut StreamHistory {
        self.stream_histories.entry(spool).or_default()
    }
}

/// In a registry, `#` also stands for the topics that begin with `$`.
pub(super) fn matches(filters: &[TopicFilter], topic: &str) -> bool {
    let mut filters = filters.iter();
    filters.any(|filter| filter.as_str() == "#" || filter.matches(topic))
}

fn first_of(state: &Replica, spool: SpoolId) -> u64 {
    let partition = state.spools().partition(spool.partition());
    partition.map_or(0, |partition| partition.next_pending(0))
}
