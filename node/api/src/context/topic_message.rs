//! An MQTT message as the API shows it: retained, queued or live.
//!
//! Content type and user properties are the publisher's data, so they need the same permission as the payload.

use bytes::Bytes;
use mainstay_core::protocol::{
    body::BodyRef,
    codec::{Kind, Properties, PropertyId, QoS, Value},
};
use mainstay_proto::mainstay::v1::{TopicMessage, topic_message::UserProperty};

use crate::identity::rights::Action;

/// Of the payload in a list or tail, and of its properties. Most telemetry fits, and a page holds hundreds of messages.
pub(crate) const PREVIEW_BYTES: usize = 4 * 1024;

/// How much of a payload a response has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Payloads {
    Omitted,
    /// The first [`PREVIEW_BYTES`].
    Preview,
    Whole,
}

impl Payloads {
    /// For the field `with_payloads` of a list.
    pub(crate) fn of_list(with_payloads: bool) -> Self {
        if with_payloads {
            Self::Preview
        } else {
            Self::Omitted
        }
    }

    /// The permission that the caller needs.
    pub(crate) fn action(self) -> Action {
        match self {
            Self::Omitted => Action::Read,
            Self::Preview | Self::Whole => Action::ReadPayloads,
        }
    }
}

/// The caller sets `time`.
pub(crate) fn topic_message(
    topic: &str,
    body: BodyRef<'_>,
    qos: QoS,
    payloads: Payloads,
) -> TopicMessage {
    let mut message = TopicMessage {
        topic: topic.to_owned(),
        payload_bytes: i64::try_from(body.payload.len()).unwrap_or(i64::MAX),
        qos: qos.bits().into(),
        expires_in: body.expiry.map(|seconds| prost_types::Duration {
            seconds: seconds.into(),
            nanos: 0,
        }),
        ..TopicMessage::default()
    };
    let limit = match payloads {
        Payloads::Omitted => return message,
        Payloads::Preview => PREVIEW_BYTES,
        Payloads::Whole => usize::MAX,
    };
    message.payload = Bytes::copy_from_slice(&body.payload[..body.payload.len().min(limit)]);
    add_properties(&mut message, body.properties, limit);
    message
}

/// Skips the properties that do not fit into `limit` bytes.
fn add_properties(message: &mut TopicMessage, encoded: &[u8], mut limit: usize) {
    // As encoded in MQTT, so that empty ones count too.
    const OVERHEAD: usize = 5;
    let mut fits = |bytes: usize| {
        let rest = limit.checked_sub(bytes + OVERHEAD);
        limit = rest.unwrap_or(limit);
        rest.is_some()
    };
    let properties = Properties::parse(encoded, Kind::Publish).unwrap_or_default();
    for property in properties.iter() {
        match property {
            (PropertyId::ContentType, Value::Text(text)) if fits(text.len()) => {
                text.clone_into(&mut message.content_type);
            }
            (PropertyId::UserProperty, Value::Pair(name, value))
                if fits(name.len() + value.len()) =>
            {
                message.user_properties.push(UserProperty {
                    name: name.to_owned(),
                    value: value.to_owned(),
                });
            }
            _ => {}
        }
    }
}
