//! A shared group loses nothing, repeats a message only after a departure or a failover, and keeps the order of a key.
//!
//! Follows what leaves for the workers of [`crate::client`] and what they acknowledge. Of the log it uses only the
//! appends, the drops and the changes of consumer.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use mainstay_core::{
    ids::{Incarnation, SpaceId},
    protocol::{
        codec::{Publish, QoS},
        reason::DropReason,
        topic::TopicFilter,
    },
    state::{
        data_groups::DataGroupId,
        groups::GroupCounts,
        replica::{Effect, LoggedPublish},
        spools::{Block, SpoolId, SpoolRecord},
    },
};

use crate::{
    conn::{ConnNo, PubNo, pub_of},
    invariant::{Promise, message_expiry::MessageSource},
    simulation::Simulation,
};

pub(crate) type GroupNo = usize;

/// The group that has a permanent member. The other one may end and begin again.
pub(crate) const LASTING_GROUP: GroupNo = 0;

/// The consumer in each log, with its data group and its start there: a recovery or a resignation may start a new one on the
/// same node.
type Consumers = Vec<(Option<(DataGroupId, u64)>, Option<Incarnation>)>;

/// The history of all groups with one name.
#[derive(Debug)]
pub(crate) struct Group {
    space: SpaceId,
    pub(crate) text: String,
    filter: TopicFilter,
    /// Such a member may lose messages.
    pub(crate) had_qos0_member: bool,
    /// As the log has them, and the order of their last change.
    consumer: Option<(SpoolId, Consumers)>,
    consumer_since: u64,
    appended: BTreeMap<PubNo, Append>,
    /// The connections for which each message has left.
    receivers: BTreeMap<PubNo, Vec<ConnNo>>,
    acked: BTreeSet<PubNo>,
    /// The newest first delivery, by (publisher, will, topic, QoS).
    newest: BTreeMap<(ConnNo, bool, Rc<str>, u8), PubNo>,
}

#[derive(Clone, Copy, Debug)]
struct Append {
    times: usize,
    /// Of the first one.
    order: u64,
}

/// What one connection has to do with groups.
#[derive(Debug, Default)]
pub(crate) struct MemberRecord {
    /// The group of each of its shared SUBSCRIBEs, by packet identifier.
    pub(crate) subscribes: BTreeMap<u16, GroupNo>,
    /// Groups for which a SUBACK has left.
    granted: BTreeSet<GroupNo>,
    /// Messages that left, and whose PUBACK the client has not sent.
    unacked: BTreeMap<u16, (GroupNo, PubNo)>,
    /// It acknowledges no message of a group any more, not even while all heals.
    pub(crate) is_stalled: bool,
}

impl Group {
    pub(crate) fn new(space: SpaceId, name: &str, filter: &str) -> Self {
        Self {
            space,
            text: format!("$share/{name}/{filter}"),
            filter: TopicFilter::new(filter).expect("the workload has valid filters"),
            had_qos0_member: false,
            consumer: None,
            consumer_since: 0,
            appended: BTreeMap::new(),
            receivers: BTreeMap::new(),
            acked: BTreeSet::new(),
            newest: BTreeMap::new(),
        }
    }

    /// Whether only the present consumer can have sent a message.
    fn has_one_consumer(&self, message: PubNo) -> bool {
        let append = self.appended.get(&message);
        append.is_some_and(|append| append.order > self.consumer_since)
    }
}

impl MemberRecord {
    pub(super) fn unacked_count(&self) -> usize {
        self.unacked.len()
    }

    pub(crate) fn handle_suback_left(&mut self, packet: u16) {
        self.granted.extend(self.subscribes.get(&packet));
    }
}

impl Simulation {
    /// The group from which a connection gets a message; `None` if that comes for an ordinary subscription.
    pub(crate) fn delivering_group(&self, conn: ConnNo, message: PubNo) -> Option<GroupNo> {
        self.clients[self.conns[conn].client].worker.as_ref()?;
        self.group_of(message)
    }

    fn group_of(&self, message: PubNo) -> Option<GroupNo> {
        let record = &self.pubs[message];
        let mut groups = self.groups.iter();
        groups.position(|group| group.space == record.space && group.filter.matches(&record.topic))
    }

