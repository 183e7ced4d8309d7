//! The grant of each session's latest login. It lasts while the session has a connection or is persistent. A user also
//! records the grant of its last login, so that operators can inspect it after the session has ended.

use std::sync::Arc;

use crate::{
    ids::{Actor, Principal, ResourceId, SessionKey},
    state::{
        catalog::{AllowedSlashes, Catalog, Permissions, RevokedAccess, SessionGrant},
        groups::{GroupName, JoinDenial},
        replica::{FeatureLevel, Replica},
    },
};

impl Replica {
    /// Of a session, with what its login has granted. `None` unless it is of a user.
    pub fn permissions(&self, key: &SessionKey) -> Option<Permissions> {
        self.catalog.session_permissions(key, self.grant_of(key))
    }

    /// Permissions as apply evaluates them at the current feature level.
    pub(super) fn at_level(&self, permissions: Option<Permissions>) -> Option<Permissions> {
        let slashes = match self.level >= FeatureLevel::RELEASE_0_7 {
            true => AllowedSlashes::None,
            false => AllowedSlashes::NameAndAttributes,
        };
        Some(permissions?.with_slashes(slashes))
    }

    pub fn grant_of(&self, key: &SessionKey) -> Option<&Arc<SessionGrant>> {
        self.session_grants.get(key)
    }

    /// What a login service or token granted at the user's last login. `None` once no issuer can grant it again.
    pub fn last_grant(&self, id: &ResourceId) -> Option<&Arc<SessionGrant>> {
        let grant = self.last_grants.get(id)?;
        let (user, passwords) = self.catalog.login(id)?;
        // A login service is never asked about a user that has a password.
        let can_grant = self.catalog.issuers(&user.space).any(|issuer| {
            issuer.options.acl_claim.is_some()
                || issuer.settings.service().is_some() && passwords.is_empty()
        });
        can_grant.then_some(grant)
    }

    /// The first session of a user that has a grant.
    pub fn granted_session(&self, user: &Principal) -> Option<&SessionKey> {
        let from = SessionKey::first_of(user.space, Some(*user));
        let (key, _) = self.session_grants.range(from..).next()?;
        (key.principal == *user).then_some(key)
    }

    /// Whether a user has a connection or a persistent session with another client ID.
    pub fn has_other_session(&self, user: &Principal, client_id: &str) -> bool {
        let from = SessionKey::first_of(user.space, Some(*user));
        let connected = self.owners.iter_from(&from).map(|(key, _)| key).take(2);
        let persistent = self.persistent_sessions.keys_from(&from).take(2);
        connected
            .chain(persistent)
            .any(|key| key.principal == *user && *key.client_id.0 != *client_id)
    }

    pub(super) fn admit(&self, group: &GroupName, key: &SessionKey) -> Result<(), JoinDenial> {
        match self.level >= FeatureLevel::RELEASE_0_7 {
            true => group.admit(key, self.grant_of(key), &self.catalog),
            false => group.admit_by_rules(key, self.at_level(self.permissions(key)), &self.catalog),
        }
    }

    pub(super) fn set_grant(&mut self, key: &Arc<SessionKey>, grant: Option<&Arc<SessionGrant>>) {
        match grant {
            // A reconnect usually brings the same one, and a write would copy nodes of the map.
            _ if self.grant_of(key) == grant => None,
            Some(grant) => self
                .session_grants
                .insert(Arc::clone(key), Arc::clone(grant)),
            None => self.session_grants.remove(key),
        };
    }

    pub(super) fn record_last_grant(
        &mut self,
        user: &Principal,
        grant: Option<&Arc<SessionGrant>>,
    ) {
        let Actor::User(id) = user.actor else { return };
        // Attributes that an issuer maps from a certificate or token are stored in the user itself.
        let grant = grant
            .filter(|grant| grant.replaces_settings() && self.level >= FeatureLevel::RELEASE_0_6);
        match grant {
            _ if self.last_grants.get(&id) == grant => None,
            Some(grant) => self.last_grants.insert(id, Arc::clone(grant)),
            None => self.last_grants.remove(&id),
        };
    }

    /// After an edit of a user's rules or attributes, operators expect to see those until the next login.
    pub(super) fn forget_edited_last_grants(
        &mut self,
        before: &Catalog,
        revoked: &[RevokedAccess],
    ) {
        for revoked in revoked {
            let (RevokedAccess::Recheck(_, Some(Actor::User(id)))
            | RevokedAccess::Principal(Principal {
                actor: Actor::User(id),
                ..
            })) = revoked
            else {
                continue;
            };
            let [old, new] = [before, &self.catalog].map(|catalog| {
                let settings = &catalog.identity(id)?.settings;
                Some((&settings.rules, &settings.attributes))
            });
            if old != new {
                self.last_grants.remove(id);
            }
        }
    }

    /// To be called after the session's will is published, which needs the grant.
    pub(super) fn remove_unused_grant(&mut self, key: &SessionKey) {
        if self.grant_of(key).is_some() && !self.has_session(key) {
            self.session_grants.remove(key);
        }
    }

    pub fn has_session(&self, key: &SessionKey) -> bool {
        self.owners.get(key).is_some()
            || self.former_owners.get(key).is_some()
            || self.persistent_sessions.number(key).is_some()
    }
}
