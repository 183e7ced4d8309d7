//! Creates, updates and deletes streams.

use std::sync::Arc;

use mainstay_core::state::{
    catalog::{Edit, Operation as KeptOperation},
    replica::Replica,
    streams::{Stream, StreamEdit},
};
use mainstay_proto::{
    mainstay::v1::{self, CreateStreamRequest, DeleteStreamRequest, UpdateStreamRequest},
    yandex::cloud::operation::Operation,
};
use prost_types::Any;
use tonic::Status;

use super::{describe, find, settings};
use crate::{
    context::{
        api_context::{ApiContext, PlannedChange},
        authenticated_request::AuthenticatedRequest,
        change_method::part_of,
        repeated_request::{self, Comparison, first_difference},
        to_proto::{self, quoted},
    },
    identity::rights::Action,
};

pub(super) async fn create(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    asked: &CreateStreamRequest,
) -> Result<Operation, Status> {
    let (id, at) = (&asked.space_id, context.cluster().now());
    let compare =
        |_: &Replica, kept: &KeptOperation| Ok(compare(asked, &repeated_request::response(kept)?));
    let plan = |state: &Replica| {
        let (space, folder) = caller.space(state, Action::Change, id)?;
        settings::check_level(state)?;
        let name: Arc<str> = asked.name.as_str().into();
        let settings = settings::read(space, asked, context.options().spool_bytes)?;
        let created = Stream::new(space, Arc::clone(&name), at, settings.clone());
        let response = to_proto::any(&describe(state, &created, Default::default()));
        let edit = StreamEdit::Create {
            space,
            name,
            settings,
        };
        Ok((space.id(), folder, planned(edit, &asked.name, response)))
    };
    context
        .write_at(caller, Some(id), Some(at), compare, plan)
        .await
}

pub(super) async fn update(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    asked: &UpdateStreamRequest,
) -> Result<Operation, Status> {
    let compare = |_: &Replica, kept: &KeptOperation| {
        let made: v1::Stream = repeated_request::response(kept)?;
        Ok(compare(&merge(asked, &made)?, &made))
    };
    let plan = |state: &Replica| {
        let (stored, folder) = find(caller, state, Action::Change, &asked.space_id, &asked.name)?;
        let now = context.cluster().cluster_time();
        let max_bytes = settings::own_max_bytes(&stored.settings);
        let merged = merge(
            asked,
            &v1::Stream {
                max_bytes,
                ..describe(state, stored, now)
            },
        )?;
        // A limit that was allowed before `limits.spool_bytes` was lowered must not block other changes.
        let limit = context.options().spool_bytes.max(max_bytes.unsigned_abs());
        let updated = Stream {
            settings: settings::read(stored.space, &merged, limit)?,
            ..Stream::clone(stored)
        };
        let response = to_proto::any(&describe(state, &updated, now));
        let edit = StreamEdit::Update {
            space: updated.space,
            name: updated.name,
            expected: updated.version,
            settings: updated.settings,
        };
        let change = planned(edit, &asked.name, response);
        Ok((stored.space.id(), folder, change))
    };
    let id = Some(asked.space_id.as_str());
    context.write(caller, id, compare, plan).await
}

pub(super) async fn delete(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    asked: &DeleteStreamRequest,
) -> Result<Operation, Status> {
    let compare =
        |_: &Replica, kept: &KeptOperation| Ok(Comparison::of("name", part_of(kept) == asked.name));
    let plan = |state: &Replica| {
        let (stored, folder) = find(caller, state, Action::Change, &asked.space_id, &asked.name)?;
        let (space, name) = (stored.space, Arc::clone(&stored.name));
        let edit = StreamEdit::Delete { space, name };
        let change = planned(edit, &asked.name, to_proto::empty());
        Ok((space.id(), folder, change))
    };
    let id = Some(asked.space_id.as_str());
    context.write(caller, id, compare, plan).await
}

pub(super) fn planned(edit: StreamEdit, part: &str, response: Any) -> PlannedChange {
    PlannedChange {
        edit: Edit::Stream(Box::new(edit)),
        part: part.to_owned(),
        response,
    }
}

/// The settings of a stream after an update.
fn merge(asked: &UpdateStreamRequest, stored: &v1::Stream) -> Result<CreateStreamRequest, Status> {
    let given = [
        ("description", !asked.description.is_empty()),
        ("mqtt_topics", !asked.mqtt_topics.is_empty()),
        ("max_age", asked.max_age.is_some()),
        ("max_bytes", asked.max_bytes != 0),
    ];
    let mask = asked.update_mask.iter().flat_map(|mask| &mask.paths);
    let mut fields: Vec<&str> = mask.map(String::as_str).collect();
    if fields.is_empty() {
        fields.extend(given.iter().filter(|one| one.1).map(|one| one.0));
    }
    let mut merged = CreateStreamRequest {
        space_id: stored.space_id.clone(),
        name: asked.name.clone(),
        description: stored.description.clone(),
        mqtt_topics: stored.mqtt_topics.clone(),
        max_age: stored.max_age,
        max_bytes: stored.max_bytes,
    };
    for field in fields {
        match field {
            "description" => merged.description.clone_from(&asked.description),
            "mqtt_topics" => merged.mqtt_topics.clone_from(&asked.mqtt_topics),
            "max_age" => merged.max_age = asked.max_age,
            "max_bytes" => merged.max_bytes = asked.max_bytes,
            other => {
                return Err(Status::invalid_argument(format!(
                    "update_mask: expected description, mqtt_topics, max_age or max_bytes, found {}",
                    quoted(other)
                )));
            }
        }
    }
    Ok(merged)
}

fn compare(asked: &CreateStreamRequest, made: &v1::Stream) -> Comparison<'static> {
    first_difference([
        ("name", asked.name == made.name),
        ("description", asked.description == made.description),
        ("mqtt_topics", asked.mqtt_topics == made.mqtt_topics),
        (
            "max_age",
            asked.max_age.is_none() || asked.max_age == made.max_age,
        ),
        ("max_bytes", [0, made.max_bytes].contains(&asked.max_bytes)),
    ])
}
