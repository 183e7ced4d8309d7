//! The ordered stream of messages between a shard of this node and one of another node.
//!
//! `Links` of the node's `cluster::links::carrier` owns a [`Link`] for each peer, and sends and receives its frames over TLS. If the connection
//! breaks, the next one goes on where the last one stopped. A link drops only expired messages: its owner checks
//! [`Link::is_full`] before it adds messages.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use crate::{
    cluster::link::{Batch, ConfirmationToken, LinkFrame},
    ids::{Incarnation, Index},
    limits::{FRAME_BYTES, LINK_QUEUE_BYTES, LINK_WINDOW_BYTES, LINK_WINDOW_FRAMES},
    time::Moment,
};

/// One end of a link between an incarnation of this node and one of a peer. Both ends are alike.
///
/// - Frames with content are numbered from 1 and kept until the peer acknowledges them. The peer handles each once, in
///   order.
/// - At most [`LINK_WINDOW_FRAMES`] frames with [`LINK_WINDOW_BYTES`] are unacknowledged, or one frame of any size, alone or behind one
///   of up to [`FRAME_BYTES`]. The peer may delay its acknowledgement of that small frame, so the sender never waits for it.
/// - The acknowledgement of a frame says only that it was received. That a shard's sessions have taken a message is
///   content of the other direction, and is repeated like all content.
#[derive(Debug)]
pub struct Link {
    me: Incarnation,
    peer: Incarnation,
    /// Content that the window has no room for yet. Each fits into a frame, or is a single message.
    queue: VecDeque<Content>,
    queued_bytes: usize,
    /// Content that is not acknowledged. The first has the number `acked + 1`.
    window: VecDeque<Content>,
    window_bytes: usize,
    acked: u64,
    /// How much of the window was sent over the present connection.
    sent: usize,
    /// The number of the last frame with content that was received.
    received: u64,
    report: Index,
    peer_report: Index,
    /// A frame must leave at once, to acknowledge or to report, even without content.
    must_send: bool,
    /// Received frames that are not acknowledged. The next frame with content does that.
    unacked_frames: usize,
    /// See [`Self::set_time`].
    now: Moment,
}

#[derive(Clone, Debug)]
struct Content {
    batch: Arc<Batch>,
    taken: Arc<[ConfirmationToken]>,
    /// When the expiry intervals in the batch were right.
    since: Moment,
}

impl Content {
    /// Subtracts the whole seconds that the messages have waited from their expiry.
    #[inline]
    fn age(&mut self, now: Moment) {
        let seconds = now.since(self.since).as_secs();
        if seconds > 0 {
            self.since = self.since + Duration::from_secs(seconds);
            if let Some(aged) = self.batch.aged(u32::try_from(seconds).unwrap_or(u32::MAX)) {
                self.batch = Arc::new(aged);
            }
        }
    }

    fn bytes(&self) -> usize {
        self.batch.as_bytes().len() + TOKEN_BYTES * self.taken.len()
    }
}

const TOKEN_BYTES: usize = 8;
/// While so many frames are unacknowledged, content waits until it has [`SMALL_BYTES`] and is joined to one frame:
/// small frames cost nearly as much as larger ones. An idle link sends at once.
const FRAMES_AHEAD: usize = 4;
/// See [`FRAMES_AHEAD`].
const SMALL_BYTES: usize = 16 * 1024;
/// After so many frames, an acknowledgement leaves without content. With half of [`FRAMES_AHEAD`], the peer never has
/// to wait for one.
const ACK_FRAMES: usize = FRAMES_AHEAD / 2;

/// What a frame brought.
#[derive(Debug, PartialEq, Eq)]
pub enum ReceivedFrame {
    /// Messages for this node's sessions, and answers to messages of its own.
    New(Batch, Vec<ConfirmationToken>),
    /// Content that had come before.
    Duplicate,
    /// Only an ack and a report.
    Nothing,
}

/// The peer breaks the rules of a link. The connection has to be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// The frame is from or for another incarnation.
    #[error("received a frame of another link, from incarnation {} to {}", from.0.0, to.0.0)]
    OtherIncarnation { from: Incarnation, to: Incarnation },
    /// A frame is missing. A new connection begins with it.
    #[error("received frame {found}, expected {expected}")]
    Gap {
        /// The next that is needed.
        expected: u64,
        /// The one that came.
        found: u64,
    },
    /// The peer acknowledges what was never sent.
    #[error("received ack {ack}, but only {sent} frames were sent")]
    AckAhead {
        ack: u64,
        /// The last number given.
        sent: u64,
    },
    /// The peer expects a frame that is no longer kept, or was never sent.
    #[error("cannot resume the link at frame {expects}: frames {first} to {last} are buffered")]
    CannotResume {
        /// What the peer expects.
        expects: u64,
        /// The first number that can be sent.
        first: u64,
        /// The first number that is not yet given.
        last: u64,
    },
}

