//! The product's decoder beside the grammar and `mqttbytes`.

use bytes::BytesMut;
use mainstay_core::protocol::{
    body::BodyRef,
    codec::{
        self, Kind, MAX_PACKET, Packet, Properties, Property, PropertyId as Id, Value, Version,
    },
};
use mqttbytes::v5;

use super::grammar::{self, List};
use crate::compare::is_of_other_version;

/// Reads a stream up to its first invalid packet, and returns how many were before it.
pub(super) fn compare(mut stream: &[u8]) -> Result<usize, String> {
    let mut valid = 0;
    while let Ok(Some(frame)) = codec::frame(stream, MAX_PACKET) {
        let (bytes, rest) = stream.split_at(frame.len);
        let ours = frame.decode(Version::V5);
        // A CONNECT names its version, and a server without MQTT 5 refuses in its own.
        let is_older = is_of_other_version(frame, b"\0\x04MQTT\x05")
            || (frame.first_byte == 0x20 && frame.body.len() == 2);
        match (ours, grammar::read(bytes)) {
            _ if is_older => break,
            (Err(_), None) => break,
            (Ok(ours), Some(lists)) => {
                check_properties(&ours, &lists)?;
                check_fields(&ours, bytes)?;
            }
            (ours, lists) => return Err(format!("ours reads {ours:?}, the standard {lists:x?}")),
        }
        (stream, valid) = (rest, valid + 1);
    }
    Ok(valid)
}

fn same<T: PartialEq + std::fmt::Debug>(ours: &T, theirs: &T) -> Result<(), String> {
    (ours == theirs)
        .then_some(())
        .ok_or_else(|| format!("ours reads {ours:?}, not {theirs:?}"))
}

/// Properties are found, written and removed without a change to the others.
fn check_properties(packet: &Packet<'_>, lists: &[List<'_>; 2]) -> Result<(), String> {
    let ours = match packet {
        Packet::Connect(connect) => vec![
            connect.properties,
            connect.will.unwrap_or_default().properties,
        ],
        Packet::Connack5(connack) => vec![connack.properties],
        Packet::Publish(publish) => vec![publish.properties],
        Packet::Suback(suback) => vec![suback.properties],
        Packet::Disconnect5(disconnect) => vec![disconnect.properties],
        _ => Vec::new(),
    };
    for (ours, list) in ours.into_iter().zip(lists) {
        same(&codec::encode_properties(ours.iter()), &Ok(list.concat()))?;
        let forwarded = list
            .iter()
            .filter(|property| ![2, 11, 24, 35].contains(&property[0]));
        let forwarded: Vec<u8> = forwarded.copied().flatten().copied().collect();
        same(
            &BodyRef::new(b"", ours, &mut Vec::new()).properties,
            &&forwarded[..],
        )?;
        for (id, ..) in grammar::PROPERTIES {
            same(
                &ours.has_any(1 << id),
                &list.iter().any(|property| property[0] == id),
            )?;
        }
    }
    Ok(())
}

/// The properties in a struct of `mqttbytes`: numbers, texts, binary data, and the user properties.
macro_rules! listed {
    ($of:expr, [$($number:ident: $n:ident),*], [$($text:ident: $t:ident),*], [$($binary:ident: $b:ident),*]) => {
        $of.iter().flat_map(|all| {
            let single = [
                $(all.$n.map(|value| Id::$number.number(value)),)*
                $(all.$t.as_deref().map(|value| (Id::$text, Value::Text(value))),)*
                $(all.$b.as_deref().map(|value| (Id::$binary, Value::Binary(value))),)*
            ];
            let user = all.user_properties.iter().map(|(name, value)| (Id::UserProperty, Value::Pair(name, value)));
            single.into_iter().flatten().chain(user)
        }).collect::<Vec<Property<'_>>>()
    };
}

/// `mqttbytes` keeps the order only among equal identifiers.
fn same_properties<'a>(ours: Properties<'a>, mut theirs: Vec<Property<'a>>) -> Result<(), String> {
    let mut ours: Vec<_> = ours.iter().collect();
    ours.sort_by_key(|(id, _)| *id as u8);
    theirs.sort_by_key(|(id, _)| *id as u8);
    same(&ours, &theirs)
}

