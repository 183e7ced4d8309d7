//! `integration create` and `integration update`.

use std::collections::BTreeSet;

use clap::{Args, builder::PossibleValuesParser};
use mainstay_proto::mainstay::v1::{Integration, target};
use prost_reflect::Value;

use super::{
    changes::Changes,
    field::{self, Place},
    flags::{DeliveryFlags, SourceFlags},
    selector::{Parent, WhichIntegration},
    target_flags::TargetFlags,
    target_kind::TargetKind,
    transform::TransformFlags,
};
use crate::iot::{Error, args::AsyncFlag, fields, kind::Kind, session::Session};

/// The other name of `--mqtt-topic`.
const TOPIC: &str = "topic";

#[derive(Debug, Args)]
pub struct Create {
    /// Name of the new integration.
    #[arg(value_name = "NAME", conflicts_with = "name")]
    given: Option<String>,
    /// Name of the new integration.
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    parent: Parent,
    #[command(flatten)]
    settings: SettingFlags,
    #[command(flatten)]
    waiting: AsyncFlag,
}

#[derive(Debug, Args)]
pub struct Update {
    #[command(flatten)]
    which: WhichIntegration,
    /// New name.
    #[arg(long)]
    new_name: Option<String>,
    #[command(flatten)]
    settings: SettingFlags,
    /// Remove one header of a webhook; can be repeated.
    #[arg(long, value_name = "NAME")]
    remove_header: Vec<String>,
    /// Remove what these options have set, or restore their defaults; separated by commas.
    #[arg(long, value_name = "OPTION,…", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(field::OPTIONAL.iter().map(|field| field.flag).chain([TOPIC])))]
    clear: Vec<String>,
    #[command(flatten)]
    waiting: AsyncFlag,
}

#[derive(Debug, Args)]
struct SettingFlags {
    #[command(flatten)]
    source: SourceFlags,
    #[command(flatten)]
    transform: TransformFlags,
    #[command(flatten)]
    target: TargetFlags,
    #[command(flatten)]
    delivery: DeliveryFlags,
}

impl Create {
    pub(super) async fn run(&self, session: &Session<'_>) -> Result<(), Error> {
        let mut changes = self.settings.changes()?;
        let name = self.name.as_ref().or(self.given.as_ref());
        let name = name.ok_or_else(|| usage("name the integration by NAME or --name"))?;
        let kind = changes.target_kind().ok_or_else(|| {
            usage(
                "give the target by --webhook URL, --kafka HOST:PORT, --postgres URL, --mqtt URL or --republish",
            )
        })?;
        if kind == TargetKind::Republish && changes.given(field::TRANSFORM).is_none() {
            return Err(usage("--republish needs --transform or --transform-file"));
        }
        let sources = [field::TOPICS, field::EVENTS, field::INBOUND_TOPICS];
        if sources.iter().all(|field| changes.given(*field).is_none()) {
            changes.set(field::TOPICS, Some(fields::texts(&["#"])));
        }
        let mut request = changes.request()?;
        request.push(("name", fields::text(name)));
        request.push(("target", new_target(&changes, kind)?));
        request.push(self.parent.id_field(session).await?);
        let service = Kind::Integration.service();
        let describe = |created: &Integration| {
            let Integration { name, id, .. } = created;
            format!("the integration {name} with the ID {id}")
        };
        session
            .create(service, request, self.waiting.no_wait, describe)
            .await
    }
}

impl Update {
    pub(super) async fn run(&self, session: &Session<'_>) -> Result<(), Error> {
        let changes = self.changes()?;
        let fetched = self.which.reference()?.fetch(session).await?;
        let present: Integration = fields::typed(&fetched)?;
        let mut request = changes.request()?;
        let mut paths = BTreeSet::new();
        let mut changes_target = false;
        for field in changes.fields() {
            match field.place {
                Place::Integration => paths.extend([field.path.to_owned()]),
                Place::Delivery => paths.extend([format!("delivery.{}", field.path)]),
                Place::Target(_) => changes_target = true,
            }
        }
        if changes_target {
            let present = present.target.and_then(|target| target.kind);
            let (target, more) = self.target(&changes, present.as_ref())?;
            request.push(("target", target));
            paths.extend(more);
        }
        if paths.is_empty() {
            // Only --kafka-tls or --republish, which is on already. An empty mask would mean all fields that are set.
            return session.print(&fetched);
        }
        request.push(("integration_id", fields::text(present.id)));
        request.push(("update_mask", fields::mask(&Vec::from_iter(paths))?));
        let service = Kind::Integration.service();
        session
            .change(service, "Update", request, self.waiting.no_wait)
            .await
    }

