//! Decides who a client is, from its password, token or certificate.
//!
//! A registered certificate costs a lookup, and an issued one or a token a signature check. Only a password needs the hashing
//! threads. A failed login becomes an anonymous one only if it names nobody and its route allows any login.

use std::sync::Arc;

use mainstay_core::{
    ids::{FolderId, Principal, SpaceId},
    state::catalog::{Catalog, Credential, SerialHash, Trust},
    time::Moment,
};
use mainstay_files::x509::Fields;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    attempt::Attempt,
    ca::{self, CaRefusal},
    enrollment::{self, EnrollmentRefusal},
    issued::{IssuedLogin, Proof},
    jwt::{self, JwtVerifier},
    metrics::{self, Method},
    password::HashError,
    pool::Pool,
    remembered::KnownPasswords,
    service::{self, LoginServices, ServiceLogin},
    verifier::{PasswordCheck, Verifier},
};
use crate::{
    cluster::control,
    mqtt::auth::{LoginRefusal, ServiceRefusal},
    runtime::{
        tasks::{Tasks, clock},
        tls::ClientCertificate,
    },
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Authenticated {
    pub principal: Principal,
    pub credential: Credential,
    /// When its token expires.
    pub expires_at: Option<Moment>,
    /// See [`IssuedLogin::signers`].
    pub signers: Vec<SerialHash>,
    pub grant: Option<Arc<mainstay_core::state::catalog::SessionGrant>>,
}

impl Authenticated {
    fn new(principal: Principal, credential: Credential) -> Self {
        Self {
            principal,
            credential,
            expires_at: None,
            signers: Vec::new(),
            grant: None,
        }
    }
}

/// What a login service needs of a connection, beside its [`Attempt`].
#[derive(Debug, Default)]
pub(crate) struct Connecting<'a> {
    /// As the client sent it.
    pub client_id: &'a str,
    /// Its place among the listener's pending logins. It is given up for the wait for a service, which must not keep other
    /// logins out.
    pub place: Option<&'a mut OwnedSemaphorePermit>,
}

type Checked = Result<Authenticated, LoginRefusal>;

/// Starting the password check failed.
#[derive(Debug, thiserror::Error)]
pub enum LoginStartError {
    /// No hash to compare unknown users with.
    #[error("cannot create the dummy hash for unknown users")]
    Hash(#[from] HashError),
    #[error("cannot start the hashing threads")]
    Thread(#[from] std::io::Error),
}

/// Checks logins. A clone shares threads and what is known.
#[derive(Clone)]
pub struct Authenticator {
    pool: Pool,
    verifier: Arc<Verifier>,
    tokens: JwtVerifier,
    services: Option<Arc<LoginServices>>,
    /// Stores the identities that issuers create.
    control: Option<control::Handle>,
}

impl std::fmt::Debug for Authenticator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authenticator").finish_non_exhaustive()
    }
}

impl Authenticator {
    /// Starts the hashing threads; with `remembered` they know passwords from before this start.
    ///
    /// # Errors
    ///
    /// The hash for unknown users cannot be made, or the hashing threads not be started.
    pub fn spawn(
        tasks: &Tasks,
        remembered: Option<&Arc<KnownPasswords>>,
    ) -> Result<Self, LoginStartError> {
        let pool = Pool::spawn(tasks, remembered)?;
        let verifier = Verifier::new(pool.clone(), remembered)?;
        Ok(Self {
            pool,
            verifier: Arc::new(verifier),
            tokens: JwtVerifier::default(),
            services: None,
            control: None,
        })
    }

    /// Lets issuers create identities and fetch keys.
    #[must_use]
    pub fn with_issuers(self, control: control::Handle, tokens: JwtVerifier) -> Self {
        Self {
            control: Some(control),
            tokens,
            ..self
        }
    }

    /// Lets issuers ask an HTTP service or an old broker.
    #[must_use]
    pub fn with_services(self, services: LoginServices) -> Self {
        Self {
            services: Some(Arc::new(services)),
            ..self
        }
    }

    #[cfg(test)]
    pub(crate) async fn check(
        &self,
        catalog: &Catalog,
        attempt: Attempt<'_>,
    ) -> Result<Authenticated, LoginRefusal> {
        self.check_connection(catalog, attempt, Connecting::default())
            .await
    }

