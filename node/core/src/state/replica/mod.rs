//! The state that all nodes agree on, and the commands that change it.
//!
//! The node's Raft state machine, or the simulation, owns a [`Replica`] and applies the entries of the log to it. The
//! result is a list of [`Effect`]s, the same on every node; `cluster/control` picks those that concern its own. Nothing
//! here may use a clock, randomness or the order of a hash table.

mod apply;
mod apply_bug;
mod backlogs;
mod clock;
mod command;
mod decode_error;
mod delayed_wills;
mod effect;
mod encode;
mod fan_out;
mod forecast;
mod format;
mod former_owners;
mod hash;
mod level;
mod nodes;
mod presence;
mod record_keys;
mod replay_batches;
mod retained_send;
mod session_grants;
mod session_limits;
mod session_owners;
mod snapshot;
mod space_limits;
mod state;

#[cfg(test)]
mod access_test;
#[cfg(test)]
mod apply_test;
#[cfg(test)]
mod change_test;
#[cfg(test)]
mod clock_test;
#[cfg(test)]
mod config_file_test;
#[cfg(test)]
mod cost_cases;
#[cfg(test)]
mod cost_state;
#[cfg(test)]
pub(crate) mod cost_test;
#[cfg(test)]
mod data_groups_test;
#[cfg(test)]
mod departures_test;
#[cfg(test)]
mod discards_test;
#[cfg(test)]
mod encode_test;
#[cfg(test)]
mod end_session_test;
#[cfg(test)]
mod format_test;
#[cfg(test)]
mod full_queues_test;
#[cfg(test)]
mod golden_test;
#[cfg(test)]
mod groups_test;
#[cfg(test)]
mod handover_test;
#[cfg(test)]
mod hash_test;
#[cfg(test)]
mod integrations_test;
#[cfg(test)]
mod persistent_test;
#[cfg(test)]
mod presence_test;
#[cfg(test)]
mod property_test;
#[cfg(test)]
mod random_log;
#[cfg(test)]
mod random_plan;
#[cfg(test)]
mod recorded_test;
#[cfg(test)]
mod retained_sends_test;
#[cfg(test)]
mod session_grants_test;
#[cfg(test)]
mod session_limits_test;
#[cfg(test)]
mod sessions_test;
#[cfg(test)]
mod spaces_test;
#[cfg(test)]
mod streams_test;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod token_test;

pub use apply_bug::ApplyBug;
pub use backlogs::SwitchDelay;
pub use command::{
    BackupFollower, ClaimOrder, ConnectDate, DatedClaim, FencedRelease, GrantedClaim,
};
pub use command::{
    Claim, Command, DeliveryPath, Entry, GroupJoin, Lane, LoggedPublish, Publisher, ReleaseTerms,
    SessionEnd, SessionEndKind, SessionExpiry, SessionRequest, SessionTerms, SessionUpdate,
    SpoolStamp, StoredWill,
};
pub use decode_error::Error;
pub use effect::{AppliedEntry, Delivery, Effect, Outcome, Refusal};
pub use forecast::Forecast;
pub use hash::StateHash;
pub use level::FeatureLevel;
pub use nodes::{Departure, NodeInfo};
pub use presence::Presence;
pub use session_owners::SessionOwner;
pub use space_limits::SpaceLimits;
pub use state::Replica;
