//! Describes how the cluster differs from a file: edits by hand, and changes that wait for messages to be delivered.
//!
//! No text has a value of a key, which may be a secret.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use mainstay_core::{
    ids::SpaceId,
    state::{
        catalog::{Catalog, Edit},
        config_file::{Deferral, HandEdit, ObjectKey, ObjectValues},
        integrations::{EncodedTarget, Integration},
        replica::Replica,
    },
};
use mainstay_targets::transform;
use prost_reflect::{DescriptorPool, DynamicMessage, ReflectMessage, Value};

use super::{
    command_line::{CommandLine, argument},
    prose::{counted, span},
    to_proto::quoted,
};

/// Why a change is deferred, and what ends that.
pub(crate) struct Deferred {
    pub(crate) cause: String,
    pub(crate) advice: &'static str,
    pub(crate) command: String,
}

/// Such as `user "plant/alice"`.
pub(crate) fn name(catalog: &Catalog, object: &ObjectKey) -> String {
    let space = object.space(catalog).and_then(|one| catalog.get(&one.id()));
    let own = match (object, object.name()) {
        (ObjectKey::User(..), "") => "(anonymous)",
        (_, name) => name,
    };
    let name = space.map_or_else(|| own.to_owned(), |space| format!("{}/{own}", space.name()));
    format!("{} {}", object.kind(), quoted(&name))
}

/// The registry or broker that it is, or belongs to.
pub(crate) fn space(catalog: &Catalog, object: &ObjectKey) -> Option<SpaceId> {
    object
        .space(catalog)
        .or_else(|| object.resource(catalog)?.space())
}

/// Whether a file has pruned it, and it only delivers what it has.
pub(crate) fn is_pruned(state: &Replica, integration: &Integration) -> bool {
    let object = ObjectKey::Integration(integration.space, Arc::clone(&integration.settings.name));
    matches!(
        state.managed().deferred.get(&object),
        Some(Deferral::Integration { .. })
    )
}

/// For the caller of an edit that has made objects differ from the watched file.
pub(crate) fn hand_edit_warnings(before: &Replica, after: &Replica, edit: &Edit) -> Vec<String> {
    if !after.watched_file().is_watched() {
        return Vec::new();
    }
    let mut objects = ObjectKey::of_edit(edit, before.catalog(), before.integrations());
    objects.dedup();
    let warning = |object: &ObjectKey| {
        let edit = after.managed().edited.get(object)?;
        (before.managed().edited.get(object) != Some(edit)).then(|| {
            format!(
                "{}, whose next change will undo this; change the file too",
                difference(after, object, edit)
            )
        })
    };
    objects.iter().filter_map(warning).collect()
}

/// A clause that ends with `the watched file`.
pub(crate) fn difference(state: &Replica, object: &ObjectKey, edit: &HandEdit) -> String {
    let name = name(state.catalog(), object);
    match (&edit.wanted, state.managed_values(object)) {
        (None, _) => format!("the {name} is not listed, and so is pruned by the watched file"),
        (Some(_), None) => format!("the {name} was deleted, but is listed in the watched file"),
        (Some(wanted), Some(values)) => {
            let keys = changed_keys(wanted, &values).join(", ");
            format!("the {name} differs in {keys} from the watched file")
        }
    }
}

