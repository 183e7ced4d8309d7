//! Starts the consensus: opens log and snapshots, replays, and brings up the tasks around openraft.

use std::{
    io,
    sync::{Arc, Mutex, atomic::AtomicU64},
};

use futures_util::future::BoxFuture;
use openraft::ConfigError;
use tokio::{
    runtime::Handle as Runtime,
    sync::{mpsc, watch},
};
use tokio_util::sync::CancellationToken;

use super::{
    appender::Appender,
    chunk_upkeep::ChunkUpkeep,
    clocks::Clocks,
    clones::CloneCheck,
    codec,
    consistency::{Checker, Consistency, ControlSenders},
    data_directory::{DataDirectory, OpenError, REMEDY, log_continues},
    disk::Disks,
    followers::Followers,
    group_view::{GroupView, Watcher},
    guard::Guard,
    handle::RaftHandle,
    latency::Latency,
    log_end::LogEndFile,
    log_store::LogStore,
    machine::{AppliedRun, Machine, PrepareInstall},
    member_places::MemberPlaces,
    membership::{Members, MembershipState, ReleaseFile, Releases, TooOld},
    memory::Memories,
    network::Network,
    node_file::{NodeFile, NodeFileError},
    proposals::{self, Submitter},
    quorum::Quorum,
    service::RaftService,
    settings::{ELECTION, Settings},
    shared::{IncomingRenewal, SharedRaft},
    startup_check::StartupCheck,
    tick_pause::TickPause,
    upkeep::Upkeep,
};
use crate::{
    cluster::{
        raft::machine::RaftNode,
        transport::{CallStream, Channels},
    },
    runtime::{random, tasks::blocking},
    storage::{
        queued_messages::ContentCache,
        raft_log::{self, Index, RaftLog, Snapshots},
        spools::ChunkStore,
    },
};

/// Runs of applied entries that control may be behind; with 64 entries each, a few thousand.
const RUNS: usize = 64;
/// Renewals that wait for control: one a node and renewal period.
const RENEWALS: usize = 128;
/// Why the consensus did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The settings contradict each other.
    #[error("cannot configure raft")]
    Config(#[source] ConfigError),
    /// The log or the snapshots cannot be used.
    #[error("cannot open {what}")]
    Store {
        what: &'static str,
        #[source]
        source: raft_log::Error,
    },
    /// The data directory is damaged, or lacks something that was durable.
    #[error("this node has lost data: {0}. {REMEDY}")]
    DataLost(String),
    /// The newest snapshot cannot be read.
    #[error("cannot load the newest snapshot")]
    Snapshot(#[source] io::Error),
    /// The node file cannot be used.
    #[error("cannot read the node file")]
    NodeFile(#[source] NodeFileError),
    /// A newer release has written the data folder.
    #[error(transparent)]
    TooOld(TooOld),
    /// openraft did not start.
    #[error("cannot start raft")]
    Raft(#[source] io::Error),
}

impl StartError {
    fn raft(error: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Raft(io::Error::other(error))
    }
}

impl From<OpenError> for StartError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Lost(how) => Self::DataLost(how),
            OpenError::Store(what, source) => Self::Store { what, source },
        }
    }
}

/// What the consensus sends to control.
#[derive(Debug)]
pub struct ControlFeeds {
    /// What apply did, in order.
    pub runs: mpsc::Receiver<AppliedRun>,
    /// A snapshot is about to replace the state.
    pub prepare: mpsc::Receiver<PrepareInstall>,
    /// Renewals for this node as the leader.
    pub renewals: mpsc::Receiver<IncomingRenewal>,
}

/// The sending ends of [`ControlFeeds`].
#[derive(Debug)]
pub struct Starter {
    runs: mpsc::Sender<AppliedRun>,
    prepare: mpsc::Sender<PrepareInstall>,
    renewals: mpsc::Sender<IncomingRenewal>,
}

/// Makes the channels between the consensus and the rest of the node.
pub fn feeds() -> (Starter, ControlFeeds) {
    let (runs, runs_out) = mpsc::channel(RUNS);
    let (prepare, prepare_out) = mpsc::channel(1);
    let (renewals, renewals_out) = mpsc::channel(RENEWALS);
    let feeds = ControlFeeds {
        runs: runs_out,
        prepare: prepare_out,
        renewals: renewals_out,
    };
    (
        Starter {
            runs,
            prepare,
            renewals,
        },
        feeds,
    )
}

impl Starter {
    /// Opens the files of the folder and replays the log. Then the node joins or founds the cluster in the background, on
    /// `runtime`. The [`RaftService`] is to be served at once: others wait for its answers.
    ///
    /// # Errors
    ///
    /// Files that cannot be used, or settings that contradict each other.
    pub async fn start(
        self,
        settings: Settings,
        file: Arc<NodeFile>,
        contents: ContentCache,
        channels: Arc<Channels>,
        runtime: Runtime,
    ) -> Result<(RaftHandle, RaftService), StartError> {
        let on = runtime.clone();
        // openraft spawns its tasks where it is called.
        let starting = on.spawn(self.start_boxed(settings, file, contents, channels, runtime));
        starting
            .await
            .map_err(|error| StartError::Raft(io::Error::other(error)))?
    }

