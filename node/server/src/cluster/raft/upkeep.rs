//! Looks after the disk: asks openraft for snapshots by the size and the cost of the log, purges what is behind them, and says how
//! full it is, and the memory too.
//!
//! One task for each group. It checks ten times a second while the log grows, since a disk takes some ten megabytes in that time,
//! and otherwise every two seconds. That of the metadata log also checks the memory, tells the leader how both are, and on a
//! leader whose disk is low hands over to a voter that has room.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use mainstay_core::ids::NodeId;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use super::{
    compaction::CompactionSizes,
    disk::{self, Found, Level, MinFree},
    erasure::Erasure,
    machine::NewestSnapshot,
    membership::MembershipState,
    memory::{MemoryCheck, MemoryLimit},
    metrics,
    shared::SharedRaft,
    status::VotingRole,
};
use crate::runtime::tasks::{blocking, sleep_aligned};
use crate::storage::raft_log::{ByteCount, DiskSpace, Folder, Index, Reader, Snapshots};

const PERIOD: Duration = Duration::from_millis(100);
/// Between two checks while the log does not grow: other processes use the disk and the memory too.
const IDLE_PERIOD: Duration = Duration::from_secs(2);
/// Between two reports to the leader, which misses a voter after four of them.
const REPORT_PERIOD: Duration = Duration::from_millis(500);
/// A voter that lacks more entries than this would not be elected soon.
const TRANSFER_LAG: u64 = 1_000;
/// Between two tries to hand the leadership over.
const TRANSFER_PAUSE: Duration = Duration::from_secs(5);
/// A snapshot that has not come by then is asked for again; one that is being written is not disturbed.
const ASK_AGAIN: Duration = Duration::from_secs(10);
/// Between two lines about a disk that cannot be looked at.
const COMPLAIN_PAUSE: Duration = Duration::from_secs(60);

pub(super) struct Upkeep {
    pub(super) shared: Arc<SharedRaft>,
    pub(super) folder: Arc<dyn Folder>,
    pub(super) log: Reader,
    pub(super) snapshots: Snapshots,
    pub(super) newest: NewestSnapshot,
    pub(super) membership: Arc<MembershipState>,
    pub(super) min_free: MinFree,
    pub(super) memory: Option<MemoryLimit>,
    /// Entries that stay behind a snapshot at most.
    pub(super) keep_entries: u64,
}

/// What the last look led to.
#[derive(Default)]
struct LastCheck {
    /// The log was purged up to this entry.
    purged: Option<u64>,
    /// The last frame whose sync was measured.
    frame: u64,
    /// A snapshot was asked for, when this was the last.
    asked: Option<(u64, Instant)>,
    transfer: Option<Instant>,
    complaint: Option<Instant>,
    /// This node leads since then.
    led_since: Option<Instant>,
    erasure: Erasure,
    erasure_round: u64,
}

/// A voter, as the leader knows it.
struct Voter {
    node: NodeId,
    /// Whether its disk is low, if it said so.
    is_low: Option<bool>,
    /// Entries that it lacks.
    lag: u64,
}

/// Where this node's log stands: the first entry behind the last snapshot, and behind what is applied.
#[derive(Clone, Copy)]
struct Standing {
    behind_snapshot: u64,
    behind_applied: u64,
}

impl Upkeep {
    pub(super) async fn run(self) {
        let stop = self.shared.stop.clone();
        let is_metadata = self.shared.is_metadata();
        tokio::select! {
            () = self.live() => {}
            () = self.watch_memory(), if is_metadata => {}
            () = self.report(), if is_metadata => {}
            () = stop.cancelled() => {}
        }
        self.shared
            .node
            .disk
            .reserve(self.shared.group, ByteCount(0));
    }

    async fn live(&self) {
        let mut last = LastCheck::default();
        loop {
            let due = self.next_check();
            let folder = Arc::clone(&self.folder);
            // A disk that hangs must hold up nothing but this task.
            match blocking(move || folder.room()).await {
                Ok(Ok(room)) => self.look(room, &mut last).await,
                Ok(Err(error)) => complain(&error, &mut last),
                Err(error) => complain(&error, &mut last),
            }
            due.await;
        }
    }