impl LinkError {}

impl Link {
    /// A link from this node's incarnation to the peer's.
    pub fn new(me: Incarnation, peer: Incarnation) -> Self {
        Self {
            me,
            peer,
            queue: VecDeque::new(),
            queued_bytes: 0,
            window: VecDeque::new(),
            window_bytes: 0,
            acked: 0,
            sent: 0,
            received: 0,
            report: Index(0),
            peer_report: Index(0),
            must_send: false,
            unacked_frames: 0,
            now: Moment::default(),
        }
    }

    /// To be called before [`Self::push`] and [`Self::poll_frame`], so that the time in which a message waits here counts towards its
    /// expiry.
    pub fn set_time(&mut self, now: Moment) {
        self.now = now;
    }

    /// Adds messages, and the tokens of received messages that all sessions here have taken.
    pub fn push(&mut self, batch: Batch, taken: &[ConfirmationToken]) {
        if batch.as_bytes().len() <= FRAME_BYTES {
            self.enqueue(batch, Vec::new());
        } else {
            for piece in batch.split(FRAME_BYTES) {
                self.enqueue(piece, Vec::new());
            }
        }
        for some in taken.chunks(FRAME_BYTES / TOKEN_BYTES) {
            self.enqueue(Batch::default(), some.to_vec());
        }
    }

    /// Whether [`LINK_QUEUE_BYTES`] wait: publishers have to wait, and messages at QoS 0 are dropped.
    pub fn is_full(&self) -> bool {
        self.queued_bytes >= LINK_QUEUE_BYTES
    }

    /// The bytes that wait for the window.
    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// The bytes that are sent and not acknowledged.
    pub fn window_bytes(&self) -> usize {
        self.window_bytes
    }

    /// Tells the peer at once up to which index this node has applied the log and all its shards route by it.
    pub fn set_report(&mut self, index: Index) {
        if index > self.report {
            self.report = index;
            self.must_send = true;
        }
    }

    /// The newest index that the peer has reported in the same way.
    pub fn peer_report(&self) -> Index {
        self.peer_report
    }

    /// The number that the next frame with content must have. Each side tells it to the other when a connection opens.
    pub fn expects(&self) -> u64 {
        self.received + 1
    }

    /// Whether the peer still has to get an acknowledgement or a report.
    pub fn needs_ack(&self) -> bool {
        self.must_send || self.unacked_frames > 0
    }

    /// Lets the acknowledgement leave without content, since there was none for a while.
    pub fn force_ack(&mut self) {
        self.must_send |= self.unacked_frames > 0;
    }

    /// A connection is open, and sending goes on with the frame that the peer expects.
    ///
    /// # Errors
    /// [`LinkError::CannotResume`]: the link cannot go on between these incarnations.
    pub fn handle_connected(&mut self, peer_expects: u64) -> Result<(), LinkError> {
        let first = self.acked + 1;
        let last = self.next_sequence();
        if !(first..=last).contains(&peer_expects) {
            return Err(LinkError::CannotResume {
                expects: peer_expects,
                first,
                last,
            });
        }
        self.remove_acked(peer_expects - 1);
        self.sent = 0;
        self.must_send = true;
        Ok(())
    }

    /// Whether [`Link::poll_frame`] has one.
    pub fn has_frame(&self) -> bool {
        self.sent < self.window.len() || self.has_room() || self.is_ack_due()
    }

    /// The next frame to send over the present connection, if one is due and the window has room.
    pub fn poll_frame(&mut self) -> Option<LinkFrame> {
        if self.sent == self.window.len() {
            self.fill_window();
        }
        let is_ack_due = self.is_ack_due();
        let (sequence, content) = match self.window.get_mut(self.sent) {
            Some(content) => {
                self.window_bytes -= content.bytes();
                content.age(self.now);
                self.window_bytes += content.bytes();
                self.sent += 1;
                (self.acked + self.sent as u64, content.clone())
            }
            None if is_ack_due => (
                0,
                Content {
                    batch: Arc::default(),
                    taken: Arc::default(),
                    since: self.now,
                },
            ),
            None => return None,
        };
        self.must_send = false;
        self.unacked_frames = 0;
        Some(LinkFrame {
            from: self.me,
            to: self.peer,
            sequence,
            ack: self.received,
            report: self.report,
            batch: content.batch,
            taken: content.taken,
        })
    }

