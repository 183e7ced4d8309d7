//! Starts and cancels replays. The node that forwards the integration does the copying.

use std::sync::Arc;

use mainstay_core::{
    protocol::stream_position::StreamPosition,
    state::{
        catalog::Operation as KeptOperation,
        integrations::Integration,
        replica::{FeatureLevel, Replica},
        streams::StreamEdit,
    },
    time::WallTime,
};
use mainstay_proto::{
    mainstay::v1::{StartReplayRequest, StreamReplay, stream_replay::State},
    yandex::cloud::operation::Operation,
};
use tonic::Status;

use super::{StreamHandler, changes::planned, find, messages, replay_warnings};
use crate::{
    context::{
        api_context::ApiContext,
        authenticated_request::AuthenticatedRequest,
        change_method::part_of,
        repeated_request::{self, Comparison, first_difference},
        to_proto::{self, quoted, signed},
        topic_argument,
    },
    identity::rights::Action,
    services::integrations::lookup,
};

pub(super) async fn start(
    handler: &StreamHandler,
    caller: &AuthenticatedRequest,
    asked: &StartReplayRequest,
) -> Result<Operation, Status> {
    let (context, id) = (&handler.context, asked.integration_id.as_str());
    let (state, at) = (context.cluster().read().await?, context.cluster().now());
    let stream = Arc::clone(find(caller, &state, Action::Change, &asked.space_id, &asked.name)?.0);
    let filter = topic_argument::history_filter(state.catalog(), stream.space, &asked.filter)?;
    let (from, until) = messages::positions(&asked.from, &asked.until, at)?;
    if let (StreamPosition::Offset(start), StreamPosition::Offset(end)) = (from, until)
        && end < start
    {
        return Err(Status::invalid_argument(format!(
            "until: expected an offset after from ({start}), found {end}"
        )));
    }
    let records = messages::partition(&state, &stream)?;
    let start = from.time();
    let since = start.filter(|_| state.level() >= FeatureLevel::RELEASE_0_6);
    let from = stream.before_loss(&records, from);
    let find_range = move || messages::range(&records, ("from", from), until);
    let mut range = handler.read_files(find_range).await?;
    // Apply skips older messages only in a range that has an end time.
    range.until = range.until.or(since.and(Some(WallTime(i64::MAX))));
    let target = lookup::find(caller, &state, Action::Change, id)
        .ok()
        .filter(|(one, _)| one.space == stream.space);
    let mut warnings = match target {
        Some(target) => {
            let selection = (&range, since, filter.as_ref());
            replay_warnings::of_results(handler, &state, target, &stream, selection).await
        }
        None => Vec::new(),
    };
    if stream.was_restored_in(from, &range.offsets) {
        warnings.push("the cluster was restored within the range, and lacks the messages that followed its backup".to_owned());
    }
    drop(state);
    let compare = |_: &Replica, kept: &KeptOperation| {
        let made: StreamReplay = repeated_request::response(kept)?;
        Ok(first_difference([
            ("name", made.stream == asked.name),
            ("integration_id", part_of(kept) == id),
        ]))
    };
    let plan = |state: &Replica| {
        let (integration, folder) = lookup::find(caller, state, Action::Change, id)?;
        if integration.space != stream.space {
            return Err(Status::invalid_argument(format!(
                "integration_id: {id} belongs to {}; expected an integration of {}",
                integration.space, stream.space
            )));
        }
        check_idle(state, integration)?;
        let records = messages::partition(state, &stream)?;
        let total = records.pending_in(std::slice::from_ref(&range.offsets))
            + stream.missing(&records, range.offsets.clone());
        let start_dropped = start.is_some_and(|time| records.has_dropped_since(time));
        let response = StreamReplay {
            stream: asked.name.clone(),
            state: State::Running.into(),
            started_at: Some(to_proto::time(at)),
            filter: filter.iter().map(|one| one.as_str()).collect(),
            total: signed(total),
            next_offset: signed(range.offsets.start),
            missed: start_dropped.into(),
            start_dropped,
            warnings: warnings.clone(),
            ..StreamReplay::default()
        };
        let (integration, spool, filter, range) =
            (integration.id, stream.spool, filter.clone(), range.clone());
        let edit = match since {
            Some(since) => StreamEdit::StartReplaySince {
                integration,
                stream: spool,
                filter,
                range,
                since,
            },
            None => StreamEdit::StartReplay {
                integration,
                stream: spool,
                filter,
                range,
            },
        };
        let change = planned(edit, id, to_proto::any(&response));
        Ok((stream.space.id(), folder, change))
    };
    let space = Some(asked.space_id.as_str());
    context
        .write_at(caller, space, Some(at), compare, plan)
        .await
}

pub(super) async fn cancel(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    id: &str,
) -> Result<Operation, Status> {
    let compare = |_: &Replica, kept: &KeptOperation| {
        Ok(Comparison::of("integration_id", part_of(kept) == id))
    };
    let plan = |state: &Replica| {
        let (stored, folder) = lookup::find(caller, state, Action::Change, id)?;
        if state.streams().replay(stored.spool).is_none() {
            return Err(Status::not_found(format!(
                "integration_id: the integration {} has no replay",
                quoted(&stored.settings.name)
            )));
        }
        let integration = stored.id;
        let edit = StreamEdit::CancelReplay { integration };
        let change = planned(edit, id, to_proto::empty());
        Ok((stored.space.id(), folder, change))
    };
    context.write(caller, None, compare, plan).await
}

fn check_idle(state: &Replica, integration: &Integration) -> Result<(), Status> {
    let name = quoted(&integration.settings.name);
    if integration.settings.filters.is_empty() {
        return Err(Status::failed_precondition(format!(
            "integration_id: the integration {name} has no topic filter, so it would take no message"
        )));
    }
    match state.streams().is_replaying(integration.spool) {
        false => Ok(()),
        true => Err(Status::failed_precondition(format!(
            "integration_id: the integration {name} has a running replay; wait for it, or cancel it"
        ))),
    }
}
