//! The secrets of a target: which fields have them, and how they are kept out of responses, errors and logs.

mod fields;
mod scrubber;
#[cfg(test)]
mod secrets_test;

pub use fields::{MASK, masked, present, redact, redact_url};
pub use scrubber::Scrubber;
