//! The rules of a target that a trial of a transform can check without its server.

use mainstay_core::{
    access,
    forwarding::Message,
    ids::SpaceId,
    shard::{ApiPublishError, Submission},
    state::catalog::Catalog,
};
use mainstay_proto::mainstay::v1::TryTransformRequest;

use crate::{postgres, republish, webhook};

/// # Errors
/// Why the target that the request describes would make a dead letter of this result.
pub fn check_result(
    request: &TryTransformRequest,
    space: SpaceId,
    catalog: &Catalog,
    result: &Message,
) -> Result<(), String> {
    let record = result.record();
    webhook::check_payload(request.webhook_format(), &record)?;
    if !request.columns.is_empty() {
        postgres::check_row(&record)?;
    }
    let publisher = Submission::publisher_of(space, record.topic);
    let is_allowed = || {
        catalog.serves(&publisher)
            && access::publish(&publisher, record.topic, catalog, &mut String::new()).is_some()
    };
    if request.republish && !is_allowed() {
        return Err(republish::refusal(
            space,
            record.topic,
            ApiPublishError::Denied,
        ));
    }
    Ok(())
}

/// What such a target would ignore or lack in a result that it accepts.
pub fn result_warnings(request: &TryTransformRequest, result: &Message) -> Vec<String> {
    postgres::unmatched_fields(&request.columns, &result.record())
}
