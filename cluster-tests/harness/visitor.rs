//! A workload with a persistent session: a [`Client`] connects to any node, publishes or receives for a while, and leaves.
//!
//! It records which messages were acknowledged and which arrived, and reports duplicates and reordering.

use std::{
    collections::HashMap,
    pin::pin,
    time::{Duration, Instant},
};

use mainstay_core::protocol::codec::QoS;
use tokio::{
    sync::oneshot::{self, error::TryRecvError},
    time::{sleep, sleep_until},
};

use super::{
    Client, Connecting, Login, Received,
    session::{Answer, Session},
};

/// The limit of messages in flight.
const WINDOW: usize = 20;
/// Between two attempts to subscribe.
const RETRY: Duration = Duration::from_millis(50);

/// What a message says of itself: who sent it, and its number there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mark {
    pub of: usize,
    /// Its number; each publisher counts from 0.
    pub number: usize,
}

impl Mark {
    /// The payload that says so.
    pub fn payload(self) -> String {
        format!("{}.{}", self.of, self.number)
    }

    fn read(payload: &[u8]) -> Option<Self> {
        let (of, number) = std::str::from_utf8(payload).ok()?.split_once('.')?;
        Some(Self {
            of: of.parse().ok()?,
            number: number.parse().ok()?,
        })
    }
}

#[derive(Clone, Debug)]
pub struct Publishing {
    pub topic: String,
    /// At 1 a message whose answer did not come is never sent again; at 2 it is, until it is answered.
    pub qos: QoS,
    pub every: Duration,
}

#[derive(Debug)]
pub struct Visitor {
    number: usize,
    login: Login,
    session: Session,
    has_connected: bool,
    publishing: Option<Publishing>,
    sent: usize,
    unacknowledged: Vec<Unacknowledged>,
    acknowledged: Vec<Mark>,
    longest_wait: Duration,
    received: HashMap<Mark, QoS>,
    newest: HashMap<(usize, QoS), usize>,
    repeats: usize,
    wrong: Vec<String>,
}

#[derive(Debug)]
struct Unacknowledged {
    mark: Mark,
    /// `None` if an earlier connection sent it: time offline is not latency.
    sent_at: Option<Instant>,
    answer: oneshot::Receiver<Answer>,
}

impl Visitor {
    /// Subscribes at `address` as soon as that node accepts it, and disconnects.
    pub async fn subscriber(
        number: usize,
        login: &Login,
        filters: &[(&str, QoS)],
        address: &str,
    ) -> Self {
        let mut visitor = Self::new(number, login, None);
        loop {
            if let Some(mut client) = visitor.connect(address).await {
                let subscribed = client.subscribe(filters).await;
                visitor.stop(&mut client).await;
                client.disconnect().await;
                if subscribed.is_ok() {
                    return visitor;
                }
            }
            sleep(RETRY).await;
        }
    }

    pub fn publisher(number: usize, login: &Login, publishing: Publishing) -> Self {
        Self::new(number, login, Some(publishing))
    }

    fn new(number: usize, login: &Login, publishing: Option<Publishing>) -> Self {
        Self {
            number,
            login: login.clone(),
            session: Session::default(),
            has_connected: false,
            publishing,
            sent: 0,
            unacknowledged: Vec::new(),
            acknowledged: Vec::new(),
            longest_wait: Duration::ZERO,
            received: HashMap::new(),
            newest: HashMap::new(),
            repeats: 0,
            wrong: Vec::new(),
        }
    }

    /// Later visits only complete the messages in flight.
    pub fn stop_publishing(&mut self) {
        self.publishing = None;
    }

    pub fn acknowledged(&self) -> impl Iterator<Item = Mark> {
        self.acknowledged.iter().copied()
    }

    /// Whether all messages that it sent at QoS 2 are complete.
    pub fn is_done(&self) -> bool {
        self.session.incomplete() == 0
    }

    pub fn number(&self) -> usize {
        self.number
    }

    /// The longest that a message waited for its PUBACK or PUBREC on one connection.
    pub fn longest_wait(&self) -> Duration {
        self.longest_wait
    }

    /// Which of these it has not received.
    pub fn lacks(&self, marks: impl Iterator<Item = Mark>) -> Vec<Mark> {
        marks
            .filter(|mark| !self.received.contains_key(mark))
            .collect()
    }

    /// How many distinct messages it received, and how many duplicates.
    pub fn counts(&self) -> (usize, usize) {
        let repeats = self.repeats + self.session.duplicates();
        (self.received.len(), repeats)
    }

