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
    #[error("expected `import DIR` or `import mosquitto FILE --broker NAME`")]
    Usage,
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
            Self::Usage => true,
            _ => false,
        }
    }
}
