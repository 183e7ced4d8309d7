//! Starts the consensus and the server that other nodes call.

use std::{io, path::Path, sync::Arc};

use mainstay_server::{
    cluster::{
        monitoring,
        raft::{self, NodeFile},
        transport::{Channels, ClusterListener, Credentials, Dialler, IncomingLink},
    },
    config::Config,
    mqtt::auth::{KnownPasswords, SharedPasswords},
    runtime::{
        open_files::Files,
        tasks::{Kind, Tasks},
    },
    storage::queued_messages,
};
use tokio::{runtime, sync::mpsc};

use crate::commands::serve::{
    Error,
    derived::{credentials, settings},
};

/// Links that were opened and wait for the hub; one a node.
const INCOMING_LINKS: usize = 64;

/// The consensus with its channels, and the server that other nodes talk to.
pub(super) struct Consensus {
    pub(super) credentials: Credentials,
    pub(super) raft: raft::RaftHandle,
    pub(super) channels: Arc<Channels>,
    pub(super) dialler: Dialler,
    /// Links that other nodes opened.
    pub(super) incoming: mpsc::Receiver<IncomingLink>,
    pub(super) feeds: raft::ControlFeeds,
}

impl Consensus {
    pub(super) async fn start(
        config: &Config,
        data: &Path,
        name: &str,
        tasks: &Tasks,
        runtime: &runtime::Handle,
        files: &Files,
        (observe, passwords): (monitoring::ObserveService, Option<&Arc<KnownPasswords>>),
    ) -> Result<Self, Error> {
        let file = Arc::new(NodeFile::open(data).map_err(Error::NodeFile)?);
        let credentials = credentials(config, data, name)?;
        let cluster_id = file.cluster_id().clone();
        let channels = Channels::new(credentials.clone(), cluster_id.clone(), runtime.clone());
        let channels = Arc::new(channels.map_err(Error::Identity)?);
        let dialler = Dialler::new(&credentials, cluster_id.clone()).map_err(Error::Identity)?;
        let (links, incoming) = mpsc::channel(INCOMING_LINKS);
        let (starter, feeds) = raft::feeds();
        let settings = settings(config, data);
        let observe = Arc::new(observe);
        let mut servers = Vec::new();
        let addresses = config.cluster.as_ref().map_or(&[][..], |one| &one.listen);
        let addresses = config.to_listen(addresses);
        let handshakes = files.for_handshakes() / addresses.len().max(1);
        for address in addresses {
            let server = ClusterListener::bind(address, &credentials, cluster_id.clone()).await;
            let server = server.map_err(Error::Peers)?;
            let mut server = server.with_handshakes(handshakes);
            if let Some(passwords) = passwords {
                server = server.with_password_cache(SharedPasswords(Arc::clone(passwords)));
            }
            servers.push(server.with_observe(Arc::clone(&observe)));
        }
        let (on, folder) = (tasks.clone(), data.join("contents"));
        let bound = config.limits.queue_memory_bytes;
        let contents =
            tokio::task::spawn_blocking(move || queued_messages::open(&on, &folder, bound)).await;
        let contents = contents.map_err(io::Error::other).and_then(|k| Ok(k?));
        let contents = contents.map_err(|source| Error::Start {
            what: "the store of queued messages",
            source,
        })?;
        let (raft, service) = starter
            .start(
                settings,
                file,
                contents,
                Arc::clone(&channels),
                runtime.clone(),
            )
            .await?;
        let service = Arc::new(service);
        for server in servers {
            let served = Arc::clone(&service).serve(server, links.clone(), tasks.stop().clone());
            tasks.spawn_on(runtime, Kind::PeerServer, served);
        }
        Ok(Self {
            credentials,
            raft,
            channels,
            dialler,
            incoming,
            feeds,
        })
    }
}
