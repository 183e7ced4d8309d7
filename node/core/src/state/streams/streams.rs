//! All streams, by their spool and their name, and the replays of all integrations.

use std::{sync::Arc, time::Duration};

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{
    ids::SpaceId,
    state::{
        spools::SpoolId,
        streams::{Replay, Stream},
    },
};

/// A clone is O(1). `names` and `chunk_ages` are indexes of `spools`.
#[derive(Clone, Debug, Default)]
pub struct Streams {
    spools: OrdMap<SpoolId, Arc<Stream>>,
    names: OrdMap<SpaceId, OrdMap<Arc<str>, SpoolId>>,
    chunk_ages: OrdSet<(Duration, SpoolId)>,
    /// By the backlog of their integration.
    replays: OrdMap<SpoolId, Arc<Replay>>,
}

/// A record of a snapshot. New kinds go to the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Record {
    Stream(Arc<Stream>),
    Replay(SpoolId, Arc<Replay>),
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
    pub fn retention_interval(&self) -> Option<Duration> {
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

    /// Adds a stream, or replaces that of the same spool and name.
    pub(in crate::state) fn set(&mut self, stream: Arc<Stream>) {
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

    pub(in crate::state) fn remove(&mut self, stream: &Stream) {
        self.spools.remove(&stream.spool);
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
            None => self.replays.remove(&backlog),
        };
    }

    pub(in crate::state) fn records(&self) -> impl Iterator<Item = Record> {
        let replays = self.replays();
        let replays = replays.map(|(spool, replay)| Record::Replay(spool, Arc::clone(replay)));
        self.iter().cloned().map(Record::Stream).chain(replays)
    }
}
