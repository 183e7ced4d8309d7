//! The flags that give a transform, and `integration try`.

use std::{fs, path::PathBuf};

use clap::{Args, value_parser};
use mainstay_files::text;
use mainstay_jq::{parse_json, to_json};
use mainstay_proto::mainstay::v1::{Integration, TransformResult, TryTransformResponse, target};
use prost_reflect::Value;
use serde_json::{json, value::RawValue};

use super::{changes::Changes, field, selector::Parent, target_flags::WebhookBody};
use crate::{
    iot::{
        Error, fields,
        kind::Kind,
        mqtt::properties::pair,
        reference::{Reference, ResourceArgument},
        session::Session,
    },
    output::{base64, note},
};

const FILE_FLAG: &str = "transform-file";

#[derive(Debug, Args)]
pub(super) struct TransformFlags {
    /// A jq program that turns each message into no, one or several messages.
    #[arg(long, value_name = "PROGRAM")]
    transform: Option<String>,
    /// A file that contains the jq program.
    #[arg(long, value_name = "FILE", conflicts_with = "transform")]
    transform_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct Try {
    #[command(flatten)]
    program: TransformFlags,
    /// An integration, whose target's rules apply; its transform is the default program.
    #[arg(long, value_name = "NAME|ID", conflicts_with_all = ["webhook_body", "columns", "republish"])]
    integration: Option<String>,
    /// Apply the rules of a webhook with this body.
    #[arg(long, value_name = "FORMAT", value_enum, conflicts_with_all = ["columns", "republish"])]
    webhook_body: Option<WebhookBody>,
    /// Apply the rules of a PostgreSQL table with these columns, apart from their types.
    #[arg(
        long,
        value_name = "COLUMN,…",
        value_delimiter = ',',
        conflicts_with = "republish"
    )]
    columns: Vec<String>,
    /// Apply the rules of republishing.
    #[arg(long)]
    republish: bool,
    /// Topic of the message.
    #[arg(long)]
    topic: String,
    /// Payload of the message (default: empty).
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    payload: Option<String>,
    /// A file whose bytes are the payload.
    #[arg(long, value_name = "FILE", conflicts_with = "payload")]
    payload_file: Option<PathBuf>,
    /// Client ID of the publisher.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// User name of the publisher.
    #[arg(long)]
    username: Option<String>,
    /// ID of the publishing device.
    #[arg(long, value_name = "ID")]
    device_id: Option<String>,
    /// QoS of the message: 0, 1 or 2.
    #[arg(long, default_value_t = 0, value_parser = value_parser!(i64).range(0..=2))]
    qos: i64,
    /// Set the message's retain flag.
    #[arg(long)]
    retain: bool,
    /// User property of the message; can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    user_property: Vec<(String, String)>,
    #[command(flatten)]
    parent: Parent,
}

impl TransformFlags {
    pub(super) fn add_to(&self, changes: &mut Changes) -> Result<(), Error> {
        let field = match self.transform_file {
            Some(_) => field::TRANSFORM.by(FILE_FLAG),
            None => field::TRANSFORM,
        };
        changes.set_text(field, self.read()?.as_deref());
        Ok(())
    }

    /// Refuses an empty program, as an unset variable leaves it: an update would forward every message unchanged.
    fn read(&self) -> Result<Option<String>, Error> {
        let Some(path) = &self.transform_file else {
            return match &self.transform {
                Some(program) if program.trim().is_empty() => Err(Error::Usage(
                    "--transform is empty; expected a jq program. To remove one, use update --clear transform".to_owned(),
                )),
                program => Ok(program.clone()),
            };
        };
        let program = text::read(path).map_err(|source| Error::File {
            path: path.clone(),
            source,
        })?;
        if program.trim().is_empty() {
            return Err(Error::FlagFile {
                flag: FILE_FLAG,
                why: "it is empty; expected a jq program".to_owned(),
            });
        }
        // Only a newline ends a comment, and a string that spans lines must not depend on the editor.
        Ok(Some(program.replace("\r\n", "\n").replace('\r', "\n")))
    }
}

