//! The stored form of messages and wills. Without MQTT 5 metadata it is that of 0.1.0, byte for byte.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{
    protocol::body::{Body, Metadata},
    state::{
        replica::{LoggedPublish, StoredWill},
        stored_qos::StoredQos,
    },
};

impl Serialize for LoggedPublish {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self {
            space,
            publisher,
            topic,
            body,
            qos,
            path,
            packet_id,
        } = self;
        let qos = StoredQos::new(*qos, body.metadata.as_deref());
        (space, publisher, topic, &body.payload, qos, path, packet_id).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for LoggedPublish {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (space, publisher, topic, payload, qos, path, packet_id) =
            Deserialize::deserialize(deserializer)?;
        let (qos, metadata) = StoredQos::into_parts(qos);
        let body = Body { payload, metadata };
        Ok(Self {
            space,
            publisher,
            topic,
            body,
            qos,
            path,
            packet_id,
        })
    }
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
struct WillExtension {
    metadata: Option<Arc<Metadata>>,
    delay_secs: u32,
}

impl Serialize for StoredWill {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self {
            topic,
            body,
            qos,
            is_retained,
            delay_secs,
        } = self;
        let extension = WillExtension {
            metadata: body.metadata.clone(),
            delay_secs: *delay_secs,
        };
        let extension = Some(extension).filter(|extension| *extension != WillExtension::default());
        (
            topic,
            &body.payload,
            StoredQos::new(*qos, extension),
            is_retained,
        )
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for StoredWill {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (topic, payload, qos, is_retained) = Deserialize::deserialize(deserializer)?;
        let (qos, extension) = StoredQos::<WillExtension>::into_parts(qos);
        let WillExtension {
            metadata,
            delay_secs,
        } = extension.unwrap_or_default();
        let body = Body { payload, metadata };
        Ok(Self {
            topic,
            body,
            qos,
            is_retained,
            delay_secs,
        })
    }
}
