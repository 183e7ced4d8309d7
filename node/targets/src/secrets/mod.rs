//! The secrets of a target: which fields have them, and how they are kept out of responses, errors and logs.

mod fields;
mod references;
mod scrubber;
#[cfg(test)]
mod secrets_test;

pub use crate::url::check_new_url;
pub use fields::{MASK, check_changed_url, masked, present, redact, redact_literals, redact_url};
pub use references::literals;
pub(crate) use references::marker;
pub use references::{disguise_literals, has_references, references, resolve, with_placeholders};
pub use scrubber::Scrubber;
