//! `SEED.toml`: a folder, registries with their devices, and brokers, each with passwords. Its integrations and stream
//! connections are checked in `seed_integrations`, and its users, roles, issuers and routes in `seed_access`.

use std::collections::BTreeMap;

use mainstay_core::{
    ids::{BadResourceId, FolderId, ResourceId},
    protocol::login_text::check_login_name,
};
use mainstay_files::{password_hash::PasswordHash, text};
use mainstay_proto::internal::v1::{SeedResponse, Seeded};
use serde::Deserialize;
use toml::de::DeTable;
use tonic::Status;

use crate::{
    api::identity::passwords::check_existing_password,
    mqtt::auth::new_certificate::{self, Certificate, InvalidCertificate},
};

/// The content of a seed file.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SeedFile {
    /// The folder's ID; the cluster's first folder, or a new one, unless given.
    pub folder: Option<String>,
    /// `[[registry]]`
    #[serde(default)]
    pub registry: Vec<Registry>,
    /// `[[broker]]`
    #[serde(default)]
    pub broker: Vec<Broker>,
    /// `[[stream_connection]]`
    #[serde(default)]
    pub stream_connection: Vec<RequestTable>,
}

/// A table with the fields of a request of the API.
pub(super) type RequestTable = serde_json::Map<String, serde_json::Value>;

/// `[[registry]]`
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Registry {
    /// Its ID (default: generated).
    pub id: Option<String>,
    pub name: String,
    /// A password of its own.
    pub password: Option<String>,
    pub password_hash: Option<String>,
    /// A certificate of its own, PEM.
    pub certificate: Option<String>,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// `[[registry.device]]`
    #[serde(default)]
    pub device: Vec<Account>,
    /// `[[registry.integration]]`
    #[serde(default)]
    pub integration: Vec<RequestTable>,
    #[serde(default)]
    pub role: Vec<Role>,
    #[serde(default)]
    pub user: Vec<User>,
    #[serde(default)]
    pub issuer: Vec<RequestTable>,
    #[serde(default)]
    pub route: Vec<Route>,
}

/// `[[broker]]`
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Broker {
    /// Its ID (default: generated).
    pub id: Option<String>,
    pub name: String,
    pub password: Option<String>,
    pub password_hash: Option<String>,
    pub certificate: Option<String>,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// `[[broker.integration]]`
    #[serde(default)]
    pub integration: Vec<RequestTable>,
    #[serde(default)]
    pub role: Vec<Role>,
    #[serde(default)]
    pub user: Vec<User>,
    #[serde(default)]
    pub issuer: Vec<RequestTable>,
    #[serde(default)]
    pub route: Vec<Route>,
}

/// `[[registry.device]]`
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Account {
    /// Its ID (default: generated).
    pub id: Option<String>,
    pub name: String,
    pub password: Option<String>,
    pub password_hash: Option<String>,
    pub certificate: Option<String>,
    pub login_name: Option<String>,
    #[serde(default)]
    pub disabled: bool,
}

/// `[[registry.role]]` and `[[broker.role]]`
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Role {
    pub name: String,
    #[serde(default)]
    pub description: String,
    /// As `--rule` takes them.
    pub rules: Vec<String>,
    pub max_connections: Option<i64>,
    pub messages_per_second: Option<i64>,
    pub bytes_per_second: Option<i64>,
}

/// `[[registry.user]]` and `[[broker.user]]`
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct User {
    pub name: String,
    pub anonymous: bool,
    pub description: String,
    pub password: Option<String>,
    pub password_hash: Option<String>,
    /// Without these two keys the user gets the role `readwrite`, as with `user add`.
    pub roles: Option<Vec<String>>,
    pub rules: Option<Vec<String>>,
    pub attributes: BTreeMap<String, String>,
    pub disabled: bool,
}

/// `[[registry.route]]` and `[[broker.route]]`
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Route {
    pub server_name: String,
    pub listener: String,
    pub allow_anonymous: bool,
    pub allow_any_login: bool,
}

/// A seed file that cannot be used: where, and what was expected. Its text is never shown: it holds passwords.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("seed file: {0}")]
pub struct SeedError(String);