    /// Apart from the disk, which may hang.
    async fn watch_memory(&self) {
        loop {
            let due = self.next_check();
            self.shared.node.memories.set_own(self.check_memory().await);
            due.await;
        }
    }

    /// Completes when the check after the one that begins now is due.
    fn next_check(&self) -> impl Future<Output = ()> + use<> {
        let mut log = self.shared.raft.watch_log_progress();
        let checked = log.get();
        pace(async move { log.wait_until(|end| *end != checked).await.is_ok() })
    }

    async fn check_memory(&self) -> Option<MemoryCheck> {
        let limit = self.memory.as_ref()?;
        let cgroup = limit.cgroup.clone();
        let memory = blocking(move || cgroup.memory()).await.ok()??;
        let replicas = self.shared.node.replicas();
        let of_groups = replicas.iter().map(|replica| &replica.shared.newest);
        let sizes = of_groups
            .chain([&self.newest])
            .map(|newest| newest.measure_state(|state| limit.state_bytes(state)));
        Some(MemoryCheck {
            memory,
            state_copy: sizes.sum(),
        })
    }

    /// Tells the leader how disk and memory are, and learns how those of the cluster are.
    async fn report(&self) {
        let mut view = self.shared.group_view.clone();
        loop {
            // The channel closes only when the node stops.
            let _ = view.wait_for(|view| !view.leads).await;
            if self.shared.disks.take_report_due()
                && let Some((_, mut leader)) = self.shared.leader_client()
            {
                let report = leader.report_disk(self.shared.disk_report());
                // One that is lost, or that an earlier release does not know, changes nothing here.
                if let Ok(Ok(answer)) =
                    tokio::time::timeout(self.shared.ask_timeout(), report).await
                {
                    self.shared.handle_disk_response(answer.into_inner());
                }
            }
            sleep_aligned(REPORT_PERIOD).await;
        }
    }

    async fn look(&self, room: DiskSpace, last: &mut LastCheck) {
        let standing = self.standing();
        let log = self.log.bytes(
            Index(standing.behind_snapshot),
            Index(standing.behind_applied),
        );
        let (snapshot, shrunk) = self.newest.length();
        let mut weighed = CompactionSizes {
            total: room.total,
            log,
            snapshot,
            shrunk,
            spools: self.newest.spools(),
            is_tight: false,
        };
        let written = self.snapshots.part_bytes();
        let own = ByteCount(weighed.next_snapshot().0.saturating_sub(written.0));
        let found = Found {
            room,
            next_snapshot: self.shared.node.disk.reserve(self.shared.group, own),
        };
        let mark = self.min_free.of(room.total);
        weighed.is_tight = found.left().0 < mark.0.saturating_mul(2);
        self.tell_own(found, mark);
        if self.shared.is_metadata() {
            let share = found.spool_share(mark, &self.spool_bytes());
            self.shared.node.disk.set_share(share);
        }
        self.judge_cluster(last);
        let behind = standing.behind_snapshot;
        let is_asked = |(of, at): (u64, Instant)| of == behind && at.elapsed() < ASK_AGAIN;
        self.start_erasure(last);
        let separated = self.log.separated_at().map_or(0, |first| first.0);
        let is_due = behind < separated
            || weighed.is_due()
            || self.newest.is_damaged()
            || self.newest.is_replay_long();
        if is_due && !last.asked.is_some_and(is_asked) {
            last.asked = Some((behind, Instant::now()));
            // A raft that has stopped is reported by the watcher; one that builds a snapshot already does no second one.
            let _ = self.shared.raft.trigger().snapshot().await;
        }
        self.purge(behind, weighed, last).await;
        let sync = self.log.last_sync();
        if std::mem::replace(&mut last.frame, sync.frame) != sync.frame {
            self.shared.latency.note_sync(sync.took);
        }
        // A data leader weighs its disk with its other reasons to hand over.
        if self.shared.is_metadata() {
            self.hand_over(last).await;
        }
    }

