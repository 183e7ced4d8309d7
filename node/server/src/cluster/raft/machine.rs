//! The state machine under openraft: owns the replica, applies committed entries, writes and reads snapshots.
//!
//! openraft's worker is the one caller. What apply yields goes to control as ordered [`AppliedRun`]s through
//! one bounded channel; a full channel holds apply back, and a node that does not apply loses its lease.
//! Nothing here waits for clients, except once: before a snapshot replaces the state.

use std::{
    io,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::FutureExt;
use mainstay_core::{
    ids::Index,
    state::replica::{AppliedEntry, Effect, Entry as ReplicaEntry, Replica},
};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{ApplyResponder, EntryResponder, RaftStateMachine},
};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio_stream::{Stream, StreamExt};

use super::{
    apply_cost::{EntryCost, ReplayCost},
    codec,
    compaction::SpoolSizes,
    entry_stream::with_commands,
    entry_sums::EntrySums,
    log_reader::LogReader,
    markers::{MARKER, MarkedState, Markers},
    metrics,
    shared_state::{SharedState, Version},
    snapshot::{self, SnapshotFiles, SnapshotOf},
    types::{LogEntry, LogId, SnapshotMeta, StoredMembership, TypeConfig},
    wire::GROUP,
};
use crate::{
    cluster::raft::types::Raft,
    runtime::{
        overload,
        tasks::{block_in_place, blocking, clock},
    },
    storage::{
        queued_messages::ContentCache,
        raft_log::{self, ByteCount, Snapshot, Snapshots},
        spools::ChunkStore,
    },
};

/// Entries that go to control at once: a wake-up each would cost more than they do.
const RUN_ENTRIES: usize = 64;
/// A run also ends after this much work, so that clients get their responses and Raft gets the thread.
const RUN_TIME: Duration = Duration::from_millis(20);
/// Between two tries to write a snapshot while the disk is full or too many files are open.
const SHORTAGE_PAUSE: Duration = Duration::from_secs(5);

/// What apply did, in order; to control.
#[derive(Clone, Debug)]
pub struct AppliedRun {
    /// The entries, also those that are openraft's own (they have no effects). Empty when a snapshot took the
    /// place of the state: then `state` says everything.
    pub applied: Vec<AppliedEntry>,
    /// The state after the last of them.
    pub state: Arc<Replica>,
    /// The index of the last entry in the state.
    pub index: Index,
}

/// Asks control to end the node's incarnation and to close its clients, because a snapshot is about to replace
/// the state; a node never installs one while it has clients.
#[derive(Debug)]
pub struct PrepareInstall {
    /// The index that the snapshot leads to.
    pub index: Index,
    /// Answered when all clients are closed.
    pub answer: oneshot::Sender<()>,
}

#[derive(Debug)]
pub(super) struct Machine {
    group: u32,
    /// Has the commands of the entries that openraft passes. A recovery needs none.
    log: Option<LogReader>,
    replica: Replica,
    /// Holds the contents of queued messages within their bound.
    contents: ContentCache,
    applied: Option<LogId>,
    membership: Arc<StoredMembership>,
    snapshots: Snapshots,
    chunks: ChunkStore,
    /// Bytes of all spool chunks that this process has sealed, and of those that it has tried to write.
    sealed: u64,
    written: u64,
    /// The newest snapshot; the builder is apart from the machine and shares it.
    current: Current,
    shared: SharedState,
    runs: mpsc::Sender<AppliedRun>,
    prepare: mpsc::Sender<PrepareInstall>,
    /// Whether control is told of what is applied. It begins after openraft has replayed the log, however long that
    /// is: were it told before, apply would wait for it and it for the replay.
    is_published: bool,
    sums: Arc<EntrySums>,
    markers: Arc<Markers>,
    data_groups_changed: Arc<Notify>,
    /// In the state that control got last.
    has_data_groups: bool,
    /// Time spent applying entries.
    since_yield: Duration,
    records_applied: ::metrics::Counter,
    replay_cost: Arc<ReplayCost>,
}

type Current = Arc<Mutex<Option<Stored>>>;

/// A snapshot on the disk.
#[derive(Debug)]
struct Stored {
    meta: SnapshotMeta,
    snapshot: SnapshotFiles,
    /// The contents of the state in it.
    contents: ByteCount,
    spools: SpoolMark,
    /// It could not be read back.
    is_damaged: bool,
}

