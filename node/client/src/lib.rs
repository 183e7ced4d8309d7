//! The command line for people and scripts, and the import and export of fleets: a client of the public API.
//!
//! There is no broker code in it. Of the core it knows IDs, positions in streams and MQTT's packets.

// Both macros panic when nobody reads what they write.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod duration;
pub mod key_proof;
mod random;
pub mod size;

pub mod output;

pub mod api;

pub mod fleet;
pub mod iot;

pub mod access;

pub mod mosquitto;

pub mod boxed;