    /// A data group has no streams but may have had their messages, so it follows the rounds of the metadata log.
    fn start_erasure(&self, last: &mut LastCheck) {
        let (rounds, is_metadata) = (&self.shared.node.erasures, self.shared.is_metadata());
        let round = rounds.load(Ordering::Relaxed);
        let is_due = match is_metadata {
            true => last.erasure.is_due(Instant::now(), || self.newest.latest()),
            false => last.erasure_round != round,
        };
        if is_due && self.log.separate() {
            last.erasure.start(Instant::now());
            last.erasure_round = round;
            rounds.fetch_add(is_metadata.into(), Ordering::Relaxed);
        }
    }

    /// The bytes of the spool files of each of this node's logs, with those that only its last snapshot needs.
    fn spool_bytes(&self) -> Vec<u64> {
        let replicas = self.shared.node.replicas();
        let of_groups = replicas.iter().map(|replica| &replica.shared.newest);
        let sizes = of_groups.chain([&self.newest]).map(NewestSnapshot::spools);
        Vec::from_iter(sizes.map(|sizes| sizes.present.0 + sizes.consumed.0))
    }

    fn standing(&self) -> Standing {
        let metrics = self.shared.raft.metrics();
        let metrics = metrics.borrow_watched();
        let behind = |id: Option<super::types::LogId>| id.map_or(0, |id| id.index + 1);
        Standing {
            behind_snapshot: behind(metrics.snapshot),
            behind_applied: behind(metrics.last_applied),
        }
    }

    /// Purges what is behind the snapshot, but for the newest entries and, while the disk has space, those that a follower needs
    /// after a snapshot.
    async fn purge(&self, behind_snapshot: u64, sizes: CompactionSizes, last: &mut LastCheck) {
        let by_bytes = self.log.last_bytes(Index(behind_snapshot), sizes.keep()).0;
        let by_count = behind_snapshot.saturating_sub(self.keep_entries);
        let erased = self
            .log
            .separated_at()
            .filter(|_| last.erasure.may_purge(Instant::now()));
        let wanted = by_bytes
            .max(by_count)
            .max(erased.map_or(0, |first| first.0));
        let Some(mut upto) = wanted.min(behind_snapshot).checked_sub(1) else {
            return;
        };
        if !sizes.is_tight {
            upto = self.shared.followers.purge_limit(upto);
        }
        if Some(upto) > last.purged {
            last.purged = Some(upto);
            // As above.
            let _ = self.shared.raft.trigger().purge_log(upto).await;
        }
    }

    fn tell_own(&self, found: Found, mark: ByteCount) {
        let before = self.shared.disks.own();
        let level = before.next(found.left(), mark);
        self.shared.disks.set_own(level);
        let spare = found.left().0.saturating_sub(mark.0);
        self.shared
            .node
            .disk
            .set_spare(if level == Level::Enough { spare } else { 0 });
        metrics::disk(found, mark, level != Level::Enough);
        if level == before {
            return;
        }
        let (free, next_snapshot) = (found.room.free.0, found.next_snapshot.0);
        let folder = self.folder.path("");
        match level {
            Level::Enough => tracing::info!(%folder, free, "the disk has room again"),
            Level::Low => tracing::warn!(
                %folder, free, next_snapshot, min_free = mark.0,
                "the disk is nearly full: free space after the next snapshot would be below limits.min_free_disk_bytes or min_free_disk_percent"
            ),
            Level::Full => tracing::error!(
                %folder, free, next_snapshot, min_free = mark.0,
                "the disk is full: the remaining space is reserved for the next snapshot and for writes that shrink the state; this node accepts no more entries unless the quorum needs it"
            ),
        }
    }

