//! An archive: the base backups and log segments of one or more clusters, in a bucket or a directory. All methods block.

mod inventory;
mod names;
mod restore;
mod segment;

use std::{
    fmt, io,
    num::NonZeroUsize,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use mainstay_core::time::WallTime;
use mainstay_proto::mainstay::v1::BackupDescription;
use mainstay_server::storage::backup_file;
use tokio::runtime::Handle;

use self::{
    inventory::StoredSegment,
    names::{BASES, BaseName, LOG, SegmentName},
};
pub(crate) use self::{inventory::TimeRange, restore::Selection};
pub(super) use self::{
    inventory::{Base, Inventory},
    names::History,
    segment::{Mark, Segment},
};
use super::{
    CreatedBackup, Error, StateStream,
    create::description_of,
    encryption::{Keys, invalid, read_header},
    load::Backup,
    progress,
    store::{Object, Store},
};

/// More unknown objects than this are only counted.
const NAMED_UNKNOWN: usize = 5;

pub(crate) struct Archive {
    store: Store,
    keys: Keys,
}

impl fmt::Display for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.store.fmt(f)
    }
}

impl Archive {
    pub(crate) fn open(location: &Path, keys: Keys, runtime: &Handle) -> Result<Self, Error> {
        let store = Store::open(location, runtime)?;
        Ok(Self { store, keys })
    }

    /// The times that can be restored, by cluster.
    pub(crate) fn ranges(&self) -> Result<Vec<(String, TimeRange)>, Error> {
        let mut all = Vec::new();
        for inventory in self.inventories()? {
            let ranges = inventory.ranges();
            let last = ranges.last().map(|range| range.until);
            if let Some(latest) = inventory.latest().filter(|latest| Some(*latest) > last) {
                progress::warn(format_args!(
                    "cluster {} has segments until {} that cannot be restored: an object before them is missing, or still being uploaded",
                    inventory.history,
                    latest.rfc3339()
                ));
            }
            all.extend(
                ranges
                    .into_iter()
                    .map(|range| (inventory.history.to_string(), range)),
            );
        }
        all.sort_by_key(|(_, range)| range.from);
        Ok(all)
    }

    /// Adds a base, for which `ask` calls a node. Also returns its size.
    pub(crate) async fn create<E: From<Error>>(
        &self,
        ask: impl Future<Output = Result<StateStream, E>>,
        keep: Option<NonZeroUsize>,
    ) -> Result<(CreatedBackup, u64), E> {
        // Listed first, so that no object can be newer than the state.
        let inventories = self.inventories()?;
        let mut parts = ask.await?;
        let found = parts.describe().await?;
        let history = History::parse(&found.cluster_id);
        let history = history
            .ok_or_else(|| Error::Archive(format!("{} sent an invalid cluster ID", parts.from)))?;
        let own = inventories
            .into_iter()
            .filter(|one| one.history.cluster_id == history.cluster_id);
        let mut inventory = own
            .max_by_key(|one| one.history.clone())
            .unwrap_or(Inventory {
                history,
                ..Inventory::default()
            });
        self.require_key(&inventory)?;
        if is_rolled_back(&found, inventory.last_index()) {
            inventory = Inventory {
                history: announce_rollback(&inventory.history),
                ..Inventory::default()
            };
        }
        if keep.is_some() && !inventory.segments.is_empty() {
            return Err(Error::Archive(format!(
                "{self} has log segments of this cluster, which need their bases; use another prefix, or --keep of `mainstay backup follow`"
            )).into());
        }
        let ((_, object), state_bytes) = self.store_base(&inventory.history, &found, parts).await?;
        // An incomplete backup must not displace a complete one.
        let keep = keep.filter(|_| found.warnings.is_empty());
        inventory.remove(&object.name);
        let surplus = keep.map_or(0, |keep| {
            (inventory.bases.len() + 1).saturating_sub(keep.get())
        });
        let removed = inventory.bases[..surplus]
            .iter()
            .map(|(_, object)| self.delete(object));
        let created = CreatedBackup {
            file: Some(self.store.path_of(&object.name)),
            description: description_of(&found),
            state_bytes,
            removed: removed.collect::<Result<_, _>>()?,
            warnings: found.warnings,
        };
        Ok((created, object.bytes))
    }

    pub(super) fn histories(&self) -> Result<Vec<History>, Error> {
        let listing = self
            .store
            .list("")
            .map_err(Error::file("cannot list", self.to_string()))?;
        Ok(listing
            .directories
            .iter()
            .filter_map(|name| History::parse(name))
            .collect())
    }

