//! Keeps the connection to the remote, and moves packets between it and both directions.

use std::time::Duration;

use mainstay_core::protocol::codec::{Kind, Packet, PacketId, QoS};
use mainstay_outbound::mqtt::{self, BrokerReason, Connection, SkippedPublish};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until, timeout_at},
};

use super::{
    inbox::Inbox,
    outbox::{Outbox, Request},
    remote::{Remote, Session},
    subscriptions::Subscriptions,
    topics::Topics,
};
use crate::sink::{LocalNode, Postponed};

const FIRST_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// A connection that lasts so long resets the backoff, as a PUBACK does. A login alone does not: the remote may close
/// each connection at once.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// Inbound QoS 1 messages that an MQTT 5 remote may send ahead. So many pass one that waits.
const RECEIVE_MAXIMUM: u16 = 4_096;
/// Once the inbox has overflowed, since the remote has to send again what does not fit.
const LOW_RECEIVE_MAXIMUM: u16 = 256;
const UNREQUESTED_QOS_2: &str = "the broker sent a QoS 2 message, which the bridge did not subscribe to; use a client ID that no other client has used";

pub(super) struct Link<'a> {
    remote: &'a Remote,
    topics: &'a Topics,
    node: &'a dyn LocalNode,
    requests: &'a mut mpsc::Receiver<Request>,
    inbox: Inbox<'a>,
    outbox: Outbox,
    subscriptions: Subscriptions<'a>,
    backoff: Duration,
    receive_maximum: u16,
    /// Why there is no connection, or why a subscription was refused.
    error: Option<String>,
    /// Why an inbound message has waited for long. The status shows it unless there is an `error`.
    stall: Option<Postponed>,
}

impl<'a> Link<'a> {
    pub(super) fn new(
        remote: &'a Remote,
        topics: &'a Topics,
        node: &'a dyn LocalNode,
        requests: &'a mut mpsc::Receiver<Request>,
    ) -> Self {
        Self {
            remote,
            topics,
            node,
            requests,
            inbox: Inbox::new(node),
            outbox: Outbox::new(remote.max_rate),
            subscriptions: Subscriptions::new(&topics.inbound),
            backoff: FIRST_BACKOFF,
            receive_maximum: RECEIVE_MAXIMUM,
            error: None,
            stall: None,
        }
    }

    /// Never returns.
    pub(super) async fn run(mut self) {
        let session = match self.topics.inbound.is_empty() {
            true => Session::Clean,
            false => Session::Persistent,
        };
        let mut known = None;
        loop {
            let connecting = Box::pin(self.remote.connect(session, self.receive_maximum, known));
            let ended = match self.inbox.advance_during(connecting).await {
                Ok((connection, dialect)) => {
                    known = Some(dialect);
                    self.node.set_protocol(dialect.name());
                    self.serve(connection).await
                }
                Err(error) => Err(error),
            };
            if let Err(error) = ended {
                self.back_off(&error).await;
            }
        }
    }

    async fn back_off(&mut self, error: &str) {
        self.set_error(Some(error.to_owned()));
        let (end, requests) = (Instant::now() + self.backoff, &mut *self.requests);
        self.backoff = (self.backoff * 2).min(MAX_BACKOFF);
        let failing = async {
            while let Ok(Some(request)) = timeout_at(end, requests.recv()).await {
                request.fail(error);
            }
        };
        self.inbox.advance_during(failing).await;
    }

    /// `Ok` if the connection was closed in order to open a new one.
    async fn serve(&mut self, mut connection: Connection) -> Result<(), String> {
        let connected = Instant::now();
        self.subscriptions.handle_connect(&connection);
        if self.subscriptions.is_complete() {
            self.set_error(None);
        }
        let ended = self.exchange(&mut connection).await;
        self.inbox.handle_disconnect();
        if connected.elapsed() >= STABLE_AFTER {
            self.backoff = FIRST_BACKOFF;
        }
        if let Err(error) = ended {
            self.outbox.handle_disconnect(&error);
            return Err(error.to_string());
        }
        self.inbox.advance_during(connection.disconnect()).await;
        Ok(())
    }