    /// # Errors
    /// If the frame breaks the rules. It was ignored then, and the connection has to be closed.
    pub fn handle_frame(&mut self, frame: LinkFrame) -> Result<ReceivedFrame, LinkError> {
        if frame.from != self.peer || frame.to != self.me {
            return Err(LinkError::OtherIncarnation {
                from: frame.from,
                to: frame.to,
            });
        }
        let sent = self.next_sequence() - 1;
        if frame.ack > sent {
            return Err(LinkError::AckAhead {
                ack: frame.ack,
                sent,
            });
        }
        if frame.sequence > self.expects() {
            return Err(LinkError::Gap {
                expected: self.expects(),
                found: frame.sequence,
            });
        }
        self.remove_acked(frame.ack);
        self.peer_report = self.peer_report.max(frame.report);
        if frame.sequence == 0 {
            return Ok(ReceivedFrame::Nothing);
        }
        if frame.sequence < self.expects() {
            self.must_send = true;
            return Ok(ReceivedFrame::Duplicate);
        }
        self.received += 1;
        self.unacked_frames += 1;
        // The sender may be waiting for this one; see `has_room`.
        self.must_send |= frame.batch.as_bytes().len() > FRAME_BYTES;
        Ok(ReceivedFrame::New(
            Arc::unwrap_or_clone(frame.batch),
            frame.taken.to_vec(),
        ))
    }

    fn is_ack_due(&self) -> bool {
        self.must_send || self.unacked_frames >= ACK_FRAMES
    }

    fn enqueue(&mut self, batch: Batch, taken: Vec<ConfirmationToken>) {
        if batch.is_empty() && taken.is_empty() {
            return;
        }
        let content = Content {
            batch: Arc::new(batch),
            taken: taken.into(),
            since: self.now,
        };
        self.queued_bytes += content.bytes();
        self.queue.push_back(content);
    }

    /// Whether content waits that may be moved into the window.
    fn has_room(&self) -> bool {
        let Some(first) = self.queue.front() else {
            return false;
        };
        if self.window.len() >= FRAMES_AHEAD && self.queued_bytes < SMALL_BYTES {
            return false;
        }
        let full = self.window.len() >= LINK_WINDOW_FRAMES
            || self.window_bytes + first.bytes() > LINK_WINDOW_BYTES;
        let may_be_delayed = self.window.len() < ACK_FRAMES && self.window_bytes <= FRAME_BYTES;
        !full || may_be_delayed
    }

    /// Moves the content of the next frame into the window, if there is room. It joins as much as a frame may have.
    fn fill_window(&mut self) {
        if !self.has_room() {
            return;
        }
        let Some(mut content) = self.queue.pop_front() else {
            return;
        };
        self.queued_bytes -= content.bytes();
        content.age(self.now);
        let fits = |total: usize, next: &Content| total + next.bytes() <= FRAME_BYTES;
        if self
            .queue
            .front()
            .is_some_and(|next| fits(content.bytes(), next))
        {
            let mut batch = Arc::unwrap_or_clone(content.batch);
            let mut taken = content.taken.to_vec();
            let mut total = batch.as_bytes().len() + TOKEN_BYTES * taken.len();
            let mut since = content.since;
            while let Some(mut next) = self.queue.pop_front_if(|next| fits(total, next)) {
                total += next.bytes();
                self.queued_bytes -= next.bytes();
                next.age(self.now);
                since = since.max(next.since);
                batch.append(&next.batch);
                taken.extend_from_slice(&next.taken);
            }
            content = Content {
                batch: Arc::new(batch),
                taken: taken.into(),
                since,
            };
        }
        self.window_bytes += content.bytes();
        self.window.push_back(content);
    }

    fn next_sequence(&self) -> u64 {
        self.acked + self.window.len() as u64 + 1
    }

    fn remove_acked(&mut self, ack: u64) {
        while self.acked < ack {
            let Some(content) = self.window.pop_front() else {
                break;
            };
            self.window_bytes -= content.bytes();
            self.acked += 1;
            self.sent = self.sent.saturating_sub(1);
        }
    }
}
