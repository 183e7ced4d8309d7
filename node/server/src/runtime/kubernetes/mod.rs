//! What a pod asks the API server of Kubernetes: how many pods its own StatefulSet has, and is to have, and whether pods that are
//! not started have volumes.
//!
//! `cluster::raft` asks before an empty node founds a cluster, and `commands::serve` when a node is told to end. Nothing is
//! changed. The files of the ServiceAccount are read anew for each call, since Kubernetes replaces them.

mod api_server;
mod error;
mod pod_count;

#[cfg(test)]
mod api_server_test;

pub use api_server::{ApiServer, is_pod};
pub use error::Error;
pub use pod_count::PodCount;