    async fn exchange(&mut self, connection: &mut Connection) -> Result<(), mqtt::Error> {
        loop {
            self.receive(connection)?;
            while let Some(id) = self.inbox.next_ack() {
                connection.acknowledge(id);
            }
            self.subscriptions.send(connection)?;
            self.outbox.send(connection, self.topics);
            connection.keep_alive();
            let puback_due = self.outbox.puback_due();
            if puback_due.is_some_and(|due| due <= Instant::now()) {
                return Err(mqtt::Error::Timeout);
            }
            if self.inbox.needs_resend() && self.outbox.is_idle() {
                self.receive_maximum = LOW_RECEIVE_MAXIMUM;
                return Ok(());
            }
            let deadline = puback_due
                .into_iter()
                .chain(self.outbox.send_due())
                .chain(self.subscriptions.deadline())
                .chain(self.update_stall())
                .min();
            tokio::select! {
                result = connection.wait() => result?,
                () = self.inbox.advance() => {}
                Some(request) = self.requests.recv(), if self.outbox.is_idle() => self.outbox.start(request),
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {}
            }
        }
    }

    /// Handles the packets that have arrived.
    fn receive(&mut self, connection: &mut Connection) -> Result<(), mqtt::Error> {
        loop {
            let error = match connection.next_packet() {
                Ok(Some(packet)) => {
                    self.handle_packet(&packet)?;
                    continue;
                }
                Ok(None) => return Ok(()),
                Err(error) => error,
            };
            // Otherwise the remote would send it again on each connection.
            match connection.take_publish() {
                Some((SkippedPublish::Done(id), packet)) => {
                    self.inbox.push_unreadable(id, packet, &error);
                }
                Some((SkippedPublish::Incomplete, _)) => return Ok(()),
                None => return Err(error),
            }
        }
    }

    fn handle_packet(&mut self, packet: &Packet<'_>) -> Result<(), mqtt::Error> {
        match packet {
            Packet::Publish(publish) if publish.qos == QoS::ExactlyOnce => {
                let error = std::io::Error::other(UNREQUESTED_QOS_2);
                return Err(mqtt::Error::Socket(error));
            }
            Packet::Publish(publish) => match self.topics.local_topic(publish.topic) {
                Some(topic) => self.inbox.push(topic, publish),
                None => {
                    let why = "it is of an inbound filter that the bridge no longer has";
                    self.node.count_dropped(publish.topic, &why);
                    self.inbox.discard(publish.packet_id);
                }
            },
            Packet::Puback(id) => self.handle_puback(*id, None),
            Packet::NegativeAck(ack) if ack.kind == Kind::Puback => {
                self.handle_puback(ack.packet_id, Some(ack.reason.into()));
            }
            Packet::Suback(suback) => {
                self.subscriptions.handle_suback(suback);
                if let Some(granted) = self.subscriptions.take_result() {
                    self.set_error(granted.err());
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// A refusal resets the backoff too: the forwarder delays that message, and the others need the next connection.
    fn handle_puback(&mut self, id: PacketId, refusal: Option<BrokerReason>) {
        let was_in_flight = self.outbox.handle_puback(id, refusal);
        if was_in_flight {
            self.backoff = FIRST_BACKOFF;
        }
    }

    fn set_error(&mut self, error: Option<String>) {
        self.error = error;
        self.report();
    }

    /// Returns when the longest wait becomes a stall, if that is still to come.
    fn update_stall(&mut self) -> Option<Instant> {
        let (longest, now) = (self.inbox.stall(), Instant::now());
        let stall = longest.filter(|(at, _)| *at <= now).map(|(_, why)| why);
        if std::mem::replace(&mut self.stall, stall) != stall {
            self.report();
        }
        longest.map(|(at, _)| at).filter(|at| *at > now)
    }

    fn report(&self) {
        let describe = |Postponed(why)| format!("inbound messages wait because {why}");
        let error = self.error.clone().or_else(|| self.stall.map(describe));
        self.node.set_connection_error(error);
    }
}
