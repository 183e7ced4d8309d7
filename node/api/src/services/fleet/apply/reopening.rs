//! Keeps a prune from admitting clients that the pruned user, issuer or route kept out.

use std::sync::Arc;

use mainstay_core::{
    ids::{ResourceId, SpaceId},
    state::{
        catalog::{AccessEdit, IdentitySettings, IdentityUpdate, Resource, RouteKey, Trust},
        config_file::{Deferral, ObjectKey},
    },
};
use mainstay_proto::mainstay::v1::IssuerSpec;
use tonic::Status;

use super::planner::{Planner, Space};
use crate::context::{managed, to_proto::quoted};

impl Planner<'_> {
    /// The issuers of the file that create users. An invalid table is reported when it is planned.
    pub(super) fn creating_issuers(&self, space: Space<'_>) -> Vec<IssuerSpec> {
        let tables = space.tables.issuer.iter();
        let specs = tables.filter_map(|table| self.read_issuer(space.id, table).ok()?.0.spec);
        specs
            .filter(|spec| spec.create_limit > 0 && !spec.devices)
            .collect()
    }

    /// Disables a pruned user that one of `issuers` could create again with other permissions. Returns whether the user stays.
    pub(super) fn keep_as_disabled(
        &mut self,
        (object, user): (&ObjectKey, &Resource),
        settings: &IdentitySettings,
        issuers: &[IssuerSpec],
    ) -> Result<bool, Status> {
        let was_disabled = match self.before.managed().deferred.get(object) {
            Some(Deferral::User { was_disabled, .. }) => *was_disabled,
            _ => settings.is_disabled,
        };
        let has_own = was_disabled || !settings.rules.is_empty() || !settings.attributes.is_empty();
        let differs = |issuer: &IssuerSpec| {
            has_own
                || !issuer
                    .roles
                    .iter()
                    .map(String::as_str)
                    .eq(settings.roles.iter().map(|role| &**role))
        };
        if settings.login.is_empty() || !issuers.iter().any(differs) {
            return Ok(false);
        }
        self.begin_table(object.clone(), Some(user.id), true);
        let update = IdentityUpdate {
            id: user.id,
            settings: IdentitySettings {
                is_disabled: true,
                ..settings.clone()
            },
            description: None,
            passwords: None,
        };
        let expected = Some(user.version);
        self.edit_access(AccessEdit::UpdateIdentity { update, expected })?;
        let text = "it is disabled instead of deleted, since an issuer could create it again with other permissions; delete it by hand to allow that";
        self.warn("user", &settings.login, text);
        Ok(true)
    }

    /// Revocations end with their issuer, so a renamed one would admit revoked certificates.
    pub(super) fn check_pruned_issuers(&self, space: SpaceId) -> Result<(), Status> {
        let (before, after) = (self.before.catalog(), self.trial.catalog());
        let loses_revocations = |id: &ResourceId| {
            let mut serials = before.revoked(&space, id).into_iter().flatten();
            after.issuer(&space, id).is_none()
                && serials.any(|serial| !after.is_revoked_in(&space, serial))
        };
        for pruned in before
            .issuers(&space)
            .filter(|one| loses_revocations(&one.id))
        {
            for other in after.issuers(&space) {
                if let (Trust::Ca(old), Trust::Ca(new)) =
                    (&pruned.settings.trust, &other.settings.trust)
                    && old
                        .certificates
                        .iter()
                        .any(|ca| new.certificates.contains(ca))
                {
                    let [pruned, other] =
                        [&pruned.name, &other.name].map(|name: &Arc<str>| quoted(name));
                    return Err(Status::failed_precondition(format!(
                        "prune: issuer {pruned} has revoked certificates that issuer {other} would admit; \
                         give {other} a crl with them, or keep {pruned}"
                    )));
                }
            }
        }
        Ok(())
    }

    /// The connections of a pruned route get that of their listener, or the default one.
    pub(super) fn check_pruned_routes(&self) -> Result<(), Status> {
        let (before, after) = (self.before.catalog(), self.trial.catalog());
        for (key, old) in before
            .routes()
            .filter(|(key, _)| after.route(key).is_none())
        {
            for (next, new) in after.routes() {
                let takes_over = matches!(
                    (key, next),
                    (RouteKey::ServerName(_), RouteKey::Listener(_)) | (_, RouteKey::Default)
                );
                let admits_more = new.allows_anonymous && !old.allows_anonymous
                    || new.allows_any_login && !old.allows_any_login;
                if takes_over && admits_more {
                    let [pruned, next] = [key, next]
                        .map(|key| managed::name(before, &ObjectKey::Route(key.clone())));
                    return Err(Status::failed_precondition(format!(
                        "prune: the connections of {pruned} could get {next}, which admits more anonymous clients; \
                         list the route, or delete it by hand"
                    )));
                }
            }
        }
        Ok(())
    }
}
