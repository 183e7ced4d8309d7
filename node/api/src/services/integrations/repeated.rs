//! Whether a request that has the idempotency key of a kept operation asks for the same.
//!
//! An operation has no secrets. They are compared with the stored ones, unless a later operation may have changed those.

use mainstay_core::state::{catalog::Operation, replica::Replica};
use mainstay_proto::mainstay::v1::{
    CreateIntegrationRequest, DeliveryPolicy, Integration, SetStreamConnectionRequest,
    StreamConnection, Target,
};
use mainstay_targets::secrets;
use tonic::Status;

use crate::{
    context::{
        field_mask::Paths,
        repeated_request::{self, Comparison, first_difference, is_superseded},
    },
    services::integrations::{messages, settings},
};

/// `wanted` gets the settings that the operation made, and returns those that the request would make of them.
pub(super) fn integration<'a>(
    state: &Replica,
    kept: &Operation,
    wanted: impl FnOnce(&CreateIntegrationRequest) -> Result<CreateIntegrationRequest, Status>,
) -> Result<Comparison<'a>, Status> {
    let made: Integration = repeated_request::response(kept)?;
    let stored = made
        .id
        .parse()
        .ok()
        .and_then(|id| state.integrations().get(&id));
    let stored = stored.filter(|_| !is_superseded(state, kept, "Update integration"));
    let made = CreateIntegrationRequest {
        registry_id: made.registry_id,
        broker_id: made.broker_id,
        name: made.name,
        description: made.description,
        mqtt_topics: made.mqtt_topics,
        connection_events: made.connection_events,
        target: stored
            .map(|one| mainstay_targets::decode(one))
            .or(made.target),
        delivery: made.delivery,
        transform: made.transform,
    };
    let wanted = wanted(&made)?;
    let mut target = wanted.target.unwrap_or_default();
    if stored.is_none() {
        secrets::redact(&mut target);
    }
    Ok(first_difference([
        ("registry_id", wanted.registry_id == made.registry_id),
        ("broker_id", wanted.broker_id == made.broker_id),
        ("name", wanted.name == made.name),
        ("description", wanted.description == made.description),
        ("mqtt_topics", wanted.mqtt_topics == made.mqtt_topics),
        (
            "connection_events",
            wanted.connection_events == made.connection_events,
        ),
        ("transform", wanted.transform == made.transform),
        ("target", Some(&target) == made.target.as_ref()),
        (
            "delivery",
            Some(effective(state, &target, wanted.delivery)?) == made.delivery,
        ),
    ]))
}

pub(super) fn connection<'a>(
    state: &Replica,
    kept: &Operation,
    asked: &SetStreamConnectionRequest,
) -> Result<Comparison<'a>, Status> {
    let made: StreamConnection = repeated_request::response(kept)?;
    let stored = state
        .integrations()
        .connection(&kept.folder, &made.database)
        .filter(|one| {
            one.id == kept.resource && !is_superseded(state, kept, "Set stream connection")
        });
    let made_target = stored.map_or_else(
        || messages::kafka_target(made.kafka),
        |stored| messages::connection_target(stored),
    );
    let before = SetStreamConnectionRequest {
        kafka: messages::kafka(made_target.clone()),
        delivery: made.delivery,
        ..asked.clone()
    };
    let wanted = Paths::of(asked.update_mask.as_ref(), asked, &before)?.merge(asked, &before)?;
    let mut target = messages::kafka_target(wanted.kafka);
    if stored.is_none() {
        secrets::redact(&mut target);
    }
    Ok(first_difference([
        ("folder_id", asked.folder_id == made.folder_id),
        ("database", asked.database == made.database),
        ("kafka", target == made_target),
        (
            "delivery",
            Some(effective(state, &target, wanted.delivery)?) == made.delivery,
        ),
    ]))
}

fn effective(
    state: &Replica,
    target: &Target,
    asked: Option<DeliveryPolicy>,
) -> Result<DeliveryPolicy, Status> {
    let settings = settings::with_defaults(target, asked, state.level())?;
    Ok(messages::effective_delivery(state, &settings))
}