    /// The log has appended a block.
    pub(super) fn follow_append(&mut self, spool: SpoolId, block: &Block) {
        let mut rest = &block.data[..];
        while let Some((record, after)) = SpoolRecord::split(rest) {
            let message =
                SpoolRecord::decode(record).and_then(|record| pub_of(record.body.payload));
            if let Some(message) = message {
                self.pubs[message].appended_at = Some(self.awake());
            }
            match message {
                Some(message) if self.p.tenants.is_some() => self.note_copy(spool, message),
                Some(message) => self.note_append(message),
                None => self.violate("codec", "a record that nobody sent"),
            }
            rest = after;
        }
    }

    /// Apply has given a logged message to its spools.
    pub(super) fn follow_spooled(&mut self, logged: &LoggedPublish) {
        let Some(message) = pub_of(&logged.body.payload) else {
            return;
        };
        self.pubs[message].appended_at = Some(self.awake());
        if self.p.tenants.is_some() {
            self.note_group_copies(message);
        } else if self.group_of(message).is_some() {
            self.note_append(message);
        }
    }

    /// An entry was committed, and its appends were followed.
    pub(super) fn follow_groups(&mut self, effects: &[Effect]) {
        for effect in effects {
            match effect {
                Effect::Deliver(delivery) => {
                    let will = pub_of(&delivery.body.payload).filter(|no| self.pubs[*no].is_will);
                    if let Some(will) = will.filter(|no| self.group_of(*no).is_some()) {
                        self.note_append(will);
                    }
                }
                Effect::MessagesDropped {
                    reason: DropReason::SpoolFull,
                    copies,
                    ..
                } => {
                    self.spool_drops += copies;
                    self.counts.add_many("dropped by a full spool", *copies);
                }
                Effect::ChunkSealed(_) => self.counts.add("chunk sealed"),
                Effect::HeldSpoolsChanged => self.counts.add("spool holds or releases publishers"),
                _ => {}
            }
        }
        if effects
            .iter()
            .any(|effect| matches!(effect, Effect::GroupChanged(_) | Effect::DataGroupChanged))
        {
            (0..self.groups.len()).for_each(|group| self.follow_consumer(group));
        }
    }

    fn follow_consumer(&mut self, group: GroupNo) {
        let own = &self.groups[group];
        let of_data_groups = || {
            self.truth()
                .data_groups()
                .iter()
                .map(|group| (Some((group.id, group.consumer_since)), group.consumer))
        };
        let consumer = self.truth().groups().iter().find_map(|(spool, known)| {
            (known.name.asked.as_str() == own.text).then(|| {
                (
                    spool,
                    of_data_groups().chain([(None, known.consumer)]).collect(),
                )
            })
        });
        if consumer == own.consumer {
            return;
        }
        self.counts.add(match (&own.consumer, &consumer) {
            (None, _) => "group created",
            (_, None) => "group ended",
            _ => "consumer of a group changed",
        });
        self.groups[group].consumer = consumer;
        self.groups[group].consumer_since = self.order();
    }

    fn note_append(&mut self, message: PubNo) {
        let Some(group) = self.group_of(message) else {
            let text = format!("p{message} is appended, and matches no group");
            return self.violate(Promise::SharedGroups, &text);
        };
        let order = self.order();
        let appended = self.groups[group].appended.entry(message);
        let append = appended.or_insert(Append { times: 0, order });
        append.times += 1;
        if append.times == 1 {
            return;
        }
        // Before feature level 10, appends do not wait until apply has recognized the resend of a persistent session.
        let record = &self.pubs[message];
        let is_kept = self.clients[self.conns[record.conn].client].kept.is_some();
        if self.p.is_finalized || !is_kept || record.qos != QoS::ExactlyOnce {
            let text = format!("p{message} is appended twice");
            self.violate(Promise::SharedGroups, &text);
        }
        self.counts.add("repeated message of QoS 2 appended again");
    }

