//! The groups of shared subscriptions: their members, the node that dispatches their messages, and which topics they take.
//!
//! Only apply changes them. Their messages are in [`super::spools`]. Shards keep a clone in their routing table, so
//! nothing here may refer to messages.

mod admission;
mod group;
#[expect(
    clippy::module_inception,
    reason = "a file has the name of its one main type"
)]
mod groups;

pub(crate) use admission::JoinDenial;
pub use group::{
    Group, GroupName, GroupSubscription, LoginKind, Member, MemberAddress, MemberConnection,
};
pub use groups::{GroupCounts, Groups, Record};
