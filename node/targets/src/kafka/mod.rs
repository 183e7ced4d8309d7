//! The Kafka target. Only this module uses krafka.
//!
//! A request sends at most one record batch to each partition. What does not fit is left to the forwarder, which sends it
//! next. A module imports only modules that are listed above it.

mod batch;
mod errors;
mod record;
mod settings;

mod producer;

mod sink;

pub(crate) use sink::{Kafka, LIMITS};