    /// Faults of the broker: a duplicate at QoS 2 or without DUP, reordering, a lost session, a protocol violation.
    pub fn wrong(&self) -> &[String] {
        &self.wrong
    }

    /// Connects, and stays until that time or until the connection ends; then leaves, with a DISCONNECT or without.
    /// Returns whether it was connected.
    pub async fn visit(&mut self, address: &str, until: Instant, politely: bool) -> bool {
        self.visit_until(address, sleep_until(until.into()), politely)
            .await
    }

    /// Like [`Self::visit`], until `leave` completes. Cancelling a visit instead would lose messages that were acknowledged.
    pub(super) async fn visit_until(
        &mut self,
        address: &str,
        leave: impl Future<Output = ()>,
        politely: bool,
    ) -> bool {
        let Some(mut client) = self.connect(address).await else {
            return false;
        };
        let every = self.publishing.as_ref().map(|publishing| publishing.every);
        let mut next = Instant::now() + every.unwrap_or_default();
        let mut leave = pin!(leave);
        let left_at = loop {
            tokio::select! {
                message = client.next() => match message {
                    Some(message) => self.record(&message),
                    None => break None,
                },
                () = sleep_until(next.into()), if every.is_some() => {
                    next += every.unwrap_or_default();
                    self.publish(&client).await;
                }
                () = &mut leave => break Some(Instant::now()),
            }
        };
        self.stop(&mut client).await;
        for message in &mut self.unacknowledged {
            // It has waited at least this long.
            if let (Some(sent_at), Some(left_at)) = (message.sent_at.take(), left_at) {
                self.longest_wait = self.longest_wait.max(left_at - sent_at);
            }
        }
        if politely {
            client.disconnect().await;
        }
        true
    }

    async fn connect(&mut self, address: &str) -> Option<Client> {
        let connecting = Connecting::new(address, &self.login, &format!("visitor-{}", self.number));
        let client = connecting.resume(&self.session).open().await.ok()?;
        if self.has_connected && !client.session_present() {
            self.report("its session is gone");
        }
        self.has_connected = true;
        Some(client)
    }

    /// Stops reading, and records all that has arrived.
    async fn stop(&mut self, client: &mut Client) {
        for message in client.stop().await {
            self.record(&message);
        }
        self.record_acknowledgements();
        if let Some(violation) = client.violation() {
            self.report(&violation);
        }
    }

    async fn publish(&mut self, client: &Client) {
        self.record_acknowledgements();
        let Some(Publishing { topic, qos, .. }) = &self.publishing else {
            return;
        };
        if self.unacknowledged.len().max(self.session.incomplete()) >= WINDOW {
            return;
        }
        let mark = Mark {
            of: self.number,
            number: self.sent,
        };
        self.sent += 1;
        let (payload, sent_at) = (mark.payload(), Some(Instant::now()));
        // The next read notices a failed write.
        let (answer, _written) = client.publish(topic, payload.as_bytes(), *qos, false).await;
        self.unacknowledged.push(Unacknowledged {
            mark,
            sent_at,
            answer,
        });
    }

    fn record_acknowledgements(&mut self) {
        for mut message in std::mem::take(&mut self.unacknowledged) {
            match message.answer.try_recv() {
                Ok(Answer::Acknowledged(at)) => {
                    self.acknowledged.push(message.mark);
                    let wait = message.sent_at.map(|sent_at| at - sent_at);
                    self.longest_wait = self.longest_wait.max(wait.unwrap_or_default());
                }
                Ok(other) => self.report(&format!("{other:?} for a PUBLISH")),
                Err(TryRecvError::Empty) => self.unacknowledged.push(message),
                // QoS 1 on a connection that has ended: nobody knows what became of it.
                Err(TryRecvError::Closed) => {}
            }
        }
    }

    fn record(&mut self, message: &Received) {
        let Some(mark) = Mark::read(&message.payload) else {
            return self.report("a strange message");
        };
        if let Some(qos) = self.received.insert(mark, message.qos) {
            self.repeats += 1;
            if qos == QoS::ExactlyOnce {
                self.report(&format!("{mark:?} came twice at QoS 2"));
            } else if !message.dup {
                self.report(&format!("{mark:?} came again without DUP"));
            }
            return;
        }
        let newest = self.newest.insert((mark.of, message.qos), mark.number);
        if let Some(newest) = newest.filter(|newest| *newest > mark.number) {
            self.report(&format!("{mark:?} came after {newest}"));
        }
    }

    fn report(&mut self, fault: &str) {
        self.wrong.push(format!("visitor-{}: {fault}", self.number));
    }
}
