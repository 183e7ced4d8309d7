//! What can go wrong on the way to an answer, and what it means for the exit code.

use std::path::PathBuf;

use tonic::Code;

use mainstay_files::pem;
use mainstay_outbound::{NoAddress, ProxyError};

use super::{CallFault, ConnectError, advice};

/// How many folders an error names.
const NAMED_FOLDERS: usize = 10;

/// A call, or what it needs, failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Something that must be given is not.
    #[error("{what} is needed: {how}")]
    Missing {
        what: &'static str,
        /// Where it can be given.
        how: &'static str,
    },
    /// Settings that do not go together, or say nothing.
    #[error("{0}")]
    Usage(String),
    /// An address that is none.
    #[error("invalid address {found:?}: expected HOST:PORT")]
    Address { found: String },
    /// A token with characters that no token has.
    #[error("the token contains invalid characters")]
    Token,
    /// The file of profiles is wrong.
    #[error("profiles in {}: {why}", path.display())]
    Profiles { path: PathBuf, why: String },
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    File {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// A file of CAs that cannot be read, or has none.
    #[error("cannot read certificates from {}", path.display())]
    Authorities {
        path: PathBuf,
        #[source]
        source: pem::Error,
    },
    /// There is no file of CAs where systems have it.
    #[error("no system CA certificates found; specify a CA with --ca or SSL_CERT_FILE")]
    NoSystemAuthorities,
    /// The library of TLS refuses its own defaults.
    #[error("cannot set up TLS")]
    Tls(#[source] rustls::Error),
    /// The value is not shown, since it may hold a password.
    #[error("invalid HTTPS_PROXY: expected http://[USER:PASSWORD@]HOST:PORT")]
    Proxy,
    /// The service or method is not in the descriptors.
    #[error("{name} is not part of the API")]
    Unknown { name: String },
    /// There is no connection to the server.
    #[error("UNAVAILABLE: no connection to {address}: {fault}; {}", advice(fault))]
    NoConnection {
        address: String,
        fault: ConnectError,
    },
    /// The server was reached, and there is no whole answer.
    #[error("UNAVAILABLE: no response from {address}: {}", no_answer(fault))]
    NoAnswer { address: String, fault: CallFault },
    /// The server refused.
    #[error("{}: {}{}", code_name(status.code()), status.message(), next_step(status, address))]
    Status {
        status: Box<tonic::Status>,
        /// Who said so.
        address: String,
    },
    /// An operation ended with an error.
    #[error("{}: {message}", code_name(*code))]
    Operation {
        /// The code in the operation.
        code: Code,
        message: String,
    },
    /// An answer that is not what its method promises.
    #[error("cannot decode the server's response: {what}")]
    Answer {
        /// What is wrong with it.
        what: &'static str,
    },
}

impl From<NoAddress> for Error {
    fn from(NoAddress { found }: NoAddress) -> Self {
        Self::Address { found }
    }
}

impl From<ProxyError> for Error {
    fn from(error: ProxyError) -> Self {
        match error {
            ProxyError::Address(found) => Self::Address { found },
            ProxyError::Variable => Self::Proxy,
            ProxyError::Tls(error) => Self::Tls(error),
        }
    }
}

impl Error {
    pub(crate) fn several_folders(folders: &[String]) -> Self {
        let named = &folders[..folders.len().min(NAMED_FOLDERS)];
        let more = if named.len() < folders.len() {
            ", …"
        } else {
            ""
        };
        Self::Usage(format!(
            "the cluster has {} folders ({}{more}): choose one with --folder-id ID or MAINSTAY_FOLDER_ID",
            folders.len(),
            named.join(", ")
        ))
    }

    /// Whether the user gave the wrong arguments.
    pub fn is_usage(&self) -> bool {
        matches!(
            self,
            Self::Missing { .. } | Self::Usage(_) | Self::Address { .. } | Self::Proxy
        )
    }

    /// Whether the same call would only fail again.
    pub(super) fn lasts(&self) -> bool {
        match self {
            Self::NoConnection { fault, .. } => fault.lasts(),
            Self::NoAnswer { fault, .. } => *fault == CallFault::TooLarge,
            other => other.code() != Some(Code::Unavailable),
        }
    }

    /// Whether the same call may succeed once a node is back.
    pub(crate) fn is_outage(&self) -> bool {
        match self {
            Self::NoAnswer { fault, .. } => *fault != CallFault::TooLarge,
            other => matches!(
                other.code(),
                Some(Code::Unavailable | Code::DeadlineExceeded)
            ),
        }
    }

    /// Whether it took the whole time that a server has to find out.
    pub(super) fn is_silence(&self) -> bool {
        match self {
            Self::NoConnection { fault, .. } => fault.is_silence(),
            Self::NoAnswer { fault, .. } => matches!(fault, CallFault::Silent(_)),
            _ => false,
        }
    }

    /// The gRPC code: that of the server's answer, or UNAVAILABLE without one.
    pub fn code(&self) -> Option<Code> {
        match self {
            Self::Status { status, .. } => Some(status.code()),
            Self::NoConnection { .. } | Self::NoAnswer { .. } => Some(Code::Unavailable),
            Self::Operation { code, .. } => Some(*code),
            _ => None,
        }
    }
}

fn no_answer(fault: &CallFault) -> String {
    const DONE: &str = "the change may have been applied, so check before you retry";
    match fault {
        CallFault::Broken(why) => format!("the connection broke ({why}); {DONE}"),
        CallFault::Silent(_) => format!("{fault}; {DONE}"),
        CallFault::NoConnection(_) | CallFault::TooLarge => fault.to_string(),
    }
}

/// What to do about a refusal, where the command line knows it; with what stands before it.
fn next_step(status: &tonic::Status, address: &str) -> String {
    let why = match status.code() {
        Code::Unauthenticated => "create a new token on a node of that cluster",
        // Other refusals are of what a client may publish.
        Code::PermissionDenied if status.message().contains("role") => {
            "create a token with another role on a node of that cluster"
        }
        // The answer of a release without the method, which has no words.
        Code::Unimplemented if status.message().is_empty() => {
            return format!("{address} runs an earlier release, which does not support this call");
        }
        _ => return String::new(),
    };
    format!(" (response from {address}); {why}: mainstay token create --role ROLE --data DIR")
}

/// A code as the documents of gRPC write it.
pub(super) fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}
