//! Verifies a password as a token of one of a space's issuers.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use mainstay_core::{
    ids::SpaceId,
    state::catalog::{Catalog, Issuer, JwtKey, JwtKeyKind, JwtTrust, Trust},
    time::WallTime,
};
use mainstay_files::secret::SecretDirectory;
use mainstay_outbound::AddressPolicy;

use super::{
    algorithm::Algorithm,
    claims::Claims,
    fetcher::KeyFetcher,
    keys,
    refusal::{JwtRefusal, excerpt},
};
use crate::{
    cluster::control,
    mqtt::auth::issued::IssuedLogin,
    runtime::{
        jwt::Jwt,
        tasks::{Tasks, blocking},
    },
};

/// Half the time that a login may take, which leaves the rest for the password check.
const FETCH_WAIT: Duration = Duration::from_secs(5);
/// For one login. A token without `kid` matches every key of its kind, and a check may take a millisecond.
const SIGNATURE_CHECKS: usize = 64;

/// The default one uses only the keys in the catalog.
#[derive(Clone, Debug, Default)]
pub struct JwtVerifier {
    fetcher: Option<Arc<KeyFetcher>>,
    secrets: SecretDirectory,
}

impl JwtVerifier {
    /// Starts fetching JWKS URLs. `policy` is that of integrations, by whether an admin of all folders set the URL.
    pub fn spawn(
        tasks: &Tasks,
        control: control::Handle,
        policy: impl Fn(bool) -> AddressPolicy + Send + Sync + 'static,
    ) -> Self {
        Self {
            fetcher: Some(KeyFetcher::spawn(tasks, control, Box::new(policy))),
            secrets: SecretDirectory::default(),
        }
    }

    #[must_use]
    pub fn with_secrets(self, secrets: SecretDirectory) -> Self {
        Self { secrets, ..self }
    }

    /// The login by the first issuer that accepts the token. If only the key is missing, it waits for a fetch.
    ///
    /// # Errors
    /// The most specific refusal. The password may still be that of a user.
    pub(crate) async fn verify(
        &self,
        catalog: &Catalog,
        space: &SpaceId,
        password: &[u8],
        now: WallTime,
    ) -> Result<IssuedLogin, JwtRefusal> {
        let mut token = Token::parse(password)?;
        let mut refusal = JwtRefusal::Issuer(excerpt(token.jwt.claims.issuer()));
        let mut lacking_keys = Vec::new();
        for issuer in catalog.issuers(space) {
            let Some(trust) = token.trust_of(issuer) else {
                continue;
            };
            let mut signature =
                token.check_signature(trust.keys.iter().chain(&issuer.fetched_keys));
            for key in &trust.keys {
                if let Err(refused) = &signature
                    && key.kind == JwtKeyKind::HmacReference
                    && token.may_be_signed_by(key)
                {
                    let checked = self.check_reference(&mut token, key).await;
                    signature = checked.map_err(|other| refused.clone().most_specific(other));
                }
            }
            let login = token.jwt.claims.login(issuer, trust, now);
            let refused = match (signature, login) {
                (Ok(()), Ok(login)) => return Ok(login),
                // Only a token that a new key would let in causes a fetch. Clients that keep sending an expired one
                // would otherwise use up the fetch that a rotation needs.
                (Err(refused), Ok(login)) if trust.jwks.is_some() && token.has_public_key() => {
                    lacking_keys.push(login);
                    refused
                }
                (Err(refused), _) | (Ok(()), Err(refused)) => refused,
            };
            refusal = refusal.most_specific(refused);
        }
        let Some(fetcher) = &self.fetcher else {
            return Err(refusal);
        };
        let fetches = lacking_keys.iter();
        let fetches = fetches.map(|login| fetcher.new_keys(*space, &login.issuer, FETCH_WAIT));
        let fetched = join_all(fetches).await;
        for (login, keys) in lacking_keys.into_iter().zip(fetched) {
            match token.check_signature(keys.iter()) {
                Ok(()) => return Ok(login),
                Err(_) if keys.is_empty() && login.issuer.fetched_keys.is_empty() => {
                    let name = Arc::clone(&login.issuer.name);
                    refusal = refusal.most_specific(JwtRefusal::NotFetched(name));
                }
                Err(refused) => refusal = refusal.most_specific(refused),
            }
        }
        Err(refusal)
    }

