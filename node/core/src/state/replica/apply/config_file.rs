//! Applies the commands of files, and records how edits by hand make the cluster differ from the watched file.

mod devices;

use std::sync::Arc;

use crate::{
    ids::LogPosition,
    state::{
        catalog::{
            AccessEdit, Change, Conflict, Edit, FileVersions, IdentitySettings, IdentityUpdate,
        },
        config_file::{
            AppliedVersion, Deferral, FileCommand, FileCopy, FileLock, HandEdit, NodeReport,
            ObjectChange, ObjectKey, ObjectValues, Start, VersionState,
        },
        replica::{FeatureLevel, Outcome, Refusal, Replica, apply::CommandContext},
    },
    time::WallTime,
};

const STALE: Outcome = Outcome::Refused(Refusal::Conflict(Conflict::Stale));

impl Replica {
    /// As [`Self::try_change`].
    pub fn try_file_change(
        &mut self,
        at: WallTime,
        object: &ObjectKey,
        change: &ObjectChange,
    ) -> Outcome {
        self.try_command(|state, step| state.change_object(step, at, object, change))
    }

    /// For a restored state that no node runs yet. The nodes' files may be what made the restore necessary.
    pub fn hold_watched_file(&mut self) {
        self.file_lock = None;
        if self.level >= FeatureLevel::RELEASE_0_4 {
            self.file_versions = Arc::new(FileVersions::restored());
            self.watched_file = Arc::default();
        }
    }

    /// Whether a node that is up holds the lock of files.
    pub fn is_applying_file(&self) -> bool {
        self.file_lock
            .is_some_and(|lock| self.nodes.running_slot(lock.holder).is_some())
    }

    pub fn version_state(&self, copy: &FileCopy) -> VersionState {
        self.watched_file
            .state_of(copy, self.file_versions.is_restored())
    }

    /// `None` if the object does not exist.
    pub fn object_values(&self, object: &ObjectKey) -> Option<ObjectValues> {
        object.values(&self.catalog, &self.integrations, &self.streams)
    }

    /// The values that the watched file decides; `None` if the object does not exist.
    pub fn managed_values(&self, object: &ObjectKey) -> Option<ObjectValues> {
        let omitted = self.managed.listed.get(object).copied();
        let mut values = self.object_values(object)?;
        // An edit by hand that sets a deferred limit is no difference from the file.
        if let Some((_, wanted)) = self.deferred_retention(object) {
            values.add_stream(&wanted);
        }
        match self.managed.deferred.get(object).copied() {
            Some(Deferral::Limit {
                backlog_bytes,
                at_limit,
            }) => values.add_limit(backlog_bytes, at_limit),
            Some(Deferral::Hold { has_label }) => values.end_hold(has_label),
            _ => {}
        }
        Some(values.without(omitted.unwrap_or_default()))
    }

    pub(super) fn file_command(
        &mut self,
        step: &mut CommandContext<'_>,
        command: &FileCommand,
    ) -> Outcome {
        let done = Outcome::Done(step.position);
        let begun = self.watched_file.applied().map(|applied| applied.begun);
        let locked_at = self.file_lock.map(|lock| lock.position);
        match command {
            _ if self.level < FeatureLevel::RELEASE_0_5 => STALE,
            FileCommand::Lock { .. }
                if self.level < FeatureLevel::RELEASE_0_6 || self.is_applying_file() =>
            {
                STALE
            }
            FileCommand::Lock { run } => {
                self.file_lock = Some(FileLock {
                    run: *run,
                    holder: step.incarnation,
                    position: step.position,
                });
                done
            }
            FileCommand::Unlock { run } => {
                self.file_lock.take_if(|lock| lock.run == *run);
                done
            }
            FileCommand::Change {
                version,
                at,
                object,
                change,
            } if version.is_none() || *version == locked_at => {
                let mut objects = vec![object.clone()];
                if let ObjectChange::Write(edits) = change {
                    objects.extend(edits.iter().flat_map(|edit| self.objects_of(edit)));
                }
                self.by_hand(step, objects, |state, step| {
                    state.change_object(step, *at, object, change)
                })
            }
            FileCommand::Manage { version, .. }
            | FileCommand::Finish { version }
            | FileCommand::Change {
                version: Some(version),
                ..
            } if begun != Some(*version) => STALE,
            FileCommand::Report(report) => {
                self.report_file(report, step.position);
                done
            }
            FileCommand::Begin(copy, start) => {
                if *start != Start::Confirmed && self.version_state(copy) != VersionState::Due {
                    return STALE;
                }
                Arc::make_mut(&mut self.watched_file).begin(copy, *start, step.position);
                self.file_versions = Arc::default();
                done
            }
            FileCommand::Manage {
                listed,
                unlisted,
                pruned,
                ..
            } => {
                self.managed.listed.extend(listed.iter().cloned());
                for object in unlisted {
                    self.managed.listed.remove(object);
                }
                self.managed.pruned = pruned.iter().copied().collect();
                done
            }
            FileCommand::Change {
                at, object, change, ..
            } => self.change_managed(step, *at, object, change),
            FileCommand::Finish { .. } => {
                self.finish_version();
                done
            }
            FileCommand::Resolve { at, object } => self.resolve(step, *at, object),
        }
    }

