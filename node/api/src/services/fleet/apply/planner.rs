//! Compares a file with the cluster, and tries each edit on a copy of the state. It proposes nothing.
//!
//! `resources`, `access`, `integrations`, `streams`, `prune`, `restrictions` and `leftovers` add the methods for their tables.
//! `order` and `reopening` check the steps together.

use std::{collections::BTreeSet, sync::Arc};

use mainstay_core::{
    ids::{FolderId, ResourceId, SpaceId},
    state::{
        catalog::{AccessEdit, Change, Edit, Resource, ResourceParent, RouteKey},
        config_file::{Deferral, ObjectChange, ObjectKey, OmittedKeys},
        replica::{FeatureLevel, Outcome, Replica},
    },
    time::WallTime,
};
use mainstay_files::secret;
use mainstay_proto::{internal::v1::Seeded, mainstay::v1::applied_change::Action};
use tonic::Status;

use super::{
    document::Document,
    file::SpaceTables,
    place::Place,
    plan::{self, Plan, Step},
};
use crate::{
    context::{
        api_context::{ApiContext, new_id},
        consequences, managed, secret_lookalikes,
    },
    services::access,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// Creates, updates and prunes.
    Apply,
    /// Leaves existing objects as they are, except that it adds revocations and login names and disables devices.
    Seed,
}

pub(super) struct Planner<'a> {
    pub(super) context: &'a ApiContext,
    pub(super) document: &'a Document,
    pub(super) mode: Mode,
    pub(super) now: WallTime,
    pub(super) before: Arc<Replica>,
    /// With the edits so far.
    pub(super) trial: Replica,
    pub(super) plan: Plan,
    /// The table that is being planned, and that an error names.
    pub(super) place: Place,
    pub(super) space_name: Arc<str>,
    /// The registries, brokers and devices so far.
    pub(super) resources: BTreeSet<ResourceId>,
    /// Those of the whole file, since a route can move to another space.
    pub(super) routes: BTreeSet<RouteKey>,
    /// The new transforms, and the first table that has each.
    pub(super) transforms: Vec<(Place, String)>,
}

/// A registry or broker, and its tables.
#[derive(Clone, Copy)]
pub(super) struct Space<'a> {
    pub(super) id: SpaceId,
    pub(super) place: Place,
    pub(super) tables: &'a SpaceTables,
}

