//! Why an import from Mosquitto failed.

use std::{io, path::PathBuf};

use crate::{access, api, iot, output};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Api(#[from] api::Error),
    #[error(transparent)]
    Session(#[from] iot::Error),
    #[error(transparent)]
    Access(#[from] access::Error),
    #[error(transparent)]
    Output(#[from] output::Error),
    #[error(
        "expected `import DIR`, `import mosquitto FILE` (such as /etc/mosquitto/mosquitto.conf) or `import mosquitto --retained-from URL`"
    )]
    Usage,
    #[error("{0}")]
    Argument(&'static str),
    #[error(
        "the broker {0:?} does not exist; import mosquitto.conf or run `mainstay user add` first"
    )]
    NoBroker(String),
    #[error("nothing was written: cannot read retained messages from {address}: {reason}")]
    Origin { address: String, reason: String },
    /// The warnings have said why.
    #[error("retained messages that are not copied: {0}; see the warnings above")]
    Skipped(u64),
    #[error("cannot read {}", path.display())]
    File {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Each problem has been printed.
    #[error("nothing was written because of the errors above")]
    Problems,
    #[error("the import failed, and the broker that it had created is deleted")]
    RolledBack(#[source] api::Error),
    #[error("the import is incomplete; run the same command again to finish it")]
    Incomplete(#[source] api::Error),
}

impl Error {
    pub fn is_usage(&self) -> bool {
        match self {
            Self::Api(error) => error.is_usage(),
            Self::Session(error) => error.is_usage(),
            Self::Access(error) => error.is_usage(),
            Self::Usage | Self::Argument(_) => true,
            _ => false,
        }
    }
}
