//! The broker: input and output around `mainstay-core`, which decides.
//!
//! A module imports only modules that are listed above it, here and inside each group; `cluster-tests/repository/imports`
//! checks that.

// Both macros panic when nobody reads what they write.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod config;

pub mod runtime;

pub mod storage;

pub mod cluster;

pub mod mqtt;

pub mod integrations;

pub mod admin;

pub mod drain;
