//! The outbound request in progress. A message is delivered only when its PUBACK has arrived.
//!
//! A broker may refuse a message by closing the connection. The messages that were in flight are then repeated one at a time, and one
//! that keeps ending connections is rejected. In MQTT 5 that takes a reason code. In MQTT 3.1.1 a link that breaks during a long
//! message looks the same, so no login may fail in between, and the last connection must first carry as many bytes in pings.

use std::{collections::VecDeque, num::NonZeroU32, time::Duration};

use mainstay_core::{
    forwarding::{Expired, Message, Response, TargetFault},
    protocol::{
        body::Remaining,
        codec::{self, Kind, PacketId, ReasonCode, Version},
        origin::MessageKind,
    },
    time::Moment,
};
use mainstay_outbound::mqtt::{self, BrokerReason, Connection, RESPONSE_TIMEOUT};
use tokio::{sync::oneshot, time::Instant};

use super::topics::{Topics, keeps_origins};
use crate::sink::LocalNode;

/// Messages in flight, unless the remote's Receive Maximum is lower.
const WINDOW: usize = 256;
/// Connections in a row that must end at one message, so that a restart of the remote is not taken for a rejection.
const CLOSES_TO_REJECT: u32 = 3;
/// Pings in flight while a link is tested: 8 KiB, which take a few seconds at 20 kbit/s.
const PING_WINDOW: usize = 4_096;
const PING_BYTES: usize = 2;
/// How far a limited rate catches up after a late timer.
const MAX_BURST: Duration = Duration::from_millis(10);
pub(super) const NO_QOS_1: &str =
    "the broker does not support QoS 1, so it cannot confirm messages";

pub(super) struct Request {
    pub(super) messages: Vec<Message>,
    pub(super) reply: oneshot::Sender<Response>,
}

pub(super) struct Outbox {
    /// Messages per second.
    max_rate: Option<NonZeroU32>,
    /// When the rate allows the next message.
    next_send: Instant,
    current: Option<Progress>,
    /// How many of the next messages are sent one at a time.
    singly: usize,
    suspect: Option<Suspect>,
    /// The last PUBACK was a refusal. Mosquitto 2.0.11 closes the connection after one, which the next message did not cause.
    was_refused: bool,
    /// The bridge's own state, while it counts towards the Receive Maximum.
    pub(super) state_in_flight: Option<PacketId>,
    /// When the CONNACK arrived.
    pub(super) connected_at: Moment,
}

/// The last message that was alone in flight at a close.
struct Suspect {
    offset: u64,
    closes: u32,
    /// The pings that are still to be sent before its last attempt.
    pings: usize,
    is_testing_link: bool,
}

struct Progress {
    request: Request,
    /// How many of its messages are sent. The forwarder asks again for the rest.
    count: usize,
    /// One for each message that was started.
    outcomes: Vec<Outcome>,
    /// With their indexes.
    in_flight: VecDeque<(PacketId, usize)>,
    /// The size of the last PUBLISH.
    last_bytes: usize,
    /// The next message waits for the rate.
    is_paced: bool,
    /// Nothing more is sent after one.
    fault: Option<String>,
    /// The fault is a refusal that other messages may not get.
    is_deferred: bool,
    /// For the next PUBACK.
    deadline: Instant,
}

enum Outcome {
    Unconfirmed,
    Delivered,
    Rejected(String),
}

impl Request {
    pub(super) fn fail(self, error: &str) {
        let _ = self.reply.send(TargetFault::new(error).into());
    }
}