/// Bytes of spool chunks at one moment. Two marks give what was sealed and consumed between them, in constant time.
#[derive(Clone, Copy, Debug, Default)]
struct SpoolMark {
    /// By this process so far.
    sealed: u64,
    /// In the state.
    present: u64,
}

impl SpoolMark {
    fn new(replica: &Replica, sealed: u64) -> Self {
        let present = replica.spools().sealed_bytes();
        Self { sealed, present }
    }

    fn since(self, snapshot: Self) -> SpoolSizes {
        let sealed = self.sealed.saturating_sub(snapshot.sealed);
        let removed = (snapshot.present + sealed).saturating_sub(self.present);
        SpoolSizes {
            present: ByteCount(self.present),
            sealed: ByteCount(sealed),
            consumed: ByteCount(removed.min(snapshot.present)),
        }
    }
}

/// Bytes of the values and queued messages of a state: what can get smaller by much. A snapshot has each of them once.
fn contents(replica: &Replica) -> ByteCount {
    ByteCount(replica.retained_bytes() as u64 + replica.persistent_sessions().content_bytes())
}

/// Knows the newest snapshot, and how the state has changed since.
#[derive(Clone, Debug)]
pub(super) struct NewestSnapshot {
    current: Current,
    shared: SharedState,
    data_groups_changed: Arc<Notify>,
    replay_cost: Arc<ReplayCost>,
}

impl NewestSnapshot {
    /// Whether a restart would spend too long on the entries behind it.
    pub(super) fn is_replay_long(&self) -> bool {
        self.replay_cost.is_snapshot_due()
    }

    /// The last entry in it; 0 without one.
    pub(super) fn index(&self) -> u64 {
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        current
            .as_ref()
            .map_or(0, |stored| stored.snapshot.state.index().0)
    }

    /// Has `upkeep` replace a snapshot that cannot be read, unless that has happened.
    pub(super) fn mark_damaged(&self, snapshot: &Snapshot) {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(stored) = &mut *current {
            stored.is_damaged |= stored.snapshot.state.index() == snapshot.index();
        }
    }

    pub(super) fn is_damaged(&self) -> bool {
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        current.as_ref().is_some_and(|stored| stored.is_damaged)
    }

    /// Measures the state as it was last applied.
    pub(super) fn measure_state(&self, measure: impl FnOnce(&Replica) -> u64) -> u64 {
        measure(&self.latest())
    }

    pub(super) fn shared_state(&self) -> SharedState {
        self.shared.clone()
    }

    /// The state as it was last applied; a clone is cheap.
    pub(super) fn state(&self) -> Replica {
        Replica::clone(&self.latest())
    }

    /// The same, with the last applied entry.
    pub(super) fn state_and_id(&self) -> (Replica, Option<LogId>) {
        let latest = self.shared.latest();
        (Replica::clone(&latest.replica), latest.applied)
    }

    /// The same without a clone.
    pub(super) fn latest(&self) -> Arc<Replica> {
        self.shared.latest().replica
    }

    /// The members as they were last applied.
    pub(super) fn membership(&self) -> Arc<StoredMembership> {
        self.shared.latest().membership
    }

    /// Waits until the data groups or their replicas may have changed since the last call. For one caller.
    pub(super) async fn data_groups_changed(&self) {
        self.data_groups_changed.notified().await;
    }

    /// How the spools have changed since the newest snapshot.
    pub(super) fn spools(&self) -> SpoolSizes {
        let latest = self.shared.latest();
        let now = SpoolMark::new(&latest.replica, latest.sealed);
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let then = current.as_ref().map(|stored| stored.spools);
        now.since(then.unwrap_or_default())
    }

    /// The size of the newest snapshot, and by how much the state is smaller now at least; 0 without one.
    pub(super) fn length(&self) -> (ByteCount, ByteCount) {
        let now = contents(&self.latest());
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(stored) = &*current else {
            return (ByteCount(0), ByteCount(0));
        };
        let shrunk = ByteCount(stored.contents.0.saturating_sub(now.0));
        (stored.snapshot.state.length(), shrunk)
    }
}

