//! One connection: sends messages, learns which of them the broker has taken, and acknowledges what it receives.
//!
//! MQTT has no answer to a message at QoS 0, and a broker that refuses one can only close the connection. So each is
//! followed by a PINGREQ: packets are handled in their order, and a closed connection answers none.

use std::{collections::VecDeque, time::Duration};

use mainstay_core::protocol::{
    body::BodyRef,
    codec::{
        ConnackCode, Connect, Packet, PacketId, PropertyId, QoS, SubackCode, SubscriptionOptions,
        Version,
    },
};
use mainstay_outbound::{
    Stream,
    mqtt::{BrokerReason, Connection, OutgoingMessage},
};
use tokio::time::timeout;

use super::{Login, MqttError, properties};
use crate::{
    output::{Value, note},
    random,
};

/// Seconds of the CONNECT.
const KEEP_ALIVE: u16 = 60;
/// Messages at QoS 0 that the broker has not confirmed yet: more would only wait in buffers.
const UNCONFIRMED: usize = 100;
/// How long to look for confirmations that arrived before the connection ended.
const LAST_ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// A connection that has logged in.
pub(super) struct Client {
    pub(super) connection: Connection,
    /// Messages that were sent, whole or in part.
    published: u64,
    /// Of these the first so many were taken by the broker.
    confirmed: u64,
    /// For each PINGREQ without an answer: how many messages were sent before it.
    pings: VecDeque<u64>,
    /// Messages that came before the answer to the subscription, as they may.
    early: VecDeque<Message>,
}

/// What all messages of one command have in common.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MessageOptions<'a> {
    pub(super) retain: bool,
    /// Encoded, and sent only in MQTT 5.
    pub(super) properties: &'a [u8],
}

/// A message that arrived.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Message {
    pub(super) topic: String,
    pub(super) qos: QoS,
    pub(super) id: Option<PacketId>,
    pub(super) properties: Vec<(String, Value)>,
    pub(super) payload: Vec<u8>,
}

/// What one packet means to the caller.
enum Event {
    Message(Message),
    Acknowledged(PacketId),
    MessageRefused(BrokerReason),
    /// With the reason, if MQTT 5 gave one for a failure.
    Subscribed(SubackCode, Option<BrokerReason>),
    Other,
}

impl Client {
    /// Logs in on a fresh stream, with a clean session.
    pub(super) async fn login(stream: Box<dyn Stream>, login: &Login) -> Result<Self, MqttError> {
        let password = login.password();
        if password.is_some() && login.username.is_none() {
            return Err(MqttError::Usage("a password needs --username"));
        }
        let client_id = format!(
            "mainstay-{}",
            random::text::<12>().map_err(MqttError::Local)?
        );
        let connect = Connect {
            version: if login.mqtt5 {
                Version::V5
            } else {
                Version::V3_1_1
            },
            clean_session: true,
            keep_alive: KEEP_ALIVE,
            client_id: login.id.as_ref().unwrap_or(&client_id),
            username: login.username.as_deref(),
            password: password.as_ref().map(|secret| secret.reveal().as_bytes()),
            ..Connect::default()
        };
        let connection = match Connection::open(stream, &connect)
            .await
            .map_err(MqttError::from)
        {
            Err(MqttError::Refused(ConnackCode::UnacceptableProtocolVersion)) if login.mqtt5 => {
                return Err(MqttError::NoMqtt5);
            }
            opened => opened?,
        };
        Ok(Self {
            connection,
            published: 0,
            confirmed: 0,
            pings: VecDeque::new(),
            early: VecDeque::new(),
        })
    }

    /// Sends a message. At QoS 1 it returns when the broker has acknowledged it; at QoS 0 [`Client::confirm`] tells.
    pub(super) async fn publish(
        &mut self,
        topic: &str,
        qos: QoS,
        options: MessageOptions<'_>,
        payload: &[u8],
    ) -> Result<(), MqttError> {
        let sent = self.connection.publish(&OutgoingMessage {
            topic: &[topic],
            qos,
            retain: options.retain,
            body: BodyRef {
                payload,
                properties: options.properties,
                expiry: None,
            },
        })?;
        self.published += 1;
        if qos != QoS::AtMostOnce {
            self.flush().await?;
            loop {
                match self.answer().await? {
                    Event::Acknowledged(acked) if acked == sent => break,
                    Event::MessageRefused(reason) => {
                        let topic = topic.to_owned();
                        return Err(MqttError::MessageRefused { topic, reason });
                    }
                    _ => {}
                }
            }
            self.confirmed = self.published;
            return Ok(());
        }
        self.connection.ping();
        self.pings.push_back(self.published);
        self.flush().await?;
        while self.pings.len() > UNCONFIRMED {
            self.answer().await?;
        }
        Ok(())
    }

    /// Waits until the broker has taken all that was published.
    pub(super) async fn confirm(&mut self) -> Result<(), MqttError> {
        while !self.pings.is_empty() {
            self.answer().await?;
        }
        Ok(())
    }

