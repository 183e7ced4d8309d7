//! Inbound messages, from their arrival until the node has them and the remote may be told so.
//!
//! The connection is always read, so that pings and outbound acknowledgements never wait for the node. When the inbox is
//! full, a QoS 0 message is dropped. A QoS 1 message and all later ones stay unacknowledged, and the remote sends them
//! again on the next connection.

use std::collections::{HashMap, VecDeque, hash_map::Entry};

use bytes::Bytes;
use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use mainstay_core::protocol::{
    body::BodyRef,
    codec::{PacketId, Publish},
};

use crate::sink::{InboundMessage, LocalNode};

/// The inbox is full from here on; one more message may have been taken.
const MAX_BYTES: usize = 16 * 1024 * 1024;
/// What a message costs beside its content and the copies of its topic.
const OVERHEAD_BYTES: usize = 256;
/// Topics for which the node is publishing at a time.
const MAX_PUBLISHING: usize = 256;

pub(super) struct Inbox<'a> {
    node: &'a dyn LocalNode,
    /// Each topic with a message in `ready` or `publishing`, and its later messages.
    topics: HashMap<String, VecDeque<Waiting>>,
    ready: VecDeque<Waiting>,
    publishing: FuturesUnordered<BoxFuture<'a, (String, Receipt)>>,
    bytes: usize,
    /// In the order of arrival, which PUBACKs must keep [MQTT-4.6.0-2]; `true` once it may be sent.
    acks: VecDeque<(PacketId, bool)>,
    /// The number of the first in `acks`. Lower ones were sent, or belong to an earlier connection.
    first_ack: u64,
    has_skipped: bool,
}

struct Waiting {
    message: InboundMessage,
    receipt: Receipt,
}

#[derive(Clone, Copy)]
struct Receipt {
    ack: Option<u64>,
    bytes: usize,
}

impl<'a> Inbox<'a> {
    pub(super) fn new(node: &'a dyn LocalNode) -> Self {
        Self {
            node,
            topics: HashMap::new(),
            ready: VecDeque::new(),
            publishing: FuturesUnordered::new(),
            bytes: 0,
            acks: VecDeque::new(),
            first_ack: 0,
            has_skipped: false,
        }
    }

    /// `topic` is its name here; without one it is only acknowledged. Returns `false` if the message is lost.
    pub(super) fn push(&mut self, topic: Option<String>, publish: &Publish<'_>) -> bool {
        let is_full = self.bytes >= MAX_BYTES || self.acks.len() >= usize::from(u16::MAX);
        let mut ack = None;
        match publish.packet_id {
            None if is_full => return topic.is_none(),
            None => {}
            Some(_) if is_full || self.has_skipped => {
                self.has_skipped = true;
                return true;
            }
            Some(id) => {
                ack = Some(self.first_ack + self.acks.len() as u64);
                self.acks.push_back((id, topic.is_none()));
            }
        }
        let Some(topic) = topic else {
            return true;
        };
        let mut scratch = Vec::new();
        let body = BodyRef::new(publish.payload, publish.properties, &mut scratch);
        let bytes = body.bytes() + 3 * topic.len() + OVERHEAD_BYTES;
        self.bytes += bytes;
        let waiting = Waiting {
            message: InboundMessage {
                topic: topic.clone(),
                qos: publish.qos,
                retain: publish.retain,
                payload: Bytes::copy_from_slice(body.payload),
                properties: Bytes::copy_from_slice(body.properties),
                expiry: body.expiry,
            },
            receipt: Receipt { ack, bytes },
        };
        match self.topics.entry(topic) {
            Entry::Occupied(mut later) => later.get_mut().push_back(waiting),
            Entry::Vacant(idle) => {
                idle.insert(VecDeque::new());
                self.ready.push_back(waiting);
            }
        }
        true
    }

    /// Returns when the node has taken one more message, and never if there is none. It can be cancelled.
    pub(super) async fn advance(&mut self) {
        while self.publishing.len() < MAX_PUBLISHING
            && let Some(Waiting { message, receipt }) = self.ready.pop_front()
        {
            let (node, topic) = (self.node, message.topic.clone());
            self.publishing.push(Box::pin(async move {
                // One that can never be published is acknowledged too, or it would block all others.
                let _ = node.publish(message).await;
                (topic, receipt)
            }));
        }
        let Some((topic, receipt)) = self.publishing.next().await else {
            return std::future::pending().await;
        };
        self.bytes -= receipt.bytes;
        if let Some(index) = receipt.ack.and_then(|ack| ack.checked_sub(self.first_ack))
            && let Some((_, is_due)) = self.acks.get_mut(index as usize)
        {
            *is_due = true;
        }
        match self.topics.get_mut(&topic).and_then(VecDeque::pop_front) {
            Some(next) => self.ready.push_back(next),
            None => drop(self.topics.remove(&topic)),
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

    /// Whether it is time for a new connection, on which the remote repeats what was skipped.
    pub(super) fn needs_resend(&self) -> bool {
        self.has_skipped && self.acks.is_empty() && self.bytes < MAX_BYTES / 2
    }

    /// Forgets what the remote will send again. The first message of each topic stays, as it may be with the node already.
    pub(super) fn handle_disconnect(&mut self) {
        self.first_ack += self.acks.len() as u64;
        self.acks.clear();
        self.has_skipped = false;
        for later in self.topics.values_mut() {
            later.retain(|Waiting { receipt, .. }| {
                self.bytes -= receipt.ack.map_or(0, |_| receipt.bytes);
                receipt.ack.is_none()
            });
        }
    }
}