    /// On the leader: whether a majority has room. Every node stores the metadata log, so that must not grow into the reserve of any
    /// log's majority: those nodes could then no longer consume their backlog.
    fn judge_cluster(&self, last: &mut LastCheck) {
        if !self.shared.group_view.borrow().leads {
            last.led_since = None;
            return;
        }
        let since = *last.led_since.get_or_insert_with(Instant::now);
        if self.shared.is_metadata() {
            self.judge_memory(since.elapsed());
        }
        let logs = self.shared.logs();
        #[cfg(test)]
        let logs = super::simulation::logs_to_judge(&logs);
        let full = logs.iter().map(|log| {
            let said: Vec<_> = log
                .nodes
                .iter()
                .map(|node| self.shared.is_disk_low((*node)?))
                .collect();
            disk::is_cluster_full(&said, since.elapsed())
        });
        let full: Vec<Option<bool>> = full.collect();
        if full.contains(&Some(true)) || !full.contains(&None) {
            let members = self.shared.status().members.into_iter();
            let low = members.filter(|member| self.shared.is_disk_low(member.node) == Some(true));
            self.shared.learn_disks(
                full.contains(&Some(true)),
                low.map(|member| member.name).collect(),
            );
        }
    }

    /// On the leader: which members are near their memory limit. A new leader hears all before it lifts a refusal.
    fn judge_memory(&self, led: Duration) {
        let is_low = |node: NodeId| match node == self.shared.me {
            true => self.shared.node.memories.is_own_low(),
            false => self
                .shared
                .disks
                .said(node)
                .is_some_and(|said| said.is_memory_low),
        };
        let members = self.shared.status().members.into_iter();
        let mut low: Vec<String> = members
            .filter(|member| is_low(member.node))
            .map(|member| member.name)
            .collect();
        low.sort();
        if !low.is_empty() || led >= disk::HEARD_WITHIN {
            self.shared.node.memories.set_low(low);
        }
    }

    fn voters(&self) -> impl Iterator<Item = Voter> {
        let members = self.shared.status().members.into_iter();
        members
            .filter(|member| member.role == VotingRole::Voter)
            .map(|member| {
                let node = member.node;
                let is_me = node == self.shared.me;
                Voter {
                    node,
                    is_low: self.shared.is_disk_low(node),
                    lag: if is_me {
                        0
                    } else {
                        member.lag.unwrap_or(u64::MAX)
                    },
                }
            })
    }

    async fn hand_over(&self, last: &mut LastCheck) {
        let is_low = self.shared.disks.own() != Level::Enough;
        let is_early = last
            .transfer
            .is_some_and(|at| at.elapsed() < TRANSFER_PAUSE);
        if !is_low || is_early || !self.shared.group_view.borrow().leads {
            return;
        }
        let draining = self.membership.releases.draining();
        let fit = self
            .voters()
            .filter(|voter| !draining.contains(&voter.node))
            .filter(|voter| {
                voter.node != self.shared.me
                    && voter.is_low == Some(false)
                    && voter.lag <= TRANSFER_LAG
            });
        let Some(Voter { node: to, .. }) = fit.min_by_key(|voter| (voter.lag, voter.node)) else {
            return;
        };
        last.transfer = Some(Instant::now());
        tracing::warn!(
            to = self.shared.places.name(to),
            "transferring the leadership to a node with free disk space"
        );
        // As above.
        let _ = self.shared.raft.trigger().transfer_leader(to.0).await;
    }
}

/// Waits for [`PERIOD`] from this call, and for up to [`IDLE_PERIOD`] unless the log grows.
fn pace(log_grows: impl Future<Output = bool>) -> impl Future<Output = ()> {
    let earliest = Instant::now() + PERIOD;
    async move {
        tokio::select! {
            biased;
            true = log_grows => {}
            () = sleep_aligned(IDLE_PERIOD) => {}
        }
        tokio::time::sleep_until(earliest).await;
    }
}

fn complain(error: &(dyn std::error::Error + 'static), last: &mut LastCheck) {
    if last
        .complaint
        .is_none_or(|at| at.elapsed() >= COMPLAIN_PAUSE)
    {
        last.complaint = Some(Instant::now());
        tracing::error!(
            error,
            "cannot read the free disk space of the data directory"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn checks_are_rare_until_the_log_grows() {
        for (grows_after, checked_after) in [(5_000, 2_000), (400, 400), (10, 100)] {
            crate::runtime::simulated::enter(0);
            let start = Instant::now();
            let grows = async {
                tokio::time::sleep(Duration::from_millis(grows_after)).await;
                true
            };
            pace(grows).await;
            assert_eq!(start.elapsed(), Duration::from_millis(checked_after));
        }
    }
}
