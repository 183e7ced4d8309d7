//! rumqttc's API for MQTT 3.1.1.

use rumqttc::{
    Client, Connection, ConnectionError, Event, MqttOptions, Outgoing, Packet, QoS,
    SubscribeFilter, SubscribeReasonCode,
};

use crate::{
    command::{Message, Options, Properties},
    session::{Driver, Outcome, PACKET_BYTES, Requests, Result, endpoint, tell},
};

pub(crate) fn open(session: String, options: &Options) -> Result<(Box<dyn Requests>, Driver)> {
    let (host, transport) = endpoint(options)?;
    let mut made = MqttOptions::new(&options.id, host, options.port);
    made.set_transport(transport)
        .set_credentials(&options.username, &options.password)
        .set_clean_session(options.clean)
        .set_max_packet_size(PACKET_BYTES as usize, PACKET_BYTES as usize);
    if let Some(will) = &options.will {
        made.set_last_will(will.to_will());
    }
    let (client, connection) = Client::new(made, 10);
    Ok((
        Box::new(client),
        Box::new(move |report| drive(&session, connection, report)),
    ))
}

impl Requests for Client {
    fn subscribe(&self, options: &Options) -> Result<()> {
        let filters = options.filters.iter();
        let filters = filters.map(|filter| SubscribeFilter::new(filter.clone(), options.qos));
        Ok(self.subscribe_many(filters)?)
    }

    fn publish(&self, message: Message) -> Result<()> {
        Ok(self.publish(message.topic, message.qos, message.retain, message.payload)?)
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
                tell(
                    session,
                    &got.topic,
                    &got.payload,
                    got.qos as u8,
                    got.retain,
                    &Properties::default(),
                );
                continue;
            }
            Ok(Event::Incoming(Packet::ConnAck(got))) => Outcome::Connected {
                code: got.code as u8,
                present: got.session_present,
                assigned: None,
            },
            Ok(Event::Incoming(Packet::SubAck(got))) => {
                Outcome::Subscribed(got.return_codes.iter().map(granted).collect())
            }
            Ok(Event::Incoming(Packet::PubAck(_))) => Outcome::Published(QoS::AtLeastOnce),
            Ok(Event::Incoming(Packet::PubComp(_))) => Outcome::Published(QoS::ExactlyOnce),
            // Only QoS 0 has no packet ID.
            Ok(Event::Outgoing(Outgoing::Publish(0))) => Outcome::Published(QoS::AtMostOnce),
            Ok(_) => continue,
            Err(ConnectionError::ConnectionRefused(code)) => Outcome::Connected {
                code: code as u8,
                present: false,
                assigned: None,
            },
            Err(error) => Outcome::Failed(error.to_string()),
        };
        if !report(outcome) || has_ended {
            return;
        }
    }
}

fn granted(code: &SubscribeReasonCode) -> u8 {
    match code {
        SubscribeReasonCode::Success(qos) => *qos as u8,
        SubscribeReasonCode::Failure => 0x80,
    }
}
