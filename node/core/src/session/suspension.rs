//! How the queue of a persistent session waits while the rules would refuse one of its subscriptions.
//!
//! A rule that is wrong for a minute must delete no backlog. So the messages of that subscription stay in the queue. If the session
//! has other subscriptions, the connection *withholds* such messages: they take places in the send window without being sent, and
//! later messages pass them. After a change of rules or subscriptions, the connection goes through them again, in order.

use std::time::Duration;

use crate::time::ClusterTime;

/// How long other subscriptions wait behind more messages than a connection can withhold. The surplus is then dropped, since the
/// rule may be meant to stay.
const MAX_BLOCKING: Duration = Duration::from_secs(10 * 60);

/// What the rules say about a queued message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadAccess {
    Allowed,
    /// The rules deny its topic, but would still grant its subscriptions.
    Denied,
    /// The rules would refuse its subscription, and no later message has to pass it.
    Suspended,
    /// The rules would refuse its subscription, but grant another one.
    SuspendedBesideOthers,
}

/// A connection has this state from its first suspended message on.
#[derive(Debug, Default)]
pub(super) struct Suspension {
    /// The position of a message at which the queue has stopped, and until when. Its content need not be read again meanwhile.
    stop: Option<(u64, ClusterTime)>,
    /// When the queue first stopped in front of other subscriptions.
    blocking_since: Option<ClusterTime>,
    /// Nothing is sent until only withheld messages are left in the send window.
    pub(super) is_rewinding: bool,
    /// Where the connection was before it went back.
    pub(super) passed_below: u64,
    pub(super) widening: Widening,
}

/// The request for a send window that has room for withheld messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Widening {
    #[default]
    Unneeded,
    Due,
    Requested,
}

impl Suspension {
    pub(super) fn is_stopped_at(&self, position: u64, time: ClusterTime) -> bool {
        self.stop
            .is_some_and(|(at, until)| at == position && time < until)
    }

    pub(super) fn stop_at(&mut self, position: u64) {
        self.stop = Some((position, ClusterTime(u64::MAX)));
    }

    /// Stops in front of other subscriptions. Returns `false` once those have waited for [`MAX_BLOCKING`].
    pub(super) fn block_at(&mut self, position: u64, time: ClusterTime) -> bool {
        let until = *self.blocking_since.get_or_insert(time) + MAX_BLOCKING;
        self.stop = Some((position, until));
        time < until
    }

    pub(super) fn recheck(&mut self) {
        (self.stop, self.is_rewinding) = (None, true);
    }

    /// New rules may be another mistake, which gets its own time.
    pub(super) fn handle_new_rules(&mut self) {
        self.blocking_since = None;
        self.recheck();
    }
}
