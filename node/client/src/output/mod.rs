//! What the command line prints: ordered values as YAML, JSON or a table, and jq programs over them.
//!
//! Called by `iot`, `fleet` and `cli`. Nothing here knows what a resource is: names and their order come from the
//! descriptors of messages, or from the caller.

mod error;
pub mod escape;
mod format;
mod jq;
mod message;
mod note;
mod printer;
mod record;
mod redraw;
mod table;
mod value;
mod yaml;

#[cfg(test)]
mod jq_test;
#[cfg(test)]
mod output_test;

pub use error::Error;
pub use format::Format;
pub(crate) use message::base64;
pub(crate) use message::{Names, of_message};
pub(crate) use note::{missing_nodes_warning, note, warn_of_missing_nodes};
pub use printer::Printer;
pub use record::{ToValue, non_empty};
pub use redraw::redrawn;
pub use table::Table;
pub use value::Value;