impl Try {
    pub(super) async fn run(&self, session: &Session<'_>) -> Result<(), Error> {
        let text = |text: Option<&str>| fields::text(text.unwrap_or_default());
        let properties = self.user_property.iter().cloned().collect();
        let mut request = vec![
            ("topic", fields::text(&self.topic)),
            ("payload", Value::Bytes(self.payload()?.into())),
            ("client_id", text(self.client_id.as_deref())),
            ("username", text(self.username.as_deref())),
            ("device_id", text(self.device_id.as_deref())),
            ("qos", Value::I64(self.qos)),
            ("retain", Value::Bool(self.retain)),
            ("user_properties", fields::map(&properties)),
        ];
        request.extend(self.integration_fields(session).await?);
        let service = Kind::Integration.service();
        let response = session.api().call(service, "TryTransform", request).await?;
        let response: TryTransformResponse = fields::typed(&response)?;
        for warning in &response.warnings {
            note(&format!("warning: {warning}"));
        }
        if !response.error.is_empty() {
            return Err(Error::Transform(response.error));
        }
        if response.results.is_empty() {
            note("No result: the message is filtered.");
        }
        for result in &response.results {
            session.printer().json_line(&result_line(result))?;
        }
        Ok(())
    }

    /// The request's program, registry or broker, and target.
    async fn integration_fields(
        &self,
        session: &Session<'_>,
    ) -> Result<Vec<(&'static str, Value)>, Error> {
        let mut program = self.program.read()?;
        let mut format = self.webhook_body.map_or(0, |body| body.format().into());
        let (mut columns, mut republishes) = (self.columns.clone(), self.republish);
        let parent = if let Some(given) = &self.integration {
            let reference =
                Reference::new(Kind::Integration, ResourceArgument::Either(given.clone()));
            let stored = reference.within(self.parent.given()).fetch(session).await?;
            let stored: Integration = fields::typed(&stored)?;
            program = program.or(Some(stored.transform).filter(|text| !text.is_empty()));
            match stored.target.and_then(|target| target.kind) {
                Some(target::Kind::Webhook(webhook)) => format = webhook.format,
                Some(target::Kind::Postgres(postgres)) => columns = postgres.columns,
                Some(target::Kind::Republish(_)) => republishes = true,
                _ => {}
            }
            match stored.registry_id.is_empty() {
                true => ("broker_id", fields::text(stored.broker_id)),
                false => ("registry_id", fields::text(stored.registry_id)),
            }
        } else if program.is_none() {
            return Err(Error::Usage(
                "there is no program; expected --transform, --transform-file or --integration"
                    .to_owned(),
            ));
        } else {
            self.parent.id_field(session).await?
        };
        Ok(vec![
            parent,
            ("transform", fields::text(program.as_deref().unwrap_or("."))),
            ("webhook_format", Value::EnumNumber(format)),
            ("columns", fields::texts(&columns)),
            ("republish", Value::Bool(republishes)),
        ])
    }

    fn payload(&self) -> Result<Vec<u8>, Error> {
        let Some(path) = &self.payload_file else {
            return Ok(self.payload.clone().unwrap_or_default().into_bytes());
        };
        fs::read(path).map_err(|source| Error::File {
            path: path.clone(),
            source,
        })
    }
}

/// A payload is shown as JSON only if it is standard JSON, so that `007` does not look like 7.
fn result_line(result: &TransformResult) -> String {
    let payload = match std::str::from_utf8(&result.payload) {
        Ok(text) => serde_json::from_str::<&RawValue>(text)
            .ok()
            .and_then(|_| parse_json(text))
            .and_then(|value| to_json(value).ok())
            .unwrap_or_else(|| json!(text).to_string()),
        Err(_) => format!(r#"null,"payload_base64":"{}""#, base64(&result.payload)),
    };
    let (topic, retain) = (json!(result.topic), result.retain);
    format!(r#"{{"topic":{topic},"payload":{payload},"retain":{retain}}}"#)
}