impl Outbox {
    pub(super) fn new(max_rate: Option<NonZeroU32>) -> Self {
        Self {
            max_rate,
            next_send: Instant::now(),
            current: None,
            singly: 0,
            suspect: None,
            was_refused: false,
            state_in_flight: None,
            connected_at: Moment::default(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.current.is_none()
    }

    pub(super) fn puback_due(&self) -> Option<Instant> {
        self.current.as_ref().map(|progress| progress.deadline)
    }

    /// The size of the message whose PUBACK is due next.
    pub(super) fn oldest_bytes(&self) -> Option<usize> {
        let progress = self.current.as_ref()?;
        let (_, index) = progress.in_flight.front()?;
        Some(progress.request.messages[*index].as_bytes().len())
    }

    /// When [`Self::send`] can go on, if it waits for the rate alone.
    pub(super) fn send_due(&self) -> Option<Instant> {
        self.current.as_ref()?.is_paced.then_some(self.next_send)
    }

    pub(super) fn start(&mut self, request: Request) {
        // A request takes about a second at most, so that its progress is recorded and a pause does not wait.
        let per_second = self.max_rate.map_or(usize::MAX, |rate| rate.get() as usize);
        self.current = Some(Progress {
            count: request.messages.len().min(per_second),
            is_paced: false,
            outcomes: Vec::with_capacity(request.messages.len()),
            request,
            in_flight: VecDeque::new(),
            last_bytes: 0,
            fault: None,
            is_deferred: false,
            deadline: Instant::now() + RESPONSE_TIMEOUT,
        });
    }

    /// Fills the window, and responds to the request if nothing is in flight after that.
    pub(super) fn send(
        &mut self,
        connection: &mut Connection,
        topics: &Topics,
        node: &dyn LocalNode,
    ) {
        let Some(progress) = &mut self.current else {
            return;
        };
        if !connection.limits().has_qos_1 {
            progress.fault = Some(NO_QOS_1.to_owned());
        }
        let window = if self.singly == 0 { WINDOW } else { 1 };
        let window = window
            .min(connection.limits().receive_maximum - usize::from(self.state_in_flight.is_some()));
        progress.is_paced = false;
        if window == 0 {
            return;
        }
        while progress.fault.is_none()
            && progress.in_flight.len() < window
            && progress.outcomes.len() < progress.count
            && let Some(message) = progress.request.messages.get(progress.outcomes.len())
        {
            let record = message.record();
            let remaining = match record.body.expiry.is_some() || record.arrival.is_some() {
                true => message.remaining(&record, node.message_time()),
                false => Remaining::Unlimited,
            };
            // A copy of a retained value is no history.
            let is_history =
                keeps_origins(connection) && record.kind() != MessageKind::RetainedValue;
            match remaining {
                Remaining::Withheld => {
                    progress.count = progress.outcomes.len();
                    break;
                }
                Remaining::Expired if !is_history => {
                    node.count_expired(message.offset(), Expired::Unsent);
                    progress.outcomes.push(Outcome::Delivered);
                    // Only a message that is sent uses up the rate.
                    progress.count += 1;
                    continue;
                }
                // Without RETAIN, an old value would look like a new event.
                _ if record.kind() == MessageKind::RetainedValue
                    && !connection.limits().has_retain =>
                {
                    progress.outcomes.push(Outcome::Delivered);
                    continue;
                }
                Remaining::Expired | Remaining::Seconds(_) | Remaining::Unlimited => {}
            }
            if let Some(suspect) = &mut self.suspect
                && suspect.offset == message.offset()
                && !suspect.test_link(connection, &mut progress.deadline)
            {
                return;
            }
            if let Some(rate) = self.max_rate {
                let now = Instant::now();
                if now < self.next_send {
                    progress.is_paced = true;
                    return;
                }
                let earliest = now.checked_sub(MAX_BURST).unwrap_or(now);
                self.next_send = self.next_send.max(earliest) + Duration::from_secs(1) / rate.get();
            }
            let (unsent, sent) = (
                connection.unsent_bytes(),
                node.now().since(self.connected_at),
            );
            let outcome = match topics.publish(connection, (message, &record), remaining, sent) {
                Ok(id) => {
                    if remaining == Remaining::Expired {
                        node.count_expired(message.offset(), Expired::SentAsHistory);
                    }
                    progress.last_bytes = connection.unsent_bytes() - unsent;
                    progress.in_flight.push_back((id, progress.outcomes.len()));
                    Outcome::Unconfirmed
                }
                Err(error) => Outcome::Rejected(error),
            };
            progress.outcomes.push(outcome);
        }
        if let Some(progress) = self
            .current
            .take_if(|progress| progress.in_flight.is_empty())
        {
            // Each retry would otherwise repeat the messages behind the refused one.
            self.singly = self.singly.max(usize::from(progress.fault.is_some()));
            progress.respond();
        }
    }

    /// Returns whether it was for a message in flight.
    pub(super) fn handle_puback(&mut self, id: PacketId, refusal: Option<BrokerReason>) -> bool {
        self.state_in_flight.take_if(|state| *state == id);
        let Some(progress) = &mut self.current else {
            return false;
        };
        let position = progress.in_flight.iter().position(|(sent, _)| *sent == id);
        let Some((_, index)) = position.and_then(|at| progress.in_flight.remove(at)) else {
            return false;
        };
        progress.deadline = Instant::now() + RESPONSE_TIMEOUT;
        self.singly = self.singly.saturating_sub(1);
        self.was_refused = refusal.is_some();
        match refusal {
            None => progress.outcomes[index] = Outcome::Delivered,
            Some(reason) => {
                let error = describe_refusal(&progress.request.messages[index], &reason);
                if is_about_content(reason.code) {
                    progress.outcomes[index] = Outcome::Rejected(error);
                } else if progress.fault.is_none() {
                    progress.fault = Some(error);
                    progress.is_deferred = reason.code != ReasonCode::QUOTA_EXCEEDED;
                }
            }
        }
        true
    }

    /// The link is down, which explains the last closes too.
    pub(super) fn handle_failed_login(&mut self) {
        self.suspect = None;
    }

    /// `description` is for the status.
    pub(super) fn handle_disconnect(
        &mut self,
        error: &mqtt::Error,
        version: Version,
        description: &str,
    ) {
        let was_refused = std::mem::take(&mut self.was_refused);
        // The link has broken without the message.
        self.suspect.take_if(|suspect| suspect.is_testing_link);
        let Some(mut progress) = self.current.take() else {
            return;
        };
        if may_be_refusal(error, version) && !was_refused {
            self.singly = self.singly.max(progress.in_flight.len());
            if let [(_, index)] = *progress.in_flight.make_contiguous() {
                let message = &progress.request.messages[index];
                let offset = message.offset();
                let before = self.suspect.take().filter(|one| one.offset == offset);
                let closes = before.map_or(0, |one| one.closes) + 1;
                // A reason code cannot come from the link.
                let needs_test =
                    closes + 1 >= CLOSES_TO_REJECT && matches!(error, mqtt::Error::Closed);
                let bytes = if needs_test { progress.last_bytes } else { 0 };
                self.suspect = Some(Suspect {
                    offset,
                    closes,
                    pings: bytes.div_ceil(PING_BYTES),
                    is_testing_link: false,
                });
                if closes >= CLOSES_TO_REJECT {
                    let error =
                        format!("{closes} connections in a row ended at this message: {error}");
                    progress.outcomes[index] = Outcome::Rejected(error);
                }
            }
        }
        progress.fault.get_or_insert_with(|| description.to_owned());
        progress.respond();
    }
}

impl Suspect {
    /// Sends the next pings. Returns whether all have their responses, so that the message may be sent.
    fn test_link(&mut self, connection: &mut Connection, deadline: &mut Instant) -> bool {
        if self.is_testing_link && connection.awaits_ping_response() {
            return false;
        }
        let pings = self.pings.min(PING_WINDOW);
        if self.is_testing_link || pings > 0 {
            *deadline = Instant::now() + RESPONSE_TIMEOUT;
        }
        (0..pings).for_each(|_| connection.ping());
        self.pings -= pings;
        self.is_testing_link = pings > 0;
        !self.is_testing_link
    }
}

impl Progress {
    /// Messages behind an unconfirmed one are repeated with it, so that the last delivery of each is in order.
    fn respond(self) {
        let (mut delivered, mut rejected) = (Vec::new(), Vec::new());
        for (index, outcome) in self.outcomes.into_iter().enumerate() {
            match outcome {
                Outcome::Unconfirmed => break,
                Outcome::Delivered => delivered.push(index),
                Outcome::Rejected(error) => rejected.push((index, error)),
            }
        }
        let response = match self.fault.map(TargetFault::new) {
            _ if delivered.len() == self.request.messages.len() => Response::Delivered,
            Some(fault) if delivered.is_empty() && rejected.is_empty() => match self.is_deferred {
                true => Response::Deferred(fault.error),
                false => Response::Failed(fault),
            },
            fault => Response::Partial {
                delivered,
                rejected,
                fault,
            },
        };
        let _ = self.request.reply.send(response);
    }
}

pub(super) fn describe_refusal(message: &Message, reason: &BrokerReason) -> String {
    match message.record().topic {
        "" => format!("the broker refused a connection event: {reason}"),
        topic => format!("the broker refused a message of {topic:?}: {reason}"),
    }
}

/// Permissions and quotas are not: they would turn the whole backlog into dead letters.
fn is_about_content(code: ReasonCode) -> bool {
    matches!(
        code,
        ReasonCode::MALFORMED_PACKET
            | ReasonCode::PROTOCOL_ERROR
            | ReasonCode::TOPIC_NAME_INVALID
            | ReasonCode::PACKET_TOO_LARGE
            | ReasonCode::PAYLOAD_FORMAT_INVALID
    )
}

fn may_be_refusal(error: &mqtt::Error, version: Version) -> bool {
    match error {
        mqtt::Error::Closed => version != Version::V5,
        mqtt::Error::Disconnected { reason, .. } => is_about_content(reason.code),
        // Mosquitto reports its `message_size_limit` with a code that a PUBACK may not have.
        mqtt::Error::Protocol {
            error:
                codec::Error::ReasonCode {
                    kind: Kind::Puback,
                    value,
                },
            ..
        } => is_about_content(ReasonCode(*value)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use mainstay_core::protocol::codec::Packet;
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn a_suspect_waits_until_the_link_has_carried_all_its_pings() {
        let Ok(Packet::Connect(connect)) = codec::decode(0x10, b"\0\x04MQTT\x04\x02\0\x1e\0\x01c")
        else {
            panic!("it is a CONNECT");
        };
        let (stream, mut remote) = duplex(64 * 1024);
        remote.write_all(&[0x20, 2, 0, 0]).await.unwrap();
        let mut connection = Connection::open(Box::new(stream), &connect).await.unwrap();
        let mut suspect = Suspect {
            offset: 0,
            closes: CLOSES_TO_REJECT - 1,
            pings: PING_WINDOW + 1,
            is_testing_link: false,
        };
        let mut deadline = Instant::now();
        for _ in 0..=PING_WINDOW {
            assert!(!suspect.test_link(&mut connection, &mut deadline));
            remote.write_all(&[0xd0, 0]).await.unwrap();
            connection.read().await.unwrap();
            assert!(connection.next_packet().unwrap().is_some());
        }
        assert!(suspect.test_link(&mut connection, &mut deadline));
    }
}
