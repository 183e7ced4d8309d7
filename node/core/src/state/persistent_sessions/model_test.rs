//! Queues beside a map of their entries, which is what they were first: each step gives the same.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use proptest::prelude::*;

use super::{
    Content, Counts, LimitBatch, Match, PersistentSessions, ReceivingSession, SessionLimits,
    SessionNumber, WINDOW,
    session_queue::Usage,
    sessions_test::{key, restored, space, text},
};
use crate::{
    ids::LogPosition,
    protocol::{
        body::{Body, Expiry, Metadata},
        codec::QoS,
        topic::TopicName,
    },
    state::catalog::TopicForm,
    time::{ClusterTime, WallTime},
};

/// An entry: its message's number and bytes, its QoS, and whether the client has it.
type Entry = (u64, u64, QoS, bool);

#[derive(Clone, Debug)]
struct Own {
    limits: SessionLimits,
    is_away: bool,
    first: u64,
    next: u64,
    sent: u64,
    messages: u32,
    bytes: u64,
}

#[derive(Debug, Default)]
struct Model {
    sessions: BTreeMap<SessionNumber, Own>,
    entries: BTreeMap<(SessionNumber, u64), Entry>,
    ended: BTreeSet<SessionNumber>,
    usage: Usage,
    counts: Counts,
    /// In seconds; `None` before feature level 10.
    now: Option<u64>,
    /// By the number of the message.
    expiries: BTreeMap<u64, u64>,
}

impl Model {
    fn positions(&self, number: SessionNumber, from: u64) -> impl Iterator<Item = u64> {
        let entries = self.entries.range((number, from)..=(number, u64::MAX));
        entries.map(|((_, position), _)| *position)
    }

    fn window_end(&self, number: SessionNumber) -> u64 {
        let own = &self.sessions[&number];
        match self.now {
            None => own.next.min(own.first + WINDOW),
            Some(_) if u64::from(own.messages) <= WINDOW => own.next,
            Some(_) => self.positions(number, 0).nth(WINDOW as usize - 1).unwrap() + 1,
        }
    }

    fn close(&mut self, number: SessionNumber, sent: Option<u64>) {
        let sent = sent.unwrap_or(u64::MAX).min(self.window_end(number));
        let own = self.sessions.get_mut(&number).unwrap();
        (own.is_away, own.sent) = (true, own.sent.max(sent));
    }

    fn remove_expired(&mut self, number: SessionNumber) {
        let own = &self.sessions[&number];
        let from = if own.is_away {
            own.sent
        } else {
            self.window_end(number)
        };
        let expiry = |position: &u64| self.expiries.get(&self.entries[&(number, *position)].0);
        let is_expired = |position: &u64| expiry(position).is_some_and(|at| Some(*at) <= self.now);
        let expired: Vec<_> = self.positions(number, from).filter(is_expired).collect();
        for position in &expired {
            self.counts.consumed += u64::from(self.remove(number, *position));
        }
        if !expired.is_empty() {
            self.consume(number, 0);
        }
    }

    fn has_room(&self, number: SessionNumber, bytes: u64, times: u32) -> bool {
        let own = &self.sessions[&number];
        let max = |bound: u64| bound * u64::from(times);
        let share = own.limits.space_bytes / u64::from(self.usage.sessions);
        own.messages < own.limits.messages * times
            && own.bytes + bytes <= max(own.limits.bytes)
            && (own.bytes + bytes <= share
                || self.usage.bytes + bytes <= max(own.limits.space_bytes))
    }

    fn push(&mut self, number: SessionNumber, entry: Entry) {
        let own = self.sessions.get_mut(&number).unwrap();
        self.entries.insert((number, own.next), entry);
        own.next += 1;
        own.messages += 1;
        own.bytes += entry.1;
        self.usage.bytes += entry.1;
        self.counts.queued += 1;
    }

    fn remove(&mut self, number: SessionNumber, position: u64) -> bool {
        let Some(entry) = self.entries.remove(&(number, position)) else {
            return false;
        };
        let own = self.sessions.get_mut(&number).unwrap();
        own.messages -= 1;
        own.bytes -= entry.1;
        self.usage.bytes -= entry.1;
        true
    }

    fn drop_oldest(&mut self, number: SessionNumber) -> bool {
        let Some(position) = self.positions(number, self.window_end(number)).next() else {
            return false;
        };
        self.counts.dropped += 1;
        self.remove(number, position)
    }

