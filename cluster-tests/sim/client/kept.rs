//! Clients with persistent sessions: what they keep from one connection to the next, and how they go on.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use mainstay_core::{
    protocol::codec::{self, PacketId, Publish, QoS, Version},
    state::persistent_sessions::PersistentSubscription,
};

use crate::{
    client::{ClientNo, mqtt5::resend},
    conn::{ConnNo, PubNo, Sub, pub_of},
    invariant::Promise,
    simulation::Simulation,
};

/// What such a client remembers. Its messages are followed by [`crate::invariant::acknowledged_survives`].
#[derive(Debug, Default)]
pub(crate) struct Kept {
    /// How many of its sessions the log has ended, and whether it has one now.
    pub(crate) session: u32,
    pub(crate) is_present: bool,
    /// The last connection that a node accepted, and its session; it has the subscriptions.
    last: Option<(ConnNo, u32)>,
    /// The last whose acceptance came here; it has what was published.
    publisher: Option<ConnNo>,
    /// Messages of QoS 2 that it has and that are not released, by packet identifier.
    pub(crate) held: BTreeMap<u16, PubNo>,
    /// Messages that came above QoS 0, and as no stored values; those of QoS 2 apart.
    pub(crate) got: BTreeSet<PubNo>,
    pub(crate) once: BTreeSet<PubNo>,
    /// The last first copy, by (publisher, will, topic, QoS).
    pub(crate) order: BTreeMap<(ConnNo, bool, Rc<str>, u8), PubNo>,
    /// Messages that were acknowledged to their publisher and must still come.
    pub(crate) owed: BTreeSet<PubNo>,
    /// The order at which the log had the newest message that has left for it.
    pub(crate) newest_sent: u64,
    /// Messages with an expiry that have left for it, and so may be repeated after that.
    pub(crate) sent_with_expiry: BTreeSet<PubNo>,
    /// Its own PUBLISHes of QoS 2 without PUBREC.
    pub(super) unanswered: BTreeMap<u16, (Version, Vec<u8>)>,
}

impl Kept {
    /// The connection that has the subscriptions.
    pub(crate) fn last_conn(&self) -> Option<ConnNo> {
        self.last
            .filter(|(_, session)| *session == self.session)
            .map(|(conn, _)| conn)
    }

    /// The session has expired, or the client has asked for a new one.
    pub(crate) fn end_session(&mut self) {
        self.session += u32::from(std::mem::take(&mut self.is_present));
        self.owed.clear();
    }

    /// Whether a message is here at QoS 2.
    pub(crate) fn held_or_got(&self, no: PubNo) -> bool {
        self.once.contains(&no) || self.held.values().any(|held| *held == no)
    }
}

impl Simulation {
    /// The CONNACK of a persistent session leaves: its subscriptions are those that the cluster agreed.
    pub(crate) fn take_up(&mut self, conn: ConnNo, is_present: bool) {
        let c = self.conns[conn].client;
        let Some(kept) = &mut self.clients[c].kept else {
            return;
        };
        let tenure = self.conns[conn].tenure;
        if is_present != tenure.is_present {
            let text = format!("client {c} is told Session Present {is_present} on conn {conn}");
            return self.violate(Promise::AcknowledgedSurvives, &text);
        }
        let last = kept.last.filter(|(_, session)| *session == tenure.session);
        let has_ended = tenure.session != kept.session;
        if !has_ended {
            kept.last = Some((conn, tenure.session));
        }
        let Some((last, _)) = last else { return };
        if has_ended {
            // Its node does not know that yet, and sends what was in the queue.
            self.conns[conn].subs = self.conns[last]
                .subs
                .iter()
                .cloned()
                .map(Sub::ended)
                .collect();
            return;
        }
        self.counts.add("persistent session taken up");
        let key = &self.clients[c].key;
        let queues = self.truth().persistent_sessions();
        let number = queues.number(key);
        let agreed = number.and_then(|number| queues.get(number));
        let agreed = agreed.map_or(Vec::new(), |session| session.subscriptions.to_vec());
        // The old connection may be served still, on a node that does not know yet.
        let old = self.conns[last].subs.clone();
        for sub in old
            .iter()
            .filter(|sub| !sub.has_ended && sub.granted.is_some())
        {
            if !agreed.iter().any(|one| one.asked.as_str() == sub.text) {
                let text = format!("client {c} subscribed to {}, and nobody knows", sub.text);
                return self.violate(Promise::AcknowledgedSurvives, &text);
            }
        }
        // One that ended may still have messages in the queue.
        let mut subs: Vec<Sub> = old.into_iter().map(Sub::ended).collect();
        let live: Vec<Sub> = agreed
            .into_iter()
            .map(|one| self.agreed_sub(one, &subs))
            .collect();
        subs.extend(live);
        self.conns[conn].subs = subs;
    }

