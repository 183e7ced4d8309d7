//! Appends published messages to the spools of shared subscriptions and integrations.

mod blocks;
mod tracked;

pub use blocks::Original;
pub(super) use blocks::{AppendWaiter, Appends, GroupPublish, Origin, PublishSource};
pub(super) use tracked::TrackedAppends;
