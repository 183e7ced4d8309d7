//! What can be wrong with a configuration.

use std::fmt::Display;
use std::{io, path::PathBuf};

/// A configuration that cannot be used; each variant names the file, variable or key.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error("cannot read configuration file {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The text is no TOML, has an unknown key, or a value of the wrong type.
    #[error("{origin}: {message}")]
    Parse {
        /// The file, or what overrides it, in words.
        origin: String,
        /// The parser's words: line, key, what was expected.
        message: String,
    },
    /// An environment variable or flag names no key.
    #[error("{origin} is not a configuration key{hint}; the keys are {keys}")]
    UnknownKey {
        /// The variable or flag.
        origin: String,
        /// What was probably meant, or nothing.
        hint: String,
        keys: String,
    },
    /// An environment variable or flag has a value of the wrong type.
    #[error("{origin}: expected {expected}, found {found:?}")]
    BadValue {
        /// The variable or flag.
        origin: String,
        expected: &'static str,
        found: String,
    },
    /// A value that breaks a rule.
    #[error("configuration key {key}: {rule}, found {found}")]
    Rule {
        key: String,
        /// What it must be.
        rule: String,
        found: String,
    },
    /// A key that must be given.
    #[error("configuration key {key} is required")]
    Missing { key: String },
}

pub(super) fn rule(
    holds: bool,
    key: &str,
    rule: impl Into<String>,
    found: &dyn Display,
) -> Result<(), Error> {
    if holds {
        return Ok(());
    }
    Err(Error::Rule {
        key: key.to_owned(),
        rule: rule.into(),
        found: found.to_string(),
    })
}
