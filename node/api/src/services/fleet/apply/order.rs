//! Orders the steps of roles, users and issuers. They are committed one by one, and in between a user must not combine the
//! changed rules of a role with settings that only the other version of the file gives it.

use std::{collections::BTreeSet, sync::Arc};

use mainstay_core::{
    ids::SpaceId,
    state::{catalog::IdentitySettings, config_file::ObjectKey, replica::Replica},
};
use tonic::Status;

use super::{plan::Step, planner::Planner};
use crate::context::to_proto::quoted;

type Roles = BTreeSet<Arc<str>>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Roles,
    Holders,
    /// Roles whose new rules must wait for the step of a user or issuer.
    LateRoles,
    LateHolders,
}

impl Planner<'_> {
    /// The steps from `first` on are the roles, users and issuers of the space, in this order.
    pub(super) fn order_roles(&mut self, space: SpaceId, first: usize) -> Result<(), Status> {
        let (before, after) = (self.before.catalog(), self.trial.catalog());
        let changed: Roles = before
            .roles(&space)
            .filter(|old| {
                after
                    .role(&space, &old.name)
                    .is_some_and(|new| new.rules != old.rules)
            })
            .map(|role| Arc::clone(&role.name))
            .collect();
        if changed.is_empty() {
            return Ok(());
        }
        let steps = self.plan.steps.split_off(first);
        let constraints = Vec::from_iter(steps.iter().map(|step| {
            let [old, new] = [&*self.before, &self.trial].map(|state| holder(state, space, step));
            [(&old, &new), (&new, &old)]
                .map(|(one, other)| &self.unsafe_roles(space, one, other) & &changed)
        }));
        let late: Roles = constraints
            .iter()
            .flat_map(|[precedes, _]| precedes)
            .cloned()
            .collect();
        let (mut phases, mut has_late_holder) = (Vec::new(), false);
        for (step, [precedes, follows]) in steps.iter().zip(&constraints) {
            // An issuer changes the users that it created, so it stays behind all users.
            let is_late = !follows.is_disjoint(&late) || has_late_holder && step.kind == "issuer";
            if let Some(role) = precedes.first().filter(|_| is_late) {
                return Err(Status::failed_precondition(format!(
                    "{} {} and role {} both change, and every order could briefly allow what neither version does; \
                     apply the change of the role separately",
                    step.kind,
                    quoted(&step.name),
                    quoted(role)
                )));
            }
            has_late_holder |= is_late;
            phases.push(match &step.object {
                ObjectKey::Role(_, name) if late.contains(name) => Phase::LateRoles,
                ObjectKey::Role(..) => Phase::Roles,
                _ if is_late => Phase::LateHolders,
                _ => Phase::Holders,
            });
        }
        let mut ordered = Vec::from_iter(phases.into_iter().zip(steps));
        ordered.sort_by_key(|(phase, _)| *phase);
        self.plan
            .steps
            .extend(ordered.into_iter().map(|(_, step)| step));
        Ok(())
    }

    /// The roles of `one` that must not have the rules of the other version: those that `other` lacks, or all of them if
    /// `other` adds a deny rule.
    fn unsafe_roles(
        &self,
        space: SpaceId,
        one: &IdentitySettings,
        other: &IdentitySettings,
    ) -> Roles {
        let added = other.roles.iter().filter(|name| !one.roles.contains(name));
        let catalogs = [self.before.catalog(), self.trial.catalog()];
        let adds_denial = added
            .flat_map(|name| catalogs.map(|catalog| catalog.role(&space, name)))
            .flatten()
            .flat_map(|role| &role.rules)
            .chain(other.rules.iter().filter(|rule| !one.rules.contains(rule)))
            .any(|rule| !rule.is_allowed);
        let is_unsafe =
            |name: &&Arc<str>| adds_denial || other.is_disabled || !other.roles.contains(name);
        one.roles
            .iter()
            .filter(|_| !one.is_disabled)
            .filter(is_unsafe)
            .cloned()
            .collect()
    }
}

/// The settings of a step's user, or of the users that its issuer creates. They are empty if there is neither.
fn holder(state: &Replica, space: SpaceId, step: &Step) -> IdentitySettings {
    let catalog = state.catalog();
    let settings = step.id.and_then(|id| match step.object {
        ObjectKey::Issuer(..) => Some(IdentitySettings {
            roles: catalog.issuer(&space, &id)?.settings.roles.clone(),
            ..IdentitySettings::default()
        }),
        _ => Some(catalog.identity(&id)?.settings.clone()),
    });
    settings.unwrap_or_default()
}
