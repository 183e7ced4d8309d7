//! The principal of a diagnosis, and the commands that remedies name for it.

use std::fmt;

use mainstay_core::{
    ids::{Actor, Principal, SpaceId},
    state::catalog::{Catalog, Resource},
};

use crate::context::to_proto::quoted;

#[derive(Clone, Copy, Debug)]
pub(super) struct Subject<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) principal: Principal,
}

impl<'a> Subject<'a> {
    pub(super) fn new(catalog: &'a Catalog, principal: Principal) -> Self {
        Self { catalog, principal }
    }

    pub(super) fn resource(&self) -> Option<&'a Resource> {
        self.catalog
            .get(&self.principal.resource_id())
            .map(|resource| &**resource)
    }

    /// Of a user; empty for the anonymous one.
    pub(super) fn user_name(&self) -> Option<&'a str> {
        let Actor::User(id) = &self.principal.actor else {
            return None;
        };
        self.catalog
            .identity(id)
            .map(|identity| &*identity.settings.login)
    }

    /// Whether an issuer of its space authenticates its kind of principal.
    pub(super) fn has_issuer(&self) -> bool {
        let is_device = match self.principal.actor {
            Actor::Device(_) => true,
            Actor::User(_) if self.user_name() != Some("") => false,
            _ => return false,
        };
        let mut issuers = self.catalog.issuers(&self.principal.space);
        issuers.any(|issuer| issuer.settings.is_for_devices == is_device)
    }

    /// An MQTT user name that works on every listener.
    pub(super) fn mqtt_user_name(&self) -> String {
        match self.user_name() {
            Some(name) => format!("{}/{name}", self.principal.space.id()),
            None => self.principal.resource_id().to_string(),
        }
    }

    pub(super) fn kind(&self) -> &'static str {
        self.resource()
            .map_or("client", |resource| resource.parent.kind())
    }

    pub(super) fn space_kind(&self) -> &'static str {
        match self.principal.space {
            SpaceId::Registry(_) => "registry",
            SpaceId::Broker(_) => "broker",
        }
    }

    /// Such as `--broker ID`.
    pub(super) fn space_flag(&self) -> String {
        format!("--{} {}", self.space_kind(), self.principal.space.id())
    }

    /// Such as `mainstay user enable NAME --broker ID` or `mainstay iot device enable ID`.
    pub(super) fn command(&self, verb: &str) -> String {
        match self.user_name() {
            Some("") => format!("mainstay user {verb} --anonymous {}", self.space_flag()),
            Some(name) => format!(
                "mainstay user {verb} {} {}",
                argument(name, "NAME"),
                self.space_flag()
            ),
            None => format!(
                "mainstay iot {} {verb} {}",
                self.kind(),
                self.principal.resource_id()
            ),
        }
    }

    pub(super) fn password_command(&self) -> String {
        if self.principal.is_user() {
            return self.command("passwd");
        }
        self.credential_command("password", "--generate-password")
    }

    /// `None` for a user, which has no registered certificates.
    pub(super) fn certificate_command(&self) -> Option<String> {
        let command = || self.credential_command("certificate", "--certificate-file FILE");
        (!self.principal.is_user()).then(command)
    }

    pub(super) fn space_logs_command(&self) -> String {
        format!(
            "mainstay iot {} logs {}",
            self.space_kind(),
            self.principal.space.id()
        )
    }

    pub(super) fn logs_command(&self) -> String {
        if self.principal.is_user() {
            return self.space_logs_command();
        }
        self.command("logs")
    }

    pub(super) fn client_command(&self, verb: &str, client_id: &str) -> String {
        let (client, id) = (
            argument(client_id, "CLIENT_ID"),
            self.principal.resource_id(),
        );
        format!("mainstay iot client {verb} {client} --principal-id {id}")
    }

    fn credential_command(&self, noun: &str, flags: &str) -> String {
        let (kind, id) = (self.kind(), self.principal.resource_id());
        format!("mainstay iot {kind} {noun} add --{kind}-id {id} {flags}")
    }
}

impl fmt::Display for Subject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.resource().map_or("", |resource| &**resource.name());
        match (self.user_name(), name) {
            (Some(""), _) => write!(f, "the anonymous user"),
            (None, "") => write!(f, "the {} {}", self.kind(), self.principal.resource_id()),
            (Some(name), _) | (None, name) => write!(f, "the {} {}", self.kind(), quoted(name)),
        }
    }
}

/// Operators paste these commands into a shell, and clients choose their IDs: anything but a plain word becomes a placeholder.
fn argument<'t>(text: &'t str, placeholder: &'t str) -> &'t str {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:@/".contains(c);
    if text.len() <= 100 && !text.starts_with('-') && text.chars().all(is_plain) {
        text
    } else {
        placeholder
    }
}
