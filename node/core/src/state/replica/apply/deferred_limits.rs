//! Keeps a file from setting a limit or a policy under which the next message would drop stored ones.

use std::{mem::replace, sync::Arc};

use crate::{
    ids::{ResourceId, SpaceId},
    limits::CLOCK_STEP,
    state::{
        catalog::{Edit, FULL_QUEUE_LABEL, HOLD_PUBLISHERS, Resource, Settings},
        config_file::{Deferral, ObjectKey},
        integrations::{Integration, IntegrationEdit, IntegrationSettings, StreamConnection},
        replica::Replica,
        spools::AtLimit,
        streams::{Stream, StreamEdit, StreamSettings},
    },
};

/// `backlog_bytes` and `at_limit`.
type Limit = (Option<u64>, AtLimit);

impl Replica {
    fn limit_of(&self, object: &ObjectKey) -> Option<Limit> {
        let settings = match object {
            ObjectKey::Integration(space, name) => &self.integrations.named(space, name)?.settings,
            ObjectKey::Connection(folder, database) => {
                &self.integrations.connection(folder, database)?.settings
            }
            _ => return None,
        };
        Some((settings.backlog_bytes, settings.at_limit))
    }

    /// Gives an edit the present limit if its own would drop messages, and returns that as a deferral.
    pub(super) fn keep_limit(&self, object: &ObjectKey, edit: &mut Edit) -> Option<Deferral> {
        let edit = match edit {
            Edit::Integration(edit) | Edit::IntegrationIfUnchanged(edit, _) => edit,
            Edit::Update { id, settings, .. } => return self.keep_hold(id, settings),
            Edit::Stream(edit) => {
                let StreamEdit::Update {
                    space,
                    name,
                    settings,
                    ..
                } = &mut **edit
                else {
                    return None;
                };
                return self.keep_retention(self.streams.named(space, name)?, settings);
            }
            _ => return None,
        };
        let (IntegrationEdit::Update { settings, .. }
        | IntegrationEdit::SetConnection(StreamConnection { settings, .. })) = &mut **edit
        else {
            return None;
        };
        let (backlog_bytes, at_limit) = (settings.backlog_bytes, settings.at_limit);
        let present = self.limit_of(object)?;
        self.would_drop(object, (backlog_bytes, at_limit)).then(|| {
            (settings.backlog_bytes, settings.at_limit) = present;
            Deferral::Limit {
                backlog_bytes,
                at_limit,
            }
        })
    }

    /// Whether the next message would drop others that the present limit keeps.
    pub(super) fn would_drop(&self, object: &ObjectKey, (bytes, at_limit): Limit) -> bool {
        let most = self.spools.limits().spool_bytes;
        let effective = |bytes: Option<u64>| bytes.unwrap_or(most).min(most);
        let is_exceeded = |one: &Integration| {
            let is_stricter = one.settings.at_limit != AtLimit::DropOldest
                || effective(bytes) < effective(one.settings.backlog_bytes);
            let spools = [one.spool, one.spool.dead_letters()];
            let partitions = spools
                .into_iter()
                .flat_map(|spool| self.partitions_of(spool));
            let mut backlogs = partitions.filter_map(|id| self.partition_backlog(id));
            is_stricter
                && (backlogs.any(|backlog| backlog.bytes > effective(bytes))
                    || spools.into_iter().any(|spool| self.is_held(spool)))
        };
        at_limit == AtLimit::DropOldest
            && self
                .integrations_of(object)
                .iter()
                .any(|one| is_exceeded(one))
    }

    /// An integration itself, or those of the exports that use a stream connection.
    pub(super) fn integrations_of(&self, object: &ObjectKey) -> Vec<&Arc<Integration>> {
        match object {
            ObjectKey::Connection(folder, database) => {
                let registries = self.catalog.exporting(folder).into_iter().filter(|id| {
                    let mut exports = self
                        .catalog
                        .get(id)
                        .into_iter()
                        .flat_map(|one| &one.exports);
                    exports.any(|export| export.database == *database)
                });
                let own =
                    registries.flat_map(|id| self.integrations.of_space(&SpaceId::Registry(id)));
                Vec::from_iter(own.filter(|one| one.stream.is_some()))
            }
            ObjectKey::Integration(space, name) => {
                Vec::from_iter(self.integrations.named(space, name))
            }
            _ => Vec::new(),
        }
    }

    pub(super) fn limit_edit(
        &self,
        object: &ObjectKey,
        (backlog_bytes, at_limit): Limit,
    ) -> Option<IntegrationEdit> {
        let limited = |settings: &IntegrationSettings| IntegrationSettings {
            backlog_bytes,
            at_limit,
            ..settings.clone()
        };
        match object {
            ObjectKey::Integration(space, name) => {
                let present = self.integrations.named(space, name)?;
                Some(IntegrationEdit::Update {
                    id: present.id,
                    expected: present.version,
                    settings: limited(&present.settings),
                })
            }
            ObjectKey::Connection(folder, database) => {
                let present = self.integrations.connection(folder, database)?;
                Some(IntegrationEdit::SetConnection(StreamConnection {
                    settings: limited(&present.settings),
                    ..StreamConnection::clone(present)
                }))
            }
            _ => None,
        }
    }

