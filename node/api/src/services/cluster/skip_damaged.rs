//! Drops the messages of spool files that no member can read, so that later ones are delivered: for `mainstay cluster skip-damaged`.

use mainstay_core::state::{
    replica::{Command, FeatureLevel, Outcome},
    spools::ChunkInfo,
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
    let mut lost: Vec<Vec<ChunkInfo>> = Vec::new();
    for check in raft.check_chunks().await {
        lost.push(check.lost.map_err(|error| {
            Status::failed_precondition(format!(
                "{} could not check its spool files ({}), and may have intact copies; start it, or remove it from the cluster",
                check.name,
                error.message()
            ))
        })?);
    }
    let state = control.linearizable_state().await?;
    let chunks = state.spools().chunks().map(|chunk| *chunk.info());
    let is_lost_everywhere =
        |chunk: &ChunkInfo| !lost.is_empty() && lost.iter().all(|own| own.contains(chunk));
    let mut files = Vec::new();
    for chunk in chunks.filter(is_lost_everywhere).collect::<Vec<_>>() {
        if !request.dry_run
            && let Outcome::Refused(refusal) = control.propose(Command::SkipChunk(chunk)).await?
        {
            return Err(Status::unavailable(refusal.to_string()));
        }
        let partition = state.spools().partition(chunk.partition);
        files.push(SkippedFile {
            owner: name_of(&state, chunk.partition.spool),
            messages: partition.map_or(0, |partition| {
                signed(partition.pending_in(&[chunk.offsets()]))
            }),
        });
    }
    Ok(SkipDamagedResponse { files })
}
