//! One connection of a shard with what the shard remembers of it. Its parts change only themselves; what follows for
//! others is decided by the files beside this folder.

mod connection_quota;
mod delayed_messages;
mod path_history;
mod slow_session;
mod table;

use crate::{
    ids::{Epoch, SessionKey, SpaceId},
    protocol::{codec::QoS, reason::CloseReason},
    session::{
        Outbound, QueueDelivery, Subscription, ThinVec, UnansweredPublishes, UnansweredSubscribe,
    },
    state::catalog::TopicForm,
    time::Moment,
};

pub(super) use connection_quota::ConnectionQuota;
pub(super) use delayed_messages::{DelayedMessage, DelayedMessages, MessageSource};
pub(super) use path_history::{LoggedTail, PathDecision, PathHistory};
pub(super) use slow_session::SlowSession;
pub(super) use table::{ConnectionRef, Connections};

/// [`Connection::max_silence_ms`] of a client with keep-alive 0.
pub(super) const ANY_SILENCE: u32 = u32::MAX;

/// Where a connection is in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// It waits for its session.
    Claiming,
    /// It has its persistent session, whose subscriptions are asked for.
    Restoring,
    Live,
    /// The node drains: the client is not read, and gets the answers that are due before it is closed.
    Draining,
    /// As `Draining`, because the node has more than its share of the clients.
    Rebalancing,
    /// Its client sent DISCONNECT; it is closed once the log has that.
    Leaving,
    /// To be closed by the driver.
    Closing(CloseReason),
}

impl Phase {
    /// Why a connection is closed once it has its answers, if it is to be.
    pub(super) fn closes_answered(self) -> Option<CloseReason> {
        match self {
            Self::Draining => Some(CloseReason::Drain),
            Self::Rebalancing => Some(CloseReason::Rebalance),
            _ => None,
        }
    }
}

/// Why a connection is not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadPause {
    None,
    /// It has as many unanswered publishes as it may.
    Inflight,
    /// Its next publish needs a link that is above its bound, or a spool that takes no more.
    Link,
    /// Its next publish needs the log, which is behind; see [`super::log_credit`].
    Credit,
    /// Its next publish takes another path than earlier ones on the same topic, by links in place of the log or the other way
    /// round, and those have not arrived everywhere yet.
    Path,
    /// As `Path`, and the log has not even answered the earlier publishes.
    LogAnswer,
    /// A PUBLISH follows a SUBSCRIBE that is not answered; or as many SUBSCRIBEs or UNSUBSCRIBEs wait as may.
    Subscribe,
    /// Its device or space has published as much as it may.
    Rate,
    /// It has taken its session over, and the old connection has not finished; see [`super::handover`].
    Handover,
}

