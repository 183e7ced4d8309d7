//! Delays PUBACKs and PUBRECs while the long queue of a connected persistent session grows.
//!
//! Part of a running incarnation. A publisher that waits for its acknowledgements then cannot outrun the subscriber. Each long
//! queue has a ceiling a little above its length, which follows the queue down. Only a queue above its ceiling delays
//! publishers, so a subscriber that catches up delays none. One that acknowledges nothing for [`IDLE_READER_DELAY`] delays none
//! either: two clients that publish to each other would otherwise wait forever.
//!
//! Every node follows every long queue. Ceilings are multiples of a step, so that the nodes choose the same one. Otherwise the
//! publishers of the node with the highest ceiling would starve all others.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    cluster::{
        control::Context,
        shard_messages::{RequestId, ShardEvent},
    },
    ids::ShardId,
    limits::{IDLE_READER_DELAY, LONG_QUEUE_DELAY},
    state::{
        persistent_sessions::{SessionNumber, SessionQueue},
        replica::Outcome,
    },
    time::Moment,
};

/// The length of a queue at its limit of messages or bytes. Lengths are fractions of it here.
const FULL: u64 = 1 << 20;
/// Half a step exceeds the default send window, so a subscriber that acknowledges in batches stays below its ceiling.
const STEP: u64 = FULL / 32;
/// The highest ceiling of a queue that has grown. A fast publisher keeps a queue at its ceiling, so the rest of the queue has to
/// take what arrives during the subscriber's next pause.
const MAX_GROWTH: u64 = FULL / 2;
/// The highest ceiling of a queue whose subscriber has just returned. The rest takes the messages that publishers have in flight.
const MAX_CEILING: u64 = FULL - STEP;
/// How many of the long queues that get one message are examined, which limits the work for a broadcast.
const QUEUES_PER_MESSAGE: usize = 8;
/// How often queues that are no longer long are forgotten.
const PRUNE_INTERVAL: Duration = Duration::from_secs(1);

type Answer = (ShardId, RequestId, Outcome);

#[derive(Debug, Default)]
pub(super) struct DelayedAnswers {
    queues: BTreeMap<SessionNumber, LongQueue>,
    /// The queues that have delayed answers.
    delaying: BTreeSet<SessionNumber>,
    next_prune: Moment,
    /// For the command that is being applied: how many queues were examined, and the one that delays its answer.
    examined: usize,
    current: Option<SessionNumber>,
}

#[derive(Debug)]
struct LongQueue {
    answers: Vec<Answer>,
    /// What its client has acknowledged, and since when.
    progress: Option<(u64, u64)>,
    unchanged_since: Moment,
    /// When the oldest answer has waited for [`LONG_QUEUE_DELAY`].
    oldest_due: Moment,
    ceiling: u64,
    /// The least length while the present answers have waited, and while the previous ones did, if those timed out.
    shortest: u64,
    shortest_before: u64,
}

impl DelayedAnswers {
    /// The command that is being applied has added a message to this long queue.
    pub(super) fn handle_long_queue(&mut self, context: &Context<'_>, session: SessionNumber) {
        self.examined += 1;
        if self.examined > QUEUES_PER_MESSAGE {
            return;
        }
        let queue = self.queues.entry(session).or_insert_with(|| LongQueue {
            answers: Vec::new(),
            progress: None,
            unchanged_since: context.now,
            oldest_due: context.now,
            ceiling: MAX_CEILING,
            shortest: u64::MAX,
            shortest_before: u64::MAX,
        });
        if queue.update(context, session) {
            self.current.get_or_insert(session);
        }
    }

    /// Sends the answer to the command that is being applied, now or when its queue allows.
    pub(super) fn answer(&mut self, context: &mut Context<'_>, answer: Answer) {
        let delaying = self.current.and_then(|one| self.queues.get_mut(&one));
        let Some(queue) = delaying else {
            return send(context, answer);
        };
        if queue.answers.is_empty() {
            (queue.oldest_due, queue.shortest) = (context.now + LONG_QUEUE_DELAY, u64::MAX);
            self.delaying.extend(self.current);
        }
        queue.answers.push(answer);
        context.send_to_shard(answer.0, ShardEvent::PublishApplied { id: answer.1 });
    }

    pub(super) fn end_command(&mut self) {
        (self.examined, self.current) = (0, None);
    }

    /// Sends the answers that need not wait any longer.
    pub(super) fn send_due(&mut self, context: &mut Context<'_>) {
        self.delaying.retain(|session| {
            let Some(queue) = self.queues.get_mut(session) else {
                return false;
            };
            if !queue.update(context, *session) {
                queue.shortest_before = u64::MAX;
            } else if queue.oldest_due <= context.now {
                queue.handle_timeout();
            } else {
                return true;
            }
            for answer in queue.answers.drain(..) {
                send(context, answer);
            }
            false
        });
        if self.next_prune <= context.now {
            self.next_prune = context.now + PRUNE_INTERVAL;
            self.queues
                .retain(|session, _| long_queue(context, *session).is_some());
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        let queues = self.delaying.iter().filter_map(|one| self.queues.get(one));
        queues.map(|one| one.oldest_due.min(one.idle_at())).min()
    }
}

impl LongQueue {
    /// Follows the state of the queue. Returns whether it delays answers.
    fn update(&mut self, context: &Context<'_>, session: SessionNumber) -> bool {
        let Some(length) = long_queue(context, session).map(length_of) else {
            return false;
        };
        let progress = context.state.persistent_sessions().progress(session);
        if progress != self.progress {
            (self.progress, self.unchanged_since) = (progress, context.now);
        }
        let above = ((length + STEP / 2) / STEP + 1) * STEP;
        let is_idle = self.idle_at() <= context.now;
        self.ceiling = self.ceiling.min(above);
        if is_idle {
            self.raise_ceiling(above);
        }
        if length > self.ceiling {
            self.ceiling = self.ceiling.min(MAX_GROWTH);
        }
        self.shortest = self.shortest.min(length);
        !is_idle && length > self.ceiling
    }

    fn raise_ceiling(&mut self, ceiling: u64) {
        self.ceiling = self.ceiling.max(ceiling.min(MAX_GROWTH));
    }

    /// Publishers on a timer ignore a delay, so the queue may be far above its ceiling when the subscriber begins to catch up.
    fn handle_timeout(&mut self) {
        if self.shortest < self.shortest_before {
            self.raise_ceiling(self.shortest.next_multiple_of(STEP));
        }
        self.shortest_before = self.shortest;
    }

    fn idle_at(&self) -> Moment {
        self.unchanged_since + IDLE_READER_DELAY
    }
}

fn long_queue<'a>(context: &Context<'a>, session: SessionNumber) -> Option<&'a SessionQueue> {
    let queue = context.state.persistent_sessions().queue(session);
    queue.filter(|queue| queue.is_slow())
}

fn length_of(queue: &SessionQueue) -> u64 {
    let fraction = |used: u64, limit: u64| used.saturating_mul(FULL) / limit.max(1);
    let messages = fraction(queue.messages.into(), queue.limits.messages.into());
    messages.max(fraction(queue.bytes, queue.limits.bytes))
}

fn send(context: &mut Context<'_>, (shard, id, outcome): Answer) {
    context.send_to_shard(shard, ShardEvent::PublishResult { id, outcome });
}