    /// An `async fn` would compile openraft with its caller's optimization level.
    fn start_boxed(
        self,
        settings: Settings,
        file: Arc<NodeFile>,
        contents: ContentCache,
        channels: Arc<Channels>,
        runtime: Runtime,
    ) -> BoxFuture<'static, Result<(RaftHandle, RaftService), StartError>> {
        Box::pin(self.start_here(settings, file, contents, channels, runtime))
    }

    async fn start_here(
        self,
        settings: Settings,
        file: Arc<NodeFile>,
        contents: ContentCache,
        channels: Arc<Channels>,
        runtime: Runtime,
    ) -> Result<(RaftHandle, RaftService), StartError> {
        let path = settings.folder.clone();
        let directory = blocking(move || DataDirectory::on_disk(&path)).await;
        let directory = directory.map_err(StartError::raft)??;
        self.start_in(directory, settings, file, contents, channels, runtime)
            .await
    }

    /// As [`Self::start`], on the current runtime and any disk.
    pub(super) async fn start_in(
        self,
        directory: DataDirectory,
        settings: Settings,
        file: Arc<NodeFile>,
        contents: ContentCache,
        channels: Arc<Channels>,
        runtime: Runtime,
    ) -> Result<(RaftHandle, RaftService), StartError> {
        let config = settings.config().map_err(StartError::Config)?;
        let (me, root, timing_scale) = (
            file.node().0,
            Arc::clone(&directory.root),
            settings.timing_scale,
        );
        let release = ReleaseFile::open(Arc::clone(&root), file.cluster_id().get().is_none());
        let release = release.map_err(StartError::TooOld)?;
        let by_operator = settings.raised_by_operator;
        let releases = Releases::new(release, settings.zone.clone(), by_operator);
        let chunks = ChunkStore::new(Arc::clone(&directory.spools));
        let (log, snapshots, machine) = open(
            directory,
            chunks.clone(),
            Arc::clone(&file),
            contents,
            (self.runs.clone(), self.prepare),
        )
        .await?;
        let (reader, newest) = (log.reader(), machine.newest());
        let check_inputs = machine.check_inputs();

        let process = random::number().map_err(StartError::Raft)?.max(1);
        let (group_view_in, group_view) = watch::channel(GroupView::default());
        let (failure_in, failure) = watch::channel(None);
        let log_end = LogEndFile::new(Arc::clone(&root), Arc::clone(&file), log.reader());
        let guard = Arc::new(Guard::new(
            me,
            process,
            log.reader(),
            log_end,
            failure_in.clone(),
        ));
        let followers = Arc::new(Followers::new(ELECTION.1 * 2 * timing_scale));
        let places = Arc::new(MemberPlaces::default());
        let store = LogStore::new(log);
        let network = Network {
            me,
            timing_scale,
            channels: Arc::clone(&channels),
            places: Arc::clone(&places),
            group_view: group_view.clone(),
            followers: Arc::clone(&followers),
            guard: Arc::clone(&guard),
            newest: newest.clone(),
            committed: store.watch_committed(),
        };
        #[cfg(test)]
        let store = super::simulation::ObservedStore::new(store, me, newest.index()).await;
        let raft = Box::pin(RaftNode::new(me, config, network, store, machine));
        #[cfg(test)]
        let raft = super::types::Runtime::scope(process, raft);
        let raft = raft.await.map_err(StartError::raft)?;
        // The log is replayed by now.
        raft.with_state_machine(|machine| Box::pin(machine.begin_telling()))
            .await
            .map_err(StartError::raft)?
            .map_err(StartError::Raft)?;
        // openraft's `wait_for_recovery` would wait for a leader, which may need this node to be served first. It is
        // not needed: a node serves after its own NodeUp of this life, which lies above all that it ever applied.
        let (proposals, queue) = mpsc::channel(proposals::QUEUE);
        let (appender, rounds) = Appender::new(raft.clone(), timing_scale);
        let quorum = Arc::new(Quorum::default());
        let shared = Arc::new(SharedRaft {
            me: file.node(),
            raft: raft.clone(),
            channels: Arc::clone(&channels),
            cluster_id: file.cluster_id().clone(),
            proposals,
            appender: appender.clone(),
            renewal_calls: Mutex::new(CallStream::new(Arc::clone(&channels))),
            renewals: self.renewals,
            clocks: Clocks::default(),
            group_view: group_view.clone(),
            failure,
            incarnation: AtomicU64::new(0),
            disks: Disks::default(),
            memories: Memories::default(),
            quorum: Arc::clone(&quorum),
            places: Arc::clone(&places),
            timing_scale,
            guard,
            clones: Arc::new(CloneCheck::new(Arc::clone(&channels), Arc::clone(&places))),
            followers,
            latency: Latency::new(timing_scale),
            tick_pause: TickPause::new(timing_scale),
            chunks,
            snapshot_progress: watch::Sender::new(None),
            state_conflict: Mutex::default(),
            stop: CancellationToken::new(),
            tasks: Mutex::default(),
        });
        let control = ControlSenders {
            group_view: group_view_in.clone(),
            _runs: self.runs,
        };
        let consistency = Consistency::start(
            Arc::clone(&shared),
            check_inputs,
            Arc::clone(&root),
            control,
        )
        .await;
        shared.spawn(&runtime, Checker::new(Arc::clone(&consistency)).run());
        let membership = Arc::new(MembershipState::new(
            Arc::clone(&shared),
            &settings,
            releases,
        ));
        let stop = shared.stop.clone();
        let watcher = Watcher {
            raft: raft.clone(),
            group_view: group_view_in,
            failure: failure_in,
            quorum,
            places: Arc::clone(&places),
            stop,
        };
        // The other tasks need the members at once.
        watcher.publish_now();
        shared.spawn(&runtime, watcher.run());
        let log_end = Arc::clone(&shared.guard.log_end);
        shared.spawn_until_stop(&runtime, async move { log_end.keep().await });
        let ticking = Arc::clone(&shared);
        shared.spawn_until_stop(&runtime, async move {
            let enable_tick = |enabled| ticking.raft.runtime_config().tick(enabled);
            ticking.tick_pause.run(enable_tick).await;
        });
        let check = StartupCheck {
            shared: Arc::clone(&shared),
            membership: Arc::clone(&membership),
            log: reader.clone(),
            newest: newest.clone(),
            seeds: settings.seeds.clone(),
        };
        shared.spawn_until_stop(&runtime, check.run());
        let stop = shared.stop.clone();
        let submitter = Submitter {
            appender,
            caller: (me, process),
            timing_scale,
            leader: CallStream::new(channels),
            group_view,
            places,
            queue,
            stop,
        };
        shared.spawn(&runtime, submitter.run());
        shared.spawn_until_stop(&runtime, rounds);
        let chunk_upkeep = ChunkUpkeep {
            shared: Arc::clone(&shared),
            newest: newest.clone(),
        };
        shared.spawn_until_stop(&runtime, chunk_upkeep.run());
        let upkeep = Upkeep {
            shared: Arc::clone(&shared),
            folder: root,
            log: reader,
            snapshots: snapshots.clone(),
            newest,
            membership: Arc::clone(&membership),
            min_free: settings.min_free,
            memory: settings.memory.clone(),
            keep_entries: settings.keep_entries,
        };
        shared.spawn(&runtime, upkeep.run());
        let members = Members::new(Arc::clone(&membership), Arc::clone(&file), settings);
        shared.spawn(&runtime, members.run());
        let service = RaftService {
            shared: Arc::clone(&shared),
            membership: Arc::clone(&membership),
            consistency: Arc::clone(&consistency),
            file,
            snapshots,
            installing: Arc::default(),
        };
        Ok((
            RaftHandle {
                shared,
                membership,
                consistency,
            },
            service,
        ))
    }
}

