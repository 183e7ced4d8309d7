//! The warnings of `role set`, `user add` and `issuer set`, for the tables of a seed file.

use mainstay_client::access::{parse_rule, registry_warning};
use mainstay_files::ca_limits;

use crate::commands::socket::seed_file::{AccessTables, SeedFile};

/// Of rules that match nothing in their registry, and of CAs whose certificates are refused.
pub fn access_warnings(seed: &SeedFile) -> Vec<String> {
    let mut warnings = Vec::new();
    for (number, registry) in (1..).zip(&seed.registry) {
        let tables = registry.access();
        let of_roles = tables.roles.iter().flat_map(|role| &role.rules);
        let of_users = tables
            .users
            .iter()
            .flat_map(|user| user.rules.iter().flatten());
        let rules = of_roles
            .chain(of_users)
            .filter_map(|text| parse_rule(text).ok());
        let of_rules = rules.filter_map(|rule| registry_warning(&rule, registry.id.as_deref()));
        warnings.extend(of_rules.map(|warning| format!("registry {number}: {warning}")));
        warnings.extend(of_issuers(&format!("registry {number}"), &tables));
    }
    for (number, broker) in (1..).zip(&seed.broker) {
        warnings.extend(of_issuers(&format!("broker {number}"), &broker.access()));
    }
    warnings
}

fn of_issuers(place: &str, tables: &AccessTables<'_>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (number, issuer) in (1..).zip(tables.issuers) {
        let text = issuer
            .get("ca")
            .and_then(|ca| ca.get("certificates")?.as_str());
        let own = text.into_iter().flat_map(ca_limits::warnings_of_pem);
        warnings.extend(own.map(|warning| format!("{place}, issuer {number}: {warning}")));
    }
    warnings
}