    pub(super) fn change_by_hand(
        &mut self,
        step: &mut CommandContext<'_>,
        change: &Change,
    ) -> Outcome {
        let released = self.device_released_by(&change.edit);
        let outcome = self.change_with_differences(step, change);
        if !matches!(outcome, Outcome::Refused(_)) {
            if let Some((registry, id)) = released {
                self.managed.forget_device(&registry, &id);
            } else if let Edit::Delete { id } = &change.edit {
                self.managed.forget_registry(id);
            }
        }
        outcome
    }

    /// Records how an edit by hand differs from the watched file, and lets it override deferrals.
    fn change_with_differences(
        &mut self,
        step: &mut CommandContext<'_>,
        change: &Change,
    ) -> Outcome {
        if self.managed.listed.is_empty() && self.managed.deferred.is_empty() {
            return self.change(step, change);
        }
        let objects = self.objects_of(&change.edit);
        let deferred = objects
            .iter()
            .filter(|one| self.managed.deferred.contains_key(*one));
        let deferred = Vec::from_iter(
            deferred.filter_map(|one| Some((one.clone(), self.object_values(one)?))),
        );
        self.by_hand(step, objects, |state, step| {
            let outcome = state.change(step, change);
            if !matches!(outcome, Outcome::Refused(_)) {
                for (object, before) in deferred {
                    state.override_deferral(&object, &before, &change.edit);
                }
            }
            outcome
        })
    }

    fn objects_of(&self, edit: &Edit) -> Vec<ObjectKey> {
        ObjectKey::of_edit(edit, &self.catalog, &self.integrations)
    }

    fn report_file(&mut self, report: &NodeReport, at: LogPosition) {
        let earlier = self.file_versions.copy_of(&report.node);
        let first_text = earlier.map(|copy| copy.text).or(report.file.text);
        let first_text = first_text.filter(|_| self.file_versions.is_restored());
        let nodes = &self.nodes;
        let is_member = |name: &str| nodes.iter().any(|(_, node)| *node.name == *name);
        Arc::make_mut(&mut self.watched_file).report(report, first_text, at, is_member);
    }

