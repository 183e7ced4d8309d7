//! `aliases-<registry>.json`: the same aliases as with the devices, seen from the registry.

use std::collections::BTreeMap;

use mainstay_core::ids::ResourceId;

use super::{
    Position, Problem,
    array::Array,
    rows::{alias_rule, with_id},
};
use crate::fleet::source::findings::Findings;

/// One alias of the file.
#[derive(Clone, Debug)]
pub(super) struct DeviceAlias {
    alias: String,
    prefix: String,
    pub(super) at: Position,
}

/// All of a registry by device; its memory is the file's, about 150 bytes an alias.
pub(super) type ByDevice = BTreeMap<ResourceId, Vec<DeviceAlias>>;

pub(super) fn read(mut array: Array, collected: &mut Findings) -> ByDevice {
    let mut all = ByDevice::new();
    while !collected.has_too_many_problems()
        && let Some(element) = array.next()
    {
        match element.and_then(|element| {
            let object = element.object()?.into_message();
            let device = object.text("device_id")?;
            let device: ResourceId = device
                .parse()
                .map_err(|error| object.problem("device_id", format!("{error}")))?;
            let alias = object.text("alias")?;
            let prefix = with_id(&object.text("topic_prefix")?, device);
            alias_rule(&alias, &prefix, device)
                .map_err(|why| object.problem("topic_prefix", why))?;
            let at = object.start();
            Ok((device, DeviceAlias { alias, prefix, at }, object.unknown()))
        }) {
            Ok((device, aliased, unknown)) => {
                collected.unknown_fields += unknown;
                all.entry(device).or_default().push(aliased);
            }
            Err(problem) => collected.problems.push(problem),
        }
    }
    all
}

/// Puts a device's aliases of both files together; where they differ is a note, where they contradict a problem.
pub(super) fn merge(
    device: ResourceId,
    own: &mut BTreeMap<String, String>,
    listed: &[DeviceAlias],
    own_at: &Position,
    collected: &mut Findings,
) {
    for alias in own.keys() {
        if !listed.iter().any(|other| other.alias == *alias) {
            collected.notes.push(format!(
                "{own_at}: the alias {alias:?} of device {device} is not in the registry's file of aliases; it is kept"
            ));
        }
    }
    for DeviceAlias { alias, prefix, at } in listed {
        match own.get(alias) {
            Some(same) if same == prefix => {}
            Some(other) => collected.problems.push(Problem::new(
                at.clone(),
                format!(
                    "the alias {alias:?} stands for {prefix:?} here and for {other:?} with the device ({own_at})"
                ),
            )),
            None => {
                own.insert(alias.clone(), prefix.clone());
                collected.notes.push(format!(
                    "{at}: the alias {alias:?} is not with device {device} in its own file; it is added"
                ));
            }
        }
    }
}
