//! The clients of tenants: publishers, and subscribers with one subscription each.
//!
//! Like most real clients, a subscriber subscribes only after a CONNACK or a refusal. If a node drops its subscription in
//! silence, it gets nothing more.

use mainstay_core::protocol::codec::{self, Packet, Publish, QoS, SubackCode, SubscriptionOptions};

use crate::{
    client::ClientNo,
    conn::{ConnNo, acceptance, pub_of},
    invariant::accounting::LedgerNo,
    simulation::Simulation,
    tenants::{Habit, editor::AccountNo},
    trace::note,
};

#[derive(Clone, Copy, Debug)]
pub(crate) struct User {
    pub(super) account: AccountNo,
    /// `None` for a publisher.
    pub(crate) ledger: Option<LedgerNo>,
    habit: Habit,
    subscription: Subscription,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subscription {
    Missing,
    Requested,
    Granted,
}

impl User {
    pub(super) fn new(account: AccountNo, ledger: Option<LedgerNo>, habit: Habit) -> Self {
        Self {
            account,
            ledger,
            habit,
            subscription: Subscription::Missing,
        }
    }

    /// Whether it has the subscription that it wants, if any.
    pub(crate) fn is_subscribed(self) -> bool {
        self.ledger.is_none() || self.subscription == Subscription::Granted
    }
}

impl Simulation {
    pub(crate) fn user_turn(&mut self, c: ClientNo, conn: ConnNo, user: User) {
        self.subscribe_if_missing(c, conn);
        match self.rng.below(100) {
            0..=59 if user.ledger.is_none() => self.client_publishes(c, conn),
            60..=61 if user.ledger.is_none() => self.client_reconnects(c, conn),
            0..=29 if user.habit == Habit::MostlyOffline && user.is_subscribed() => {
                self.client_closes(c, conn, true);
                self.clients[c].returns_at = self.now + self.rng.within(2_000, 20_000);
            }
            draw @ 80..=81 => self.client_closes(c, conn, draw == 80),
            82..=83 if user.ledger.is_some() => self.clients[c].is_slow = true,
            84..=89 => self.clients[c].is_slow = false,
            draw @ 90..=92 => self.set_lazy(c, draw == 90),
            _ => {}
        }
    }

    /// A turn while all heals. `must_publish`: the stage waits for a PUBACK of each publisher.
    pub(crate) fn user_heals(&mut self, c: ClientNo, conn: ConnNo, must_publish: bool) {
        self.subscribe_if_missing(c, conn);
        let client = &mut self.clients[c];
        client.has_suback = client.user.is_some_and(User::is_subscribed);
        client.has_puback |= client.topics.is_empty();
        if must_publish && !client.has_puback && self.rng.chance(1, 4) {
            self.client_publishes(c, conn);
        }
    }

    fn subscribe_if_missing(&mut self, c: ClientNo, conn: ConnNo) {
        let Some(User {
            ledger: Some(ledger),
            subscription: Subscription::Missing,
            ..
        }) = self.clients[c].user
        else {
            return;
        };
        self.set_subscription(c, Subscription::Requested);
        let packet = self.clients[c].packet();
        let filters = [(self.ledgers[ledger].text, QoS::AtLeastOnce)];
        let (mut bytes, options) = (Vec::new(), SubscriptionOptions::default());
        match self.conns[conn].is_mqtt5() {
            true => codec::encode_subscribe5(&mut bytes, packet, &filters, options),
            false => codec::encode_subscribe(&mut bytes, packet, &filters),
        }
        .expect("it is short");
        note!(self, "client {c} subscribes to {filters:?} on conn {conn}");
        self.client_sends(c, conn, bytes);
    }

    fn set_subscription(&mut self, c: ClientNo, subscription: Subscription) {
        if let Some(user) = &mut self.clients[c].user {
            user.subscription = subscription;
        }
    }

    /// Returns whether the packet needs no further handling.
    pub(crate) fn user_got(&mut self, c: ClientNo, conn: ConnNo, packet: &Packet<'_>) -> bool {
        let Some(user) = self.clients[c].user else {
            return false;
        };
        match (packet, user.ledger) {
            (Packet::Connack(_) | Packet::Connack5(_), _) => {
                if let Some(is_present) = acceptance(packet)
                    && (!is_present || !user.is_subscribed() || self.rng.chance(1, 3))
                {
                    self.set_subscription(c, Subscription::Missing);
                }
                return false;
            }
            (Packet::Suback(suback), Some(ledger)) => {
                if suback
                    .codes()
                    .all(|code| matches!(code, SubackCode::Granted(_)))
                {
                    self.set_subscription(c, Subscription::Granted);
                    self.note_subscribed(ledger, c);
                } else {
                    self.counts.add("subscription of a user refused");
                    self.set_subscription(c, Subscription::Missing);
                }
            }
            (Packet::Publish(publish), Some(ledger)) => {
                self.user_receives(c, conn, ledger, publish)
            }
            (Packet::NegativeAck(ack), None) => {
                self.counts.add("publish of a user refused");
                let id = ack.packet_id.value();
                self.conns[conn].unacked.remove(&id);
            }
            _ => return false,
        }
        true
    }

    fn user_receives(&mut self, c: ClientNo, conn: ConnNo, no: LedgerNo, publish: &Publish<'_>) {
        if let Some(message) = pub_of(publish.payload) {
            self.note_delivered(no, message);
        }
        if let Some(id) = publish.packet_id {
            self.client_owes(c, conn, codec::encode_puback, id);
        }
    }
}