/// The way to a value: keys, and places in lists.
type Way<'a> = &'a [(&'a str, usize)];

impl SeedFile {
    /// Reads and checks a seed file.
    ///
    /// # Errors
    /// Names line and column, and what is wrong there.
    pub fn parse(text: &str) -> Result<Self, SeedError> {
        let seed: Self = toml::from_str(text).map_err(|error| toml_error(text, &error))?;
        let wrong = |way: Way<'_>, key: &str, why: String| {
            SeedError(match offset(text, way, key) {
                Some(offset) => format!("{}: {why}", text::place(text, offset)),
                None => why,
            })
        };
        if let Some(folder) = &seed.folder {
            let folder: Result<FolderId, _> = folder.parse();
            folder.map_err(|error| wrong(&[], "folder", error.to_string()))?;
        }
        let check = |way: Way<'_>, account: Fields<'_>| {
            parse_id(account.id).map_err(|error| wrong(way, "id", error.to_string()))?;
            check_password(account.password, account.password_hash)
                .map_err(|(key, why)| wrong(way, key, why))?;
            check_certificate(account.certificate)
                .map_err(|error| wrong(way, "certificate", error.to_string()))?;
            Ok(())
        };
        let check_users = |space: (&str, usize), users: &[User]| {
            users.iter().enumerate().try_for_each(|(at, user)| {
                check_password(user.password.as_deref(), user.password_hash.as_deref())
                    .map_err(|(key, why)| wrong(&[space, ("user", at)], key, why))
            })
        };
        for (at, registry) in seed.registry.iter().enumerate() {
            check(&[("registry", at)], registry.fields())?;
            check_users(("registry", at), &registry.user)?;
            for (below, device) in registry.device.iter().enumerate() {
                let way = [("registry", at), ("device", below)];
                check(&way, device.fields())?;
                if let Some(name) = &device.login_name {
                    check_login_name(name)
                        .map_err(|why| wrong(&way, "login_name", format!("login_name: {why}")))?;
                }
            }
        }
        for (at, broker) in seed.broker.iter().enumerate() {
            check(&[("broker", at)], broker.fields())?;
            check_users(("broker", at), &broker.user)?;
        }
        Ok(seed)
    }

    /// Whether it has anything that nodes below the feature level of users cannot apply or verify.
    pub(super) fn needs_access_level(&self) -> bool {
        let registries = self.registry.iter().map(|one| (one.fields(), one.access()));
        let mut spaces =
            registries.chain(self.broker.iter().map(|one| (one.fields(), one.access())));
        let mut devices = self.registry.iter().flat_map(|one| &one.device);
        spaces.any(|(fields, access)| fields.password_hash.is_some() || !access.is_empty())
            || devices
                .any(|one| one.password_hash.is_some() || one.login_name.is_some() || one.disabled)
    }
}

pub(super) struct AccessTables<'a> {
    pub(super) roles: &'a [Role],
    pub(super) users: &'a [User],
    pub(super) issuers: &'a [RequestTable],
    pub(super) routes: &'a [Route],
}

impl AccessTables<'_> {
    fn is_empty(&self) -> bool {
        self.roles.is_empty()
            && self.users.is_empty()
            && self.issuers.is_empty()
            && self.routes.is_empty()
    }
}

/// What a registry, a device and a broker have in common.
#[derive(Clone, Copy)]
pub(super) struct Fields<'a> {
    pub(super) id: Option<&'a str>,
    pub(super) name: &'a str,
    pub(super) password: Option<&'a str>,
    pub(super) password_hash: Option<&'a str>,
    pub(super) certificate: Option<&'a str>,
}

impl Registry {
    pub(super) fn access(&self) -> AccessTables<'_> {
        AccessTables {
            roles: &self.role,
            users: &self.user,
            issuers: &self.issuer,
            routes: &self.route,
        }
    }

    pub(super) fn fields(&self) -> Fields<'_> {
        Fields {
            id: self.id.as_deref(),
            name: &self.name,
            password: self.password.as_deref(),
            password_hash: self.password_hash.as_deref(),
            certificate: self.certificate.as_deref(),
        }
    }
}

