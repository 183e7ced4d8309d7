//! A batch of messages as bytes.
//!
//! One message is: QoS and flags (1), topic length (u16), payload length (u32), kind of space (1) and space ID (20)
//! unless it is of the same space as the message before it, place of the log (u64) unless it is the same too, token
//! (u64, if any), topic unless it is that of the message before it, expiry in seconds (u32, if any), length of the
//! properties (u32) and properties (if any), payload; integers little-endian. Expiry and properties are used from feature
//! level 7 on. A message without a topic is a marker or, without a token, an envelope. The first message of a batch always names all of them, so that batches can be put one after
//! another.

use std::ops::Range;

use crate::{
    ids::{LogPosition, ResourceId, ShardId, SpaceId},
    protocol::{body::BodyRef, codec::QoS},
};

/// Names a message that the publisher's shard waits for. The top byte is the number of that shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfirmationToken(pub u64);

impl ConfirmationToken {
    /// Makes a token of the low 56 bits of `rest`.
    pub fn new(shard: ShardId, rest: u64) -> Self {
        Self((u64::from(shard.0) << 56) | (rest & ((1 << 56) - 1)))
    }

    /// The shard that waits for the answer.
    pub fn shard(self) -> ShardId {
        ShardId((self.0 >> 56) as u8)
    }

    /// The low 56 bits.
    pub fn rest(self) -> u64 {
        self.0 & ((1 << 56) - 1)
    }
}

/// One message of a batch, borrowed from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message<'a> {
    pub space: SpaceId,
    pub topic: &'a str,
    pub body: BodyRef<'a>,
    pub qos: QoS,
    /// The publisher's shard waits until all receiving sessions have the message in their queues, and gets this back
    /// then.
    pub token: Option<ConfirmationToken>,
    /// The log position up to which the publisher's node knew all subscriptions.
    pub as_of: LogPosition,
}

impl<'a> Message<'a> {
    /// Carries bytes between the consumer of a group and the shard of a member. From feature level 7 on.
    pub(crate) fn envelope(bytes: &'a [u8]) -> Self {
        Self {
            space: SpaceId::Broker(ResourceId::LOWEST),
            topic: "",
            body: bytes.into(),
            qos: QoS::AtMostOnce,
            token: None,
            as_of: LogPosition::default(),
        }
    }

    #[inline]
    pub(crate) fn is_envelope(&self) -> bool {
        self.topic.is_empty() && self.token.is_none()
    }

    /// A message that nobody gets. Its token comes back when all that was sent before it is in the queues of its
    /// receivers. It has an empty topic, which no client can use [MQTT-4.7.3-1].
    pub fn marker(space: SpaceId, token: ConfirmationToken) -> Self {
        Self {
            space,
            topic: "",
            body: BodyRef::default(),
            qos: QoS::AtMostOnce,
            token: Some(token),
            as_of: LogPosition::default(),
        }
    }

    /// Bytes in a batch, with its space named.
    fn bytes(&self) -> usize {
        HEAD + SPACE
            + PLACE
            + 8
            + self.topic.len()
            + self.body.bytes()
            + self.body.expiry.map_or(0, |_| 4)
            + if self.body.properties.is_empty() {
                0
            } else {
                4
            }
    }

    /// Whether it is a marker.
    pub(crate) fn is_marker(&self) -> bool {
        self.topic.is_empty()
    }
}

/// Messages one after another.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    bytes: Vec<u8>,
    messages: u32,
    /// The last message, if that is known.
    last: Option<LastMessage>,
}

#[derive(Clone, Debug)]
struct LastMessage {
    space: SpaceId,
    as_of: LogPosition,
    /// Where its topic lies in the bytes.
    topic: Range<usize>,
}

impl PartialEq for Batch {
    fn eq(&self, other: &Self) -> bool {
        (self.messages, &self.bytes) == (other.messages, &other.bytes)
    }
}

impl Eq for Batch {}

/// A batch that is not of the expected form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("message batch is malformed at byte {offset}")]
pub struct BadBatch {
    pub offset: usize,
}

const HEAD: usize = 1 + 2 + 4;
const SPACE: usize = 1 + 20;
const PLACE: usize = 8;
const HAS_TOKEN: u8 = 0x80;
const SAME_SPACE: u8 = 0x40;
const SAME_TOPIC: u8 = 0x20;
const SAME_PLACE: u8 = 0x10;
const HAS_PROPERTIES: u8 = 0x08;
const HAS_EXPIRY: u8 = 0x04;
const QOS: u8 = 0x03;

