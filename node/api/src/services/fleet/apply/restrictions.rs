//! Keeps what restricts an existing object when its table omits the key, as a truncated file does. Lifting a restriction takes
//! an explicit value, such as `audience = ""`. Omitted keys that grant something return to their defaults.

use std::sync::Arc;

use mainstay_core::{
    ids::SpaceId,
    limits::labels::SETTING_PREFIX,
    state::{
        catalog::{
            Catalog, FULL_QUEUE_LABEL, IdentityUpdate, Issuer, IssuerSettings, Resource, Settings,
            Trust, UserLimits,
        },
        config_file::{Deferral, ObjectKey},
        integrations::Integration,
    },
};
use mainstay_proto::mainstay::v1::{
    CreateIntegrationRequest, IssuerSpec, KafkaTarget, TargetTls, http_trust::Reply, issuer_spec,
    target::Kind,
};
use mainstay_targets::transform;
use serde_json::Value as Json;
use tonic::Status;

use super::{
    access::is_built_in,
    file::{RequestTable, User},
    planner::Planner,
};
use crate::{context::to_proto, mqtt::auth::service::ServiceSettings};

const TARGET_REMEDY: &str = "write \"\", [] or, for Kafka's tls, allow_plaintext = true";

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
    ) -> Result<(), Status> {
        let catalog = self.trial.catalog().clone();
        let Some(stored) = catalog.identity(&user.id) else {
            return Ok(());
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
            new.roles = restricting_roles(&catalog, space, &old.roles)?;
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
        Ok(())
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
    ) -> Result<Vec<String>, Status> {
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
        if !has_key(table, "roles") {
            let roles = restricting_roles(self.trial.catalog(), space, &old.roles)?;
            kept.keep(
                "roles",
                &mut spec.roles,
                Vec::from_iter(roles.iter().map(ToString::to_string)),
            );
        }
        self.warn_of_kept(
            ("issuer", &stored.name),
            &kept.keys,
            "write a value, such as \"\" or false,",
        );
        Ok(kept.keys)
    }

    /// A transform or a list of columns may be what keeps topics or fields from a target, and TLS what keeps its secret from
    /// another server. Returns the keys that it has added to `request`.
    pub(super) fn keep_integration(
        &mut self,
        table: &RequestTable,
        request: &mut CreateIntegrationRequest,
        stored: &Integration,
    ) -> Vec<String> {
        let mut kept = KeptKeys {
            table,
            keys: Vec::new(),
        };
        kept.keep(
            "transform",
            &mut request.transform,
            transform::program(&stored.settings.target),
        );
        let new = request
            .target
            .as_mut()
            .and_then(|target| target.kind.as_mut());
        match new.zip(mainstay_targets::decode(stored).kind) {
            Some((Kind::Webhook(new), Kind::Webhook(old))) => {
                kept.keep_ca("target.webhook.tls.ca_certificate", &mut new.tls, old.tls);
            }
            Some((Kind::Mqtt(new), Kind::Mqtt(old))) => {
                kept.keep_ca("target.mqtt.tls.ca_certificate", &mut new.tls, old.tls);
            }
            Some((Kind::Postgres(new), Kind::Postgres(old))) => {
                kept.keep_ca("target.postgres.tls.ca_certificate", &mut new.tls, old.tls);
                kept.keep("target.postgres.columns", &mut new.columns, old.columns);
            }
            Some((Kind::Kafka(new), Kind::Kafka(old))) => kept.keep_kafka("target.kafka", new, old),
            _ => {}
        }
        self.warn_of_kept(("integration", &request.name), &kept.keys, TARGET_REMEDY);
        kept.keys
    }

    pub(super) fn keep_connection(
        &mut self,
        (database, table): (&str, &RequestTable),
        new: &mut KafkaTarget,
        old: KafkaTarget,
    ) {
        let mut kept = KeptKeys {
            table,
            keys: Vec::new(),
        };
        kept.keep_kafka("kafka", new, old);
        self.warn_of_kept(("stream_connection", database), &kept.keys, TARGET_REMEDY);
    }

    /// Keeps the labels that are settings, except one whose removal is already deferred.
    pub(super) fn keep_labels(&mut self, present: &Resource, new: &mut Settings) {
        let object = ObjectKey::of_resource(&present.parent, present.name(), present.id);
        let deferral = self.before.managed().deferred.get(&object);
        let is_ending = matches!(deferral, Some(Deferral::Hold { has_label: false }));
        let mut kept = Vec::new();
        for (name, value) in &present.settings.labels {
            let is_removed = is_ending && &**name == FULL_QUEUE_LABEL;
            if name.starts_with(SETTING_PREFIX) && !is_removed && !new.labels.contains_key(name) {
                new.labels.insert(Arc::clone(name), Arc::clone(value));
                kept.push(format!("labels.{name}"));
            }
        }
        self.warn_of_kept(
            (present.parent.kind(), present.name()),
            &kept,
            "give another value",
        );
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

    /// Returns whether the service is of the stored kind.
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
                let old_reply = old.reply();
                let [cache, old_cache] = [written.cache, old.cache]
                    .map(|time| time.map(|time| (time.seconds, time.nanos)));
                if old_cache < cache {
                    self.keep("http.cache", &mut new.cache, old.cache);
                }
                if written.fields != old.fields {
                    self.keep("http.fields", &mut new.fields, old.fields);
                }
                // The default takes a 204 for an acceptance, as only STATUS does too.
                if matches!(old_reply, Reply::Json | Reply::Text) {
                    self.keep("http.reply", &mut new.reply, old_reply.into());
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

    /// Even an empty `tls` turns TLS on, so no value of it can turn TLS off.
    fn keep_kafka(&mut self, path: &str, new: &mut KafkaTarget, old: KafkaTarget) {
        if new.allow_plaintext && new.tls.is_none() {
            return;
        }
        let empty = old.tls.as_ref().map(|_| TargetTls::default());
        self.keep(&format!("{path}.tls"), &mut new.tls, empty);
        self.keep_ca(&format!("{path}.tls.ca_certificate"), &mut new.tls, old.tls);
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

/// The roles that only deny or limit. Fails for one that also allows something: keeping it and dropping it could each give more
/// than the table shows.
fn restricting_roles(
    catalog: &Catalog,
    space: SpaceId,
    names: &[Arc<str>],
) -> Result<Vec<Arc<str>>, Status> {
    let mut kept = Vec::new();
    for name in names.iter().filter(|name| !is_built_in(space, name)) {
        let Some(role) = catalog.role(&space, name) else {
            continue;
        };
        let denials = role.rules.iter().filter(|rule| !rule.is_allowed).count();
        if denials == role.rules.len() {
            kept.push(Arc::clone(name));
        } else if denials > 0 || !catalog.role_limits(&space, name).is_empty() {
            return Err(Status::failed_precondition(format!(
                "roles: required, since it has the role {name}, which both allows and restricts; list that role, or write roles = []"
            )));
        }
    }
    Ok(kept)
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
