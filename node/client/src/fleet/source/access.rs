//! The file `access.json`: roles, users, device logins, issuers, revoked certificates and routes.
//!
//! An entry has `space_id` and one field that names its kind and holds the API's message. Unknown fields are errors here,
//! because an ignored field could grant access.

use std::collections::BTreeMap;

use mainstay_core::ids::ResourceId;
use mainstay_proto::mainstay::v1::{
    DeviceLogin, Issuer, JwtTrust, RevokeCertificatesRequest, Role, Route, TargetTls, UserSpec,
    issuer_spec::Trust, jwt_key::Material,
};
use prost::Name;
use prost_reflect::{DynamicMessage, ReflectMessage};
use serde_json::value::RawValue;

use super::{Folder, ItemKind, MAX_PROBLEMS, Position, Problem, array::Array, element::Element};
use crate::{
    api,
    output::{Names, Value, of_message},
};

/// A user or role may have 1,000 rules with long filters; a gRPC message cannot be larger.
const MAX_ENTRY_BYTES: usize = 4 * 1024 * 1024;
const EXPECTED: &str =
    "expected space_id and one of role, user, device_login, issuer, revoked and route";

#[derive(Clone, Debug, PartialEq)]
pub(in crate::fleet) struct AccessEntry {
    pub(in crate::fleet) space_id: String,
    pub(in crate::fleet) item: AccessItem,
}

/// Only the settings: IDs, times and `space_id` of the messages are empty.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::fleet) enum AccessItem {
    Role(Role),
    User(UserSpec),
    DeviceLogin(DeviceLogin),
    Issuer(Box<Issuer>),
    Revoked(RevokeCertificatesRequest),
    Route(Route),
}

/// What exists at most once in a cluster: kind, space and name.
pub(in crate::fleet) type AccessKey = (ItemKind, String, String);

impl AccessEntry {
    pub(in crate::fleet) fn kind(&self) -> ItemKind {
        match self.item {
            AccessItem::Role(_) => ItemKind::Role,
            AccessItem::User(_) => ItemKind::User,
            AccessItem::DeviceLogin(_) => ItemKind::DeviceLogin,
            AccessItem::Issuer(_) => ItemKind::Issuer,
            AccessItem::Revoked(_) => ItemKind::RevokedCertificate,
            AccessItem::Route(_) => ItemKind::Route,
        }
    }

    pub(in crate::fleet) fn key(&self) -> AccessKey {
        let (scope, name) = match &self.item {
            AccessItem::Role(role) => (&self.space_id, &role.name),
            AccessItem::User(user) => (&self.space_id, &user.name),
            AccessItem::DeviceLogin(login) => (&self.space_id, &login.device_id),
            AccessItem::Issuer(issuer) => (&self.space_id, &issuer.name),
            AccessItem::Revoked(revoked) => (&self.space_id, &revoked.name),
            AccessItem::Route(route) => (&route.server_name, &route.listener),
        };
        (self.kind(), scope.clone(), name.clone())
    }

    /// How many items it stands for in a summary.
    pub(in crate::fleet) fn count(&self) -> u64 {
        match &self.item {
            AccessItem::Revoked(revoked) => revoked.serial_hashes.len() as u64,
            _ => 1,
        }
    }

    /// As a user's own settings, those of one login would outlast what the issuer grants.
    pub(in crate::fleet) fn remove_last_login(&mut self) {
        if let AccessItem::User(user) = &mut self.item
            && let Some(granted) = user.from_last_login.take()
        {
            if granted.rules {
                user.rules.clear();
            }
            user.attributes
                .retain(|name, _| !granted.attributes.contains(name));
        }
    }

    pub(in crate::fleet) fn is_device_issuer(&self) -> bool {
        matches!(&self.item, AccessItem::Issuer(issuer) if issuer.spec.as_ref().is_some_and(|spec| spec.devices))
    }

    /// Whether it is an issuer with a secret that the API has masked.
    pub(in crate::fleet) fn lacks_secret(&self) -> bool {
        let AccessItem::Issuer(issuer) = &self.item else {
            return false;
        };
        let trust = issuer.spec.as_ref().and_then(|spec| spec.trust.as_ref());
        let is_masked = |text: &String| text.contains(mainstay_proto::MASK);
        let lacks_key =
            |tls: &Option<TargetTls>| tls.as_ref().is_some_and(|tls| is_masked(&tls.client_key));
        match trust {
            Some(Trust::Jwt(JwtTrust { keys, jwks_url, .. })) => {
                let mut materials = keys.iter().map(|key| &key.material);
                is_masked(jwks_url) || materials.any(|material| matches!(material, Some(Material::Secret(secret)) if secret.is_empty()))
            }
            Some(Trust::Http(http)) => {
                let texts = [&http.url, &http.password, &http.bearer_token];
                http.headers.values().chain(texts).any(is_masked) || lacks_key(&http.tls)
            }
            Some(Trust::Mqtt(mqtt)) => lacks_key(&mqtt.tls),
            Some(Trust::Ca(_)) | None => false,
        }
    }

