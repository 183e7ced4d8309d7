//! Runs jq programs with the jaq library, corrected where that differs from jq.
//!
//! A program can loop, overflow the stack or exhaust the memory, so a node runs it only in a worker process.

mod json;
mod rewrite;

mod program;

pub use jaq_json::{Map, Rc, Val};
pub use json::{parse_json, to_json};
pub use program::{Environment, Program};
