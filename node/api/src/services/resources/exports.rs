//! Exports of a registry to a stream. One runs as an integration while its folder has a stream connection for its database.

use mainstay_core::{
    ids::ResourceId,
    protocol::topic::TopicFilter,
    state::catalog::{Edit, Export, Operation},
    time::WallTime,
};
use mainstay_proto::yandex::cloud::iot::devices::v1::{
    AddDataStreamExportRequest, DataStreamExport, DeleteDataStreamExportRequest,
};
use tonic::Status;

use crate::context::{
    api_context::{PlannedChange, new_id},
    change_method::part_of,
    repeated_request::{self, Comparison},
    to_proto::{self, quoted},
};

pub(super) fn add(
    registry: ResourceId,
    asked: &AddDataStreamExportRequest,
    now: WallTime,
) -> Result<PlannedChange, Status> {
    check_filter(&asked.mqtt_topic_filter)?;
    let export = Export {
        id: new_id()?,
        name: asked.name.as_str().into(),
        filter: asked.mqtt_topic_filter.as_str().into(),
        database: asked.database.as_str().into(),
        stream: asked.stream.as_str().into(),
        service_account: asked.service_account_id.as_str().into(),
        created_at: now,
    };
    Ok(PlannedChange {
        part: export.id.to_string(),
        response: to_proto::any(&message(registry, &export)),
        edit: Edit::AddExport { registry, export },
    })
}

pub(super) fn delete(
    registry: ResourceId,
    asked: &DeleteDataStreamExportRequest,
) -> Result<PlannedChange, Status> {
    let id = &asked.data_stream_export_id;
    let export = id.parse().map_err(|_| {
        let id = quoted(id);
        Status::not_found(format!(
            "data_stream_export_id: {registry} has no export with the ID {id}"
        ))
    })?;
    Ok(PlannedChange {
        edit: Edit::RemoveExport { registry, export },
        part: id.clone(),
        response: to_proto::empty(),
    })
}

/// Whether an operation has added the export that is asked for.
pub(super) fn compare_added<'a>(
    kept: &Operation,
    asked: &AddDataStreamExportRequest,
) -> Result<Comparison<'a>, Status> {
    let added: DataStreamExport = repeated_request::response(kept)?;
    let mut fields = [
        ("name", &added.name, &asked.name),
        (
            "mqtt_topic_filter",
            &added.mqtt_topic_filter,
            &asked.mqtt_topic_filter,
        ),
        ("database", &added.database, &asked.database),
        ("stream", &added.stream, &asked.stream),
        (
            "service_account_id",
            &added.service_account_id,
            &asked.service_account_id,
        ),
    ]
    .into_iter();
    let other = fields.find(|(_, added, asked)| added != asked);
    Ok(other.map_or(Comparison::Same, |(field, ..)| Comparison::Differs(field)))
}

/// Whether an operation has deleted the export that is asked for.
pub(super) fn compare_deleted<'a>(
    kept: &Operation,
    asked: &DeleteDataStreamExportRequest,
) -> Result<Comparison<'a>, Status> {
    let is_same = part_of(kept) == asked.data_stream_export_id;
    Ok(Comparison::of("data_stream_export_id", is_same))
}

pub(super) fn message(registry: ResourceId, export: &Export) -> DataStreamExport {
    DataStreamExport {
        id: export.id.to_string(),
        name: export.name.to_string(),
        registry_id: registry.to_string(),
        mqtt_topic_filter: export.filter.to_string(),
        database: export.database.to_string(),
        stream: export.stream.to_string(),
        service_account_id: export.service_account.to_string(),
        created_at: Some(to_proto::time(export.created_at)),
    }
}

/// Only events and commands are exported; an empty filter is all of them.
fn check_filter(text: &str) -> Result<(), Status> {
    if text.is_empty() {
        return Ok(());
    }
    let wrong =
        |why: &str| Status::invalid_argument(format!("mqtt_topic_filter: {}: {why}", quoted(text)));
    let filter = TopicFilter::new(text).map_err(|error| wrong(&error.to_string()))?;
    let mut levels = filter.levels();
    let (space, owner, kind) = (levels.next(), levels.next(), levels.next());
    let fits = matches!(space, Some("$devices" | "$registries"))
        && match (owner, kind) {
            (Some("#"), None) => true,
            (Some(_), Some(kind)) => matches!(kind, "events" | "commands" | "+" | "#"),
            _ => false,
        };
    if fits {
        return Ok(());
    }
    Err(wrong(
        "only events and commands are exported, so expected $devices/… or $registries/… with events or commands as third level",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_of_events_and_commands_only() {
        for good in [
            "",
            "$devices/+/events",
            "$devices/+/events/#",
            "$registries/areaaaaaaaaaaaaaaaaa/commands",
            "$devices/#",
            "$devices/+/+",
        ] {
            assert!(check_filter(good).is_ok(), "{good}");
        }
        for bad in [
            "#",
            "$devices/+/state",
            "$devices/+/config/#",
            "$devices",
            "$devices/+",
            "a/events",
            "$devices/a#/events",
            "$monitoring/+/json",
        ] {
            assert!(check_filter(bad).is_err(), "{bad}");
        }
    }
}
