//! What an update makes of an integration, and which secrets it may keep.
//!
//! An editor of an integration cannot read its secrets, so a kept secret must not go to another server than before,
//! nor travel with less protection.

use std::collections::BTreeSet;

use mainstay_proto::mainstay::v1::{
    CreateIntegrationRequest, Target, TargetTls, UpdateIntegrationRequest,
    kafka_target::SaslMechanism, target::Kind,
};
use mainstay_targets::secrets;
use tonic::Status;

use crate::context::{changed_fields::reflect, field_mask};

const FIXED_FIELDS: [&str; 2] = ["registry_id", "broker_id"];

/// Settings have the form of the request that would create them.
#[derive(Debug)]
pub(super) struct Update {
    values: CreateIntegrationRequest,
    /// A set, so that a mask cannot have one large field copied many times.
    paths: BTreeSet<String>,
}

impl Update {
    pub(super) fn new(
        asked: &UpdateIntegrationRequest,
        before: &CreateIntegrationRequest,
    ) -> Result<Self, Status> {
        let values = CreateIntegrationRequest {
            registry_id: String::new(),
            broker_id: String::new(),
            name: asked.name.clone(),
            description: asked.description.clone(),
            mqtt_topics: asked.mqtt_topics.clone(),
            connection_events: asked.connection_events,
            target: asked.target.clone(),
            delivery: asked.delivery,
            transform: asked.transform.clone(),
        };
        let paths = match &asked.update_mask {
            Some(mask) if !mask.paths.is_empty() => mask.paths.clone(),
            _ => field_mask::set_paths(&reflect(&values)?, &reflect(before)?),
        };
        let paths = paths.into_iter().collect();
        Ok(Self { values, paths })
    }

    pub(super) fn names_target(&self) -> bool {
        self.paths
            .iter()
            .any(|path| path.split('.').next() == Some("target"))
    }

    pub(super) fn names_address(&self) -> bool {
        self.paths.iter().any(|path| {
            let levels: Vec<_> = path.split('.').collect();
            matches!(
                levels[..],
                ["target"] | ["target", _] | ["target", _, "url" | "bootstrap_servers"]
            )
        })
    }

    pub(super) fn apply(
        &self,
        before: &CreateIntegrationRequest,
    ) -> Result<CreateIntegrationRequest, Status> {
        self.copy(&self.values, before)
    }

    pub(super) fn check_kept_secrets(
        &self,
        before: &CreateIntegrationRequest,
        after: &CreateIntegrationRequest,
    ) -> Result<(), Status> {
        let (Some(old), Some(new)) = (&before.target, &after.target) else {
            return Ok(());
        };
        check_exposure("target.", (old, new), &self.kept_target(before)?)
    }

    /// For a stored target without references. Release 0.3 may have stored a text that looks like one.
    pub(super) fn check_kept_literals(
        &self,
        before: &CreateIntegrationRequest,
    ) -> Result<(), Status> {
        check_literals("target.", self.kept_target(before)?)
    }

    /// The settings that the update does not name.
    fn kept_target(&self, before: &CreateIntegrationRequest) -> Result<Target, Status> {
        let unnamed = self.copy(&CreateIntegrationRequest::default(), before)?;
        Ok(unnamed.target.unwrap_or_default())
    }

    fn copy(
        &self,
        source: &CreateIntegrationRequest,
        destination: &CreateIntegrationRequest,
    ) -> Result<CreateIntegrationRequest, Status> {
        let (source, mut destination) = (reflect(source)?, reflect(destination)?);
        for path in &self.paths {
            if FIXED_FIELDS.contains(&path.as_str()) {
                let message = format!("update_mask: {path} cannot be changed");
                return Err(Status::invalid_argument(message));
            }
            let copied = field_mask::copy(&source, &mut destination, path);
            copied.map_err(|mut unknown| {
                let is_fixed = |name: &String| FIXED_FIELDS.contains(&name.as_str());
                unknown.siblings.retain(|name| !is_fixed(name));
                unknown.status(path)
            })?;
        }
        destination
            .transcode_to()
            .map_err(|error| Status::internal(error.to_string()))
    }
}

/// `kept` has the settings that the request does not name. `prefix` leads to the target in the request.
pub(super) fn check_exposure(
    prefix: &str,
    (old, new): (&Target, &Target),
    kept: &Target,
) -> Result<(), Status> {
    let kept = secrets::present(kept);
    match exposure(old, new).filter(|_| !kept.is_empty()) {
        None => Ok(()),
        Some(change) => Err(Status::invalid_argument(format!(
            "target: {change}, so give each stored secret again or clear it: {prefix}{}",
            kept.join(&format!(", {prefix}"))
        ))),
    }
}

/// Refuses to keep a literal secret that would become a reference.
pub(super) fn check_literals(prefix: &str, mut kept: Target) -> Result<(), Status> {
    match secrets::disguise_literals(&mut kept) {
        None => Ok(()),
        Some(field) => Err(Status::invalid_argument(format!(
            "{prefix}{field}: the stored value is plain text that looks like a secret reference; give it again or clear it"
        ))),
    }
}

/// The change that could disclose a kept secret. A target of another kind keeps none.
fn exposure(old: &Target, new: &Target) -> Option<&'static str> {
    fn ca(tls: Option<&TargetTls>) -> &str {
        tls.map_or("", |tls| &tls.ca_certificate)
    }
    fn options(url: &str) -> Option<&str> {
        url.split_once('?').map(|(_, options)| options)
    }
    let (old_tls, new_tls, is_weaker) = match (old.kind.as_ref()?, new.kind.as_ref()?) {
        (Kind::Webhook(old), Kind::Webhook(new)) => (&old.tls, &new.tls, false),
        (Kind::Mqtt(old), Kind::Mqtt(new)) => (&old.tls, &new.tls, false),
        (Kind::Kafka(old), Kind::Kafka(new)) => {
            let plain = SaslMechanism::Plain;
            let becomes_plain = old.sasl_mechanism() != plain && new.sasl_mechanism() == plain;
            (
                &old.tls,
                &new.tls,
                becomes_plain
                    || old.tls.is_some() && new.tls.is_none()
                    || !old.allow_plaintext && new.allow_plaintext,
            )
        }
        (Kind::Postgres(old), Kind::Postgres(new)) => {
            let loses_tls = old.tls.is_some() && new.tls.is_none();
            (
                &old.tls,
                &new.tls,
                loses_tls || options(&old.url) != options(&new.url),
            )
        }
        _ => return None,
    };
    if mainstay_targets::destination(old) != mainstay_targets::destination(new) {
        return Some("its address changes");
    }
    let has_other_ca = ca(old_tls.as_ref()) != ca(new_tls.as_ref());
    (is_weaker || has_other_ca).then_some("its TLS or authentication settings change")
}
