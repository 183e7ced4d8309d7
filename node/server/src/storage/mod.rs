//! The files on this node's disk. Nothing here opens a socket.

pub mod raft_log;

pub mod spools;

pub mod queued_messages;

pub mod connection_log;

pub mod backup_file;

mod gauge_share;
