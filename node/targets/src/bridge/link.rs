//! Keeps the connection to the remote, and moves packets between it and both directions.

use std::time::Duration;

use mainstay_core::protocol::codec::{Kind, Packet, Publish, QoS};
use mainstay_outbound::mqtt::{self, Connection};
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
use crate::sink::LocalNode;

const FIRST_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// A connection that lasts so long resets the backoff, as a PUBACK does. A login alone does not: the remote may close
/// each connection at once.
const STABLE_AFTER: Duration = Duration::from_secs(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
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
    /// Inbound QoS 0 messages that were dropped, and when that may be logged.
    dropped: u64,
    next_warning: Instant,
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
            outbox: Outbox::default(),
            subscriptions: Subscriptions::new(&topics.inbound),
            backoff: FIRST_BACKOFF,
            dropped: 0,
            next_warning: Instant::now(),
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
            let connecting = Box::pin(self.remote.connect(session, known));
            let ended = match self.inbox.advance_during(connecting).await {
                Ok((connection, dialect)) => {
                    known = Some(dialect);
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
        self.node.set_connection_error(Some(error.to_owned()));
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
            self.node.set_connection_error(None);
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
            let puback_due = self.outbox.deadline();
            if puback_due.is_some_and(|due| due <= Instant::now()) {
                return Err(mqtt::Error::Timeout);
            }
            if self.inbox.needs_resend() && self.outbox.is_idle() {
                return Ok(());
            }
            let deadline = puback_due
                .into_iter()
                .chain(self.subscriptions.deadline())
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
        while let Some(packet) = connection.next_packet()? {
            match packet {
                Packet::Publish(publish) if publish.qos == QoS::ExactlyOnce => {
                    return Err(mqtt::Error::Socket(std::io::Error::other(
                        UNREQUESTED_QOS_2,
                    )));
                }
                Packet::Publish(publish) => self.handle_publish(&publish),
                Packet::Puback(id) => {
                    let was_in_flight = self.outbox.handle_puback(id, None);
                    if was_in_flight {
                        self.backoff = FIRST_BACKOFF;
                    }
                }
                Packet::NegativeAck(ack) if ack.kind == Kind::Puback => {
                    self.outbox
                        .handle_puback(ack.packet_id, Some(ack.reason.into()));
                }
                Packet::Suback(suback) => {
                    if let Some(granted) = self.subscriptions.handle_suback(&suback) {
                        self.node.set_connection_error(granted.err());
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn handle_publish(&mut self, publish: &Publish<'_>) {
        if self
            .inbox
            .push(self.topics.local_topic(publish.topic), publish)
        {
            return;
        }
        self.dropped += 1;
        if Instant::now() >= self.next_warning {
            self.next_warning = Instant::now() + WARNING_INTERVAL;
            tracing::warn!(
                integration = self.topics.integration.id.as_str(),
                total = self.dropped,
                "dropping inbound QoS 0 messages: they arrive faster than they can be published"
            );
        }
    }
}
