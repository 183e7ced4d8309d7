//! The edits that a file needs, table by table: proposes them, and lists them for the caller.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::future::join_all;
use mainstay_core::{
    ids::{LogPosition, ResourceId, SpaceId},
    limits::SPACE_INTEGRATIONS,
    state::{
        catalog::{AccessEdit, Catalog, Change, Conflict, Edit},
        config_file::{FileCommand, ObjectChange, ObjectKey, OmittedKeys},
        replica::{Command, Outcome, Refusal, Replica},
    },
};
use mainstay_proto::{
    internal::v1::Seeded,
    mainstay::v1::{AppliedChange, ApplyResponse, applied_change::Action},
};
use tonic::Status;

use crate::{
    cluster_state::ClusterState,
    context::{access_conflict, conflict, managed, to_proto::quoted},
};

/// Users or devices that are proposed at once. As for an import, this leaves room in the lanes for clients.
const IN_FLIGHT: usize = 256;
/// Further warnings are only counted.
const MAX_WARNINGS: usize = 200;

#[derive(Default)]
pub(super) struct Plan {
    /// The folder, as `node seed` shows it.
    pub(super) folder: Seeded,
    pub(super) steps: Vec<Step>,
    pub(super) warnings: Vec<String>,
    /// The registries and brokers with `prune = true`.
    pub(super) pruned: Vec<SpaceId>,
    /// The replicated state keeps the changes from discarding messages. It does not for `node seed`, or below feature level 9.
    pub(super) is_guarded: bool,
    /// The state that the plan was made from.
    pub(super) before: Arc<Replica>,
    /// The state that the plan expects to leave.
    pub(super) result: Replica,
}

/// One table of the file, or one object that is pruned.
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) kind: &'static str,
    pub(super) object: ObjectKey,
    pub(super) omitted: OmittedKeys,
    pub(super) space: Arc<str>,
    pub(super) name: String,
    pub(super) id: Option<ResourceId>,
    /// Those of a pruned object count only in a plan that is not guarded.
    pub(super) edits: Vec<Edit>,
    /// The keys that an update changes.
    pub(super) keys: Vec<String>,
    /// What the plan expects; a pruned object may be spared.
    pub(super) is_change: bool,
    /// It is proposed even without edits, since the state has a deferral or a difference for the object.
    pub(super) is_tracked: bool,
    /// The file lists an object whose deletion or change is deferred, and so withdraws or renews the deferral.
    pub(super) meets_deferral: bool,
}

impl Plan {
    pub(super) fn tables(&self) -> impl Iterator<Item = &Step> {
        self.steps
            .iter()
            .filter(|step| step.action != Action::Deleted)
    }

    /// Adds each change to `done` once it has begun to take effect, so that a failure is audited with what it leaves behind.
    /// `version` is that of the watched file, or the position of another file's lock.
    pub(super) async fn execute(
        &self,
        cluster: &dyn ClusterState,
        version: Option<LogPosition>,
        may_continue: &(dyn Fn() -> bool + Sync),
        done: &mut Vec<AppliedChange>,
    ) -> Result<(), Status> {
        let steps = self.steps.iter();
        let steps = Vec::from_iter(steps.filter(|step| !step.edits.is_empty() || step.is_tracked));
        let runs = steps.chunk_by(|a, b| a.is_independent_of(b));
        for batch in Vec::from_iter(runs.flat_map(|run| run.chunks(IN_FLIGHT))) {
            // Every node must route to a renamed integration or stream before the old one goes.
            if matches!(
                (batch[0].kind, batch[0].action),
                ("integration" | "stream", Action::Deleted)
            ) && !done.is_empty()
            {
                cluster.wait_for_all_nodes().await?;
            }
            let mut failure = None;
            if may_continue() {
                let proposals = batch
                    .iter()
                    .map(|step| step.propose(cluster, self.is_guarded, version));
                let results = join_all(Vec::from_iter(proposals)).await;
                for (step, (change, result)) in batch.iter().zip(results) {
                    done.extend(change);
                    failure = failure.or(self.check_current(step, cluster).and(result).err());
                }
            } else {
                failure = Some(Status::aborted("this node is no longer the leader"));
            }
            if let Some(status) = failure {
                let all = steps.iter().filter(|step| step.is_change).count();
                let (cause, made) = (status.message(), done.len());
                let message = format!("stopped after {made} of {all} changes: {cause}");
                return Err(Status::new(status.code(), message));
            }
        }
        // Also without changes: an earlier attempt may have failed while a node still had to close connections.
        Ok(cluster.wait_for_all_nodes().await?)
    }