    pub(in crate::fleet) fn to_value(&self) -> Result<Value, api::Error> {
        let (field, message) = match &self.item {
            AccessItem::Role(role) => ("role", api::dynamic(role)),
            AccessItem::User(user) => ("user", api::dynamic(user)),
            AccessItem::DeviceLogin(login) => ("device_login", api::dynamic(login)),
            AccessItem::Issuer(issuer) => ("issuer", api::dynamic(&**issuer)),
            AccessItem::Revoked(revoked) => ("revoked", api::dynamic(revoked)),
            AccessItem::Route(route) => ("route", api::dynamic(route)),
        };
        Ok(Value::Map(vec![
            ("space_id".to_owned(), self.space_id.as_str().into()),
            (field.to_owned(), of_message(&message?, Names::Fields)),
        ]))
    }

    /// Reads the file of a folder, if it has one. `is_exported` tells whether the other files have a resource.
    pub(in crate::fleet) fn read_all(
        folder: &Folder,
        is_exported: impl Fn(ResourceId) -> bool,
    ) -> (Vec<(Self, Position)>, Vec<Problem>) {
        let (mut entries, mut problems) = (Vec::new(), Vec::new());
        if !folder.access {
            return (entries, problems);
        }
        let mut array = match Array::open(&folder.path.join(Folder::ACCESS), Folder::ACCESS) {
            Ok(array) => array.with_element_limit(MAX_ENTRY_BYTES),
            Err(error) => {
                let why = format!("cannot be read: {error}");
                return (
                    entries,
                    vec![Problem::new(Position::file(Folder::ACCESS), why)],
                );
            }
        };
        let mut lines = BTreeMap::new();
        let mut check = |element: Element| {
            let problem = |why: String| Problem::new(element.at.clone(), why);
            let entry = Self::parse(&element.text).map_err(problem)?;
            if let Some(id) = entry
                .resources()
                .find(|id| !id.parse().is_ok_and(&is_exported))
            {
                return Err(problem(format!(
                    "the export has no registry, device or broker with the ID {id:?}"
                )));
            }
            match lines.insert(entry.key(), element.at.line) {
                Some(line) if entry.kind() != ItemKind::RevokedCertificate => Err(problem(
                    format!("the entry in line {line} has the same name"),
                )),
                _ => Ok((entry, element.at)),
            }
        };
        while let Some(element) = array.next().filter(|_| problems.len() <= MAX_PROBLEMS) {
            match element.and_then(&mut check) {
                Ok(entry) => entries.push(entry),
                Err(problem) => problems.push(problem),
            }
        }
        (entries, problems)
    }

    /// The IDs of its space and its device.
    pub(in crate::fleet) fn resources(&self) -> impl Iterator<Item = &String> {
        let device = match &self.item {
            AccessItem::DeviceLogin(login) => Some(&login.device_id),
            _ => None,
        };
        [&self.space_id].into_iter().chain(device)
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut fields: BTreeMap<String, &RawValue> =
            serde_json::from_str(text).map_err(|error| invalid(&error))?;
        let space_id = fields
            .remove("space_id")
            .or_else(|| fields.remove("spaceId"));
        let space_id = space_id.and_then(|id| serde_json::from_str::<String>(id.get()).ok());
        let (Some(space_id), Some((kind, json)), None) =
            (space_id, fields.pop_first(), fields.pop_first())
        else {
            return Err(EXPECTED.to_owned());
        };
        let item = match kind.as_str() {
            "role" => AccessItem::Role(message(json)?),
            "user" => AccessItem::User(message(json)?),
            "device_login" | "deviceLogin" => AccessItem::DeviceLogin(message(json)?),
            "issuer" => AccessItem::Issuer(Box::new(message(json)?)),
            "revoked" => AccessItem::Revoked(message(json)?),
            "route" => AccessItem::Route(message(json)?),
            _ => return Err(EXPECTED.to_owned()),
        };
        Ok(Self { space_id, item })
    }
}

fn message<T: Name + Default>(json: &RawValue) -> Result<T, String> {
    let empty = api::dynamic(&T::default()).map_err(|error| error.to_string())?;
    let mut input = serde_json::Deserializer::from_str(json.get());
    let message = DynamicMessage::deserialize(empty.descriptor(), &mut input)
        .map_err(|error| invalid(&error))?;
    api::typed(&message).map_err(|error| error.to_string())
}

/// The parser's message without the value that it quotes, which may be a password.
fn invalid(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let text = text
        .rsplit_once(" at line ")
        .map_or(text.as_str(), |(text, _)| text);
    match text.rsplit_once(", expected ") {
        Some((_, expected)) => format!("a value has the wrong type; expected {expected}"),
        None => format!("invalid entry: {text}"),
    }
}