    fn changes(&self) -> Result<Changes, Error> {
        let mut changes = self.settings.changes()?;
        changes.set_text(field::NEW_NAME, self.new_name.as_deref());
        for field in field::OPTIONAL
            .iter()
            .filter(|field| self.clears(field.flag))
        {
            changes.clear_unless_given(*field)?;
        }
        if !self.remove_header.is_empty() {
            changes.clear(field::HEADERS.by("remove-header"));
        }
        if changes.fields().next().is_none() {
            return Err(usage("no changes were specified"));
        }
        Ok(changes)
    }

    /// The target of the request, and its paths in the mask.
    fn target(
        &self,
        changes: &Changes,
        present: Option<&target::Kind>,
    ) -> Result<(Value, Vec<String>), Error> {
        let present_kind = present.map(TargetKind::of);
        let kind = changes.target_kind().or(present_kind).ok_or_else(|| {
            usage("the target is of a kind that this release of the CLI does not support")
        })?;
        let Some(present) = present.filter(|_| present_kind == Some(kind)) else {
            return Ok((new_target(changes, kind)?, vec!["target".to_owned()]));
        };
        let target = target(changes, kind)?;
        let mut paths: Vec<String> = changes
            .fields()
            .filter(|field| matches!(field.place, Place::Target(_)))
            .map(|field| field.path.to_owned())
            .collect();
        match present {
            // Values cannot be read back, so each header has a path of its own.
            target::Kind::Webhook(webhook) if !self.clears(field::HEADERS.flag) => {
                paths.retain(|path| path != field::HEADERS.path);
                let names = self.changed_headers(&Vec::from_iter(webhook.headers.keys()))?;
                paths.extend(names.iter().map(|name| format!("headers.{name}")));
            }
            // Replacing `tls` would remove the certificates.
            target::Kind::Kafka(kafka)
                if kafka.tls.is_some() && !self.clears(field::KAFKA_TLS.flag) =>
            {
                paths.retain(|path| path != field::KAFKA_TLS.path);
            }
            target::Kind::Republish(_) => paths.clear(),
            _ => {}
        }
        let paths = paths
            .iter()
            .map(|path| format!("target.{}.{path}", kind.name()));
        Ok((target, paths.collect()))
    }

    /// The names of the headers that are set or removed.
    fn changed_headers(&self, present: &[&String]) -> Result<Vec<String>, Error> {
        let is_present = |name: &String| present.iter().any(|own| own.eq_ignore_ascii_case(name));
        if !self.remove_header.iter().all(is_present) {
            return Err(Error::Usage(format!(
                "--remove-header: expected the name of one of the webhook's headers: {present:?}"
            )));
        }
        let given = self.settings.target.headers()?.into_keys();
        Ok(given.chain(self.remove_header.iter().cloned()).collect())
    }

    fn clears(&self, flag: &str) -> bool {
        self.clear
            .iter()
            .any(|cleared| cleared == flag || (cleared == TOPIC && flag == field::TOPICS.flag))
    }
}

impl SettingFlags {
    fn changes(&self) -> Result<Changes, Error> {
        let mut changes = Changes::default();
        self.source.add_to(&mut changes);
        self.transform.add_to(&mut changes)?;
        self.target.add_to(&mut changes)?;
        self.delivery.add_to(&mut changes)?;
        Ok(changes)
    }
}

/// A target that has all that its kind needs.
fn new_target(changes: &Changes, kind: TargetKind) -> Result<Value, Error> {
    let target = target(changes, kind)?;
    let required = match kind {
        TargetKind::Kafka => Some(field::KAFKA_TOPIC),
        TargetKind::Postgres => Some(field::TABLE),
        TargetKind::Webhook | TargetKind::Mqtt | TargetKind::Republish => None,
    };
    match required.filter(|field| changes.given(*field).is_none()) {
        Some(missing) => Err(Error::Usage(format!(
            "--{} needs --{}",
            kind.name(),
            missing.flag
        ))),
        None => Ok(target),
    }
}

fn target(changes: &Changes, kind: TargetKind) -> Result<Value, Error> {
    let fields = vec![(kind.name(), changes.target(kind)?)];
    Ok(fields::message("mainstay.v1.Target", fields)?)
}

fn usage(text: &str) -> Error {
    Error::Usage(text.to_owned())
}
