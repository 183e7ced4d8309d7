//! The packets of both codecs in the terms of the other one, `mqttbytes`.

use mainstay_core::protocol::codec::{
    self, Connack, Connect, Packet, PacketId, PublishHead, SubackCode,
};
use mqttbytes::{QoS, v4};

/// What ours read, as the other would say it. A password that is no text is not for it: see `compare`.
pub(crate) fn translate(packet: &Packet<'_>) -> v4::Packet {
    let pkid = |id: &PacketId| id.value();
    match packet {
        Packet::Connect(connect) => v4::Packet::Connect(translate_connect(connect)),
        Packet::Connack(Connack {
            session_present,
            code,
        }) => v4::Packet::ConnAck(v4::ConnAck::new(return_code(*code), *session_present)),
        Packet::Publish(publish) => v4::Packet::Publish(v4::Publish {
            dup: publish.dup,
            qos: qos(publish.qos),
            retain: publish.retain,
            topic: publish.topic.to_owned(),
            pkid: publish.packet_id.as_ref().map_or(0, pkid),
            payload: publish.payload.to_vec().into(),
        }),
        Packet::Puback(id) => v4::Packet::PubAck(v4::PubAck::new(pkid(id))),
        Packet::Pubrec(id) => v4::Packet::PubRec(v4::PubRec::new(pkid(id))),
        Packet::Pubrel(id) => v4::Packet::PubRel(v4::PubRel::new(pkid(id))),
        Packet::Pubcomp(id) => v4::Packet::PubComp(v4::PubComp::new(pkid(id))),
        Packet::Subscribe(subscribe) => v4::Packet::Subscribe(v4::Subscribe {
            pkid: pkid(&subscribe.packet_id),
            filters: subscribe
                .filters()
                .map(|(filter, asked)| v4::SubscribeFilter::new(filter.to_owned(), qos(asked)))
                .collect(),
        }),
        Packet::Suback(suback) => v4::Packet::SubAck(v4::SubAck::new(
            pkid(&suback.packet_id),
            suback.codes().map(suback_code).collect(),
        )),
        Packet::Unsubscribe(unsubscribe) => v4::Packet::Unsubscribe(v4::Unsubscribe {
            pkid: pkid(&unsubscribe.packet_id),
            topics: unsubscribe.filters().map(str::to_owned).collect(),
        }),
        Packet::Unsuback(id) => v4::Packet::UnsubAck(v4::UnsubAck::new(pkid(id))),
        Packet::Pingreq => v4::Packet::PingReq,
        Packet::Pingresp => v4::Packet::PingResp,
        Packet::Disconnect => v4::Packet::Disconnect,
        Packet::Connack5(_) | Packet::NegativeAck(_) | Packet::Disconnect5(_) => {
            panic!("{packet:?} in MQTT 3.1.1")
        }
    }
}

fn translate_connect(connect: &Connect<'_>) -> v4::Connect {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let username = connect.username.unwrap_or_default().to_owned();
    let password = connect.password.map(text).unwrap_or_default();
    // It does not tell an empty field from none; `compare` looks at the flags for that.
    let is_there = !username.is_empty() || !password.is_empty();
    v4::Connect {
        protocol: mqttbytes::Protocol::V4,
        keep_alive: connect.keep_alive,
        client_id: connect.client_id.to_owned(),
        clean_session: connect.clean_session,
        last_will: connect.will.map(|will| v4::LastWill {
            topic: will.topic.to_owned(),
            message: will.payload.to_vec().into(),
            qos: qos(will.qos),
            retain: will.retain,
        }),
        login: is_there.then_some(v4::Login { username, password }),
    }
}

fn qos(qos: codec::QoS) -> QoS {
    mqttbytes::qos(qos.bits()).expect("the same three")
}

fn our_qos(qos: QoS) -> codec::QoS {
    codec::QoS::from_bits(qos as u8).expect("the same three")
}

fn return_code(code: codec::ConnackCode) -> v4::ConnectReturnCode {
    match code {
        codec::ConnackCode::Accepted => v4::ConnectReturnCode::Success,
        codec::ConnackCode::UnacceptableProtocolVersion => {
            v4::ConnectReturnCode::RefusedProtocolVersion
        }
        codec::ConnackCode::IdentifierRejected => v4::ConnectReturnCode::BadClientId,
        codec::ConnackCode::ServerUnavailable => v4::ConnectReturnCode::ServiceUnavailable,
        codec::ConnackCode::BadUsernameOrPassword => v4::ConnectReturnCode::BadUserNamePassword,
        codec::ConnackCode::NotAuthorized => v4::ConnectReturnCode::NotAuthorized,
    }
}

fn suback_code(code: SubackCode) -> v4::SubscribeReasonCode {
    match code {
        SubackCode::Granted(granted) => v4::SubscribeReasonCode::Success(qos(granted)),
        SubackCode::Failure => v4::SubscribeReasonCode::Failure,
        SubackCode::Refused(code) => panic!("{code} in MQTT 3.1.1"),
    }
}

