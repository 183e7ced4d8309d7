//! The default route that a temporary `mainstay dev` cluster sets for its demo user. The operator did not ask for it, so
//! it must not block the route of a seed file or an import.

use mainstay_core::state::catalog::{Catalog, ResourceParent, RouteKey};

/// Distinguishes the demo user from one that an operator has named `demo`.
pub const DEMO_USER_DESCRIPTION: &str = "Created by mainstay dev";

/// False once the route admits anybody else, whom replacing it would lock out.
pub(crate) fn is_demo_route(catalog: &Catalog, key: &RouteKey) -> bool {
    let Some(route) = catalog.route(key).filter(|_| *key == RouteKey::Default) else {
        return false;
    };
    let mut users = catalog.list(&ResourceParent::User(route.space), None);
    users
        .next()
        .is_some_and(|user| &*user.settings.description == DEMO_USER_DESCRIPTION)
        && users.next().is_none()
        && catalog.issuers(&route.space).next().is_none()
        && !route.allows_anonymous
}