    /// A message of a group leaves a node for a member.
    pub(crate) fn shared_publish_left(
        &mut self,
        conn: ConnNo,
        (group, message): (GroupNo, PubNo),
        publish: &Publish<'_>,
    ) {
        let topic = self.resolve_topic(conn, publish);
        let (record, receiver) = (&self.pubs[message], &self.conns[conn]);
        let is_member = receiver.tenure.is_present || receiver.shared.granted.contains(&group);
        let most = record.qos.min(QoS::AtLeastOnce);
        let is_same = topic == *record.topic
            && !publish.retain
            && (publish.qos == most || publish.qos < most && self.groups[group].had_qos0_member);
        let append = self.groups[group].appended.get(&message).copied();
        if append.is_none() || !is_member || !is_same {
            let text = format!(
                "conn {conn} gets p{message} as {publish:?}: member {is_member}, {append:?}"
            );
            return self.violate(Promise::SharedGroups, &text);
        }
        self.counts.add("message of a group");
        if let Some(id) = publish.packet_id {
            let unacked = &mut self.conns[conn].shared.unacked;
            unacked.insert(id.value(), (group, message));
        }
        self.check_properties(conn, message, publish);
        self.check_window(conn, publish);
        self.check_expiry(conn, message, publish, MessageSource::Group);
        self.check_publisher(message);
        self.check_repeat(conn, group, message);
        if publish.packet_id.is_some() && self.p.groups.is_some_and(|groups| groups.is_ordered) {
            self.check_group_order(group, message);
            self.check_one_holder(conn, group, message);
        }
    }

    /// A client sends a PUBACK.
    pub(crate) fn note_member_puback(&mut self, conn: ConnNo, id: u16) {
        if let Some((group, message)) = self.conns[conn].shared.unacked.remove(&id) {
            self.groups[group].acked.insert(message);
        }
    }

    /// Whether no consumer can have taken records back from a connection.
    fn is_present(&self, conn: ConnNo) -> bool {
        self.conns[conn].is_open() && self.holds_session(conn)
    }

    fn check_repeat(&mut self, conn: ConnNo, group: GroupNo, message: PubNo) {
        let receivers = self.groups[group].receivers.entry(message).or_default();
        receivers.push(conn);
        let own = &self.groups[group];
        let (receivers, times) = (&own.receivers[&message], own.appended[&message].times);
        if receivers.len() <= times {
            return;
        }
        let has_one_consumer = own.has_one_consumer(message);
        let present = receivers.iter().filter(|conn| self.is_present(**conn));
        if has_one_consumer && present.count() > times {
            let text = format!("p{message} goes to conns {receivers:?} without a departure");
            return self.violate(Promise::SharedGroups, &text);
        }
        self.counts.add(match has_one_consumer {
            true => "message of a group repeated after a departure",
            false => "message of a group repeated after a failover",
        });
    }

    fn check_group_order(&mut self, group: GroupNo, message: PubNo) {
        let has_drops = self.spool_drops + self.unreported_drops(None) > 0;
        let (own, record) = (&mut self.groups[group], &self.pubs[message]);
        // A message that the group has given up may still be on its way to a member.
        let may_be_given_up = record.metadata.expiry.is_some()
            || own.had_qos0_member
            || group != LASTING_GROUP && !own.has_one_consumer(message)
            || has_drops && self.p.groups.is_some_and(|groups| !groups.holds);
        // One that was published before the group began is appended only when it is sent again.
        if own.receivers[&message].len() > 1 || record.is_resent {
            return;
        }
        let key = (
            record.conn,
            record.is_will,
            Rc::clone(&record.topic),
            record.qos.bits(),
        );
        let newest = own.newest.entry(key).or_insert(message);
        if *newest > message && !may_be_given_up {
            let text = format!("group {group}: p{message} comes after p{newest}");
            return self.violate(Promise::Order, &text);
        }
        *newest = message.max(*newest);
        self.counts.add("message of a group in order");
    }

    fn check_one_holder(&mut self, conn: ConnNo, group: GroupNo, message: PubNo) {
        let own = &self.groups[group];
        if !own.has_one_consumer(message) || !self.is_present(conn) {
            return;
        }
        let conflict = self.open_conns().find_map(|other| {
            let mut unacked = self.conns[other].shared.unacked.values();
            let (_, held) = unacked.find(|(of, held)| {
                *of == group
                    && own.has_one_consumer(*held)
                    && self.order_key(*held) == self.order_key(message)
            })?;
            (other != conn && self.is_present(other)).then_some((other, *held))
        });
        if let Some((other, held)) = conflict {
            let text = format!("conn {conn} gets p{message} while conn {other} has p{held}");
            self.violate(Promise::Order, &text);
        }
    }