    /// After a step: fails if the leader has continued the object's deferred change since the plan was made, which the step's
    /// edits do not undo. A new plan cannot fail in the same way, since the deferral is gone.
    fn check_current(&self, step: &Step, cluster: &dyn ClusterState) -> Result<(), Status> {
        if !step.meets_deferral {
            return Ok(());
        }
        let (state, object) = (cluster.newest(), &step.object);
        if state.managed().deferred.contains_key(object)
            || state.object_values(object) == self.result.object_values(object)
        {
            return Ok(());
        }
        Err(Status::aborted(format!(
            "{} {}: a deferred change took effect during the request",
            step.kind,
            quoted(&step.name)
        )))
    }

    /// `state` is from after the changes.
    pub(super) fn response(&self, changes: Vec<AppliedChange>, state: &Replica) -> ApplyResponse {
        let state = if self.is_guarded { state } else { &self.result };
        let deferred = self.steps.iter().filter_map(|step| {
            let found = managed::deferred(state, &step.object)?;
            let name = managed::name(state.catalog(), &step.object);
            Some(match (step.action, self.is_guarded) {
                (Action::Deleted, true) if step.kind != "role" => {
                    format!("{name}: {}; `{}` discards them", found.cause, found.command)
                }
                (_, true) => format!("{name}: {}", found.cause),
                (_, false) => format!(
                    "{name}: {}, but only by a run at feature level 9",
                    found.cause
                ),
            })
        });
        let mut warnings = Vec::from_iter(deferred.chain(self.warnings.iter().cloned()));
        if warnings.len() > MAX_WARNINGS {
            let more = warnings.drain(MAX_WARNINGS..).count();
            warnings.push(format!("{more} more warnings are not shown"));
        }
        // A second plan finds the changes of the first one done.
        let name = |change: AppliedChange| (change.kind, change.space, change.name, change.id);
        let changed: BTreeSet<_> = changes.iter().cloned().map(name).collect();
        let was_changed = |step: &Step| {
            step.change(true)
                .is_some_and(|one| changed.contains(&name(one)))
        };
        let unchanged = self
            .tables()
            .filter(|step| !step.is_change && !was_changed(step))
            .count();
        ApplyResponse {
            changes,
            unchanged: i32::try_from(unchanged).unwrap_or(i32::MAX),
            warnings,
            plan_id: String::new(),
        }
    }

    /// Without the IDs of new objects, which a real run would choose again.
    pub(super) fn preview(&self) -> ApplyResponse {
        let changes = self
            .steps
            .iter()
            .filter_map(|step| step.change(step.is_change));
        let mut response = self.response(changes.collect(), &self.result);
        for change in &mut response.changes {
            if change.action() == Action::Created {
                change.id.clear();
            }
        }
        response
    }

    /// For a file that is not the watched one, whose changes are edits by hand.
    pub(super) fn warn_if_managed(&mut self) {
        let (state, catalog) = (&self.result, self.result.catalog());
        let is_managed =
            |object| state.managed().listed.contains_key(object) || state.would_prune(object);
        let changed = self
            .steps
            .iter()
            .filter(|step| step.is_change && is_managed(&step.object));
        let warnings = changed.filter(|_| state.watched_file().is_watched()).map(|step| {
            let name = managed::name(catalog, &step.object);
            format!("{name}: the watched file manages it, and that file's next change will undo this")
        });
        self.warnings.extend(warnings);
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
}

impl Step {
    /// An update of a device may free a login name or a certificate for the next one.
    fn is_independent_of(&self, next: &Self) -> bool {
        (self.kind, self.action) == (next.kind, next.action)
            && match (self.kind, self.action) {
                ("device", Action::Updated) => self.edits.is_empty() && next.edits.is_empty(),
                ("user" | "device", _) | ("integration", Action::Deleted) => true,
                _ => false,
            }
    }

