//! One connection's WebSocket on bytes: frames in, MQTT out; MQTT in, frames out.
//!
//! Owned by `listener` during the login and by a shard after it. What a frame carries is passed on as it arrives,
//! for frames and packets have nothing to do with each other [MQTT-6.0.0-2]: clients put all that waits into one
//! message, or a packet into several. So no message is ever held and none is too long; packets have their bounds.

use std::io::Cursor;

use tungstenite::{
    error::{Error, ProtocolError},
    protocol::frame::{
        CloseFrame, Frame, FrameHeader,
        coding::{CloseCode, Control, Data, OpCode},
    },
};

/// The longest head of a frame (RFC 6455, section 5.2).
const HEAD_BYTES: usize = 14;
/// The longest payload of a control frame (section 5.5).
const CONTROL_BYTES: u64 = 125;

/// A server's side of a WebSocket. Idle, it holds no buffer.
#[derive(Debug, Default)]
pub(crate) struct Session {
    expected: Expected,
    /// A message has begun, and its last frame has not.
    fragmented: bool,
    /// What the last ping carried. Those before it need no answer of their own (section 5.5.3), so a client that
    /// sends pings and reads nothing fills no memory.
    ping: Option<Vec<u8>>,
    end: Option<End>,
}

/// Why nothing more is taken in.
#[derive(Debug)]
pub enum End {
    /// The client has closed.
    Closed,
    /// The client has broken a rule.
    Violation(Violation),
}

/// What a client may not send; the connection must be closed.
#[derive(Debug, thiserror::Error)]
pub enum Violation {
    /// Another type of data than MQTT goes in [MQTT-6.0.0-1].
    #[error("received a text frame; MQTT requires binary frames")]
    Text,
    /// The frames themselves are wrong.
    #[error(transparent)]
    Frames(#[from] ProtocolError),
}

impl Violation {
    /// The rule: its number in the standard of MQTT, or the other standard.
    pub fn rule(&self) -> &'static str {
        match self {
            Self::Text => "MQTT-6.0.0-1",
            Self::Frames(_) => "RFC 6455",
        }
    }
}

/// What the next bytes are.
#[derive(Debug)]
enum Expected {
    Head(Head),
    Payload(Payload),
}

/// The head of a frame, as far as it has arrived.
#[derive(Debug, Default)]
struct Head {
    bytes: [u8; HEAD_BYTES],
    length: usize,
}

/// The payload of a frame, as far as it has not arrived.
#[derive(Debug)]
struct Payload {
    left: u64,
    /// Turned so that it begins with the next byte's.
    mask: [u8; 4],
    /// What a control frame has carried so far; none: it is MQTT.
    control: Option<(Control, Vec<u8>)>,
}

impl Default for Expected {
    fn default() -> Self {
        Self::Head(Head::default())
    }
}

impl Session {
    /// Takes frames in. The MQTT in them is moved to the front of `bytes`; its length.
    pub(crate) fn receive(&mut self, bytes: &mut [u8]) -> usize {
        let (mut at, mut kept) = (0, 0);
        while self.end.is_none() {
            match &mut self.expected {
                Expected::Payload(payload) if payload.left == 0 => self.finish_frame(),
                _ if at == bytes.len() => break,
                Expected::Head(head) => {
                    let result = match head.take(&bytes[at..]) {
                        Ok((taken, whole)) => {
                            at += taken;
                            whole.map_or(Ok(()), |(head, length)| self.begin_frame(&head, length))
                        }
                        Err(error) => Err(error.into()),
                    };
                    self.end = result.err().map(End::Violation);
                }
                Expected::Payload(payload) => {
                    let there = bytes.len() - at;
                    let part = usize::try_from(payload.left).map_or(there, |left| left.min(there));
                    payload.left -= part as u64;
                    let range = at..at + part;
                    at += part;
                    unmask(&mut bytes[range.clone()], &mut payload.mask);
                    if let Some((_, content)) = &mut payload.control {
                        content.extend_from_slice(&bytes[range]);
                    } else {
                        bytes.copy_within(range, kept);
                        kept += part;
                    }
                }
            }
        }
        kept
    }

    /// Why nothing more is taken in, once that is so.
    pub(crate) fn end(&self) -> Option<&End> {
        self.end.as_ref()
    }

    /// Whether a ping waits for its answer.
    pub(crate) fn owes_pong(&self) -> bool {
        self.ping.is_some()
    }

    /// Appends the answer to the last ping, if one waits.
    pub(crate) fn send_pong(&mut self, out: &mut Vec<u8>) {
        if let Some(content) = self.ping.take() {
            append(out, Frame::pong(content));
        }
    }

