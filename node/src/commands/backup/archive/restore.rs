//! `verify` and `restore` by time: a base, and the log up to a mark.

use std::{path::Path, thread};

use mainstay_core::time::WallTime;
use mainstay_server::{
    cluster::raft::Replay,
    storage::backup_file::{Description, StateDigest},
};
use tokio::runtime::Handle;

use super::{
    Archive, Base, Inventory, Mark, Segment,
    inventory::{Goal, Plan},
    made_at,
};
use crate::commands::backup::{
    BackupSummary, Error, RestoredBackup,
    load::{self, Backup},
    progress::{self, Progress},
};

/// A day has thousands of small segments, and each takes a round trip.
const CONCURRENT_READS: usize = 8;

/// What to restore.
#[derive(Debug)]
pub(crate) struct Selection {
    pub cluster_id: Option<String>,
    /// The latest time, if there is none.
    pub at: Option<WallTime>,
}

impl Archive {
    pub(crate) fn restore(
        &self,
        selection: &Selection,
        data: &Path,
        pauses: bool,
        runtime: &Handle,
    ) -> Result<RestoredBackup, Error> {
        // After a failure, a node would otherwise start there as a new, empty cluster.
        load::begin_restore(data)?;
        self.with_plan(selection, |inventory, plan, time| {
            let (mut base, mark) = self.open_plan(inventory, plan, time)?;
            let advance = |replay: &mut Replay<'_>| self.advance(inventory, replay, mark.index);
            let mut restored = load::restore_with(&mut base, data, runtime, pauses, &advance)?;
            describe(&mut restored.loaded.description, mark);
            Ok(restored)
        })
    }

    /// Also returns whether the base was compared with a replay from the one before it.
    pub(crate) fn verify(
        &self,
        selection: &Selection,
        runtime: &Handle,
    ) -> Result<(BackupSummary, bool), Error> {
        let (summary, inventory, base, digest) =
            self.with_plan(selection, |inventory, plan, time| {
                let (mut base, mark) = self.open_plan(inventory, plan, time)?;
                let advance = |replay: &mut Replay<'_>| self.advance(inventory, replay, mark.index);
                let mut summary = load::verify_with(&mut base, runtime, &advance)?;
                describe(&mut summary.description, mark);
                Ok((summary, inventory.clone(), plan.base.clone(), base.digest()))
            })?;
        Ok((
            summary,
            self.check_replay(&inventory, &base, digest, runtime)?,
        ))
    }

