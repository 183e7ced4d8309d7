//! The positions that the cluster stores for readers, from feature level 10 on. All types are stored by the position of their fields.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{
    ids::{LogPosition, ResourceId},
    state::{
        spools::{Partition, SpoolId},
        streams::Stream,
    },
    time::{ClusterTime, WallTime},
};

/// Those of one stream. A clone is O(1).
pub type StoredPositions = OrdMap<PositionKey, StoredPosition>;

/// The filter is a part of it: readers of different topics would skip each other's messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PositionKey {
    pub login: ResourceId,
    pub name: Arc<str>,
    /// As the client wrote it. Empty for a position that was set before its first reader, which takes it over.
    pub filter: Arc<str>,
    /// Empty unless the rules for the filter depended on the client when the position was created.
    pub client_id: Arc<str>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredPosition {
    /// Of the first message that is not acknowledged.
    pub offset: u64,
    /// Where it was created or set. What readers report for an earlier version is ignored.
    pub version: LogPosition,
    pub used_at: WallTime,
    /// A SUBSCRIBE has created it, and nothing has used it since.
    pub is_new: bool,
    /// Messages that its readers have passed without getting them, and when that last happened.
    pub missed: u64,
    pub missed_at: Option<ClusterTime>,
    /// A hash of the read rules of its last reader.
    pub rules: Option<u64>,
    /// When that last changed, and the stream's next offset then.
    pub rules_edited: Option<(ClusterTime, u64)>,
    /// If the position was set by a time, from feature level 11 on. A snapshot has it in a record of its own.
    #[serde(skip)]
    pub start: Option<StartTime>,
}

/// A reader skips the records below the offset `end` that are older than `time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartTime {
    pub time: WallTime,
    /// For a stored position, the stream's next offset when it was set: a rewind must not cost the backlog that a site sends later.
    pub end: u64,
}

/// What a node reports of its readers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PositionUpdate {
    pub stream: SpoolId,
    /// At a SUBSCRIBE, it has the client ID; see [`PositionKey::resolve`].
    pub key: PositionKey,
    pub is_per_client: bool,
    pub rules: u64,
    /// `None` at a SUBSCRIBE, which creates the position if there is none.
    pub progress: Option<ReaderProgress>,
}

/// The larger offset wins, so it is right whichever reader reports it, and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReaderProgress {
    pub version: LogPosition,
    pub offset: u64,
    /// Since its last report.
    pub missed: u64,
}

/// How far a position is behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReaderLag {
    pub messages: u64,
    /// Dropped, and not yet passed by a reader.
    pub overtaken: u64,
    /// Of the stream's age or size limit, whichever is more.
    pub retention_percent: u64,
}

impl PositionKey {
    /// The lowest key of a login and name.
    pub fn unfiltered(login: ResourceId, name: &str) -> Self {
        Self {
            login,
            name: name.into(),
            filter: "".into(),
            client_id: "".into(),
        }
    }

    /// The key that a new reader uses. A client keeps a position of its own whatever the rules say later, since the login's
    /// position may be beyond its unread messages.
    pub(crate) fn resolve(&self, is_per_client: bool, all: &StoredPositions) -> Self {
        let mut key = self.clone();
        if !is_per_client && !all.contains_key(self) {
            key.client_id = "".into();
        }
        key
    }

    /// Whether a position can have this name.
    pub(crate) fn is_name(name: &str) -> bool {
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
        (1..=50).contains(&name.len()) && name.bytes().all(is_valid)
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.name.len() + self.filter.len() + self.client_id.len()
    }
}

impl StartTime {
    /// The time before which the record with this offset is skipped.
    pub(crate) fn at(self, offset: u64) -> Option<WallTime> {
        (offset < self.end).then_some(self.time)
    }
}

impl StoredPosition {
    pub fn new(offset: u64, version: LogPosition, used_at: WallTime) -> Self {
        Self {
            offset,
            version,
            used_at,
            is_new: false,
            missed: 0,
            missed_at: None,
            rules: None,
            rules_edited: None,
            start: None,
        }
    }

    /// `limit` is the size at which the stream drops messages.
    pub fn lag(
        &self,
        stream: &Stream,
        partition: &Partition,
        limit: u64,
        now: ClusterTime,
    ) -> ReaderLag {
        let (unread, settings) = (self.offset..partition.next_offset(), &stream.settings);
        let overtaken = stream.missing(partition, unread.clone());
        let used = partition.unread(self.offset).map_or(0, |(oldest, bytes)| {
            let by_age =
                now.since(oldest).as_secs() * 100 / u64::from(settings.max_age_secs.max(1));
            by_age.max(bytes.saturating_mul(100) / limit.max(1))
        });
        ReaderLag {
            messages: partition.pending_in(&[unread]),
            overtaken,
            retention_percent: if overtaken > 0 { 100 } else { used.min(100) },
        }
    }
}

/// The keys of a login, in order.
pub(in crate::state) fn keys_of(
    positions: &StoredPositions,
    login: ResourceId,
) -> impl Iterator<Item = &PositionKey> {
    let later = positions.range(PositionKey::unfiltered(login, "")..);
    later
        .map(|(key, _)| key)
        .take_while(move |key| key.login == login)
}
