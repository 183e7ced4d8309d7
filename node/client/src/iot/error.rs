//! What can go wrong in `mainstay iot`.

use std::path::PathBuf;

use super::mqtt_error::MqttError;
use crate::{api, key_proof, output};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The arguments make no sense together.
    #[error("{0}")]
    Usage(String),
    /// The API, or the way to it.
    #[error(transparent)]
    Remote(#[from] api::Error),
    #[error(transparent)]
    Output(#[from] output::Error),
    /// There is nothing of that name.
    #[error("NOT_FOUND: there is no {kind} named {name:?} in {place}")]
    NoSuchName {
        /// What was looked for.
        kind: &'static str,
        name: String,
        place: String,
    },
    #[error("{reason}; {next_step}")]
    NotFound { reason: String, next_step: String },
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    File {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// A file that is no certificate.
    #[error("cannot use {}: {why}", path.display())]
    Certificate { path: PathBuf, why: String },
    /// Named by its flag: what was given as the path may be the secret itself.
    #[error("cannot use the file of --{flag}: {why}")]
    FlagFile { flag: &'static str, why: String },
    /// The target's response was printed.
    #[error("the sample message was not delivered")]
    NotDelivered,
    /// Why the message would become a dead letter.
    #[error("{}", output::escape::text(.0))]
    Transform(String),
    /// A read or replay of a stream lacks messages of its range.
    #[error("{0}")]
    Incomplete(String),
    /// The terminal, standard input or the system's randomness failed.
    #[error("reading a password")]
    Secret(#[source] std::io::Error),
    #[error("proving the key of the certificate")]
    KeyProof(#[from] key_proof::Error),
    #[error(transparent)]
    Mqtt(#[from] MqttError),
}

impl Error {
    /// Whether the user gave the wrong arguments.
    pub fn is_usage(&self) -> bool {
        match self {
            Self::Usage(_) => true,
            Self::Remote(error) => error.is_usage(),
            Self::Mqtt(error) => error.is_usage(),
            _ => false,
        }
    }
}
