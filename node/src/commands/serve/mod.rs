//! Puts a node together, runs it until it is told to end, and takes it apart in order.
//!
//! The one place that knows every module of the node. Called by `cli` and `dev`.

mod api;
mod configured_files;
mod consensus;
mod derived;
mod error;
mod first_login;
mod first_token;
mod full_queues;
mod lock;
#[cfg(test)]
mod manual_test;
mod mqtt_listeners;
mod node;
mod node_services;
mod own_process;
mod passwords;
mod rising_level;
mod run;
mod service_manager;
mod signals;
mod space_metrics;
mod stalled_update;
mod start;
mod surplus_pod;

pub(crate) use configured_files::FileProblems;
pub(crate) use error::Error;
pub(crate) use lock::DataLock;
pub(crate) use node::Options;
pub(crate) use run::run;
pub(crate) use signals::Signals;
