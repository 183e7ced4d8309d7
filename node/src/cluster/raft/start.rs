//! Starts the consensus: opens log and snapshots, replays, and brings up the tasks around openraft.

use std::{
    io,
    path::Path,
    sync::{Arc, Mutex, atomic::AtomicU64},
};

use openraft::ConfigError;
use tokio::{
    runtime::Handle as Runtime,
    sync::{mpsc, watch},
};
use tokio_util::sync::CancellationToken;

use super::{
    clocks::Clocks,
    consistency::{Checker, Consistency, ControlSenders},
    disk::Disks,
    group_view::{GroupView, Watcher},
    handle::RaftHandle,
    log_store::LogStore,
    machine::{AppliedRun, Machine, PrepareInstall},
    member_places::MemberPlaces,
    membership::{Members, MembershipState, ReleaseFile, Releases, TooOld},
    network::Network,
    node_file::{NodeFile, NodeFileError},
    proposals::{self, Submitter},
    quorum::Quorum,
    service::RaftService,
    settings::Settings,
    shared::{IncomingRenewal, SharedRaft},
    upkeep::Upkeep,
};
use crate::{
    cluster::{raft::machine::RaftNode, transport::Channels},
    runtime::tasks::blocking,
    storage::{
        queued_messages::ContentCache,
        raft_log::{self, DiskFolder, Folder, Options, RaftLog, Snapshots},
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
    #[error("configure raft")]
    Config(#[source] ConfigError),
    /// The log or the snapshots cannot be used.
    #[error("open {what}")]
    Store {
        what: &'static str,
        #[source]
        source: raft_log::Error,
    },
    /// The newest snapshot cannot be read.
    #[error("load the newest snapshot")]
    Snapshot(#[source] io::Error),
    /// The node file cannot be used.
    #[error("read the node file")]
    NodeFile(#[source] NodeFileError),
    /// A newer release has written the data folder.
    #[error(transparent)]
    TooOld(TooOld),
    /// openraft did not start.
    #[error("start raft")]
    Raft(#[source] io::Error),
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
        let starting = on.spawn(self.start_here(settings, file, contents, channels, runtime));
        starting
            .await
            .map_err(|error| StartError::Raft(io::Error::other(error)))?
    }

    async fn start_here(
        self,
        settings: Settings,
        file: Arc<NodeFile>,
        contents: ContentCache,
        channels: Arc<Channels>,
        runtime: Runtime,
    ) -> Result<(RaftHandle, RaftService), StartError> {
        let config = settings.config().map_err(StartError::Config)?;
        let release = ReleaseFile::open(&settings.folder, file.cluster_id().get().is_none());
        let release = release.map_err(StartError::TooOld)?;
        let by_operator = settings.raised_by_operator;
        let releases = Releases::new(release, settings.zone.clone(), by_operator);
        let folder = settings.folder.clone();
        let (runs, prepare) = (self.runs.clone(), self.prepare);
        let opened = blocking(move || open(&folder, contents, (runs, prepare))).await;
        let (log, snapshots, machine) =
            opened.map_err(|e| StartError::Raft(io::Error::other(e)))??;
        let (reader, newest) = (log.reader(), machine.newest());
        let check_inputs = machine.check_inputs();
        let places = Arc::new(MemberPlaces::default());
        let network = Network {
            me: file.node().0,
            channels: Arc::clone(&channels),
            places: Arc::clone(&places),
        };
        let raft: RaftNode =
            RaftNode::new(file.node().0, config, network, LogStore::new(log), machine)
                .await
                .map_err(|fatal| StartError::Raft(io::Error::other(fatal)))?;
        // The log is replayed by now.
        raft.with_state_machine(|machine| Box::pin(machine.begin_telling()))
            .await
            .map_err(|fatal| StartError::Raft(io::Error::other(fatal)))?
            .map_err(StartError::Raft)?;
        // openraft's `wait_for_recovery` would wait for a leader, which may need this node to be served first. It is
        // not needed: a node serves after its own NodeUp of this life, which lies above all that it ever applied.
        let (group_view_in, group_view) = watch::channel(GroupView::default());
        let (failure_in, failure) = watch::channel(None);
        let (proposals, queue) = mpsc::channel(proposals::QUEUE);
        let quorum = Arc::new(Quorum::default());
        let shared = Arc::new(SharedRaft {
            me: file.node(),
            raft: raft.clone(),
            channels: Arc::clone(&channels),
            cluster_id: file.cluster_id().clone(),
            proposals,
            renewals: self.renewals,
            clocks: Clocks::default(),
            group_view: group_view.clone(),
            failure,
            incarnation: AtomicU64::new(0),
            disks: Disks::default(),
            quorum: Arc::clone(&quorum),
            places: Arc::clone(&places),
            state_conflict: Mutex::default(),
            stop: CancellationToken::new(),
            tasks: Mutex::default(),
        });
        let control = ControlSenders {
            group_view: group_view_in.clone(),
            _runs: self.runs,
        };
        let consistency =
            Consistency::start(Arc::clone(&shared), check_inputs, &settings.folder, control).await;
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
        shared.spawn(&runtime, watcher.run());
        let stop = shared.stop.clone();
        let submitter = Submitter {
            raft,
            channels,
            group_view,
            places,
            queue,
            stop,
        };
        shared.spawn(&runtime, submitter.run());
        let upkeep = Upkeep {
            shared: Arc::clone(&shared),
            folder: settings.folder.clone(),
            log: reader,
            snapshots: snapshots.clone(),
            newest,
            min_free: settings.min_free,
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
            installing: tokio::sync::Mutex::default(),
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

type OpenedStores = (RaftLog, Snapshots, Machine);

fn open(
    folder: &Path,
    contents: ContentCache,
    (runs, prepare): (mpsc::Sender<AppliedRun>, mpsc::Sender<PrepareInstall>),
) -> Result<OpenedStores, StartError> {
    let part = |what: &'static str| -> Result<Arc<dyn Folder>, StartError> {
        let folder = DiskFolder::open(&folder.join(what));
        Ok(Arc::new(
            folder.map_err(|source| StartError::Store { what, source })?,
        ))
    };
    let log =
        RaftLog::open(part("log")?, Options::default()).map_err(|source| StartError::Store {
            what: "log",
            source,
        })?;
    let snapshots = Snapshots::open(part("snapshots")?).map_err(|source| StartError::Store {
        what: "snapshots",
        source,
    })?;
    let machine = Machine::open(snapshots.clone(), contents, runs, prepare);
    let machine = machine.map_err(StartError::Snapshot)?;
    Ok((log, snapshots, machine))
}
