//! Retained messages, one for each topic; those of permanent topics too.
//!
//! Only apply changes the [`RetainedStore`]. Control gives the shards [`RetainedMatches`] for new subscriptions, which
//! later changes do not reach.

mod all_spaces;
mod bridge_states;
mod retained_limits;
mod space_retained;

mod search;

pub(crate) use all_spaces::RetainedStore;
pub use bridge_states::{BridgeIndex, BridgeStates};
pub use retained_limits::RetainedLimits;
pub(crate) use search::visit_cost;
pub use space_retained::{RetainedMatches, RetainedMessage, SpaceRetained};
