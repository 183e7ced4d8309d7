//! The commands that remedies name, and how texts refer to a registry or broker: by name, and only if there are several.

use mainstay_core::{
    ids::{Actor, Principal, SpaceId},
    state::{catalog::Catalog, integrations::Integration},
};

use super::{resource_kind::ResourceKind, to_proto::quoted};

#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandLine<'a> {
    pub(crate) catalog: &'a Catalog,
    /// The cluster has one broker and no registry, and a route leads there, so commands select it by default.
    is_single: bool,
    has_one_folder: bool,
}

impl<'a> CommandLine<'a> {
    pub(crate) fn new(catalog: &'a Catalog) -> Self {
        let first = catalog.spaces().next();
        let is_broker = matches!(first, Some((SpaceId::Broker(_), _)));
        Self {
            catalog,
            is_single: is_broker
                && catalog.spaces().nth(1).is_none()
                && catalog.routes().next().is_some(),
            has_one_folder: catalog
                .spaces()
                .all(|(_, folder)| first.is_some_and(|(_, first)| first == folder)),
        }
    }

    /// Such as `mainstay group list --broker plant`.
    pub(crate) fn in_space(self, command: &str, space: SpaceId) -> String {
        if self.is_single {
            return format!("mainstay {command}");
        }
        let (kind, id) = (ResourceKind::of(space).word(), space.id());
        let (name, folder) = space_names(self.catalog, space);
        if is_plain(&name) && self.has_one_folder {
            format!("mainstay {command} --{kind} {name}")
        } else if is_plain(&name) && is_plain(&folder) {
            format!("mainstay {command} --{kind} {name} --folder-id {folder}")
        } else {
            format!("mainstay {command} --{kind} {id}")
        }
    }

    pub(crate) fn integration(self, verb: &str, integration: &Integration) -> String {
        match (integration.space, &*integration.settings.name) {
            (space @ SpaceId::Broker(_), name) if is_plain(name) => {
                self.in_space(&format!("integration {verb} {name}"), space)
            }
            _ => format!("mainstay integration {verb} {}", integration.id),
        }
    }

    /// Such as `mainstay user enable NAME` or `mainstay iot device enable ID`.
    pub(crate) fn principal(self, verb: &str, principal: &Principal) -> String {
        match self.user_name(principal) {
            Some("") => self.in_space(&format!("user {verb} --anonymous"), principal.space),
            Some(name) => self.in_space(
                &format!("user {verb} {}", argument(name, "NAME")),
                principal.space,
            ),
            None => format!(
                "mainstay iot {} {verb} {}",
                principal_kind(principal),
                principal.resource_id()
            ),
        }
    }

    pub(crate) fn client(self, verb: &str, principal: &Principal, client_id: &str) -> String {
        let command = format!("client {verb} {}", argument(client_id, "CLIENT_ID"));
        match self.user_name(principal).filter(|name| is_plain(name)) {
            Some(name) => self.in_space(&format!("{command} --user {name}"), principal.space),
            None => format!(
                "mainstay {command} --principal-id {}",
                principal.resource_id()
            ),
        }
    }

    /// Such as ` of the broker "plant" in the folder acme`; empty with one broker.
    pub(crate) fn of_space(self, space: SpaceId) -> String {
        if self.is_single {
            return String::new();
        }
        let (name, folder) = space_names(self.catalog, space);
        let name = if name.is_empty() {
            space.id().to_string()
        } else {
            quoted(&name)
        };
        let text = format!(" of the {} {name}", ResourceKind::of(space).word());
        if self.has_one_folder {
            text
        } else {
            format!("{text} in the folder {folder}")
        }
    }

    /// Such as `the user "alice"`.
    pub(crate) fn describe(self, principal: &Principal) -> String {
        let (kind, id) = (principal_kind(principal), principal.resource_id());
        let name = self
            .catalog
            .get(&id)
            .map_or("", |resource| &**resource.name());
        match (self.user_name(principal), name) {
            (Some(""), _) => "the anonymous user".to_owned(),
            (None, "") => format!("the {kind} {id}"),
            (Some(name), _) | (None, name) => format!("the {kind} {}", quoted(name)),
        }
    }

    /// Of a user; empty for the anonymous one.
    pub(crate) fn user_name(self, principal: &Principal) -> Option<&'a str> {
        let Actor::User(id) = &principal.actor else {
            return None;
        };
        self.catalog
            .identity(id)
            .map(|identity| &*identity.settings.login)
    }
}

/// The name and the folder of a registry or broker; empty if it is deleted.
pub(crate) fn space_names(catalog: &Catalog, space: SpaceId) -> (String, String) {
    let found = catalog.get(&space.id());
    let names = found
        .and_then(|space| Some((space.name().to_string(), catalog.folder(space)?.to_string())));
    names.unwrap_or_default()
}

pub(crate) fn principal_kind(principal: &Principal) -> &'static str {
    match principal.actor {
        Actor::Registry => "registry",
        Actor::Device(_) => "device",
        Actor::Broker => "broker",
        Actor::User(_) => "user",
    }
}

/// Operators paste these commands into a shell, and clients choose their IDs: anything but a plain word becomes a placeholder.
pub(crate) fn argument<'t>(text: &'t str, placeholder: &'t str) -> &'t str {
    if is_plain(text) { text } else { placeholder }
}

fn is_plain(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:@/".contains(c);
    (1..=100).contains(&text.len()) && !text.starts_with('-') && text.chars().all(is_plain)
}