    /// The device of the topic, or else the publisher's client ID.
    fn order_key(&self, message: PubNo) -> &str {
        let record = &self.pubs[message];
        let device = record.topic.strip_prefix("$devices/");
        let device = device.and_then(|rest| rest.split('/').next());
        device.unwrap_or(&self.clients[self.conns[record.conn].client].key.client_id.0)
    }

    /// What the groups still have to do before the run may end.
    pub(crate) fn find_unsettled_group(&self) -> Option<String> {
        let is_outside = |c: &usize| !self.clients[*c].is_away && !self.has_joined_all(*c);
        let c = (0..self.clients.len()).find(is_outside)?;
        Some(format!("client {c} has not joined its groups"))
    }

    /// At the end, when the spools are empty.
    pub(crate) fn check_groups(&mut self) {
        let workers = self.clients.iter();
        let workers = workers.filter(|client| client.worker.is_some() && !client.is_away);
        let groups = self.groups.len() as u64;
        let expected = GroupCounts {
            groups,
            connected: groups * workers.count() as u64,
            offline: 0,
        };
        let counts = self.truth().groups().counts();
        if counts != expected {
            let text = format!("the log has {counts:?}, the clients {expected:?}");
            return self.violate(Promise::SharedGroups, &text);
        }
        let owed: Vec<(GroupNo, PubNo)> = (0..self.groups.len())
            .flat_map(|group| self.owed_by(group).map(move |message| (group, message)))
            .collect();
        self.counts
            .add_many("acknowledged for a group", owed.len() as u64);
        let is_lost = |(group, message): &(GroupNo, PubNo)| {
            !self.groups[*group].acked.contains(message)
                && !self.may_have_expired(*message)
                && !self.is_withheld_from_group(*group, *message)
        };
        let lost: Vec<PubNo> = owed.into_iter().filter(is_lost).map(|(_, no)| no).collect();
        // A spool that holds publishers drops only wills.
        let holds = self.p.groups.is_some_and(|groups| groups.holds);
        if lost.len() as u64 > self.spool_drops
            || holds && lost.iter().any(|message| !self.pubs[*message].is_will)
        {
            let drops = self.spool_drops;
            let text = format!("no member acknowledged {lost:?}; {drops} drops were counted");
            self.violate(Promise::SharedGroups, &text);
        }
    }

    /// Whether a wall clock has withheld a message that is still in the spool, or that has a successor to overtake it.
    fn is_withheld_from_group(&self, group: GroupNo, message: PubNo) -> bool {
        let own = &self.groups[group];
        let order = own.appended.get(&message).map(|append| append.order);
        let has_successor = || own.appended.values().any(|one| Some(one.order) > order);
        let spool = own.consumer.as_ref().map(|(spool, _)| *spool);
        let is_waiting = || {
            let withheld = spool.and_then(|spool| self.withheld_in_spool(spool));
            withheld.is_some_and(|messages| messages.contains(&message))
        };
        order.is_some() && self.was_withheld(message, |_| true) && (has_successor() || is_waiting())
    }

    /// The acknowledged messages and the wills since the oldest of the present memberships began.
    fn owed_by(&self, group: GroupNo) -> impl Iterator<Item = PubNo> {
        let own = &self.groups[group];
        let members = (0..self.clients.len()).filter_map(|c| self.member_since(c, group));
        let since = members.min().filter(|_| !own.had_qos0_member);
        (0..self.pubs.len()).filter(move |message| {
            let record = &self.pubs[*message];
            let published = match record.is_will {
                true => own.appended.get(message).map(|append| append.order),
                false => record.acked_at.map(|_| record.sent),
            };
            since.is_some_and(|since| published > Some(since))
                && record.qos != QoS::AtMostOnce
                && self.group_of(*message) == Some(group)
        })
    }
}
