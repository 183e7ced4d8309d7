//! Finds the user or device that an issuer's login names, and creates it at its first login if its issuer may.
//!
//! Only a new identity or a changed attribute or password costs an entry in the Raft log. Apply decides between concurrent first logins.
//! What a login grants goes to its session; below feature level 9 it is stored in the user.

use std::sync::Arc;

use mainstay_core::{
    ids::{Actor, Principal, ResourceId, SpaceId},
    protocol::login_text::{InvalidText, check_attribute_value, check_login_name},
    state::{
        catalog::{AccessEdit, Catalog, Change, Credential, Edit, Identity, Rule, SessionGrant},
        replica::{FeatureLevel, Outcome, Refusal},
    },
};

use super::{
    issued::{IssuedLogin, Proof},
    service_settings::ServiceSettings,
};
use crate::{
    cluster::control::{self, Unavailable},
    runtime::{random, tasks::clock},
};

/// The API's limit for the name of a device.
const DEVICE_NAME_CHARS: usize = 50;

/// Why a valid certificate, token or password does not log in.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnrollmentRefusal {
    #[error("no user or device has the login name, and the issuer does not create any")]
    Unknown,
    #[error("the issuer has reached its limit of {0} created users or devices")]
    CreateLimit(u32),
    #[error("the login name is invalid: {0}")]
    InvalidName(InvalidText),
    #[error("the login name of a new user or device must not contain /, + or #")]
    TopicCharacters,
    #[error("the login name contains /, and the issuer has --strict-attributes")]
    SlashInName,
    #[error("the attribute {0} contains /, and the issuer has --strict-attributes")]
    SlashInAttribute(String),
    #[error("the attribute {0} is invalid: {1}")]
    InvalidAttribute(String, InvalidText),
    #[error("the login name belongs to a user, but the issuer is for devices")]
    NotDevice,
    #[error("the login name belongs to a device, but the issuer is for users")]
    NotUser,
    #[error("the registry is disabled")]
    RegistryDisabled,
    #[error("the user or device cannot be stored: {0}")]
    Refused(Refusal),
    #[error("the user or device cannot be stored: {0}")]
    Unavailable(#[from] Unavailable),
    #[error("the user or device changed during the login")]
    Changed,
    #[error("a rule with qos or retain needs feature level 9; finish the upgrade of the cluster")]
    ConditionalRule,
    #[error("the login name contains /, and the issuer lacks --allow-slash-in-names")]
    SlashNotAllowed,
}

impl EnrollmentRefusal {
    /// Whether the same login may succeed when it is repeated.
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Changed)
    }
}

/// The principal and credential of a verified login, and what it grants to its session. The caller refuses a disabled principal.
pub(super) async fn identify(
    control: Option<&control::Handle>,
    catalog: &Catalog,
    (space, client_id): (SpaceId, &str),
    login: &IssuedLogin,
) -> Result<(Principal, Credential, Option<Arc<SessionGrant>>), EnrollmentRefusal> {
    check_texts(login)?;
    let has_grant = login.grant.is_some() || !login.attributes.is_empty();
    let state = control.filter(|_| has_grant).map(control::Handle::state);
    let Some(state) = state.filter(|state| state.level() >= FeatureLevel::RELEASE_0_5) else {
        let mut rules = login.grant.iter().flat_map(|grant| &grant.rules);
        if rules.any(Rule::has_condition) {
            return Err(EnrollmentRefusal::ConditionalRule);
        }
        let (principal, credential, _) = store(control, catalog, space, login, false).await?;
        return Ok((principal, credential, None));
    };
    let mut stored = IssuedLogin {
        grant: None,
        ..login.clone()
    };
    // The user's attributes follow its certificate or token only while no other session depends on them.
    if find(catalog, space, login)?.is_some_and(|user| state.has_other_session(&user, client_id)) {
        stored.attributes.clear();
    }
    drop(state);
    let has_own = !stored.attributes.is_empty()
        && stored.password.is_none()
        && !login.issuer.settings.is_for_devices;
    let (principal, credential, user) = store(control, catalog, space, &stored, has_own).await?;
    let user = user.filter(|_| principal.is_user());
    let grant =
        user.and_then(|user| SessionGrant::new(&user, &login.attributes, login.grant.as_ref()));
    Ok((principal, credential, grant.map(Arc::new)))
}

