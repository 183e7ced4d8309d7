//! The metrics of authentication.

use metrics::{Unit, counter, describe_counter};

use super::LoginRefusal;

const AUTHENTICATIONS: &str = "mainstay_authentications_total";

const REMEMBERED: &str = "mainstay_passwords_remembered_total";

/// What decided a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    Password,
    Certificate,
    Token,
    Service,
    Anonymous,
}

impl Method {
    fn label(self) -> &'static str {
        match self {
            Self::Password => "password",
            Self::Certificate => "certificate",
            Self::Token => "token",
            Self::Service => "service",
            Self::Anonymous => "anonymous",
        }
    }
}

/// Names, units and zeros.
pub fn describe() {
    describe_counter!(
        AUTHENTICATIONS,
        Unit::Count,
        "Authentication attempts, by method and result"
    );
    describe_counter!(
        REMEMBERED,
        Unit::Count,
        "Passwords verified without the full hash because they were remembered from before the node's restart or shared by another node"
    );
    counter!(REMEMBERED).absolute(0);
    for method in [
        Method::Password,
        Method::Certificate,
        Method::Token,
        Method::Service,
        Method::Anonymous,
    ] {
        for result in ["ok", "denied", "disabled", "error"] {
            let labels = [("method", method.label()), ("result", result)];
            counter!(AUTHENTICATIONS, &labels).absolute(0);
        }
    }
}

pub(super) fn remembered() {
    counter!(REMEMBERED).increment(1);
}

pub(super) fn checked(method: Method, denied: Option<&LoginRefusal>) {
    let result = match denied {
        None => "ok",
        Some(refusal) if refusal.is_disabled() => "disabled",
        Some(refusal) if refusal.is_temporary() => "error",
        Some(_) => "denied",
    };
    let labels = [("method", method.label()), ("result", result)];
    counter!(AUTHENTICATIONS, &labels).increment(1);
}