    /// Appends the head of a message of so many bytes, which must follow.
    pub(crate) fn send_head(&self, length: usize, out: &mut Vec<u8>) {
        let head = FrameHeader {
            opcode: OpCode::Data(Data::Binary),
            ..FrameHeader::default()
        };
        head.format(length as u64, out).expect("a Vec takes all");
    }

    /// Appends the last bytes of MQTT, if there are any, and the end.
    pub(crate) fn send_last(&self, bytes: &[u8], out: &mut Vec<u8>) {
        if !bytes.is_empty() {
            self.send_head(bytes.len(), out);
            out.extend_from_slice(bytes);
        }
        self.send_end(out);
    }

    /// Appends the frame after which nothing may come: an answer to the client's, or the first of the two.
    pub(crate) fn send_end(&self, out: &mut Vec<u8>) {
        let (code, reason) = match &self.end {
            Some(End::Violation(rule @ Violation::Text)) => {
                (CloseCode::Unsupported, rule.to_string())
            }
            Some(End::Violation(rule)) => (CloseCode::Protocol, rule.to_string()),
            Some(End::Closed) | None => (CloseCode::Normal, String::new()),
        };
        let reason = reason.into();
        append(out, Frame::close(Some(CloseFrame { code, reason })));
    }

    /// Judges a frame by its head (sections 5.1 to 5.5).
    fn begin_frame(&mut self, head: &FrameHeader, length: u64) -> Result<(), Violation> {
        if head.rsv1 || head.rsv2 || head.rsv3 {
            return Err(ProtocolError::NonZeroReservedBits.into());
        }
        let mask = head.mask.ok_or(ProtocolError::UnmaskedFrameFromClient)?;
        let control = match head.opcode {
            OpCode::Control(_) if !head.is_final => {
                return Err(ProtocolError::FragmentedControlFrame.into());
            }
            OpCode::Control(_) if length > CONTROL_BYTES => {
                return Err(ProtocolError::ControlFrameTooBig.into());
            }
            OpCode::Control(kind) => Some((kind, Vec::new())),
            OpCode::Data(Data::Text) => return Err(Violation::Text),
            OpCode::Data(Data::Continue) if !self.fragmented => {
                return Err(ProtocolError::UnexpectedContinueFrame.into());
            }
            OpCode::Data(kind) if self.fragmented && kind != Data::Continue => {
                return Err(ProtocolError::ExpectedFragment(kind).into());
            }
            OpCode::Data(_) => {
                self.fragmented = !head.is_final;
                None
            }
        };
        self.expected = Expected::Payload(Payload {
            left: length,
            mask,
            control,
        });
        Ok(())
    }

    fn finish_frame(&mut self) {
        let Expected::Payload(payload) = std::mem::take(&mut self.expected) else {
            return;
        };
        match payload.control {
            Some((Control::Ping, content)) => self.ping = Some(content),
            Some((Control::Close, _)) => self.end = Some(End::Closed),
            _ => {}
        }
    }
}

impl Head {
    /// Takes the bytes that belong to the head: how many, and the head with the payload's length once it is whole.
    fn take(&mut self, bytes: &[u8]) -> Result<(usize, Option<(FrameHeader, u64)>), ProtocolError> {
        let had = self.length;
        let more = bytes.len().min(HEAD_BYTES - had);
        self.bytes[had..had + more].copy_from_slice(&bytes[..more]);
        self.length += more;
        let mut cursor = Cursor::new(&self.bytes[..self.length]);
        match FrameHeader::parse(&mut cursor) {
            Ok(None) => Ok((more, None)),
            Ok(whole) => Ok((cursor.position() as usize - had, whole)),
            Err(Error::Protocol(error)) => Err(error),
            // Of reading from memory there is no other.
            Err(_) => Err(ProtocolError::InvalidOpcode(self.bytes[0] & 0x0f)),
        }
    }
}

/// Takes the mask off (section 5.3), and turns it for the bytes behind these.
fn unmask(bytes: &mut [u8], mask: &mut [u8; 4]) {
    let key = u32::from_ne_bytes(*mask);
    let (words, rest) = bytes.as_chunks_mut::<4>();
    for word in words {
        *word = (u32::from_ne_bytes(*word) ^ key).to_ne_bytes();
    }
    for (byte, key) in rest.iter_mut().zip(&*mask) {
        *byte ^= key;
    }
    mask.rotate_left(rest.len());
}

fn append(out: &mut Vec<u8>, frame: Frame) {
    frame.format(out).expect("a Vec takes all");
}