/// Compares what a client may send with `mqttbytes`, unless that has a known defect there.
fn check_fields(ours: &Packet<'_>, bytes: &[u8]) -> Result<(), String> {
    let is_comparable = match ours {
        // It wants a password to be text.
        Packet::Connect(connect) => str::from_utf8(connect.password.unwrap_or_default()).is_ok(),
        // It counts a byte too many for each Subscription Identifier.
        Packet::Publish(publish) => !publish.properties.has_any(Id::SubscriptionId.bit()),
        // It needs the property length, and lacks one code.
        Packet::Disconnect5(disconnect) => bytes.len() > 3 && disconnect.reason.code.0 != 0x8c,
        Packet::Subscribe(_)
        | Packet::Puback(_)
        | Packet::Pubrec(_)
        | Packet::Pubrel(_)
        | Packet::Pubcomp(_)
        | Packet::NegativeAck(_) => true,
        // It prints each UNSUBSCRIBE that it reads.
        _ => false,
    };
    if !is_comparable {
        return Ok(());
    }
    let theirs = v5::read(&mut BytesMut::from(bytes), MAX_PACKET);
    match (
        ours,
        theirs.map_err(|error| format!("ours reads {ours:?}, theirs {error:?}"))?,
    ) {
        (Packet::Connect(ours), v5::Packet::Connect(theirs)) => check_connect(ours, &theirs),
        (Packet::Publish(ours), v5::Packet::Publish(theirs)) => {
            let id = ours.packet_id.map_or(0, codec::PacketId::value);
            same(
                &(
                    ours.dup,
                    ours.qos.bits(),
                    ours.retain,
                    ours.topic,
                    id,
                    ours.payload,
                ),
                &(
                    theirs.dup,
                    theirs.qos as u8,
                    theirs.retain,
                    &theirs.topic[..],
                    theirs.pkid,
                    &theirs.payload[..],
                ),
            )?;
            let listed = listed!(
                theirs.properties,
                [PayloadFormat: payload_format_indicator, MessageExpiry: message_expiry_interval, TopicAlias: topic_alias],
                [ContentType: content_type, ResponseTopic: response_topic],
                [CorrelationData: correlation_data]
            );
            same_properties(ours.properties, listed)
        }
        (Packet::Subscribe(ours), v5::Packet::Subscribe(theirs)) => {
            let entries = ours.entries().map(|(filter, qos, options)| {
                let flags = (
                    options.no_local,
                    options.retain_as_published,
                    options.retain_handling as u8,
                );
                (
                    filter,
                    qos.bits(),
                    flags,
                    options.id.map(|id| id.get() as usize),
                )
            });
            let id = theirs.properties.as_ref().and_then(|all| all.id);
            let filters = theirs.filters.iter().map(|filter| {
                let flags = (
                    filter.nolocal,
                    filter.preserve_retain,
                    filter.retain_forward_rule.clone() as u8,
                );
                (&filter.path[..], filter.qos as u8, flags, id)
            });
            same(
                &(
                    ours.packet_id.value(),
                    ours.count(),
                    entries.collect::<Vec<_>>(),
                ),
                &(theirs.pkid, theirs.filters.len(), filters.collect()),
            )
        }
        (Packet::Disconnect5(ours), v5::Packet::Disconnect(theirs)) => {
            same(&ours.reason.code.0, &(theirs.reason_code as u8))?;
            let listed = listed!(
                theirs.properties,
                [SessionExpiry: session_expiry_interval],
                [ReasonString: reason_string, ServerReference: server_reference],
                []
            );
            same_properties(ours.properties, listed)
        }
        (ours, theirs) => check_ack(ours, &theirs),
    }
}

fn check_ack(ours: &Packet<'_>, theirs: &v5::Packet) -> Result<(), String> {
    let (kind, id, failure) = match ours {
        Packet::Puback(id) => (Kind::Puback, id, None),
        Packet::Pubrec(id) => (Kind::Pubrec, id, None),
        Packet::Pubrel(id) => (Kind::Pubrel, id, None),
        Packet::Pubcomp(id) => (Kind::Pubcomp, id, None),
        Packet::NegativeAck(ack) => (ack.kind, &ack.packet_id, Some(ack.reason.code.0)),
        _ => return Err(format!("ours reads {ours:?}, theirs {theirs:?}")),
    };
    let (other, pkid, code) = match theirs {
        v5::Packet::PubAck(ack) => (Kind::Puback, ack.pkid, ack.reason as u8),
        v5::Packet::PubRec(ack) => (Kind::Pubrec, ack.pkid, ack.reason as u8),
        v5::Packet::PubRel(ack) => (Kind::Pubrel, ack.pkid, ack.reason as u8),
        v5::Packet::PubComp(ack) => (Kind::Pubcomp, ack.pkid, ack.reason as u8),
        _ => return Err(format!("ours reads {ours:?}, theirs {theirs:?}")),
    };
    same(
        &(kind, id.value(), failure),
        &(other, pkid, (code >= 0x80).then_some(code)),
    )
}

fn check_connect(ours: &codec::Connect<'_>, theirs: &v5::Connect) -> Result<(), String> {
    let login = theirs
        .login
        .as_ref()
        .map(|login| (&login.username[..], login.password.as_bytes()));
    let our_login = (
        ours.username.unwrap_or_default(),
        ours.password.unwrap_or_default(),
    );
    same(
        &(
            ours.clean_session,
            ours.keep_alive,
            ours.client_id,
            our_login,
        ),
        &(
            theirs.clean_session,
            theirs.keep_alive,
            &theirs.client_id[..],
            login.unwrap_or_default(),
        ),
    )?;
    let listed = listed!(
        theirs.properties,
        [
            SessionExpiry: session_expiry_interval, ReceiveMaximum: receive_maximum, MaximumPacketSize: max_packet_size,
            TopicAliasMaximum: topic_alias_max, RequestResponseInformation: request_response_info,
            RequestProblemInformation: request_problem_info
        ],
        [AuthenticationMethod: authentication_method],
        [AuthenticationData: authentication_data]
    );
    same_properties(ours.properties, listed)?;
    let (Some(ours), Some(theirs)) = (ours.will, &theirs.last_will) else {
        return same(&ours.will.is_some(), &theirs.last_will.is_some());
    };
    same(
        &(ours.topic, ours.payload, ours.qos.bits(), ours.retain),
        &(
            &theirs.topic[..],
            &theirs.message[..],
            theirs.qos as u8,
            theirs.retain,
        ),
    )?;
    let listed = listed!(
        theirs.properties,
        [WillDelay: delay_interval, PayloadFormat: payload_format_indicator, MessageExpiry: message_expiry_interval],
        [ContentType: content_type, ResponseTopic: response_topic],
        [CorrelationData: correlation_data]
    );
    same_properties(ours.properties, listed)
}
