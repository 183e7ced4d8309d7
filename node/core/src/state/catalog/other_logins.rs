//! Whether a user is the only login of its registry or broker. If so, no part of a limit is reserved for others.

use crate::{
    ids::{Principal, SpaceId},
    state::catalog::{Catalog, Resource, ResourceParent},
};

/// Limits the work of a CONNECT. In a space with more users and devices, one of them is assumed to be able to log in.
const MAX_EXAMINED: usize = 16;

impl Catalog {
    /// Whether anybody but `principal` can log in to its space: the registry or broker itself, a user, a device, or an
    /// identity that an issuer may still create. Apply depends on the result, so a change needs a feature level.
    pub fn has_other_login(&self, principal: &Principal) -> bool {
        let space = principal.space;
        let mut issuers = self.issuers(&space);
        if issuers.any(|issuer| self.created_by(&issuer.id) < issuer.settings.create_limit)
            || self
                .get(&space.id())
                .is_some_and(|own| has_own_credential(own))
        {
            return true;
        }
        let users = self.list(&ResourceParent::User(space), None);
        let devices = self.list(&ResourceParent::Device(space.id()), None);
        let others = users
            .chain(devices)
            .filter(|other| other.id != principal.resource_id());
        others
            .enumerate()
            .any(|(index, other)| index >= MAX_EXAMINED || self.can_log_in(space, other))
    }

    fn can_log_in(&self, space: SpaceId, identity: &Resource) -> bool {
        let principal = identity.principal();
        self.serves(&principal)
            && (has_own_credential(identity)
                || self.admits_anonymous(&principal)
                || self.issuers(&space).next().is_some())
    }
}

fn has_own_credential(resource: &Resource) -> bool {
    !resource.passwords.is_empty() || !resource.certificates.is_empty()
}