impl Machine {
    /// Loads the newest snapshot; blocks on the disk.
    ///
    /// # Errors
    ///
    /// A snapshot that cannot be read: the log was purged up to it, so there is nothing to go on with.
    pub(super) fn open(
        snapshots: Snapshots,
        chunks: ChunkStore,
        contents: ContentCache,
        runs: mpsc::Sender<AppliedRun>,
        prepare: mpsc::Sender<PrepareInstall>,
    ) -> io::Result<Self> {
        let mut machine = Self {
            group: GROUP,
            log: None,
            replica: Replica::default(),
            contents,
            applied: None,
            membership: Arc::default(),
            snapshots,
            chunks,
            sealed: 0,
            written: 0,
            current: Current::default(),
            shared: SharedState::default(),
            runs,
            prepare,
            is_published: false,
            sums: Arc::default(),
            markers: Arc::default(),
            data_groups_changed: Arc::default(),
            has_data_groups: false,
            since_yield: Duration::ZERO,
            records_applied: metrics::records_applied(),
            replay_cost: Arc::default(),
        };
        if let Some(state) = machine.snapshots.latest().map_err(io::Error::from)? {
            let meta: SnapshotMeta = codec::decode(state.meta())?;
            let (replica, chunks) = snapshot::read(&state, &mut machine.contents, &machine.chunks)?;
            machine.chunks.pin(state.index(), &chunks);
            machine.replica = replica;
            machine.adopt(meta, SnapshotFiles { state, chunks });
        }
        Ok(machine)
    }

    pub(super) fn set_log(&mut self, group: u32, reader: raft_log::Reader) {
        (self.group, self.log) = (group, Some(LogReader { reader }));
    }

    pub(super) fn newest(&self) -> NewestSnapshot {
        NewestSnapshot {
            data_groups_changed: Arc::clone(&self.data_groups_changed),
            replay_cost: Arc::clone(&self.replay_cost),
            current: Arc::clone(&self.current),
            shared: self.shared.clone(),
        }
    }

    /// What apply records for the consistency checks.
    pub(super) fn check_inputs(&self) -> (Arc<EntrySums>, Arc<Markers>) {
        (Arc::clone(&self.sums), Arc::clone(&self.markers))
    }

    /// Lets a test damage the state of a running node.
    #[cfg(test)]
    pub(super) fn replica_mut(&mut self) -> &mut Replica {
        &mut self.replica
    }

    /// Applies entries on a node that does not run. Blocks on the disk.
    pub(super) fn replay(&mut self, entries: Vec<LogEntry>) -> io::Result<()> {
        for entry in entries {
            let command = decode(&entry)?;
            self.apply_entry(entry, command.as_ref());
            self.replica.level().check()?;
        }
        self.chunks.write_queued()?;
        Ok(self.contents.relieve_blocking()?)
    }

    /// The last applied entry, and the members after it.
    pub(super) fn reached(&self) -> (Option<LogId>, &StoredMembership) {
        (self.applied, &self.membership)
    }

    pub(super) fn into_replica(self) -> Replica {
        self.replica
    }

    /// What the cluster has agreed on, as far as this node has applied; a clone is cheap.
    pub(super) fn state(&self) -> Replica {
        self.replica.clone()
    }

    /// Begins to tell control what is applied, with the state as it is now: what was replayed has no effects, since
    /// it lies below the one that began this incarnation. Gives what sends that state; nothing is applied before it has ended.
    pub(super) fn begin_telling(&mut self) -> impl Future<Output = io::Result<()>> + use<> {
        self.is_published = true;
        let run = self.publish(Vec::new());
        let first = run.filter(|_| self.applied.is_some());
        let runs = self.runs.clone();
        async move {
            match first {
                Some(run) => runs.send(run).await.map_err(|_| control_has_ended()),
                None => Ok(()),
            }
        }
    }

    fn adopt(&mut self, meta: SnapshotMeta, snapshot: SnapshotFiles) {
        self.applied = meta.last_log_id;
        self.membership = Arc::new(meta.last_membership.clone());
        let contents = contents(&self.replica);
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = Some(Stored {
            meta,
            snapshot,
            contents,
            spools: SpoolMark::new(&self.replica, self.sealed),
            is_damaged: false,
        });
    }

    fn version(&self) -> Version {
        Version {
            replica: Arc::new(self.replica.clone()),
            applied: self.applied,
            membership: Arc::clone(&self.membership),
            sealed: self.sealed,
        }
    }

    fn index(&self) -> Index {
        Index(self.applied.map_or(0, |id| id.index))
    }

