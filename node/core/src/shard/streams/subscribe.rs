//! Begins and ends subscriptions to `$stream/NAME[@START][/FILTER]`.
//!
//! A reader exists from its SUBSCRIBE on, and gets its position at the SUBACK. By then this node has applied all that was
//! acknowledged before, so an offset that another node has given out is known here.

use crate::{
    access::{StreamFilter, UnreadableFilter},
    cluster::shard_messages::ControlRequest,
    ids::Principal,
    protocol::{
        codec::{QoS, Reason, ReasonCode, SubscriptionOptions},
        stream_position::{StreamPosition, number},
        topic::TopicFilter,
    },
    shard::{
        ClientActivity, Shard,
        connection::Flag,
        streams::{
            NodeReaders, ReaderId,
            cursor::Cursor,
            reader::{Reader, Start},
            reader_rules::{FilterScope, ReaderRules, Verdict},
        },
    },
    state::streams::PositionKey,
    time::Moment,
};

pub(super) const START_IS_GONE: &str =
    "the start is no longer in the stream; reading begins at the next message that is";
const RESTORED: &str = "the cluster was restored from a backup after the start; messages that followed the backup are lost";

const ADDED_AGAIN: &str =
    "the stream was deleted with its stored positions and added again; this position is new";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::shard) enum StreamRefusal {
    NoRight,
    Unknown,
    Start,
    BeyondEnd,
    Filter,
    Shared,
    Persistent,
    TooManyReaders,
    PositionName,
    PositionAtQos0,
    /// Before feature level 10.
    PositionsUnavailable,
    TooManyPositions,
}

impl StreamRefusal {
    pub(in crate::shard) fn reason(self) -> Reason<'static> {
        let (invalid, specific) = (
            ReasonCode::TOPIC_FILTER_INVALID,
            ReasonCode::IMPLEMENTATION_SPECIFIC,
        );
        match self {
            Self::NoRight => ReasonCode::NOT_AUTHORIZED.because("no permission to subscribe to this filter"),
            Self::Unknown => invalid.because("no stream has this name"),
            Self::Start => invalid.because(
                "expected earliest, latest, offset:N, last:N, resume:NAME, a duration such as 2h, a date, a time with a zone, or a Unix time as the start",
            ),
            Self::BeyondEnd => invalid.because("the offset is beyond the end of the stream"),
            Self::Filter => invalid.because(
                "expected $stream/NAME/FILTER; in a registry, FILTER is #, or begins with $devices, $registries, $me or an alias",
            ),
            Self::Shared => invalid.because("a stream cannot be read through a shared subscription"),
            Self::Persistent => specific
                .because("a persistent session cannot read a stream; use a clean one, and start at resume:NAME or offset:N"),
            Self::TooManyReaders => ReasonCode::QUOTA_EXCEEDED
                .because("limit of stream readers reached (1111 on each node, and a share for each login)"),
            Self::PositionName => invalid.because("expected 1 to 50 letters, digits, _ or - after resume:"),
            Self::PositionAtQos0 => specific.because("a stored position needs a subscription at QoS 1"),
            Self::PositionsUnavailable => specific.because("stored positions need a finalized upgrade"),
            Self::TooManyPositions => ReasonCode::QUOTA_EXCEEDED
                .because("limit of stored positions reached (10000 for a stream, 1000 for a login)"),
        }
    }
}

impl From<UnreadableFilter> for StreamRefusal {
    fn from(why: UnreadableFilter) -> Self {
        match why {
            UnreadableFilter::Invalid => Self::Filter,
            UnreadableFilter::NoRight => Self::NoRight,
        }
    }
}

impl Shard {
    /// Counts stream readers together with the other shards of the node. To be called before the first connection.
    pub fn share_stream_readers(&mut self, readers: NodeReaders) {
        self.streams.node = readers;
    }

    /// Whether a filter is meant for a stream. Without any in its registry or broker, it is an ordinary one.
    #[inline]
    pub(in crate::shard) fn names_stream(&self, slot: u32, asked: &TopicFilter) -> bool {
        let table = self.cluster.table.as_ref();
        let Some((table, principal)) = table
            .filter(|table| !table.streams.is_empty())
            .zip(self.principal(slot))
        else {
            return false;
        };
        let shared = TopicFilter::of_shared(asked.as_str());
        StreamFilter::parse(shared.as_ref().unwrap_or(asked).as_str()).is_some()
            && table.streams.of_space(&principal.space).next().is_some()
    }

