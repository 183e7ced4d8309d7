//! The commands of the `mainstay` program, which assemble a node from `mainstay-server` and `mainstay-api`.
//!
//! The modules of both crates are re-exported under their released paths.

// Both macros panic when nobody reads what they write.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub use mainstay_api as api;
pub use mainstay_server::{admin, cluster, config, drain, integrations, mqtt, runtime, storage};

pub mod commands;

#[cfg(test)]
mod released_test;
