//! SUBSCRIBE, section 3.8.
//!
//! A filter is checked here as text that is not empty. The placement of its wildcards is checked by
//! `topic::TopicFilter`, which every accepted filter becomes.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use super::properties::write_packet;
use super::read::Reader;
use super::{
    EncodeError, Error, Field, Kind, PacketId, Properties, PropertyId, QoS, Version, write,
};

const NO_LOCAL: u8 = 0x04;
const RETAIN_AS_PUBLISHED: u8 = 0x08;
const RETAIN_HANDLING_SHIFT: u8 = 4;
const RESERVED: u8 = 0xc0;

/// What MQTT 5 adds to a subscription; the default is how MQTT 3.1.1 behaves. Stored by the position of its fields.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionOptions {
    /// The client does not get its own messages [MQTT-3.8.3-3].
    pub no_local: bool,
    /// Forwarded messages keep their RETAIN flag [MQTT-3.3.1-13].
    pub retain_as_published: bool,
    pub retain_handling: RetainHandling,
    /// Sent with each matching message [MQTT-3.3.4-3].
    pub id: Option<NonZeroU32>,
}

impl SubscriptionOptions {
    /// Whether the PUBLISH packets for this subscription differ from those for others.
    #[inline]
    pub(crate) fn changes_packets(self) -> bool {
        self.retain_as_published || self.id.is_some()
    }
}

/// When a SUBSCRIBE gets the retained messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetainHandling {
    #[default]
    Always,
    IfNew,
    Never,
}

impl RetainHandling {
    /// `is_new`: the session had no subscription with this filter.
    pub fn sends(self, is_new: bool) -> bool {
        self == Self::Always || (self == Self::IfNew && is_new)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subscribe<'a> {
    /// Its identifier, repeated by the SUBACK [MQTT-3.8.4-2].
    pub packet_id: PacketId,
    version: Version,
    subscription_id: Option<NonZeroU32>,
    /// Encoded and valid.
    properties: &'a [u8],
    entries: &'a [u8],
    count: usize,
}

impl<'a> Subscribe<'a> {
    pub(super) fn decode(version: Version, body: &'a [u8]) -> Result<Self, Error> {
        let mut reader = Reader::new(body);
        let packet_id = reader.packet_id(Kind::Subscribe)?;
        let (mut subscription_id, mut encoded) = (None, &[][..]);
        if version == Version::V5 {
            let properties = Properties::read(&mut reader, Kind::Subscribe)?;
            subscription_id = properties
                .number(PropertyId::SubscriptionId)
                .and_then(NonZeroU32::new);
            encoded = properties.as_bytes();
        }
        let entries = reader.rest();
        let mut count = 0;
        while !reader.is_empty() {
            entry(&mut reader, version)?;
            count += 1;
        }
        if count == 0 {
            return Err(Error::NoEntries {
                kind: Kind::Subscribe,
            });
        }
        Ok(Self {
            packet_id,
            version,
            subscription_id,
            properties: encoded,
            entries,
            count,
        })
    }

    /// The value of the first User Property with this name.
    pub(crate) fn user_property(&self, name: &str) -> Option<&'a str> {
        let properties = Properties::parse(self.properties, Kind::Subscribe).ok()?;
        properties.iter().find_map(|(_, value)| match value {
            super::Value::Pair(key, value) if key == name => Some(value),
            _ => None,
        })
    }

    /// How many filters; at least one [MQTT-3.8.3-3].
    #[must_use]
    pub const fn count(&self) -> usize {
        self.count
    }

    /// The filters and their requested QoS, in the order in which SUBACK answers them.
    pub fn filters(&self) -> impl Iterator<Item = (&'a str, QoS)> + use<'a> {
        self.entries().map(|(filter, qos, _)| (filter, qos))
    }

    /// As [`Self::filters`], with the options.
    pub fn entries(&self) -> impl Iterator<Item = (&'a str, QoS, SubscriptionOptions)> + use<'a> {
        let (mut reader, version, id) = (
            Reader::new(self.entries),
            self.version,
            self.subscription_id,
        );
        std::iter::from_fn(move || {
            // The entries were read once by `decode`; only the end of the packet is an error here.
            let (filter, qos, options) = entry(&mut reader, version).ok()?;
            Some((filter, qos, SubscriptionOptions { id, ..options }))
        })
    }
}

fn entry<'a>(
    reader: &mut Reader<'a>,
    version: Version,
) -> Result<(&'a str, QoS, SubscriptionOptions), Error> {
    let filter = reader.text(Field::Filter)?;
    if filter.is_empty() {
        return Err(Error::Empty {
            field: Field::Filter,
        });
    }
    let value = reader.byte(Field::RequestedQos)?;
    if version != Version::V5 {
        let qos = QoS::from_bits(value).ok_or(Error::RequestedQos { value })?;
        return Ok((filter, qos, SubscriptionOptions::default()));
    }
    if value & RESERVED != 0 {
        return Err(Error::RequestedQos { value });
    }
    let invalid = Error::SubscriptionOptions { value };
    let options = SubscriptionOptions {
        no_local: value & NO_LOCAL != 0,
        retain_as_published: value & RETAIN_AS_PUBLISHED != 0,
        retain_handling: match value >> RETAIN_HANDLING_SHIFT {
            0 => RetainHandling::Always,
            1 => RetainHandling::IfNew,
            2 => RetainHandling::Never,
            _ => return Err(invalid),
        },
        id: None,
    };
    if options.no_local && filter.starts_with("$share/") {
        // [MQTT-3.8.3-4]
        return Err(invalid);
    }
    Ok((
        filter,
        QoS::from_bits(value & 0b11).ok_or(invalid)?,
        options,
    ))
}

/// Appends a SUBSCRIBE; a client's part.
///
/// # Errors
///
/// A filter or a packet above what the format can express; `out` is then as it was.
pub fn encode_subscribe(
    out: &mut Vec<u8>,
    packet_id: PacketId,
    filters: &[(&str, QoS)],
) -> Result<(), EncodeError> {
    let mut len = 2;
    for (filter, _) in filters {
        len += write::field_len(filter.len(), Field::Filter)? + 1;
    }
    write::header(out, Kind::Subscribe.first_byte(), write::body_len(len)?);
    write::packet_id(out, packet_id);
    for (filter, qos) in filters {
        write::bytes(out, filter.as_bytes());
        out.push(qos.bits());
    }
    Ok(())
}

/// As [`encode_subscribe`], for MQTT 5, with the same options for all filters.
///
/// # Errors
///
/// As [`encode_subscribe`].
pub fn encode_subscribe5(
    out: &mut Vec<u8>,
    packet_id: PacketId,
    filters: &[(&str, QoS)],
    options: SubscriptionOptions,
) -> Result<(), EncodeError> {
    let mut flags = (options.retain_handling as u8) << RETAIN_HANDLING_SHIFT;
    flags |= if options.no_local { NO_LOCAL } else { 0 };
    flags |= if options.retain_as_published {
        RETAIN_AS_PUBLISHED
    } else {
        0
    };
    let mut entries = Vec::new();
    for (filter, qos) in filters {
        write::field_len(filter.len(), Field::Filter)?;
        write::bytes(&mut entries, filter.as_bytes());
        entries.push(flags | qos.bits());
    }
    let id = options.id.map(|id| PropertyId::SubscriptionId.number(id));
    write_packet(
        out,
        Kind::Subscribe,
        &packet_id.value().to_be_bytes(),
        id,
        &entries,
    )
}
