//! The flags that give a transform, and `integration try`.

use std::{fs, path::PathBuf};

use clap::{ArgGroup, Args, value_parser};
use mainstay_files::text;
use mainstay_jq::{parse_json, to_json};
use mainstay_proto::mainstay::v1::{TransformResult, TryTransformResponse};
use prost_reflect::Value;
use serde_json::json;

use super::{changes::Changes, field, selector::Parent};
use crate::{
    iot::{Error, fields, kind::Kind, mqtt::properties::pair, session::Session},
    output::base64,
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
#[command(group(ArgGroup::new("program").args(["transform", "transform_file"]).required(true)))]
pub struct Try {
    #[command(flatten)]
    program: TransformFlags,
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
            ("transform", text(self.program.read()?.as_deref())),
            ("topic", fields::text(&self.topic)),
            ("payload", Value::Bytes(self.payload()?.into())),
            ("client_id", text(self.client_id.as_deref())),
            ("username", text(self.username.as_deref())),
            ("device_id", text(self.device_id.as_deref())),
            ("qos", Value::I64(self.qos)),
            ("retain", Value::Bool(self.retain)),
            ("user_properties", fields::map(&properties)),
        ];
        request.push(self.parent.id_field(session).await?);
        let service = Kind::Integration.service();
        let response = session.api().call(service, "TryTransform", request).await?;
        let response: TryTransformResponse = fields::typed(&response)?;
        if !response.error.is_empty() {
            return Err(Error::Transform(response.error));
        }
        for result in &response.results {
            session.printer().json_line(&result_line(result))?;
        }
        Ok(())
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

/// The payload has the form in which a program sees it.
fn result_line(result: &TransformResult) -> String {
    let payload = match std::str::from_utf8(&result.payload) {
        Ok(text) => parse_json(text)
            .and_then(|value| to_json(value).ok())
            .unwrap_or_else(|| json!(text).to_string()),
        Err(_) => format!(r#"null,"payload_base64":"{}""#, base64(&result.payload)),
    };
    let (topic, retain) = (json!(result.topic), result.retain);
    format!(r#"{{"topic":{topic},"payload":{payload},"retain":{retain}}}"#)
}
