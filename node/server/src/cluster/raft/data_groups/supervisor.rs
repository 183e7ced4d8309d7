//! Runs the replicas of data groups that the metadata state places on this node, and deletes the others.
//!
//! Replicas on the disk start with the node, whatever its state says: their groups may need their votes. A replica is created or
//! deleted only by a state that is known to be current. Without data groups, nothing here ever wakes.

use std::{io, path::Path, sync::Arc, time::Duration};

use mainstay_core::state::{
    data_groups::{DataGroupEdit, DataGroupId, ReplicaEdit, ReplicaId},
    replica::Replica,
};
use tokio::{runtime::Handle as Runtime, sync::mpsc};

use crate::cluster::raft::{
    RaftHandle,
    consistency::Consistency,
    data_directory::DataDirectory,
    data_groups::feed::GroupFeed,
    data_groups::replica_duties::ReplicaDuties,
    group::{GroupParts, OpenGroup},
    group_directories::GroupDirectories,
    node_file::NodeFile,
    recovery::continue_group,
    settings::Settings,
    shared_node::RUNS,
    start_error::StartError,
};
use crate::runtime::tasks::block_in_place;
use crate::{
    cluster::transport::ClusterId,
    runtime::{
        causes::WithCauses,
        logging::Throttle,
        tasks::{blocking, sleep_aligned},
    },
    storage::queued_messages::ContentCache,
};

/// Between two attempts at what has failed.
const PERIOD: Duration = Duration::from_secs(1);

/// The same for a recovery, which stops a replica and reads its whole log.
const RECOVERY_PAUSE: Duration = Duration::from_secs(10);

static FAILURES: Throttle = Throttle::per_minute();

pub(in crate::cluster::raft) struct Supervisor {
    pub(in crate::cluster::raft) metadata: RaftHandle,
    pub(in crate::cluster::raft) directories: Arc<dyn GroupDirectories>,
    pub(in crate::cluster::raft) settings: Settings,
    /// A data group has no queued messages, so its own stays empty.
    pub(in crate::cluster::raft) contents: ContentCache,
    pub(in crate::cluster::raft) runtime: Runtime,
}

impl Supervisor {
    pub(in crate::cluster::raft) async fn start_from_disk(&self) -> Result<(), StartError> {
        for group in self.directories.list().map_err(StartError::Groups)? {
            Box::pin(self.start(group)).await?;
        }
        Ok(())
    }

    /// Ends after the metadata log and all replicas have stopped.
    pub(in crate::cluster::raft) async fn run(self) {
        let shared = &self.metadata.shared;
        while !shared.stop.is_cancelled() {
            let is_behind = !self.mismatches(&shared.newest.latest()).is_empty();
            if is_behind {
                Box::pin(self.follow_state()).await;
            }
            tokio::select! {
                biased;
                () = shared.stop.cancelled() => {}
                () = shared.newest.data_groups_changed() => {}
                () = sleep_aligned(PERIOD), if is_behind => {}
            }
        }
        for replica in shared.node.replicas() {
            replica.shared.stopped().await;
        }
    }

    /// The groups that need a change on this node, each with whether it is to have a replica here.
    fn mismatches(&self, state: &Replica) -> Vec<(DataGroupId, bool)> {
        let (node, groups) = (&self.metadata.shared.node, state.data_groups());
        let running = node.running();
        let missing = groups.iter().filter(|group| {
            let own = running.get(&group.id).map(|own| ReplicaId(own.shared.me.0));
            let placed = group.replicas.on(node.id);
            placed.is_some_and(|placed| match own {
                Some(_) => placed.id != own,
                None => !placed.is_retiring,
            })
        });
        let surplus = running.keys().filter(|id| match groups.get(**id) {
            Some(group) => group.replicas.on(node.id).is_none(),
            None => groups.is_deleted(**id),
        });
        let surplus = surplus.map(|id| (*id, false));
        surplus
            .chain(missing.map(|group| (group.id, true)))
            .collect()
    }

    async fn follow_state(&self) {
        let state = self.metadata.shared.current_state().await;
        let Some(state) = state else { return };
        for (group, is_placed) in self.mismatches(&state) {
            let failure = match is_placed {
                true => self
                    .create(group, &state)
                    .await
                    .err()
                    .map(|error| ("create", WithCauses(&error).to_string())),
                false => self
                    .delete(group)
                    .await
                    .err()
                    .map(|error| ("delete", WithCauses(&error).to_string())),
            };
            if let Some((action, error)) = failure
                && let Some(left_out) = FAILURES.take(&group.to_string())
            {
                tracing::error!(
                    group = group.0,
                    error,
                    left_out,
                    "cannot {action} the replica of a data group"
                );
            }
        }
    }

    /// The ID is registered only once it is durable and its replica responds.
    async fn create(&self, group: DataGroupId, state: &Arc<Replica>) -> Result<(), StartError> {
        let node = &self.metadata.shared.node;
        let id = match node.replica(group) {
            Some(replica) => ReplicaId(replica.shared.me.0),
            None => {
                self.recover(group, state)
                    .await
                    .map_err(StartError::Groups)?;
                self.start(group).await?
            }
        };
        node.propose_edit(DataGroupEdit::Replica {
            group,
            node: node.id,
            edit: ReplicaEdit::Register(id),
        });
        Ok(())
    }