    /// As [`Self::keep_limit`], for each limit of a stream.
    pub(super) fn keep_retention(
        &self,
        stream: &Stream,
        new: &mut StreamSettings,
    ) -> Option<Deferral> {
        let (present, backlog) = (&stream.settings, self.backlog(stream.spool));
        // The clock is behind by up to one step, and the next one would drop what has expired meanwhile.
        let age = self.clock.time.since(backlog.oldest?) + present.chunk_age().min(CLOCK_STEP);
        let is_too_old = new.max_age_secs < present.max_age_secs && age >= new.max_age();
        let is_too_large = new.max_bytes < present.max_bytes.min(backlog.bytes);
        (is_too_old || is_too_large).then(|| Deferral::Retention {
            max_age_secs: is_too_old.then(|| replace(&mut new.max_age_secs, present.max_age_secs)),
            max_bytes: is_too_large.then(|| replace(&mut new.max_bytes, present.max_bytes)),
        })
    }

    /// A stream with deferred limits, and its settings once they apply.
    pub(super) fn deferred_retention(
        &self,
        object: &ObjectKey,
    ) -> Option<(&Stream, StreamSettings)> {
        let ObjectKey::Stream(space, name) = object else {
            return None;
        };
        let Deferral::Retention {
            max_age_secs,
            max_bytes,
        } = *self.managed.deferred.get(object)?
        else {
            return None;
        };
        let stream: &Stream = self.streams.named(space, name)?;
        let settings = StreamSettings {
            max_age_secs: max_age_secs.unwrap_or(stream.settings.max_age_secs),
            max_bytes: max_bytes.unwrap_or(stream.settings.max_bytes),
            ..stream.settings.clone()
        };
        Some((stream, settings))
    }

    /// Whether nothing is left of an update without its deferred limits.
    pub(super) fn leaves_stream_unchanged(&self, edit: &Edit) -> bool {
        let Edit::Stream(edit) = edit else {
            return false;
        };
        let StreamEdit::Update {
            space,
            name,
            settings,
            ..
        } = &**edit
        else {
            return false;
        };
        let present = self.streams.named(space, name);
        present.is_some_and(|one| one.settings == *settings)
    }

    /// Keeps the present `mainstay-full-queue`, or its absence, in the new settings of a registry or broker that needs to hold.
    fn keep_hold(&self, id: &ResourceId, settings: &mut Settings) -> Option<Deferral> {
        let space = self.catalog.get(id)?.space()?;
        let wanted = settings.labels.get(FULL_QUEUE_LABEL);
        let has_label = wanted.is_some();
        if wanted.is_some_and(|value| &**value == HOLD_PUBLISHERS)
            || !self.needs_hold(space, has_label)
        {
            return None;
        }
        match self.catalog.holds_publishers(&space) {
            true => settings
                .labels
                .insert(FULL_QUEUE_LABEL.into(), HOLD_PUBLISHERS.into()),
            false => settings.labels.remove(FULL_QUEUE_LABEL),
        };
        Some(Deferral::Hold { has_label })
    }

    /// The size of the messages that wait in front of a queue is unknown, so one that is half full counts. `has_label` says that the
    /// file chooses `drop`, which also applies to reserved groups.
    pub(super) fn needs_hold(&self, space: SpaceId, has_label: bool) -> bool {
        let sessions = &self.persistent_sessions;
        let is_half_full = |number| {
            let queue = sessions.queue(number).filter(|queue| queue.messages > 0);
            queue.is_some_and(|queue| {
                queue.messages > queue.limits.messages / 2
                    || !sessions.has_room(number, queue.bytes, 1)
            })
        };
        let holds_all = self.catalog.holds_publishers(&space);
        let is_holding = |(spool, _)| self.is_held(spool) && self.holds_when_full(spool);
        (holds_all || has_label) && self.groups.of_space(&space).any(is_holding)
            || holds_all
                && (sessions.sessions_of(space, None, usize::MAX).into_iter()).any(is_half_full)
    }
}

/// Completes a [`Deferral::Hold`].
pub(super) fn end_hold(space: &Resource, has_label: bool) -> Edit {
    let mut settings = Box::new(space.settings.clone());
    match has_label {
        true => settings
            .labels
            .insert(FULL_QUEUE_LABEL.into(), "drop".into()),
        false => settings.labels.remove(FULL_QUEUE_LABEL),
    };
    Edit::Update {
        id: space.id,
        expected: space.version,
        settings,
    }
}
