//! The stored form of messages and wills. Without MQTT 5 metadata it is that of 0.1.0, byte for byte.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{
    ids::LogPosition,
    protocol::{
        body::{Body, Metadata},
        origin::SiteOrigin,
    },
    state::{
        replica::{DeliveryPath, LoggedPublish, SpoolStamp, StoredWill},
        stored_qos::StoredQos,
    },
    time::{ClusterTime, WallTime},
};

/// [`DeliveryPath`] with [`LoggedPublish::spooled_at`].
#[derive(Serialize, Deserialize)]
enum StoredPath {
    Retain,
    Log,
    Links(LogPosition),
    RetainAndSpool((WallTime, ClusterTime)),
    LogAndSpool((WallTime, ClusterTime)),
    LinksAndSpool(LogPosition, (WallTime, ClusterTime)),
    FromSite(DeliveryPath, (WallTime, ClusterTime), Box<SiteOrigin>),
}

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
            spooled_at,
        } = self;
        let path = match (*path, spooled_at.as_ref().map(|stamp| stamp.at)) {
            (path, Some(at)) if let Some(site) = self.site() => {
                StoredPath::FromSite(path, at, Box::new(site.clone()))
            }
            (DeliveryPath::Retain, None) => StoredPath::Retain,
            (DeliveryPath::Retain, Some(at)) => StoredPath::RetainAndSpool(at),
            (DeliveryPath::Log, None) => StoredPath::Log,
            (DeliveryPath::Log, Some(at)) => StoredPath::LogAndSpool(at),
            (DeliveryPath::Links(as_of), None) => StoredPath::Links(as_of),
            (DeliveryPath::Links(as_of), Some(at)) => StoredPath::LinksAndSpool(as_of, at),
        };
        let qos = StoredQos::new(*qos, body.metadata.as_deref());
        (space, publisher, topic, &body.payload, qos, path, packet_id).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for LoggedPublish {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (space, publisher, topic, payload, qos, path, packet_id) =
            Deserialize::deserialize(deserializer)?;
        let mut site = None;
        let (path, at) = match path {
            StoredPath::Retain => (DeliveryPath::Retain, None),
            StoredPath::RetainAndSpool(at) => (DeliveryPath::Retain, Some(at)),
            StoredPath::Log => (DeliveryPath::Log, None),
            StoredPath::LogAndSpool(at) => (DeliveryPath::Log, Some(at)),
            StoredPath::Links(as_of) => (DeliveryPath::Links(as_of), None),
            StoredPath::LinksAndSpool(as_of, at) => (DeliveryPath::Links(as_of), Some(at)),
            StoredPath::FromSite(path, at, origin) => {
                site = Some(origin);
                (path, Some(at))
            }
        };
        let spooled_at = at.map(|at| SpoolStamp { at, site });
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
            spooled_at,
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
