//! Inbound messages, from their arrival until the node has them and the remote may be told so.
//!
//! The connection is always read, so that pings and outbound acknowledgements never wait for the node. A message that the
//! node postpones delays only its topic, and the PUBACKs behind its own. When the inbox is full, a QoS 0 message is
//! dropped. A QoS 1 message and all later ones stay unacknowledged, and the remote sends them again on the next connection.

use std::{
    collections::{BTreeMap, HashMap, VecDeque, hash_map::Entry},
    fmt,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use mainstay_core::protocol::{
    body::BodyRef,
    codec::{PacketId, Publish, QoS},
};
use tokio::time::{Instant, sleep_until};

use crate::sink::{InboundMessage, LocalNode, Postponed};

/// For each QoS, so that neither takes the place of the other. One more message may have been taken.
const MAX_BYTES: usize = 16 * 1024 * 1024;
/// Beyond that at QoS 0, for topics that have less than [`SMALL_TOPIC_BYTES`] waiting: they did not fill the inbox.
const RESERVE_BYTES: usize = 4 * 1024 * 1024;
const SMALL_TOPIC_BYTES: usize = 64 * 1024;
/// What a message costs beside its content and the copies of its topic.
const OVERHEAD_BYTES: usize = 256;
/// Topics for which the node is publishing at a time.
const MAX_PUBLISHING: usize = 256;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Added for each other postponed message, which limits the retries to 4,000 a second.
const RETRY_SPACING: Duration = Duration::from_micros(250);
/// A message that has waited for so long shows in the status.
const STALL_AFTER: Duration = Duration::from_secs(10);
const NOT_TAKEN: Postponed =
    Postponed("a subscriber or another node is slow to take them; see `mainstay cluster status`");

pub(super) struct Inbox<'a> {
    node: &'a dyn LocalNode,
    /// Each topic with a message in `ready`, `publishing` or `postponed`.
    topics: HashMap<String, LaterMessages>,
    ready: VecDeque<Waiting>,
    publishing: FuturesUnordered<BoxFuture<'a, (Waiting, Result<(), Postponed>)>>,
    /// With the time of the next attempt.
    postponed: VecDeque<(Instant, Waiting)>,
    /// The messages that had a first attempt, in that order: when it was, and why they still wait.
    started: BTreeMap<u64, (Instant, Postponed)>,
    next_start: u64,
    /// By QoS.
    bytes: [usize; 2],
    /// In the order of arrival, which PUBACKs must keep [MQTT-4.6.0-2]; `true` once it may be sent.
    acks: VecDeque<(PacketId, bool)>,
    /// The number of the first in `acks`. Lower ones were sent, or belong to an earlier connection.
    first_ack: u64,
    has_skipped: bool,
}

#[derive(Default)]
struct LaterMessages {
    messages: VecDeque<Waiting>,
    bytes: usize,
}

struct Waiting {
    message: InboundMessage,
    /// The number of its PUBACK.
    ack: Option<u64>,
    bytes: usize,
    /// Its key in `started`.
    start: Option<u64>,
}

impl Waiting {
    fn qos(&self) -> usize {
        usize::from(self.ack.is_some())
    }
}

impl<'a> Inbox<'a> {
    pub(super) fn new(node: &'a dyn LocalNode) -> Self {
        Self {
            node,
            topics: HashMap::new(),
            ready: VecDeque::new(),
            publishing: FuturesUnordered::new(),
            postponed: VecDeque::new(),
            started: BTreeMap::new(),
            next_start: 0,
            bytes: [0; 2],
            acks: VecDeque::new(),
            first_ack: 0,
            has_skipped: false,
        }
    }

    /// `topic` is its name here.
    pub(super) fn push(&mut self, topic: String, publish: &Publish<'_>) {
        let mut scratch = Vec::new();
        let body = BodyRef::new(publish.payload, publish.properties, &mut scratch);
        self.add(publish.packet_id, (topic, publish.retain), body, None);
    }

