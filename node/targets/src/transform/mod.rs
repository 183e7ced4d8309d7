//! Transforms: jq programs that make no, one or several messages of each message of an integration.
//!
//! A program can loop, overflow its stack or exhaust the memory. In the node, failover would carry that to every node in turn,
//! so programs are compiled and run in worker processes of the same binary.

mod protocol;
mod stored;

mod input;

mod payload;

mod properties;

mod results;
mod worker;

mod crashes;
mod process;
mod turns;

mod pool;

mod transformer;

pub use pool::Workers;
pub use stored::{StoredProgram, keep_program, program, with_program};
pub use transformer::Trial;
pub use transformer::{Transformer, TrialError};
pub use worker::run_if_worker;

/// For targets that publish.
pub(crate) const NO_TOPIC: &str =
    "the result of a connection event has no topic; set .topic in the transform";