/// Creates or updates the identity, unless it has what the login brings. `has_own`: the session keeps its attributes itself.
async fn store(
    control: Option<&control::Handle>,
    catalog: &Catalog,
    space: SpaceId,
    login: &IssuedLogin,
    has_own: bool,
) -> Result<(Principal, Credential, Option<Arc<Identity>>), EnrollmentRefusal> {
    let found = |catalog: &Catalog, principal: Principal| {
        let identity = catalog.identity(&principal.resource_id()).cloned();
        (principal, credential(catalog, &principal, login), identity)
    };
    match find(catalog, space, login)? {
        Some(known) if is_current(catalog, &known, login) || catalog.is_disabled(&known) => {
            return Ok(found(catalog, known));
        }
        Some(_) => {}
        None => check_creation(catalog, space, login)?,
    }

    let control = control.ok_or(Unavailable::NoQuorum)?;
    let id = random::resource_id().map_err(|_| Unavailable::NoQuorum)?;
    // Waits for all nodes, so that the shards know the identity, and connections with its old attributes are closed.
    let (outcome, state) = control.change(enroll(space, id, login, has_own)).await?;
    if let Outcome::Refused(refusal) = outcome {
        return Err(EnrollmentRefusal::Refused(refusal));
    }
    let catalog = state.catalog();
    if catalog.get(&id).is_some() {
        let is_device = login.issuer.settings.is_for_devices;
        audit(
            if is_device {
                "EnrollDevice"
            } else {
                "EnrollUser"
            },
            catalog,
            id,
            login,
        );
    }
    let principal = find(catalog, space, login)?;
    let principal = principal.filter(|principal| has_own || is_current(catalog, principal, login));
    let principal = principal.ok_or(EnrollmentRefusal::Changed)?;
    if login.password.is_some() {
        audit("TakeOverPassword", catalog, principal.resource_id(), login);
    }
    Ok(found(catalog, principal))
}

fn check_texts(login: &IssuedLogin) -> Result<(), EnrollmentRefusal> {
    check_login_name(&login.login).map_err(EnrollmentRefusal::InvalidName)?;
    let is_strict = login.issuer.options.has_strict_attributes;
    if is_strict && login.login.contains('/') {
        return Err(EnrollmentRefusal::SlashInName);
    }
    if login.login.contains('/')
        && let Some(service) = login.issuer.settings.service()
        && !ServiceSettings::decode(service).allows_slash_in_names()
    {
        return Err(EnrollmentRefusal::SlashNotAllowed);
    }
    let granted = login.grant.iter().flat_map(|grant| &grant.attributes);
    login
        .attributes
        .iter()
        .chain(granted)
        .try_for_each(|(name, value)| {
            if is_strict && value.contains('/') {
                return Err(EnrollmentRefusal::SlashInAttribute(name.to_string()));
            }
            check_attribute_value(value)
                .map_err(|why| EnrollmentRefusal::InvalidAttribute(name.to_string(), why))
        })
}

/// By login name; an issuer for devices may also name a device by its ID.
fn find(
    catalog: &Catalog,
    space: SpaceId,
    login: &IssuedLogin,
) -> Result<Option<Principal>, EnrollmentRefusal> {
    let is_for_devices = login.issuer.settings.is_for_devices;
    let device = || {
        let id = login.login.parse().ok()?;
        (is_for_devices && catalog.device_in(&space.id(), &id)).then_some(id)
    };
    let id = catalog.login_named(&space, &login.login).or_else(device);
    let Some((principal, _)) = id.and_then(|id| catalog.login(&id)) else {
        return Ok(None);
    };
    match (matches!(principal.actor, Actor::Device(_)), is_for_devices) {
        (true, false) => Err(EnrollmentRefusal::NotUser),
        (false, true) => Err(EnrollmentRefusal::NotDevice),
        _ => Ok(Some(principal)),
    }
}

