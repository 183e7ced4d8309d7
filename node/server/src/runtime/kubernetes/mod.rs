//! What a pod asks the API server of Kubernetes: how many pods its own StatefulSet has, and is to have, whether pods that are not
//! started have volumes, and how far an update has come.
//!
//! `cluster::raft` asks before an empty node bootstraps a cluster, and `commands::serve` when a node terminates, a member
//! is down or the quorum is lost. Nothing is changed.
//! The files of the ServiceAccount are read anew for each call, since Kubernetes replaces them.

mod api_server;
mod error;
mod pod_count;
mod rollout;

#[cfg(test)]
mod api_server_test;

pub use api_server::{ApiServer, is_pod};
pub use error::Error;
pub use pod_count::PodCount;
pub use rollout::{Pod, Rollout, Update};