/// A packet as ours writes it.
pub(crate) fn write_ours(packet: &v4::Packet) -> Vec<u8> {
    let mut out = Vec::new();
    let id = |pkid: u16| PacketId::new(pkid).expect("never zero here");
    match packet {
        v4::Packet::Connect(connect) => write_connect(&mut out, connect),
        v4::Packet::ConnAck(connack) => {
            let code = codec::ConnackCode::from_byte(connack.code as u8).expect("the same six");
            let session_present = connack.session_present;
            codec::encode_connack(
                &mut out,
                Connack {
                    session_present,
                    code,
                },
            );
        }
        v4::Packet::Publish(publish) => write_publish(&mut out, publish),
        v4::Packet::PubAck(ack) => codec::encode_puback(&mut out, id(ack.pkid)),
        v4::Packet::PubRec(ack) => codec::encode_pubrec(&mut out, id(ack.pkid)),
        v4::Packet::PubRel(ack) => codec::encode_pubrel(&mut out, id(ack.pkid)),
        v4::Packet::PubComp(ack) => codec::encode_pubcomp(&mut out, id(ack.pkid)),
        v4::Packet::Subscribe(subscribe) => {
            let filters = subscribe.filters.iter();
            let filters: Vec<_> = filters
                .map(|filter| (filter.path.as_str(), our_qos(filter.qos)))
                .collect();
            codec::encode_subscribe(&mut out, id(subscribe.pkid), &filters).expect("it fits");
        }
        v4::Packet::SubAck(suback) => {
            let codes = suback.return_codes.iter().map(|code| match code {
                v4::SubscribeReasonCode::Success(qos) => SubackCode::Granted(our_qos(*qos)),
                v4::SubscribeReasonCode::Failure => SubackCode::Failure,
            });
            let codes: Vec<_> = codes.collect();
            codec::encode_suback(&mut out, id(suback.pkid), &codes).expect("it fits");
        }
        v4::Packet::Unsubscribe(unsubscribe) => {
            let filters: Vec<&str> = unsubscribe.topics.iter().map(String::as_str).collect();
            codec::encode_unsubscribe(&mut out, id(unsubscribe.pkid), &filters).expect("it fits");
        }
        v4::Packet::UnsubAck(ack) => codec::encode_unsuback(&mut out, id(ack.pkid)),
        v4::Packet::PingReq => codec::encode_pingreq(&mut out),
        v4::Packet::PingResp => codec::encode_pingresp(&mut out),
        v4::Packet::Disconnect => codec::encode_disconnect(&mut out),
    }
    out
}

fn write_connect(out: &mut Vec<u8>, connect: &v4::Connect) {
    let login = connect.login.as_ref();
    let password = login.map(|login| login.password.as_bytes());
    let connect = Connect {
        clean_session: connect.clean_session,
        keep_alive: connect.keep_alive,
        client_id: &connect.client_id,
        will: connect.last_will.as_ref().map(|will| codec::Will {
            topic: &will.topic,
            payload: &will.message,
            qos: our_qos(will.qos),
            retain: will.retain,
            ..codec::Will::default()
        }),
        username: login.map(|login| login.username.as_str()),
        // What the other writes for an empty one is nothing.
        password: password.filter(|password| !password.is_empty()),
        ..Connect::default()
    };
    codec::encode_connect(out, &connect).expect("it fits");
}

/// The way of a fan-out: a head in parts without an identifier, which is then filled in.
fn write_publish(out: &mut Vec<u8>, publish: &v4::Publish) {
    let middle = publish.topic.len() / 2;
    let cut = (middle..).find(|at| publish.topic.is_char_boundary(*at));
    let (first, second) = publish.topic.split_at(cut.unwrap_or_default());
    let head = PublishHead {
        dup: publish.dup,
        qos: our_qos(publish.qos),
        retain: publish.retain,
        topic: &[first, second],
        packet_id: None,
        properties: None,
    };
    let at = codec::encode_publish(out, &head, &publish.payload).expect("it fits");
    if let (Some(at), Some(id)) = (at, PacketId::new(publish.pkid)) {
        codec::patch_packet_id(out, at, id);
    }
}

/// A packet as the other writes it.
pub(crate) fn write_theirs(packet: &v4::Packet) -> Vec<u8> {
    let mut out = bytes::BytesMut::new();
    let written = match packet {
        v4::Packet::Connect(packet) => packet.write(&mut out),
        v4::Packet::ConnAck(packet) => packet.write(&mut out),
        v4::Packet::Publish(packet) => packet.write(&mut out),
        v4::Packet::PubAck(packet) => packet.write(&mut out),
        v4::Packet::PubRec(packet) => packet.write(&mut out),
        v4::Packet::PubRel(packet) => packet.write(&mut out),
        v4::Packet::PubComp(packet) => packet.write(&mut out),
        v4::Packet::Subscribe(packet) => packet.write(&mut out),
        v4::Packet::SubAck(packet) => packet.write(&mut out),
        v4::Packet::Unsubscribe(packet) => packet.write(&mut out),
        v4::Packet::UnsubAck(packet) => packet.write(&mut out),
        v4::Packet::PingReq => v4::PingReq.write(&mut out),
        v4::Packet::PingResp => v4::PingResp.write(&mut out),
        v4::Packet::Disconnect => v4::Disconnect.write(&mut out),
    };
    written.expect("it fits");
    out.to_vec()
}