/// Opens the log and the snapshots, and loads the newest snapshot.
async fn open(
    directory: DataDirectory,
    chunks: ChunkStore,
    file: Arc<NodeFile>,
    contents: ContentCache,
    (runs, prepare): (mpsc::Sender<AppliedRun>, mpsc::Sender<PrepareInstall>),
) -> Result<(RaftLog, Snapshots, Machine), StartError> {
    let opening = blocking(move || {
        let (log, snapshots) = directory.open(&file)?;
        let machine = Machine::open(snapshots.clone(), chunks.clone(), contents, runs, prepare);
        let machine = machine.map_err(|error| match raft_log::is_damage(&error) {
            true => StartError::DataLost(error.to_string()),
            false => StartError::Snapshot(error),
        })?;
        let what = "spools";
        chunks
            .remove_leftovers()
            .map_err(|source| StartError::Store { what, source })?;
        let mut conflicting = machine.reached().0;
        if let Some(last) = conflicting
            && log_continues(&log, last).map_err(StartError::Raft)?
        {
            conflicting = None;
        }
        Ok::<_, StartError>((log, snapshots, machine, conflicting))
    });
    let (mut log, snapshots, machine, conflicting) = opening.await.map_err(StartError::raft)??;
    if let Some(last) = conflicting {
        // Finishes the installation of the snapshot. openraft would refuse to start on these entries.
        let id = codec::encode(&last).map_err(StartError::Raft)?;
        log.truncate(Index(0)).await.map_err(StartError::raft)?;
        log.purge(Index(last.index), id)
            .await
            .map_err(StartError::raft)?;
    }
    Ok((log, snapshots, machine))
}
