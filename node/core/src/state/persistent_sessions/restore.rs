//! Writes queues into a snapshot, and reads them back.
//!
//! Each record is checked against those before it: a damaged snapshot must not lead to a state that apply could not
//! make.

use std::{collections::HashMap, sync::Arc};

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{
    ids::SessionKey,
    protocol::{
        body::{Body, Metadata},
        codec::{PacketId, QoS},
        topic::TopicName,
    },
    state::{
        catalog::TopicForm,
        persistent_sessions::{
            Content, ContentReadError, Counts, DeliveryState, Message, PersistentSession,
            PersistentSessions, PersistentSubscription, QueueEntry, SessionLimits, SessionNumber,
            SessionQueue, Unreported, WINDOW,
            block::ExtendedBlocks,
            entry::bytes_of,
            persistent_session::DeliveryPaths,
            reference::Reference,
            session_queue::SharedQueue,
            shared_queues::SharedParts,
            subscription_changes::{Place, SubscriptionChange},
        },
    },
    time::WallTime,
};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Record {
    /// The number of the last message, and how messages left their queues.
    Totals(u64, Counts),
    /// A session without its entries.
    RestoredSession(SessionNumber, Box<RestoredSession>),
    /// A session that has ended, and whose messages are not removed yet.
    Ended(SessionNumber),
    /// A message; it comes before all entries that refer to it.
    Message {
        number: u64,
        topic: TopicName,
        payload: bytes::Bytes,
    },
    Entry {
        session: SessionNumber,
        position: u64,
        message: u64,
        /// At which QoS it is sent.
        qos: QoS,
        /// How its topic is named.
        form: TopicForm,
        /// Whether it is a retained message.
        retain: bool,
        /// Whether the client has it.
        is_received: bool,
    },
    /// Follows a session whose expiry or window is not the default. From feature level 7 on, as the next one.
    Terms {
        session: SessionNumber,
        expiry_secs: Option<u32>,
        window: u16,
    },
    /// As `Message`.
    MessageWithMetadata {
        number: u64,
        topic: TopicName,
        payload: bytes::Bytes,
        metadata: Arc<Metadata>,
    },
    /// Follows all sessions. From feature level 10 on.
    Delivery(SessionNumber, Arc<DeliveryState>),
    /// Follows its session. From feature level 11 on.
    Unreported(SessionNumber, Unreported),
}

/// A session and its queue, without the entries.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RestoredSession {
    key: Arc<SessionKey>,
    limits: SessionLimits,
    subscriptions: Arc<Vec<PersistentSubscription>>,
    answered: u64,
    paths: DeliveryPaths,
    changes: OrdMap<Place, Arc<SubscriptionChange>>,
    first: u64,
    sent: u64,
    next: u64,
    messages: u32,
    bytes: u64,
    received: OrdSet<PacketId>,
    until: Option<WallTime>,
}

impl RestoredSession {
    fn of(session: &PersistentSession, queue: &SharedQueue) -> Self {
        let session = session.clone();
        Self {
            key: session.key,
            limits: queue.queue.limits,
            subscriptions: session.subscriptions,
            answered: session.answered,
            paths: session.paths,
            changes: session.changes,
            first: queue.first(),
            sent: session.sent,
            next: queue.next(),
            messages: queue.queue.messages,
            bytes: queue.queue.bytes,
            received: session.received,
            until: session.expires_at,
        }
    }
}

/// What was read so far, and is needed for further records.
#[derive(Debug, Default)]
pub(crate) struct Messages {
    known: HashMap<u64, Arc<Message>>,
    queues: SharedParts,
    /// The session of the last entry.
    last: Option<SessionNumber>,
    newest: Option<Arc<Message>>,
}

impl Messages {
    /// The message of the last record, if it was one. The reader can move its content to disk.
    pub(crate) fn take_newest(&mut self) -> Option<Arc<Message>> {
        self.newest.take()
    }
}

