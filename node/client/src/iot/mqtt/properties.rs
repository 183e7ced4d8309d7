//! MQTT 5 message properties: the flags that set them, and how received ones are printed.

use clap::Args;
use mainstay_core::protocol::{
    codec::{self, Properties, PropertyId, encode_properties},
    topic::TopicName,
};

use super::MqttError;
use crate::output::Value;

/// The properties of published messages.
#[derive(Debug, Args)]
pub(super) struct PropertyFlags {
    /// Mark the payload as UTF-8 text (Payload Format Indicator 1).
    #[arg(long, requires = "mqtt_version")]
    utf8_payload: bool,
    /// Seconds after which the message is no longer delivered.
    #[arg(long, value_name = "SECONDS", requires = "mqtt_version")]
    message_expiry: Option<u32>,
    /// Content type of the payload, such as application/json.
    #[arg(long, value_name = "TYPE", requires = "mqtt_version")]
    content_type: Option<String>,
    /// Topic to which the receiver should publish its response.
    #[arg(long, value_name = "TOPIC", requires = "mqtt_version")]
    response_topic: Option<String>,
    /// Text that identifies the request to which a response belongs.
    #[arg(long, value_name = "TEXT", requires = "mqtt_version")]
    correlation_data: Option<String>,
    /// User property; can be repeated, and the order is kept.
    #[arg(long, value_name = "NAME=VALUE", requires = "mqtt_version", value_parser = pair)]
    user_property: Vec<(String, String)>,
}

pub(in crate::iot) fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl PropertyFlags {
    pub(super) fn encode(&self) -> Result<Vec<u8>, MqttError> {
        use codec::Value::{Binary, Pair, Text};
        if let Some(topic) = &self.response_topic {
            TopicName::new(topic).map_err(|why| MqttError::Topic {
                text: topic.clone(),
                why,
            })?;
        }
        let format = self.utf8_payload.then_some(codec::Value::Number(1));
        let expiry = self.message_expiry.map(codec::Value::Number);
        let content_type = self.content_type.as_deref().map(Text);
        let response_topic = self.response_topic.as_deref().map(Text);
        let correlation = self.correlation_data.as_deref().map(str::as_bytes);
        let single = [
            (PropertyId::PayloadFormat, format),
            (PropertyId::MessageExpiry, expiry),
            (PropertyId::ContentType, content_type),
            (PropertyId::ResponseTopic, response_topic),
            (PropertyId::CorrelationData, correlation.map(Binary)),
        ];
        let single = single.into_iter();
        let single = single.filter_map(|(id, value)| Some((id, value?)));
        let user = self.user_property.iter();
        let user = user.map(|(name, value)| (PropertyId::UserProperty, Pair(name, value)));
        encode_properties(single.chain(user)).map_err(MqttError::Encode)
    }
}

/// The properties of a received message, by name. User properties are a list, since their names may repeat.
pub(super) fn entries(properties: Properties<'_>) -> Vec<(String, Value)> {
    use codec::Value::{Binary, Number, Pair, Text};
    let (mut entries, mut user) = (Vec::new(), Vec::new());
    for property in properties.iter() {
        let (name, value) = match property {
            (PropertyId::PayloadFormat, Number(n)) => ("payload_format", u64::from(n).into()),
            (PropertyId::MessageExpiry, Number(n)) => ("message_expiry", u64::from(n).into()),
            (PropertyId::ContentType, Text(text)) => ("content_type", text.into()),
            (PropertyId::ResponseTopic, Text(text)) => ("response_topic", text.into()),
            (PropertyId::CorrelationData, Binary(bytes)) => match std::str::from_utf8(bytes) {
                Ok(text) => ("correlation_data", text.into()),
                Err(_) => {
                    let hex = bytes.iter().map(|byte| format!("{byte:02x}"));
                    ("correlation_data_hex", hex.collect::<String>().into())
                }
            },
            (PropertyId::UserProperty, Pair(name, value)) => {
                user.push(Value::Map(vec![
                    ("name".to_owned(), name.into()),
                    ("value".to_owned(), value.into()),
                ]));
                continue;
            }
            // This client asks for neither topic aliases nor subscription identifiers.
            _ => continue,
        };
        entries.push((name.to_owned(), value));
    }
    if !user.is_empty() {
        entries.push(("user_properties".to_owned(), Value::List(user)));
    }
    entries
}

/// The [`entries`] as part of a line, each followed by a comma. Text is quoted and escaped: another client wrote it.
pub(super) fn line(entries: &[(String, Value)]) -> String {
    let mut line = String::new();
    for (name, value) in entries {
        let name = name.replace('_', "-");
        match value {
            Value::Number(number) => line += &format!("{name}: {number}, "),
            Value::List(pairs) => {
                for pair in pairs {
                    let part = |key| pair.field(key).map_or("", Value::text);
                    line += &format!("user-property: {:?}={:?}, ", part("name"), part("value"));
                }
            }
            text => line += &format!("{name}: {:?}, ", text.text()),
        }
    }
    line
}
