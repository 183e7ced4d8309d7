//! Keeps files from discarding messages. Every change of a file passes here.
//!
//! A deletion or a lower limit that would lose messages is recorded instead, and the leader continues it once they are gone.

use std::{sync::Arc, time::Duration};

use crate::{
    ids::{LogPosition, Principal, SessionKey},
    limits::CLOCK_STEP,
    state::{
        catalog::{AccessEdit, Change, Conflict, Edit, IdentitySettings, IdentityUpdate},
        config_file::{Deferral, ObjectChange, ObjectKey, ObjectValues},
        groups::Group,
        integrations::{Integration, IntegrationEdit, IntegrationSettings},
        replica::{
            FeatureLevel, Outcome, Refusal, Replica,
            apply::{CommandContext, deferred_limits::end_hold},
        },
        spools::SpoolId,
        streams::StreamEdit,
    },
    time::{ClusterTime, WallTime},
};

/// What a deferral can do now.
enum NextStep {
    Wait,
    /// It completes the deferral.
    Finish(Edit),
    /// A pruned integration has caught up, and takes no more messages.
    Close(Edit),
    /// Its object is gone.
    Cancel,
}

impl Replica {
    /// Whether `FileCommand::Resolve` would change something.
    pub fn can_resolve(&self, object: &ObjectKey) -> bool {
        let deferral = self.managed.deferred.get(object);
        deferral.is_some_and(|one| !matches!(self.next_step(object, *one), NextStep::Wait))
    }

    /// The messages that end with a user: those of its queues, and those of the groups that no other persistent session keeps.
    pub fn undelivered_of(&self, user: &Principal) -> u64 {
        let sessions = &self.persistent_sessions;
        let own = sessions.sessions_of(user.space, Some(*user), usize::MAX);
        let queues = own.into_iter().filter_map(|number| sessions.queue(number));
        let is_kept = |group: &Group| {
            self.staying_members(group)
                .any(|key| key.principal != *user && sessions.number(key).is_some())
        };
        let groups = self.groups_of(*user).filter(|(_, group)| !is_kept(group));
        let backlogs = groups.map(|(spool, _)| self.backlog(spool).messages);
        queues
            .map(|queue| u64::from(queue.messages))
            .chain(backlogs)
            .sum()
    }

    /// Whether a spool ends with a deferred deletion. It then returns to the metadata log, which cannot know exactly whether a
    /// partition in a data group is empty.
    pub(in crate::state::replica) fn is_being_pruned(&self, spool: SpoolId) -> bool {
        if self.managed.deferred.is_empty() {
            return false;
        }
        if let Some(one) = self.integrations.of_spool(spool) {
            let object = ObjectKey::Integration(one.space, Arc::clone(&one.settings.name));
            let deferral = self.managed.deferred.get(&object);
            return matches!(deferral, Some(Deferral::Integration { .. })) && is_closed(one);
        }
        self.groups.get(spool).is_some_and(|group| {
            !group.members.is_empty() && self.staying_members(group).next().is_none()
        })
    }

    pub(super) fn change_object(
        &mut self,
        step: &mut CommandContext<'_>,
        at: WallTime,
        object: &ObjectKey,
        change: &ObjectChange,
    ) -> Outcome {
        let ObjectChange::Write(edits) = change else {
            return self.prune(step, at, object);
        };
        let mut outcome = Outcome::Unchanged;
        let (mut deferral, end) = (None, self.new_deferral_end(object));
        for edit in edits {
            let mut edit = edit.clone();
            deferral = self.keep_limit(object, &mut edit).or(deferral);
            if self.leaves_stream_unchanged(&edit) {
                continue;
            }
            match self.edit_at(step, at, edit) {
                Outcome::Unchanged => {}
                refused @ Outcome::Refused(_) => return refused,
                done @ Outcome::Done(_) => outcome = done,
            }
        }
        self.record_listed_device(object);
        let earlier = match deferral {
            Some(deferral) => self.managed.deferred.insert(object.clone(), deferral),
            None => self.managed.deferred.remove(object),
        };
        if deferral.is_some_and(|new| needs_new_end(earlier, new)) {
            self.streams.deferral_ends.extend(end);
        }
        match earlier == deferral {
            true => outcome,
            false => Outcome::Done(step.position),
        }
    }