    /// Makes the state the latest one, and returns it for control. Not during the replay: a shared state costs more to change.
    fn publish(&mut self, applied: Vec<AppliedEntry>) -> Option<AppliedRun> {
        if !self.is_published {
            return None;
        }
        let version = self.version();
        let state = Arc::clone(&version.replica);
        let before = self.shared.publish(version);
        let has_groups = !state.data_groups().is_unused();
        if std::mem::replace(&mut self.has_data_groups, has_groups) || has_groups {
            let mut effects = applied.iter().flat_map(|entry| &entry.effects);
            if applied.is_empty()
                || effects.any(|effect| matches!(effect, Effect::DataGroupChanged))
            {
                self.data_groups_changed.notify_one();
            }
        }
        // It may be the last that holds much, which takes its time.
        drop(before);
        Some(AppliedRun {
            applied,
            state,
            index: self.index(),
        })
    }

    /// `command` is the result of [`decode`].
    fn apply_entry(&mut self, entry: LogEntry, command: Option<&ReplicaEntry>) -> AppliedEntry {
        let index = Index(entry.log_id.index);
        self.sums.add(&entry);
        if let EntryPayload::Membership(membership) = entry.payload {
            self.membership = Arc::new(StoredMembership::new(Some(entry.log_id), membership));
        }
        let applied = match command {
            None => AppliedEntry {
                index,
                effects: Vec::new(),
            },
            Some(command) => {
                let (marker, records) = (
                    self.replica.store().marker,
                    self.replica.spools().appended(),
                );
                let applied = self.replica.apply(index, command);
                if self.is_published {
                    self.records_applied
                        .increment(self.replica.spools().appended() - records);
                }
                // In a data group, a marker has the index that it has in the metadata log.
                let relayed =
                    Some(self.replica.store().marker).filter(|relayed| *relayed != marker);
                // Nobody waits for the digest at a marker that is only replayed.
                if self.is_published
                    && let Some(index) = relayed.or((*command == MARKER).then_some(index))
                {
                    self.markers.put(MarkedState {
                        index,
                        replica: self.replica.clone(),
                        membership: Arc::clone(&self.membership),
                    });
                }
                applied
            }
        };
        for effect in &applied.effects {
            match effect {
                Effect::MessageQueued(message) => self.contents.add(message),
                Effect::ChunkSealed(chunk) => {
                    self.sealed += u64::from(chunk.info().bytes);
                    self.chunks.queue(chunk);
                }
                _ => {}
            }
        }
        self.applied = Some(entry.log_id);
        applied
    }