impl ReadPause {
    /// The others end by themselves, however slow the log is.
    pub(super) fn may_stall(self) -> bool {
        !matches!(self, Self::None | Self::Credit | Self::Handover)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Flag {
    /// It is in [`super::Outbox::dirty`].
    Dirty = 1,
    /// Deliveries are checked, because the client may not read all that it subscribes to; see [`super::client_access`].
    ChecksReads = 2,
    /// Another connection has taken its session; see [`super::handover`].
    TakenOver = 4,
    /// It was taken over, and has not been read to its end in time.
    Overdue = 8,
    /// It was taken over or has closed, and is held for too long, so it is read without its publishes.
    SkipsPublishes = 16,
    /// Its [`ReadPause::Link`] lasts until a full spool has room.
    HeldBySpool = 32,
    /// Its client has closed while it was not read.
    PeerClosed = 64,
    /// It has a subscription to a stream.
    ReadsStream = 128,
    /// Its socket has not taken all that it was last offered.
    Blocked = 256,
    /// Its client has published since its activity was last reported; see [`super::client_activity`].
    Published = 512,
    /// Its client has subscribed since then.
    Subscribed = 1024,
    /// It came too late for its persistent session. Its client resends at QoS 2 on the later connection, where a repeat is recognized.
    SkipsQos2 = 2048,
    /// Its queue and groups are next to fill its write buffer.
    QueueWaited = 4096,
    /// Its client has closed, and its pauses are limited; see [`super::closed_clients`].
    Hurried = 8192,
}

/// One connection and its session.
///
/// Publishers do not wait for one that is not read. A closing one has no subscriptions, no unanswered publishes, and is
/// not slow.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) key: SessionKey,
    /// A hash of the credential that the client logged in with: the connection ends when that is revoked. Another
    /// credential of the same principal has the same hash once in 2^32, which costs a reconnection.
    pub(super) credential: u32,
    pub(super) epoch: Epoch,
    /// The number of its space in [`super::subscription_index`].
    pub(super) space: u32,
    pub(super) phase: Phase,
    pub(super) pause: ReadPause,
    /// One bit for each [`Flag`].
    flags: u16,
    /// How long the client may be silent: one and a half keep-alives, or [`ANY_SILENCE`].
    pub(super) max_silence_ms: u32,
    pub(super) last_input: Moment,
    /// When the client last took something, or had taken all.
    pub(super) last_progress: Moment,
    /// The [`super::subscription_index`]'s version when a message last matched, and that match's best QoS + 1 by form.
    matched_version: u64,
    pub(super) best_qos_plus_one: [u8; TopicForm::ALL.len()],
    pub(super) unanswered: UnansweredPublishes,
    pub(super) outbound: Outbound,
    /// Grows and shrinks only through [`super::subscription_lookup`].
    pub(super) subscriptions: ThinVec<Subscription>,
    pub(super) next_number: u32,
    pub(super) subscribing: ThinVec<UnansweredSubscribe>,
    /// Some while the session is above its soft bound or stalled.
    pub(super) slow: Option<Box<SlowSession>>,
    pub(super) paths: Option<Box<PathHistory>>,
    pub(super) persistent: Option<Box<QueueDelivery>>,
    pub(super) delayed_messages: Option<Box<DelayedMessages>>,
    pub(super) quota: Option<Box<ConnectionQuota>>,
}

impl Connection {
    pub(super) fn new(
        key: SessionKey,
        credential: u32,
        space: u32,
        max_silence_ms: u32,
        outbound: Outbound,
        now: Moment,
    ) -> Self {
        Self {
            key,
            credential,
            epoch: Epoch::default(),
            space,
            phase: Phase::Claiming,
            pause: ReadPause::None,
            flags: 0,

            max_silence_ms,
            last_input: now,
            last_progress: now,
            matched_version: 0,
            best_qos_plus_one: [0; TopicForm::ALL.len()],
            unanswered: UnansweredPublishes::default(),
            outbound,
            subscriptions: ThinVec::default(),
            next_number: 0,
            subscribing: ThinVec::default(),
            slow: None,
            paths: None,
            persistent: None,
            delayed_messages: None,
            quota: None,
        }
    }

    pub(super) fn is_held_by_spool(&self) -> bool {
        self.pause == ReadPause::Link && self.has(Flag::HeldBySpool)
    }

    /// A takeover has its own limits.
    pub(super) fn is_hurried(&self) -> bool {
        self.has(Flag::Hurried) && self.phase == Phase::Live && !self.has(Flag::TakenOver)
    }

    #[inline]
    pub(super) fn has(&self, flag: Flag) -> bool {
        self.flags & flag as u16 != 0
    }

    #[inline]
    pub(super) fn set(&mut self, flag: Flag, is_set: bool) {
        self.flags = self.flags & !(flag as u16) | if is_set { flag as u16 } else { 0 };
    }

    pub(super) fn space_id(&self) -> SpaceId {
        self.key.principal.space
    }

    /// Whether it got a successful CONNACK and is not closing.
    pub(super) fn is_accepted(&self) -> bool {
        matches!(
            self.phase,
            Phase::Live | Phase::Draining | Phase::Rebalancing
        )
    }

    /// Whether it has had a shared subscription; see [`super::groups`].
    #[inline]
    pub(super) fn is_member(&self) -> bool {
        self.outbound.has_groups()
    }

    /// Whether an acknowledgement may let something be sent, or confirmed to a publisher.
    #[inline]
    pub(super) fn may_have_waiting_output(&self) -> bool {
        self.outbound.waiting() > 0
            || self.slow.is_some()
            || self
                .persistent
                .as_ref()
                .is_some_and(|queue| queue.has_unsent())
            || self.is_member()
            || self.has(Flag::ReadsStream)
    }

    pub(super) fn is_closing(&self) -> bool {
        matches!(self.phase, Phase::Leaving | Phase::Closing(_))
    }

    /// Notes that a subscription matches a message; whether it is the first one of this session.
    #[inline]
    pub(super) fn add_match(&mut self, version: u64, form: TopicForm, qos: QoS) -> bool {
        let is_first = self.matched_version != version;
        if is_first {
            self.matched_version = version;
            self.best_qos_plus_one = Default::default();
        }
        let best_qos_plus_one = &mut self.best_qos_plus_one[form as usize];
        *best_qos_plus_one = (*best_qos_plus_one).max(qos.bits() + 1);
        is_first
    }

    /// Whether the client has all answers to its publishes and subscriptions.
    pub(super) fn is_answered(&self) -> bool {
        self.unanswered.is_empty() && self.subscribing.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_stays_small() {
        // each idle client has one; allocators round 320 up to itself, and what is above to 384
        let size = size_of::<Connection>();
        assert!(size <= 320, "{size}");
    }
}
