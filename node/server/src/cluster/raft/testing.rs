//! Nodes of one process for tests: real TLS on loopback, real folders, a control that takes all it is given.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use mainstay_core::{
    cluster::control::GroupLeadership,
    ids::{Index, NodeId},
    state::{
        data_groups::{DataGroupEdit, DataGroupId},
        replica::{Command, Entry, FeatureLevel, Lane, Replica},
    },
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

use super::{
    AppliedRun, ControlFeeds, GroupEvent, GroupView, NodeFile, ProposeError, RaftHandle, Settings,
    feeds,
};
use crate::{
    cluster::transport::{Channels, ClusterListener, Endpoint, testing::Ca},
    runtime::tasks::{Tasks, clock},
    storage::queued_messages,
};
use tempfile::TempDir;

/// Everything that a test waits for comes within this, on a busy machine too.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

/// A renewal with this applied index is granted later than a read would time out.
pub(crate) const SLOW_GRANT: Index = Index(u64::MAX);

/// What a node's control has been given.
#[derive(Clone, Debug, Default)]
pub(crate) struct AppliedState {
    pub(crate) state: Replica,
    pub(crate) index: Index,
    pub(crate) applied: usize,
    pub(crate) installs: usize,
    pub(crate) renewals: usize,
    /// The state of each running replica of a data group.
    pub(crate) stores: BTreeMap<DataGroupId, Arc<Replica>>,
    pub(crate) leadership: Option<GroupLeadership>,
    /// The last that a replica wanted to be proposed.
    pub(crate) edit: Option<DataGroupEdit>,
}

pub(crate) struct Node {
    pub(crate) handle: RaftHandle,
    pub(crate) file: Arc<NodeFile>,
    pub(crate) seen: watch::Receiver<AppliedState>,
    stop: CancellationToken,
    control: JoinHandle<()>,
    serving: JoinHandle<()>,
}

/// Nodes that share a CA, each with a folder and an address that outlive a restart.
pub(crate) struct Nodes {
    pub(crate) folder: TempDir,
    pub(crate) ca: Ca,
    pub(crate) seeds: Vec<Endpoint>,
    pub(crate) tune: fn(&mut Settings),
    running: Mutex<Vec<Option<ClusterListener>>>,
}

impl Nodes {
    pub(crate) async fn new(count: usize, tune: fn(&mut Settings)) -> Self {
        // With RUST_LOG set a failed test can be read.
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        let logs = tracing_subscriber::fmt().with_env_filter(filter);
        let _ = logs.with_test_writer().try_init();
        let folder = TempDir::new().unwrap();
        let ca = Ca::new();
        let (mut seeds, mut servers) = (Vec::new(), Vec::new());
        for at in 0..count {
            let name = format!("node-{at}");
            let data = folder.path().join(&name);
            std::fs::create_dir_all(&data).unwrap();
            let server = reserve(&ca, &data, &name).await;
            seeds.push(Endpoint {
                name,
                address: server.address().to_string(),
            });
            servers.push(Some(server));
        }
        Self {
            folder,
            ca,
            seeds,
            tune,
            running: Mutex::new(servers),
        }
    }

    /// Gives a node that does not run another address for its next start. Those that run do not hear of it.
    pub(crate) async fn move_to_new_address(&mut self, at: usize) {
        let server = reserve(&self.ca, &self.data(at), &self.seeds[at].name).await;
        self.seeds[at].address = server.address().to_string();
        self.running.lock().unwrap()[at] = Some(server);
    }

    /// A node's data folder.
    pub(crate) fn data(&self, at: usize) -> PathBuf {
        self.folder.path().join(&self.seeds[at].name)
    }

    pub(crate) async fn start_all(&self) -> Vec<Node> {
        let mut nodes = Vec::new();
        for at in 0..self.seeds.len() {
            nodes.push(self.start(at).await);
        }
        nodes
    }

    /// Starts a node on its folder and its address.
    pub(crate) async fn start(&self, at: usize) -> Node {
        let seed = &self.seeds[at];
        let data = self.data(at);
        let credentials = self.ca.credentials(&data, &seed.name);
        let file = Arc::new(NodeFile::open(&data).unwrap());
        // The port was only reserved with a file of its own, which is not the one that the node will use.
        drop(self.running.lock().unwrap()[at].take());
        let address: SocketAddr = seed.address.parse().unwrap();
        let cluster_id = file.cluster_id().clone();
        let server = ClusterListener::bind(address, &credentials, cluster_id.clone())
            .await
            .unwrap();
        let runtime = tokio::runtime::Handle::current();
        let channels = Arc::new(Channels::new(credentials, cluster_id, runtime.clone()).unwrap());
        let mut settings = Settings::new(data, seed.address.clone());
        settings.seeds = self.seeds.clone();
        (self.tune)(&mut settings);
        let tasks = Tasks::new(runtime.clone());
        // A new directory for each start: sled removes the previous one when its writer thread exits, which may be later.
        let directory = tempfile::tempdir_in(self.folder.path()).unwrap().keep();
        let contents = queued_messages::open(&tasks, &directory, 1 << 20).unwrap();
        let (starter, feeds) = feeds();
        let (seen_in, seen) = watch::channel(AppliedState::default());
        let control = tokio::spawn(control(feeds, seen_in));
        let (handle, service) = starter
            .start(settings, Arc::clone(&file), contents, channels, runtime)
            .await
            .unwrap();
        let stop = CancellationToken::new();
        let stopping = stop.clone().cancelled_owned();
        let serving = tokio::spawn(async move {
            server
                .serve(Arc::new(service), mpsc::channel(1).0, stopping)
                .await
                .unwrap()
        });
        Node {
            handle,
            file,
            seen,
            stop,
            control,
            serving,
        }
    }
}

