//! Moving a fleet in from export files, and writing such files.
//!
//! Called by `cli`. `source` reads a folder in the order in which things hang on each other and checks what can be
//! checked without a server; `import` asks the server about all of it before anything is written. Nothing here
//! prints a password.

mod access_export;
mod access_import;
mod access_reader;
mod batch;
mod check;
mod error;
mod export;
mod export_file;
mod export_folder;
mod exported_certificates;
mod exported_names;
mod import;
mod missing;
mod options;
mod progress;
mod report;
mod send;
mod source;
mod user_list;
mod users;

#[cfg(test)]
mod broken_test;
#[cfg(test)]
mod connection_test;
#[cfg(test)]
mod fleet_test;
#[cfg(test)]
mod missing_test;
#[cfg(test)]
mod moving_test;

pub use error::Error;
pub(crate) use export::run as export;
pub(crate) use import::run as import;
pub use options::{Export, Import};
pub(crate) use source::is_strong_password;
pub(crate) use user_list::read_user_list;
pub(crate) use users::{Comparison, OnConflict, user_spec};
