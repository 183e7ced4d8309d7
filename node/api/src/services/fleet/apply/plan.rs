//! The edits that a file needs, table by table: proposes them, and lists them for the caller.

use std::sync::Arc;

use futures_util::future::join_all;
use mainstay_core::{
    ids::ResourceId,
    limits::SPACE_INTEGRATIONS,
    state::{
        catalog::{Catalog, Change, Conflict, Edit},
        replica::{Outcome, Refusal},
    },
};
use mainstay_proto::{
    internal::v1::Seeded,
    mainstay::v1::{AppliedChange, ApplyResponse, applied_change::Action},
};
use tonic::Status;

use crate::{
    cluster_state::ClusterState,
    context::{access_conflict, to_proto::quoted},
};

/// Users or devices that are proposed at once. As for an import, this leaves room in the lanes for clients.
const IN_FLIGHT: usize = 256;

#[derive(Default)]
pub(super) struct Plan {
    /// The folder, as `node seed` shows it.
    pub(super) folder: Seeded,
    pub(super) steps: Vec<Step>,
    pub(super) warnings: Vec<String>,
}

/// One table of the file, or one object that is pruned. It is unchanged if it has no edits.
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) kind: &'static str,
    pub(super) space: Arc<str>,
    pub(super) name: String,
    pub(super) id: Option<ResourceId>,
    pub(super) edits: Vec<Edit>,
}

impl Plan {
    pub(super) fn has_changes(&self) -> bool {
        self.changed().next().is_some()
    }

    /// Adds each change to `done` once it has begun to take effect, so that a failure is audited with what it leaves behind.
    pub(super) async fn execute(
        &self,
        cluster: &dyn ClusterState,
        may_continue: &(dyn Fn() -> bool + Sync),
        done: &mut Vec<AppliedChange>,
    ) -> Result<(), Status> {
        let steps = Vec::from_iter(self.changed());
        let runs = steps.chunk_by(|a, b| a.is_independent_of(b));
        for batch in Vec::from_iter(runs.flat_map(|run| run.chunks(IN_FLIGHT))) {
            let mut failure = None;
            if may_continue() {
                let proposals = Vec::from_iter(batch.iter().map(|step| step.propose(cluster)));
                for (step, (edits, result)) in batch.iter().zip(join_all(proposals).await) {
                    done.extend((edits > 0).then(|| step.change()));
                    failure = failure.or(result.err());
                }
            } else {
                failure = Some(Status::aborted("this node is no longer the leader"));
            }
            if let Some(status) = failure {
                let (cause, made, all) = (status.message(), done.len(), steps.len());
                let message = format!("stopped after {made} of {all} changes: {cause}");
                return Err(Status::new(status.code(), message));
            }
        }
        // Also without changes: an earlier attempt may have failed while a node still had to close connections.
        Ok(cluster.wait_for_all_nodes().await?)
    }

    pub(super) fn response(&self) -> ApplyResponse {
        let unchanged = self.steps.len() - self.changed().count();
        ApplyResponse {
            changes: self.changed().map(Step::change).collect(),
            unchanged: i32::try_from(unchanged).unwrap_or(i32::MAX),
            warnings: self.warnings.clone(),
        }
    }

    /// Without the IDs of new objects, which a real run would choose again.
    pub(super) fn preview(&self) -> ApplyResponse {
        let mut response = self.response();
        for change in &mut response.changes {
            if change.action() == Action::Created {
                change.id.clear();
            }
        }
        response
    }

    pub(super) fn seeded(&self) -> Vec<Seeded> {
        let rows = self.steps.iter().map(|step| Seeded {
            kind: step.kind.into(),
            name: step.name.clone(),
            id: step.id.map(|id| id.to_string()).unwrap_or_default(),
            created: !step.edits.is_empty(),
        });
        std::iter::once(self.folder.clone()).chain(rows).collect()
    }

    fn changed(&self) -> impl Iterator<Item = &Step> {
        self.steps.iter().filter(|step| !step.edits.is_empty())
    }
}

impl Step {
    /// An update of a device may free a login name or a certificate for the next one.
    fn is_independent_of(&self, next: &Self) -> bool {
        (self.kind, self.action) == (next.kind, next.action)
            && matches!(
                (self.kind, self.action),
                ("user", _) | ("device", Action::Created)
            )
    }

    /// Also returns how many edits were made.
    async fn propose(&self, cluster: &dyn ClusterState) -> (usize, Result<(), Status>) {
        for (made, edit) in self.edits.iter().enumerate() {
            let change = Change {
                at: cluster.now(),
                edit: edit.clone(),
                operation: None,
            };
            let status = match cluster.propose(change).await {
                Ok(Outcome::Done(_) | Outcome::Unchanged) => continue,
                Ok(Outcome::Refused(refusal)) => refused(refusal, edit, cluster.newest().catalog()),
                Err(unavailable) => unavailable.into(),
            };
            let message = format!("{} {}: {}", self.kind, quoted(&self.name), status.message());
            return (made, Err(Status::new(status.code(), message)));
        }
        (self.edits.len(), Ok(()))
    }

    fn change(&self) -> AppliedChange {
        AppliedChange {
            action: self.action.into(),
            kind: self.kind.into(),
            space: self.space.to_string(),
            name: self.name.clone(),
            id: self.id.map(|id| id.to_string()).unwrap_or_default(),
        }
    }
}

pub(super) fn refused(refusal: Refusal, edit: &Edit, catalog: &Catalog) -> Status {
    match (refusal, edit) {
        (Refusal::Conflict(conflict), Edit::Access(edit)) => {
            access_conflict::status(conflict, edit, catalog)
        }
        (Refusal::Conflict(Conflict::TooMany), Edit::Integration(_)) => {
            Status::failed_precondition(format!(
                "a registry or broker has at most {SPACE_INTEGRATIONS} integrations"
            ))
        }
        (Refusal::Conflict(Conflict::IdTaken | Conflict::NameTaken { .. }), _) => {
            Status::already_exists(refusal.to_string())
        }
        (Refusal::Conflict(Conflict::Stale), _) => Status::aborted(refusal.to_string()),
        _ => Status::failed_precondition(refusal.to_string()),
    }
}