    /// Who the client is, and by which credential.
    ///
    /// # Errors
    ///
    /// [`LoginRefusal`]; the listener chooses the CONNACK code by it.
    pub(crate) async fn check_connection(
        &self,
        catalog: &Catalog,
        attempt: Attempt<'_>,
        connecting: Connecting<'_>,
    ) -> Result<Authenticated, LoginRefusal> {
        let attempt = attempt.without_sdk_metrics(catalog);
        let (mut method, mut result) = match (attempt.password(), attempt.certificate) {
            (Some(password), _) => {
                self.with_password(catalog, &attempt, password, connecting)
                    .await
            }
            (None, Some(certificate)) => {
                let issued = self
                    .by_issued_certificate(catalog, &attempt, connecting.client_id)
                    .await;
                let registered = || by_fingerprint(catalog, attempt.username(), certificate);
                (Method::Certificate, issued.unwrap_or_else(registered))
            }
            (None, None) if attempt.requires_certificate => {
                (Method::Certificate, Err(LoginRefusal::NoCertificate))
            }
            (None, None) => match anonymously(catalog, &attempt) {
                Some(result) => (Method::Anonymous, result),
                None => (Method::Password, Err(LoginRefusal::NoCredential)),
            },
        };
        if let Err(
            LoginRefusal::UnknownUser
            | LoginRefusal::UnknownCertificate
            | LoginRefusal::NoCredential,
        ) = result
            && let Some(space) = attempt.any_login_space(catalog)
        {
            method = Method::Anonymous;
            result = anonymous_user(catalog, &space, Credential::AnyLogin);
        }
        let result = result.and_then(|login| check_enabled(catalog, login));
        metrics::checked(method, result.as_ref().err());
        result
    }

    /// The first credential that is valid decides. Those of issuers cost no hash, so they come first, except that no issuer may
    /// change who a login by ID is.
    async fn with_password(
        &self,
        catalog: &Catalog,
        attempt: &Attempt<'_>,
        password: &[u8],
        connecting: Connecting<'_>,
    ) -> (Method, Checked) {
        let (stored, issued);
        if attempt.is_password_login_by_id(catalog) {
            stored = self.by_password(catalog, attempt, password).await;
            issued = match stored {
                Ok(_) => None,
                Err(_) => self.by_issuer(catalog, attempt, password, connecting).await,
            };
        } else {
            issued = self.by_issuer(catalog, attempt, password, connecting).await;
            // A service is asked only where no stored password could match, so its refusal costs no hash.
            if let Some(decided @ ((_, Ok(_)) | (Method::Service, _))) = issued {
                return decided;
            }
            stored = self.by_password(catalog, attempt, password).await;
        }
        // An issuer's refusal says more than "wrong password", but a client that may retry must be told so.
        let is_decided = matches!(stored, Ok(_) | Err(LoginRefusal::Busy));
        match issued {
            Some(issued) if issued.1.is_ok() || !is_decided => issued,
            _ => (Method::Password, stored),
        }
    }

    async fn by_password(
        &self,
        catalog: &Catalog,
        attempt: &Attempt<'_>,
        password: &[u8],
    ) -> Checked {
        let mut refusal = None;
        for candidate in attempt.candidates(catalog) {
            let hashes = candidate.passwords.iter().map(|known| known.phc.clone());
            let hashes = hashes.collect();
            let tenant = || folder_of(catalog, candidate.principal.space);
            let found =
                self.verifier
                    .find(candidate.name, tenant, attempt.address, hashes, password);
            let wrong = LoginRefusal::WrongPassword(candidate.principal.resource_id());
            match found.await {
                PasswordCheck::Right(place) => {
                    let credential = Credential::Password(candidate.passwords[place].id);
                    return Ok(Authenticated::new(candidate.principal, credential));
                }
                PasswordCheck::Busy => return Err(LoginRefusal::Busy),
                PasswordCheck::Unseen => refusal.get_or_insert(LoginRefusal::TooManyGuesses),
                PasswordCheck::WrongPastLimit => {
                    refusal.get_or_insert(LoginRefusal::WrongPastLimit)
                }
                PasswordCheck::Wrong => refusal.get_or_insert(wrong),
            };
        }
        if let Some(refusal) = refusal {
            return Err(refusal);
        }
        // The CONNACK of such a route shows which names exist, and there is no password to guess.
        if attempt.any_login_space(catalog).is_some() {
            return Err(LoginRefusal::UnknownUser);
        }
        // An unknown user takes as long as a wrong password, and has the same limit on guesses.
        let name = attempt.id().unwrap_or_else(|| attempt.login_name(catalog));
        let tenant = || folder_of(catalog, attempt.space(catalog)?);
        Err(
            match self
                .verifier
                .find(name, tenant, attempt.address, Vec::new(), password)
                .await
            {
                PasswordCheck::Busy => LoginRefusal::Busy,
                PasswordCheck::Unseen => LoginRefusal::TooManyGuesses,
                PasswordCheck::WrongPastLimit => LoginRefusal::WrongPastLimit,
                PasswordCheck::Wrong | PasswordCheck::Right(_) => LoginRefusal::UnknownUser,
            },
        )
    }