impl Batch {
    pub fn push(&mut self, message: &Message<'_>) {
        let (space, topic, body) = (message.space, message.topic.as_bytes(), message.body);
        let before = self.last.take().filter(|last| last.space == space);
        let same_space = before.is_some();
        let same_place = before
            .as_ref()
            .is_some_and(|last| last.as_of == message.as_of);
        // A marker's topic is empty, and stays so.
        let same_topic = before.map(|last| last.topic).filter(|at| {
            !topic.is_empty() && self.bytes.get(at.clone()).is_some_and(|last| last == topic)
        });
        let mut flags = message.qos as u8;
        for (is_set, flag) in [
            (message.token.is_some(), HAS_TOKEN),
            (same_space, SAME_SPACE),
            (same_topic.is_some(), SAME_TOPIC),
            (same_place, SAME_PLACE),
            (!body.properties.is_empty(), HAS_PROPERTIES),
            (body.expiry.is_some(), HAS_EXPIRY),
        ] {
            flags |= if is_set { flag } else { 0 };
        }
        let out = &mut self.bytes;
        out.reserve(message.bytes());
        let mut head = [flags; HEAD];
        head[1..3].copy_from_slice(&(topic.len() as u16).to_le_bytes());
        head[3..].copy_from_slice(&(body.payload.len() as u32).to_le_bytes());
        out.extend_from_slice(&head);
        if !same_space {
            let (kind, id) = match &space {
                SpaceId::Registry(id) => (0, id),
                SpaceId::Broker(id) => (1, id),
            };
            out.push(kind);
            out.extend_from_slice(id.as_str().as_bytes());
        }
        if !same_place {
            out.extend_from_slice(&message.as_of.0.to_le_bytes());
        }
        if let Some(token) = message.token {
            out.extend_from_slice(&token.0.to_le_bytes());
        }
        let topic = same_topic.unwrap_or_else(|| {
            let start = out.len();
            out.extend_from_slice(topic);
            start..out.len()
        });
        if let Some(seconds) = body.expiry {
            out.extend_from_slice(&seconds.to_le_bytes());
        }
        if !body.properties.is_empty() {
            out.extend_from_slice(&(body.properties.len() as u32).to_le_bytes());
            out.extend_from_slice(body.properties);
        }
        out.extend_from_slice(body.payload);
        self.last = Some(LastMessage {
            space,
            as_of: message.as_of,
            topic,
        });
        self.messages += 1;
    }

    /// Wraps bytes that came from elsewhere; they are checked while they are read.
    pub fn from_bytes(bytes: Vec<u8>, messages: u32) -> Self {
        Self {
            bytes,
            messages,
            last: None,
        }
    }

    /// The bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// How many messages it holds.
    pub(crate) fn len(&self) -> u32 {
        self.messages
    }

    /// Whether it holds no message.
    pub fn is_empty(&self) -> bool {
        self.messages == 0
    }

    /// Appends all messages of another batch.
    pub fn append(&mut self, other: &Self) {
        let before = self.bytes.len();
        self.bytes.extend_from_slice(&other.bytes);
        self.messages += other.messages;
        self.last = other.last.as_ref().map(|last| LastMessage {
            topic: before + last.topic.start..before + last.topic.end,
            ..*last
        });
    }

    /// The same messages in batches of at most `max` bytes, or of one message. A malformed message and what follows
    /// it are left out: a batch that this node has made has none.
    pub(crate) fn split(&self, max: usize) -> Vec<Self> {
        let mut pieces = vec![Self::default()];
        for message in self.iter().map_while(Result::ok) {
            let Some(last) = pieces.last_mut() else { break };
            if !last.is_empty() && last.bytes.len() + message.bytes() > max {
                pieces.push(Self::default());
            }
            if let Some(last) = pieces.last_mut() {
                last.push(&message);
            }
        }
        pieces
    }

    /// The batch after its messages have waited so long; `None` if none of them expires. An expired message leaves only a marker for
    /// its token. Markers go last, so that the batch does not grow by repeated topics.
    #[cold]
    pub(super) fn aged(&self, seconds: u32) -> Option<Self> {
        let messages = || self.iter().map_while(Result::ok);
        messages().find(|message| message.body.expiry.is_some())?;
        let (mut aged, mut markers) = (Self::default(), Vec::new());
        for mut message in messages() {
            let left = message.body.expiry.map(|left| left.saturating_sub(seconds));
            if left == Some(0) {
                markers.extend(
                    message
                        .token
                        .map(|token| Message::marker(message.space, token)),
                );
            } else {
                message.body.expiry = left;
                aged.push(&message);
            }
        }
        markers.iter().for_each(|marker| aged.push(marker));
        Some(aged)
    }

