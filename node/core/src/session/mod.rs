//! The session of one connected client: its subscriptions, its unanswered messages, and what is sent to it.
//!
//! A shard owns all of this for each of its connections. The queue of a persistent session is not here but in
//! `state/persistent_sessions`; [`QueueDelivery`] knows how much of it was sent. Nothing here may know other sessions
//! or where messages come from.

mod connect_options;
mod control_packet;
mod fetched_contents;
mod fingerprint;
mod out_buf;
mod outbound;
mod packet_writer;
mod pool;
mod queue_delivery;
mod queue_order;
mod received_ids;
mod retained_cursor;
mod sent_window;
mod session_bug;
mod site;
mod subscription;
mod suspension;
#[cfg(test)]
mod suspension_test;
mod thin_vec;
mod topic_aliases;
mod unacked;
mod unanswered_publishes;
mod withheld_messages;

pub use connect_options::ConnectOptions;
pub use control_packet::{Acceptance, ControlPacket};
pub use fetched_contents::{Contents, MissingContents};
pub(crate) use fingerprint::{Fingerprint, Fingerprints, MessageContent};
pub use out_buf::OutBuf;
pub use outbound::SendOutcome;
pub(crate) use outbound::{DeliveredCounts, Outbound};
pub use packet_writer::EncodedPublish;
pub(crate) use packet_writer::PUMP_BYTES;
pub(crate) use packet_writer::{OutgoingPublish, PacketWriter, SkippedCounts};
pub use pool::Pool;
pub(crate) use queue_delivery::QueueDelivery;
pub(crate) use queue_order::SendTime;
pub(crate) use received_ids::ReceivedIds;
pub(crate) use retained_cursor::{Cursor, FilterAliases};
pub use session_bug::SessionBug;
pub(crate) use site::Site;
pub(crate) use subscription::{PendingFilter, RoutedFilter, Subscription, UnansweredSubscribe};
pub(crate) use suspension::ReadAccess;
pub(crate) use thin_vec::ThinVec;
pub(crate) use topic_aliases::TopicAliases;
pub(crate) use unacked::AwaitedAck;
pub use unacked::UnackedMessages;
pub use unanswered_publishes::PublishRefusal;
pub(crate) use unanswered_publishes::{PublishWait, Reply, UnansweredPublishes};
