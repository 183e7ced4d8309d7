//! Secrets of bearer tokens, and keys of service accounts.
//!
//! TokenService makes tokens and accounts by [`mint`] and [`make_key`], IamTokenService makes tokens too. Only
//! hashes and public keys are kept. Secrets are never logged.

use std::{fmt, io};

use mainstay_core::{
    ids::ResourceId,
    state::catalog::{Grant, Token, TokenHash},
    time::WallTime,
};
use ring::digest::{SHA256, digest};
use rsa::pkcs8::{EncodePrivateKey, EncodePublicKey, LineEnding};

use crate::runtime::random;

/// Letters and digits of a secret: 6 bits each, so 258.
pub(crate) const SECRET: usize = 43;
/// Begins the name of each token from single sign-on.
pub(crate) const SIGN_IN_PREFIX: &str = "oidc:";
/// Characters of a session's ID, after `are`, that derive from the person: 5 bits each, so 50, and 35 random ones.
const PERSON_CHARS: usize = 10;
/// Bits of a service account's key, as the service makes them.
const KEY_BITS: usize = 2048;

/// A new token with its secret, which is shown once.
pub struct NewToken {
    /// What its holder sends.
    pub secret: String,
    pub token: Token,
}

/// SHA-256 of a secret.
pub fn hash(secret: &str) -> TokenHash {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, secret.as_bytes()).as_ref());
    TokenHash(hash)
}

/// A new secret of a token that a person makes.
///
/// # Errors
/// If the system has no randomness.
pub fn secret() -> io::Result<String> {
    Ok(format!("mainstay_{}", random::text(SECRET)?))
}

/// A new secret of a token that IamTokenService makes. It has the form by which clients and scanners of source code know the
/// service's tokens: `t1.`, a part of any length, `.`, and 86 characters.
///
/// # Errors
/// As [`secret`].
pub(crate) fn iam_secret() -> io::Result<String> {
    const LAST_PART: usize = 86;
    Ok(format!(
        "t1.{}.{}",
        random::text(SECRET)?,
        random::text(LAST_PART)?
    ))
}

/// A token of this secret that ends with nothing else.
///
/// # Errors
/// As [`secret`].
pub fn mint(
    secret: String,
    grant: Grant,
    name: &str,
    created_at: WallTime,
) -> io::Result<NewToken> {
    let token = Token {
        id: random::resource_id()?,
        hash: hash(&secret),
        grant,
        name: name.into(),
        created_at,
        expires_at: None,
        parent: None,
    };
    Ok(NewToken { secret, token })
}

/// A new ID for a session of this subject at the provider. It begins like those of the subject's other sessions, so that they can
/// be found after the person's address, and with it their name, has changed.
///
/// # Errors
/// The operating system provides no randomness.
pub(crate) fn session_id(subject: &str) -> io::Result<ResourceId> {
    let mut bytes = [0; 17];
    random::fill(&mut bytes)?;
    bytes[..PERSON_CHARS].copy_from_slice(&hash(subject).0[..PERSON_CHARS]);
    Ok(ResourceId::from_random(bytes))
}

/// The part of [`session_id`] that a person's sessions share; `None` for other tokens.
pub(crate) fn person_of(token: &Token) -> Option<&str> {
    let person = token.id.as_str().get(.."are".len() + PERSON_CHARS);
    person.filter(|_| token.name.starts_with(SIGN_IN_PREFIX))
}

/// A service account's key.
pub(crate) struct Key {
    /// PEM of PKCS#8.
    pub private: String,
    pub public: String,
    /// The same as DER: what is kept.
    pub public_der: Vec<u8>,
}

/// Makes an RSA key pair; takes about a second, so never on the runtime's own threads.
///
/// # Errors
/// If the system has no randomness.
pub(crate) fn make_key() -> io::Result<Key> {
    let failed = |why: &dyn std::fmt::Display| io::Error::other(why.to_string());
    let key = mainstay_files::crypto::generate_rsa_key(KEY_BITS).map_err(|e| failed(&e))?;
    let public = key.to_public_key();
    let private = key.to_pkcs8_pem(LineEnding::LF).map_err(|e| failed(&e))?;
    let public_der = public.to_public_key_der().map_err(|e| failed(&e))?;
    Ok(Key {
        private: private.to_string(),
        public: public
            .to_public_key_pem(LineEnding::LF)
            .map_err(|e| failed(&e))?,
        public_der: public_der.into_vec(),
    })
}

impl fmt::Debug for NewToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Minted")
            .field("token", &self.token.id)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").finish_non_exhaustive()
    }
}