    /// Empties it and keeps its memory.
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.messages = 0;
        self.last = None;
    }

    /// The messages in order; ends after the first malformed one. One that has the topic of the message before it
    /// shares its bytes, so that a comparison of pointers tells.
    pub fn iter(&self) -> impl Iterator<Item = Result<Message<'_>, BadBatch>> {
        let mut reader = Reader::new(&self.bytes);
        let mut broken = false;
        std::iter::from_fn(move || {
            if broken || reader.is_at_end() {
                return None;
            }
            let read = reader.next();
            broken = read.is_err();
            Some(read)
        })
    }

    /// Reads every message: a batch that came from elsewhere is taken whole or not at all.
    ///
    /// # Errors
    /// [`BadBatch`] if a message cannot be read, or there are not as many as the batch says.
    pub fn check(&self) -> Result<(), BadBatch> {
        let mut reader = Reader::new(&self.bytes);
        let mut count = 0;
        while !reader.is_at_end() {
            reader.next()?;
            count += 1;
        }
        if count == self.messages {
            return Ok(());
        }
        Err(BadBatch {
            offset: reader.offset,
        })
    }
}

/// Reads message after message.
#[derive(Debug)]
struct Reader<'a> {
    bytes: &'a [u8],
    offset: usize,
    /// Space, place and topic of the message before.
    last: Option<(SpaceId, LogPosition, &'a str)>,
}

impl<'a> Reader<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        Self {
            bytes,
            offset: 0,
            last: None,
        }
    }

    fn is_at_end(&self) -> bool {
        self.offset == self.bytes.len()
    }

    // Inlined, so that `check` builds no message and `iter` copies none.
    #[inline(always)]
    fn next(&mut self) -> Result<Message<'a>, BadBatch> {
        let bad = BadBatch {
            offset: self.offset,
        };
        let rest = self.bytes.get(self.offset..).unwrap_or_default();
        let (message, length) = self.read(rest).ok_or(bad)?;
        self.last = Some((message.space, message.as_of, message.topic));
        self.offset += length;
        Ok(message)
    }

    #[inline(always)]
    fn read(&self, bytes: &'a [u8]) -> Option<(Message<'a>, usize)> {
        let (head, mut rest) = bytes.split_at_checked(HEAD)?;
        let flags = head[0];
        let qos = QoS::from_bits(flags & QOS)?;
        let topic_length = usize::from(u16::from_le_bytes([head[1], head[2]]));
        let payload_length = u32::from_le_bytes([head[3], head[4], head[5], head[6]]) as usize;
        let space = if flags & SAME_SPACE == 0 {
            let (space, after) = rest.split_at_checked(SPACE)?;
            rest = after;
            read_space(space)?
        } else {
            self.last?.0
        };
        let as_of = if flags & SAME_PLACE == 0 {
            LogPosition(read_u64(&mut rest)?)
        } else {
            self.last?.1
        };
        let mut token = None;
        if flags & HAS_TOKEN != 0 {
            token = Some(ConfirmationToken(read_u64(&mut rest)?));
        }
        let topic = if flags & SAME_TOPIC == 0 {
            let (topic, after) = rest.split_at_checked(topic_length)?;
            rest = after;
            std::str::from_utf8(topic).ok()?
        } else {
            self.last?.2
        };
        let mut body = BodyRef::default();
        if flags & HAS_EXPIRY != 0 {
            body.expiry = Some(read_u32(&mut rest)?);
        }
        if flags & HAS_PROPERTIES != 0 {
            let length = read_u32(&mut rest)? as usize;
            (body.properties, rest) = rest.split_at_checked(length)?;
        }
        (body.payload, rest) = rest.split_at_checked(payload_length)?;
        let message = Message {
            space,
            topic,
            body,
            qos,
            token,
            as_of,
        };
        Some((message, bytes.len() - rest.len()))
    }
}

