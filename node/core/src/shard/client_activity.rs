//! Reports to the driver what clients do, for connection logs and for the times of devices' activity.
//!
//! A device that publishes or subscribes is reported at most once a second.

use crate::{
    ids::{Actor, Epoch, Principal, SessionKey, SpaceId},
    protocol::topic::TopicFilter,
    session::PublishRefusal,
    shard::{
        ProtocolViolation, Scope, Shard,
        connection::{Connection, Flag},
    },
    time::Moment,
};

/// Between two reports of one connection.
const INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);
/// Reports in one call: some hundred microseconds if each has a subscriber. More follow in the next round.
const REPORTS: usize = 512;

/// Something that a connection did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientActivity {
    /// It has its session.
    Connected { slot: u32 },
    /// See [`crate::state::replica::Effect::DeviceOffline`].
    DeviceOffline(Principal),
    /// The presence of a device has changed since this shard reported its disconnect.
    DeviceChanged(Principal),
    /// A device published or subscribed within the last second.
    Used {
        slot: u32,
        published: bool,
        /// It subscribed or unsubscribed.
        subscribed: bool,
    },
    /// A client has no right to these filters.
    SubscribeRefused {
        slot: u32,
        /// As the client wrote them.
        filters: Vec<String>,
    },
    /// The first filter of a SUBSCRIBE that was refused neither for a permission nor at the limit of subscriptions.
    FilterUnusable {
        slot: u32,
        /// As the client wrote it.
        filter: String,
        reason: &'static str,
    },
    /// A client of a registry was granted `#`, which matches only aliased topics there.
    SubscribedToAliases { slot: u32 },
    /// These filters are above [`crate::limits::Limits::max_subscriptions`].
    TooManySubscriptions {
        slot: u32,
        /// As the client wrote them.
        filters: Vec<String>,
    },
    /// The client is not read for a while, because it or its space publishes more than it may. At most once a minute.
    Throttled { slot: u32, scope: Scope },
    /// There are as many persistent sessions as there may be; the connection ends.
    SessionRefused { slot: u32 },
    /// A message was to be retained, and the client's space retains as much as it may. At QoS 0 it was dropped, above that the
    /// connection ends.
    RetainedFull { slot: u32 },
    /// A client has no right to publish to this topic; the connection ends.
    PublishDenied {
        slot: u32,
        /// As the client wrote it.
        topic: String,
    },
    /// A user may not publish to this topic; the message was acknowledged and dropped, as its broker is set to.
    PublishIgnored {
        slot: u32,
        /// As the client wrote it.
        topic: String,
    },
    /// An MQTT 5 client's message was refused with a reason code; the connection stays.
    PublishRefused {
        slot: u32,
        /// As the client wrote it.
        topic: String,
        why: PublishRefusal,
    },
    /// The will of a CONNECT was dropped; the client is accepted without it.
    WillDropped {
        slot: u32,
        /// As the client wrote it.
        topic: String,
        why: PublishRefusal,
    },
    /// A subscription needs the `$SYS` statistics of a broker: at once, or at their next interval.
    StatisticsWanted { space: SpaceId, is_urgent: bool },
    /// A client broke a rule; the connection ends.
    RuleBroken {
        slot: u32,
        breach: ProtocolViolation,
    },
    /// The connection of a device has ended. A monitoring message that is published before the round ends precedes those of its
    /// next connection.
    Releasing { slot: u32 },
    /// It has its first stream reader, which would fill any buffer of its socket ahead of live messages.
    ReadsStream { slot: u32 },
    /// A stream reader waits, ends or misses messages. Its connection may be gone by now.
    StreamNotice {
        /// With the filter as the client wrote it.
        reader: Box<(SessionKey, TopicFilter)>,
        text: String,
        is_gap: bool,
    },
}

impl Shard {
    /// The principal of a connection, until that is forgotten.
    pub fn principal(&self, slot: u32) -> Option<Principal> {
        self.connections
            .get(slot)
            .map(|connection| connection.key.principal)
    }

    /// The claim of a connection, until that is forgotten.
    pub fn epoch(&self, slot: u32) -> Option<Epoch> {
        let connection = self.connections.get(slot);
        connection.map(|connection| connection.epoch)
    }

    /// None while the shard has no table.
    pub fn catalog(&self) -> Option<&crate::state::catalog::Catalog> {
        self.cluster.catalog()
    }

    /// Notes that a client published or subscribed.
    #[inline]
    pub(super) fn note_activity(&mut self, now: Moment, slot: u32, published: bool) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let is_first = !connection.has(Flag::Published) && !connection.has(Flag::Subscribed);
        connection.set(
            if published {
                Flag::Published
            } else {
                Flag::Subscribed
            },
            true,
        );
        if is_first && is_device(connection) {
            let of = self.connections.reference(slot);
            self.schedule.activity.push_back((now + INTERVAL, of));
        }
    }

    pub(super) fn report_due_activity(&mut self, now: Moment) {
        for _ in 0..REPORTS {
            let Some((_, of)) = self.schedule.activity.pop_front_if(|(due, ..)| *due <= now) else {
                return;
            };
            let Some(connection) = self.connections.find(of) else {
                continue;
            };
            let used = take_activity(connection);
            if !connection.is_closing() {
                self.report_activity(of.slot, used);
            }
        }
    }

    /// Reports what a client whose connection ends did within the last second.
    pub(super) fn report_last_activity(&mut self, slot: u32) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let used = take_activity(connection);
        if used != [false; 2] && is_device(connection) {
            self.report_activity(slot, used);
        }
    }

    pub(super) fn report_activity(&mut self, slot: u32, [published, subscribed]: [bool; 2]) {
        self.outbox.notes.push(ClientActivity::Used {
            slot,
            published,
            subscribed,
        });
    }
}

fn take_activity(connection: &mut Connection) -> [bool; 2] {
    [Flag::Published, Flag::Subscribed].map(|flag| {
        let is_set = connection.has(flag);
        connection.set(flag, false);
        is_set
    })
}

pub(super) fn is_device(connection: &Connection) -> bool {
    matches!(connection.key.principal.actor, Actor::Device(_))
}