    /// Returns the number of the new reader. `start` is the packet's, for a filter that has none.
    pub(in crate::shard) fn add_reader(
        &mut self,
        now: Moment,
        slot: u32,
        (asked, start): (&TopicFilter, Option<&str>),
        (qos, options): (QoS, SubscriptionOptions),
    ) -> Result<u64, StreamRefusal> {
        let (table, connection) = (self.cluster.table.as_ref())
            .zip(self.connections.get(slot))
            .ok_or(StreamRefusal::Unknown)?;
        let parts = StreamFilter::parse(asked.as_str()).ok_or(StreamRefusal::Shared)?;
        let (principal, permissions) = (connection.key.principal, self.access.permissions(slot));
        let stream = table.streams.named(&principal.space, parts.name);
        let stream_filters = stream.map_or(&[][..], |stream| &stream.settings.filters);
        let filters = parts.canonical_in(stream_filters, &principal, &table.catalog)?;
        let is_suspended = permissions.is_some_and(|rules| !parts.is_allowed(&filters, qos, rules));
        if is_suspended && !table.catalog.ignores_denied(&principal) {
            return Err(StreamRefusal::NoRight);
        }
        let spool = stream.ok_or(StreamRefusal::Unknown)?.spool;
        if connection.persistent.is_some() {
            return Err(StreamRefusal::Persistent);
        }
        let mut start =
            self.read_start(now, (parts.start.or(start), parts.filter), &principal, qos)?;
        if let Start::Stored(key) = &mut start {
            key.client_id = (*connection.key.client_id.0).into();
        }
        let is_per_client = permissions.is_some_and(|rules| rules.depends_on_client(&filters));
        let same = self.streams.of_connection(slot);
        let replaces = same.filter(|(_, other)| other.asked == *asked).count() == 1;
        let permit = self.streams.node.admit(principal, replaces);
        let is_aliased = table
            .catalog
            .resolve(&principal.space.id(), parts.filter)
            .is_some();
        let scope = match is_aliased {
            true => FilterScope::Alias,
            false if principal.is_user() && parts.is_whole_in_broker(&principal) => {
                FilterScope::WholeStream
            }
            false => FilterScope::Fixed,
        };
        let reader = Reader {
            spool,
            asked: asked.clone(),
            rules: ReaderRules::new(filters, permissions, scope),
            is_suspended,
            noted: Verdict::Allowed,
            start,
            is_per_client,
            qos,
            options,
            cursor: None,
            report: None,
            is_due: false,
            last_sent: 0,
            _permit: permit.ok_or(StreamRefusal::TooManyReaders)?,
        };
        let streams = &mut self.streams;
        streams.last_number += 1;
        let id = (slot, streams.last_number);
        streams.readers.insert(id, reader);
        let watched = streams.watched.entry(spool).or_default();
        watched.readers.insert(id);
        if watched.readers.len() == 1 {
            self.request(ControlRequest::WatchStream(spool));
        }
        Ok(id.1)
    }

