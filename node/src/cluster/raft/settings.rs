//! How the consensus runs: what an operator sets, and openraft's configuration made of it.

use std::{path::PathBuf, sync::Arc, time::Duration};

use mainstay_core::cluster::membership::Policy;
use openraft::{Config, ConfigError, SnapshotPolicy};

use super::{disk::MinFree, pod_seeds::PodSeeds};
use crate::cluster::transport::Endpoint;

/// Between two heartbeats of the leader, in milliseconds.
const HEARTBEAT: u64 = 150;
/// Without a heartbeat for a time between these (and the leader's lease, which is the longer one), a voter asks
/// to be elected, in milliseconds.
const ELECTION: (u64, u64) = (400, 600);
/// Entries in one append: at 64 KiB each, a megabyte.
const APPEND_ENTRIES: u64 = 16;
/// A snapshot of gigabytes over a slow network takes minutes; a dead peer is noticed by the connection.
const SNAPSHOT_TIMEOUT_MS: u64 = 15 * 60 * 1_000;

/// A voter is replaced after so long a silence; a restart or a short cut must not move votes about.
const REPLACE_AFTER: Duration = Duration::from_secs(30);

/// What `Raft::start` is given.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The data folder; the log, the snapshots and the node file lie in it.
    pub folder: PathBuf,
    /// Where others reach this node's cluster listener, host:port.
    pub advertise: String,
    /// The first members, this node too, which must all answer and be empty before the cluster is founded. For a node that is
    /// added later, any members.
    pub seeds: Vec<Endpoint>,
    /// In Kubernetes an empty node asks for the seeds each time, in place of that list.
    pub pods: Option<Arc<PodSeeds>>,
    /// The most voters; odd.
    pub max_voters: usize,
    /// How long a learner may be silent before it is no member any more.
    pub forget_after: Duration,
    /// Entries after which a snapshot is taken, if the log does not outgrow the last one before.
    pub snapshot_entries: u64,
    /// Entries that stay in the log behind a snapshot, for members that were away for a moment, if they are not too
    /// large for the disk.
    pub keep_entries: u64,
    /// How much of the disk stays free.
    pub min_free: MinFree,
    /// Where the node is, for people.
    pub zone: Option<String>,
    /// Whether an operator raises the feature level after an upgrade, so that nodes can go back until then.
    pub raised_by_operator: bool,
}

impl Settings {
    /// The defaults for a node alone.
    pub fn new(folder: PathBuf, advertise: String) -> Self {
        Self {
            folder,
            advertise,
            seeds: Vec::new(),
            pods: None,
            max_voters: 3,
            forget_after: Duration::from_secs(24 * 60 * 60),
            snapshot_entries: 50_000,
            keep_entries: 10_000,
            min_free: MinFree {
                bytes: 0,
                percent: Some(0),
            },
            zone: None,
            raised_by_operator: false,
        }
    }

    pub(super) fn policy(&self) -> Policy {
        Policy {
            max_voters: self.max_voters,
            replace_after: REPLACE_AFTER,
            forget_after: self.forget_after,
        }
    }

    pub(super) fn config(&self) -> Result<Arc<Config>, ConfigError> {
        let config = Config {
            cluster_name: "mainstay".to_owned(),
            heartbeat_interval: HEARTBEAT,
            election_timeout_min: ELECTION.0,
            election_timeout_max: ELECTION.1,
            max_payload_entries: APPEND_ENTRIES,
            replication_lag_threshold: self.snapshot_entries.saturating_add(self.keep_entries),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_entries),
            // openraft counts entries; `upkeep` purges by their bytes too.
            max_in_snapshot_log_to_keep: u64::MAX,
            install_snapshot_timeout: SNAPSHOT_TIMEOUT_MS,
            enable_pre_vote: Some(true),
            // Entries are replicated before the leader has synced them. A leader that resumed its term after a crash would
            // give their log IDs to other entries.
            enable_leader_restore: Some(false),
            ..Config::default()
        };
        Ok(Arc::new(config.validate()?))
    }
}