    /// Takes a PUBLISH that is malformed or too large, for the node to keep as a dead letter.
    pub(super) fn push_unreadable(
        &mut self,
        id: Option<PacketId>,
        packet: &[u8],
        error: &dyn fmt::Display,
    ) {
        let error = format!(
            "cannot read an inbound message: {error}; this payload is the first {} bytes of its packet",
            packet.len()
        );
        self.add(id, (String::new(), false), packet.into(), Some(error));
    }

    fn add(
        &mut self,
        id: Option<PacketId>,
        (topic, retain): (String, bool),
        body: BodyRef<'_>,
        read_error: Option<String>,
    ) {
        let ack = match id {
            Some(id) => match self.add_ack(id, false) {
                None => return,
                ack => ack,
            },
            None if self.takes_qos_0(&topic) => None,
            None => {
                let why = "QoS 0 messages arrive faster than they can be published";
                return self.node.count_dropped(&topic, &why);
            }
        };
        let waiting = Waiting {
            message: InboundMessage {
                topic: topic.clone(),
                qos: id.map_or(QoS::AtMostOnce, |_| QoS::AtLeastOnce),
                retain,
                payload: Bytes::copy_from_slice(body.payload),
                properties: Bytes::copy_from_slice(body.properties),
                expiry: body.expiry,
                received_at: self.node.now(),
                is_spooled: false,
                original: None,
                read_error,
            },
            ack,
            bytes: body.bytes() + 3 * topic.len() + OVERHEAD_BYTES,
            start: None,
        };
        self.bytes[waiting.qos()] += waiting.bytes;
        match self.topics.entry(topic) {
            Entry::Occupied(later) => {
                let later = later.into_mut();
                later.bytes += waiting.bytes;
                later.messages.push_back(waiting);
            }
            Entry::Vacant(idle) => {
                idle.insert(LaterMessages::default());
                self.ready.push_back(waiting);
            }
        }
    }

    /// Only acknowledges a message.
    pub(super) fn discard(&mut self, id: Option<PacketId>) {
        if let Some(id) = id {
            self.add_ack(id, true);
        }
    }

    /// Returns when an attempt has ended or a retry is due, and never if there is no message. It can be cancelled.
    pub(super) async fn advance(&mut self) {
        while self.publishing.len() < MAX_PUBLISHING
            && let Some(waiting) = self.ready.pop_front()
        {
            self.start(waiting);
        }
        let retry_at = self.postponed.front().map(|(at, _)| *at);
        tokio::select! {
            Some((waiting, result)) = self.publishing.next() => match result {
                Ok(()) => self.finish(waiting),
                Err(why) => self.postpone(waiting, why),
            },
            () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {
                let now = Instant::now();
                while let Some((_, waiting)) = self.postponed.pop_front_if(|(at, _)| *at <= now) {
                    self.ready.push_back(waiting);
                }
            }
            else => std::future::pending().await,
        }
    }

    /// Keeps publishing while there is no connection.
    pub(super) async fn advance_during<T>(&mut self, other: impl Future<Output = T>) -> T {
        let mut other = std::pin::pin!(other);
        loop {
            tokio::select! {
                output = &mut other => return output,
                () = self.advance() => {}
            }
        }
    }

    pub(super) fn next_ack(&mut self) -> Option<PacketId> {
        let (id, _) = self.acks.pop_front_if(|(_, is_due)| *is_due)?;
        self.first_ack += 1;
        Some(id)
    }

    /// From when the longest wait counts as a stall, and its cause.
    pub(super) fn stall(&self) -> Option<(Instant, Postponed)> {
        let (_, (since, why)) = self.started.first_key_value()?;
        Some((*since + STALL_AFTER, *why))
    }

    /// Whether it is time for a new connection, on which the remote repeats what was skipped.
    pub(super) fn needs_resend(&self) -> bool {
        self.has_skipped && self.acks.is_empty() && self.bytes[1] < MAX_BYTES / 2
    }

