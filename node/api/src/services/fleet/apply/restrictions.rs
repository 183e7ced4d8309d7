//! Keeps what restricts an existing object when its table omits the key, as a truncated file does. Lifting a restriction takes
//! an explicit value, such as `audience = ""`. Omitted keys that grant something return to their defaults.

use std::sync::Arc;

use mainstay_core::{
    ids::SpaceId,
    state::catalog::{Catalog, IdentityUpdate, Issuer, IssuerSettings, Trust, UserLimits},
};
use mainstay_proto::mainstay::v1::{IssuerSpec, TargetTls, issuer_spec};
use serde_json::Value as Json;

use super::{
    file::{RequestTable, User},
    planner::Planner,
};
use crate::{context::to_proto, mqtt::auth::service::ServiceSettings};

/// Collects the omitted keys of one table that keep their stored values.
struct KeptKeys<'a> {
    table: &'a RequestTable,
    keys: Vec<String>,
}

impl Planner<'_> {
    pub(super) fn keep_user_restrictions(
        &mut self,
        space: SpaceId,
        table: &User,
        user: &mut IdentityUpdate,
    ) {
        let catalog = self.trial.catalog().clone();
        let Some(stored) = catalog.identity(&user.id) else {
            return;
        };
        let (old, new, mut kept) = (&stored.settings, &mut user.settings, Vec::new());
        if table.rules.is_none() && !stored.granted.has_rules {
            // Without roles, its rules are all that it has. With them, only the deny rules restrict it.
            let rules = old
                .rules
                .iter()
                .filter(|rule| table.roles.is_none() || !rule.is_allowed);
            new.rules = rules.cloned().collect();
            kept.extend(
                new.rules
                    .iter()
                    .map(|rule| format!("the rule {:?}", rule.to_string())),
            );
        }
        if table.roles.is_none() && table.rules.is_none() && new.roles != old.roles {
            new.roles.clone_from(&old.roles);
            kept.push(format!("the roles {:?} instead of readwrite", old.roles));
        }
        if table.roles.is_none() && table.rules.is_some() {
            new.roles = restricting_roles(&catalog, space, &old.roles);
            kept.extend(new.roles.iter().map(|name| format!("the role {name}")));
        }
        // A deny rule with an attribute that is missing matches nothing.
        let roles = new
            .roles
            .iter()
            .filter_map(|name| catalog.role(&space, name));
        let rules = Vec::from_iter(
            roles
                .flat_map(|role| &role.rules)
                .chain(&new.rules)
                .filter(|rule| !rule.is_allowed),
        );
        for (name, value) in &old.attributes {
            let placeholder = format!("${{attr.{name}}}");
            if !new.attributes.contains_key(name)
                && rules
                    .iter()
                    .any(|rule| rule.filter.as_str().contains(&placeholder))
            {
                new.attributes.insert(Arc::clone(name), Arc::clone(value));
                kept.push(format!("the attribute {name}"));
            }
        }
        self.warn_of_kept(
            ("user", &table.name),
            &kept,
            "give roles, rules and attributes",
        );
    }

    /// A stored limit of 0 restricts nothing, so it is not kept.
    pub(super) fn keep_role_limits(&mut self, space: SpaceId, name: &str, new: &mut UserLimits) {
        let (old, mut kept) = (self.trial.catalog().role_limits(&space, name), Vec::new());
        for (key, new, old) in [
            (
                "max_connections",
                &mut new.max_connections,
                old.max_connections,
            ),
            (
                "messages_per_second",
                &mut new.messages_per_second,
                old.messages_per_second,
            ),
            (
                "bytes_per_second",
                &mut new.bytes_per_second,
                old.bytes_per_second,
            ),
        ] {
            if new.is_none() && old.is_some_and(|limit| limit > 0) {
                *new = old;
                kept.push(key.to_owned());
            }
        }
        self.warn_of_kept(("role", name), &kept, "write 0");
    }

    /// Completes `spec`, whose settings as the table has them are `written`. Returns the keys that it has added.
    pub(super) fn keep_issuer_checks(
        &mut self,
        space: SpaceId,
        (table, written): (&RequestTable, &IssuerSettings),
        stored: &Issuer,
        spec: &mut IssuerSpec,
    ) -> Vec<String> {
        let (old, options) = (&stored.settings, &stored.options);
        let mut kept = KeptKeys {
            table,
            keys: Vec::new(),
        };
        kept.keep(
            "strict_attributes",
            &mut spec.strict_attributes,
            options.has_strict_attributes,
        );
        let is_same_kind = match (&mut spec.trust, &old.trust) {
            (Some(issuer_spec::Trust::Ca(_)), Trust::Ca(_)) => true,
            (Some(issuer_spec::Trust::Jwt(new)), Trust::Jwt(old)) => {
                let claim =
                    |claim: &Option<Arc<str>>| claim.as_deref().unwrap_or_default().to_owned();
                kept.keep("jwt.issuer", &mut new.issuer, old.issuer.to_string());
                kept.keep("jwt.audience", &mut new.audience, old.audience.to_string());
                if !new.audience.is_empty() {
                    kept.keep(
                        "jwt.audience_claim",
                        &mut new.audience_claim,
                        claim(&options.audience_claim),
                    );
                }
                kept.keep(
                    "jwt.acl_claim",
                    &mut new.acl_claim,
                    claim(&options.acl_claim),
                );
                if let Some(jwks) = old.jwks.as_ref().filter(|_| !new.jwks_url.is_empty()) {
                    kept.keep("jwt.jwks_ca", &mut new.jwks_ca, jwks.ca.to_string());
                    kept.keep(
                        "jwt.jwks_restricted",
                        &mut new.jwks_restricted,
                        !jwks.is_trusted,
                    );
                }
                true
            }
            (Some(new), Trust::Service(old)) => written.service().is_some_and(|written| {
                kept.keep_service(new, [written, old].map(ServiceSettings::decode))
            }),
            _ => false,
        };
        // These keys decide which login a client becomes, and their values depend on the kind.
        if is_same_kind {
            if written.login_field != old.login_field {
                kept.keep(
                    "login_field",
                    &mut spec.login_field,
                    old.login_field.to_string(),
                );
            }
            kept.keep("devices", &mut spec.devices, old.is_for_devices);
            kept.keep(
                "attribute_fields",
                &mut spec.attribute_fields,
                to_proto::labels(&old.attribute_fields),
            );
        }
        let roles = restricting_roles(self.trial.catalog(), space, &old.roles);
        kept.keep(
            "roles",
            &mut spec.roles,
            Vec::from_iter(roles.iter().map(ToString::to_string)),
        );
        self.warn_of_kept(
            ("issuer", &stored.name),
            &kept.keys,
            "write a value, such as \"\" or false,",
        );
        kept.keys
    }

    /// A transform may be what keeps topics or fields from a target.
    pub(super) fn keep_transform(
        &mut self,
        (name, table): (&str, &RequestTable),
        transform: &mut String,
        stored: String,
    ) {
        let mut kept = KeptKeys {
            table,
            keys: Vec::new(),
        };
        kept.keep("transform", transform, stored);
        self.warn_of_kept(("integration", name), &kept.keys, "write transform = \"\"");
    }

    fn warn_of_kept(&mut self, (kind, name): (&str, &str), kept: &[String], remedy: &str) {
        if !kept.is_empty() {
            let kept = kept.join(", ");
            let text = format!(
                "it keeps {kept}, since an omitted key never widens permissions; {remedy} to change that"
            );
            self.warn(kind, name, &text);
        }
    }
}