type Section<P> = fn(&mut P, Space<'_>) -> Result<(), Status>;

pub(super) async fn plan(
    context: &ApiContext,
    document: &Document,
    mode: Mode,
) -> Result<Plan, Status> {
    let before = context.cluster().read().await?;
    let mut planner = Planner {
        context,
        document,
        mode,
        now: context.cluster().now(),
        trial: Replica::clone(&before),
        plan: Plan {
            is_guarded: mode == Mode::Apply && before.level() >= FeatureLevel::RELEASE_0_5,
            ..Plan::default()
        },
        before,
        place: Place::default(),
        space_name: "".into(),
        resources: BTreeSet::new(),
        routes: BTreeSet::new(),
        transforms: Vec::new(),
    };
    let planned = async {
        planner.file().await?;
        planner.check_transforms().await
    };
    match planned.await {
        Ok(()) => Ok(planner.finish()),
        Err(status) => Err(planner.place.error(&document.text, &status)),
    }
}

/// A second table for the same object would be ignored, or would undo the first.
pub(super) fn check_unique(is_first: bool) -> Result<(), Status> {
    let repeated = || Status::invalid_argument("an earlier table already defines it");
    is_first.then_some(()).ok_or_else(repeated)
}

impl Planner<'_> {
    /// Starts the step to which the next edits belong.
    pub(super) fn begin(
        &mut self,
        action: Action,
        object: ObjectKey,
        name: &str,
        id: Option<ResourceId>,
    ) -> &mut Step {
        let index = self.plan.steps.len();
        self.plan.steps.push(Step {
            action,
            kind: object.kind(),
            object,
            omitted: OmittedKeys::default(),
            space: Arc::clone(&self.space_name),
            name: name.to_owned(),
            id,
            edits: Vec::new(),
            keys: Vec::new(),
            is_change: false,
            is_tracked: false,
            meets_deferral: false,
        });
        &mut self.plan.steps[index]
    }

    /// Starts the step of a table. Returns whether its object is to be written.
    pub(super) fn begin_table(
        &mut self,
        object: ObjectKey,
        id: Option<ResourceId>,
        exists: bool,
    ) -> bool {
        let action = if exists {
            Action::Updated
        } else {
            Action::Created
        };
        let (managed, is_guarded) = (self.trial.managed(), self.plan.is_guarded);
        let resumes = is_guarded && managed.deferred.contains_key(&object);
        let is_tracked = resumes || is_guarded && managed.edited.contains_key(&object);
        if resumes {
            let listed = ObjectChange::Write(Vec::new());
            self.trial.try_file_change(self.now, &object, &listed);
        }
        let name = object.name().to_owned();
        let step = self.begin(action, object, &name, id);
        (step.is_change, step.is_tracked, step.meets_deferral) = (resumes, is_tracked, resumes);
        !exists || self.mode == Mode::Apply
    }

    /// Changes the current step.
    pub(super) fn amend(&mut self, change: impl FnOnce(&mut Step)) {
        self.plan.steps.last_mut().map(change);
    }

    /// Adds an edit to the current step, unless it changes nothing.
    pub(super) fn edit(&mut self, edit: Edit) -> Result<(), Status> {
        let warnings = secret_lookalikes::check(&self.trial, &edit)?;
        self.warn_of_step(warnings);
        let edit = self.trial.if_unchanged(edit);
        let Some(step) = self.plan.steps.last_mut() else {
            return Ok(());
        };
        let outcome = if self.plan.is_guarded {
            let change = ObjectChange::Write(vec![edit.clone()]);
            self.trial.try_file_change(self.now, &step.object, &change)
        } else {
            self.trial.try_change(&Change {
                at: self.now,
                edit: edit.clone(),
                operation: None,
            })
        };
        match outcome {
            Outcome::Refused(refusal) => {
                return Err(plan::refused(refusal, Some(&edit), self.trial.catalog()));
            }
            Outcome::Done(_) => {
                step.edits.push(edit);
                step.is_change = true;
            }
            Outcome::Unchanged => {}
        }
        Ok(())
    }

    /// Refuses a new password that is a mistyped reference, and returns a warning for one that may be.
    pub(super) async fn check_password(
        &self,
        password: Option<&str>,
        present: Option<&Resource>,
    ) -> Result<Option<String>, Status> {
        // The passwords of existing firmware may have anything in their middle.
        let is_suspect = |text: &&str| {
            self.mode == Mode::Apply
                && text.trim_start().starts_with(['$', '{', '#'])
                && secret::lookalike(text).is_some()
                && !self.document.passwords.iter().any(|(_, read)| read == text)
        };
        let Some(text) = password.filter(is_suspect) else {
            return Ok(None);
        };
        let stored = present.map_or(&[][..], |present| &present.passwords);
        match self.context.hasher().find(text.as_bytes(), stored).await? {
            Some(_) => Ok(None),
            None => secret_lookalikes::check_secret("password", text).map_err(|_| {
                Status::invalid_argument("password: expected ${secret.NAME}; if this is the password itself, give its password_hash")
            }),
        }
    }

    /// Adds warnings about the object of the current step.
    pub(super) fn warn_of_step(&mut self, warnings: impl IntoIterator<Item = String>) {
        for text in warnings {
            if let Some(step) = self.plan.steps.last() {
                let (kind, name) = (step.kind, step.object.name().to_owned());
                self.warn(kind, &name, &text);
            }
        }
    }

    /// Names the keys that each update changes.
    fn finish(mut self) -> Plan {
        if !self.plan.is_guarded {
            let lowered = consequences::of_integrations(&self.before, &self.trial, |_| true);
            self.plan.warnings.extend(lowered);
        }
        let replays = consequences::of_replays(&self.before, &self.trial, |_| true);
        self.plan.warnings.extend(replays);
        let steps = self.plan.steps.iter_mut();
        for step in steps.filter(|step| step.is_change && step.action == Action::Updated) {
            // Deferring the same limit again changes nothing.
            let [before, after] = [&*self.before, &self.trial].map(|state| {
                let deferral = state.managed().deferred.get(&step.object).copied();
                (state.object_values(&step.object), deferral)
            });
            let is_limit = matches!(
                after.1,
                Some(Deferral::Limit { .. } | Deferral::Retention { .. })
            );
            step.is_change = !is_limit || before != after;
            let renamed = step.id.and_then(|id| self.before.catalog().get(&id));
            let renamed = renamed.filter(|_| matches!(step.object, ObjectKey::Resource(..)));
            let former = renamed.map(|one| ObjectKey::of_resource(&one.parent, one.name(), one.id));
            let former = former.unwrap_or_else(|| step.object.clone());
            step.keys
                .extend((former != step.object).then(|| "name".to_owned()));
            if let Some((old, new)) =
                (self.before.object_values(&former)).zip(self.trial.object_values(&step.object))
            {
                step.keys.extend(managed::changed_keys(&old, &new));
            }
        }
        (self.plan.before, self.plan.result) = (self.before, self.trial);
        self.plan
    }

    pub(super) fn edit_access(&mut self, edit: AccessEdit) -> Result<(), Status> {
        self.edit(Edit::Access(Box::new(edit)))
    }

    async fn file(&mut self) -> Result<(), Status> {
        let file = &self.document.file;
        if file.is_empty() && self.mode == Mode::Apply {
            self.plan.warnings.push("the file has no tables".to_owned());
            return Ok(());
        }
        let folder = self.folder()?;
        self.plan.folder = Seeded {
            kind: "folder".into(),
            name: String::new(),
            id: folder.to_string(),
            created: !self
                .before
                .catalog()
                .folders()
                .any(|known| *known == folder),
        };
        self.list_routes()?;
        for (kind, place, tables) in Vec::from_iter(file.spaces()) {
            self.place = place;
            if tables.needs_access_level() {
                access::check_level(&self.before)?;
            }
            let id = self
                .resource(parent(kind, &folder), tables.fields(), &tables.labels)
                .await?;
            let id = match kind {
                "registry" => SpaceId::Registry(id),
                _ => SpaceId::Broker(id),
            };
            self.space_name = tables.name.as_str().into();
            self.space(Space { id, place, tables }).await?;
            self.space_name = "".into();
        }
        self.place = Place::default();
        self.check_pruned_routes()?;
        self.connections(&folder)
    }

    /// Roles precede the users and issuers that name them. Routes come late, since they let clients in.
    async fn space(&mut self, space: Space<'_>) -> Result<(), Status> {
        self.section(space, Self::integrations, Self::prune_integrations)?;
        self.section(space, Self::streams, Self::prune_streams)?;
        if self.prunes(space) {
            self.plan.pruned.push(space.id);
            self.prune_users(space).await?;
        }
        self.devices(space).await?;
        if self.prunes(space) {
            self.prune_devices(space).await?;
        }
        let first_role = self.plan.steps.len();
        self.roles(space)?;
        self.users(space).await?;
        self.section(space, Self::issuers, Self::prune_issuers)?;
        self.place = space.place;
        self.check_pruned_issuers(space.id)?;
        self.order_roles(space.id, first_role)?;
        self.section(space, Self::set_routes, Self::prune_routes)?;
        if self.prunes(space) {
            self.prune_roles(space)?;
        }
        let suspended = consequences::suspended(&self.before, &self.trial, &space.id);
        self.plan.warnings.extend(suspended);
        if self.mode == Mode::Apply {
            self.warn_of_leftovers(space);
        }
        Ok(())
    }

    /// Prunes last, so that a replacement leaves no gap, unless only pruning makes room under a limit.
    fn section(
        &mut self,
        space: Space<'_>,
        set: Section<Self>,
        prune: Section<Self>,
    ) -> Result<(), Status> {
        if !self.prunes(space) {
            return set(self, space);
        }
        let (trial, steps) = (self.trial.clone(), self.plan.steps.len());
        let warnings = self.plan.warnings.len();
        if set(self, space).is_ok() {
            return prune(self, space);
        }
        self.trial = trial;
        self.plan.steps.truncate(steps);
        self.plan.warnings.truncate(warnings);
        prune(self, space)?;
        set(self, space)
    }

    pub(super) fn prunes(&self, space: Space<'_>) -> bool {
        self.mode == Mode::Apply && space.tables.prune
    }

    /// Without the key, a file must find its folder again after a tenant has got one that sorts before it.
    fn folder(&self) -> Result<FolderId, Status> {
        let (file, catalog) = (&self.document.file, self.before.catalog());
        if let Some(given) = &file.folder {
            let parsed = given.parse::<FolderId>();
            return parsed.map_err(|error| Status::invalid_argument(error.to_string()));
        }
        let mut folders = BTreeSet::from_iter(catalog.folders());
        if self.mode == Mode::Apply {
            let connections = self.before.integrations().connections();
            folders.extend(connections.map(|one| &one.folder));
        } else {
            folders = catalog.folders().take(1).collect();
        }
        if folders.len() > 1 {
            folders.retain(|folder| {
                let mut spaces = file.spaces();
                spaces
                    .any(|(kind, _, one)| catalog.named(&parent(kind, folder), &one.name).is_some())
            });
            if folders.len() != 1 {
                return Err(Status::failed_precondition(
                    "folder: the cluster has several folders; put folder = \"ID\" at the top of the file",
                ));
            }
        }
        match folders.first() {
            Some(folder) => Ok(FolderId::clone(folder)),
            None => Ok(FolderId::from(new_id()?)),
        }
    }
}

fn parent(kind: &str, folder: &FolderId) -> ResourceParent {
    match kind {
        "registry" => ResourceParent::Registry(folder.clone()),
        _ => ResourceParent::Broker(folder.clone()),
    }
}