fn read_u32(rest: &mut &[u8]) -> Option<u32> {
    let (word, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(u32::from_le_bytes(*word))
}

fn read_u64(rest: &mut &[u8]) -> Option<u64> {
    let (word, after) = rest.split_at_checked(8)?;
    *rest = after;
    Some(u64::from_le_bytes(word.try_into().ok()?))
}

fn read_space(bytes: &[u8]) -> Option<SpaceId> {
    let (kind, id) = bytes.split_first()?;
    let id: ResourceId = std::str::from_utf8(id).ok()?.parse().ok()?;
    match kind {
        0 => Some(SpaceId::Registry(id)),
        1 => Some(SpaceId::Broker(id)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(spaces: &[u8]) -> Batch {
        let mut batch = Batch::default();
        for (number, space) in (0_u64..).zip(spaces) {
            batch.push(&Message {
                space: SpaceId::Broker(ResourceId::from_random([*space; 17])),
                topic: "a/b",
                body: (&[*space] as &[u8]).into(),
                qos: QoS::AtLeastOnce,
                token: Some(ConfirmationToken(number)),
                as_of: LogPosition(7),
            });
        }
        batch
    }

    #[test]
    fn a_space_is_named_once_in_a_row_and_again_in_each_piece() {
        let one = batch(&[0]).as_bytes().len();
        let two = batch(&[0, 0]);
        assert_eq!(two.as_bytes().len(), 2 * one - SPACE - PLACE - "a/b".len());
        assert_eq!(batch(&[0, 1]).as_bytes().len(), 2 * one);
        let mut whole = batch(&[0, 0, 1]);
        whole.append(&batch(&[1, 0, 0]));
        for again in [1, 0] {
            whole.push(&batch(&[again]).iter().next().unwrap().unwrap());
        }
        let spaces = |batch: &Batch| -> Vec<_> { batch.iter().map(|m| m.unwrap().space).collect() };
        let wanted = [0, 0, 1, 1, 0, 0, 1, 0].map(|n| spaces(&batch(&[n]))[0]);
        assert_eq!(spaces(&whole), wanted);
        let pieces = whole.split(2 * one);
        assert!(pieces.iter().all(|piece| piece.as_bytes().len() <= 2 * one));
        assert_eq!(
            pieces.iter().flat_map(spaces).collect::<Vec<_>>(),
            spaces(&whole)
        );
        assert_eq!(pieces.iter().map(Batch::len).sum::<u32>(), whole.len());
        // Nothing says which space the second message is of.
        let second = two.as_bytes()[one..].to_vec();
        assert!(Batch::from_bytes(second, 1).iter().next().unwrap().is_err());
    }

    #[test]
    fn waiting_shortens_an_expiry_and_leaves_a_marker_of_an_expired_message() {
        let one = batch(&[0]);
        assert_eq!(one.aged(5), None);
        let plain = one.iter().next().unwrap().unwrap();
        let expiring = |seconds| Message {
            body: BodyRef {
                expiry: Some(seconds),
                ..plain.body
            },
            ..plain
        };
        let mut waiting = Batch::default();
        for message in [expiring(5), plain, expiring(8)] {
            waiting.push(&message);
        }
        let aged = waiting.aged(5).unwrap();
        let marker = Message::marker(plain.space, ConfirmationToken(0));
        let read: Vec<_> = aged.iter().map(Result::unwrap).collect();
        assert_eq!(read, [plain, expiring(3), marker]);
    }

    #[test]
    fn a_topic_is_named_once_in_a_row_and_again_in_each_piece() {
        let (here, there) = (batch(&[0]), batch(&[1]));
        let [here, there] = [&here, &there].map(|batch| batch.iter().next().unwrap().unwrap());
        let named = |topic| Message { topic, ..here };
        let marker = Message::marker(here.space, ConfirmationToken(9));
        let (a, longer) = (named("a"), named("a/b/c"));
        let mut messages = vec![a, a, longer, a, marker, marker, a, a, there, there, here];
        let mut whole = Batch::default();
        messages.iter().for_each(|message| whole.push(message));
        let read: Vec<_> = whole.iter().map(Result::unwrap).collect();
        assert_eq!(read, messages);
        let shared = read
            .windows(2)
            .map(|two| std::ptr::eq(two[0].topic, two[1].topic));
        let same = [0, 6, 8];
        assert!(shared.enumerate().all(|(at, is)| is == same.contains(&at)));
        // Put after another, and gone on with.
        let mut two = whole.clone();
        two.append(&whole);
        two.push(&here);
        let again = messages.clone();
        messages.extend(again);
        messages.push(here);
        assert_eq!(two.iter().map(Result::unwrap).collect::<Vec<_>>(), messages);
        let pieces = two.split(100);
        let split = pieces.iter().flat_map(Batch::iter).map(Result::unwrap);
        assert_eq!(split.collect::<Vec<_>>(), messages);
        // Nothing says which topic the second message has.
        let second = whole.as_bytes()[a.bytes()..].to_vec();
        assert!(Batch::from_bytes(second, 1).iter().next().unwrap().is_err());
    }

    #[test]
    fn a_batch_that_cannot_be_read_or_miscounts_is_found() {
        let whole = batch(&[0, 1, 0]);
        let cut = whole.as_bytes()[..whole.as_bytes().len() - 1].to_vec();
        assert!(Batch::from_bytes(cut, 3).check().is_err());
        let all = whole.as_bytes().to_vec();
        assert!(Batch::from_bytes(all.clone(), 4).check().is_err());
        assert_eq!(Batch::from_bytes(all, 3).check(), Ok(()));
    }
}