impl Broker {
    pub(super) fn access(&self) -> AccessTables<'_> {
        AccessTables {
            roles: &self.role,
            users: &self.user,
            issuers: &self.issuer,
            routes: &self.route,
        }
    }

    pub(super) fn fields(&self) -> Fields<'_> {
        Fields {
            id: self.id.as_deref(),
            name: &self.name,
            password: self.password.as_deref(),
            password_hash: self.password_hash.as_deref(),
            certificate: self.certificate.as_deref(),
        }
    }
}

impl Account {
    pub(super) fn fields(&self) -> Fields<'_> {
        Fields {
            id: self.id.as_deref(),
            name: &self.name,
            password: self.password.as_deref(),
            password_hash: self.password_hash.as_deref(),
            certificate: self.certificate.as_deref(),
        }
    }
}

/// There is no rule for strength, since the passwords may be those of existing firmware. An error has its key.
fn check_password(text: Option<&str>, hash: Option<&str>) -> Result<(), (&'static str, String)> {
    match (text, hash) {
        (Some(_), Some(_)) => Err((
            "password",
            "expected password or password_hash, not both".into(),
        )),
        (Some(text), None) if PasswordHash::parse(text).is_ok() => Err((
            "password",
            "this is a password hash; its key is password_hash".into(),
        )),
        (Some(text), None) => check_existing_password(text.as_bytes())
            .map_err(|why| ("password", format!("password: {why}"))),
        (None, Some(hash)) => PasswordHash::parse(hash)
            .map(drop)
            .map_err(|error| ("password_hash", error.to_string())),
        (None, None) => Ok(()),
    }
}

/// An error of the table at `place`, such as `broker 1, user 2`.
pub(super) fn at(place: &str, status: &Status) -> Status {
    Status::new(
        status.code(),
        format!("seed file: {place}: {}", status.message()),
    )
}

fn toml_error(text: &str, error: &toml::de::Error) -> SeedError {
    let before = error.span().and_then(|span| text.get(..span.start));
    let line = before.and_then(|before| text.lines().nth(before.matches('\n').count()));
    let is_unquoted = line
        .and_then(|line| line.split_once('='))
        .is_some_and(|(key, value)| {
            matches!(key.trim(), "password" | "password_hash")
                && !value.trim_start().starts_with(['"', '\''])
        });
    let hint = if is_unquoted {
        "; put the value in quotes"
    } else {
        ""
    };
    SeedError(text::toml_problem(text, error) + hint)
}

/// Where a value stands in the text.
fn offset(text: &str, way: Way<'_>, key: &str) -> Option<usize> {
    let document = DeTable::parse(text).ok()?;
    let mut table = document.get_ref();
    for (name, at) in way {
        table = table.get(*name)?.get_ref().get(*at)?.get_ref().as_table()?;
    }
    Some(table.get(key)?.span().start)
}

/// The certificate if one is given.
pub(super) fn check_certificate(
    certificate: Option<&str>,
) -> Result<Option<Certificate>, InvalidCertificate> {
    certificate
        .map(|text| new_certificate::check(text.as_bytes()))
        .transpose()
}

/// What the API takes for a name.
const NAME_CHARACTERS: usize = 50;

/// A sentence for each resource that was created now with a name that the API refuses. Earlier releases took any name, and
/// the same file has to go on working.
pub fn name_warnings(response: &SeedResponse) -> Vec<String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let fits =
        |name: &str| (1..=NAME_CHARACTERS).contains(&name.len()) && name.bytes().all(is_plain);
    let new = response.seeded.iter().filter(|one| one.created);
    let unusual = new
        .filter(|one| ["registry", "device", "broker"].contains(&&*one.kind) && !fits(&one.name));
    let warn = |one: &Seeded| {
        format!(
            "{} {}: the API cannot find it by its name, which should be 1 to {NAME_CHARACTERS} Latin letters, digits, '-' and '_'",
            one.kind, one.id
        )
    };
    unusual.map(warn).collect()
}

