//! One stream and its settings. Both are stored by the position of their fields.

use std::{ops::Range, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{LogPosition, SpaceId},
    protocol::{stream_position::StreamPosition, topic::TopicFilter},
    state::{
        integrations::{EncodedTarget, Integration, IntegrationSettings},
        spools::{Partition, SpoolId},
    },
    time::{ClusterTime, WallTime},
};

/// Retention drops whole chunks, so a stream's chunks span at most about this fraction of its maximum age.
const CHUNKS_PER_AGE: u32 = 16;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stream {
    pub space: SpaceId,
    /// Unique in its space.
    pub name: Arc<str>,
    pub spool: SpoolId,
    pub created_at: WallTime,
    /// Where its settings changed last. An update names it, so that two never mix.
    pub version: LogPosition,
    pub settings: StreamSettings,
    /// Messages that a limit of its space or of the cluster has dropped early, and when that last happened.
    pub evicted: u64,
    pub evicted_at: Option<ClusterTime>,
    /// Offsets that a restore has skipped, since the former cluster may have given them to other messages.
    pub unused: Vec<Range<u64>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamSettings {
    pub description: Arc<str>,
    /// As those of an integration.
    pub filters: Vec<TopicFilter>,
    /// By the cluster clock.
    pub max_age_secs: u32,
    /// The limit of all spools applies too, and alone if this is [`Self::UNLIMITED`].
    pub max_bytes: u64,
}

impl Stream {
    /// A stream before apply has given it a spool and a version.
    pub fn new(
        space: SpaceId,
        name: Arc<str>,
        created_at: WallTime,
        settings: StreamSettings,
    ) -> Self {
        Self {
            space,
            name,
            spool: SpoolId(LogPosition(0)),
            created_at,
            version: LogPosition(0),
            settings,
            evicted: 0,
            evicted_at: None,
            unused: Vec::new(),
        }
    }

    /// Whether its filters match a canonical topic.
    pub fn keeps(&self, topic: &str) -> bool {
        self.to_route().takes(topic)
    }

    /// How many messages with these offsets the stream once had and has no longer.
    pub fn missing(&self, partition: &Partition, offsets: Range<u64>) -> u64 {
        let (start, end) = (offsets.start, offsets.end.min(partition.next_offset()));
        let unused = self.unused.iter();
        let unused = unused.map(|one| one.end.min(end).saturating_sub(one.start.max(start)));
        let kept = partition.pending_in(std::slice::from_ref(&offsets));
        end.saturating_sub(start)
            .saturating_sub(kept + unused.sum::<u64>())
    }

    /// Whether the cluster was restored within these offsets, which begin at `start`. The former one may have had further
    /// messages there.
    pub fn was_restored_in(&self, start: StreamPosition, offsets: &Range<u64>) -> bool {
        // A site's backlog can lie between a restore and the first record of the range.
        let restored = start.time().and_then(|time| self.restored_since(time));
        let overlaps = |one: &Range<u64>| offsets.start.max(one.start) < offsets.end.min(one.end);
        restored.is_some_and(|first| first <= offsets.start) || self.unused.iter().any(overlaps)
    }

    /// The offset at which the stream continued after the first restore that followed this time.
    pub fn restored_since(&self, time: WallTime) -> Option<u64> {
        // The offsets after a restore begin at its time in microseconds.
        let mut firsts = self.unused.iter().map(|one| one.end);
        firsts.find(|micros| time.0 / 1_000 < micros.cast_signed())
    }

    /// A time among messages that were skipped as damaged becomes their first offset, so that they count as missed.
    #[must_use]
    pub fn before_loss(&self, partition: &Partition, start: StreamPosition) -> StreamPosition {
        let StreamPosition::Time(time) = start else {
            return start;
        };
        let hole = partition.hole_at(time);
        let lost = hole.filter(|hole| self.missing(partition, hole.clone()) > 0);
        lost.map_or(start, |lost| StreamPosition::Offset(lost.start))
    }

    /// The form in which publishers find it among the integrations of its space.
    pub(in crate::state) fn to_route(&self) -> Integration {
        let filters = self.settings.filters.clone();
        Integration {
            id: self.space.id(),
            space: self.space,
            spool: self.spool,
            created_at: self.created_at,
            version: self.version,
            is_paused: false,
            stream: None,
            settings: IntegrationSettings::new(&self.name, filters, EncodedTarget::default()),
        }
    }
}

impl StreamSettings {
    pub const UNLIMITED: u64 = u64::MAX;

    pub fn max_age(&self) -> Duration {
        Duration::from_secs(self.max_age_secs.into())
    }

    /// The age at which its blocks are sealed, however small they are.
    pub(in crate::state) fn chunk_age(&self) -> Duration {
        self.max_age() / CHUNKS_PER_AGE
    }

    pub(super) fn bytes(&self) -> usize {
        let filters = self.filters.iter().map(|filter| filter.as_str().len() + 4);
        self.description.len() + filters.sum::<usize>()
    }
}
