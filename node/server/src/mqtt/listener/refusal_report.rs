//! Counts and logs a connection that is refused before or at its CONNECT. `admission.rs` answers the client.

use std::{borrow::Cow, net::SocketAddr};

use mainstay_core::{
    ids::{Principal, SpaceId},
    state::catalog::Catalog,
};

use super::{ClientListener, metrics};
use crate::{
    cluster::monitoring::RefusalEvent,
    mqtt::{
        auth::{Attempt, LoginRefusal, ServiceRefusal},
        listener::reject::Reject,
        shards::Shards,
    },
    runtime::logging,
    storage::connection_log::{LoginFailure, ShortText},
};

/// The cause of [`Reject::OpenFiles`].
pub(super) const NO_FILE: &str = "open file limit reached";
/// The cause of [`Reject::Busy`] for a connection that has waited too long for its turn.
pub(super) const TOO_MANY_LOGINS: &str = "too many clients are connecting at once";

/// Why a connection is refused.
pub(super) struct Refusal {
    pub(super) why: Reject,
    /// The label of `why`, or a more specific one.
    pub(super) reason: &'static str,
    /// Never contains an unknown user name, which may be a misplaced password.
    pub(super) cause: String,
    pub(super) remedy: Option<Cow<'static, str>>,
    /// Whose login it is, where the authentication has found that out.
    pub(super) principal: Option<Principal>,
    /// From the CONNECT on.
    pub(super) login: Option<ClaimedLogin>,
}

/// Who a refused client claims to be.
pub(super) struct ClaimedLogin {
    client_id: ShortText,
    /// For the recent refusals alone, since it may match nobody.
    username: ShortText,
    /// The login name of the principal.
    user: Option<String>,
    space: Option<SpaceId>,
}

impl Refusal {
    pub(super) fn new(why: Reject, cause: impl Into<String>) -> Self {
        Self {
            why,
            reason: why.label(),
            cause: cause.into(),
            remedy: None,
            principal: None,
            login: None,
        }
    }

    pub(super) fn of_login(
        catalog: &Catalog,
        attempt: &Attempt<'_>,
        refusal: &LoginRefusal,
    ) -> Self {
        let why = match refusal {
            LoginRefusal::TooManyGuesses | LoginRefusal::WrongPastLimit => Reject::RateLimited,
            LoginRefusal::Service(.., ServiceRefusal::Failed(_)) => Reject::LoginService,
            _ if refusal.is_temporary() => Reject::Busy,
            _ if refusal.is_disabled() => Reject::Disabled,
            _ => Reject::BadCredential,
        };
        let mut refused = Self::new(why, refusal.to_string());
        refused.reason = match refusal {
            LoginRefusal::WrongPassword(_) | LoginRefusal::WrongPastLimit => "wrong_password",
            LoginRefusal::UnknownUser => "unknown_user",
            LoginRefusal::ServiceNotAsked => Reject::RateLimited.label(),
            _ => why.label(),
        };
        match refusal {
            LoginRefusal::WrongPassword(id) if catalog.device_registry(id).is_none() => {
                if let Some(name) = catalog.login_name(id) {
                    refused.cause = format!("wrong password for {name}");
                }
            }
            LoginRefusal::UnknownUser => {
                refused.remedy = Some(attempt.unknown_name_hint(catalog).into())
            }
            LoginRefusal::IdentityDisabled(principal) => refused.principal = Some(*principal),
            _ => {}
        }
        refused
    }

    /// Adds what the client's CONNECT says.
    pub(super) fn identify(&mut self, shards: &Shards, attempt: &Attempt<'_>, client_id: &str) {
        let table = shards.serving();
        let known = table
            .as_ref()
            .map(|table| (&table.catalog, attempt.without_sdk_metrics(&table.catalog)));
        let named = || known.and_then(|(catalog, attempt)| attempt.named(catalog));
        self.principal = self.principal.or_else(named);
        let user = known
            .zip(self.principal)
            .and_then(|((catalog, _), principal)| catalog.login_name(&principal.resource_id()));
        self.login = Some(ClaimedLogin {
            client_id: ShortText::new(client_id),
            username: ShortText::new(
                known.map_or("", |(catalog, attempt)| attempt.shown_username(catalog)),
            ),
            user: user.map(str::to_owned),
            space: known.and_then(|(catalog, attempt)| attempt.space(catalog)),
        });
    }

    /// Counts it, and logs it unless there are too many.
    pub(super) fn report(&self, listener: &ClientListener, client: SocketAddr) {
        let (kind, cause, login) = (listener.kind(), &*self.cause, self.login.as_ref());
        metrics::rejected(kind, self.why);
        if self.why == Reject::IoError {
            tracing::debug!(%client, listener = kind.label(), cause, "client went away before its login");
            return;
        }
        let client_id = login.map(|login| login.client_id.as_str());
        listener.context.shards.refusals().add(&RefusalEvent {
            address: client,
            listener: kind.name(),
            client_id,
            user_name: login.map_or("", |login| login.username.as_str()),
            principal: self.principal,
            space: login.and_then(|login| login.space),
            reason: self.reason,
            cause,
        });
        if let Some(left_out) = logging::client_line() {
            let resource = self.principal.map(|principal| principal.resource_id());
            tracing::info!(
                %client,
                client_id,
                user = login.and_then(|login| login.user.as_deref()),
                resource = resource.as_ref().map(tracing::field::display),
                listener = kind.label(),
                why = self.why.label(),
                cause,
                remedy = self.remedy.as_deref(),
                left_out,
                "connection refused"
            );
        }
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
            LoginRefusal::NoCertificate => {
                let detail = refusal.to_string();
                self.write(
                    |catalog| self.attempt.named(catalog),
                    LoginFailure::BadCertificate,
                    Some(&detail),
                );
            }
            LoginRefusal::WrongPassword(_) | LoginRefusal::WrongPastLimit => {
                self.log(LoginFailure::WrongPassword)
            }
            LoginRefusal::TooManyGuesses | LoginRefusal::ServiceNotAsked => {
                self.log(LoginFailure::Unchecked)
            }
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
            LoginRefusal::Service(space, user, why) => {
                let cause = match why {
                    ServiceRefusal::Refused(_) => LoginFailure::RefusedByService,
                    ServiceRefusal::Failed(_) => LoginFailure::ServiceFailed,
                };
                let owner = |catalog: &Catalog| Some(catalog.login(&user.unwrap_or(space.id()))?.0);
                self.write(owner, cause, Some(&why.to_string()));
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
