//! The parts that the items of the list share.

use mainstay_core::{
    ids::{Actor, Principal, SpaceId},
    state::catalog::Catalog,
};
use mainstay_proto::mainstay::v1::{AttentionItem, attention_item::Severity};

use crate::context::{
    command_line::{CommandLine, principal_kind, space_names},
    prose::capitalized,
    resource_kind::ResourceKind,
};

/// Both texts become sentences.
pub(super) fn new(
    severity: Severity,
    kind: &str,
    description: &str,
    advice: &str,
) -> AttentionItem {
    AttentionItem {
        kind: kind.to_owned(),
        severity: severity.into(),
        description: sentence(description),
        advice: sentence(advice),
        ..AttentionItem::default()
    }
}

pub(super) fn in_space(catalog: &Catalog, space: SpaceId, item: AttentionItem) -> AttentionItem {
    let (space_name, folder_id) = space_names(catalog, space);
    AttentionItem {
        folder_id,
        space_id: space.id().to_string(),
        space_name,
        space_kind: ResourceKind::of(space).word().to_owned(),
        ..item
    }
}

pub(super) fn of_principal(
    catalog: &Catalog,
    principal: &Principal,
    item: AttentionItem,
) -> AttentionItem {
    AttentionItem {
        principal_id: principal.resource_id().to_string(),
        principal_kind: principal_kind(principal).to_owned(),
        ..in_space(catalog, principal.space, item)
    }
}

/// Such as `the user "alice" of the broker "plant"`.
pub(super) fn principal_text(commands: CommandLine<'_>, principal: &Principal) -> String {
    match principal.actor {
        Actor::Device(_) | Actor::User(_) => {
            commands.describe(principal) + &commands.of_space(principal.space)
        }
        Actor::Registry | Actor::Broker => commands.describe(principal),
    }
}

fn sentence(text: &str) -> String {
    match text.trim_end_matches('.') {
        "" => String::new(),
        text => capitalized(text) + ".",
    }
}
