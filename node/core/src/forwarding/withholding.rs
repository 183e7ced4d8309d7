//! Finds the messages that a bridge or a republishing integration must keep back, because only the wall clock calls them expired.
//!
//! Such a message waits until the cluster clock agrees or the wall clock is corrected, unless another message would have to wait for it.
//! A cursor searches the backlog for that one, so the withheld messages in between take no memory.

use std::time::Duration;

use crate::{
    forwarding::{
        Message,
        readers::{Cursor, Readers},
    },
    time::{ClusterTime, MessageTime, Moment},
};

/// How soon a withheld message follows a corrected clock.
const CHECK_PAUSE: Duration = Duration::from_secs(1);
/// The search reads so many records, and then lets the thread do other work.
const SEARCH_RECORDS: usize = 4_096;
const SEARCH_PAUSE: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub(super) struct Withholding {
    pub(super) time: MessageTime,
    /// The end of the backlog when the first request was due, and that time.
    first_seen: Option<(u64, ClusterTime)>,
    /// The search has read the messages below this offset.
    searched: u64,
    /// The time of the search's last step. The messages that it has passed stay withheld unless that time goes back.
    searched_at: MessageTime,
    /// The last message that the search has found not to be withheld.
    overtaker: Option<Message>,
}

impl Withholding {
    /// Returns how many of the first messages can be sent, and when to ask again about the others.
    pub(super) fn check(
        &mut self,
        now: Moment,
        readers: &mut Readers,
        messages: &mut [Message],
    ) -> (usize, Moment) {
        let end = readers.backlog().next_offset();
        self.first_seen.get_or_insert((end, self.time.cluster));
        messages.iter_mut().for_each(|message| self.mark(message));
        let last = messages.iter().rposition(|one| !one.is_withheld(self.time));
        let (overtaken, rest) = messages.split_at_mut(last.unwrap_or(0));
        overtaken.iter_mut().for_each(Message::overtake);
        let withheld = &mut rest[usize::from(last.is_some())..];
        let Some(newest) = withheld.iter().map(Message::offset).max() else {
            if readers.backlog().next_pending(0) >= self.searched {
                self.end_search(readers);
            }
            return (messages.len(), now);
        };
        match self.search(now, readers, newest) {
            Some(pause) => (last.map_or(0, |last| last + 1), now + pause),
            None => {
                messages.iter_mut().for_each(Message::overtake);
                (messages.len(), now)
            }
        }
    }

    /// Whether a message that no request has had yet would be withheld.
    pub(super) fn would_withhold(&self, message: &Message) -> bool {
        message.is_withheld_since(self.time, self.known_since(message))
    }

    fn mark(&self, message: &mut Message) {
        message.known_since = Some(self.known_since(message));
        message.may_be_withheld = true;
    }

    fn known_since(&self, message: &Message) -> ClusterTime {
        let first_seen = self.first_seen.filter(|(end, _)| message.offset() < *end);
        let known = message.known_since.or(first_seen.map(|(_, time)| time));
        known.unwrap_or(self.time.cluster)
    }

    /// `None` if a message behind `offset` is not withheld, else the pause before the next attempt.
    fn search(&mut self, now: Moment, readers: &mut Readers, offset: u64) -> Option<Duration> {
        let overtaker = self.overtaker.as_ref();
        if self.time.wall < self.searched_at.wall
            || self.time.interrupted_until < self.searched_at.interrupted_until
            || overtaker.is_some_and(|one| self.would_withhold(one))
        {
            self.end_search(readers);
        }
        self.searched_at = self.time;
        readers.seek(Cursor::Search, self.searched);
        for _ in 0..SEARCH_RECORDS {
            if self.overtaker.as_ref().map(Message::offset) > Some(offset) {
                return None;
            }
            let Some(message) = readers.read(Cursor::Search, now) else {
                return Some(CHECK_PAUSE);
            };
            self.searched = message.offset() + 1;
            if !self.would_withhold(&message) {
                self.overtaker = Some(message);
            }
        }
        Some(SEARCH_PAUSE)
    }

    fn end_search(&mut self, readers: &mut Readers) {
        (self.searched, self.overtaker) = (0, None);
        readers.close(Cursor::Search);
    }
}