    fn give(&mut self, number: SessionNumber, entry: Entry, holds_publishers: bool) {
        let own = &self.sessions[&number];
        if own.messages + 1 >= own.limits.messages || !self.has_room(number, entry.1, 1) {
            self.remove_expired(number);
        }
        let times = if self.sessions[&number].is_away { 1 } else { 2 };
        let mut dropped = 0;
        while dropped < 64 {
            if holds_publishers || self.has_room(number, entry.1, times) {
                return self.push(number, entry);
            }
            if !self.drop_oldest(number) {
                break;
            }
            dropped += 1;
        }
        if dropped == 64 && self.has_room(number, entry.1, 2) {
            return self.push(number, entry);
        }
        self.counts.queued += 1;
        self.counts.dropped += 1;
    }

    fn limit(&mut self, limits: SessionLimits, holds_publishers: bool) {
        for number in self.sessions.keys().copied().collect::<Vec<_>>() {
            let own = self.sessions.get_mut(&number).unwrap();
            if std::mem::replace(&mut own.limits, limits) == limits {
                continue;
            }
            let times = if own.is_away { 1 } else { 2 };
            let is_above = |own: &Own| {
                own.messages > limits.messages * times
                    || own.bytes > limits.bytes * u64::from(times)
            };
            if is_above(&self.sessions[&number]) {
                self.remove_expired(number);
            }
            while !holds_publishers && is_above(&self.sessions[&number]) && self.drop_oldest(number)
            {
            }
        }
    }

    fn consume(&mut self, number: SessionNumber, below: u64) {
        let (first, next) = (self.sessions[&number].first, self.sessions[&number].next);
        let below = below.min(next);
        for position in first..below {
            self.counts.consumed += u64::from(self.remove(number, position));
        }
        let mut left = self.entries.range((number, below)..=(number, u64::MAX));
        let left = left.next().map(|((_, position), _)| *position);
        self.sessions.get_mut(&number).unwrap().first = first.max(left.unwrap_or(next));
    }

    fn end(&mut self, number: SessionNumber) {
        let own = self.sessions.remove(&number).unwrap();
        self.usage.sessions -= 1;
        self.usage.bytes -= own.bytes;
        if own.messages > 0 {
            self.ended.insert(number);
        }
    }

    fn collect(&mut self, mut left: usize) {
        while left > 0
            && let Some(number) = self.ended.first().copied()
        {
            let entries = self.entries.range((number, 0)..=(number, u64::MAX));
            let places: Vec<_> = entries.take(left).map(|(place, _)| *place).collect();
            for place in &places {
                self.entries.remove(place);
            }
            self.counts.ended += places.len() as u64;
            if places.len() < left {
                self.ended.remove(&number);
            }
            left -= places.len();
        }
    }
}

#[derive(Clone, Debug)]
enum Step {
    Open(u8),
    Close(u8, Option<u64>),
    End(u8),
    /// So many messages of a size, to the sessions of a mask; most of them with this expiry.
    Give(u8, u8, usize, bool, Option<u32>),
    /// Seconds pass, at feature level 10.
    Pass(u64),
    Consume(u8, u64),
    Receive(u8, u64),
    Forget(u8, u64),
    Collect(usize),
    Restore,
    /// All sessions get these limits, some of them and some dropped messages at a time.
    Limit(SessionLimits, LimitBatch, bool),
}

const SESSIONS: u8 = 5;

fn step() -> impl Strategy<Value = Step> {
    let who = 0..SESSIONS;
    let size = prop_oneof![4 => Just(10_usize), 2 => 0..300_usize, 1 => 0..9_000_usize];
    let give = (
        any::<u8>(),
        1..90_u8,
        size,
        prop::bool::weighted(0.05),
        proptest::option::of(1..4_u32),
    );
    prop_oneof![
        6 => who.clone().prop_map(Step::Open),
        6 => (who.clone(), proptest::option::of(0..400_u64)).prop_map(|(w, s)| Step::Close(w, s)),
        1 => who.clone().prop_map(Step::End),
        20 => give.prop_map(|(mask, count, size, held, expiry)| Step::Give(mask, count, size, held, expiry)),
        3 => (1..3_u64).prop_map(Step::Pass),
        5 => (who.clone(), 0..200_u64).prop_map(|(w, n)| Step::Consume(w, n)),
        3 => (who.clone(), 0..200_u64).prop_map(|(w, n)| Step::Receive(w, n)),
        4 => (who, 0..200_u64).prop_map(|(w, n)| Step::Forget(w, n)),
        2 => (1..60_usize).prop_map(Step::Collect),
        1 => Just(Step::Restore),
        1 => (limits(), 1..4_usize, 1..200_usize, prop::bool::weighted(0.1)).prop_map(|(limits, sessions, drops, held)| {
            Step::Limit(limits, LimitBatch { sessions, drops }, held)
        }),
    ]
}

