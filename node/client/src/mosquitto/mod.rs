//! `mainstay import mosquitto`: Mosquitto's users and permissions become those of a broker.
//!
//! Called by `cli`. `plan` reads the files, `changes` compares the result with the cluster, and `import` writes only
//! if neither found a problem. Nothing here prints a password or hash.

mod acl_file;
mod authority;
mod changes;
mod config;
mod diagnostics;
mod error;
mod import;
mod options;
mod password_file;
mod plan;
mod settings;
mod source;
mod summary;

pub use error::Error;
pub use import::run as import;
pub use options::Options;
