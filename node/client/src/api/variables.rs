//! Variables of the environment.

use std::ffi::{OsStr, OsString};

/// Looks a variable up: the environment's, or a test's.
pub(super) type Lookup<'a> = &'a dyn Fn(&str) -> Option<OsString>;

/// A variable of the environment. An empty one is as none: pipelines set a variable to nothing where they have no value.
pub(crate) fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// What is not UTF-8 is read as well as it can be, and refused where it is used.
pub(super) fn text(value: impl AsRef<OsStr>) -> String {
    value.as_ref().to_string_lossy().into_owned()
}