    /// Shows that replay is deterministic: the previous base and the log give the state of `base`.
    fn check_replay(
        &self,
        inventory: &Inventory,
        base: &Base,
        digest: Option<StateDigest>,
        runtime: &Handle,
    ) -> Result<bool, Error> {
        let previous = inventory
            .bases
            .iter()
            .rfind(|(name, _)| name.is_replayable && name.index < base.0.index);
        let previous = previous.filter(|(name, _)| {
            base.0.is_replayable && inventory.reach(name.index) >= base.0.index
        });
        let Some(previous) = previous else {
            return Ok(false);
        };
        let mut backup = match self.open_base(&inventory.history, previous, &self.keys) {
            // It may have a former key.
            Err(error) if error.bad_object().is_some() => {
                progress::warn(format_args!("the replay is not checked: {error}"));
                return Ok(false);
            }
            backup => backup?,
        };
        let path = self.store.path_of(&base.1.name);
        let compare = |replay: &mut Replay<'_>| {
            self.advance(inventory, replay, base.0.index)?;
            if Some(load::digest_of(replay.state(), &path)?) == digest {
                return Ok(());
            }
            Err(Error::Archive(format!(
                "{} differs from the state that the previous base and the log give; run `mainstay cluster verify`, and report this",
                path.display()
            )))
        };
        load::verify_with(&mut backup, runtime, &compare).map(|_| true)
    }

    /// Runs `attempt`, and again without each bad object that others can replace.
    fn with_plan<T>(
        &self,
        selection: &Selection,
        attempt: impl Fn(&Inventory, &Plan<'_>, WallTime) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut inventory = self.select(selection.cluster_id.as_deref())?;
        let at = selection
            .at
            .map(|at| self.time_of_base(&inventory, at).unwrap_or(at));
        let goal = at.map_or_else(
            || Goal::Latest(inventory.latest().unwrap_or_default()),
            Goal::At,
        );
        let mut bad = None;
        while let Some(plan) = inventory.plan(goal) {
            if let Some(error) = &bad {
                progress::warn(format_args!("{error}; trying other objects in its place"));
            }
            match attempt(&inventory, &plan, goal.time()) {
                Ok(done) => return Ok(done),
                Err(error) => bad = Some(self.exclude(&mut inventory, error)?),
            }
        }
        Err(self.explain(inventory, goal.time(), bad)?)
    }

    /// The time in the name of a base, if `at` is the slightly earlier one that `create` and `restore` print for it.
    fn time_of_base(&self, inventory: &Inventory, at: WallTime) -> Option<WallTime> {
        let next = inventory.bases.iter().find(|(name, _)| name.time > at);
        let next = next.filter(|_| inventory.plan(Goal::At(at)).is_none())?;
        let base = self.open_base(&inventory.history, next, &self.keys).ok()?;
        (made_at(base.description()) == at).then_some(next.0.time)
    }

    fn select(&self, cluster_id: Option<&str>) -> Result<Inventory, Error> {
        let mut all = self.inventories()?;
        let found = all.iter().map(|one| {
            format!(
                "{} (until {})",
                one.history,
                one.latest().unwrap_or_default().rfc3339()
            )
        });
        let found = Vec::from_iter(found).join(", ");
        let is_former = |one: &&Inventory| {
            cluster_id == Some(&one.history.to_string())
                && all.iter().any(|other| other.history == one.history.next())
        };
        if let Some(former) = all.iter().find(is_former) {
            progress::warn(format_args!(
                "this cluster was rolled back later, and its backup continues as {}",
                former.history.next()
            ));
        }
        all.retain(|one| cluster_id.is_none_or(|id| id == one.history.to_string()));
        match <[Inventory; 1]>::try_from(all) {
            Ok([inventory]) => Ok(inventory),
            Err(_) if found.is_empty() => Err(Error::Archive(format!(
                "{self} has no backups under CLUSTER_ID/base; name the location of `mainstay backup follow`, or one of the files that `mainstay backup list` shows"
            ))),
            Err(_) => Err(Error::Archive(format!(
                "choose one of the clusters in {self} with --cluster: {found}"
            ))),
        }
    }

    /// Removes the object that `error` blames, and returns the error. Fails with any other error.
    fn exclude(&self, inventory: &mut Inventory, error: Error) -> Result<Error, Error> {
        let name = error
            .bad_object()
            .and_then(|path| path.strip_prefix(self.to_string()).ok());
        match name.is_some_and(|name| inventory.remove(&name.to_string_lossy())) {
            true => Ok(error),
            false => Err(error),
        }
    }

    /// Why `time` cannot be restored, and which can.
    fn explain(
        &self,
        mut inventory: Inventory,
        time: WallTime,
        bad: Option<Error>,
    ) -> Result<Error, Error> {
        let (mut good_base, mut good_index) = (None, 0);
        // Beside one bad object there may be more, as with a wrong key.
        while let Some(last) = inventory.last_until(time).filter(|_| bad.is_some()) {
            let Some(plan) = inventory.plan(Goal::At(last)) else {
                break;
            };
            // In the order of the log, so that the first bad object is found first.
            let checked = (|| {
                if good_base.as_ref() != Some(plan.base) {
                    self.check_base(&inventory.history, plan.base)?;
                    (good_base, good_index) = (Some(plan.base.clone()), plan.base.0.index);
                }
                let Some(target) = plan.target else {
                    return Ok(());
                };
                self.read_log(&inventory, (good_index, target.0.last), |segment| {
                    good_index = segment.last_index();
                    Ok(())
                })?;
                self.read_segment(&inventory.history, target, &self.keys)
                    .map(drop)
            })();
            match checked {
                Ok(()) => break,
                Err(error) => drop(self.exclude(&mut inventory, error)?),
            }
        }
        let ranges = inventory.ranges();
        let reason = match bad {
            Some(error) => error.to_string(),
            None if inventory.latest() < Some(time) => "the backup ends before that".to_owned(),
            None if inventory.earliest() > Some(time) => "the backup begins after that".to_owned(),
            None if ranges.iter().any(|range| range.is_standalone) => {
                "an object is missing, no follower ran, or the cluster had data groups, with which only the times of bases can be restored".to_owned()
            }
            None => "an object is missing or was deleted, or no follower was connected then".to_owned(),
        };
        let last = inventory.last_until(time).map_or(
            "no earlier time can be restored".to_owned(),
            |last| {
                format!(
                    "the last time that can be restored is {} (use it with --at)",
                    last.rfc3339()
                )
            },
        );
        let next = ranges.iter().find(|range| range.from > time);
        let next = next.map(|range| format!("; the next one is {}", range.from.rfc3339()));
        Ok(Error::Archive(format!(
            "cannot restore {}: {reason}; {last}{}",
            time.rfc3339(),
            next.unwrap_or_default()
        )))
    }

    /// The base, and the last mark that has nothing from after `time`.
    fn open_plan(
        &self,
        inventory: &Inventory,
        plan: &Plan<'_>,
        time: WallTime,
    ) -> Result<(Backup<'_>, Mark), Error> {
        let base = self.open_base(&inventory.history, plan.base, &self.keys)?;
        let mut best = Mark {
            index: plan.base.0.index,
            before: made_at(base.description()),
            after: plan.base.0.time,
        };
        if let Some(target) = plan.target {
            let marks = self
                .read_segment(&inventory.history, target, &self.keys)?
                .marks;
            let mark = marks
                .into_iter()
                .rfind(|mark| mark.after <= time && mark.index <= target.0.last);
            best = mark
                .filter(|mark| (mark.index, mark.before) > (best.index, best.before))
                .unwrap_or(best);
        }
        Ok((base, best))
    }

    fn advance(
        &self,
        inventory: &Inventory,
        replay: &mut Replay<'_>,
        end: u64,
    ) -> Result<(), Error> {
        self.read_log(inventory, (replay.index().0, end), |segment| {
            let position = |index: u64| (index + 1).saturating_sub(segment.first_index) as usize;
            let wanted = position(replay.index().0)..position(end.min(segment.last_index()));
            Ok(replay.apply(&segment.entries[wanted])?)
        })
    }

    /// Reads the segments that have the entries after one index up to another, in order.
    fn read_log(
        &self,
        inventory: &Inventory,
        (index, end): (u64, u64),
        mut consume: impl FnMut(&Segment) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let chain = inventory.chain(index, end);
        let reached = chain.last().map_or(index, |(name, _)| name.last);
        if reached < end {
            return Err(Error::Archive(format!(
                "the segment with log entry {} is missing",
                reached + 1
            )));
        }
        let mut progress = Progress::new(
            "reading the log",
            Some(chain.iter().map(|(_, object)| object.bytes).sum()),
        );
        for batch in chain.chunks(CONCURRENT_READS) {
            thread::scope(|scope| {
                let read = |stored| {
                    scope.spawn(move || self.read_segment(&inventory.history, stored, &self.keys))
                };
                let reads = Vec::from_iter(batch.iter().copied().map(read));
                reads
                    .into_iter()
                    .zip(batch)
                    .try_for_each(|(read, (_, object))| {
                        consume(
                            &read
                                .join()
                                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?,
                        )?;
                        progress.add(object.bytes);
                        Ok::<_, Error>(())
                    })
            })?;
        }
        Ok(())
    }
}

fn describe(description: &mut Description, mark: Mark) {
    (description.index, description.made_at) = (mark.index, mark.before.rfc3339());
}
