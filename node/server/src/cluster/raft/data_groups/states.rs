//! Reads the state of a data group on any node: all of it at a marker for a backup, or one partition for the API.
//!
//! A state comes from another node as a snapshot, which only names its chunks. Each is fetched when it is read, so memory does not
//! grow with the backlog.

use std::{
    collections::BTreeMap,
    fmt, io,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, select_ok, try_join_all},
    stream,
};
use mainstay_core::{
    ids::{Index, NodeId},
    state::{
        data_groups::{DataGroup, DataGroupId, PartitionStatus},
        replica::{Entry, Replica},
        spools::{ChunkFile, ChunkInfo, Partition, PartitionId},
    },
};
use mainstay_proto::internal::v1::{ReadGroupRequest, ReadGroupResponse};
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};
use tokio::{
    runtime::Handle,
    time::{sleep, timeout},
};
use tonic::{Status, Streaming};

use crate::cluster::raft::{
    RaftGroup, RaftHandle, chunks::sources::ChunkSources, codec, consistency::Consistency,
    log_reader, markers::MARKER, wire,
};
use crate::{
    cluster::transport::{Endpoint, Responses},
    runtime::tasks::blocking,
    storage::raft_log,
};

/// A replica waits this long for the state that it is asked for: several elections.
const STATE_TIMEOUT: Duration = Duration::from_secs(8);
/// For a response beside that wait, and for each piece.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const FILES_CHECKED_WITHIN: Duration = Duration::from_secs(15);
const POLL_PAUSE: Duration = Duration::from_millis(20);
const PIECE_BYTES: usize = 256 * 1024;

/// New variants go to the end.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Query {
    /// The state at this marker of the metadata log.
    Marker(Index),
    /// One partition, with all that the group has committed, and with its relay up to this offset.
    Partition(PartitionId, u64),
    /// A [`ReplicaContents`], which needs no quorum. From version 0.5.0 on.
    Contents,
}

/// What one replica has, with the entries that it does not know to be committed.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReplicaContents {
    /// Term and index of its last entry. As in an election, the replica with the highest has all that the others know to be committed.
    pub last: (u64, u64),
    pub partitions: BTreeMap<PartitionId, PartitionStatus>,
    /// How many pending records of each partition are in missing or damaged files.
    pub unreadable: BTreeMap<PartitionId, u64>,
}