    /// The previous connection may have changed the subscriptions after this one took them up. This one's own changes follow those.
    pub(crate) fn inherit(&mut self, conn: ConnNo, agreed: &[PersistentSubscription]) {
        let record = &self.conns[conn];
        let is_same = |sub: &Sub, one: &PersistentSubscription| {
            (sub.text.as_str(), sub.qos, sub.no_local)
                == (one.asked.as_str(), one.qos, one.options.no_local)
        };
        let restored = || (record.subs.iter()).filter(|sub| sub.packet == 0 && !sub.has_ended);
        let ended = restored().filter(|sub| !agreed.iter().any(|one| is_same(sub, one)));
        let ended = Vec::from_iter(ended.map(|sub| sub.text.clone()));
        let added = agreed.iter().filter(|one| {
            !record.changed_filters.contains(one.asked.as_str())
                && !restored().any(|sub| is_same(sub, one))
        });
        let added = Vec::from_iter(added.map(|one| self.agreed_sub(one.clone(), &[])));
        for text in ended {
            self.end_sub(conn, &text, false);
        }
        self.conns[conn].subs.extend(added);
    }

    fn agreed_sub(&self, one: PersistentSubscription, old: &[Sub]) -> Sub {
        let text = one.asked.as_str().to_owned();
        let known = old
            .iter()
            .rev()
            .find(|sub| sub.text == text && sub.was_live);
        let interest = one.canonical.iter().chain(&one.aliased).cloned().collect();
        Sub {
            canonical: one.canonical,
            interest,
            qos: one.qos,
            no_local: one.options.no_local,
            packet: 0,
            floor: BTreeMap::new(),
            granted: known.and_then(|sub| sub.granted),
            has_suback_left: true,
            has_ended: false,
            is_replaced: false,
            was_live: false,
            text,
        }
    }

    /// What had no answer at QoS 2 is sent again [MQTT-4.4.0-1]; at QoS 1 this client gives up.
    pub(super) fn go_on_publishing(&mut self, c: ClientNo, conn: ConnNo) {
        let kept = self.clients[c].kept.as_mut();
        let Some(last) = kept.and_then(|kept| kept.publisher.replace(conn)) else {
            return;
        };
        if self.conns[last].tenure.session != self.conns[conn].tenure.session {
            if let Some(kept) = &mut self.clients[c].kept {
                kept.held.clear();
                kept.unanswered.clear();
            }
            return;
        }
        let unacked = self.conns[last].unacked.clone();
        let unreleased = self.conns[last].unreleased.clone();
        let mut bytes = Vec::new();
        for id in unreleased.keys().filter_map(|id| PacketId::new(*id)) {
            codec::encode_pubrel(&mut bytes, id);
        }
        let mut again: Vec<(PubNo, u16)> = unacked.iter().map(|(id, no)| (*no, *id)).collect();
        again.sort_unstable();
        for (no, id) in again {
            let kept = self.clients[c].kept.as_ref();
            if let Some(publish) = kept.and_then(|kept| kept.unanswered.get(&id)) {
                resend(&mut bytes, publish, self.conns[conn].version());
                self.conns[conn].unacked.insert(id, no);
                self.pubs[no].is_resent = true;
                self.pubs[no].resent_by.push(conn);
                self.counts
                    .add("message of QoS 2 sent again by another connection");
            }
        }
        self.conns[conn].unreleased = unreleased;
        if !bytes.is_empty() {
            self.client_sends(c, conn, bytes);
        }
    }

    /// The version that the client needs to send its messages again, if only one will do.
    pub(super) fn version_to_resend(&self, c: ClientNo) -> Option<Version> {
        let kept = self.clients[c].kept.as_ref()?;
        let last = &self.conns[kept.publisher?];
        let again = last
            .unacked
            .iter()
            .filter(|(id, _)| kept.unanswered.contains_key(id));
        let again: Vec<PubNo> = again.map(|(_, no)| *no).collect();
        if again.len() + last.unreleased.len() > self.p.limits.max_inbound_inflight.into() {
            return Some(Version::V3_1_1);
        }
        again
            .iter()
            .any(|no| !self.pubs[*no].metadata.sent.is_empty())
            .then_some(Version::V5)
    }

    /// A message came for a persistent session.
    pub(super) fn kept_got(&mut self, c: ClientNo, publish: &Publish<'_>) {
        let Some(no) = pub_of(publish.payload) else {
            return;
        };
        let Some(kept) = &mut self.clients[c].kept else {
            return;
        };
        if let (QoS::ExactlyOnce, Some(id)) = (publish.qos, publish.packet_id) {
            match kept.held.insert(id.value(), no) {
                Some(held) if held == no => return,
                Some(held) => {
                    let text = format!("client {c} gets p{no} as {id}, which is p{held} still");
                    return self.violate(Promise::AcknowledgedSurvives, &text);
                }
                None => {}
            }
        }
        kept.owed.remove(&no);
        if publish.qos != QoS::AtMostOnce && !publish.retain {
            self.check_kept(c, no, publish);
        }
    }
}

impl Sub {
    fn ended(self) -> Self {
        Self {
            was_live: !self.has_ended,
            has_ended: true,
            has_suback_left: true,
            ..self
        }
    }
}