fn limits() -> impl Strategy<Value = SessionLimits> {
    (130..300_u32, 12_000..60_000_u64, 30_000..150_000_u64).prop_map(
        |(messages, bytes, space_bytes)| SessionLimits {
            expiry_secs: 100,
            messages,
            bytes,
            space_sessions: 9,
            space_bytes,
        },
    )
}

/// All entries of a session, or of one that ended.
fn entries(
    queues: &PersistentSessions,
    number: SessionNumber,
) -> Vec<((SessionNumber, u64), Entry)> {
    let queue = queues.queues.get(&number).or(queues.ended.get(&number));
    let references = queue.unwrap().references(0..u64::MAX);
    references
        .map(|(position, reference)| {
            let entry = queues.held.entry(reference).unwrap();
            let bytes = entry.message.bytes() as u64 + 64;
            let entry = (entry.message.number(), bytes, entry.qos, entry.is_received);
            ((number, position), entry)
        })
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    #[test]
    fn queues_are_what_a_map_of_entries_is(
        all in prop::collection::vec(limits(), SESSIONS as usize),
        changes in prop::collection::vec(step(), 1..120),
        finalized_at in prop_oneof![Just(0), 0..150_u64],
    ) {
        let (mut queues, mut model) = (PersistentSessions::default(), Model::default());
        let mut before = Vec::new();
        for (at, step) in (1..).zip(&changes) {
            let number = |queues: &PersistentSessions, who: &u8| queues.number(&key(&who.to_string()));
            let first = |model: &Model, number| model.sessions.get(&number).map_or(0, |own| own.first);
            match step {
                Step::Open(who) => {
                    let limits = all[usize::from(*who)];
                    let opened = queues.open(&key(&who.to_string()), limits, LogPosition(at)).unwrap();
                    if !model.sessions.contains_key(&opened.number) {
                        model.usage.sessions += 1;
                    } else if !model.sessions[&opened.number].is_away {
                        model.close(opened.number, None);
                    }
                    let own = model.sessions.entry(opened.number);
                    let own = own.or_insert(Own { limits, is_away: false, first: 0, next: 0, sent: 0, messages: 0, bytes: 0 });
                    (own.is_away, own.limits) = (false, limits);
                }
                Step::Close(who, sent) => if let Some(n) = number(&queues, who) {
                    queues.disconnect(n, *sent);
                    model.close(n, *sent);
                },
                Step::End(who) => if let Some(n) = number(&queues, who) {
                    queues.end(n, &mut Vec::new());
                    model.end(n);
                },
                Step::Pass(seconds) => if at >= finalized_at {
                    model.now = Some(model.now.unwrap_or(0) + seconds);
                },
                Step::Give(mask, count, size, holds_publishers, expiry) => for nth in 0..*count {
                    let numbers = (0..SESSIONS).filter(|who| mask & (1 << who) != 0);
                    let mut subscribers: Vec<_> = numbers.filter_map(|who| number(&queues, &who)).map(|session| Match {
                        session,
                        form: TopicForm::Canonical,
                        qos: if session.0.0 % 2 == 0 { QoS::AtLeastOnce } else { QoS::ExactlyOnce },no_local: false, is_user: false, retain: false
                    }).collect();
                    subscribers.sort_unstable();
                    let expiry = expiry.filter(|_| nth % 7 != 0).map(|seconds| Expiry { wall: Default::default(),
                        at: ClusterTime((model.now.unwrap_or(0) + u64::from(seconds)) * 1000),
                        seconds,
                    });
                    let metadata = expiry.map(|_| Arc::new(Metadata { properties: Bytes::new(), expiry }));
                    let message = queues.message(Content {
                        topic: TopicName::new("a").unwrap(),
                        body: Body { payload: vec![0; *size].into(), metadata },
                    });
                    model.expiries.extend(expiry.map(|expiry| (message.number(), expiry.at.0 / 1000)));
                    let qos = if nth % 3 == 0 { QoS::AtLeastOnce } else { QoS::ExactlyOnce };
                    let receiving = queues.enqueue(&space(), &message, qos, &subscribers, *holds_publishers);
                    let mut wanted = Vec::new();
                    for subscriber in subscribers {
                        let entry = (message.number(), message.bytes() as u64 + 64, subscriber.qos.min(qos), false);
                        model.give(subscriber.session, entry, *holds_publishers);
                        let own = &model.sessions[&subscriber.session];
                        let is_slow = own.messages > own.limits.messages / 16 || own.bytes > own.limits.bytes / 4;
                        if !own.is_away {
                            wanted.push(ReceivingSession { session: subscriber.session, is_slow });
                        }
                    }
                    prop_assert_eq!(receiving, wanted);
                },
                Step::Consume(who, count) => if let Some(n) = number(&queues, who) {
                    let below = first(&model, n) + count;
                    queues.consume(n, below);
                    model.consume(n, below);
                },
                Step::Receive(who, at) => if let Some(n) = number(&queues, who) {
                    let position = first(&model, n) + at;
                    queues.receive(n, &[position]);
                    if let Some(entry) = model.entries.get_mut(&(n, position)) {
                        entry.3 |= entry.2 == QoS::ExactlyOnce;
                    }
                },
                Step::Forget(who, at) => if let Some(n) = number(&queues, who) {
                    let positions = [0, 1, 5].map(|more| first(&model, n) + at + more);
                    queues.forget(n, &positions);
                    for position in positions {
                        model.counts.consumed += u64::from(model.remove(n, position));
                    }
                },
                Step::Collect(max) => {
                    queues.remove_ended(*max);
                    model.collect(*max);
                }
                Step::Limit(limits, batch, held) => {
                    let mut next = Some(SessionNumber::default());
                    while let Some(from) = next {
                        next = queues.change_limits(from, *limits, *batch, |_| *held, &mut Vec::new());
                    }
                    model.limit(*limits, *held);
                }
                Step::Restore => {
                    before.push((text(&queues), queues.clone()));
                    queues = restored(&queues);
                }
            }
            if let Some(now) = model.now {
                queues.set_time(ClusterTime(now * 1000));
            }
            prop_assert_eq!(queues.counts(), model.counts);
            prop_assert_eq!(queues.bytes(), model.usage.bytes);
            prop_assert!(queues.ended.keys().eq(&model.ended));
            let mut all = Vec::new();
            for number in queues.queues.keys().chain(queues.ended.keys()) {
                all.extend(entries(&queues, *number));
            }
            all.sort_unstable_by_key(|(place, _)| *place);
            let wanted: Vec<_> = model.entries.iter().map(|(place, entry)| (*place, *entry)).collect();
            prop_assert_eq!(&all, &wanted);
            let held: BTreeSet<_> = all.iter().map(|(_, entry)| entry.0).collect();
            prop_assert!(queues.messages().map(|message| message.number()).eq(held));
            let contents: usize = queues.messages().map(|message| message.bytes()).sum();
            prop_assert_eq!(queues.content_bytes(), contents as u64);
            for (number, own) in &model.sessions {
                let (shared, queue) = (&queues.queues[number], queues.queue(*number).unwrap());
                prop_assert_eq!(
                    (shared.first(), shared.next(), queue.messages, queue.bytes, queue.is_away),
                    (own.first, own.next, own.messages, own.bytes, own.is_away)
                );
                let backlog = queues.backlog(*number).unwrap();
                let range = |from| (*number, from)..(*number, model.window_end(*number));
                for from in [own.first, own.first + 40] {
                    let wanted = (from < range(from).end.1).then(|| model.entries.range(range(from)).next()).flatten();
                    let wanted = wanted.map(|((_, position), entry)| (*position, entry.0));
                    let found = backlog.at_or_after(from).map(|(position, entry)| (position, entry.message.number()));
                    prop_assert_eq!(found, wanted);
                }
            }
        }
        // What was taken of the state earlier is what it was.
        for (text_before, queues) in &before {
            prop_assert_eq!(&text(queues), text_before);
        }
        // A message is gone with the last queue that had it.
        let kept: Vec<_> = queues.messages().map(Arc::downgrade).collect();
        for number in queues.queues.keys().copied().collect::<Vec<_>>() {
            queues.end(number, &mut Vec::new());
        }
        queues.remove_ended(usize::MAX);
        before.clear();
        prop_assert!(kept.iter().all(|message| message.upgrade().is_none()));
        prop_assert!(queues.queues.is_empty() && queues.ended.is_empty());
        prop_assert!(!queues.has_expired_by_time_of_day(WallTime(i64::MAX)));
    }
}