impl RaftHandle {
    /// The state of the cluster at a new marker, with the partitions of all data groups moved into it. Reading its chunks blocks.
    ///
    /// # Errors
    /// If the cluster or a data group that has partitions has no quorum.
    pub fn consistent_cut(&self) -> BoxFuture<'_, Result<Replica, Status>> {
        Box::pin(async {
            let marker = self.shared.propose(&MARKER).await;
            let marker = marker.map_err(|_| Status::unavailable("the cluster has no quorum"))?;
            let mut state = own_state(&self.consistency, Query::Marker(marker)).await?;
            let groups = state.data_groups();
            let needed = groups
                .iter()
                .filter(|group| groups.partitions().any(|(id, _)| id.number == group.number));
            let stores = try_join_all(needed.map(|group| {
                self.read_group(&state, group, Query::Marker(marker))
                    .map(|store| store.map(|store| (group.id, store)))
            }));
            let stores = stores.await?.into_iter().collect();
            let absorbed = blocking(move || (state.absorb_data_groups(stores), state)).await;
            let (losses, state) = absorbed.map_err(internal)?;
            match losses.first() {
                Some(loss) => Err(Status::internal(loss.to_string())),
                None => Ok(state),
            }
        })
    }

    /// A partition as of `state` or later, whichever log stores it; `None` if it was removed. Reading its chunks blocks.
    ///
    /// # Errors
    /// If its data group has no quorum.
    pub fn read_partition<'a>(
        &'a self,
        state: &'a Replica,
        id: PartitionId,
    ) -> BoxFuture<'a, Result<Option<Arc<Partition>>, Status>> {
        Box::pin(async move {
            let Some(group) = state.data_groups().group_of(id) else {
                return Ok(state.spools().partition(id).cloned());
            };
            let query = Query::Partition(id, group.relay.end());
            let store = self.read_group(state, group, query).await?;
            Ok(store.spools().partition(id).cloned())
        })
    }

    /// The last states of this node's replicas, which it still has when it is out of service.
    pub fn own_stores(&self) -> BTreeMap<DataGroupId, Replica> {
        let replicas = self.shared.node.replicas().into_iter();
        replicas
            .map(|one| (DataGroupId(one.shared.group), one.shared.newest.state()))
            .collect()
    }

    /// Asks one node what its replica of a group has. It first reads its spool files.
    ///
    /// # Errors
    /// If it has none, or does not respond.
    pub fn replica_contents(
        &self,
        node: NodeId,
        group: DataGroupId,
    ) -> BoxFuture<'_, Result<ReplicaContents, Status>> {
        Box::pin(async move {
            // The files that are not read by then count as intact: a large backlog must not prevent its recovery.
            if let Ok(checked) =
                timeout(FILES_CHECKED_WITHIN, self.check_group(node, group.0)).await
            {
                checked?;
            }
            if let Some(own) = self
                .shared
                .node
                .replica(group)
                .filter(|_| node == self.shared.me)
            {
                return contents(own).await;
            }
            let peer = self
                .endpoint(node)
                .ok_or_else(|| Status::unavailable("its address is unknown"))?;
            let (_, mut stream) = self.call(&peer, group, Query::Contents).await?;
            wire::decode(&collect(&mut stream).await?)
        })
    }

    async fn read_group(
        &self,
        state: &Replica,
        group: &DataGroup,
        query: Query,
    ) -> Result<Replica, Status> {
        let unavailable = |reason: &str| {
            let nodes = group.replicas.all.iter();
            let nodes = nodes.filter_map(|replica| state.node(replica.node));
            let names: Vec<&str> = nodes.map(|node| &**node.name).collect();
            Status::unavailable(format!(
                "data group {} (on {}) {reason}; see `mainstay cluster status`",
                group.id,
                names.join(", ")
            ))
        };
        if !state.is_available(group) {
            return Err(unavailable("has no quorum"));
        }
        if let Some(own) = self.shared.node.replica(group.id)
            && let Ok(store) = own_state(&own.consistency, query).await
        {
            return Ok(store);
        }
        let mut peers = self.shared.node.endpoints_of(group);
        peers.retain(|peer| peer.name != self.shared.channels.name());
        if peers.is_empty() {
            return Err(unavailable("has no replica with a known address"));
        }
        // All at once, so that one that hangs costs no time.
        let calls = peers
            .iter()
            .map(|peer| Box::pin(self.call(peer, group.id, query)));
        let read = async {
            let (peer, stream) = select_ok(calls).await?.0;
            let peers = std::iter::once(peer).chain(&peers).cloned();
            let (shared, channels) = (&self.shared, Arc::clone(&self.shared.channels));
            let sources =
                ChunkSources::new(group.id.0, shared.me, channels, shared.timing_scale, peers);
            receive(stream, sources).await
        };
        let read = read.await;
        read.map_err(|error| unavailable(&format!("cannot be read: {}", error.message())))
    }

    async fn call<'a>(
        &self,
        peer: &'a Endpoint,
        group: DataGroupId,
        query: Query,
    ) -> Result<(&'a Endpoint, Streaming<ReadGroupResponse>), Status> {
        let mut client = self.shared.channels.bulk_client(peer).map_err(internal)?;
        let request = ReadGroupRequest {
            group: group.0,
            query: codec::encode(&query)?,
        };
        let call = client.read_group(request);
        let response = timeout(STATE_TIMEOUT + CALL_TIMEOUT, call).await;
        Ok((peer, response.map_err(|_| timed_out())??.into_inner()))
    }
}

/// Serves `ReadGroup` from a replica of this node.
pub(in crate::cluster::raft) async fn serve(
    group: Arc<RaftGroup>,
    query: &[u8],
) -> Result<Responses<ReadGroupResponse>, Status> {
    let (replica, query) = (&*group.consistency, wire::decode(query)?);
    if matches!(query, Query::Contents) {
        let bytes = codec::encode(&contents(group).await?)?;
        return Ok(stream::iter(pieces(bytes)).boxed());
    }
    let state = own_state(replica, query).await?;
    let store = replica.shared.chunks.clone();
    let written = blocking(move || {
        let (files, mut bytes) = (store.keep_all(state.spools().chunks())?, Vec::new());
        state.write_snapshot_to(&mut bytes)?;
        Ok::<_, std::io::Error>((files, Bytes::from(bytes)))
    });
    let (files, bytes) = written.await.map_err(internal)??;
    let stop = replica.shared.stop.clone();
    let end = async move {
        stop.cancelled().await;
        // They stay on the disk until here, or until the caller closes the stream.
        drop(files);
        Err(Status::unavailable("the replica has stopped"))
    };
    Ok(stream::iter(pieces(bytes)).chain(stream::once(end)).boxed())
}

/// The last one is empty.
fn pieces(mut rest: Bytes) -> impl Iterator<Item = Result<ReadGroupResponse, Status>> {
    let pieces = std::iter::from_fn(move || {
        let piece = rest.split_to(rest.len().min(PIECE_BYTES));
        Some(piece).filter(|piece| !piece.is_empty())
    });
    pieces
        .chain([Bytes::new()])
        .map(|data| Ok(ReadGroupResponse { data }))
}

