//! Creates a new cluster from a backup, or from the data of one survivor.
//!
//! Called by `commands::backup` on a data directory that no node uses.

mod former_members;
mod restore;
mod survivor;

#[cfg(test)]
mod recovery_test;

pub use former_members::{FormerMember, Presence, ask_former_members};
pub use restore::{Restore, RestoreError};
pub use survivor::{Recovery, RecoveryError, SurvivingGroup, Survivor};
