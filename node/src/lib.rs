//! The commands of the `mainstay` program, which assemble a node from `mainstay-server` and `mainstay-api`.

// Both macros panic when nobody reads what they write.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod commands;