    /// By the certificate, else by the password as a token, else by a login service. `None` if no issuer of the space applies.
    async fn by_issuer(
        &self,
        catalog: &Catalog,
        attempt: &Attempt<'_>,
        password: &[u8],
        connecting: Connecting<'_>,
    ) -> Option<(Method, Checked)> {
        let space = space_trusting(catalog, attempt, |_| true)?;
        let certificate = self
            .by_issued_certificate(catalog, attempt, connecting.client_id)
            .await;
        let certificate = certificate.map(|result| (Method::Certificate, result));
        if matches!(certificate, Some((_, Ok(_)))) {
            return certificate;
        }
        let token = self
            .by_token(catalog, (space, connecting.client_id), password)
            .await;
        let issued = token.map(|result| (Method::Token, result)).or(certificate);
        if matches!(issued, Some((_, Ok(_)))) {
            return issued;
        }
        let Some(login) = service::issuer_for(catalog, space, attempt, connecting.client_id) else {
            return issued;
        };
        // Boxed, or every connection's task would have its size.
        let checked = Box::pin(self.by_service(catalog, space, &login, connecting)).await;
        Some(match (checked, issued) {
            // Why the certificate or token was refused says more than that the service does not know it either.
            (Err(refusal), Some((_, earlier))) if !refusal.is_temporary() => {
                (Method::Service, earlier)
            }
            (checked, _) => (Method::Service, checked),
        })
    }

    async fn by_service(
        &self,
        catalog: &Catalog,
        space: SpaceId,
        login: &ServiceLogin<'_>,
        Connecting { client_id, place }: Connecting<'_>,
    ) -> Checked {
        let services = self.services.as_ref().ok_or(LoginRefusal::Busy)?;
        let issued = services.verify(catalog, &self.pool, login, place).await;
        let issued = issued.map_err(|refusal| match refusal {
            LoginRefusal::TooManyGuesses => LoginRefusal::ServiceNotAsked,
            refusal => refusal,
        })?;
        match self.identify(catalog, (space, client_id), &issued).await {
            Err(LoginRefusal::Enrollment(_, why))
                if !why.is_temporary() && why != EnrollmentRefusal::RegistryDisabled =>
            {
                Err(login.refusal(ServiceRefusal::refused(format_args!(
                    "the password was accepted, but {why}"
                ))))
            }
            checked => checked,
        }
    }

    /// `None` if the registration of the certificate decides, or no CA of the space signed it.
    async fn by_issued_certificate(
        &self,
        catalog: &Catalog,
        attempt: &Attempt<'_>,
        client_id: &str,
    ) -> Option<Checked> {
        let ClientCertificate::Proven(proven) = attempt.certificate? else {
            return None;
        };
        let space = space_trusting(catalog, attempt, |trust| matches!(trust, Trust::Ca(_)))?;
        // Certificates are public, so another tenant's registration counts only if the client asks for it by its ID, or no CA
        // can have issued the certificate: one with the same name would otherwise refuse it.
        let is_self_signed = || {
            let leaf = attempt.chain.first().and_then(|der| Fields::of(der));
            leaf.is_some_and(|leaf| leaf.issuer == leaf.subject)
        };
        if let Some(owner) = catalog.certificate_owner(&proven.fingerprint())
            && (folder_of(catalog, owner.space) == folder_of(catalog, space)
                || attempt.username() == Some(owner.resource_id().as_str())
                || is_self_signed())
        {
            return None;
        }
        Some(
            match ca::verify(catalog, &space, attempt.chain, clock::wall()) {
                Ok(login) => self.identify(catalog, (space, client_id), &login).await,
                Err(CaRefusal::Untrusted) => return None,
                Err(why) => Err(LoginRefusal::IssuedCertificate(space, why)),
            },
        )
    }

    async fn by_token(
        &self,
        catalog: &Catalog,
        (space, client_id): (SpaceId, &str),
        password: &[u8],
    ) -> Option<Checked> {
        let has_issuer = catalog
            .issuers(&space)
            .any(|issuer| matches!(issuer.settings.trust, Trust::Jwt(_)));
        if !has_issuer || !jwt::is_token(password) {
            return None;
        }
        let verified = Box::pin(self.tokens.verify(catalog, &space, password, clock::wall()));
        Some(match verified.await {
            Ok(login) => self.identify(catalog, (space, client_id), &login).await,
            Err(why) => Err(LoginRefusal::Token(space, why)),
        })
    }

