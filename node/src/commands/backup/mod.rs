//! Saves the state of a cluster to a file or continuously to an archive, checks such a backup, and makes a new cluster of it, or of what one node has.
//!
//! Called by `cli`. The state comes from a running node, by its local socket or its API (`api::services::backup`); a restore needs no running node.

mod archive;
mod create;
mod destination;
mod encryption;
mod error;
mod folder;
mod follow;
mod load;
mod progress;
mod recover;
mod store;
mod stored;

pub(crate) use create::{CreatedBackup, StateStream};
pub(crate) use error::Error;
pub(crate) use load::{BackupSummary, RestoredBackup};
pub(crate) use recover::{
    RecoveredNode, ask_others, check_all_gone, check_groups, recover, resume_recovery,
};
pub(crate) use stored::{StoredBackup, fetch, list};

pub(crate) use self::{
    archive::{Archive, Selection, TimeRange, wall_time},
    create::create,
    encryption::Keys,
    follow::{FollowOptions, follow},
    load::{clean_up_on_signal, restore, verify},
    store::is_url,
};