    /// Forgets what the remote will send again. The first message of each topic goes before its next attempt, as it may
    /// be with the node now.
    pub(super) fn handle_disconnect(&mut self) {
        self.first_ack += self.acks.len() as u64;
        self.acks.clear();
        self.has_skipped = false;
        for later in self.topics.values_mut() {
            later.messages.retain(|waiting| {
                let freed = waiting.ack.map_or(0, |_| waiting.bytes);
                self.bytes[1] -= freed;
                later.bytes -= freed;
                waiting.ack.is_none()
            });
        }
    }

    /// Returns the number of the PUBACK, unless the message is skipped.
    fn add_ack(&mut self, id: PacketId, is_due: bool) -> Option<u64> {
        self.has_skipped |= self.bytes[1] >= MAX_BYTES || self.acks.len() >= usize::from(u16::MAX);
        if self.has_skipped {
            return None;
        }
        self.acks.push_back((id, is_due));
        Some(self.first_ack + self.acks.len() as u64 - 1)
    }

    fn takes_qos_0(&self, topic: &str) -> bool {
        let is_small = |later: &LaterMessages| later.bytes < SMALL_TOPIC_BYTES;
        self.bytes[0] < MAX_BYTES
            || self.bytes[0] < MAX_BYTES + RESERVE_BYTES
                && self.topics.get(topic).is_none_or(is_small)
    }

    fn start(&mut self, mut waiting: Waiting) {
        if waiting.ack.is_some_and(|ack| ack < self.first_ack) {
            return self.finish(waiting);
        }
        if waiting.start.is_none() {
            waiting.start = Some(self.next_start);
            self.started
                .insert(self.next_start, (Instant::now(), NOT_TAKEN));
            self.next_start += 1;
        }
        let node = self.node;
        self.publishing.push(Box::pin(async move {
            let result = node.publish(&mut waiting.message).await;
            (waiting, result)
        }));
    }

    fn postpone(&mut self, waiting: Waiting, why: Postponed) {
        if let Some((_, cause)) = waiting.start.and_then(|start| self.started.get_mut(&start)) {
            *cause = why;
        }
        let pause = RETRY_PAUSE + RETRY_SPACING * self.postponed.len() as u32;
        self.postponed.push_back((Instant::now() + pause, waiting));
    }

