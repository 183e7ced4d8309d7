//! `mainstay integration`: integrations, their dead letters, and the Kafka connections of exports.
//!
//! Flags become [`changes::Changes`], from which `create`, `update` and `connection set` build their requests.

mod blocking;
mod changes;
mod connections;
mod dead_letters;
mod edit;
mod field;
mod flags;
mod resume;
mod selector;
mod show;
mod target_flags;
mod target_kind;
mod transform;
mod tree;

pub(super) use show::describe_replay;
pub use tree::IntegrationCommand;
pub(super) use tree::run;
