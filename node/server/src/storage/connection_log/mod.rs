//! The connection log: what each registry, device and broker did with its connections, kept on the node where it
//! was.
//!
//! Shards, listeners and `commands::serve::full_queues` push [`ConnectionEvent`]s into an [`EventSink`], which never waits; one thread writes them
//! as lines; [`ConnectionLogStore::read`] finds those of one resource. The log is bounded in size and fair among resources. It is
//! for people: nothing is synced, nothing decides by it, and no fault of its files stops the node.

mod bucket;
mod escape;
mod event;
mod excerpt;
mod level;
mod line;
mod line_kind;
mod log;
pub mod metrics;
mod pace;
mod read;
mod record;
mod rule;
mod scan;
mod share;
mod sink;
mod writer;

#[cfg(test)]
mod bucket_test;
#[cfg(test)]
mod line_test;
#[cfg(test)]
mod log_test;

pub(crate) use event::{ConnectionEvent, EventUser};
pub use event::{
    ConnectionLimit, CredentialUsed, DisconnectCause, EventKind, LoginFailure, PublishLimit,
};
pub use excerpt::{ClientIdText, RefusedFilters, ShortText, TopicText};
pub use level::{Level, Levels};
pub(crate) use line::words as close_words;
pub use line::{LOGIN_REFUSED, names_user, user_field};
pub use line_kind::LineKind;
pub use log::{ConnectionLogStore, Options};
pub use read::{LogLine, LogPage, Order, Query, ReadError};
pub use record::LineId;
pub use rule::{LoggingPolicy, Rule, verdict};
pub use sink::EventSink;
