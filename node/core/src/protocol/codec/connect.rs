//! CONNECT, section 3.1.
//!
//! It is decoded before login, so callers must limit its size in [`super::frame()`]. An empty client identifier is well
//! formed; the login decides whether it is allowed [MQTT-3.1.3-8].

use std::fmt;

use super::read::Reader;
use super::{EncodeError, Error, Field, Kind, Properties, PropertyId, QoS, Version, write};

/// Mosquitto's bridges set this bit of the protocol level.
const BRIDGE: u8 = 0x80;
const RESERVED: u8 = 0x01;
const CLEAN_SESSION: u8 = 0x02;
const WILL: u8 = 0x04;
const WILL_QOS_SHIFT: u8 = 3;
const WILL_RETAIN: u8 = 0x20;
const PASSWORD: u8 = 0x40;
const USERNAME: u8 = 0x80;

#[derive(Clone, Default, PartialEq, Eq)]
pub struct Connect<'a> {
    pub version: Version,
    /// The client is another broker, which must not get its own messages back.
    pub is_bridge: bool,
    pub properties: Properties<'a>,
    /// Clean Session; in MQTT 5 Clean Start, which only discards the previous session (section 3.1.2.4).
    pub clean_session: bool,
    /// Keep-alive in seconds; 0 turns it off, section 3.1.2.10.
    pub keep_alive: u16,
    /// Client identifier; may be empty.
    pub client_id: &'a str,
    /// What to publish if the connection ends without a DISCONNECT.
    pub will: Option<Will<'a>>,
    pub username: Option<&'a str>,
    /// Password: any bytes.
    pub password: Option<&'a [u8]>,
}

/// The will of a CONNECT, sections 3.1.2.5 to 3.1.2.7.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Will<'a> {
    pub properties: Properties<'a>,
    /// Topic to publish to.
    pub topic: &'a str,
    /// Payload, at most 65,535 bytes.
    pub payload: &'a [u8],
    /// QoS to publish with.
    pub qos: QoS,
    /// Whether it becomes the retained message of its topic.
    pub retain: bool,
}

impl fmt::Debug for Connect<'_> {
    /// Leaves the password out: debug output ends in logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connect")
            .field("version", &self.version)
            .field("is_bridge", &self.is_bridge)
            .field("properties", &self.properties)
            .field("clean_session", &self.clean_session)
            .field("keep_alive", &self.keep_alive)
            .field("client_id", &self.client_id)
            .field("will", &self.will)
            .field("username", &self.username)
            .field("password", &self.password.map(|_| "hidden"))
            .finish()
    }
}

impl fmt::Debug for Will<'_> {
    /// Leaves the payload out: debug output ends in logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Will")
            .field("properties", &self.properties)
            .field("topic", &self.topic)
            .field("payload_len", &self.payload.len())
            .field("qos", &self.qos)
            .field("retain", &self.retain)
            .finish()
    }
}

impl<'a> Connect<'a> {
    /// The version that a CONNECT names, from the start of its body. The rest may be missing or malformed.
    pub fn version_of(body: &[u8]) -> Option<Version> {
        let (version, _) = read_protocol(&mut Reader::new(body)).ok()?;
        Some(version)
    }

    pub(super) fn decode(body: &'a [u8]) -> Result<Self, Error> {
        let mut reader = Reader::new(body);
        let (version, is_bridge) = read_protocol(&mut reader)?;
        let flags = Flags::read(reader.byte(Field::ConnectHeader)?, version)?;
        let keep_alive = reader.u16(Field::ConnectHeader)?;
        let properties = match version {
            Version::V5 => Properties::read(&mut reader, Kind::Connect)?,
            _ => Properties::default(),
        };
        if properties.has_any(PropertyId::AuthenticationData.bit())
            && !properties.has_any(PropertyId::AuthenticationMethod.bit())
        {
            return Err(Error::AuthenticationWithoutMethod);
        }
        let client_id = reader.text(Field::ClientId)?;
        let will = match flags.will {
            None => None,
            Some((qos, retain)) => Some(Will {
                properties: match version {
                    Version::V5 => Properties::read_will(&mut reader)?,
                    _ => Properties::default(),
                },
                topic: reader.topic(Field::WillTopic)?,
                payload: reader.bytes(Field::WillPayload)?,
                qos,
                retain,
            }),
        };
        // In MQTT 3.1 the packet may end although the flags announce credentials.
        let is_sent =
            |flag, reader: Reader<'_>| flag && !(version == Version::V3_1 && reader.is_empty());
        let username = match is_sent(flags.username, reader) {
            false => None,
            true => Some(reader.text(Field::Username)?),
        };
        let password = match is_sent(flags.password, reader) {
            false => None,
            true => Some(reader.bytes(Field::Password)?),
        };
        reader.end(Kind::Connect)?;
        Ok(Self {
            version,
            is_bridge,
            properties,
            clean_session: flags.clean_session,
            keep_alive,
            client_id,
            will,
            username,
            password,
        })
    }
}