    /// `Done` if the deferral is complete.
    pub(super) fn resolve(
        &mut self,
        step: &mut CommandContext<'_>,
        at: WallTime,
        object: &ObjectKey,
    ) -> Outcome {
        let Some(deferral) = self.managed.deferred.get(object).copied() else {
            return Outcome::Unchanged;
        };
        match self.next_step(object, deferral) {
            NextStep::Wait => {}
            NextStep::Cancel => _ = self.managed.deferred.remove(object),
            NextStep::Close(edit) => _ = self.edit_at(step, at, edit),
            NextStep::Finish(edit) => {
                self.managed.deferred.remove(object);
                let outcome = self.edit_at(step, at, edit);
                if self
                    .managed
                    .edited
                    .get(object)
                    .is_some_and(|edit| edit.wanted.is_none())
                {
                    self.managed.edited.remove(object);
                }
                return outcome;
            }
        }
        Outcome::Unchanged
    }

    /// After an edit by hand, which takes precedence. `before` are the object's values before it.
    pub(super) fn override_deferral(
        &mut self,
        object: &ObjectKey,
        before: &ObjectValues,
        edit: &Edit,
    ) {
        let Some(after) = self.object_values(object) else {
            self.managed.deferred.remove(object);
            return;
        };
        let changed = before.changed_keys(&after);
        let is_update = matches!(edit, Edit::Access(edit) if matches!(**edit, AccessEdit::UpdateIdentity { .. }));
        let overriding: &[&str] = match self.managed.deferred.get_mut(object) {
            // A spared user is disabled already, so `user disable` shows only as an update that changes nothing.
            Some(Deferral::User { was_disabled, .. }) if is_update && changed.is_empty() => {
                *was_disabled = true;
                &[]
            }
            Some(Deferral::User { .. }) => &["disabled"],
            Some(Deferral::Integration { .. }) => &["mqtt_topics", "connection_events"],
            Some(Deferral::Limit { .. }) => &["delivery.backlog_bytes", "delivery.full_backlog"],
            Some(Deferral::Hold { .. }) => &["labels.mainstay-full-queue"],
            Some(Deferral::Stream { .. }) => &["mqtt_topics"],
            // The other limit stays deferred.
            Some(Deferral::Retention {
                max_age_secs,
                max_bytes,
            }) => {
                max_age_secs.take_if(|_| changed.contains(&"max_age"));
                max_bytes.take_if(|_| changed.contains(&"max_bytes"));
                match (max_age_secs, max_bytes) {
                    (None, None) => &["max_age", "max_bytes"],
                    _ => &[],
                }
            }
            Some(Deferral::Role) | None => &[],
        };
        if changed.iter().any(|key| overriding.contains(key)) {
            self.managed.deferred.remove(object);
        }
    }

    fn edit_at(&mut self, step: &mut CommandContext<'_>, at: WallTime, edit: Edit) -> Outcome {
        let change = Change {
            at,
            edit,
            operation: None,
        };
        self.change(step, &change)
    }

    /// `Done` if the object is deleted.
    fn prune(
        &mut self,
        step: &mut CommandContext<'_>,
        at: WallTime,
        object: &ObjectKey,
    ) -> Outcome {
        let deferral = match (object, self.managed.deferred.get(object)) {
            (_, Some(Deferral::User { .. } | Deferral::Integration { .. })) => {
                return self.resolve(step, at, object);
            }
            (ObjectKey::User(..), _) => object.resource(&self.catalog).map(|user| Deferral::User {
                id: user.id,
                was_disabled: (self.catalog.identity(&user.id))
                    .is_some_and(|user| user.settings.is_disabled),
            }),
            (ObjectKey::Integration(space, name), _) => {
                let integration = self.integrations.named(space, name);
                integration.map(|one| Deferral::Integration {
                    id: one.id,
                    caught_up_at: self.completed(one.spool) + self.backlog(one.spool).messages,
                })
            }
            (ObjectKey::Stream(space, name), _) => {
                let stream = self.streams.named(space, name);
                stream.map(|one| Deferral::Stream { spool: one.spool })
            }
            (ObjectKey::Role(..), _) => Some(Deferral::Role),
            (ObjectKey::Issuer(space, name), _) => {
                let issuer = self.catalog.issuers(space).find(|one| one.name == *name);
                let edit = issuer.map(|one| AccessEdit::DeleteIssuer {
                    space: *space,
                    id: one.id,
                });
                return edit.map_or(Outcome::Unchanged, |edit| {
                    self.edit_at(step, at, access(edit))
                });
            }
            (ObjectKey::Route(key), _) if self.catalog.route(key).is_some() => {
                return self.edit_at(
                    step,
                    at,
                    access(AccessEdit::DeleteRoute { key: key.clone() }),
                );
            }
            (ObjectKey::Route(_), _) => None,
            (ObjectKey::Resource(..), _) => return self.prune_device(step, at, object),
            (ObjectKey::Connection(..), _) => {
                return Outcome::Refused(Refusal::Conflict(Conflict::NotFound));
            }
        };
        let Some(deferral) = deferral else {
            return Outcome::Unchanged;
        };
        let earlier = self.managed.deferred.insert(object.clone(), deferral);
        if needs_new_end(earlier, deferral) {
            self.streams
                .deferral_ends
                .extend(self.new_deferral_end(object));
        }
        let outcome = self.resolve(step, at, object);
        if let Deferral::User { id, .. } = deferral
            && let Some(user) = self.catalog.identity(&id)
        {
            let settings = IdentitySettings {
                is_disabled: true,
                ..user.settings.clone()
            };
            let update = IdentityUpdate {
                id,
                settings,
                description: None,
                passwords: None,
            };
            let expected = None;
            self.edit_at(
                step,
                at,
                access(AccessEdit::UpdateIdentity { update, expected }),
            );
        }
        outcome
    }

