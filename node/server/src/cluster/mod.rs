//! What makes several nodes one broker. Nothing here touches a client's socket.

pub mod transport;

pub mod links;

pub mod raft;

pub mod monitoring;

pub mod control;

pub mod measure_log;