    fn inventories(&self) -> Result<Vec<Inventory>, Error> {
        let histories = self.histories()?;
        let mut all = histories
            .iter()
            .map(|one| self.inventory(one))
            .collect::<Result<Vec<_>, _>>()?;
        all.retain(|inventory| inventory.latest().is_some());
        all.sort_by_cached_key(Inventory::latest);
        Ok(all)
    }

    pub(super) fn inventory(&self, history: &History) -> Result<Inventory, Error> {
        Ok(Inventory {
            history: history.clone(),
            bases: self.list(history, BASES, BaseName::parse)?,
            segments: self.list(history, LOG, SegmentName::parse)?,
        })
    }

    fn list<N: Ord>(
        &self,
        history: &History,
        kind: &str,
        parse: fn(&str) -> Option<N>,
    ) -> Result<Vec<(N, Object)>, Error> {
        let directory = format!("{history}/{kind}/");
        let listing = self
            .store
            .list(&directory)
            .map_err(Error::file("cannot list", self.store.path_of(&directory)))?;
        let (mut known, mut unknown) = (Vec::new(), 0);
        // A directory in the place of an object makes that one unreadable, rather than absent.
        let directories = listing
            .directories
            .into_iter()
            .map(|name| Object { name, bytes: 0 });
        for object in listing.objects.into_iter().chain(directories) {
            match object.name.strip_prefix(&directory).and_then(parse) {
                Some(name) => known.push((name, object)),
                None if unknown < NAMED_UNKNOWN => {
                    unknown += 1;
                    progress::warn(format_args!(
                        "{} is not part of the backup, and is ignored",
                        self.store.path_of(&object.name).display()
                    ));
                }
                None => unknown += 1,
            }
        }
        if unknown > NAMED_UNKNOWN {
            progress::warn(format_args!(
                "{} more objects in {directory} are ignored",
                unknown - NAMED_UNKNOWN
            ));
        }
        known.sort_unstable();
        Ok(known)
    }

    /// Also returns the size of the state.
    pub(super) async fn store_base(
        &self,
        history: &History,
        found: &BackupDescription,
        mut parts: StateStream,
    ) -> Result<(Base, u64), Error> {
        let base = BaseName {
            index: found.index,
            time: WallTime(found.read_at.max(found.made_at)),
            is_replayable: found.is_replayable,
        };
        let name = format!("{history}/{BASES}/{}", base.text());
        let path = self.store.path_of(&name);
        let mut upload = self
            .store
            .create(&name)
            .map_err(Error::file("cannot create", &path))?;
        let state_bytes = parts
            .write(&mut upload, &path, &description_of(found), &self.keys)
            .await?;
        let bytes = upload
            .finish()
            .map_err(Error::file("cannot write", &path))?;
        Ok(((base, Object { name, bytes }), state_bytes))
    }

    /// Returns the size of the object.
    pub(super) fn store_segment(&self, segment: &Segment) -> io::Result<u64> {
        let name = format!(
            "{}/{LOG}/{}",
            segment.cluster_id,
            SegmentName::of(segment).text()
        );
        let mut object = self.keys.encrypt(self.store.create(&name)?, None)?;
        segment.write(&mut object)?;
        object.finish()?.finish()
    }

