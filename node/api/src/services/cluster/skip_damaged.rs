//! Drops the messages of spool files that no member can read, so that later ones are delivered: for `mainstay cluster skip-damaged`.

use std::collections::{BTreeMap, BTreeSet};

use mainstay_core::{
    ids::NodeId,
    state::{
        replica::{Command, FeatureLevel, Outcome},
        spools::ChunkInfo,
    },
};
use mainstay_proto::mainstay::v1::{SkipDamagedRequest, SkipDamagedResponse, SkippedFile};
use tonic::Status;

use crate::{
    cluster::{control, raft::RaftHandle},
    context::{stalls::name_of, to_proto::signed},
};

pub(super) async fn skip(
    control: &control::Handle,
    raft: &RaftHandle,
    request: SkipDamagedRequest,
) -> Result<SkipDamagedResponse, Status> {
    // Raft's copy of the level is up to a second old.
    let needed = FeatureLevel::RELEASE_0_4;
    if control.state().level() < needed
        && let Some(objection) = raft.level_objection(needed).await
    {
        return Err(Status::failed_precondition(objection));
    }
    let mut lost: BTreeMap<NodeId, Vec<ChunkInfo>> = BTreeMap::new();
    for check in raft.check_chunks().await {
        let own = check.lost.map_err(|error| {
            Status::failed_precondition(format!(
                "{} could not check its spool files ({}), and may have intact copies; start it, or remove it from the cluster",
                check.name,
                error.message()
            ))
        })?;
        lost.insert(check.node, own);
    }
    let state = control.linearizable_state().await?;
    let is_lost_everywhere = |chunk: &&ChunkInfo| {
        let group = state.data_groups().group_of(chunk.partition);
        let is_host = |node| group.is_none_or(|group| group.replicas.on(node).is_some());
        lost.iter()
            .all(|(node, own)| own.contains(chunk) || !is_host(*node))
    };
    let chunks = lost.values().flatten().filter(is_lost_everywhere);
    let chunks: BTreeSet<ChunkInfo> = chunks.copied().collect();
    let mut files = Vec::new();
    for chunk in chunks {
        let partition = raft.read_partition(&state, chunk.partition).await?;
        let messages = partition.map_or(0, |partition| partition.pending_in(&[chunk.offsets()]));
        // Only an older snapshot names it.
        if messages == 0 {
            continue;
        }
        if !request.dry_run {
            if let Outcome::Refused(refusal) = control.propose(Command::SkipChunk(chunk)).await? {
                return Err(Status::unavailable(refusal.to_string()));
            }
            // Waits until a data group has dropped the messages.
            raft.read_partition(&control.state(), chunk.partition)
                .await?;
        }
        files.push(SkippedFile {
            owner: name_of(&state, chunk.partition.spool),
            messages: signed(messages),
        });
    }
    Ok(SkipDamagedResponse { files })
}