    /// Writes the first replica of a group that is being recovered; nothing for another group.
    async fn recover(&self, group: DataGroupId, state: &Arc<Replica>) -> io::Result<()> {
        let Some((origin, cluster)) = state
            .data_groups()
            .origin_of(group)
            .zip(self.metadata.shared.cluster_id.get())
        else {
            return Ok(());
        };
        let source = origin.source;
        if let Some(source) = source {
            self.stop(source).await;
        }
        let (directories, state, contents) = (
            Arc::clone(&self.directories),
            Arc::clone(state),
            self.contents.anew(),
        );
        let written = blocking(move || {
            let write = |source: Option<&Path>, new: &Path| {
                continue_group((source, new), group, cluster, &state, contents)
                    .map_err(io::Error::other)
            };
            directories.create_from(source, group, Box::new(write))?;
            let kept = directories.list()?;
            source
                .filter(|source| kept.contains(source))
                .map_or(Ok(()), |source| directories.remove(source))
        })
        .await?;
        if let (Err(_), Some(source)) = (&written, source)
            && block_in_place(|| self.directories.list())?.contains(&source)
            && Box::pin(self.start(source)).await.is_ok()
        {
            // Another `recover-group` sees only replicas that run.
            self.metadata
                .shared
                .stop
                .run_until_cancelled(tokio::time::sleep(RECOVERY_PAUSE))
                .await;
        }
        written
    }

    async fn stop(&self, group: DataGroupId) {
        let replica = self.metadata.shared.node.running().remove(&group);
        if let Some(replica) = replica {
            replica.shared.stop.cancel();
            replica.shared.stopped().await;
        }
    }

    async fn delete(&self, group: DataGroupId) -> io::Result<()> {
        self.stop(group).await;
        let directories = Arc::clone(&self.directories);
        blocking(move || directories.remove(group)).await??;
        tracing::info!(group = group.0, "replica of a data group deleted");
        Ok(())
    }

    async fn start(&self, group: DataGroupId) -> Result<ReplicaId, StartError> {
        let metadata = &self.metadata.shared;
        let (directories, cluster) = (Arc::clone(&self.directories), metadata.cluster_id.get());
        let opening = blocking(move || open_directory(&*directories, group, cluster));
        let (directory, file) = opening.await.map_err(StartError::raft)??;
        let (runs_in, runs) = mpsc::channel(RUNS);
        let (prepare_in, prepare) = mpsc::channel(1);
        let parts = GroupParts {
            group: group.0,
            directory,
            file: Arc::new(file),
            contents: self.contents.anew(),
            places: Arc::default(),
            runs: runs_in,
            prepare: prepare_in,
            stop: metadata.stop.child_token(),
            #[cfg(test)]
            directories: Some(Arc::clone(&self.directories)),
        };
        let open = Box::pin(OpenGroup::open(&metadata.node, &self.settings, parts)).await?;
        let shared = Arc::clone(&open.shared);
        let of_node = Arc::clone(&self.metadata.consistency);
        let consistency =
            Consistency::start_in_group(Arc::clone(&shared), open.check_inputs.clone(), of_node);
        let state = metadata.newest.latest();
        let seeds = state
            .data_groups()
            .get(group)
            .map(|group| metadata.node.endpoints_of(group));
        let (membership, runtime) = (&self.metadata.membership, &self.runtime);
        let replica = open.run(
            consistency,
            membership,
            seeds.unwrap_or_default(),
            &self.settings,
            runtime,
        );
        let feed = GroupFeed {
            shared: Arc::clone(&shared),
            runs,
            prepare,
            node_stop: metadata.stop.clone(),
        };
        shared.spawn(runtime, feed.run());
        let duties = ReplicaDuties::new(Arc::clone(&replica), Arc::clone(metadata));
        shared.spawn_until_stop(runtime, duties.run());
        metadata.node.running().insert(group, replica);
        tracing::info!(group = group.0, id = %shared.me, "replica of a data group started");
        Ok(ReplicaId(shared.me.0))
    }
}

/// A new directory gets a random Raft ID and an empty log, and then the ID of the cluster, which marks it as complete. Blocks on the disk.
fn open_directory(
    directories: &dyn GroupDirectories,
    group: DataGroupId,
    cluster: Option<ClusterId>,
) -> Result<(DataDirectory, NodeFile), StartError> {
    let directory = directories.open(group)?;
    let file =
        NodeFile::open_in(Arc::clone(&directory.root), Vec::new()).map_err(StartError::NodeFile)?;
    match (file.cluster_id().get(), cluster) {
        (Some(its), Some(ours)) if its == ours => {}
        (None, Some(ours)) => {
            drop(directory.open(&file)?);
            file.join_as_replica(&ours).map_err(StartError::NodeFile)?;
        }
        _ => return Err(StartError::ForeignReplica(directory.root.path(""))),
    }
    Ok((directory, file))
}