    fn finish(&mut self, waiting: Waiting) {
        self.bytes[waiting.qos()] -= waiting.bytes;
        if let Some(start) = waiting.start {
            self.started.remove(&start);
        }
        if let Some(index) = waiting.ack.and_then(|ack| ack.checked_sub(self.first_ack))
            && let Some((_, is_due)) = self.acks.get_mut(index as usize)
        {
            *is_due = true;
        }
        let Entry::Occupied(mut later) = self.topics.entry(waiting.message.topic) else {
            return;
        };
        match later.get_mut().messages.pop_front() {
            Some(next) => {
                later.get_mut().bytes -= next.bytes;
                self.ready.push_back(next);
            }
            None => drop(later.remove()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures_util::FutureExt;
    use mainstay_core::{
        forwarding::Expired,
        protocol::{body::Remaining, codec::Properties},
        state::integrations::RemoteOrigins,
        time::{MessageTime, Moment},
    };

    use super::*;

    /// Postpones the topics below `held/` until it is open.
    #[derive(Debug, Default)]
    struct Node(Mutex<Seen>);

    #[derive(Debug, Default)]
    struct Seen {
        is_open: bool,
        published: Vec<String>,
        dropped: Vec<String>,
    }

    impl LocalNode for Node {
        fn set_connection_error(&self, _: Option<String>) {}

        fn set_login(&self, _: &'static str, _: RemoteOrigins) {}

        fn last_protocol(&self) -> Option<String> {
            None
        }

        fn now(&self) -> Moment {
            Moment(5_000)
        }

        fn message_time(&self) -> MessageTime {
            MessageTime::default()
        }

        fn count_expired(&self, _: u64, _: Expired) {}

        fn publish<'a>(
            &'a self,
            message: &'a mut InboundMessage,
        ) -> BoxFuture<'a, Result<(), Postponed>> {
            Box::pin(async move {
                let mut seen = self.0.lock().unwrap();
                if message.topic.starts_with("held/") && !seen.is_open {
                    return Err(Postponed("held"));
                }
                seen.published.push(message.topic.clone());
                Ok(())
            })
        }

        fn count_dropped(&self, topic: &str, _: &dyn fmt::Display) {
            self.0.lock().unwrap().dropped.push(topic.to_owned());
        }
    }

    /// At QoS 0 if `id` is 0.
    fn push(inbox: &mut Inbox<'_>, topic: &str, id: u16, payload: &[u8]) {
        let packet_id = PacketId::new(id);
        let publish = Publish {
            dup: false,
            qos: packet_id.map_or(QoS::AtMostOnce, |_| QoS::AtLeastOnce),
            retain: false,
            topic,
            packet_id,
            properties: Properties::default(),
            payload,
        };
        inbox.push(topic.to_owned(), &publish);
    }

    /// Until every message is published or postponed.
    async fn attempt_all(inbox: &mut Inbox<'_>) {
        while !(inbox.ready.is_empty() && inbox.publishing.is_empty()) {
            if inbox.advance().now_or_never().is_none() {
                tokio::task::yield_now().await;
            }
        }
    }

    #[test]
    fn the_wait_in_the_inbox_counts_towards_the_expiry() {
        let node = Node::default();
        let mut inbox = Inbox::new(&node);
        let body = BodyRef {
            expiry: Some(10),
            ..BodyRef::default()
        };
        inbox.add(None, ("a".to_owned(), false), body, None);
        let remaining =
            [5_000, 9_000, 15_000].map(|now| inbox.ready[0].message.remaining(Moment(now)));
        assert_eq!(
            remaining,
            [
                Remaining::Seconds(10),
                Remaining::Seconds(6),
                Remaining::Expired
            ]
        );
    }

    #[tokio::test]
    async fn postponed_topics_delay_only_the_pubacks_of_others() {
        let node = Node::default();
        let mut inbox = Inbox::new(&node);
        for id in 1..=300 {
            push(&mut inbox, &format!("held/{id}"), id, b"");
        }
        push(&mut inbox, "other", 301, b"");
        attempt_all(&mut inbox).await;
        assert_eq!(node.0.lock().unwrap().published, ["other"]);
        assert_eq!(inbox.next_ack(), None);
        assert_eq!(inbox.stall().unwrap().1, Postponed("held"));

        node.0.lock().unwrap().is_open = true;
        while inbox.stall().is_some() {
            inbox.advance().await;
        }
        let acks = std::iter::from_fn(|| inbox.next_ack());
        assert!(acks.eq((1..=301).filter_map(PacketId::new)));
    }

    #[tokio::test]
    async fn a_topic_that_fills_the_inbox_at_qos_0_loses_only_its_own_messages() {
        let node = Node::default();
        let mut inbox = Inbox::new(&node);
        let payload = vec![0; 1 << 20];
        (0..18).for_each(|_| push(&mut inbox, "held/a", 0, &payload));
        push(&mut inbox, "zero", 0, b"");
        push(&mut inbox, "one", 1, b"");
        attempt_all(&mut inbox).await;
        let seen = node.0.lock().unwrap();
        assert_eq!(seen.dropped, ["held/a"; 2]);
        assert_eq!(seen.published, ["zero", "one"]);
        assert_eq!(inbox.next_ack(), PacketId::new(1));
    }

    #[tokio::test]
    async fn a_postponed_message_that_the_remote_repeats_is_published_once() {
        let node = Node::default();
        let mut inbox = Inbox::new(&node);
        push(&mut inbox, "held/a", 1, b"");
        attempt_all(&mut inbox).await;
        inbox.handle_disconnect();
        push(&mut inbox, "held/a", 1, b"");
        node.0.lock().unwrap().is_open = true;
        while inbox.next_ack().is_none() {
            inbox.advance().await;
        }
        assert_eq!(node.0.lock().unwrap().published, ["held/a"]);
        assert!(inbox.topics.is_empty() && inbox.bytes == [0; 2]);
    }
}
