//! Contents of queued messages that are read back from disk for one client.
//!
//! A shard must not wait for a disk. It asks another thread for the next contents, serves other clients, and sends the
//! contents when they come.

use std::{collections::VecDeque, sync::Arc};

use crate::{
    session::packet_writer::PUMP_BYTES,
    state::persistent_sessions::{Content, Message},
};

/// Bytes of contents that are asked for at once, unless the first has more: as much as a write buffer takes, so that
/// they are no longer here than there.
const FETCH_BYTES: usize = PUMP_BYTES;

/// Messages by their positions in the queue, in order; there are no more of them than a send window has.
pub type MissingContents = Vec<(u64, Arc<Message>)>;

/// What was read back of [`MissingContents`].
pub type Contents = Vec<(u64, Content)>;

/// What one connection has asked for and got.
#[derive(Debug, Default)]
pub(super) struct FetchedContents {
    /// In the order of their positions.
    here: VecDeque<(u64, Content)>,
    state: State,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Idle,
    /// The next message is not in memory.
    Missing,
    /// They are being read; one request is under way at a time.
    Asked,
}

impl FetchedContents {
    /// The content of a position, if it came. Those before it are passed: their messages are gone from the queue.
    pub(super) fn take(&mut self, position: u64) -> Option<Content> {
        while let Some((at, _)) = self.here.front()
            && *at <= position
        {
            let (at, content) = self.here.pop_front()?;
            if at == position {
                if self.here.is_empty() {
                    self.here = VecDeque::new();
                }
                return Some(content);
            }
        }
        None
    }

    /// A message that is to be sent next has its content elsewhere.
    pub(super) fn miss(&mut self) {
        if self.state == State::Idle {
            self.state = State::Missing;
        }
    }

    /// What is to be read back: as much as is to be asked for at once of `next`, which begins with the missing one.
    pub(super) fn poll(
        &mut self,
        next: impl Iterator<Item = (u64, Arc<Message>)>,
    ) -> Option<MissingContents> {
        if self.state != State::Missing {
            return None;
        }
        let (mut wanted, mut bytes) = (MissingContents::new(), 0);
        for (position, message) in next {
            bytes += message.bytes();
            if bytes > FETCH_BYTES && !wanted.is_empty() {
                break;
            }
            wanted.push((position, message));
        }
        self.state = State::Idle;
        if wanted.is_empty() {
            return None;
        }
        self.state = State::Asked;
        Some(wanted)
    }

    /// They were read back.
    pub(super) fn handle(&mut self, contents: Contents) {
        self.here = contents.into();
        self.state = State::Idle;
    }
}
