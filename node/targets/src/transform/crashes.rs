//! Remembers the keys whose messages have crashed a program, so that they wait and the others do not.

use std::{collections::BTreeMap, time::Duration};

use mainstay_core::forwarding::Message;
use tokio::time::Instant;

/// After so many crashes in a row the program is taken to be at fault, and no more dead letters are made.
const MAX_CRASHES: u32 = 10;
/// Of a key, between two runs of such a program.
const STALL_PAUSE: Duration = Duration::from_secs(10);
/// Otherwise a key waits for this multiple of the time that its crash took.
const PAUSE_FACTOR: u32 = 4;
/// After its pause, if the key has sent nothing.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct Crashes {
    /// Since the last message that passed.
    count: u32,
    /// The keys whose last message crashed.
    suspects: BTreeMap<u64, Suspect>,
}

#[derive(Debug)]
struct Suspect {
    pause_end: Instant,
    error: String,
    /// Of the message that was last deferred alone.
    deferred_offset: Option<u64>,
}

impl Crashes {
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0 && self.suspects.is_empty()
    }

    pub(super) fn is_failing(&self) -> bool {
        self.count > 0
    }

    pub(super) fn is_suspect(&self, message: &Message) -> bool {
        self.suspects.contains_key(&message.key())
    }

    /// Why the first of these messages has to wait, if it does. With a limit on retries, a message waits only once, so that it
    /// does not become a dead letter without a run.
    pub(super) fn defer(
        &mut self,
        messages: &[Message],
        are_retries_limited: bool,
    ) -> Option<String> {
        let first = messages.first()?;
        let suspect = self.suspects.get_mut(&first.key())?;
        let alone = (messages.len() == 1).then(|| first.offset());
        let has_waited =
            alone.is_some() && std::mem::replace(&mut suspect.deferred_offset, alone) == alone;
        let waits = Instant::now() < suspect.pause_end && !(are_retries_limited && has_waited);
        waits.then(|| suspect.error.clone())
    }

    /// The program has ended on these messages without a crash.
    pub(super) fn pass(&mut self, messages: &[Message]) {
        if !messages.is_empty() && !self.is_empty() {
            self.count = 0;
            for message in messages {
                self.suspects.remove(&message.key());
            }
        }
    }

    /// Returns the error of the message's dead letter.
    ///
    /// # Errors
    /// The message is to be retried instead.
    pub(super) fn add(
        &mut self,
        message: &Message,
        crash: &str,
        took: Duration,
    ) -> Result<String, String> {
        let (now, is_stalled) = (Instant::now(), self.count >= MAX_CRASHES);
        self.count = self.count.saturating_add(1);
        let (pause, error) = match is_stalled {
            true => (
                STALL_PAUSE,
                format!(
                    "the transform {crash}, after it had crashed on {MAX_CRASHES} messages in a row; correct it"
                ),
            ),
            false => (
                took * PAUSE_FACTOR,
                format!(
                    "the transform {crash} on a message, so the next ones of that publisher wait"
                ),
            ),
        };
        self.suspects
            .retain(|_, one| now < one.pause_end + FORGOTTEN_AFTER);
        let suspect = Suspect {
            pause_end: now + pause,
            error: error.clone(),
            deferred_offset: None,
        };
        self.suspects.insert(message.key(), suspect);
        match is_stalled {
            true => Err(error),
            false => Ok(format!("the transform {crash}")),
        }
    }
}