pub(crate) fn deferred(state: &Replica, object: &ObjectKey) -> Option<Deferred> {
    let commands = CommandLine::new(state.catalog());
    let stream_command = |verb: &str| {
        let command = format!("stream {verb} {}", argument(object.name(), "NAME"));
        Some(commands.in_space(&command, object.space(state.catalog())?))
    };
    let stream_end = || {
        let stream = state
            .streams()
            .named(&object.space(state.catalog())?, object.name())?;
        let left = state
            .streams()
            .deferral_end(stream.spool)?
            .since(state.time()?);
        // Rounded up, as a deadline must be.
        let unit = [(172_800, 86_400), (7_200, 3_600), (120, 60)]
            .into_iter()
            .find(|(least, _)| left.as_secs() >= *least);
        let unit = unit.map_or(1, |(_, unit)| unit);
        Some(format!(
            "in {} at the latest",
            span(Duration::from_secs(
                (left.as_secs() + 1).next_multiple_of(unit)
            ))
        ))
    };
    let (cause, advice, command) = match (*state.managed().deferred.get(object)?, object) {
        (Deferral::User { id, .. }, _) => {
            let (user, _) = state.catalog().login(&id)?;
            let cause = match state.undelivered_of(&user) {
                0 => "its groups may still get messages".to_owned(),
                count => format!("it has {}", counted(count, "undelivered message")),
            };
            (
                format!("not deleted, since {cause}; it cannot log in"),
                "list it in the file again to resume it, or delete it with its messages",
                commands.principal("delete", &user),
            )
        }
        (Deferral::Integration { id, .. }, _) => {
            let integration = state.integrations().get(&id)?;
            let spools = [integration.spool, integration.spool.dead_letters()];
            let cause = match spools.map(|spool| state.backlog(spool).messages) {
                [0, 0] => "its data groups may still have messages".to_owned(),
                [backlog, dead] => format!(
                    "it has undelivered messages (backlog: {backlog}, dead letters: {dead})"
                ),
            };
            (
                match integration.settings.filters.is_empty() && !integration.settings.takes_events {
                    true => format!("not deleted, since {cause}; it takes no new messages, and is deleted once it is empty"),
                    false => format!("not deleted, since {cause}; it is deleted once it is empty"),
                },
                "list it in the file again to keep it, or delete it with its messages",
                commands.integration("delete", integration),
            )
        }
        (Deferral::Role, _) => (
            "not deleted, since a user or an issuer has the role; it is deleted once it is unused"
                .to_owned(),
            "list it in the file again to keep it, or give its users another role",
            commands.in_space("user list", object.space(state.catalog())?),
        ),
        (Deferral::Hold { .. }, _) => (
            "it keeps holding publishers while its queues or groups are full, since they would drop messages".to_owned(),
            "let them drain, or change the label mainstay-full-queue by hand to drop them",
            commands.in_space("client list", space(state.catalog(), object)?),
        ),
        (Deferral::Limit { .. }, _) => {
            let integration = match object {
                ObjectKey::Integration(space, name) => state.integrations().named(space, name),
                _ => None,
            };
            (
                "it keeps its backlog_bytes and full_backlog for now, since the file's would drop messages".to_owned(),
                "let the backlog drain, or set the limit by hand to drop them",
                integration.map(|one| commands.integration("status", one)).unwrap_or_default(),
            )
        }
        (Deferral::Stream { spool }, _) => (
            format!(
                "not deleted, since it has {}; it keeps recording, and is deleted once it is empty{}",
                counted(state.backlog(spool).messages, "message"),
                stream_end().map(|end| format!(", or {end}")).unwrap_or_default()
            ),
            "list it in the file again to keep it, or delete it with its messages",
            stream_command("delete")?,
        ),
        (Deferral::Retention { max_age_secs, max_bytes }, _) => {
            let keys = [max_age_secs.map(|_| "max_age"), max_bytes.map(|_| "max_bytes")];
            let keys = Vec::from_iter(keys.into_iter().flatten()).join(" and ");
            (
                format!(
                    "it keeps its {keys} for now, since the file's would drop messages{}",
                    stream_end().map(|end| format!("; that applies {end}")).unwrap_or_default()
                ),
                "restore the limit in the file, or set it with `mainstay stream update` to drop them",
                stream_command("get")?,
            )
        }
    };
    Some(Deferred {
        cause,
        advice,
        command,
    })
}

/// By the file's names, such as `roles` or `target.webhook.url`.
pub(crate) fn changed_keys(before: &ObjectValues, after: &ObjectValues) -> Vec<String> {
    static POOL: LazyLock<Option<DescriptorPool>> =
        LazyLock::new(|| DescriptorPool::decode(mainstay_proto::PUBLIC_DESCRIPTORS).ok());
    let mut keys = Vec::new();
    for key in before.changed_keys(after) {
        let message = match key {
            "target" => "mainstay.v1.Target",
            "http" => "mainstay.v1.HttpTrust",
            "mqtt" => "mainstay.v1.MqttTrust",
            _ => "",
        };
        let decode = |values: &ObjectValues| {
            let bytes = values.get(key).filter(|_| !message.is_empty())?;
            DynamicMessage::decode(POOL.as_ref()?.get_message_by_name(message)?, bytes).ok()
        };
        let known = keys.len();
        if let Some((old, new)) = decode(before).zip(decode(after)) {
            add_changed_fields(key, &old, &new, &mut keys);
        }
        let program = |values: &ObjectValues| {
            let target = values.get("target").filter(|_| key == "target")?;
            Some(transform::program(&EncodedTarget(target.to_vec().into())))
        };
        if program(before) != program(after) {
            keys.push("transform".to_owned());
        }
        if keys.len() == known {
            keys.push(key.to_owned());
        }
    }
    keys
}

fn add_changed_fields(
    path: &str,
    old: &DynamicMessage,
    new: &DynamicMessage,
    keys: &mut Vec<String>,
) {
    for field in old.descriptor().fields() {
        let path = format!("{path}.{}", field.name());
        let are_set = [old, new].map(|message| message.has_field(&field));
        let is_table = field
            .kind()
            .as_message()
            .is_some_and(|one| one.package_name() == "mainstay.v1");
        match (&*old.get_field(&field), &*new.get_field(&field)) {
            (Value::Message(old), Value::Message(new)) if is_table && are_set == [true; 2] => {
                add_changed_fields(&path, old, new, keys);
            }
            (old, new) if old != new || are_set[0] != are_set[1] => keys.push(path),
            _ => {}
        }
    }
}
