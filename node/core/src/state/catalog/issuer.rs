//! The CAs, JWT signers and login services that a space trusts. The structs are stored by the position of their fields.
//!
//! Nothing here parses or verifies: the node does, before it proposes them and at each login.

use std::{collections::BTreeMap, fmt, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    ids::{LogPosition, ResourceId},
    state::catalog::Rule,
    time::WallTime,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuer {
    pub id: ResourceId,
    /// Unique in its space.
    pub name: Arc<str>,
    pub created_at: WallTime,
    /// Where its settings changed last.
    pub version: LogPosition,
    /// Counts the changes that invalidated its earlier logins; see [`super::Issuance`].
    pub revision: u8,
    pub settings: IssuerSettings,
    /// The last keys from its JWKS URL.
    pub fetched_keys: Vec<JwtKey>,
    /// `nextUpdate` of the newest CRL.
    pub crl_next_update: Option<WallTime>,
    /// Stored in a record of its own.
    #[serde(skip)]
    pub options: IssuerOptions,
}

/// The settings that need feature level 8.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuerOptions {
    /// Refuses a login whose name or attribute contains `/`.
    pub has_strict_attributes: bool,
    /// The claim with the audience of a JWT, if it is not `aud`.
    pub audience_claim: Option<Arc<str>>,
    /// The claim of a JWT with the rules of its user.
    pub acl_claim: Option<Arc<str>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuerSettings {
    pub description: Arc<str>,
    pub trust: Trust,
    /// The certificate field or claim with the login name.
    pub login_field: Arc<str>,
    /// Attributes by name, and the field that each is set from.
    pub attribute_fields: BTreeMap<Arc<str>, Arc<str>>,
    /// It authenticates devices instead of users.
    pub is_for_devices: bool,
    /// How many identities it may create at their first connection.
    pub create_limit: u32,
    /// The roles of the users that it creates.
    pub roles: Vec<Arc<str>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trust {
    Ca(CaTrust),
    Jwt(JwtTrust),
    /// From feature level 8 on. At most one in a space, since a password must not go to a second system.
    Service(ServiceTrust),
}

/// Another system that checks passwords.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceTrust {
    pub kind: ServiceKind,
    /// The API's `HttpTrust` or `MqttTrust` in Protobuf, with its secrets.
    pub encoded: Bytes,
    /// See [`JwksSource::is_trusted`].
    pub is_trusted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceKind {
    Http,
    /// The broker that the users are moving from.
    Mqtt,
}

/// The rules and attributes that a login service or token gives a user. Each replaces the user's own, unless it is empty:
/// then it removes only what an earlier grant gave.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginGrant {
    pub rules: Vec<Rule>,
    pub attributes: BTreeMap<Arc<str>, Arc<str>>,
}

/// Which settings of a user came from a [`LoginGrant`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantedSettings {
    pub has_rules: bool,
    pub has_attributes: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaTrust {
    /// DER.
    pub certificates: Vec<Bytes>,
    pub ignores_dates: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JwtTrust {
    pub keys: Vec<JwtKey>,
    pub jwks: Option<JwksSource>,
    /// The required `iss` and `aud`; empty for any.
    pub issuer: Arc<str>,
    pub audience: Arc<str>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JwksSource {
    pub url: Arc<str>,
    /// PEM; empty for the system's CAs.
    pub ca: Arc<str>,
    /// An admin of all folders set the URL, so it may name a private address.
    pub is_trusted: bool,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JwtKey {
    /// `kid`; may be empty.
    pub id: Arc<str>,
    pub kind: JwtKeyKind,
    /// The HMAC secret, or the public key as the verifier takes it.
    pub material: Bytes,
}

/// Determines the algorithms of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JwtKeyKind {
    Hmac,
    Rsa,
    P256,
    P384,
    Ed25519,
    /// Its material is the name of a secret file with an HMAC secret. Needs feature level 8.
    HmacReference,
}

impl fmt::Debug for JwtKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JwtKey({:?}, {:?})", self.id, self.kind)
    }
}

impl fmt::Debug for JwksSource {
    /// Without the URL, which may contain a secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JwksSource").finish_non_exhaustive()
    }
}

impl fmt::Debug for ServiceTrust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ServiceTrust({:?})", self.kind)
    }
}

impl IssuerOptions {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether every login that `earlier` accepted is still accepted.
    pub(super) fn keeps_logins_of(&self, earlier: &Self) -> bool {
        (earlier.has_strict_attributes || !self.has_strict_attributes)
            && self.audience_claim == earlier.audience_claim
            && self.acl_claim == earlier.acl_claim
    }
}

impl IssuerSettings {
    pub fn jwks(&self) -> Option<&JwksSource> {
        match &self.trust {
            Trust::Jwt(jwt) => jwt.jwks.as_ref(),
            Trust::Ca(_) | Trust::Service(_) => None,
        }
    }

    pub fn service(&self) -> Option<&ServiceTrust> {
        match &self.trust {
            Trust::Service(service) => Some(service),
            Trust::Ca(_) | Trust::Jwt(_) => None,
        }
    }

    /// Whether every login that `earlier` accepted is still accepted, as the same identity.
    pub(super) fn keeps_logins_of(&self, earlier: &Self) -> bool {
        let keeps_trust = match (&self.trust, &earlier.trust) {
            (Trust::Ca(new), Trust::Ca(old)) => {
                old.certificates
                    .iter()
                    .all(|ca| new.certificates.contains(ca))
                    && (new.ignores_dates || !old.ignores_dates)
            }
            (Trust::Jwt(new), Trust::Jwt(old)) => {
                old.keys.iter().all(|key| new.keys.contains(key))
                    && (old.jwks.is_none() || self.jwks_url() == earlier.jwks_url())
                    && (&new.issuer, &new.audience) == (&old.issuer, &old.audience)
            }
            // A service may move or get a new secret without a reconnect of all its clients.
            (Trust::Service(new), Trust::Service(old)) => new.kind == old.kind,
            _ => false,
        };
        keeps_trust
            && self.login_field == earlier.login_field
            && self.attribute_fields == earlier.attribute_fields
            && self.is_for_devices == earlier.is_for_devices
    }

    pub(super) fn jwks_url(&self) -> Option<&Arc<str>> {
        self.jwks().map(|jwks| &jwks.url)
    }
}
