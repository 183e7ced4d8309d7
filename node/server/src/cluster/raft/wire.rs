//! What the RPC `Raft` carries: the kinds of request, and openraft's messages as bytes.

use bytes::Bytes;
use mainstay_proto::internal::v1::{
    ProbeReplicaRequest, ProbeRequest, ProbeResponse, RaftRequest, RaftResponse,
};
use openraft::raft::AppendEntriesRequest;
use serde::{Serialize, de::DeserializeOwned};
use tonic::Status;

use super::{
    codec,
    types::{NodeId, TypeConfig},
};
use crate::cluster::transport::{Channels, Endpoint};

/// The group of the metadata log. A data group has its ID.
pub(super) const GROUP: u32 = 0;

/// What a request is. The numbers are on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub(super) enum Kind {
    Append = 1,
    Vote = 2,
    PreVote = 3,
    TransferLeader = 4,
    /// An append without entries that gets no response. Only on a stream, so never sent to a release before 0.3.0.
    Commit = 5,
}

impl Kind {
    pub(super) fn of(request: &RaftRequest) -> Result<Self, Status> {
        match request.kind {
            1 => Ok(Self::Append),
            2 => Ok(Self::Vote),
            3 => Ok(Self::PreVote),
            4 => Ok(Self::TransferLeader),
            5 => Ok(Self::Commit),
            _ => Err(Status::unimplemented("unknown raft request type")),
        }
    }
}

pub(super) fn request<T: Serialize>(
    group: u32,
    (from, to): (NodeId, NodeId),
    process: u64,
    kind: Kind,
    message: &T,
) -> Result<RaftRequest, Status> {
    Ok(RaftRequest {
        group,
        from,
        to,
        kind: kind as u32,
        body: encode(message)?,
        process,
        acknowledged: None,
    })
}

/// Asks a node for its part in a group. The caller is anonymous, unless it names its replica of a data group.
pub(super) async fn probe(
    channels: &Channels,
    peer: &Endpoint,
    group: u32,
    replica_id: u64,
) -> Option<ProbeResponse> {
    let mut client = channels.client(peer).ok()?;
    let response = match group {
        GROUP => client.probe(ProbeRequest::default()).await,
        _ => {
            client
                .probe_replica(ProbeReplicaRequest { group, replica_id })
                .await
        }
    };
    Some(response.ok()?.into_inner())
}

/// Whether an append follows an entry that its receiver has acknowledged to this leader. A conflict then means lost data.
pub(super) fn builds_on(
    append: &AppendEntriesRequest<TypeConfig>,
    acknowledged: Option<u64>,
) -> bool {
    append
        .prev_log_id
        .is_some_and(|previous| Some(previous.index) <= acknowledged)
}

pub(super) fn response<T: Serialize>(message: &T) -> Result<RaftResponse, Status> {
    Ok(RaftResponse {
        body: encode(message)?,
    })
}

pub(super) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Status> {
    codec::decode(body).map_err(|_| Status::invalid_argument("the raft message is malformed"))
}

fn encode<T: Serialize>(message: &T) -> Result<Bytes, Status> {
    codec::encode(message).map_err(|_| Status::internal("the raft message cannot be encoded"))
}
