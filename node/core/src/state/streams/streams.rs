//! All streams, by their spool and their name, and the replays of all integrations.

use std::{sync::Arc, time::Duration};

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{
    ids::SpaceId,
    state::{
        spools::SpoolId,
        streams::{
            PositionKey, Replay, ReplayDetails, StartTime, StoredPosition, StoredPositions, Stream,
        },
    },
    time::{ClusterTime, WallTime},
};

/// How many deleted streams a registry or broker remembers.
const DELETED_STREAMS: usize = 256;

/// Names with their next offsets, in the order of deletion.
type DeletedStreams = Arc<Vec<(Arc<str>, u64)>>;

/// A clone is O(1). `names` and `chunk_ages` are indexes of `spools`.
#[derive(Clone, Debug, Default)]
pub struct Streams {
    spools: OrdMap<SpoolId, Arc<Stream>>,
    names: OrdMap<SpaceId, OrdMap<Arc<str>, SpoolId>>,
    chunk_ages: OrdSet<(Duration, SpoolId)>,
    /// By the backlog of their integration.
    replays: OrdMap<SpoolId, Arc<Replay>>,
    /// A new stream continues the offsets of a former one with its name. Otherwise a reader that resumes would skip messages.
    deleted: OrdMap<SpaceId, DeletedStreams>,
    /// The maps from here on are empty before feature level 10. No map of positions is empty.
    positions: OrdMap<SpoolId, StoredPositions>,
    pub(in crate::state) replay_details: OrdMap<SpoolId, ReplayDetails>,
    /// When the last change that a file has deferred for a stream is made in any case.
    pub(in crate::state) deferral_ends: OrdMap<SpoolId, ClusterTime>,
    pub(in crate::state) former: FormerStreams,
}

/// What is known of streams that this cluster no longer has, or never had. Stored by the position of its fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FormerStreams {
    /// Counted before feature level 10 too, but then not stored.
    pub deletions: u64,
    /// After a restore: no stream of the former cluster can have reached this offset.
    pub first_offset: u64,
}

/// A record of a snapshot. New kinds go to the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Record {
    Stream(Arc<Stream>),
    Replay(SpoolId, Arc<Replay>),
    Deleted(SpaceId, DeletedStreams),
    /// From feature level 10 on, as all that follow.
    Position(SpoolId, PositionKey, StoredPosition),
    ReplayDetails(SpoolId, ReplayDetails),
    DeferralEnd(SpoolId, ClusterTime),
    Former(FormerStreams),
    /// The latest time of the messages that a stream has dropped.
    DroppedUntil(SpoolId, WallTime),
    /// Follows its position. From feature level 11 on.
    PositionStart(SpoolId, PositionKey, StartTime),
}