/// Whether what this login brings is stored. It brings nothing for a device.
fn is_current(catalog: &Catalog, principal: &Principal, login: &IssuedLogin) -> bool {
    let Actor::User(id) = principal.actor else {
        return true;
    };
    if let Some(password) = &login.password {
        return catalog
            .get(&id)
            .is_some_and(|user| user.passwords.contains(password));
    }
    catalog.identity(&id).is_some_and(|identity| {
        if let Some(grant) = &login.grant {
            return identity.after_login(&login.attributes, Some(grant)) == **identity;
        }
        identity.has_attributes(&login.attributes)
    })
}

/// Apply checks the limit too; refusing here keeps a client that retries from writing to the log.
fn check_creation(
    catalog: &Catalog,
    space: SpaceId,
    login: &IssuedLogin,
) -> Result<(), EnrollmentRefusal> {
    let limit = login.issuer.settings.create_limit;
    if limit == 0 {
        return Err(EnrollmentRefusal::Unknown);
    }
    if catalog.created_by(&login.issuer.id) >= limit {
        return Err(EnrollmentRefusal::CreateLimit(limit));
    }
    // Services and tokens often name a user by an email address, which may have a plus sign.
    let refused: &[char] = match login.proof {
        Proof::Service { .. } if !login.issuer.settings.is_for_devices => &[],
        Proof::Token { .. } if !login.issuer.settings.is_for_devices => &['/', '#'],
        _ => &['/', '+', '#'],
    };
    if login.login.contains(refused) {
        return Err(EnrollmentRefusal::TopicCharacters);
    }
    let owner = catalog.login(&space.id());
    if owner.is_some_and(|(owner, _)| catalog.is_disabled(&owner)) {
        return Err(EnrollmentRefusal::RegistryDisabled);
    }
    Ok(())
}

fn enroll(space: SpaceId, id: ResourceId, login: &IssuedLogin, has_own: bool) -> Change {
    let (issuer, attributes) = (login.issuer.id, login.attributes.clone());
    let edit = match (login.grant.clone(), login.password.clone()) {
        _ if has_own => AccessEdit::EnrollSession {
            space,
            issuer,
            id,
            login: login.login.as_str().into(),
            attributes,
        },
        (None, None) => AccessEdit::Enroll {
            space,
            issuer,
            id,
            login: login.login.as_str().into(),
            device_name: device_name(&login.login).into(),
            attributes,
        },
        (grant, password) => AccessEdit::EnrollUser {
            space,
            issuer,
            id,
            login: login.login.as_str().into(),
            attributes,
            grant,
            password,
        },
    };
    Change {
        at: clock::wall_millis(),
        edit: Edit::Access(Box::new(edit)),
        operation: None,
    }
}

/// The closest name that the API accepts for a device.
fn device_name(login: &str) -> String {
    let allowed = |c: char| {
        if c.is_ascii_alphanumeric() || c == '_' {
            c
        } else {
            '-'
        }
    };
    login.chars().take(DEVICE_NAME_CHARS).map(allowed).collect()
}

fn credential(catalog: &Catalog, principal: &Principal, login: &IssuedLogin) -> Credential {
    if let Some(password) = &login.password {
        return Credential::Password(password.id);
    }
    let issuance = catalog.issuance(&login.issuer, &principal.resource_id());
    match login.proof {
        Proof::Certificate(serial) => Credential::Issued(issuance, serial),
        Proof::Token { .. } | Proof::Service { .. } => Credential::Token(issuance),
    }
}

/// A line in the form of the API's audit lines, with the issuer as its subject.
fn audit(event: &str, catalog: &Catalog, id: ResourceId, login: &IssuedLogin) {
    let folder = catalog.get(&id).and_then(|created| catalog.folder(created));
    tracing::info!(
        target: "audit",
        event = %format_args!("yandex.cloud.audit.iot.mainstay.{event}"),
        subject = login.issuer.id.as_str(),
        resource = id.as_str(),
        folder = folder.as_ref().map(|folder| folder.as_str()),
        login = login.login.as_str(),
        result = %"Ok",
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_name_has_only_what_the_api_accepts() {
        assert_eq!(device_name("pump_1-a"), "pump_1-a");
        assert_eq!(device_name("pü.example.org"), "p--example-org");
        assert_eq!(device_name(&"x".repeat(256)).len(), DEVICE_NAME_CHARS);
    }
}
