//! Errors of the commands `user`, `role`, `issuer` and `route`.

use crate::{api, fleet, iot, output};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Usage(String),
    #[error(transparent)]
    Remote(#[from] api::Error),
    #[error(transparent)]
    Output(#[from] output::Error),
    /// Looking up a registry or broker, or reading a password or certificate.
    #[error(transparent)]
    Iot(#[from] iot::Error),
    /// Reading a list of users.
    #[error(transparent)]
    List(#[from] fleet::Error),
    #[error("{reason}; {next_step}")]
    Refused { reason: String, next_step: String },
    /// The result of `user check`, which has been printed.
    #[error("access is denied")]
    Denied,
}

impl Error {
    /// A node ignores the fields of a request that its version does not know.
    pub(super) fn ignored_by_node(setting: &str) -> Self {
        Self::refused(
            format!("the node is older than 0.4.0, and stored the change without {setting}"),
            "upgrade the cluster, then repeat the command",
        )
    }

    pub(super) fn refused(reason: impl std::fmt::Display, next_step: impl Into<String>) -> Self {
        Self::Refused {
            reason: reason.to_string(),
            next_step: next_step.into(),
        }
    }

    pub fn is_usage(&self) -> bool {
        match self {
            Self::Usage(_) => true,
            Self::Remote(error) => error.is_usage(),
            Self::Iot(error) => error.is_usage(),
            _ => false,
        }
    }
}