    /// Makes a change that is not of the watched file, and records how it leaves these objects.
    fn by_hand(
        &mut self,
        step: &mut CommandContext<'_>,
        mut objects: Vec<ObjectKey>,
        change: impl FnOnce(&mut Self, &mut CommandContext<'_>) -> Outcome,
    ) -> Outcome {
        objects.retain(|_| !self.managed.listed.is_empty());
        objects.dedup();
        let before = Vec::from_iter(objects.iter().map(|object| self.managed_values(object)));
        let outcome = change(self, step);
        for (object, before) in objects.into_iter().zip(before) {
            if self.managed_values(&object) == before {
                continue;
            }
            let wanted = match self.managed.edited.get(&object) {
                Some(earlier) => earlier.wanted.clone(),
                None if self.managed.listed.contains_key(&object) => before,
                None if self.would_prune(&object) => None,
                None => continue,
            };
            self.record_difference(object, step.position, wanted);
        }
        outcome
    }

    /// Whether the watched file deletes the object unless it lists it.
    pub fn would_prune(&self, object: &ObjectKey) -> bool {
        let space = object.space(&self.catalog);
        space.is_some_and(|space| self.managed.pruned.contains(&space))
            && object.is_prunable(&self.catalog)
    }

    fn record_difference(
        &mut self,
        object: ObjectKey,
        at: LogPosition,
        wanted: Option<ObjectValues>,
    ) {
        if self.managed_values(&object) == wanted {
            self.managed.edited.remove(&object);
        } else {
            let edit = Arc::new(HandEdit { at, wanted });
            self.managed.edited.insert(object, edit);
        }
    }

    /// A change of the watched file. An edit by hand that came after the file's change stays, whenever and by whichever leader
    /// the file is applied.
    fn change_managed(
        &mut self,
        step: &mut CommandContext<'_>,
        at: WallTime,
        object: &ObjectKey,
        change: &ObjectChange,
    ) -> Outcome {
        let Some(&AppliedVersion {
            since,
            is_inherited,
            ..
        }) = self.watched_file.applied()
        else {
            return STALE;
        };
        let edit = self.managed.edited.get(object).cloned();
        let later = edit.as_ref().filter(|edit| edit.at > since);
        // An edit of an object that the file had listed does not keep the file from removing it.
        let is_removed =
            *change == ObjectChange::Prune && later.is_some_and(|edit| edit.wanted.is_some());
        if !is_inherited && (later.is_none() || is_removed) {
            let outcome = self.change_object(step, at, object, change);
            if edit.is_some() && !matches!(outcome, Outcome::Refused(_)) {
                self.managed.edited.remove(object);
            }
            return outcome;
        }
        let (mut wanted, mut outcome) = (None, Outcome::Unchanged);
        if let ObjectChange::Write(edits) = change {
            let mut trial = self.clone();
            if let refused @ Outcome::Refused(_) = trial.try_file_change(at, object, change)
                && !is_inherited
            {
                return refused;
            }
            wanted = trial.managed_values(object);
            let former = later
                .and_then(|edit| edit.wanted.as_ref())
                .filter(|_| !is_inherited);
            if let Some((former, wanted)) = former.zip(wanted.as_ref())
                && let Some(rest) = self.other_edits(object, edits, former, wanted)
            {
                outcome = self.change_object(step, at, object, &ObjectChange::Write(rest));
            }
        }
        self.record_difference(
            object.clone(),
            later.map_or(step.position, |edit| edit.at),
            wanted,
        );
        outcome
    }

    /// The edits of a file without the keys that were edited by hand; `None` if it changes no other key. `former` and `wanted`
    /// are what its last and its new version ask for. Only logins are merged; any other object is written whole.
    fn other_edits(
        &self,
        object: &ObjectKey,
        edits: &[Edit],
        former: &ObjectValues,
        wanted: &ObjectValues,
    ) -> Option<Vec<Edit>> {
        let present = self.managed_values(object)?;
        let mut by_hand = former.changed_keys(&present);
        // The last version may have omitted a key.
        by_hand.retain(|key| key.contains('.') || former.get(key).is_some());
        present
            .changed_keys(wanted)
            .iter()
            .find(|key| !by_hand.contains(key))?;
        let mut edits = edits.to_vec();
        edits.retain_mut(|edit| match edit {
            Edit::AddPassword { .. } | Edit::RemovePassword { .. } => {
                !by_hand.contains(&"password")
            }
            Edit::AddCertificate { .. }
            | Edit::AddCertificateWithText { .. }
            | Edit::RemoveCertificate { .. } => !by_hand.contains(&"certificate"),
            Edit::Access(edit) => {
                if let AccessEdit::UpdateIdentity { update, .. } = &mut **edit {
                    let stored = self
                        .catalog
                        .identity(&update.id)
                        .cloned()
                        .unwrap_or_default();
                    by_hand
                        .iter()
                        .for_each(|key| keep_key(key, update, &stored.settings));
                }
                true
            }
            _ => true,
        });
        Some(edits)
    }

    fn finish_version(&mut self) {
        let file = Arc::make_mut(&mut self.watched_file);
        file.finish();
        let since = file.applied().map(|applied| applied.since);
        for (object, edit) in self.managed.edited.clone() {
            let is_managed = self.managed.listed.contains_key(&object) || self.would_prune(&object);
            if Some(edit.at) <= since || !is_managed {
                self.managed.edited.remove(&object);
            }
        }
    }
}

/// `key` is one of [`ObjectValues`].
fn keep_key(key: &str, update: &mut IdentityUpdate, stored: &IdentitySettings) {
    let new = &mut update.settings;
    match (key, key.strip_prefix("attributes.")) {
        ("password", _) => update.passwords = None,
        ("description", _) => update.description = None,
        ("disabled", _) => new.is_disabled = stored.is_disabled,
        ("login_name", _) => new.login.clone_from(&stored.login),
        ("roles", _) => new.roles.clone_from(&stored.roles),
        ("rules", _) => new.rules.clone_from(&stored.rules),
        (_, Some(name)) => {
            new.attributes.remove(name);
            new.attributes.extend(
                stored
                    .attributes
                    .get(name)
                    .map(|value| (name.into(), Arc::clone(value))),
            );
        }
        _ => {}
    }
}
