//! Real sockets against listeners and shards, with a control that says yes to everything.
//!
//! What is tested here is input and output: bytes in pieces, ends, slow readers, the lease. What messages mean is
//! core's, and tested there.

mod end;
mod fleet;
mod lease;
mod login;
mod messages;
mod node;
mod transport;
mod websocket;
