//! For each receiver, every acknowledged message is delivered, waiting, or counted as dropped for a permitted reason. A
//! message enters a backlog again only if its publisher could not learn the outcome.
//!
//! Keeps a ledger for each group and queue of the [tenants](crate::tenants), from the acknowledgements that publishers get and
//! the messages that subscribers get. [`super::discards`] decides which drops are permitted, and [`super::integrations`] keeps
//! the same account for targets, with their dead letters.

use std::collections::BTreeSet;

use mainstay_core::{
    ids::SpaceId,
    protocol::{
        codec::{Publish, QoS},
        reason::DropReason,
        topic::TopicFilter,
    },
    state::{
        persistent_sessions::SessionQueue,
        replica::{Effect, Replica},
        spools::SpoolId,
    },
};

use crate::{
    client::{Client, ClientNo},
    conn::{ConnNo, PubNo, pub_of},
    invariant::{Promise, discards::counted, message_expiry::MessageSource},
    node::NodeNo,
    simulation::Simulation,
};

pub(crate) type LedgerNo = usize;

/// The account of a group, or of the queue of a persistent session.
#[derive(Debug)]
pub(crate) struct Ledger {
    pub(crate) space: SpaceId,
    /// What its subscribers ask for.
    pub(crate) text: &'static str,
    pub(crate) filter: TopicFilter,
    /// The order of the first SUBACK, after which messages are owed.
    since: Option<u64>,
    /// A subscriber whose session never ends.
    anchor: Option<ClientNo>,
    /// Of a group, while it exists.
    spool: Option<SpoolId>,
    /// Owed, and neither delivered nor known to be dropped.
    waiting: BTreeSet<PubNo>,
    /// The messages that waited in a queue when a rule denied its user some of the topics.
    unreadable: BTreeSet<PubNo>,
    settled: BTreeSet<PubNo>,
    /// Permitted drops of which only the number is known.
    pub(super) unnamed_drops: u64,
}

impl Ledger {
    pub(crate) fn new(space: SpaceId, text: &'static str) -> Self {
        let shared = text.strip_prefix(TopicFilter::SHARE_PREFIX);
        let filter = shared.and_then(|rest| Some(rest.split_once('/')?.1));
        Self {
            space,
            text,
            filter: TopicFilter::new(filter.unwrap_or(text)).expect("it is valid"),
            since: None,
            anchor: None,
            spool: None,
            waiting: BTreeSet::new(),
            unreadable: BTreeSet::new(),
            settled: BTreeSet::new(),
            unnamed_drops: 0,
        }
    }

    fn is_group(&self) -> bool {
        self.text.starts_with(TopicFilter::SHARE_PREFIX)
    }

    pub(super) fn is_of(&self, spool: SpoolId) -> bool {
        self.spool == Some(spool)
    }

    pub(super) fn settle(&mut self, message: PubNo) {
        self.waiting.remove(&message);
        self.unreadable.remove(&message);
        self.settled.insert(message);
    }
}

impl Simulation {
    /// A subscriber has its SUBACK.
    pub(crate) fn note_subscribed(&mut self, no: LedgerNo, c: ClientNo) {
        let (order, ledger) = (self.order(), &mut self.ledgers[no]);
        if self.clients[c].kept.is_some() {
            ledger.anchor = Some(c);
        } else if ledger.spool.is_none() {
            // Its session has ended since.
            return;
        }
        ledger.since.get_or_insert(order);
    }

    /// A publisher has its acknowledgement.
    pub(crate) fn note_acknowledged(&mut self, message: PubNo) {
        self.pubs[message].acked_at.get_or_insert(self.now);
        self.owe(message, self.pubs[message].sent);
        self.check_streams_have(message);
    }

    fn owe(&mut self, message: PubNo, published: u64) {
        for no in 0..self.ledgers.len() {
            let (ledger, record) = (&self.ledgers[no], &self.pubs[message]);
            // A queue does not take a topic that a rule denies, unless its whole subscription is refused.
            let is_denied = |c| !ledger.is_group() && self.was_restricted(c, published);
            if ledger.space == record.space
                && ledger.since.is_some_and(|since| since < published)
                && ledger.filter.matches(&record.topic)
                && !ledger.anchor.is_some_and(is_denied)
            {
                self.counts.add("owed to a receiver of a tenant");
                if !ledger.settled.contains(&message) {
                    self.ledgers[no].waiting.insert(message);
                }
            }
        }
    }

