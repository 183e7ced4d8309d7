//! Keeps the connection to the remote, and moves packets between it and both directions.

use std::time::Duration;

use mainstay_core::{
    protocol::codec::{Kind, Packet, PacketId, QoS},
    state::integrations::RemoteOrigins,
};
use mainstay_outbound::mqtt::{self, BrokerReason, Connection, RESPONSE_TIMEOUT, SkippedPublish};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until, timeout_at},
};

use super::{
    inbox::Inbox,
    outbox::{Outbox, Request},
    reconnect::{Reconnect, Urgency},
    remote::{Dialect, Remote, Session},
    subscriptions::Subscriptions,
    topics::Topics,
};
use crate::sink::{LocalNode, Postponed};

/// While a PUBACK is awaited, a ping after so long tells a slow remote from a broken link.
const PING_AFTER: Duration = Duration::from_secs(1);
/// A connection of another login is not taken over, and its will sets the state to `0` when its keep-alive has run out.
const REPEAT_STATE_AFTER: Duration = Duration::from_mins(1);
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
    reconnect: Reconnect,
    /// Whether the remote keeps the bridge's state on this connection.
    has_state: bool,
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
            reconnect: Reconnect::new(),
            has_state: false,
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
        let mut known = self
            .node
            .last_protocol()
            .and_then(|name| Dialect::named(&name));
        loop {
            let (remote, receive_maximum) = (self.remote, self.receive_maximum);
            let login = move || Box::pin(remote.connect(session, receive_maximum, known));
            let urgency = known.map_or(Urgency::Misconfigured, |_| Urgency::LinkDown);
            let connecting = self.reconnect.log_in(urgency, login);
            match self.inbox.advance_during(connecting).await {
                Ok((connection, dialect)) => {
                    known = Some(dialect);
                    if let Err(error) = self.serve(connection, dialect).await {
                        self.back_off(&error, Urgency::LinkDown).await;
                    }
                }
                Err(failure) => {
                    self.outbox.handle_failed_login();
                    let urgency = if failure.is_lasting {
                        Urgency::Misconfigured
                    } else {
                        urgency
                    };
                    self.back_off(&failure.error, urgency).await;
                }
            }
        }
    }

    async fn back_off(&mut self, error: &str, urgency: Urgency) {
        self.set_error(Some(error.to_owned()));
        let (end, requests) = (self.reconnect.back_off(urgency), &mut *self.requests);
        let failing = async {
            while let Ok(Some(request)) = timeout_at(end, requests.recv()).await {
                request.fail(error);
            }
        };
        self.inbox.advance_during(failing).await;
    }

    /// `Ok` if the connection was closed in order to open a new one.
    async fn serve(&mut self, mut connection: Connection, dialect: Dialect) -> Result<(), String> {
        let connected = Instant::now();
        let origins = (self.remote).origins(&connection, self.node.message_time().wall);
        let state = (self.remote).announce(&mut connection, &origins, QoS::AtLeastOnce);
        self.outbox.connected_at = self.node.now();
        (self.has_state, self.outbox.state_in_flight) = (state.is_some(), state);
        self.node.set_login(dialect.name(), origins.clone());
        self.subscriptions.handle_connect(&connection);
        if self.subscriptions.is_complete() {
            self.set_error(None);
        }
        let ended = self.exchange(&mut connection, connected, &origins).await;
        self.inbox.handle_disconnect();
        self.reconnect.handle_end(connected.elapsed());
        if let Err(error) = ended {
            let description = self.remote.describe_loss(&error);
            self.outbox
                .handle_disconnect(&error, connection.version(), &description);
            return Err(description);
        }
        self.inbox.advance_during(connection.disconnect()).await;
        Ok(())
    }

    async fn exchange(
        &mut self,
        connection: &mut Connection,
        connected: Instant,
        origins: &RemoteOrigins,
    ) -> Result<(), mqtt::Error> {
        let mut pinged = connected;
        let mut repeat_due = self.has_state.then_some(connected + REPEAT_STATE_AFTER);
        loop {
            if repeat_due.take_if(|due| *due <= Instant::now()).is_some() {
                self.remote.announce(connection, origins, QoS::AtMostOnce);
            }
            self.receive(connection)?;
            while let Some(id) = self.inbox.next_ack() {
                connection.acknowledge(id);
            }
            self.subscriptions.send(connection)?;
            self.outbox.send(connection, self.topics, self.node);
            connection.keep_alive();
            let puback_due = self.outbox.puback_due();
            if puback_due.is_some_and(|due| due <= Instant::now()) {
                return Err(mqtt::Error::Timeout);
            }
            let check_due = self.check_link(connection, &mut pinged)?;
            if self.inbox.needs_resend() && self.outbox.is_idle() {
                self.receive_maximum = LOW_RECEIVE_MAXIMUM;
                return Ok(());
            }
            let deadline = puback_due
                .into_iter()
                .chain(check_due)
                .chain(repeat_due)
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

    /// Pings while a PUBACK is late, and fails if the remote stays silent. Returns when to check again.
    fn check_link(
        &mut self,
        connection: &mut Connection,
        pinged: &mut Instant,
    ) -> Result<Option<Instant>, mqtt::Error> {
        let Some(bytes) = self.outbox.oldest_bytes() else {
            return Ok(None);
        };
        let (now, timeout) = (Instant::now(), self.reconnect.ping_timeout(bytes));
        let ping_due = self
            .outbox
            .puback_due()
            .map(|due| (due - RESPONSE_TIMEOUT).max(*pinged) + PING_AFTER);
        if !connection.awaits_ping_response() && ping_due.is_some_and(|due| due <= now) {
            *pinged = now;
            connection.ping();
        }
        match connection.silent_since().map(|since| since + timeout) {
            Some(due) if due <= now => {
                self.reconnect.handle_silence();
                let error = format!("no response for {} s", timeout.as_secs());
                Err(mqtt::Error::Socket(std::io::Error::other(error)))
            }
            due => Ok(due.or(ping_due)),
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
            // No Local does not cover the will of the last connection, or the retained state.
            Packet::Publish(publish)
                if self.has_state && publish.topic == self.remote.state_topic =>
            {
                self.inbox.discard(publish.packet_id);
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
            self.reconnect.handle_puback();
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