    /// How many messages the broker has taken, after an error: its last answers may still wait here.
    pub(super) async fn confirmed(&mut self) -> u64 {
        let _ = timeout(LAST_ANSWERS_WITHIN, self.confirm()).await;
        self.confirmed
    }

    /// Whether the broker may not have taken a message, after an error.
    pub(super) async fn has_unconfirmed(&mut self) -> bool {
        self.confirmed().await < self.published
    }

    /// Subscribes to one filter.
    pub(super) async fn subscribe(&mut self, filter: &str, qos: QoS) -> Result<(), MqttError> {
        self.connection
            .subscribe(&[(filter, qos)], SubscriptionOptions::default())?;
        self.flush().await?;
        loop {
            match self.answer().await? {
                Event::Subscribed(SubackCode::Granted(_), _) => return Ok(()),
                Event::Subscribed(_, reason) => {
                    let filter = filter.to_owned();
                    return Err(MqttError::NotAllowed { filter, reason });
                }
                Event::Message(message) => self.early.push_back(message),
                _ => {}
            }
        }
    }

    /// The next message, however long it takes; it is acknowledged only when [`Client::taken`] is called.
    pub(super) async fn next(&mut self) -> Result<Message, MqttError> {
        if let Some(message) = self.early.pop_front() {
            return Ok(message);
        }
        loop {
            while let Some(event) = self.buffered()? {
                if let Event::Message(message) = event {
                    return Ok(message);
                }
            }
            self.wait().await?;
            self.keep_alive().await?;
        }
    }

    /// Reads all that has arrived, for a caller that expects no message, and keeps the connection open.
    pub(super) async fn stay(&mut self) -> Result<(), MqttError> {
        while self.buffered()?.is_some() {}
        self.keep_alive().await
    }

    /// Waits until something arrives or a ping is due. Nothing is lost if it is given up.
    pub(super) async fn wait(&mut self) -> Result<(), MqttError> {
        Ok(self.connection.wait().await?)
    }

    /// Sends a ping if one is due.
    async fn keep_alive(&mut self) -> Result<(), MqttError> {
        if self.connection.keep_alive() {
            self.pings.push_back(self.published);
            self.flush().await?;
        }
        Ok(())
    }

    /// Acknowledges a message after it was printed.
    pub(super) async fn taken(&mut self, message: &Message) -> Result<(), MqttError> {
        if let Some(id) = message.id {
            self.connection.acknowledge(id);
            self.flush().await?;
        }
        Ok(())
    }

    pub(super) async fn disconnect(self) {
        self.connection.disconnect().await;
    }

    async fn flush(&mut self) -> Result<(), MqttError> {
        let sent = self.connection.flush().await.map_err(MqttError::from);
        if self.connection.version() != Version::V5 || !matches!(sent, Err(MqttError::Closed)) {
            return sent;
        }
        // The broker's DISCONNECT, which has the reason, may still wait to be read.
        let rest = async {
            loop {
                if let Err(error) = self.answer().await {
                    return error;
                }
            }
        };
        let error = timeout(LAST_ANSWERS_WITHIN, rest).await;
        Err(error.unwrap_or(MqttError::Closed))
    }

    /// The next packet, within the time that answers have.
    async fn answer(&mut self) -> Result<Event, MqttError> {
        loop {
            if let Some(event) = self.buffered()? {
                return Ok(event);
            }
            self.connection.read().await?;
        }
    }

    /// The next packet of what has arrived.
    fn buffered(&mut self) -> Result<Option<Event>, MqttError> {
        let version = self.connection.version();
        let Some(packet) = self.connection.next_packet()? else {
            return Ok(None);
        };
        let event = match packet {
            Packet::Publish(publish) => Event::Message(Message {
                topic: publish.topic.to_owned(),
                qos: publish.qos,
                id: publish.packet_id,
                properties: properties::entries(publish.properties),
                payload: publish.payload.to_vec(),
            }),
            Packet::Puback(id) => Event::Acknowledged(id),
            Packet::NegativeAck(ack) => Event::MessageRefused(ack.reason.into()),
            Packet::Suback(suback) => match suback.codes().next() {
                Some(code) => {
                    let text = suback.properties.text(PropertyId::ReasonString);
                    // Such as a start that a stream no longer has.
                    if let (SubackCode::Granted(_), Some(text)) = (code, text) {
                        note(&format!("warning: {text}"));
                    }
                    let reason = code.reason_code().because(text.unwrap_or_default());
                    Event::Subscribed(code, (version == Version::V5).then(|| reason.into()))
                }
                None => Event::Other,
            },
            Packet::Pingresp => {
                if let Some(published) = self.pings.pop_front() {
                    self.confirmed = published;
                }
                Event::Other
            }
            _ => Event::Other,
        };
        Ok(Some(event))
    }
}
