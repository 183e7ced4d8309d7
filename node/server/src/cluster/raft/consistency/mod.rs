//! Notices replicas that differ, and takes this node out of service if it differs from a majority of the voters.
//!
//! At each marker in the log, every node computes a digest of its state, fetches the digests of the other members, and
//! decides for itself. No node relies on the leader's opinion, and none stops another. `start` spawns [`Checker`]; the gRPC
//! service and the handle use [`Consistency`]. The apply path feeds `entry_sums` and `markers`, beside this directory.
//!
//! Markers are relayed, so each replica of a data group does the same among its peers. A finding there takes the whole node out.

mod checker;
mod digest;
mod divergence_file;
mod findings;
mod groups;
pub mod metrics;
mod state;
mod verdict;

#[cfg(test)]
mod consistency_test;

pub(super) use checker::Checker;
pub use findings::{CheckResult, MemberResult};
pub use state::VerifyError;
pub(super) use state::{Consistency, ControlSenders};
pub use verdict::Verdict;