    /// A message leaves a node for a subscriber of a tenant.
    pub(crate) fn user_publish_left(
        &mut self,
        conn: ConnNo,
        (no, message): (LedgerNo, PubNo),
        publish: &Publish<'_>,
    ) {
        let topic = self.resolve_topic(conn, publish);
        let (ledger, record) = (&self.ledgers[no], &self.pubs[message]);
        if (ledger.space, &*topic) != (record.space, &*record.topic)
            || !ledger.filter.matches(&topic)
        {
            let text = format!(
                "conn {conn} gets p{message} as {topic}, for {}",
                ledger.text
            );
            return self.violate(Promise::Accounting, &text);
        }
        let source = if ledger.is_group() {
            MessageSource::Group
        } else {
            MessageSource::Subscription
        };
        self.check_properties(conn, message, publish);
        self.check_expiry(conn, message, publish, source);
    }

    pub(crate) fn note_delivered(&mut self, no: LedgerNo, message: PubNo) {
        self.counts.add("message received by a user");
        self.ledgers[no].settle(message);
    }

    /// The log has denied a subscriber some topics of its subscription.
    pub(crate) fn note_restriction(&mut self, no: LedgerNo) {
        let ledger = &mut self.ledgers[no];
        if !ledger.is_group() {
            ledger.unreadable.append(&mut ledger.waiting);
        }
    }

    fn subscribers(&self, no: LedgerNo) -> impl Iterator<Item = &Client> {
        let clients = self.clients.iter();
        clients.filter(move |one| one.user.is_some_and(|user| user.ledger == Some(no)))
    }

    fn present_spool(&self, no: LedgerNo) -> Option<SpoolId> {
        let ledger = &self.ledgers[no];
        let mut groups = self.truth().groups().of_space(&ledger.space);
        groups
            .find_map(|(spool, group)| (group.name.asked.as_str() == ledger.text).then_some(spool))
    }

    /// A publisher cannot know whether its message was published, and will repeat it.
    pub(crate) fn note_unknown_outcome(&mut self, message: PubNo) {
        self.counts.add("inbound message with an unknown outcome");
        self.pubs[message].is_resent = true;
        self.pubs[message].unknown_outcomes += 1;
    }

    /// A message of a tenant enters the backlog of a group or integration.
    pub(super) fn note_copy(&mut self, spool: SpoolId, message: PubNo) {
        let copies = self.copies.entry((spool, message)).or_default();
        *copies += 1;
        let unknown = self.pubs[message].unknown_outcomes;
        if *copies > 1 + unknown {
            let text = format!(
                "{spool:?} gets {copies} copies of p{message}, which had {unknown} unknown outcomes"
            );
            self.violate(Promise::Accounting, &text);
        }
    }

    /// The same for all groups that match it.
    pub(super) fn note_group_copies(&mut self, message: PubNo) {
        for no in 0..self.ledgers.len() {
            let (ledger, record) = (&self.ledgers[no], &self.pubs[message]);
            let is_taken = ledger.space == record.space && ledger.filter.matches(&record.topic);
            if let Some(spool) = ledger.spool.filter(|_| is_taken) {
                self.note_copy(spool, message);
            }
        }
    }

    /// An entry was committed.
    pub(super) fn follow_ledgers(&mut self, effects: &[Effect]) {
        let changes_groups = |effect: &Effect| matches!(effect, Effect::GroupChanged(_));
        if effects.iter().any(changes_groups) {
            let ended = counted(effects, DropReason::SessionEnded);
            (0..self.ledgers.len()).for_each(|no| self.follow_group(no, ended));
        }
        for effect in effects {
            if let Effect::Deliver(delivery) = effect
                && let Some(will) = pub_of(&delivery.body.payload)
                && self.pubs[will].is_will
                && delivery.qos != QoS::AtMostOnce
            {
                let order = self.order();
                self.owe(will, order);
            }
        }
    }