    fn next_step(&self, object: &ObjectKey, deferral: Deferral) -> NextStep {
        match (deferral, object) {
            (Deferral::User { id, .. }, _) => match self.catalog.login(&id) {
                None => NextStep::Cancel,
                Some((user, _)) if self.may_have_messages(&user) => NextStep::Wait,
                Some(_) => NextStep::Finish(Edit::Delete { id }),
            },
            (Deferral::Integration { id, caught_up_at }, _) => match self.integrations.get(&id) {
                None => NextStep::Cancel,
                Some(integration) => self.drain(integration, caught_up_at),
            },
            (Deferral::Role, ObjectKey::Role(space, name)) => {
                let (space, name) = (*space, Arc::clone(name));
                let edit = AccessEdit::DeleteRole { space, name };
                let mut trial = self.catalog.clone();
                match trial.edit_access(&edit, LogPosition::default(), WallTime::default()) {
                    Ok(_) => NextStep::Finish(access(edit)),
                    Err(Conflict::RoleInUse { .. }) => NextStep::Wait,
                    Err(_) => NextStep::Cancel,
                }
            }
            (Deferral::Role, _) => NextStep::Cancel,
            (Deferral::Hold { has_label }, _) => match object.resource(&self.catalog) {
                None => NextStep::Cancel,
                Some(one)
                    if one
                        .space()
                        .is_some_and(|space| self.needs_hold(space, has_label)) =>
                {
                    NextStep::Wait
                }
                Some(one) => NextStep::Finish(end_hold(one, has_label)),
            },
            (
                Deferral::Limit {
                    backlog_bytes,
                    at_limit,
                },
                _,
            ) => match self.limit_edit(object, (backlog_bytes, at_limit)) {
                None => NextStep::Cancel,
                Some(_) if self.would_drop(object, (backlog_bytes, at_limit)) => NextStep::Wait,
                Some(edit) => NextStep::Finish(Edit::Integration(Box::new(edit))),
            },
            (Deferral::Stream { spool }, _) => match self.streams.get(spool) {
                None => NextStep::Cancel,
                Some(_) if self.backlog(spool).messages > 0 && !self.has_deferral_ended(spool) => {
                    NextStep::Wait
                }
                Some(one) => NextStep::Finish(Edit::Stream(Box::new(StreamEdit::Delete {
                    space: one.space,
                    name: Arc::clone(&one.name),
                }))),
            },
            (Deferral::Retention { .. }, _) => self.lower_retention(object),
        }
    }

    fn lower_retention(&self, object: &ObjectKey) -> NextStep {
        let Some((stream, mut settings)) = self.deferred_retention(object) else {
            return NextStep::Cancel;
        };
        if !self.has_deferral_ended(stream.spool)
            && self.keep_retention(stream, &mut settings).is_some()
        {
            return NextStep::Wait;
        }
        NextStep::Finish(Edit::Stream(Box::new(StreamEdit::Update {
            space: stream.space,
            name: Arc::clone(&stream.name),
            expected: stream.version,
            settings,
        })))
    }

