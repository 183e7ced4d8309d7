//! Persistent sessions (clean session 0): their subscriptions and their queues of messages.
//!
//! Only apply changes them. Control reads them, and the shard of a client reads its queue through a [`Backlog`]. A
//! message is in memory once, however many queues have it; a queue takes eight bytes for it, and equal queues are
//! shared. Nothing here may depend on the settings of a node, since all nodes must have the same queues.

mod backlog;
mod block;
mod changed_limits;
mod deliveries;
mod delivery_state;
mod enqueue;
mod entry;
mod expired_messages;
mod expiry;
mod held_messages;
mod login_share;
mod message;
mod message_counts;
mod packet_ids;
mod persistent_session;
mod queued_filters;
mod reference;
mod restore;
mod session_queue;
mod sessions;
mod shared_queues;
mod subscription;
mod subscription_changes;
mod subscriptions;
mod tick;
mod unreported;

#[cfg(test)]
mod model_test;
#[cfg(test)]
mod sessions_test;

pub use backlog::Backlog;
pub(crate) use changed_limits::LimitBatch;
pub(crate) use delivery_state::RetainedScan;
pub use delivery_state::{DeliveryState, Unacknowledged};
pub(crate) use enqueue::ReceivingSession;
pub use entry::QueueEntry;
pub(crate) use message::topic_hash;
pub use message::{Content, ContentReadError, ContentStore, Message};
pub use message_counts::Counts;
pub(crate) use packet_ids::PacketIds;
pub(crate) use persistent_session::UNKNOWN_POSITION;
pub use persistent_session::{PersistentSession, SessionLimits, Unreported};
pub use queued_filters::{Match, QueuedFilter};
pub(crate) use restore::Messages;
pub use restore::Record;
pub use session_queue::{SessionQueue, Usage};
pub use sessions::PersistentSessions;
#[cfg(test)]
pub(crate) use sessions::SessionStart;
#[cfg(test)]
pub(crate) use sessions::TooManySessions;
pub use subscription::{PersistentSubscription, SessionNumber};
pub use subscription_changes::SessionFilters;

/// How many messages a client may leave unacknowledged, unless its claim asks for more. Apply never drops one of these from a
/// full queue. With the feature `plant` it is small, so that the few messages of a simulation reach it.
pub const WINDOW: u64 = if cfg!(feature = "plant") { 8 } else { 128 };
