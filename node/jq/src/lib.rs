//! Runs jq programs with the semantics of jq 1.8. The jaq library parses and evaluates them; this crate supplies the values
//! and most functions, and rewrites what the library evaluates differently.
//!
//! A program can loop, overflow the stack or exhaust the memory, so a node runs it only in a worker process.

mod number;

mod json;

mod observations;

mod arithmetic;
mod line_protocol;
mod paths;
mod regex;
mod strings;

mod value;

mod functions;

mod syntax;

mod field_use;
mod missing_fields;
mod rewrite;

mod program;

pub use jaq_json::{Map, Rc, Val};
pub use json::{is_same_scalar, parse_json_bytes};
pub use json::{parse_json, to_json};
pub use observations::Observations;
pub use program::{Environment, Program};