/// Takes a free port for a node that starts later.
async fn reserve(ca: &Ca, data: &Path, name: &str) -> ClusterListener {
    let credentials = ca.credentials(data, name);
    let cluster_id = NodeFile::open(data).unwrap().cluster_id().clone();
    let address = SocketAddr::from(([127, 0, 0, 1], cluster_tests::harness::free_base(1)));
    let bound = ClusterListener::bind(address, &credentials, cluster_id).await;
    bound.unwrap()
}

impl Node {
    /// Proposes commands as a node that runs no clients, and waits until they are applied here.
    pub(crate) async fn run(&self, commands: Vec<Command>) {
        let index = self.write(clock::now().0).await;
        let seen = self.seen("the node", |seen| seen.index >= index).await;
        let incarnation = seen.state.node(NodeId(7)).unwrap().incarnation.unwrap();
        let batch = Entry::Batch {
            incarnation,
            lane: Lane::Liveness,
            first: 1,
            commands,
        };
        let index = self.commit(&batch).await;
        self.seen("the commands", |seen| seen.index >= index).await;
    }

    /// Raises the feature level to the newest.
    pub(crate) async fn raise_level(&self) {
        let levels = (FeatureLevel::FIRST.0..FeatureLevel::NEWEST.0).map(FeatureLevel);
        let raise = levels.map(|level| Command::RaiseLevel {
            level: level.next(),
        });
        self.run(raise.collect()).await;
    }

    /// Ends the node, as far as others can see at once.
    pub(crate) async fn stop(self) {
        self.stop.cancel();
        self.handle.shutdown().await;
        self.serving.await.unwrap();
        self.control.abort();
        let _ = self.control.await;
    }

    /// Waits for a leader that this node knows.
    pub(crate) async fn leader(&self) -> NodeId {
        self.group_view(|now| now.leader.is_some())
            .await
            .leader
            .unwrap()
    }

    pub(crate) async fn group_view(&self, fits: impl FnMut(&GroupView) -> bool) -> GroupView {
        let mut group_view = self.handle.group_view();
        let waited = tokio::time::timeout(DEADLINE, group_view.wait_for(fits)).await;
        waited.expect("leadership in time").unwrap().clone()
    }

    pub(crate) async fn seen(
        &self,
        what: &str,
        fits: impl FnMut(&AppliedState) -> bool,
    ) -> AppliedState {
        let mut seen = self.seen.clone();
        let waited = tokio::time::timeout(DEADLINE, seen.wait_for(fits)).await;
        match waited {
            Ok(seen) => seen.unwrap().clone(),
            Err(_) => panic!("{what} not seen in time: {:?}", self.handle.status()),
        }
    }

    pub(crate) async fn write(&self, nonce: u64) -> Index {
        self.commit(&entry(nonce)).await
    }

    /// Proposes until it is committed; the entry may then be in the log more than once, which changes nothing.
    async fn commit(&self, entry: &Entry) -> Index {
        let write = async {
            loop {
                match self.handle.propose(entry).await {
                    Ok(index) => return index,
                    Err(ProposeError::NotLeader | ProposeError::Unknown) => {
                        tokio::time::sleep(Duration::from_millis(20)).await;
                    }
                }
            }
        };
        tokio::time::timeout(DEADLINE, write)
            .await
            .expect("a write in time")
    }
}

/// A condition that another process step brings about; looked at often.
pub(crate) async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(
        tokio::time::timeout(DEADLINE, waiting).await.is_ok(),
        "{what} did not come in time"
    );
}

pub(crate) fn entry(nonce: u64) -> Arc<Entry> {
    Arc::new(Entry::NodeUp {
        node: NodeId(7),
        name: "seven".into(),
        nonce,
    })
}

async fn control(mut feeds: ControlFeeds, seen: watch::Sender<AppliedState>) {
    loop {
        tokio::select! {
            Some(AppliedRun { applied, state, index }) = feeds.runs.recv() => seen.send_modify(|seen| {
                seen.applied += applied.len();
                seen.state = Replica::clone(&state);
                seen.index = index;
            }),
            Some(prepare) = feeds.prepare.recv() => {
                seen.send_modify(|seen| seen.installs += 1);
                let _ = prepare.answer.send(());
            }
            Some((renewal, answer)) = feeds.renewals.recv() => {
                if renewal.applied == SLOW_GRANT {
                    tokio::time::sleep(super::shared::ASK_TIMEOUT * 6 / 5).await;
                }
                seen.send_modify(|seen| seen.renewals += 1);
                let _ = answer.send(true);
            }
            Some(event) = feeds.groups.recv() => seen.send_modify(|seen| match event {
                GroupEvent::Applied(group, run) => drop(seen.stores.insert(group, run.state)),
                GroupEvent::Leadership(_, leadership) => seen.leadership = leadership,
                GroupEvent::Stopped(group) => drop(seen.stores.remove(&group)),
                GroupEvent::Propose(edit) => seen.edit = Some(edit),
            }),
            else => return,
        }
    }
}