    async fn identify(
        &self,
        catalog: &Catalog,
        (space, client_id): (SpaceId, &str),
        login: &IssuedLogin,
    ) -> Checked {
        // Boxed, or every connection's task would have its size.
        let identified = Box::pin(enrollment::identify(
            self.control.as_ref(),
            catalog,
            (space, client_id),
            login,
        ));
        let (principal, credential, grant) = identified
            .await
            .map_err(|why| LoginRefusal::Enrollment(space, why))?;
        let expires_at = match login.proof {
            Proof::Token { expires_at } => Some(expires_at),
            Proof::Service { expires_at } => expires_at,
            Proof::Certificate(_) => None,
        };
        Ok(Authenticated {
            principal,
            credential,
            expires_at: expires_at.map(|at| clock::now() + at.since(clock::wall())),
            signers: login.signers.clone(),
            grant,
        })
    }
}

fn folder_of(catalog: &Catalog, space: SpaceId) -> Option<FolderId> {
    catalog.folder(catalog.get(&space.id())?)
}

/// The space of a login, if it has an issuer of the wanted kind.
fn space_trusting(
    catalog: &Catalog,
    attempt: &Attempt<'_>,
    is_wanted: fn(&Trust) -> bool,
) -> Option<SpaceId> {
    let space = attempt.space(catalog)?;
    let has_issuer = catalog
        .issuers(&space)
        .any(|issuer| is_wanted(&issuer.settings.trust));
    has_issuer.then_some(space)
}

/// The owner of a registered certificate. A user name must be the owner's.
fn by_fingerprint(
    catalog: &Catalog,
    username: Option<&str>,
    certificate: &ClientCertificate,
) -> Checked {
    let fingerprint = match certificate {
        ClientCertificate::Proven(proven) => proven.fingerprint(),
        ClientCertificate::Vouched(vouched) => vouched.fingerprint(),
        ClientCertificate::Unproven(unfit) => return Err(LoginRefusal::Unproven(unfit.clone())),
    };
    let principal = catalog
        .certificate_owner(&fingerprint)
        .ok_or(LoginRefusal::UnknownCertificate)?;
    if let ClientCertificate::Vouched(vouched) = certificate {
        let owner = catalog.get(&principal.resource_id()).into_iter();
        let mut stored = owner.flat_map(|owner| &owner.certificates);
        let stored = stored.find(|one| one.fingerprint == fingerprint);
        let stored = stored.ok_or(LoginRefusal::UnknownCertificate)?;
        vouched.check(&stored.der).map_err(LoginRefusal::Unproven)?;
    }
    if username.is_some_and(|name| !is_name_of(catalog, &principal, name)) {
        return Err(LoginRefusal::OtherUser);
    }
    Ok(Authenticated::new(
        principal,
        Credential::Certificate(fingerprint),
    ))
}

/// Whether a user name is the principal's ID, or its login name with or without the prefix of its space.
fn is_name_of(catalog: &Catalog, principal: &Principal, username: &str) -> bool {
    let (id, space) = (principal.resource_id(), principal.space);
    let is_login = |name: &str| !name.is_empty() && catalog.login_named(&space, name) == Some(id);
    username == id.as_str()
        || is_login(username)
        || username
            .split_once('/')
            .is_some_and(|(prefix, name)| prefix == space.id().as_str() && is_login(name))
}

/// `None` unless the client sent no user name either, and its route allows that.
fn anonymously(catalog: &Catalog, attempt: &Attempt<'_>) -> Option<Checked> {
    let route = attempt.route(catalog)?;
    if !route.allows_anonymous || attempt.username().is_some() {
        return None;
    }
    Some(anonymous_user(catalog, &route.space, Credential::Anonymous))
}

fn anonymous_user(catalog: &Catalog, space: &SpaceId, credential: Credential) -> Checked {
    let user = catalog
        .login_named(space, "")
        .and_then(|id| catalog.login(&id));
    let (principal, _) = user.ok_or(LoginRefusal::NoAnonymousUser)?;
    Ok(Authenticated::new(principal, credential))
}

fn check_enabled(catalog: &Catalog, login: Authenticated) -> Checked {
    if !catalog.is_disabled(&login.principal) {
        return Ok(login);
    }
    let identity = catalog.identity(&login.principal.resource_id());
    if identity.is_some_and(|identity| identity.settings.is_disabled) {
        return Err(LoginRefusal::IdentityDisabled(login.principal));
    }
    Err(LoginRefusal::Disabled)
}