    /// Reads only its beginning.
    fn open_base(
        &self,
        history: &History,
        (name, object): &Base,
        keys: &Keys,
    ) -> Result<Backup<'_>, Error> {
        let path = self.store.path_of(&object.name);
        let backup = self.store.read(object).map_err(Error::unreadable(&path))?;
        let backup = Backup::read(path.clone(), backup, keys, Some(object.bytes))?;
        let found = backup.description();
        let is_named = found.cluster_id == history.cluster_id
            && found.index == name.index
            && made_at(found) <= name.time;
        if !is_named {
            return Err(Error::unreadable(&path)(invalid(format!(
                "its name does not fit its content: cluster {}, index {}, {}",
                found.cluster_id, found.index, found.made_at
            ))));
        }
        Ok(backup)
    }

    fn read_segment(
        &self,
        history: &History,
        (name, object): &StoredSegment,
        keys: &Keys,
    ) -> Result<Segment, Error> {
        let read = || {
            let segment = Segment::read(keys.decrypt(self.store.read(object)?)?)?;
            let found = SegmentName::of(&segment);
            match segment.cluster_id == history.to_string() && found == *name {
                true => Ok(segment),
                false => Err(invalid(format!(
                    "its name does not fit its content: {}/{LOG}/{}",
                    segment.cluster_id,
                    found.text()
                ))),
            }
        };
        read().map_err(Error::unreadable(&self.store.path_of(&object.name)))
    }

    /// Refuses to add plain objects to encrypted ones, as when the flag was forgotten.
    pub(super) fn require_key(&self, inventory: &Inventory) -> Result<(), Error> {
        let Some((_, object)) = inventory.bases.last().filter(|_| self.keys.is_empty()) else {
            return Ok(());
        };
        match self.store.read(object).and_then(read_header) {
            Ok((Some(_), _)) => Err(Error::Archive(format!(
                "the backups in {self} are encrypted: pass --key-file, or use another prefix for unencrypted ones"
            ))),
            _ => Ok(()),
        }
    }

    /// The description of the newest base, and up to `count` entries that end its chain. `None` unless they have the key that
    /// encrypts now: a restore of what is stored next must not need two keys.
    pub(super) fn read_end(
        &self,
        inventory: &Inventory,
        count: usize,
    ) -> Result<Option<(backup_file::Description, Vec<Bytes>)>, Error> {
        let Some(base) = inventory.bases.last() else {
            return Ok(None);
        };
        let (history, keys) = (&inventory.history, self.keys.only_first());
        let read = || {
            let description = self.open_base(history, base, &keys)?.description().clone();
            let (mut entries, mut end) = (Vec::new(), inventory.reach(base.0.index));
            while entries.len() < count
                && let Some(stored) = inventory
                    .segments
                    .iter()
                    .rfind(|(name, _)| (name.first..=name.last).contains(&end))
            {
                let mut earlier = match self.read_segment(history, stored, &keys) {
                    Err(_) if end <= base.0.index => break,
                    segment => segment?.entries,
                };
                earlier.truncate((end + 1 - stored.0.first) as usize);
                entries.splice(
                    ..0,
                    earlier.split_off(earlier.len().saturating_sub(count - entries.len())),
                );
                end = stored.0.first.saturating_sub(1);
            }
            Ok((description, entries))
        };
        match read() {
            Ok(end) => Ok(Some(end)),
            Err::<_, Error>(error) if error.bad_object().is_some() => {
                let is_rotated = self.open_base(history, base, &keys).is_err()
                    && self.open_base(history, base, &self.keys).is_ok();
                progress::say(match is_rotated {
                    true => "a new base is needed: the first key has changed".to_owned(),
                    false => format!("a new base is needed: {error}"),
                });
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Reads all of a base.
    pub(super) fn check_base(&self, history: &History, base: &Base) -> Result<(), Error> {
        self.open_base(history, base, &self.keys)
            .and_then(Backup::check)
    }

    /// Deletes what no restore to `cutoff` or later needs. Returns how many objects that were.
    pub(super) fn prune(&self, inventory: &Inventory, cutoff: WallTime) -> Result<usize, Error> {
        // Everything before a base is deleted in reliance on it, so all of it is read first.
        let is_usable = |base: &Base| {
            let read = self.check_base(&inventory.history, base);
            read.inspect_err(|error| progress::warn(format_args!("--keep cannot rely on {error}")))
                .is_ok()
        };
        let expired = inventory.expired(cutoff, is_usable);
        expired
            .iter()
            .try_for_each(|object| self.delete(object).map(drop))?;
        Ok(expired.len())
    }

    pub(super) fn remove_abandoned(&self, history: &History) {
        for kind in [BASES, LOG] {
            let is_own =
                |name: &str| BaseName::parse(name).is_some() || SegmentName::parse(name).is_some();
            self.store
                .remove_abandoned(&format!("{history}/{kind}"), is_own);
        }
    }

    fn delete(&self, object: &Object) -> Result<PathBuf, Error> {
        let path = self.store.path_of(&object.name);
        self.store
            .delete(&object.name)
            .map_err(Error::file("cannot delete", &path))?;
        Ok(path)
    }
}

/// Whether a state is behind what was stored of its cluster before.
pub(super) fn is_rolled_back(found: &BackupDescription, stored_index: u64) -> bool {
    (1..stored_index).contains(&found.committed_index)
}

/// Returns the history that begins with the rollback.
pub(super) fn announce_rollback(history: &History) -> History {
    let next = history.next();
    progress::warn(format_args!(
        "the cluster's log differs from its backup, as after a rollback to a copy of its data; the backup continues as cluster {next}"
    ));
    next
}

/// A time that cannot be read is later than any name.
pub(super) fn made_at(description: &backup_file::Description) -> WallTime {
    description
        .made_at
        .parse()
        .map_or(WallTime(i64::MAX), wall_time)
}

pub(crate) fn wall_time(time: prost_types::Timestamp) -> WallTime {
    WallTime(
        time.seconds
            .saturating_mul(1_000_000_000)
            .saturating_add(time.nanos.into()),
    )
}
