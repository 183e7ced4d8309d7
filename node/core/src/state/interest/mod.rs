//! Which nodes have connected subscribers for which canonical filter.
//!
//! Only apply changes it. The routing tables of all nodes are built from it. It knows no shards and no sessions.

#[expect(
    clippy::module_inception,
    reason = "a file has the name of its one main type"
)]
mod interest;

pub(crate) use interest::Interest;
pub use interest::InterestAddition;
