//! What the cluster keeps of one persistent session beside its queue.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{
    ids::SessionKey,
    limits::Limits,
    protocol::codec::{PacketId, QoS},
    state::persistent_sessions::{
        PersistentSubscription, SessionFilters,
        subscription_changes::{Place, SubscriptionChange},
    },
    time::WallTime,
};

/// The bounds of a session. Apply must not look at settings, so each node puts its own into the log
/// ([`crate::state::replica::Command::LimitSessions`]). Before [`crate::state::replica::FeatureLevel::SESSION_LIMITS`] a session has
/// those of the node that its client last connected to.
///
/// Stored in each claim by the position of its fields, so it cannot get another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionLimits {
    /// Seconds without a connection after which it ends.
    pub expiry_secs: u32,
    /// Messages in its queue.
    pub messages: u32,
    /// Bytes in its queue.
    pub bytes: u64,
    /// Persistent sessions of its space, this one included.
    pub space_sessions: u32,
    /// Bytes in all queues of its space.
    pub space_bytes: u64,
}

impl SessionLimits {
    /// How many messages and bytes of suspended subscriptions a connection may withhold. They stay in the send window, which has
    /// half of the queue at most, and whose packet identifiers must stay below those of groups.
    pub(crate) fn max_withheld(&self) -> (u32, u64) {
        const MAX_MESSAGES: u32 = 8_000;
        (MAX_MESSAGES.min(self.messages / 4), self.bytes / 4)
    }

    /// Those in the settings of a node.
    pub fn of(limits: &Limits) -> Self {
        let seconds = limits.session_expiry.as_secs();
        Self {
            expiry_secs: u32::try_from(seconds).unwrap_or(u32::MAX),
            messages: limits.queue_messages,
            bytes: limits.queue_bytes,
            space_sessions: limits.space_sessions,
            space_bytes: limits.space_queue_bytes,
        }
    }

    /// The larger one of each bound.
    pub(crate) fn largest(self, other: Self) -> Self {
        Self {
            expiry_secs: self.expiry_secs.max(other.expiry_secs),
            messages: self.messages.max(other.messages),
            bytes: self.bytes.max(other.bytes),
            space_sessions: self.space_sessions.max(other.space_sessions),
            space_bytes: self.space_bytes.max(other.space_bytes),
        }
    }
}

/// How messages above QoS 0 come to a session: by links for a subscription at QoS 0, else from its queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryPaths {
    links: bool,
    queue: bool,
}

impl DeliveryPaths {
    /// That of a subscription.
    pub fn of(qos: QoS) -> Self {
        let links = qos == QoS::AtMostOnce;
        Self {
            links,
            queue: !links,
        }
    }

    pub fn and(self, other: Self) -> Self {
        Self {
            links: self.links || other.links,
            queue: self.queue || other.queue,
        }
    }

    /// Whether they are both.
    pub(crate) fn are_both(self) -> bool {
        self.links && self.queue
    }
}

/// The end of a session that has lost its connection, until the cluster's clock takes its next step: only then its time begins.
pub(super) const NOT_BEGUN: WallTime = WallTime(0);

/// A persistent session, but for its queue: that changes with each message, and is copied for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PersistentSession {
    pub key: Arc<SessionKey>,
    /// Its subscriptions, in no order.
    pub subscriptions: Arc<Vec<PersistentSubscription>>,
    /// SUBSCRIBEs and UNSUBSCRIBEs that the log has answered, refused ones too.
    pub answered: u64,
    /// How its messages have come to it since it began.
    pub paths: DeliveryPaths,
    /// The last changes of its subscriptions; empty unless messages came by links and from the queue.
    pub changes: OrdMap<Place, Arc<SubscriptionChange>>,
    /// Below this position a message may have been sent by an earlier owner: sent again it carries DUP [MQTT-3.3.1-1].
    pub sent: u64,
    /// The part below `sent` that no connection has reported as sent.
    pub(super) unreported: Option<Box<Unreported>>,
    /// Packet identifiers of the client's QoS 2 messages that were taken and not released.
    pub received: OrdSet<PacketId>,
    /// When it ends, if it has no connection: by the cluster's clock (see `expiry`), in nanoseconds, and before there was one by time
    /// of day. [`NOT_BEGUN`] until its time begins.
    pub expires_at: Option<WallTime>,
    /// The Session Expiry Interval of its last connection. `None` after one of MQTT 3.1.1: the limit applies.
    pub expiry_secs: Option<u32>,
}

impl PersistentSession {
    /// Seconds without a connection after which it ends, given the limit.
    pub(super) fn expiry_within(&self, limit: u32) -> u32 {
        self.expiry_secs.map_or(limit, |own| own.min(limit))
    }

    pub(super) fn takes(&self) -> SessionFilters {
        SessionFilters {
            now: Arc::clone(&self.subscriptions),
            changes: self.changes.clone(),
        }
    }
}

/// The position in the release of a connection that has passed over messages without sending them.
pub(crate) const UNKNOWN_POSITION: u64 = u64::MAX;

/// The positions from `from` to below [`PersistentSession::sent`]. Stored by the position of its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unreported {
    pub(super) from: u64,
    /// [`PersistentSession::sent`] without the last connection, whose report can still come in a handover.
    pub(super) sent_before: u64,
}

impl PersistentSession {
    /// Below this position, the delivery of the messages is known to have begun.
    pub(super) fn begun(&self) -> u64 {
        self.unreported.as_ref().map_or(self.sent, |one| one.from)
    }

    /// To be called after `sent` has changed.
    pub(super) fn set_unreported(&mut self, from: u64, sent_before: u64) {
        self.unreported = (from < self.sent).then(|| Box::new(Unreported { from, sent_before }));
    }
}