    /// When a change of a stream that is deferred now ends. Traffic would keep it from ending, so it protects only the present
    /// messages. `None` for other objects.
    pub(super) fn new_deferral_end(&self, object: &ObjectKey) -> Option<(SpoolId, ClusterTime)> {
        let ObjectKey::Stream(space, name) = object else {
            return None;
        };
        let stream = self
            .streams
            .named(space, name)
            .filter(|_| self.level >= FeatureLevel::RELEASE_0_6)?;
        // The clock is behind by up to one step.
        let step = stream
            .settings
            .chunk_age()
            .clamp(Duration::from_secs(1), CLOCK_STEP);
        Some((
            stream.spool,
            self.clock.time + stream.settings.max_age() + step,
        ))
    }

    fn has_deferral_ended(&self, spool: SpoolId) -> bool {
        self.streams
            .deferral_end(spool)
            .is_some_and(|end| end <= self.clock.time)
    }

    fn may_have_messages(&self, user: &Principal) -> bool {
        let is_unknown = |(spool, _): (SpoolId, &Group)| {
            self.is_partitioned(spool) && self.is_being_pruned(spool)
        };
        self.undelivered_of(user) > 0 || self.groups_of(*user).any(is_unknown)
    }

    /// While its target is behind, it takes new messages: the file may be wrong. Under load it would never be empty, though.
    fn drain(&self, integration: &Integration, caught_up_at: u64) -> NextStep {
        let (id, spool) = (integration.id, integration.spool);
        let [backlog, dead] = [spool, spool.dead_letters()].map(|one| self.backlog(one).messages);
        let edit = |edit| Edit::Integration(Box::new(edit));
        if self.streams.is_replaying(spool) {
            return NextStep::Wait;
        }
        if backlog + dead == 0 && !self.is_partitioned(spool) {
            return NextStep::Finish(edit(IntegrationEdit::Delete { id }));
        }
        let status = self.integrations.status(spool);
        let is_delivering =
            !integration.is_paused && status.is_some_and(|status| !status.health.is_failing);
        let has_caught_up = backlog == 0 || is_delivering && self.completed(spool) >= caught_up_at;
        if is_closed(integration) || !has_caught_up {
            return NextStep::Wait;
        }
        NextStep::Close(edit(IntegrationEdit::Update {
            id,
            expected: integration.version,
            settings: IntegrationSettings {
                filters: Vec::new(),
                takes_events: false,
                ..integration.settings.clone()
            },
        }))
    }

    fn completed(&self, spool: SpoolId) -> u64 {
        let status = self.integrations.status(spool);
        let counted = status.map_or(0, |one| one.delivered + one.dead_lettered + one.dropped);
        counted + self.integrations.filtered(spool)
    }

    pub(super) fn is_partitioned(&self, spool: SpoolId) -> bool {
        self.partitions_of(spool)
            .any(|id| self.data_groups.partition(id).is_some())
    }

    fn groups_of(&self, user: Principal) -> impl Iterator<Item = (SpoolId, &Group)> {
        let groups = self.groups.of_login(user);
        groups.map(|(spool, group)| (spool, &**group))
    }

    /// Those that are neither deleted nor about to be.
    pub(super) fn staying_members<'a>(
        &'a self,
        group: &'a Group,
    ) -> impl Iterator<Item = &'a Arc<SessionKey>> {
        group.members.keys().filter(|key| {
            let Principal { space, actor } = key.principal;
            let object = || ObjectKey::User(space, self.catalog.username(actor).into());
            !(self.is_deleted(key)
                || key.principal.is_user() && self.managed.deferred.contains_key(&object()))
        })
    }
}

/// Whether a deferral would drop messages that the earlier one would not. Applying a file again must not postpone its end.
fn needs_new_end(earlier: Option<Deferral>, new: Deferral) -> bool {
    let limits = |deferral| match deferral {
        Some(Deferral::Stream { .. }) => (0, 0),
        Some(Deferral::Retention {
            max_age_secs,
            max_bytes,
        }) => (
            max_age_secs.unwrap_or(u32::MAX),
            max_bytes.unwrap_or(u64::MAX),
        ),
        _ => (u32::MAX, u64::MAX),
    };
    let ((age, bytes), (earlier_age, earlier_bytes)) = (limits(Some(new)), limits(earlier));
    age < earlier_age || bytes < earlier_bytes
}

fn is_closed(integration: &Integration) -> bool {
    integration.settings.filters.is_empty() && !integration.settings.takes_events
}

fn access(edit: AccessEdit) -> Edit {
    Edit::Access(Box::new(edit))
}