    /// Leaves the last entries in `run`. One that is in place is handed over before anything that can take long.
    async fn apply_stream(
        &mut self,
        mut entries: impl Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin,
        run: &mut AppliedBatch,
    ) -> io::Result<()> {
        loop {
            let next = match run.is_in_place.then(|| entries.next().now_or_never()) {
                Some(Some(next)) => next,
                Some(None) => {
                    self.hand_over(run).await?;
                    continue;
                }
                None => entries.next().await,
            };
            let Some((entry, responder)) = next.transpose()? else {
                return Ok(());
            };
            let start = clock::nanos();
            let command = decode(&entry)?;
            let command = command.as_ref();
            let cost = command.map_or(EntryCost::Other, |command| {
                EntryCost::of(&self.replica, command)
            });
            let preparation = clock::nanos().saturating_sub(start);
            match cost {
                EntryCost::Brief if run.applied.is_empty() => {
                    run.is_in_place = self.take_state().await
                }
                EntryCost::Other | EntryCost::Long if run.is_in_place => {
                    self.hand_over(run).await?
                }
                _ => {}
            }
            let start = clock::nanos();
            let applied = match cost {
                EntryCost::Brief if run.is_in_place => self.shared.clone().change_in_place(|| {
                    let applied = self.apply_entry(entry, command);
                    (self.version(), applied)
                }),
                EntryCost::Long => block_in_place(|| self.apply_entry(entry, command)),
                _ => self.apply_entry(entry, command),
            };
            run.applied.push(applied);
            self.replica.level().check()?;
            run.responders.extend(responder);
            let took = preparation + clock::nanos().saturating_sub(start);
            self.replay_cost.add(took);
            if self.group == GROUP {
                overload::add_apply_time(took);
            }
            self.since_yield += Duration::from_nanos(took);
            if run.applied.len() >= RUN_ENTRIES || self.since_yield >= RUN_TIME {
                self.hand_over(run).await?;
                self.relieve().await?;
                if self.since_yield >= RUN_TIME {
                    self.since_yield = Duration::ZERO;
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    /// See [`SharedState::take`]. Control gets one turn to handle the previous run.
    async fn take_state(&self) -> bool {
        if !self.is_published || self.group != GROUP {
            return false;
        }
        if self.shared.is_control_behind(self.index()) {
            tokio::task::yield_now().await;
        }
        self.shared.take(self.index())
    }

    /// Moves sealed chunks and surplus contents to the disk. Apply waits for it, which bounds the memory.
    async fn relieve(&mut self) -> io::Result<()> {
        if std::mem::replace(&mut self.written, self.sealed) != self.sealed {
            let chunks = self.chunks.clone();
            blocking(move || chunks.write_queued()).await??;
        }
        Ok(self.contents.relieve().await?)
    }

    /// Control hears of the entries before their proposers do.
    async fn hand_over(&mut self, run: &mut AppliedBatch) -> io::Result<()> {
        if !run.applied.is_empty() {
            let applied = self.publish(std::mem::take(&mut run.applied));
            match applied {
                // Control waits for it, so the channel is empty.
                Some(applied) if std::mem::take(&mut run.is_in_place) => {
                    self.runs
                        .try_send(applied)
                        .map_err(|_| control_has_ended())?;
                }
                applied => self.send(applied).await?,
            }
        }
        for responder in run.responders.drain(..) {
            responder.send(());
        }
        Ok(())
    }

    async fn send(&self, run: Option<AppliedRun>) -> io::Result<()> {
        let Some(run) = run else { return Ok(()) };
        self.runs.send(run).await.map_err(|_| control_has_ended())
    }
}

/// An entry that cannot be decoded stops the node. Skipping it would make this replica differ from the others unnoticed.
fn decode(entry: &LogEntry) -> io::Result<Option<ReplicaEntry>> {
    let EntryPayload::Normal(payload) = &entry.payload else {
        return Ok(None);
    };
    let command = ReplicaEntry::decode(&payload.0).map_err(|error| {
        tracing::error!(index = entry.log_id.index, %error, "a committed entry cannot be decoded");
        io::Error::new(io::ErrorKind::InvalidData, error)
    })?;
    Ok(Some(command))
}

fn control_has_ended() -> io::Error {
    io::Error::other("the control task has stopped")
}

#[derive(Default)]
struct AppliedBatch {
    applied: Vec<AppliedEntry>,
    responders: Vec<ApplyResponder<TypeConfig>>,
    /// The state is taken from control, which waits for this run.
    is_in_place: bool,
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = SnapshotFiles;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, (*self.membership).clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut run = AppliedBatch::default();
        let entries = with_commands(entries.collect::<io::Result<_>>().await?, self.log.clone());
        let result = self.apply_stream(entries, &mut run).await;
        if result.is_ok() || run.is_in_place {
            self.hand_over(&mut run).await?;
        }
        result?;
        self.relieve().await
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            group: self.group,
            replica: self.replica.clone(),
            contents: self.contents.anew(),
            meta: SnapshotMeta {
                last_log_id: self.applied,
                last_membership: (*self.membership).clone(),
            },
            snapshots: self.snapshots.clone(),
            chunks: self.chunks.clone(),
            sealed: self.sealed,
            replay_cost: (Arc::clone(&self.replay_cost), self.replay_cost.total()),
            current: Arc::clone(&self.current),
            shared: self.shared.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFiles,
    ) -> io::Result<()> {
        let index = Index(meta.last_log_id.map_or(0, |id| id.index));
        let (answer, prepared) = oneshot::channel();
        let gone = |_| io::Error::other("the control task has stopped");
        self.prepare
            .send(PrepareInstall { index, answer })
            .await
            .map_err(|_| gone(()))?;
        prepared.await.map_err(|_| gone(()))?;
        let (from, mut contents) = (snapshot.state.clone(), self.contents.anew());
        let chunks = self.chunks.clone();
        let reading = blocking(move || {
            snapshot::read(&from, &mut contents, &chunks).map(|(replica, _)| (replica, contents))
        });
        (self.replica, self.contents) = reading.await??;
        let (snapshots, keep) = (self.snapshots.clone(), snapshot.state.clone());
        self.adopt(meta.clone(), snapshot);
        self.replay_cost
            .handle_snapshot(self.replay_cost.total(), 0);
        let run = self.publish(Vec::new());
        blocking(move || remove_older(&snapshots, &keep)).await?;
        tracing::info!(
            group = (self.group != GROUP).then_some(self.group),
            index = index.0,
            "state replaced by a snapshot of the leader"
        );
        self.send(run).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf>> {
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(current
            .as_ref()
            .map(|Stored { meta, snapshot, .. }| SnapshotOf {
                meta: meta.clone(),
                snapshot: snapshot.clone(),
            }))
    }
}

/// What cannot be removed now is removed behind the next snapshot: it only takes room, and must not stop the node.
fn remove_older(snapshots: &Snapshots, keep: &Snapshot) {
    if let Err(error) = snapshots.remove_older(keep) {
        tracing::warn!(
            error = %crate::runtime::causes::WithCauses(&error),
            "cannot remove an old snapshot; retrying after the next one"
        );
    }
}

/// Writes a snapshot of the state at the moment it was made, while the machine goes on.
#[derive(Debug)]
pub(super) struct Builder {
    group: u32,
    replica: Replica,
    contents: ContentCache,
    meta: SnapshotMeta,
    snapshots: Snapshots,
    chunks: ChunkStore,
    /// As in [`Machine`].
    sealed: u64,
    /// With its total at the state of this snapshot.
    replay_cost: (Arc<ReplayCost>, u64),
    current: Current,
    shared: SharedState,
}

impl Builder {
    /// Goes on with the state as it is now, if it has changed. The old one may never find room, while the new one is small
    /// because somebody has deleted much for that very reason.
    fn renew(&mut self) {
        let latest = self.shared.latest();
        if latest.applied > self.meta.last_log_id {
            self.replica = Arc::unwrap_or_clone(latest.replica);
            self.sealed = latest.sealed;
            self.meta = SnapshotMeta {
                last_log_id: latest.applied,
                last_membership: (*latest.membership).clone(),
            };
        }
    }

    async fn write(&self) -> io::Result<(SnapshotFiles, Duration)> {
        let (replica, chunks) = (self.replica.clone(), self.chunks.clone());
        let (meta, snapshots) = (self.meta.clone(), self.snapshots.clone());
        let written = blocking(move || -> io::Result<_> {
            let (snapshot, paused) = snapshot::write(&replica, &meta, &snapshots, &chunks)?;
            remove_older(&snapshots, &snapshot.state);
            Ok((snapshot, paused))
        });
        written.await?
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFiles;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf> {
        let mut start;
        let (snapshot, paused) = loop {
            start = clock::nanos();
            let built = self.write().await;
            metrics::snapshot(self.group, metrics::Direction::Built, built.is_ok());
            match built {
                // The log has everything still: the snapshot can wait for room.
                Err(error) if raft_log::is_shortage(&error) => {
                    tracing::warn!(
                        error = %crate::runtime::causes::WithCauses(&error),
                        "cannot write a snapshot; retrying"
                    );
                    tokio::time::sleep(SHORTAGE_PAUSE).await;
                    self.renew();
                }
                built => break built?,
            }
        };
        let (cost, covered) = &self.replay_cost;
        // Pauses cost no CPU, so they must not postpone the next snapshot.
        let took = clock::nanos().saturating_sub(start + paused.as_nanos() as u64);
        cost.handle_snapshot(*covered, took);
        let replaced = {
            let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
            // One of the leader's may have been installed meanwhile.
            let is_newer = |stored: &Stored| stored.meta.last_log_id > self.meta.last_log_id;
            (!current.as_ref().is_some_and(is_newer)).then(|| {
                current.replace(Stored {
                    meta: self.meta.clone(),
                    snapshot: snapshot.clone(),
                    contents: contents(&self.replica),
                    spools: SpoolMark::new(&self.replica, self.sealed),
                    is_damaged: false,
                })
            })
        };
        // As often as the log is cut: so the disk holds no more for consumed messages here than there.
        let (replica, contents) = (std::mem::take(&mut self.replica), self.contents.anew());
        blocking(move || {
            // The last close of a removed file frees its blocks, which takes long. So does freeing the state.
            drop(replaced);
            contents.tidy(replica.persistent_sessions().messages())
        })
        .await??;
        Ok(SnapshotOf {
            meta: self.meta.clone(),
            snapshot,
        })
    }
}

/// openraft with our state machine.
pub(super) type RaftNode = Raft<Machine>;
