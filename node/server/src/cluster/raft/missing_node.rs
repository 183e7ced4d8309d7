//! A node that this one waits for: while the cluster is founded, and while there is no quorum.

use mainstay_core::time::Moment;

use crate::cluster::transport::Endpoint;

/// A node that this one waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingNode {
    pub node: Endpoint,
    /// Why it does not help yet.
    pub reason: String,
    /// `None`: not since this node started.
    pub last_heard: Option<Moment>,
}
