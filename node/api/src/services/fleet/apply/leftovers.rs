//! Warns of credentials and permissions that stay although the file does not show them, and of queued messages that its rules
//! make unreadable.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use mainstay_core::{
    ids::{ResourceId, SpaceId},
    state::{
        catalog::{Resource, ResourceParent},
        config_file::OmittedKeys,
        replica::Replica,
    },
};

use super::planner::{Mode, Planner, Space};
use crate::context::prose::counted;

impl Planner<'_> {
    /// Records the optional keys that the current table omits. `present` is its object before the file.
    pub(super) fn note_omitted(
        &mut self,
        omitted: OmittedKeys,
        name: &str,
        present: Option<&Resource>,
    ) {
        self.amend(|step| step.omitted = omitted);
        let Some(present) = present.filter(|_| self.mode == Mode::Apply) else {
            return;
        };
        for (key, is_kept) in [
            (
                "password",
                omitted.password && !present.passwords.is_empty(),
            ),
            (
                "certificate",
                omitted.certificate && !present.certificates.is_empty(),
            ),
        ] {
            if is_kept {
                let text = format!(
                    "the file gives no {key}, and the stored one still logs in; remove it by hand if it should not"
                );
                self.warn(present.parent.kind(), name, &text);
            }
        }
    }

    pub(super) fn warn_of_leftovers(&mut self, space: Space<'_>) {
        self.warn_of_created_users(space);
        self.warn_of_unreadable(space.id);
    }

    /// The users that a deleted issuer has created keep their roles and passwords.
    fn warn_of_created_users(&mut self, space: Space<'_>) {
        let (before, catalog) = (self.before.catalog().clone(), self.trial.catalog().clone());
        if before.issuers(&space.id).next().is_none() {
            return;
        }
        let issuers = Vec::from_iter(catalog.issuers(&space.id));
        let listed = BTreeSet::from_iter(space.tables.user.iter().map(|user| user.name.as_str()));
        let mut found: BTreeMap<ResourceId, (usize, BTreeSet<Arc<str>>)> = BTreeMap::new();
        for user in catalog.list(&ResourceParent::User(space.id), None) {
            let Some((identity, issuer)) = catalog
                .identity(&user.id)
                .and_then(|one| Some((one, one.created_by?)))
                .filter(|(_, issuer)| catalog.issuer(&space.id, issuer).is_none())
            else {
                continue;
            };
            let mut roles = identity.settings.roles.clone();
            // Any other issuer can admit the user.
            roles.retain(|role| {
                issuers
                    .iter()
                    .any(|other| !other.settings.roles.contains(role))
            });
            let loses_issuer = before.issuer(&space.id, &issuer).is_some();
            let is_kept = !roles.is_empty() || loses_issuer && !user.passwords.is_empty();
            if is_kept
                && !identity.settings.is_disabled
                && !listed.contains(&*identity.settings.login)
            {
                let (users, all) = found.entry(issuer).or_default();
                *users += 1;
                all.extend(roles);
            }
        }
        for (id, (users, roles)) in found {
            let name = before
                .issuer(&space.id, &id)
                .map_or("(deleted)", |issuer| &issuer.name);
            let (users, roles) = (counted(users, "user"), Vec::from_iter(roles).join(", "));
            let text = if roles.is_empty() {
                format!("{users} that it created can still log in with their stored passwords")
            } else {
                format!(
                    "{users} that it created keep {roles} if another issuer admits them; list them in the file, or change them by hand"
                )
            };
            self.warn("issuer", name, &text);
        }
    }

    /// A message that its client may not read is dropped when its turn comes, unless its whole subscription is refused.
    fn warn_of_unreadable(&mut self, space: SpaceId) {
        let (before, mut queued) = (Arc::clone(&self.before), BTreeMap::<&str, u64>::new());
        let sessions = before.persistent_sessions();
        for number in sessions.sessions_of(space, None, usize::MAX) {
            let messages = sessions.queue(number).map_or(0, |queue| queue.messages);
            let Some(session) = sessions.get(number).filter(|_| messages > 0) else {
                continue;
            };
            let reach = |state: &Replica| {
                let rules = state.permissions(&session.key)?;
                let each = session.subscriptions.iter().map(|one| {
                    let filters = || one.canonical.iter().chain(&one.aliased);
                    u8::from(rules.reads_any(filters())) + u8::from(rules.reads_all(filters()))
                });
                Some(Vec::from_iter(each))
            };
            let is_narrowed = |(old, new): (Vec<u8>, Vec<u8>)| {
                let mut both = old.iter().zip(&new);
                both.any(|(old, new)| *new == 1 && *old != 1)
            };
            if reach(&before)
                .zip(reach(&self.trial))
                .is_some_and(is_narrowed)
            {
                let user = before.catalog().username(session.key.principal.actor);
                *queued.entry(user).or_default() += u64::from(messages);
            }
        }
        for (user, messages) in queued {
            let text = format!(
                "it may read less than it subscribes to, so some of its {} may be dropped when their turn comes",
                counted(messages, "queued message")
            );
            self.warn("user", user, &text);
        }
    }
}