impl PersistentSessions {
    /// All records, in the same order on every node. Contents that are on disk are read back one by one, in the order
    /// in which they were written there.
    pub fn records(&self) -> impl Iterator<Item = Result<Record, ContentReadError>> {
        let sessions = self.sessions.iter().zip(self.queues.values());
        let sessions = sessions.flat_map(|((number, session), queue)| {
            let (expiry_secs, window) = (session.expiry_secs, queue.queue.window);
            let has_terms = expiry_secs.is_some() || u64::from(window) != WINDOW;
            let terms = has_terms.then_some(Record::Terms {
                session: *number,
                expiry_secs,
                window,
            });
            let unreported = session.unreported.as_deref();
            let unreported = unreported.map(|one| Record::Unreported(*number, *one));
            let session = Box::new(RestoredSession::of(session, queue));
            std::iter::once(Record::RestoredSession(*number, session))
                .chain(terms)
                .chain(unreported)
        });
        let ended = self.ended.keys().map(|number| Record::Ended(*number));
        let messages = self.messages().map(|message| {
            let (number, Content { topic, body }) = (message.number(), message.read()?);
            let payload = body.payload;
            Ok(match body.metadata {
                None => Record::Message {
                    number,
                    topic,
                    payload,
                },
                Some(metadata) => Record::MessageWithMetadata {
                    number,
                    topic,
                    payload,
                    metadata,
                },
            })
        });
        let mut queues: Vec<_> = self.queues.iter().chain(self.ended.iter()).collect();
        queues.sort_unstable_by_key(|(number, _)| **number);
        let entries = queues.into_iter().flat_map(|(session, queue)| {
            let entries = queue.references(0..u64::MAX);
            entries.map(|(position, reference)| Record::Entry {
                session: *session,
                position,
                message: reference.number(),
                qos: reference.qos(),
                form: reference.form(),
                retain: reference.is_retained(),
                is_received: reference.is_received(),
            })
        });
        let totals = (self.next_message > 0 || !self.sessions.is_empty())
            .then_some(Record::Totals(self.next_message, self.counts));
        let deliveries = self.deliveries.iter();
        let deliveries =
            deliveries.map(|(number, state)| Record::Delivery(*number, Arc::clone(state)));
        let before = totals
            .into_iter()
            .chain(sessions)
            .chain(deliveries)
            .chain(ended);
        before.map(Ok).chain(messages).chain(entries.map(Ok))
    }

    /// All messages, each once, in the order of their numbers.
    pub fn messages(&self) -> impl Iterator<Item = &Arc<Message>> {
        self.held.iter()
    }

