//! Reads the filters of a SUBSCRIBE, in steps if they are many.
//!
//! A packet can have 200,000 filters, and each may be compared with 1,000 rules. After a step the client is not read until the
//! next tick. The driver then gives the packet again, and the shard continues behind the filters that it has decided.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    limits::STEP_WORK,
    protocol::{
        codec::{QoS, SubackCode, Subscribe, SubscriptionOptions},
        topic::{self, TopicFilter},
    },
    session::PendingFilter,
    shard::{
        ClientActivity, ProtocolViolation, Shard,
        connection::{Connection, ReadPause},
        input::PacketOutcome,
        streams::StreamRefusal,
        subscribe::{SUBSCRIBES_IN_FLIGHT, Ungranted},
    },
    state::catalog::TopicForm,
    time::Moment,
};

/// The work of a filter beside its rules, in the unit of [`STEP_WORK`].
const FILTER_WORK: usize = 16;
/// Each step decodes the whole packet again, so a step may do the work of one comparison for each filter in it, times this.
const WORK_PER_DECODED_FILTER: usize = 2;

#[derive(Debug, Default)]
pub(super) struct SubscribeSteps {
    /// By slot.
    unfinished: BTreeMap<u32, DecidedFilters>,
    /// The connections that are read again in the next tick.
    paused: Vec<u32>,
    /// The connection that was last read, the time of that round, and the work of its SUBSCRIBEs in it.
    spent: (u32, Moment, usize),
}

/// The first filters of a SUBSCRIBE.
#[derive(Debug, Default)]
struct DecidedFilters {
    /// One for each filter.
    codes: Vec<SubackCode>,
    /// Why the first refused filter was refused.
    reason_string: &'static str,
    asks: Vec<PendingFilter>,
    /// The client's new subscriptions, in this packet and in those that wait for their SUBACK.
    new: usize,
    denied: Vec<String>,
    beyond_limit: Vec<String>,
    unusable: Option<(String, &'static str)>,
}

impl SubscribeSteps {
    #[inline]
    pub(super) fn has_work(&self) -> bool {
        !self.paused.is_empty()
    }

    /// The connection has ended.
    pub(super) fn forget(&mut self, slot: u32) {
        self.unfinished.remove(&slot);
    }

    /// Counts work of a connection, unless it has used its budget in this round.
    fn spend(&mut self, now: Moment, slot: u32, work: usize, budget: usize) -> bool {
        let (last, at, spent) = self.spent;
        let spent = if (last, at) == (slot, now) { spent } else { 0 };
        self.spent = (slot, now, spent + work);
        spent < budget
    }
}

impl Shard {
    /// Handles a SUBSCRIBE, section 3.8.
    pub(super) fn subscribe(
        &mut self,
        now: Moment,
        slot: u32,
        packet: &Subscribe<'_>,
    ) -> PacketOutcome {
        let Some(connection) = self.connections.get(slot) else {
            return PacketOutcome::Stop;
        };
        let mut decided = match self.schedule.subscribe_steps.unfinished.remove(&slot) {
            Some(decided) => decided,
            None if self.waits_for_earlier_subscribes(connection, packet) => {
                self.pause(now, slot, ReadPause::Subscribe);
                return PacketOutcome::Stop;
            }
            None => DecidedFilters::new(connection, packet),
        };
        let options = connection.outbound.writer.options();
        let is_bridge = options.is_some_and(|options| options.is_bridge);
        let work = FILTER_WORK + self.access.rule_count(slot);
        let budget = STEP_WORK.max(WORK_PER_DECODED_FILTER * packet.count());
        let start = packet.user_property("stream-offset");
        for (text, qos, mut options) in packet.entries().skip(decided.codes.len()) {
            let steps = &mut self.schedule.subscribe_steps;
            if !steps.spend(now, slot, work, budget) {
                steps.unfinished.insert(slot, decided);
                steps.paused.push(slot);
                self.pause(now, slot, ReadPause::Subscribe);
                return PacketOutcome::Stop;
            }
            let is_shared = text.starts_with(TopicFilter::SHARE_PREFIX);
            if is_shared && options.no_local {
                return self.refuse(slot, ProtocolViolation::SharedNoLocal);
            }
            options.no_local |= is_bridge && !is_shared;
            options.retain_as_published |= is_bridge;
            let granted = match TopicFilter::new(text) {
                Ok(asked) => self.grant_next(now, slot, &decided, (asked, start), (qos, options)),
                Err(topic::Error::TooLong { .. }) => Err(Ungranted::TooLong),
                Err(_) if is_shared => Err(Ungranted::MalformedShare),
                Err(error) => return self.refuse(slot, ProtocolViolation::Topic(error)),
            };
            if text == "#"
                && granted
                    .as_ref()
                    .is_ok_and(|ask| ask.form == TopicForm::Alias)
            {
                self.outbox
                    .notes
                    .push(ClientActivity::SubscribedToAliases { slot });
            }
            decided.push(text, granted);
        }
        self.note_refusals(slot, &mut decided);
        self.note_activity(now, slot, false);
        let answers = (decided.codes, decided.reason_string);
        self.request_filters(now, slot, Some(packet.packet_id), answers, decided.asks);
        PacketOutcome::Done
    }

