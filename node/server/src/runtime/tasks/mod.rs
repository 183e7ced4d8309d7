//! Starting and stopping what runs: tasks, threads, the clock, the one shutdown token.
//!
//! Every module spawns through [`Tasks`] with a [`Kind`]; the kind's policy is the one place that says what a
//! stop and a failure mean. Nothing else in the package starts a task or reads a clock.

mod aligned;
mod blocking;
pub mod clock;
pub mod clock_offset;
mod kind;
mod priority;
mod spawn;
mod throttling;

pub use aligned::sleep_aligned;
pub(crate) use blocking::block_in_place;
pub use blocking::blocking;
pub use kind::Kind;
pub(crate) use kind::{OnFailure, OnStop};
pub use priority::lower_priority;
pub(crate) use priority::run_at_low_priority;
pub use spawn::{Failure, Tasks};
pub(crate) use throttling::is_renewal_late;
pub use throttling::{ThrottledWriter, throttle_for_lease};
