//! What everything else runs on: tasks, clock, randomness, logs, sockets, TLS. Nothing here knows what it runs.

pub mod causes;
pub mod jwt;
pub mod random;
pub mod rfc3339;

pub mod tasks;

pub mod cgroup;
pub mod connection_slots;
pub mod open_files;
pub mod overload;
pub mod process;
pub mod sockets;
pub(crate) mod tcp_info;

pub mod http_server;

pub mod kubernetes;

pub mod logging;

pub mod tls;

#[cfg(test)]
pub(crate) mod simulated;
