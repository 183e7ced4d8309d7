//! Aliases of a device as they are asked for.

use std::collections::BTreeMap;

use mainstay_core::{
    ids::ResourceId,
    limits::TOPIC_BYTES,
    state::catalog::{Alias, Catalog, Resource, ResourceParent},
};
use tonic::Status;

use crate::context::to_proto::quoted;

/// The aliases of a device: `{id}` in a prefix stands for its ID, each stands for a topic of its own, no one is a
/// prefix of another, and there are at most `max`.
pub(crate) fn of(
    asked: &BTreeMap<String, String>,
    device: ResourceId,
    max: usize,
) -> Result<Vec<Alias>, Status> {
    let wrong = |text: String| Err(Status::invalid_argument(format!("topic_aliases: {text}")));
    if asked.len() > max {
        return Err(Status::failed_precondition(format!(
            "topic_aliases: at most {max} aliases per device, found {}",
            asked.len()
        )));
    }
    let mut aliases: Vec<Alias> = Vec::new();
    for (name, prefix) in asked {
        let prefix = prefix_of(prefix, device);
        for (what, text) in [("alias", name), ("prefix", &prefix)] {
            if text.len() > TOPIC_BYTES {
                let length = text.len();
                return wrong(format!(
                    "an {what} must have at most {TOPIC_BYTES} bytes, found {length}"
                ));
            }
        }
        let alias = Alias {
            alias: name.as_str().into(),
            prefix: prefix.as_str().into(),
        };
        if name.is_empty() || name.starts_with('$') {
            return wrong(format!("{} is empty or begins with $", quoted(name)));
        }
        if !alias.stands_for(device) {
            return wrong(format!(
                "{} = {}: the prefix must be $devices/{device} or a topic below it, and neither may contain + or #",
                quoted(name),
                quoted(&prefix)
            ));
        }
        // In order, so that a prefix comes right before what it is a prefix of.
        if let Some(before) = aliases.last()
            && name.starts_with(&*before.alias)
        {
            return Err(Status::already_exists(format!(
                "topic_aliases: {} and {} overlap; no alias in a registry may be a prefix of another",
                quoted(&before.alias),
                quoted(name)
            )));
        }
        aliases.push(alias);
    }
    Ok(aliases)
}

/// What an alias of a device stands for.
pub(super) fn prefix_of(asked: &str, device: ResourceId) -> String {
    asked.replace("{id}", device.as_str())
}

/// Refuses a new alias that covers names which others use: devices publish to `devices/ID/…` without the `$` too, and would
/// be closed, since an alias counts before such a name. `before` are the aliases that the device has already.
pub(super) fn check_names_of_others(
    catalog: &Catalog,
    device: &Resource,
    before: &[Alias],
) -> Result<(), Status> {
    let ResourceParent::Device(registry) = device.parent else {
        return Ok(());
    };
    let aliases = device.settings.aliases.iter();
    let mut new = aliases.filter(|alias| !before.contains(alias));
    let taken = new.find(|alias| is_name_of_others(catalog, registry, device.id, &alias.alias));
    match taken {
        None => Ok(()),
        Some(alias) => Err(Status::already_exists(format!(
            "topic_aliases: {} overlaps with topics that other clients use: devices/ID/… and registries/ID/…",
            quoted(&alias.alias)
        ))),
    }
}

/// How the IDs begin that the service and this server make.
const ID_START: &str = "are";

fn is_name_of_others(
    catalog: &Catalog,
    registry: ResourceId,
    own: ResourceId,
    alias: &str,
) -> bool {
    let overlaps = |name: &str| name.starts_with(alias) || alias.starts_with(name);
    if overlaps(&format!("registries/{registry}/")) {
        return true;
    }
    let Some(rest) = alias.strip_prefix("devices/") else {
        return "devices/".starts_with(alias);
    };
    match rest.split_once('/') {
        // An ID that this server makes, also if there is no such device yet: one that is created later would be shut out.
        Some((id, _)) => id.parse().is_ok_and(|id: ResourceId| {
            id != own && (id.as_str().starts_with(ID_START) || catalog.device_in(&registry, &id))
        }),
        // A part of an ID. Those that this server makes begin with `are`; others can be imported.
        None => {
            let padded = format!("{rest:0<20}").parse();
            let can_begin_id = padded.is_ok_and(|id: ResourceId| id != own);
            let is_start = ID_START.starts_with(rest) || rest.starts_with(ID_START);
            let devices = ResourceParent::Device(registry);
            let mut others = catalog.list(&devices, None).filter(|other| other.id != own);
            (can_begin_id && is_start) || others.any(|other| other.id.as_str().starts_with(rest))
        }
    }
}