    /// A group may end only with the session of its last member; [`super::losses`] checks the cause. `counted`: the drops for that reason.
    fn follow_group(&mut self, no: LedgerNo, counted: u64) {
        let spool = self.present_spool(no);
        let before = std::mem::replace(&mut self.ledgers[no].spool, spool);
        if before.is_none() || before == spool {
            return;
        }
        // A store counts these when it has applied the relay.
        let counted = counted + before.map_or(0, |spool| self.remote_backlog(spool));
        self.excuse_expired_of_ledger(no);
        let ledger = &mut self.ledgers[no];
        let lost = std::mem::take(&mut ledger.waiting);
        let unnamed = std::mem::take(&mut ledger.unnamed_drops);
        if ledger.anchor.is_some() || lost.len() as u64 > counted + unnamed {
            let text = format!(
                "{} ends with {lost:?} and counts {counted}; persistent member {:?}",
                ledger.text, ledger.anchor
            );
            return self.violate(Promise::Accounting, &text);
        }
        ledger.since = None;
        self.counts.add("group of a tenant ended");
    }

    fn excuse_expired_of_ledger(&mut self, no: LedgerNo) {
        let ledger = &self.ledgers[no];
        let owed = ledger.waiting.iter().chain(&ledger.unreadable).copied();
        let expired: Vec<PubNo> = owed.filter(|one| self.may_be_skipped(*one)).collect();
        for message in expired {
            self.ledgers[no].settle(message);
        }
    }

    pub(super) fn queue_of<'a>(
        &self,
        no: LedgerNo,
        state: &'a Replica,
    ) -> Option<&'a SessionQueue> {
        if self.ledgers[no].is_group() {
            return None;
        }
        let reader = self.subscribers(no).next()?;
        let sessions = state.persistent_sessions();
        sessions.queue(sessions.number(&reader.key)?)
    }

    /// Each backlog is at least as long as what its receiver still waits for.
    pub(crate) fn look_at_ledgers(&mut self) {
        for no in 0..self.ledgers.len() {
            let (ledger, truth) = (&self.ledgers[no], self.truth());
            let backlog = match ledger.spool {
                Some(spool) => {
                    let local = truth
                        .partitions_of(spool)
                        .filter_map(|id| truth.spools().partition(id));
                    Some(local.map(|one| one.pending()).sum::<u64>() + self.remote_backlog(spool))
                }
                None => self.queue_of(no, truth).map(|queue| queue.messages.into()),
            };
            let (backlog, drops) = (backlog.unwrap_or(0), ledger.unnamed_drops);
            let is_covered = |ledger: &Ledger| ledger.waiting.len() as u64 <= backlog + drops;
            if !is_covered(ledger) {
                self.excuse_expired_of_ledger(no);
            }
            let ledger = &self.ledgers[no];
            if !is_covered(ledger) {
                let text = format!(
                    "{} of {:?} waits for {:?}, with a backlog of {backlog} and {drops} drops",
                    ledger.text, ledger.space, ledger.waiting
                );
                return self.violate(Promise::Accounting, &text);
            }
        }
    }

    /// Before the counters of a process are lost.
    pub(crate) fn scrape_counters(&mut self, n: NodeNo) {
        let shards = self.nodes[n].shards.iter_mut();
        let counters = shards.map(|shard| shard.core.counters());
        self.denied_drops += counters
            .map(|counters| counters.discards.total(DropReason::NotAuthorized))
            .sum::<u64>();
    }

    /// At the end, when the backlogs are empty.
    pub(crate) fn check_ledgers(&mut self) {
        self.look_at_ledgers();
        (0..self.nodes.len()).for_each(|n| self.scrape_counters(n));
        let mut lost = 0;
        for no in 0..self.ledgers.len() {
            self.excuse_expired_of_ledger(no);
            let ledger = &self.ledgers[no];
            let missing = ledger.waiting.len() + ledger.unreadable.len();
            lost += (missing as u64).saturating_sub(ledger.unnamed_drops);
        }
        self.counts
            .add_many("dropped as unreadable", self.denied_drops);
        if lost > self.denied_drops {
            let unreadable: Vec<_> = self
                .ledgers
                .iter()
                .flat_map(|one| &one.unreadable)
                .collect();
            let counted = self.denied_drops;
            let text = format!("queues lost {unreadable:?} to an edit, and report {counted}");
            self.violate(Promise::Accounting, &text);
        }
    }
}