/// A warning for each route of the file that already leads elsewhere. A route's row follows that of its registry or broker.
pub fn route_warnings(response: &SeedResponse) -> Vec<String> {
    let (mut owner, mut warnings) = (None::<&Seeded>, Vec::new());
    for row in &response.seeded {
        match (row.kind.as_str(), owner) {
            ("registry" | "broker", _) => owner = Some(row),
            ("route", Some(Seeded { kind, name, id, .. })) if *id != row.id => {
                let key = match row.name.as_str() {
                    "default" => "--default".to_owned(),
                    listener @ ("mqtt" | "mqtts" | "ws" | "wss") => {
                        format!("--listener {listener}")
                    }
                    host => format!("--server-name {host}"),
                };
                warnings.push(format!(
                    "the route {} already leads to {}, so the users of the {kind} {name} must log in as {id}/NAME. To \
                     replace the route: mainstay route set {key} --{kind} {id}",
                    row.name, row.id
                ));
            }
            _ => {}
        }
    }
    warnings
}

/// The ID if one is given.
pub(super) fn parse_id(id: Option<&str>) -> Result<Option<ResourceId>, BadResourceId> {
    id.map(str::parse).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_file_is_read() {
        let seed = SeedFile::parse(
            "folder = \"b1gaaaaaaaaaaaaaaaaa\"\n[[registry]]\nname = \"r\"\npassword = \"Abcdefghijklm1\"\n\
             [[registry.device]]\nname = \"d\"\n[[broker]]\nname = \"b\"\n",
        )
        .unwrap();
        assert_eq!(seed.registry[0].device[0].name, "d");
    }

    #[test]
    fn names_that_the_api_refuses_are_taken_with_a_warning() {
        let text = "[[registry]]\nname = \"pump hall\"\n[[registry.device]]\nname = \"насос 1\"";
        let seed = SeedFile::parse(text).unwrap();
        assert_eq!(seed.registry[0].device[0].name, "насос 1");
        let warnings = |kind: &str, name: &str, created| {
            let seeded = vec![Seeded {
                kind: kind.into(),
                name: name.into(),
                id: "the-id".into(),
                created,
            }];
            name_warnings(&SeedResponse { seeded })
        };
        for bad in ["", "pump hall", "насос", "a.b", &"a".repeat(51)] {
            let warnings = warnings("device", bad, true);
            assert_eq!(warnings.len(), 1, "{bad}");
            assert!(warnings[0].starts_with("device the-id: the API cannot find it"));
        }
        for good in ["pump-1", "B_2", &"a".repeat(50)] {
            assert_eq!(warnings("device", good, true), [""; 0]);
        }
        assert_eq!(warnings("device", "pump hall", false), [""; 0]);
        assert_eq!(warnings("folder", "", true), [""; 0]);
    }

    #[test]
    fn errors_name_what_is_wrong() {
        for (text, part) in [
            (
                "fodler = 1",
                "line 1, column 1: unknown key fodler, expected one of `folder`",
            ),
            (
                "[[registry]]\nname = \"r\"\nid = \"hidden\"",
                "line 3, column 6: expected an ID of 20",
            ),
            (
                "[[broker]]\nname = \"b\"\ncertificate = \"hidden\"",
                "line 3, column 15: not a certificate",
            ),
            (
                "[[broker]]\nname = \"b\"\npassword = \"hidden\"\npassword_hash = \"hidden\"",
                "line 3, column 12: expected password or password_hash",
            ),
            (
                "[[broker]]\nname = \"b\"\n[[broker.user]]\nname = \"u\"\npassword_hash = \"hidden\"",
                "line 5, column 17: ",
            ),
            (
                "[[registry]]\nname = \"r\"\n[[registry.device]]\nname = \"d\"\npassword = \"\"",
                "line 5, column 12: password: expected 1 to 65535 bytes",
            ),
            (
                "registry = \"hidden\"",
                "line 1, column 12: expected a sequence",
            ),
            (
                "folder = \"hidden!\"",
                "line 1, column 10: expected a folder ID",
            ),
            (
                "[[broker]]\nname = \"b\"\nhiddenhiddenhidden = 1",
                "line 3, column 1: expected one of",
            ),
            (
                "[[broker]]\nname = \"b\"\npassword = hidden",
                "line 3, column 12: ",
            ),
            (
                "[[broker]]\nname = \"b\"\npassword = \"hidden",
                "line 3, column ",
            ),
            ("[[broker]]\npassword = \"hidden\"", "missing field `name`"),
        ] {
            let error = SeedFile::parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
            assert!(!error.contains("hidden"), "{text}: {error}");
        }
    }
}
