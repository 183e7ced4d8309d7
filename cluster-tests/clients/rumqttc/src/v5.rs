//! rumqttc's API for MQTT 5.
//!
//! It shows reason codes as names. Those that the cases expect become numbers again; any other is a failure.

use rumqttc::{
    Outgoing, QoS,
    v5::{
        Client, Connection, ConnectionError, Event, MqttOptions, StateError,
        mqttbytes::{
            self,
            v5::{
                ConnectReturnCode, Filter, LastWill, LastWillProperties, Packet, PubAckReason,
                Publish, PublishProperties, RetainForwardRule, SubAck, SubscribeProperties,
                SubscribeReasonCode,
            },
        },
    },
};
use serde_json::json;

use crate::{
    command::{Message, Options, Properties},
    session::{Driver, Outcome, PACKET_BYTES, Requests, Result, endpoint, tell},
};

pub(crate) fn open(session: String, options: &Options) -> Result<(Box<dyn Requests>, Driver)> {
    let (host, transport) = endpoint(options)?;
    let mut made = MqttOptions::new(&options.id, host, options.port);
    made.set_transport(transport)
        .set_credentials(&options.username, &options.password)
        .set_clean_start(options.clean)
        .set_session_expiry_interval(options.expiry)
        .set_max_packet_size(Some(PACKET_BYTES));
    if let Some(will) = &options.will {
        made.set_last_will(last_will(will));
    }
    let (client, connection) = Client::new(made, 10);
    Ok((
        Box::new(client),
        Box::new(move |report| drive(&session, connection, report)),
    ))
}

fn last_will(will: &Message) -> LastWill {
    let given = will.properties.clone();
    let properties = LastWillProperties {
        delay_interval: given.delay,
        payload_format_indicator: given.payload_format,
        message_expiry_interval: given.expiry,
        content_type: given.content_type,
        response_topic: given.response_topic,
        correlation_data: given.correlation.map(Into::into),
        user_properties: given.user,
    };
    LastWill::new(
        &will.topic,
        will.payload.clone(),
        qos(will.qos),
        will.retain,
        Some(properties),
    )
}

fn qos(qos: QoS) -> mqttbytes::QoS {
    match qos {
        QoS::AtMostOnce => mqttbytes::QoS::AtMostOnce,
        QoS::AtLeastOnce => mqttbytes::QoS::AtLeastOnce,
        QoS::ExactlyOnce => mqttbytes::QoS::ExactlyOnce,
    }
}

impl Requests for Client {
    fn subscribe(&self, options: &Options) -> Result<()> {
        let wanted = &options.subscription;
        let filters = options.filters.iter().map(|path| Filter {
            path: path.clone(),
            qos: qos(options.qos),
            nolocal: wanted.no_local,
            preserve_retain: wanted.retain_as_published,
            retain_forward_rule: match wanted.retain_handling {
                0 => RetainForwardRule::OnEverySubscribe,
                1 => RetainForwardRule::OnNewSubscribe,
                _ => RetainForwardRule::Never,
            },
        });
        let properties = SubscribeProperties {
            id: wanted.id,
            user_properties: Vec::new(),
        };
        Ok(self.subscribe_many_with_properties(filters, properties)?)
    }

    fn publish(&self, message: Message) -> Result<()> {
        let Message {
            topic,
            payload,
            qos: level,
            retain,
            properties: given,
        } = message;
        let properties = PublishProperties {
            payload_format_indicator: given.payload_format,
            message_expiry_interval: given.expiry,
            content_type: given.content_type,
            response_topic: given.response_topic,
            correlation_data: given.correlation.map(Into::into),
            user_properties: given.user,
            ..PublishProperties::default()
        };
        Ok(self.publish_with_properties(topic, qos(level), retain, payload, properties)?)
    }

    fn disconnect(&self) -> Result<()> {
        Ok(self.disconnect()?)
    }
}

/// Polls until the connection ends; going on would connect anew.
fn drive(session: &str, mut connection: Connection, report: &mut dyn FnMut(Outcome) -> bool) {
    for event in connection.iter() {
        let has_ended = event.is_err();
        let outcome = match event {
            Ok(Event::Incoming(Packet::Publish(got))) => {
                received(session, got);
                continue;
            }
            Ok(Event::Incoming(Packet::ConnAck(got))) => Outcome::Connected {
                code: 0,
                present: got.session_present,
                assigned: got
                    .properties
                    .and_then(|all| all.assigned_client_identifier),
            },
            Ok(Event::Incoming(Packet::SubAck(got))) => subscribed(&got),
            Ok(Event::Incoming(Packet::PubAck(got))) => match got.reason {
                PubAckReason::Success | PubAckReason::NoMatchingSubscribers => {
                    Outcome::Published(QoS::AtLeastOnce)
                }
                PubAckReason::NotAuthorized => Outcome::Refused(0x87),
                other => Outcome::Failed(format!("{other:?}")),
            },
            Ok(Event::Incoming(Packet::PubComp(_))) => Outcome::Published(QoS::ExactlyOnce),
            // Only QoS 0 has no packet ID.
            Ok(Event::Outgoing(Outgoing::Publish(0))) => Outcome::Published(QoS::AtMostOnce),
            Ok(_) => continue,
            Err(ConnectionError::ConnectionRefused(ConnectReturnCode::BadUserNamePassword)) => {
                Outcome::Connected {
                    code: 0x86,
                    present: false,
                    assigned: None,
                }
            }
            Err(ConnectionError::MqttState(StateError::ServerDisconnect {
                reason_code, ..
            })) => {
                crate::write(&json!({ "session": session, "disconnect": reason_code as u8 }));
                Outcome::Failed(format!("{reason_code:?}"))
            }
            Err(error) => Outcome::Failed(error.to_string()),
        };
        if !report(outcome) || has_ended {
            return;
        }
    }
}

fn received(session: &str, got: Publish) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let all = got.properties.unwrap_or_default();
    let properties = Properties {
        payload_format: all.payload_format_indicator,
        expiry: all.message_expiry_interval,
        content_type: all.content_type,
        response_topic: all.response_topic,
        correlation: all.correlation_data.as_deref().map(text),
        user: all.user_properties,
        subscription_ids: all.subscription_identifiers,
        delay: None,
    };
    tell(
        session,
        &text(&got.topic),
        &got.payload,
        got.qos as u8,
        got.retain,
        &properties,
    );
}

fn subscribed(suback: &SubAck) -> Outcome {
    let codes = suback.return_codes.iter().map(|code| match code {
        SubscribeReasonCode::Success(qos) => Ok(*qos as u8),
        SubscribeReasonCode::NotAuthorized => Ok(0x87),
        other => Err(format!("{other:?}")),
    });
    let codes: std::result::Result<_, _> = codes.collect();
    codes.map_or_else(Outcome::Failed, Outcome::Subscribed)
}