    /// Also returns the change, if any part of it was made.
    async fn propose(
        &self,
        cluster: &dyn ClusterState,
        is_guarded: bool,
        version: Option<LogPosition>,
    ) -> (Option<AppliedChange>, Result<(), Status>) {
        let at = cluster.now();
        // Revocations can be too many for one entry, and neither discard messages nor undo an edit.
        let (plain, guarded): (Vec<_>, Vec<_>) = self.edits.iter().cloned().partition(|edit| {
            !is_guarded
                || matches!(edit, Edit::Access(edit) if matches!(**edit, AccessEdit::Revoke { .. }))
        });
        let change = match self.action {
            Action::Deleted => ObjectChange::Prune,
            _ => ObjectChange::Write(guarded),
        };
        let object = self.object.clone();
        let guarded = is_guarded.then(|| {
            Command::File(Box::new(FileCommand::Change {
                version,
                at,
                object,
                change,
            }))
        });
        let plain = plain.into_iter().map(|edit| {
            Command::Change(Box::new(Change {
                at,
                edit,
                operation: None,
            }))
        });
        let mut is_made = false;
        for command in Vec::from_iter(guarded.into_iter().chain(plain)) {
            let status = match cluster.propose_command(command).await {
                Ok(Outcome::Done(_)) => {
                    is_made = true;
                    continue;
                }
                Ok(Outcome::Unchanged) => continue,
                Ok(Outcome::Refused(refusal)) => {
                    refused(refusal, self.edits.first(), cluster.newest().catalog())
                }
                Err(unavailable) => unavailable.into(),
            };
            let message = format!("{} {}: {}", self.kind, quoted(&self.name), status.message());
            let change = self.change(true).filter(|_| is_made);
            return (change, Err(Status::new(status.code(), message)));
        }
        (
            self.change(is_made && (is_guarded || self.is_change)),
            Ok(()),
        )
    }

    /// A pruned device, and a user that is spared instead of deleted, are updated: they are disabled.
    fn change(&self, is_made: bool) -> Option<AppliedChange> {
        let (action, keys) = match self.action {
            Action::Deleted if is_made => (Action::Deleted, Vec::new()),
            Action::Deleted if !self.keys.is_empty() => (Action::Updated, self.keys.clone()),
            action if is_made => (action, self.keys.clone()),
            _ => return None,
        };
        Some(AppliedChange {
            action: action.into(),
            kind: self.kind.into(),
            space: self.space.to_string(),
            name: self.name.clone(),
            id: self.id.map(|id| id.to_string()).unwrap_or_default(),
            keys,
        })
    }
}

pub(super) fn refused(refusal: Refusal, edit: Option<&Edit>, catalog: &Catalog) -> Status {
    match (refusal, edit) {
        (Refusal::Conflict(Conflict::Stale), _) => Status::aborted(refusal.to_string()),
        (
            Refusal::Conflict(conflict),
            Some(Edit::Access(edit) | Edit::AccessIfUnchanged(edit, _)),
        ) => access_conflict::status(conflict, edit, catalog),
        (Refusal::Conflict(found), Some(Edit::Stream(edit))) => {
            // A file has no such key.
            let status = conflict::of_stream(found, edit);
            Status::new(
                status.code(),
                status.message().trim_start_matches("space_id: "),
            )
        }
        (
            Refusal::Conflict(Conflict::TooMany),
            Some(Edit::Integration(_) | Edit::IntegrationIfUnchanged(..)),
        ) => Status::failed_precondition(format!(
            "a registry or broker has at most {SPACE_INTEGRATIONS} integrations"
        )),
        (Refusal::Conflict(Conflict::IdTaken | Conflict::NameTaken { .. }), _) => {
            Status::already_exists(refusal.to_string())
        }
        _ => Status::failed_precondition(refusal.to_string()),
    }
}
