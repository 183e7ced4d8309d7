//! Counts and logs a connection that is refused before or at its CONNECT. `admission.rs` answers the client.

use std::net::SocketAddr;

use mainstay_core::{
    ids::{Principal, SpaceId},
    state::catalog::Catalog,
};

use super::metrics;
use crate::{
    mqtt::{
        auth::{Attempt, LoginRefusal},
        listener::reject::Reject,
        shards::{ListenerKind, Shards},
    },
    runtime::logging,
    storage::connection_log::LoginFailure,
};

/// The cause of [`Reject::OpenFiles`].
pub(super) const NO_FILE: &str = "open file limit reached";

/// Counts a refusal, and logs it unless there are too many.
pub(super) fn report(
    listener: ListenerKind,
    client: SocketAddr,
    client_id: Option<&str>,
    why: Reject,
    cause: &str,
) {
    metrics::rejected(listener, why);
    if why == Reject::IoError {
        tracing::debug!(%client, listener = listener.label(), cause, "client went away before its login");
        return;
    }
    if let Some(left_out) = logging::client_line() {
        tracing::info!(
            %client,
            client_id,
            listener = listener.label(),
            why = why.label(),
            cause,
            left_out,
            "connection refused"
        );
    }
}

/// Writes a refused login into the connection log of the resource that it names, if it names one.
pub(super) struct RefusedLogin<'a> {
    pub(super) shards: &'a Shards,
    pub(super) attempt: &'a Attempt<'a>,
    pub(super) client: SocketAddr,
    pub(super) client_id: &'a str,
}

impl RefusedLogin<'_> {
    pub(super) fn log(&self, cause: LoginFailure) {
        self.write(|catalog| self.attempt.named(catalog), cause, None);
    }

    pub(super) fn log_refusal(&self, refusal: &LoginRefusal) {
        // The name in a refused certificate or token may be forged or unknown, so these go to the log of the space.
        let log_to_space = |space: &SpaceId, cause, detail: String| {
            let owner = |catalog: &Catalog| Some(catalog.login(&space.id())?.0);
            self.write(owner, cause, Some(&detail));
        };
        match refusal {
            LoginRefusal::NoCredential => self.log(LoginFailure::NoCredential),
            LoginRefusal::WrongPassword(_) | LoginRefusal::WrongPastLimit => {
                self.log(LoginFailure::WrongPassword)
            }
            LoginRefusal::TooManyGuesses => self.log(LoginFailure::Unchecked),
            LoginRefusal::UnknownCertificate => self.log(LoginFailure::UnknownCertificate),
            LoginRefusal::Unproven(_) => self.log(LoginFailure::BadCertificate),
            LoginRefusal::OtherUser => self.log(LoginFailure::OtherUserName),
            LoginRefusal::Disabled => self.log(LoginFailure::Disabled),
            LoginRefusal::IdentityDisabled(principal) => {
                self.write(|_| Some(*principal), LoginFailure::IdentityDisabled, None);
            }
            LoginRefusal::IssuedCertificate(space, why) => {
                log_to_space(space, LoginFailure::BadCertificate, why.to_string());
            }
            LoginRefusal::Token(space, why) => {
                log_to_space(space, LoginFailure::BadToken, why.to_string());
            }
            LoginRefusal::Enrollment(space, why) => {
                log_to_space(space, LoginFailure::NoIdentity, why.to_string());
            }
            LoginRefusal::UnknownUser | LoginRefusal::NoAnonymousUser | LoginRefusal::Busy => {}
        }
    }

    fn write(
        &self,
        owner: impl FnOnce(&Catalog) -> Option<Principal>,
        cause: LoginFailure,
        detail: Option<&str>,
    ) {
        let table = self.shards.serving();
        if let Some(owner) = table.and_then(|table| owner(&table.catalog)) {
            self.shards
                .log_refused_login(owner, cause, detail, self.client, self.client_id);
        }
    }
}
