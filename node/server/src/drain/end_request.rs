//! What a node is told that has to end.

/// Why a node ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndRequest {
    /// It comes back, and stays a member of the cluster until then.
    Restart,
    /// It leaves the cluster for good.
    Leave,
}
