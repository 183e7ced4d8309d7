//! Compares a file with the cluster, and tries each edit on a copy of the state. It proposes nothing.
//!
//! `resources`, `access`, `integrations` and `prune` add the methods for their tables.

use std::{collections::BTreeSet, sync::Arc};

use mainstay_core::{
    ids::{FolderId, ResourceId, SpaceId},
    state::{
        catalog::{AccessEdit, Change, Edit, ResourceParent, RouteKey},
        replica::{Outcome, Replica},
    },
    time::WallTime,
};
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
        consequences,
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
        before,
        plan: Plan::default(),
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
        Ok(()) => Ok(planner.plan),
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
        kind: &'static str,
        name: &str,
        id: Option<ResourceId>,
    ) {
        self.plan.steps.push(Step {
            action,
            kind,
            space: Arc::clone(&self.space_name),
            name: name.to_owned(),
            id,
            edits: Vec::new(),
        });
    }

    /// Starts the step of a table. Returns whether its object is to be written.
    pub(super) fn begin_table(
        &mut self,
        kind: &'static str,
        name: &str,
        id: Option<ResourceId>,
        exists: bool,
    ) -> bool {
        let action = if exists {
            Action::Updated
        } else {
            Action::Created
        };
        self.begin(action, kind, name, id);
        !exists || self.mode == Mode::Apply
    }

    /// Adds an edit to the current step, unless it changes nothing.
    pub(super) fn edit(&mut self, edit: Edit) -> Result<(), Status> {
        let change = Change {
            at: self.now,
            edit,
            operation: None,
        };
        match (self.trial.try_change(&change), self.plan.steps.last_mut()) {
            (Outcome::Refused(refusal), _) => {
                return Err(plan::refused(refusal, &change.edit, self.trial.catalog()));
            }
            (Outcome::Done(_), Some(step)) => step.edits.push(change.edit),
            _ => {}
        }
        Ok(())
    }

    /// A mistyped reference, such as `${secrets.NAME}`, would be a password that every reader of the file knows.
    pub(super) fn check_no_placeholder(&self, password: Option<&str>) -> Result<(), Status> {
        let is_placeholder = |text: &str| text.starts_with("${") && text.ends_with('}');
        if self.mode == Mode::Apply && password.is_some_and(is_placeholder) {
            return Err(Status::invalid_argument(
                "password: expected ${secret.NAME}; if this is the password itself, give its password_hash",
            ));
        }
        Ok(())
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
        self.connections(&folder)
    }

    /// Roles precede the users and issuers that name them. Routes come late, since they let clients in.
    async fn space(&mut self, space: Space<'_>) -> Result<(), Status> {
        self.section(space, Self::integrations, Self::prune_integrations)?;
        if self.prunes(space) {
            self.prune_users(space).await?;
        }
        self.devices(space).await?;
        self.roles(space)?;
        self.users(space).await?;
        self.section(space, Self::issuers, Self::prune_issuers)?;
        self.section(space, Self::set_routes, Self::prune_routes)?;
        if self.prunes(space) {
            self.prune_roles(space)?;
        }
        let suspended = consequences::suspended(&self.before, &self.trial, &space.id);
        self.plan.warnings.extend(suspended);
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
        if set(self, space).is_ok() {
            return prune(self, space);
        }
        self.trial = trial;
        self.plan.steps.truncate(steps);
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