    /// Reads the connections again that have had a step.
    pub(super) fn continue_subscribes(&mut self, now: Moment) {
        self.schedule.subscribe_steps.spent = Default::default();
        for slot in std::mem::take(&mut self.schedule.subscribe_steps.paused) {
            self.resume(now, slot, ReadPause::Subscribe);
        }
    }

    fn waits_for_earlier_subscribes(
        &self,
        connection: &Connection,
        packet: &Subscribe<'_>,
    ) -> bool {
        if connection.subscribing.is_empty() {
            return false;
        }
        let waiting: usize = connection
            .subscribing
            .iter()
            .map(|one| one.asks.len())
            .sum();
        // Whether there is room for more is known when those that wait are answered.
        let is_open = waiting + connection.subscriptions.len() + packet.count()
            > self.settings.max_subscriptions(connection);
        // Each further packet goes through the waiting filters.
        let are_many = waiting * FILTER_WORK > STEP_WORK;
        if connection.subscribing.len() >= SUBSCRIBES_IN_FLIGHT || is_open || are_many {
            return true;
        }
        // Control can answer them in another order, but the later one of a filter must replace the earlier [MQTT-3.8.4-3].
        let asks = connection.subscribing.iter().flat_map(|one| &one.asks);
        let filters = BTreeSet::from_iter(asks.map(|ask| ask.asked.as_str()));
        packet.entries().any(|(text, ..)| filters.contains(text))
    }

    /// `start` is the packet's start position for streams.
    fn grant_next(
        &mut self,
        now: Moment,
        slot: u32,
        decided: &DecidedFilters,
        (asked, start): (TopicFilter, Option<&str>),
        terms: (QoS, SubscriptionOptions),
    ) -> Result<PendingFilter, Ungranted> {
        let (in_packet, new, at) = (decided.asks.len(), decided.new, decided.codes.len());
        if self.names_stream(slot, &asked) {
            return self.grant_stream(now, slot, (in_packet, new, at), (asked, start), terms);
        }
        let is_for_stream = asked.as_str().starts_with("$stream/");
        match self.grant(slot, (in_packet, new), asked, terms, at) {
            // Its registry or broker has no stream at all.
            Err(Ungranted::NoRight) if is_for_stream => {
                Err(Ungranted::Stream(StreamRefusal::Unknown))
            }
            granted => granted,
        }
    }

    fn note_refusals(&mut self, slot: u32, decided: &mut DecidedFilters) {
        if !decided.denied.is_empty() {
            let filters = std::mem::take(&mut decided.denied);
            self.counters.denied_subscribe += filters.len() as u64;
            self.outbox
                .notes
                .push(ClientActivity::SubscribeRefused { slot, filters });
        }
        if !decided.beyond_limit.is_empty() {
            let filters = std::mem::take(&mut decided.beyond_limit);
            self.counters.beyond_subscriptions += filters.len() as u64;
            self.outbox
                .notes
                .push(ClientActivity::TooManySubscriptions { slot, filters });
        }
        if let Some((filter, reason)) = &decided.unusable {
            self.note_unusable(slot, filter, reason);
        }
    }
}

impl DecidedFilters {
    fn new(connection: &Connection, packet: &Subscribe<'_>) -> Self {
        let waiting = connection.subscribing.iter().flat_map(|one| &one.asks);
        Self {
            codes: Vec::with_capacity(packet.count()),
            new: waiting.filter(|ask| ask.is_new).count(),
            ..Self::default()
        }
    }

    fn push(&mut self, text: &str, granted: Result<PendingFilter, Ungranted>) {
        let why = match granted {
            Ok(ask) => {
                self.codes.push(SubackCode::Granted(ask.qos));
                self.new += usize::from(ask.is_new);
                return self.asks.push(ask);
            }
            Err(why) => why,
        };
        let reason = why.reason();
        match why {
            Ungranted::NoRight
            | Ungranted::ReservedGroup
            | Ungranted::SharedUnavailable
            | Ungranted::Stream(StreamRefusal::NoRight)
            | Ungranted::MalformedShare => self.denied.push(text.to_owned()),
            Ungranted::TooMany => self.beyond_limit.push(text.to_owned()),
            Ungranted::TooManyGroups
            | Ungranted::TooLong
            | Ungranted::NoRoom
            | Ungranted::Stream(_) => {
                self.unusable
                    .get_or_insert_with(|| (text.to_owned(), reason.text));
            }
            Ungranted::Gone => {}
        }
        self.codes.push(SubackCode::Refused(reason.code));
        if self.reason_string.is_empty() {
            self.reason_string = reason.text;
        }
    }
}