/// The protocol name and level of a version.
const fn protocol(version: Version) -> (&'static [u8], u8) {
    match version {
        Version::V3_1 => (b"MQIsdp", 3),
        Version::V3_1_1 => (b"MQTT", 4),
        Version::V5 => (b"MQTT", 5),
    }
}

/// The version, and whether the client is a bridge.
fn read_protocol(reader: &mut Reader<'_>) -> Result<(Version, bool), Error> {
    let name = reader.bytes(Field::Protocol)?;
    let versions = [Version::V3_1_1, Version::V5, Version::V3_1];
    if versions.iter().all(|version| protocol(*version).0 != name) {
        return Err(Error::ProtocolName);
    }
    let level = reader.byte(Field::Protocol)?;
    let is_bridge = level & BRIDGE != 0;
    versions
        .into_iter()
        .find(|version| protocol(*version) == (name, level & !BRIDGE))
        // An MQTT 5 bridge uses subscription options instead.
        .filter(|version| !(is_bridge && *version == Version::V5))
        .map(|version| (version, is_bridge))
        .ok_or(Error::UnsupportedLevel { level })
}

/// The connect flags, section 3.1.2.3.
struct Flags {
    clean_session: bool,
    will: Option<(QoS, bool)>,
    username: bool,
    password: bool,
}

impl Flags {
    fn read(byte: u8, version: Version) -> Result<Self, Error> {
        // MQTT 3.1 ignores the flags that are not in use.
        let byte = match version {
            Version::V3_1 if byte & WILL == 0 => byte & (CLEAN_SESSION | USERNAME | PASSWORD),
            Version::V3_1 => byte & !RESERVED,
            _ => byte,
        };
        if byte & RESERVED != 0 {
            return Err(Error::ConnectFlagReserved);
        }
        let qos_bits = (byte >> WILL_QOS_SHIFT) & 0b11;
        let retain = byte & WILL_RETAIN != 0;
        let will = if byte & WILL != 0 {
            Some((
                QoS::from_bits(qos_bits).ok_or(Error::WillQosReserved)?,
                retain,
            ))
        } else if qos_bits != 0 {
            return Err(Error::WillQosWithoutWill);
        } else if retain {
            return Err(Error::WillRetainWithoutWill);
        } else {
            None
        };
        let (username, password) = (byte & USERNAME != 0, byte & PASSWORD != 0);
        if password && !username && version != Version::V5 {
            return Err(Error::PasswordWithoutUsername);
        }
        Ok(Self {
            clean_session: byte & CLEAN_SESSION != 0,
            will,
            username,
            password,
        })
    }
}

/// Appends a CONNECT; a client's part.
///
/// Its flags follow from the fields as they are: a password without a user name is written, so that
/// a test can send what [MQTT-3.1.2-22] forbids.
///
/// # Errors
///
/// [`EncodeError::FieldTooLong`]; `out` is then as it was.
pub fn encode_connect(out: &mut Vec<u8>, connect: &Connect<'_>) -> Result<(), EncodeError> {
    let (name, level) = protocol(connect.version);
    let level = if connect.is_bridge {
        level | BRIDGE
    } else {
        level
    };
    let is_mqtt5 = connect.version == Version::V5;
    let properties = is_mqtt5.then_some(connect.properties.as_bytes());
    let will_properties = connect
        .will
        .filter(|_| is_mqtt5)
        .map(|will| will.properties.as_bytes());
    let mut len = 2 + name.len() + 1 + 1 + 2;
    len += write::properties_len(properties) + write::properties_len(will_properties);
    let mut flags = if connect.clean_session {
        CLEAN_SESSION
    } else {
        0
    };
    len += write::field_len(connect.client_id.len(), Field::ClientId)?;
    if let Some(will) = &connect.will {
        len += write::field_len(will.topic.len(), Field::WillTopic)?;
        len += write::field_len(will.payload.len(), Field::WillPayload)?;
        flags |= WILL | (will.qos.bits() << WILL_QOS_SHIFT);
        flags |= if will.retain { WILL_RETAIN } else { 0 };
    }
    if let Some(username) = connect.username {
        len += write::field_len(username.len(), Field::Username)?;
        flags |= USERNAME;
    }
    if let Some(password) = connect.password {
        len += write::field_len(password.len(), Field::Password)?;
        flags |= PASSWORD;
    }
    write::header(out, Kind::Connect.first_byte(), write::body_len(len)?);
    write::bytes(out, name);
    out.extend_from_slice(&[level, flags]);
    out.extend_from_slice(&connect.keep_alive.to_be_bytes());
    write::properties(out, properties);
    write::bytes(out, connect.client_id.as_bytes());
    write::properties(out, will_properties);
    if let Some(will) = &connect.will {
        write::bytes(out, will.topic.as_bytes());
        write::bytes(out, will.payload);
    }
    if let Some(username) = connect.username {
        write::bytes(out, username.as_bytes());
    }
    if let Some(password) = connect.password {
        write::bytes(out, password);
    }
    Ok(())
}