/// Applies the rest of the log to a copy of the state.
async fn contents(replica: Arc<RaftGroup>) -> Result<ReplicaContents, Status> {
    let read = blocking(move || {
        let (mut state, applied) = replica.shared.newest.state_and_id();
        let mut last = applied.ok_or_else(|| io::Error::other("the replica is empty"))?;
        let (_, end) = replica.log.range()?;
        while last.index + 1 < end.0 {
            let plan = replica.log.plan(
                raft_log::Index(last.index + 1),
                end,
                raft_log::ByteCount::mib(1),
            )?;
            let entries = log_reader::load(plan)?;
            last = entries.last().ok_or(io::ErrorKind::UnexpectedEof)?.log_id;
            for entry in entries {
                if let EntryPayload::Normal(payload) = entry.payload {
                    state.apply(
                        Index(entry.log_id.index),
                        &Entry::decode(&payload.0).map_err(io::Error::other)?,
                    );
                }
            }
        }
        let mut unreadable = BTreeMap::new();
        for file in replica.shared.chunks.lost_of(&state) {
            let (id, offsets) = (file.info().partition, file.info().offsets());
            let partition = state.spools().partition(id);
            *unreadable.entry(id).or_default() +=
                partition.map_or(0, |one| one.pending_in(&[offsets]));
        }
        Ok::<_, io::Error>(ReplicaContents {
            unreadable,
            last: (*last.leader_id, last.index),
            partitions: state.store().statuses(state.spools()).collect(),
        })
    });
    Ok(read.await.map_err(internal)??)
}

async fn own_state(log: &Consistency, query: Query) -> Result<Replica, Status> {
    let shared = &log.shared;
    let read = async {
        match query {
            Query::Marker(marker) => {
                wait_until(|| log.markers.newest() >= marker).await;
                let state = log.markers.state_at(marker);
                state.ok_or_else(|| Status::unavailable("a replica was catching up; try again"))
            }
            Query::Partition(id, relayed) => {
                let index = loop {
                    match shared.read_index().await {
                        Some(index) => break index,
                        None => sleep(POLL_PAUSE).await,
                    }
                };
                wait_until(|| shared.status().applied >= index).await;
                wait_until(|| shared.newest.state().store().relayed >= relayed).await;
                Ok(shared.newest.state().only_partition(id))
            }
            Query::Contents => Err(Status::invalid_argument("the query names no state")),
        }
    };
    let read = timeout(STATE_TIMEOUT, read).await;
    read.map_err(|_| Status::deadline_exceeded("no quorum has responded in time"))?
}

async fn wait_until(is_met: impl Fn() -> bool) {
    while !is_met() {
        sleep(POLL_PAUSE).await;
    }
}

async fn collect(stream: &mut Streaming<ReadGroupResponse>) -> Result<Vec<u8>, Status> {
    let mut bytes = Vec::new();
    loop {
        let piece = timeout(CALL_TIMEOUT, stream.message()).await;
        match piece.map_err(|_| timed_out())?? {
            Some(piece) if !piece.data.is_empty() => bytes.extend_from_slice(&piece.data),
            _ => return Ok(bytes),
        }
    }
}

async fn receive(
    mut stream: Streaming<ReadGroupResponse>,
    sources: ChunkSources,
) -> Result<Replica, Status> {
    let bytes = collect(&mut stream).await?;
    let state = blocking(move || Replica::read_snapshot(&bytes)).await;
    let state = state.map_err(internal)?.map_err(internal)?;
    let (source, runtime) = (Arc::new(Mutex::new((sources, stream))), Handle::current());
    for chunk in state.spools().chunks() {
        chunk.set_file(Arc::new(RemoteChunk {
            info: *chunk.info(),
            source: Arc::clone(&source),
            runtime: runtime.clone(),
        }));
    }
    Ok(state)
}

struct RemoteChunk {
    info: ChunkInfo,
    /// The peer keeps the files for as long as the stream is open.
    source: Arc<Mutex<(ChunkSources, Streaming<ReadGroupResponse>)>>,
    runtime: Handle,
}

impl ChunkFile for RemoteChunk {
    fn read(&self) -> Option<Bytes> {
        let mut source = self.source.lock().unwrap_or_else(PoisonError::into_inner);
        self.runtime.block_on(source.0.fetch(self.info)).ok()
    }
}

impl fmt::Debug for RemoteChunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.info.fmt(f)
    }
}

fn timed_out() -> Status {
    Status::deadline_exceeded("no response in time")
}

fn internal(error: impl fmt::Display) -> Status {
    Status::internal(error.to_string())
}
