//! Who of the members of the Raft group votes, and who is dropped from it: the leader's decisions, from plain values.
//!
//! The leader's node, or the simulation, calls [`plan()`] about once a second, makes the one change that it gives, and calls
//! again. So each change is decided from what the one before has led to. Nothing here may look at a clock or a setting.
//! [`Placement`] does the same for the replicas of data groups.

mod logs;
mod member_state;
mod placement;
mod placement_warnings;
mod plan;

#[cfg(test)]
mod placement_test;
#[cfg(test)]
mod plan_test;

pub use logs::LogVoters;
pub use member_state::{ANSWERS_WITHIN, MemberState, Policy, ordinal};
pub use placement::{GroupCount, Placement};
pub use plan::{MembershipChange, plan, removal_objection};
