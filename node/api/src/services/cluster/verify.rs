//! Compares the states of all members, and has them read their spool files: for `mainstay cluster verify`.

use mainstay_proto::mainstay::v1::{VerifiedMember, VerifyClusterResponse};
use tonic::{Code, Status};

use crate::cluster::raft::{ChunkCheck, MemberResult, RaftHandle, Verdict};

pub(super) async fn verify(raft: &RaftHandle) -> Result<VerifyClusterResponse, Status> {
    let (result, files) = tokio::join!(raft.verify(), raft.check_chunks());
    let result = result.map_err(|error| Status::unavailable(error.to_string()))?;
    let member = |one: MemberResult| {
        let check = files.iter().find(|check| check.node == one.node);
        // A release before 0.4.0 does not know the call.
        let error = check.and_then(|check| check.lost.as_ref().err());
        let error = error.filter(|error| error.code() != Code::Unimplemented);
        let (result, reason) = match (&one.verdict, error) {
            (Verdict::Consistent, Some(error)) => (
                "unchecked",
                format!("cannot check its spool files: {}", error.message()),
            ),
            (verdict, _) => (
                verdict.label(),
                verdict.reason().unwrap_or_default().to_owned(),
            ),
        };
        VerifiedMember {
            name: one.name,
            id: one.node.0,
            result: result.to_owned(),
            digest: one.digest.map(|one| one.to_string()).unwrap_or_default(),
            reason,
        }
    };
    let mut members: Vec<VerifiedMember> = result.members.into_iter().map(member).collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    let mut warnings = raft.consistency_warnings();
    for warning in result.group_warnings {
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
    warnings.extend(files.iter().filter_map(file_warning));
    Ok(VerifyClusterResponse {
        index: result.index.0,
        members,
        warnings,
    })
}

fn file_warning(check: &ChunkCheck) -> Option<String> {
    let count = check.lost.as_ref().ok()?.len();
    (count > 0).then(|| {
        format!(
            "{} has missing or damaged spool files ({count}), which its log names and any peer can supply: check its disk, and verify again; if no \
             node has the files, `mainstay cluster skip-damaged` drops their messages",
            check.name
        )
    })
}
