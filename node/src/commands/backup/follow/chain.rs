//! A chain: consecutive segments of one cluster, and the base that makes them restorable. A gap in the log begins a new chain.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_core::time::WallTime;
use mainstay_server::runtime::tasks::clock;

use super::open_segment::{MAX_MARK_DISTANCE, OVERLAP_ENTRIES, OpenSegment};
use crate::commands::backup::{
    Archive, Error,
    archive::{History, Mark, Segment, made_at},
    progress,
};

const BASE_INTERVAL: Duration = Duration::from_secs(24 * 3600);
const BASE_INTERVAL_WITH_DATA_GROUPS: Duration = Duration::from_secs(3600);
/// A new base is due when the segments exceed both this and the last base. That bounds the time of a restore.
const LOG_BYTES_PER_BASE: u64 = 256 << 20;

pub(super) struct Chain {
    pub(super) history: History,
    state: Mutex<ChainState>,
}

/// What is stored.
#[derive(Default)]
pub(super) struct ChainState {
    pub(super) base: Option<StoredBase>,
    /// Of the segments since that base.
    pub(super) log_bytes: u64,
    last_index: u64,
    last_mark: Option<WallTime>,
    /// What the cluster has recorded.
    pub(super) confirmed: Option<WallTime>,
}

#[derive(Clone, Copy)]
pub(super) struct StoredBase {
    pub(super) index: u64,
    pub(super) made_at: WallTime,
    /// By this machine's clock, which may differ from the cluster's.
    pub(super) stored_at: WallTime,
    pub(super) bytes: u64,
    pub(super) feature_level: u32,
    pub(super) is_replayable: bool,
    /// This process has written it, or read all of it.
    pub(super) is_checked: bool,
}

pub(super) struct Resumed {
    pub(super) chain: Arc<Chain>,
    pub(super) open: Option<OpenSegment>,
    /// In any object of the history.
    pub(super) highest_index: u64,
}

impl ChainState {
    pub(super) fn note_segment(&mut self, segment: &Segment, bytes: u64) {
        self.log_bytes += bytes;
        self.last_index = segment.last_index();
        self.last_mark = segment
            .marks
            .last()
            .map(|mark| mark.before)
            .or(self.last_mark);
    }

    pub(super) fn restorable_until(&self) -> Option<WallTime> {
        let base = self.base?;
        // A mark before the base says that segments are not being stored.
        Some(
            self.last_mark
                .filter(|_| base.is_replayable)
                .unwrap_or(base.made_at),
        )
    }

    /// `latest` is the last mark with the cluster's feature level, or `None` while the cluster has data groups.
    pub(super) fn needs_base(&self, latest: Option<(Mark, u32)>) -> bool {
        let Some(base) = self.base else { return true };
        let now = clock::wall();
        // After a clock was set back, a base from the future serves no restore of the present.
        let is_due = |interval| {
            now.since(base.stored_at) >= interval || base.stored_at.since(now) > MAX_MARK_DISTANCE
        };
        let Some((mark, level)) = latest else {
            return base.is_replayable || is_due(BASE_INTERVAL_WITH_DATA_GROUPS);
        };
        let is_from_future =
            mark.index >= base.index && base.made_at.since(mark.after) > MAX_MARK_DISTANCE;
        let is_long = self.log_bytes > base.bytes.max(LOG_BYTES_PER_BASE);
        !base.is_replayable
            || level > base.feature_level
            || is_long
            || is_from_future
            || is_due(BASE_INTERVAL)
    }
}

impl Chain {
    pub(super) fn new(history: &History) -> Arc<Self> {
        Arc::new(Self {
            history: history.clone(),
            state: Mutex::default(),
        })
    }

