//! One connection of rumqttc with the thread that drives it.

use std::{
    error::Error,
    fs,
    sync::mpsc::{Receiver, sync_channel},
    thread,
    time::Duration,
};

use rumqttc::{QoS, Transport};
use serde_json::{Value, json};

use crate::{
    command::{Message, Options, Properties},
    v4, v5,
};

/// A library that waits longer than the test does would answer a command that was given up.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// Only one command is under way, and it brings one outcome, its end another.
const OUTCOMES: usize = 4;
/// rumqttc refuses more than 10 KiB unless told otherwise; the test sends 100 KB.
pub(crate) const PACKET_BYTES: u32 = 262_144 + 1_100;

pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error>>;
/// Polls a connection until it ends, and reports what a command may wait for.
pub(crate) type Driver = Box<dyn FnOnce(&mut dyn FnMut(Outcome) -> bool) + Send>;

/// rumqttc has a separate API for each protocol version.
pub(crate) trait Requests {
    fn subscribe(&self, options: &Options) -> Result<()>;
    fn publish(&self, message: Message) -> Result<()>;
    fn disconnect(&self) -> Result<()>;
}

pub(crate) struct Session {
    client: Box<dyn Requests>,
    outcomes: Receiver<Outcome>,
}

/// What a command waits for.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Connected {
        code: u8,
        present: bool,
        assigned: Option<String>,
    },
    Subscribed(Vec<u8>),
    /// QoS 0: written. QoS 1: PUBACK. QoS 2: PUBCOMP.
    Published(QoS),
    Refused(u8),
    Failed(String),
}

impl Session {
    pub(crate) fn open(name: &str, options: &Options) -> Result<(Self, Value)> {
        let (client, drive) = match options.version {
            4 => v4::open(name.to_owned(), options)?,
            5 => v5::open(name.to_owned(), options)?,
            other => return Err(format!("rumqttc has no protocol level {other}").into()),
        };
        let (sender, outcomes) = sync_channel(OUTCOMES);
        thread::spawn(move || drive(&mut |outcome| sender.send(outcome).is_ok()));
        let session = Self { client, outcomes };
        let (code, present, assigned) = match session.outcomes.recv_timeout(ANSWER_WITHIN)? {
            Outcome::Connected {
                code,
                present,
                assigned,
            } => (code, present, assigned),
            other => return Err(format!("instead of CONNACK: {other:?}").into()),
        };
        let mut granted = Vec::new();
        if code == 0 && !options.filters.is_empty() {
            session.client.subscribe(options)?;
            granted = match session.outcomes.recv_timeout(ANSWER_WITHIN)? {
                Outcome::Subscribed(granted) => granted,
                other => return Err(format!("instead of SUBACK: {other:?}").into()),
            };
        }
        Ok((
            session,
            json!({ "code": code, "present": present, "granted": granted, "assigned": assigned }),
        ))
    }

    /// Returns the reason code.
    pub(crate) fn publish(&self, message: Message) -> Result<u8> {
        let qos = message.qos;
        self.client.publish(message)?;
        match self.outcomes.recv_timeout(ANSWER_WITHIN)? {
            Outcome::Published(acknowledged) if acknowledged == qos => Ok(0),
            Outcome::Refused(code) => Ok(code),
            other => Err(format!("instead of an acknowledgement: {other:?}").into()),
        }
    }

    /// The server closes after DISCONNECT, which ends the thread, which hangs up.
    pub(crate) fn close(&self) -> Result<()> {
        self.client.disconnect()?;
        while self.outcomes.recv_timeout(ANSWER_WITHIN).is_ok() {}
        Ok(())
    }
}

/// The host as rumqttc wants it, and the transport.
pub(crate) fn endpoint(options: &Options) -> Result<(String, Transport)> {
    let ca = options.ca.as_ref().map(fs::read).transpose()?;
    let scheme = if ca.is_some() { "wss" } else { "ws" };
    let host = match options.websocket {
        true => format!("{scheme}://{}:{}/mqtt", options.host, options.port),
        false => options.host.clone(),
    };
    let transport = match (options.websocket, ca) {
        (false, None) => Transport::tcp(),
        (false, Some(ca)) => Transport::tls(ca, None, None),
        (true, None) => Transport::ws(),
        (true, Some(ca)) => Transport::wss(ca, None, None),
    };
    Ok((host, transport))
}

/// Reports a message that has arrived.
pub(crate) fn tell(
    session: &str,
    topic: &str,
    payload: &[u8],
    qos: u8,
    retain: bool,
    properties: &Properties,
) {
    let payload: String = payload.iter().map(|byte| format!("{byte:02x}")).collect();
    let message = json!({
        "topic": topic, "payload": payload, "qos": qos, "retain": retain, "properties": properties
    });
    crate::write(&json!({ "session": session, "message": message }));
}
