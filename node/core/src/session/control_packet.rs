//! The packets other than PUBLISH that the broker sends, in each protocol version.

use crate::{
    limits::TOPIC_ALIASES,
    protocol::codec::{
        self, Connack, ConnackCode, EncodeError, Kind, NegativeAck, PacketId, PropertyId, Reason,
        ReasonCode, SubackCode, Value, Version,
    },
    protocol::origin,
    session::ConnectOptions,
};

#[derive(Clone, Copy, Debug)]
pub enum ControlPacket<'a> {
    Accepted(&'a Acceptance<'a>),
    /// A CONNACK that refuses: the code before MQTT 5, and the reason in it.
    Refused(ConnackCode, Reason<'a>),
    Puback(PacketId),
    Pubrec(PacketId),
    Pubrel(PacketId),
    Pubcomp(PacketId),
    /// Only for MQTT 5.
    NegativeAck(NegativeAck<'a>),
    /// With the Reason String of the first refused filter.
    Suback(PacketId, &'a [SubackCode], &'a str),
    Unsuback(PacketId, &'a [ReasonCode]),
    Pingresp,
    /// With a Server Reference. Only for MQTT 5.
    Disconnect(Reason<'a>, Option<&'a str>),
}

/// What a successful CONNACK says.
#[derive(Clone, Copy, Debug)]
pub struct Acceptance<'a> {
    pub session_present: bool,
    pub client_id: &'a str,
    pub session_expiry: u32,
    /// If it is not what the client asked for.
    pub keep_alive: Option<u16>,
    pub receive_maximum: u16,
    pub maximum_packet_size: u32,
    pub origins: Option<origin::Response>,
}

impl ControlPacket<'_> {
    #[inline]
    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Accepted(_) | Self::Refused(..) => Kind::Connack,
            Self::Puback(_) => Kind::Puback,
            Self::Pubrec(_) => Kind::Pubrec,
            Self::Pubrel(_) => Kind::Pubrel,
            Self::Pubcomp(_) => Kind::Pubcomp,
            Self::NegativeAck(ack) => ack.kind,
            Self::Suback(..) => Kind::Suback,
            Self::Unsuback(..) => Kind::Unsuback,
            Self::Pingresp => Kind::Pingresp,
            Self::Disconnect(..) => Kind::Disconnect,
        }
    }

    /// Appends the packet. If it exceeds the client's Maximum Packet Size, its optional properties are omitted
    /// [MQTT-3.2.2-19], and then the whole packet [MQTT-3.1.2-25].
    #[inline]
    pub fn encode(&self, client: Option<&ConnectOptions>, out: &mut Vec<u8>) {
        match client {
            Some(client) if client.is_mqtt5() => {
                let start = out.len();
                for is_verbose in [true, false] {
                    let is_written = self.encode5(client, is_verbose, out).is_ok();
                    if is_written && out.len() - start <= client.maximum_packet_size as usize {
                        return;
                    }
                    out.truncate(start);
                }
            }
            _ => self.encode3(client.map_or(Version::V3_1_1, |client| client.version), out),
        }
    }

    #[inline]
    fn encode3(&self, version: Version, out: &mut Vec<u8>) {
        match *self {
            Self::Accepted(acceptance) => {
                // The flag is reserved in MQTT 3.1.
                let session_present = acceptance.session_present && version != Version::V3_1;
                codec::encode_connack(
                    out,
                    Connack {
                        session_present,
                        code: ConnackCode::Accepted,
                    },
                );
            }
            Self::Refused(code, _) => codec::encode_connack(
                out,
                Connack {
                    session_present: false,
                    code,
                },
            ),
            Self::Puback(id) => codec::encode_puback(out, id),
            Self::Pubrec(id) => codec::encode_pubrec(out, id),
            Self::Pubrel(id) => codec::encode_pubrel(out, id),
            Self::Pubcomp(id) => codec::encode_pubcomp(out, id),
            // There are as many codes as filters in a packet that was read.
            Self::Suback(id, codes, _) => _ = codec::encode_suback(out, id, codes),
            Self::Unsuback(id, _) => codec::encode_unsuback(out, id),
            Self::Pingresp => codec::encode_pingresp(out),
            Self::NegativeAck(_) | Self::Disconnect(..) => {}
        }
    }

    #[inline]
    fn encode5(
        &self,
        client: &ConnectOptions,
        is_verbose: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), EncodeError> {
        let explains_acks = is_verbose && client.wants_reason_strings;
        match *self {
            Self::Accepted(acceptance) => acceptance.encode(client, is_verbose, out),
            Self::Refused(_, reason) => codec::encode_connack5(
                out,
                false,
                reason.code,
                reason.property().filter(|_| is_verbose),
            ),
            Self::NegativeAck(mut ack) => {
                if !explains_acks {
                    ack.reason.text = "";
                }
                codec::encode_negative_ack(out, &ack)
            }
            Self::Suback(id, codes, text) => {
                let reason = ReasonCode::UNSPECIFIED_ERROR.because(text);
                codec::encode_suback5(out, id, codes, reason.property().filter(|_| explains_acks))
            }
            Self::Unsuback(id, codes) => codec::encode_unsuback5(out, id, codes),
            Self::Disconnect(reason, server) => {
                let server =
                    server.map(|server| (PropertyId::ServerReference, Value::Text(server)));
                let properties = server.into_iter().chain(reason.property());
                codec::encode_disconnect5(out, reason.code, properties.filter(|_| is_verbose))
            }
            Self::Puback(_)
            | Self::Pubrec(_)
            | Self::Pubrel(_)
            | Self::Pubcomp(_)
            | Self::Pingresp => {
                self.encode3(Version::V5, out);
                Ok(())
            }
        }
    }
}

impl Acceptance<'_> {
    fn encode(
        &self,
        client: &ConnectOptions,
        is_verbose: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), EncodeError> {
        let is_expiry_changed = self.session_expiry != client.session_expiry.unwrap_or(0);
        let origins = self.origins.map(|response| response.to_string());
        let required = [
            (origins.as_deref()).map(|text| {
                (
                    PropertyId::UserProperty,
                    Value::Pair(origin::PROPERTY, text),
                )
            }),
            is_expiry_changed.then(|| PropertyId::SessionExpiry.number(self.session_expiry)),
            client
                .is_client_id_assigned
                .then_some((PropertyId::AssignedClientId, Value::Text(self.client_id))),
            self.keep_alive
                .map(|seconds| PropertyId::ServerKeepAlive.number(seconds)),
        ];
        let limits = [
            PropertyId::ReceiveMaximum.number(self.receive_maximum),
            PropertyId::MaximumPacketSize.number(self.maximum_packet_size),
            PropertyId::TopicAliasMaximum.number(TOPIC_ALIASES),
        ];
        let properties = required
            .into_iter()
            .flatten()
            .chain(limits.into_iter().filter(|_| is_verbose));
        codec::encode_connack5(out, self.session_present, ReasonCode::SUCCESS, properties)
    }
}
