//! A batch as the parameters of one insert: an array for each column.

use std::error::Error;

use bytes::BytesMut;
use mainstay_core::{
    forwarding::Message,
    ids::{ResourceId, SpaceId},
    state::integrations::{Integration, IntegrationRecord, MessageId},
};
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};

use crate::json;

/// PostgreSQL counts microseconds from the year 2000.
const EPOCH_MICROS: i64 = 946_684_800_000_000;

pub(super) type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

pub(super) fn decode<'a>(
    integration: &Integration,
    messages: &'a [Message],
) -> Vec<(MessageId, IntegrationRecord<'a>)> {
    messages
        .iter()
        .map(|message| message.decode(integration))
        .collect()
}

pub(super) struct Columns<'a> {
    resource_id: &'a str,
    event_id: Vec<Binary<16>>,
    created_at: Vec<Binary<8>>,
    event: Vec<&'static str>,
    device_id: Vec<Option<&'a str>>,
    client_id: Vec<Option<&'a str>>,
    topic: Vec<Option<&'a str>>,
    qos: Vec<Option<i16>>,
    payload: Vec<Option<&'a [u8]>>,
    details: Vec<Option<String>>,
}

/// A value that is already in the binary format of its type.
#[derive(Debug)]
struct Binary<const N: usize>([u8; N]);

impl<'a> Columns<'a> {
    pub(super) fn new(
        integration: &'a Integration,
        records: &'a [(MessageId, IntegrationRecord<'a>)],
    ) -> Self {
        let (SpaceId::Registry(resource) | SpaceId::Broker(resource)) = &integration.space;
        let all = || records.iter().map(|(_, record)| record);
        let messages = || all().map(|record| record.event.is_none().then_some(record));
        Self {
            resource_id: resource.as_str(),
            event_id: records.iter().map(|(id, _)| Binary(id.0)).collect(),
            created_at: all()
                .map(|record| Binary((record.at.0 / 1_000 - EPOCH_MICROS).to_be_bytes()))
                .collect(),
            event: all().map(json::event_name).collect(),
            device_id: all()
                .map(|record| record.device.as_ref().map(ResourceId::as_str))
                .collect(),
            client_id: all()
                .map(|record| Some(record.client_id).filter(|id| !id.is_empty()))
                .collect(),
            topic: messages().map(|message| Some(message?.topic)).collect(),
            qos: messages()
                .map(|message| Some(message?.qos as i16))
                .collect(),
            payload: messages()
                .map(|message| Some(message?.body.payload))
                .collect(),
            details: all()
                .map(|record| record.event.map(|_| details(record)))
                .collect(),
        }
    }

    pub(super) fn parameters(&self) -> [Parameter<'_>; 10] {
        [
            (&self.resource_id, Type::TEXT),
            (&self.event_id, Type::UUID_ARRAY),
            (&self.created_at, Type::TIMESTAMPTZ_ARRAY),
            (&self.event, Type::TEXT_ARRAY),
            (&self.device_id, Type::TEXT_ARRAY),
            (&self.client_id, Type::TEXT_ARRAY),
            (&self.topic, Type::TEXT_ARRAY),
            (&self.qos, Type::INT2_ARRAY),
            (&self.payload, Type::BYTEA_ARRAY),
            (&self.details, Type::TEXT_ARRAY),
        ]
    }
}

impl<const N: usize> ToSql for Binary<N> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        out.extend_from_slice(&self.0);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}

fn details(record: &IntegrationRecord<'_>) -> String {
    String::from_utf8_lossy(&json::payload(record)).into_owned()
}
