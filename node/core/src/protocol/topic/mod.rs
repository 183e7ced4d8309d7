//! Topic names, topic filters, and the two structures that find filters for a name.
//!
//! [`Trie`] shares structure between versions and serves `interest`; [`FilterTable`] is changed in place
//! and serves one shard's own subscriptions. Names and filters are checked once, where they are
//! made. Nothing here knows rights, aliases or packets. The limits for what clients publish are in
//! `shard/publish.rs`: a message that goes by links has no [`TopicName`].

mod error;
mod exact;
mod filter;
mod hash;
mod name;
mod node;
mod skip;
mod slab;
mod table;
mod targets;
mod text;
mod trie;

#[cfg(test)]
mod table_test;
#[cfg(test)]
mod trie_test;

pub use error::Error;
pub use filter::TopicFilter;
pub(crate) use hash::HashKey;
pub use hash::KeyedHasher;
pub use name::TopicName;
pub(crate) use skip::Skip;
pub(crate) use table::FilterTable;
pub use table::{Handle, Removal};
pub(crate) use trie::Trie;