impl KeptKeys<'_> {
    fn keep<T: PartialEq>(&mut self, path: &str, requested: &mut T, stored: T) {
        if *requested != stored && !has_key(self.table, path) {
            *requested = stored;
            self.keys.push(path.to_owned());
        }
    }

    /// Returns whether the service is of the stored kind. `reply` is not kept, since a format that fitted one service could
    /// take the refusals of another for acceptances.
    fn keep_service(
        &mut self,
        new: &mut issuer_spec::Trust,
        settings: [ServiceSettings; 2],
    ) -> bool {
        match (new, settings) {
            (
                issuer_spec::Trust::Http(new),
                [ServiceSettings::Http(written), ServiceSettings::Http(old)],
            ) => {
                let [cache, old_cache] = [written.cache, old.cache]
                    .map(|time| time.map(|time| (time.seconds, time.nanos)));
                if old_cache < cache {
                    self.keep("http.cache", &mut new.cache, old.cache);
                }
                if written.fields != old.fields {
                    self.keep("http.fields", &mut new.fields, old.fields);
                }
                self.keep("http.restricted", &mut new.restricted, old.restricted);
                self.keep_ca("http.tls.ca_certificate", &mut new.tls, old.tls);
                true
            }
            (issuer_spec::Trust::Mqtt(new), [_, ServiceSettings::Mqtt(old)]) => {
                self.keep("mqtt.restricted", &mut new.restricted, old.restricted);
                self.keep_ca("mqtt.tls.ca_certificate", &mut new.tls, old.tls);
                true
            }
            _ => false,
        }
    }

    fn keep_ca(
        &mut self,
        path: &str,
        requested: &mut Option<TargetTls>,
        stored: Option<TargetTls>,
    ) {
        let stored = stored.unwrap_or_default().ca_certificate;
        if !stored.is_empty() {
            self.keep(
                path,
                &mut requested.get_or_insert_default().ca_certificate,
                stored,
            );
        }
    }
}

/// The roles that only deny or limit.
fn restricting_roles(catalog: &Catalog, space: SpaceId, names: &[Arc<str>]) -> Vec<Arc<str>> {
    let allows_nothing = |name: &&Arc<str>| {
        let role = catalog.role(&space, name);
        role.is_some_and(|role| role.rules.iter().all(|rule| !rule.is_allowed))
    };
    names.iter().filter(allows_nothing).cloned().collect()
}

/// A table may also spell a key as JSON does, such as `aclClaim`.
fn has_key(table: &RequestTable, path: &str) -> bool {
    let (first, rest) = path.split_once('.').unwrap_or((path, ""));
    let is_first = |key: &str| key == first || key.eq_ignore_ascii_case(&first.replace('_', ""));
    table.iter().any(|(key, value)| {
        is_first(key)
            && (rest.is_empty() || matches!(value, Json::Object(inner) if has_key(inner, rest)))
    })
}
