//! What the nodes agree on through the Raft log.
//!
//! All of it must come out the same on every node: nothing here uses a clock, randomness or the order of a hash table.

mod deadlines;
pub mod injected_bug;
mod stored_qos;

pub mod spools;

pub mod discards;

pub mod integrations;

pub mod streams;

pub mod catalog;

pub mod config_file;

pub mod interest;

pub mod retained;

pub mod persistent_sessions;

pub mod groups;

pub mod data_groups;

pub mod replica;

pub mod stalls;

type PostcardError = postcard::DeserializerError<postcard::UnexpectedEnd, std::convert::Infallible>;