impl Streams {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.spools.is_empty()
    }

    pub fn get(&self, spool: SpoolId) -> Option<&Arc<Stream>> {
        self.spools.get(&spool)
    }

    pub fn named(&self, space: &SpaceId, name: &str) -> Option<&Arc<Stream>> {
        self.get(*self.names.get(space)?.get(name)?)
    }

    /// In the order of their names.
    pub fn of_space<'a>(
        &'a self,
        space: &SpaceId,
    ) -> impl Iterator<Item = &'a Arc<Stream>> + use<'a> {
        let spools = self.names.get(space).into_iter().flat_map(OrdMap::values);
        spools.filter_map(|spool| self.get(*spool))
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<Stream>> {
        self.spools.values()
    }

    /// How often retention should run, if there is a stream.
    pub(crate) fn retention_interval(&self) -> Option<Duration> {
        self.chunk_ages.get_min().map(|(age, _)| *age)
    }

    /// The last replay into the integration with this backlog.
    pub fn replay(&self, backlog: SpoolId) -> Option<&Arc<Replay>> {
        self.replays.get(&backlog)
    }

    pub fn is_replaying(&self, backlog: SpoolId) -> bool {
        self.replay(backlog).is_some_and(|one| one.is_running())
    }

    pub fn replays(&self) -> impl Iterator<Item = (SpoolId, &Arc<Replay>)> {
        self.replays.iter().map(|(spool, replay)| (*spool, replay))
    }

    pub fn replay_details(&self, backlog: SpoolId) -> Option<&ReplayDetails> {
        self.replay_details.get(&backlog)
    }

    pub fn positions(&self, spool: SpoolId) -> StoredPositions {
        self.positions.get(&spool).cloned().unwrap_or_default()
    }

    pub fn deferral_end(&self, spool: SpoolId) -> Option<ClusterTime> {
        self.deferral_ends.get(&spool).copied()
    }

    /// Changes with each deletion, and is 0 only if there was none.
    pub fn deletions(&self) -> u64 {
        2 * self.former.deletions + u64::from(!self.deleted.is_empty())
    }

    /// Cheap; may be `false` if they have the same names.
    pub(crate) fn has_same_names(&self, other: &Self) -> bool {
        self.names.ptr_eq(&other.names)
    }

    pub(in crate::state) fn change_positions<T>(
        &mut self,
        spool: SpoolId,
        change: impl FnOnce(&mut StoredPositions) -> T,
    ) -> T {
        let positions = self.positions.entry(spool).or_default();
        let result = change(positions);
        if positions.is_empty() {
            self.positions.remove(&spool);
        }
        result
    }

    /// Adds a stream, or replaces that of the same spool and name.
    pub(crate) fn set(&mut self, stream: Arc<Stream>) {
        let (spool, age) = (stream.spool, stream.settings.chunk_age());
        let names = self.names.entry(stream.space).or_default();
        names.insert(Arc::clone(&stream.name), spool);
        if let Some(before) = self.spools.insert(spool, stream) {
            self.chunk_ages
                .remove(&(before.settings.chunk_age(), spool));
        }
        self.chunk_ages.insert((age, spool));
    }

    /// `change` must leave its name and settings as they are.
    pub(in crate::state) fn update(&mut self, spool: SpoolId, change: impl FnOnce(&mut Stream)) {
        if let Some(stream) = self.spools.get_mut(&spool) {
            change(Arc::make_mut(stream));
        }
    }

    /// The offset at which a new stream begins.
    pub(crate) fn first_offset(&self, space: &SpaceId, name: &str) -> u64 {
        let mut deleted = self.deleted.get(space).into_iter().flat_map(|all| &**all);
        let former = deleted.find(|(other, _)| **other == *name);
        former.map_or(0, |(_, next)| *next)
    }

    pub(in crate::state) fn set_deleted(&mut self, space: SpaceId, all: Option<DeletedStreams>) {
        match all {
            Some(all) => self.deleted.insert(space, all),
            None => self.deleted.remove(&space),
        };
    }

    pub(in crate::state) fn remove(&mut self, stream: &Stream, next_offset: u64) {
        let deleted = Arc::make_mut(self.deleted.entry(stream.space).or_default());
        deleted.retain(|(name, _)| *name != stream.name);
        deleted.push((Arc::clone(&stream.name), next_offset));
        deleted.drain(..deleted.len().saturating_sub(DELETED_STREAMS));
        self.spools.remove(&stream.spool);
        self.positions.remove(&stream.spool);
        self.deferral_ends.remove(&stream.spool);
        self.former.deletions += 1;
        self.chunk_ages
            .remove(&(stream.settings.chunk_age(), stream.spool));
        let names = self.names.entry(stream.space).or_default();
        names.remove(&stream.name);
        if names.is_empty() {
            self.names.remove(&stream.space);
        }
    }

    pub(in crate::state) fn set_replay(&mut self, backlog: SpoolId, replay: Option<Replay>) {
        match replay {
            Some(replay) => self.replays.insert(backlog, Arc::new(replay)),
            None => {
                self.replay_details.remove(&backlog);
                self.replays.remove(&backlog)
            }
        };
    }

    pub(in crate::state) fn records(&self) -> impl Iterator<Item = Record> {
        let replays = self.replays();
        let replays = replays.map(|(spool, replay)| Record::Replay(spool, Arc::clone(replay)));
        let deleted = self.deleted.iter();
        let deleted = deleted.map(|(space, all)| Record::Deleted(*space, Arc::clone(all)));
        let streams = self.iter().cloned().map(Record::Stream);
        let positions = self.positions.iter().flat_map(|(spool, all)| {
            all.iter().flat_map(|(key, one)| {
                let start = one
                    .start
                    .map(|start| Record::PositionStart(*spool, key.clone(), start));
                std::iter::once(Record::Position(*spool, key.clone(), one.clone())).chain(start)
            })
        });
        let details = self.replay_details.iter();
        let ends = self.deferral_ends.iter();

        streams
            .chain(replays)
            .chain(deleted)
            .chain(positions)
            .chain(details.map(|(spool, details)| Record::ReplayDetails(*spool, *details)))
            .chain(ends.map(|(spool, end)| Record::DeferralEnd(*spool, *end)))
    }
}