    /// Gives a reader its position, in place of an earlier one with the same filter. Returns why it misses messages, if it does.
    pub(in crate::shard) fn start_reader(
        &mut self,
        now: Moment,
        id: ReaderId,
    ) -> Result<Option<&'static str>, StreamRefusal> {
        let streams = &mut self.streams;
        let reader = streams.readers.get_mut(&id).ok_or(StreamRefusal::Unknown)?;
        let watched = streams
            .watched
            .get(&reader.spool)
            .ok_or(StreamRefusal::Unknown)?;
        let (stream, partition) = watched.state.as_ref().ok_or(StreamRefusal::Unknown)?;
        let (start, stored) = match &mut reader.start {
            Start::At(start) => (*start, None),
            Start::Last(count) if *count >= partition.pending() => (StreamPosition::Earliest, None),
            Start::Last(count) => (
                StreamPosition::Offset(partition.first_of_last(*count)),
                None,
            ),
            Start::Stored(key) => {
                *key = key.resolve(reader.is_per_client, &watched.positions);
                let stored = watched
                    .positions
                    .get(key)
                    .ok_or(StreamRefusal::TooManyPositions)?;
                (StreamPosition::Offset(stored.offset), Some(stored))
            }
        };
        let cursor = match stored {
            Some(position) => Cursor::at_stored(partition, position),
            None => Cursor::new(partition, start),
        };
        let cursor = cursor.ok_or(StreamRefusal::BeyondEnd)?;
        let (start, next) = (stream.before_loss(partition, start), cursor.next);
        let (first, missed) = match start {
            StreamPosition::Offset(offset) => (offset, stream.missing(partition, offset..next)),
            StreamPosition::Time(time) => (next, partition.has_dropped_since(time).into()),
            StreamPosition::Earliest | StreamPosition::Latest => (next, 0),
        };
        let is_new = stored.is_some_and(|stored| stored.is_new);
        // A new position may have existed in the former cluster, after its backup.
        let is_restored = stream.was_restored_in(start, &(first..partition.next_offset()))
            || is_new && !stream.unused.is_empty();
        let is_added_again = is_new
            && (self.cluster.table.as_ref())
                .is_some_and(|table| table.streams.first_offset(&stream.space, &stream.name) > 0);
        let gaps = [
            (missed > 0, START_IS_GONE),
            (is_restored, RESTORED),
            (is_added_again, ADDED_AGAIN),
        ];
        let gap = gaps
            .into_iter()
            .find_map(|(applies, text)| applies.then_some(text));
        if let Some(stored) = stored {
            reader.resume((now, self.cluster.clock.read(now)), stored, missed);
        }
        reader.cursor = Some(cursor);
        reader.wake(id, &mut streams.due);
        let (asked, is_stored) = (reader.asked.clone(), stored.is_some());
        self.remove_readers(id.0, |number, other| {
            number < id.1 && other == asked.as_str()
        });
        self.prepare_connection(id.0, is_stored);
        self.note_suspended(id);
        if let Some(gap) = gap {
            self.note_reader(id, true, format!("starts at offset {next}: {gap}"));
        }
        Ok(gap)
    }

    /// `ends` gets the number and the filter of each reader of the connection.
    #[inline]
    pub(in crate::shard) fn remove_readers(&mut self, slot: u32, ends: impl Fn(u64, &str) -> bool) {
        if self.streams.readers.is_empty() {
            return;
        }
        let own = self.streams.of_connection(slot);
        let ended = own.filter(|(id, reader)| ends(id.1, reader.asked.as_str()));
        let ended = Vec::from_iter(ended.map(|(id, reader)| (*id, reader.spool)));
        self.report_positions(ended.iter().map(|(id, _)| *id));
        for (id, spool) in ended {
            self.streams.readers.remove(&id);
            let watched = self.streams.watched.entry(spool).or_default();
            watched.readers.remove(&id);
            if watched.readers.is_empty() {
                self.streams.watched.remove(&spool);
                self.request(ControlRequest::UnwatchStream(spool));
            }
        }
        if self.streams.of_connection(slot).next().is_none() {
            self.streams.closing.remove(&slot);
            self.streams.windows.remove(&slot);
            if let Some(connection) = self.connections.get_mut(slot) {
                connection.set(Flag::ReadsStream, false);
            }
        }
    }

    fn read_start(
        &self,
        now: Moment,
        (text, filter): (Option<&str>, &str),
        login: &Principal,
        qos: QoS,
    ) -> Result<Start, StreamRefusal> {
        let text = text.unwrap_or("latest");
        match text.split_once(':') {
            Some(("resume", name)) if !PositionKey::is_name(name) => {
                Err(StreamRefusal::PositionName)
            }
            Some(("resume", _)) if qos == QoS::AtMostOnce => Err(StreamRefusal::PositionAtQos0),
            Some(("resume", _)) if !self.cluster.has_level_10() => {
                Err(StreamRefusal::PositionsUnavailable)
            }
            Some(("resume", name)) => Ok(Start::Stored(PositionKey {
                filter: filter.into(),
                ..PositionKey::unfiltered(login.resource_id(), name)
            })),
            Some(("last", count)) => number(count).map(Start::Last).ok_or(StreamRefusal::Start),
            _ => {
                let position = StreamPosition::parse(text, self.cluster.wall_clock.read(now));
                position.map(Start::At).ok_or(StreamRefusal::Start)
            }
        }
    }

    fn prepare_connection(&mut self, slot: u32, is_stored: bool) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        if !connection.has(Flag::ReadsStream) {
            connection.set(Flag::ReadsStream, true);
            self.outbox.notes.push(ClientActivity::ReadsStream { slot });
        }
        if is_stored {
            connection.outbound.unacked().vary_ids(connection.epoch);
        }
    }
}