    /// Reads the file at each login, so a new key needs no reload.
    async fn check_reference(&self, token: &mut Token<'_>, key: &JwtKey) -> Result<(), JwtRefusal> {
        let (key, secrets) = (key.clone(), self.secrets.clone());
        let read = blocking(move || keys::resolve(&key, &secrets)).await;
        let key = read
            .map_err(|_| JwtRefusal::Signature)?
            .map_err(JwtRefusal::Secret)?;
        token.check_signature(std::iter::once(&key))
    }
}

/// Whether a password has the form of a JWT.
pub(crate) fn is_token(password: &[u8]) -> bool {
    parse(password).is_some()
}

/// A token that was read from a file may end with a line break.
fn parse(password: &[u8]) -> Option<Jwt<'_, Claims>> {
    Jwt::parse(str::from_utf8(password.trim_ascii_end()).ok()?).ok()
}

pub(super) struct Token<'a> {
    pub(super) jwt: Jwt<'a, Claims>,
    algorithm: Algorithm,
    checks_left: usize,
}

impl<'a> Token<'a> {
    pub(super) fn parse(password: &'a [u8]) -> Result<Self, JwtRefusal> {
        let jwt = parse(password).ok_or(JwtRefusal::Malformed)?;
        let alg = &jwt.header.alg;
        let algorithm = Algorithm::named(alg).ok_or_else(|| JwtRefusal::Algorithm(excerpt(alg)))?;
        if jwt.header.crit.is_some() {
            return Err(JwtRefusal::Critical);
        }
        Ok(Self {
            jwt,
            algorithm,
            checks_left: SIGNATURE_CHECKS,
        })
    }

    /// `None` for a CA, and for an issuer that expects another `iss`.
    fn trust_of<'i>(&self, issuer: &'i Issuer) -> Option<&'i JwtTrust> {
        let Trust::Jwt(trust) = &issuer.settings.trust else {
            return None;
        };
        (trust.issuer.is_empty() || *trust.issuer == *self.jwt.claims.issuer()).then_some(trust)
    }

    pub(super) fn has_public_key(&self) -> bool {
        matches!(self.algorithm, Algorithm::Public(..))
    }

    /// For a reference to an HMAC key.
    fn may_be_signed_by(&self, key: &JwtKey) -> bool {
        !self.has_public_key() && self.has_id_of(key)
    }

    fn has_id_of(&self, key: &JwtKey) -> bool {
        let kid = self.jwt.header.kid.as_deref().unwrap_or_default();
        kid.is_empty() || key.id.is_empty() || *key.id == *kid
    }

    pub(super) fn check_signature<'k>(
        &mut self,
        keys: impl Iterator<Item = &'k JwtKey>,
    ) -> Result<(), JwtRefusal> {
        let (jwt, algorithm) = (&self.jwt, self.algorithm);
        let kid = jwt.header.kid.as_deref().unwrap_or_default();
        let mut is_known = false;
        for key in keys.filter(|key| key.kind == algorithm.key_kind()) {
            if !self.has_id_of(key) {
                continue;
            }
            is_known = true;
            let checks_left = self.checks_left.checked_sub(1);
            self.checks_left = checks_left.ok_or(JwtRefusal::TooManyKeys)?;
            if algorithm.verifies(key, jwt.signed.as_bytes(), &jwt.signature) {
                return Ok(());
            }
        }
        if is_known {
            return Err(JwtRefusal::Signature);
        }
        Err(JwtRefusal::UnknownKey {
            alg: excerpt(&jwt.header.alg),
            kid: excerpt(kid),
        })
    }
}
