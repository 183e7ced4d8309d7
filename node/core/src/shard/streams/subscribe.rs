//! Begins and ends subscriptions to `$stream/NAME[@START][/FILTER]`.
//!
//! A reader exists from its SUBSCRIBE on, and gets its position at the SUBACK. By then this node has applied all that was
//! acknowledged before, so an offset that another node has given out is known here.

use crate::{
    access,
    cluster::shard_messages::ControlRequest,
    ids::{Principal, SpaceId},
    limits::NODE_STREAM_READERS,
    protocol::{
        codec::{QoS, Reason, ReasonCode, SubscriptionOptions},
        stream_position::StreamPosition,
        topic::TopicFilter,
    },
    shard::{
        Shard,
        connection::Flag,
        streams::{
            NodeReaders, ReaderId, ReaderPermit,
            reader::{Cursor, Reader},
        },
    },
    state::catalog::Catalog,
    time::Moment,
};

const PREFIX: &str = "$stream/";
/// On a full node, a registry or broker still gets so many readers on each shard. Otherwise one tenant could lock out all others.
const RESERVED_READERS: usize = 4;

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
}

impl StreamRefusal {
    pub(in crate::shard) fn reason(self) -> Reason<'static> {
        let invalid = ReasonCode::TOPIC_FILTER_INVALID;
        match self {
            Self::NoRight => {
                ReasonCode::NOT_AUTHORIZED.because("no permission to subscribe to this filter")
            }
            Self::Unknown => invalid.because("no stream has this name"),
            Self::Start => invalid.because(
                "expected earliest, latest, offset:N, a duration such as ago:2h, or Unix microseconds as the start",
            ),
            Self::BeyondEnd => invalid.because("the offset is beyond the end of the stream"),
            Self::Filter => invalid.because(
                "expected $stream/NAME/FILTER; in a registry, FILTER is #, or begins with $devices, $registries, $me or an alias",
            ),
            Self::Shared => invalid.because("a stream cannot be read through a shared subscription"),
            Self::Persistent => ReasonCode::IMPLEMENTATION_SPECIFIC
                .because("a persistent session cannot read a stream; use a clean one, and resume with offset:N"),
            Self::TooManyReaders => ReasonCode::QUOTA_EXCEEDED
                .because("limit of stream readers reached (1000 on each node)"),
        }
    }
}

