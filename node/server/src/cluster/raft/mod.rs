//! The consensus: openraft over `raft_log` and `cluster::transport`, behind our own types.
//!
//! Only this module imports openraft; `commands::serve` starts it, control's driver holds its [`RaftHandle`] and takes from its
//! [`ControlFeeds`]. It owns the replica. What a command means is core's business: here it is bytes that are applied.
//!
//! The files of this directory are the openraft adapter, which runs the metadata log and each replica of a data group (`group`).
//! `chunks`, `consistency`, `data_groups`, `membership` and `recovery` build on it.

mod appender;
mod apply_cost;
mod apply_lags;
mod chunks;
mod clocks;
mod clones;
mod codec;
mod commits;
mod committed_log;
mod compaction;
mod consistency;
mod data_directory;
mod data_groups;
mod disk;
mod entry_stream;
mod entry_sums;
mod erasure;
mod followers;
mod group;
mod group_directories;
mod group_routes;
mod group_view;
mod guard;
mod handle;
mod latency;
mod log_end;
mod log_reader;
mod log_store;
mod machine;
mod markers;
mod member_places;
mod membership;
mod memory;
pub mod metrics;
mod missing_node;
mod network;
mod node_file;
mod pod_seeds;
mod proposals;
mod quorum;
mod recovery;
mod service;
mod settings;
mod shared;
mod shared_node;
mod shared_state;
mod slow_leader;
mod slow_leader_report;
mod snapshot;
mod snapshot_receiver;
mod start;
mod start_error;
mod startup_check;
mod status;
mod tick_pause;
mod types;
mod upkeep;
mod wire;

#[cfg(test)]
mod data_groups_test;
#[cfg(test)]
mod log_store_test;
#[cfg(test)]
mod raft_test;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod spool_testing;
#[cfg(test)]
mod spools_test;
#[cfg(test)]
pub(crate) mod testing;

use std::sync::Arc;

use crate::storage::raft_log::{Reader, Snapshots};

pub(crate) use appender::ProposeError;
pub use chunks::check::ChunkCheck;
pub use consistency::{
    CheckResult, MemberResult, Verdict, VerifyError, metrics as consistency_metrics,
};
pub use data_groups::states::ReplicaContents;
pub use disk::MinFree;
pub use group_view::GroupView;
pub use handle::RaftHandle;
pub use log_reader::LogReader;
#[cfg(test)]
pub(crate) use log_store::LogStore;
pub use machine::{AppliedRun, PrepareInstall};
pub use membership::{LastHeard, MemberDetails, RemovalError, TooOld};
pub use memory::MemoryLimit;
pub use missing_node::MissingNode;
pub use node_file::{NodeFile, NodeFileError};
pub use pod_seeds::PodSeeds;
pub use quorum::NoQuorum;
pub use recovery::Replay;
pub use recovery::{
    FormerMember, Presence, Recovery, RecoveryError, Restore, RestoreError, SurvivingGroup,
    Survivor, ask_former_members,
};
pub use service::RaftService;
pub use settings::Settings;
pub use shared_node::{GroupEvent, IncomingRenewal};
pub(crate) use shared_state::SharedState;
pub use start::{ControlFeeds, Starter, feeds};
pub use start_error::StartError;
pub use status::{Member, Status, VotingRole};
#[cfg(test)]
pub(crate) use types::LogId;
#[cfg(test)]
pub(crate) use types::Payload;
#[cfg(test)]
pub(crate) use types::Vote;
pub use types::{LogEntry, TypeConfig};

/// A running group, as the service and the handle need it. The node lists its groups, and each refers to the node.
struct RaftGroup {
    shared: Arc<shared::SharedRaft>,
    consistency: Arc<consistency::Consistency>,
    /// Only of a data group.
    health: data_groups::replica_health::ReplicaHealth,
    log: Reader,
    snapshots: Snapshots,
    /// One snapshot is received at a time: a second would write the same file, and be of no use.
    installing: tokio::sync::Mutex<()>,
}

impl RaftGroup {
    fn silent_members(&self) -> Vec<u64> {
        data_groups::replica_health::silent_members(&self.shared)
    }

    fn new(
        shared: Arc<shared::SharedRaft>,
        consistency: Arc<consistency::Consistency>,
        log: Reader,
        snapshots: Snapshots,
    ) -> Self {
        Self {
            shared,
            consistency,
            health: data_groups::replica_health::ReplicaHealth::default(),
            log,
            snapshots,
            installing: tokio::sync::Mutex::default(),
        }
    }
}