    /// # Errors
    /// The rule that the record breaks.
    pub(crate) fn restore(
        &mut self,
        messages: &mut Messages,
        record: Record,
    ) -> Result<(), &'static str> {
        match record {
            Record::Totals(next_message, counts) => {
                (self.next_message, self.counts) = (next_message, counts);
            }
            Record::RestoredSession(number, session) => {
                return self.read_session(number, *session);
            }
            Record::Delivery(number, state) => {
                let is_valid =
                    self.sessions.contains_key(&number) && state.packet_ids.is_in_order();
                check(
                    is_valid && self.deliveries.insert(number, state).is_none(),
                    "a session has at most one delivery state, whose positions are in order",
                )?;
            }
            Record::Unreported(number, unreported) => {
                check(
                    (self.get(number)).is_some_and(|session| unreported.from < session.sent),
                    "unreported positions are among those that a session may have sent",
                )?;
                self.update(number, |session| {
                    session.unreported = Some(Box::new(unreported));
                });
            }
            Record::Ended(number) => {
                let is_new = !self.sessions.contains_key(&number);
                check(is_new, "a session that ended is no other's")?;
                let queue = Arc::new(SessionQueue::new(NO_LIMITS, true, 0));
                self.ended.insert(number, SharedQueue::new(0, queue));
            }
            Record::Terms {
                session,
                expiry_secs,
                window,
            } => {
                let queue = self
                    .queues
                    .get_mut(&session)
                    .ok_or("terms are of a session")?;
                check(
                    u64::from(window) >= WINDOW,
                    "a window is not below the default",
                )?;
                if queue.queue.window != window {
                    queue.own().window = window;
                }
                self.set_expiry_secs(session, expiry_secs);
            }
            Record::Message {
                number,
                topic,
                payload,
            } => {
                let body = payload.into();
                return self.read_message(messages, number, Content { topic, body });
            }
            Record::MessageWithMetadata {
                number,
                topic,
                payload,
                metadata,
            } => {
                let body = Body {
                    payload,
                    metadata: Some(metadata),
                };
                return self.read_message(messages, number, Content { topic, body });
            }
            Record::Entry {
                session,
                position,
                message,
                qos,
                form,
                retain,
                is_received,
            } => {
                let known = messages.known.get(&message);
                let entry = QueueEntry {
                    message: Arc::clone(known.ok_or("an entry has a message")?),
                    qos,
                    form,
                    retain,
                    is_received,
                };
                if let Some(before) = messages.last.replace(session).filter(|one| *one != session)
                    && let Some(queue) = self.queues.get_mut(&before)
                {
                    messages.queues.share(&mut queue.queue);
                }
                self.restore_entry(&mut messages.queues, session, position, &entry)?;
            }
        }
        Ok(())
    }

    fn read_message(
        &self,
        messages: &mut Messages,
        number: u64,
        content: Content,
    ) -> Result<(), &'static str> {
        check(
            (1..=self.next_message.min(Reference::LAST)).contains(&number),
            "messages are numbered in order",
        )?;
        let message = Arc::new(Message::new(number, content));
        messages.newest = Some(Arc::clone(&message));
        let before = messages.known.insert(number, message);
        check(before.is_none(), "a message comes once")
    }

    fn read_session(
        &mut self,
        number: SessionNumber,
        session: RestoredSession,
    ) -> Result<(), &'static str> {
        let key = Arc::clone(&session.key);
        check(
            !self.numbers.contains_key(&key),
            "a persistent session has one number",
        )?;
        check(
            !self.sessions.contains_key(&number),
            "a number is of one session",
        )?;
        check(
            session.first <= session.next,
            "a queue begins before its end",
        )?;
        let space = key.principal.space;
        for subscription in session.subscriptions.iter() {
            self.subscribers
                .add(key.principal, number, subscription, &mut Vec::new());
        }
        for (place, change) in &session.changes {
            self.changes.add(space, number, *place, change);
        }
        if let Some(until) = session.until {
            self.offline.insert((until, number));
        }
        self.count_session(&key.principal);
        self.numbers.insert(key, number);
        // Its entries follow, and are counted then.
        let (is_away, positions) = (session.until.is_some(), session.next - session.first);
        let queue = if is_away && positions == 0 {
            self.empty(session.limits)
        } else {
            Arc::new(SessionQueue::new(session.limits, is_away, positions))
        };
        let start = session.first;
        self.queues.insert(number, SharedQueue::new(start, queue));
        let session = PersistentSession {
            key: session.key,
            subscriptions: session.subscriptions,
            answered: session.answered,
            paths: session.paths,
            changes: session.changes,
            sent: session.sent,
            unreported: None,
            received: session.received,
            expires_at: session.until,
            expiry_secs: None,
        };
        self.sessions.insert(number, Arc::new(session));
        Ok(())
    }

    fn restore_entry(
        &mut self,
        known: &mut SharedParts,
        number: SessionNumber,
        position: u64,
        entry: &QueueEntry,
    ) -> Result<(), &'static str> {
        let bytes = bytes_of(&entry.message);
        let (queue, position) = if let Some(shared) = self.queues.get_mut(&number) {
            let range = shared.first()..shared.next();
            check(range.contains(&position), "an entry lies in its queue")?;
            let space = self.sessions.get(&number).map(|s| s.key.principal.space);
            let space = space.ok_or("a queue is of a session")?;
            self.spaces.entry(space).or_default().bytes += bytes;
            let position = position - shared.start;
            (shared.own(), position)
        } else {
            let shared = self.ended.get_mut(&number);
            let queue = shared.ok_or("an entry is of a session")?.own();
            check(position < u64::MAX, "an entry lies in its queue")?;
            queue.next = position + 1;
            (queue, position)
        };
        check(
            position >= queue.last_end(),
            "entries come in order, each position once",
        )?;
        queue.count(&entry.message);
        if queue.is_last_full() {
            known.share_block(queue.last_mut());
        }
        queue.put(position, Reference::of(entry), &mut ExtendedBlocks::new(1));
        self.held.add(&entry.message, 1);
        Ok(())
    }
}

/// For sessions that have ended: their limits no longer matter.
const NO_LIMITS: SessionLimits = SessionLimits {
    expiry_secs: 0,
    messages: 0,
    bytes: 0,
    space_sessions: 0,
    space_bytes: 0,
};

fn check(holds: bool, rule: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(rule) }
}