impl Shard {
    /// Counts stream readers together with the other shards of the node. To be called before the first connection.
    #[doc(hidden)]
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
        let mut levels = shared.as_ref().unwrap_or(asked).levels();
        levels.next() == Some("$stream")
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
        if asked.as_str().starts_with(TopicFilter::SHARE_PREFIX) {
            return Err(StreamRefusal::Shared);
        }
        let rest = asked.as_str().strip_prefix(PREFIX).unwrap_or_default();
        let (name, filter) = rest.split_once('/').unwrap_or((rest, "#"));
        let (name, start) = name
            .split_once('@')
            .unwrap_or((name, start.unwrap_or("latest")));
        let principal = connection.key.principal;
        let filters = readable_filters(&principal, filter, &table.catalog)?;
        if self.access.permissions(slot).is_some_and(|rules| {
            !rules.reads_any(filters.iter()) || rules.denies_qos(filters.iter(), qos)
        }) {
            return Err(StreamRefusal::NoRight);
        }
        let stream = table.streams.named(&principal.space, name);
        let spool = stream.ok_or(StreamRefusal::Unknown)?.spool;
        let start = StreamPosition::parse(start, self.cluster.wall_clock.read(now));
        if connection.persistent.is_some() {
            return Err(StreamRefusal::Persistent);
        }
        let reader = Reader {
            spool,
            asked: asked.clone(),
            filters,
            start: start.ok_or(StreamRefusal::Start)?,
            qos,
            options,
            cursor: None,
            is_due: false,
            last_sent: 0,
            _permit: self.admit_reader(slot, asked, principal.space)?,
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

    /// Gives a reader its position, in place of an earlier one with the same filter. Returns whether its start is gone.
    pub(in crate::shard) fn start_reader(&mut self, id: ReaderId) -> Result<bool, StreamRefusal> {
        let streams = &mut self.streams;
        let reader = streams.readers.get_mut(&id).ok_or(StreamRefusal::Unknown)?;
        let watched = streams.watched.get(&reader.spool);
        let state = watched.and_then(|watched| watched.state.as_ref());
        let (stream, partition) = state.ok_or(StreamRefusal::Unknown)?;
        let cursor = Cursor::new(partition, reader.start);
        reader.cursor = Some(cursor.ok_or(StreamRefusal::BeyondEnd)?);
        reader.wake(id, &mut streams.due);
        let is_gone = matches!(stream.before_loss(partition, reader.start), StreamPosition::Offset(offset)
            if stream.missing(partition, offset..partition.next_pending(offset)) > 0);
        let asked = reader.asked.clone();
        self.remove_readers(id.0, |number, other| {
            number < id.1 && other == asked.as_str()
        });
        if let Some(connection) = self.connections.get_mut(id.0) {
            connection.set(Flag::ReadsStream, true);
        }
        Ok(is_gone)
    }

    /// `ends` gets the number and the filter of each reader of the connection.
    #[inline]
    pub(in crate::shard) fn remove_readers(&mut self, slot: u32, ends: impl Fn(u64, &str) -> bool) {
        if self.streams.readers.is_empty() {
            return;
        }
        let own = self.streams.of_connection(slot);
        let ended = own.filter(|(id, reader)| ends(id.1, reader.asked.as_str()));
        for (id, spool) in Vec::from_iter(ended.map(|(id, reader)| (*id, reader.spool))) {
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
        }
    }

    fn admit_reader(
        &self,
        slot: u32,
        asked: &TopicFilter,
        space: SpaceId,
    ) -> Result<ReaderPermit, StreamRefusal> {
        let (permit, before) = self.streams.node.acquire();
        let replaces = || {
            let same = self.streams.of_connection(slot);
            same.filter(|(_, other)| other.asked == *asked).count() == 1
        };
        let is_reserved = || {
            let streams = self.cluster.table.iter();
            let streams = streams.flat_map(|table| table.streams.of_space(&space));
            let watched = streams.filter_map(|one| self.streams.watched.get(&one.spool));
            watched.map(|one| one.readers.len()).sum::<usize>() < RESERVED_READERS
        };
        match before < NODE_STREAM_READERS || replaces() || is_reserved() {
            true => Ok(permit),
            false => Err(StreamRefusal::TooManyReaders),
        }
    }
}

/// The canonical filters that an ordinary subscription would cover. In a registry, `#` stands for all of them.
fn readable_filters(
    principal: &Principal,
    text: &str,
    catalog: &Catalog,
) -> Result<Vec<TopicFilter>, StreamRefusal> {
    let texts = match principal.space {
        SpaceId::Registry(_) if text == "#" => {
            Vec::from(["$devices/#", "$registries/#", "$presence/#"].map(String::from))
        }
        SpaceId::Registry(registry) => match catalog.resolve(&registry, text) {
            Some(aliased) => vec![[aliased.prefix, aliased.rest].concat()],
            None => vec![text.to_owned()],
        },
        SpaceId::Broker(_) => vec![text.to_owned()],
    };
    let mut filters = Vec::new();
    for text in texts {
        let filter = TopicFilter::new(&text).map_err(|_| StreamRefusal::Filter)?;
        match access::subscribe(principal, &filter, catalog) {
            Ok(granted) if granted.canonical.is_empty() => return Err(StreamRefusal::Filter),
            Ok(granted) => filters.extend(granted.canonical),
            Err(_) => {}
        }
    }
    match filters.is_empty() {
        true => Err(StreamRefusal::NoRight),
        false => Ok(filters),
    }
}
