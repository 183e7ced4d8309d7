//! Saves the whole state of a cluster to a file, checks such a file, and makes a new cluster of it, or of what one node has.
//!
//! Called by `cli`. The state comes from a running node, by its local socket or its API (`api::services::backup`); a restore needs no running node.

mod create;
mod destination;
mod error;
mod folder;
mod load;
mod recover;
mod stored;

pub use create::{CreatedBackup, StateStream, create};
pub use destination::Keep;
pub use error::Error;
pub use load::{BackupSummary, RestoredBackup, restore, restore_paused, verify};
pub use recover::{
    RecoveredNode, ask_others, check_all_gone, check_groups, recover, resume_recovery,
};
pub use stored::{StoredBackup, fetch, list};
