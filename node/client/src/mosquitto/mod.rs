//! `mainstay import mosquitto`: Mosquitto's users, permissions and retained messages become those of a broker.
//!
//! Called by `cli`. `plan` reads the files, `changes` compares the result with the cluster, and `import` writes only
//! if neither found a problem. Nothing here prints a password or hash.

mod acl_file;
mod authority;
mod changes;
mod config;
mod diagnostics;
mod error;
mod existing;
mod import;
mod listener_config;
mod options;
mod password_file;
mod paths;
mod plan;
mod plugins;
mod retained;
mod routes;
mod settings;
mod socket;
mod source;
mod summary;
mod target;

pub use error::Error;
pub(crate) use import::run as import;
pub use options::{Help, Options};