    /// Finds the end of a cluster's last history, which is `earliest` or a later one. Blocks.
    pub(super) fn resume(archive: &Archive, earliest: History) -> Result<Resumed, Error> {
        let mut histories = archive.histories()?;
        histories.retain(|history| history.cluster_id == earliest.cluster_id);
        let history = histories.into_iter().fold(earliest, Ord::max);
        let inventory = archive.inventory(&history)?;
        archive.require_key(&inventory)?;
        let mut resumed = Resumed {
            chain: Self::new(&history),
            open: None,
            highest_index: inventory.last_index(),
        };
        let Some(((description, overlap), (name, object))) = archive
            .read_end(&inventory, OVERLAP_ENTRIES)?
            .zip(inventory.bases.last())
        else {
            return Ok(resumed);
        };
        let segments = inventory.chain(name.index, u64::MAX);
        let last_index = inventory.reach(name.index);
        if last_index < resumed.highest_index {
            // Filling the gap could join two histories, since the entries behind it are not compared.
            progress::warn(format_args!(
                "objects are missing from {archive}; taking a new base"
            ));
            return Ok(resumed);
        }
        *resumed.chain.state() = ChainState {
            base: Some(StoredBase {
                index: name.index,
                made_at: made_at(&description),
                stored_at: name.time,
                bytes: object.bytes,
                feature_level: description.feature_level,
                is_replayable: name.is_replayable,
                is_checked: false,
            }),
            log_bytes: segments.iter().map(|(_, object)| object.bytes).sum(),
            last_index,
            confirmed: None,
            last_mark: segments
                .iter()
                .rev()
                .find_map(|(name, _)| name.times)
                .map(|(_, until)| until),
        };
        resumed.open = name
            .is_replayable
            .then(|| OpenSegment::after(history.to_string(), last_index, None, overlap.into()));
        Ok(resumed)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, ChainState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notices objects that something else has deleted, such as a lifecycle rule. Blocks.
    pub(super) fn check(&self, archive: &Archive) -> Result<(), Error> {
        let state = self.state();
        let (stored, base) = (state.last_index, state.base);
        drop(state);
        let Some(StoredBase { is_checked, .. }) = base else {
            return Ok(());
        };
        let mut inventory = archive.inventory(&self.history)?;
        inventory.segments.retain(|(_, object)| object.bytes > 0);
        let newest = inventory
            .bases
            .last()
            .filter(|(name, _)| inventory.reach(name.index) >= stored);
        let checked = newest.map(|base| {
            if is_checked {
                Ok(())
            } else {
                archive.check_base(&self.history, base)
            }
        });
        let problem = match checked {
            None => Some(format!("objects are missing from {archive}")),
            Some(Err(error)) if error.bad_object().is_some() => Some(error.to_string()),
            Some(checked) => checked.map(|()| None)?,
        };
        if let Some(problem) = problem {
            progress::warn(format_args!("{problem}; taking a new base"));
            self.state().base = None;
            return Ok(());
        }
        if let Some(base) = &mut self.state().base {
            base.is_checked = true;
        }
        Ok(())
    }

    /// Applies `--keep`, also while there is no base: a full disk may be why. Blocks.
    pub(super) fn prune(&self, archive: &Archive, keep: Option<Duration>) -> Result<(), Error> {
        archive.remove_abandoned(&self.history);
        let Some(keep) = keep else { return Ok(()) };
        let inventory = archive.inventory(&self.history)?;
        // One base for each day stays whatever its age, so that a clock that jumps ahead does not delete them all.
        let days = keep.as_secs() / BASE_INTERVAL.as_secs();
        let oldest_daily = inventory
            .bases
            .iter()
            .rev()
            .nth(days as usize)
            .map(|(name, _)| name.time);
        if let Some((latest, oldest_daily)) = inventory.latest().zip(oldest_daily) {
            let age = i64::try_from(keep.as_nanos()).unwrap_or(i64::MAX);
            let cutoff =
                WallTime(latest.min(clock::wall()).0.saturating_sub(age)).min(oldest_daily);
            let deleted = archive.prune(&inventory, cutoff)?;
            if deleted > 0 {
                progress::say(format_args!(
                    "deleted {deleted} objects that no restore after {} needs",
                    cutoff.rfc3339()
                ));
            }
        }
        Ok(())
    }
}
