//! Lists, sets and deletes the stored positions of a stream's readers.

use std::{collections::BTreeSet, sync::Arc};

use mainstay_core::{
    ids::{LogPosition, ResourceId},
    protocol::stream_position::StreamPosition,
    state::{
        catalog::{Operation as KeptOperation, ResourceParent},
        replica::{FeatureLevel, Replica},
        spools::Partition,
        streams::{PositionKey, ReaderLag, StoredPosition, Stream, StreamEdit},
    },
    time::ClusterTime,
};
use mainstay_proto::{
    mainstay::v1::{DeleteStreamReaderRequest, SetStreamReaderRequest, StreamReader},
    yandex::cloud::operation::Operation,
};
use tonic::Status;

use super::{StreamHandler, changes::planned, find, messages};
use crate::{
    context::{
        api_context::ApiContext,
        authenticated_request::AuthenticatedRequest,
        change_method::part_of,
        conflict,
        repeated_request::{self, Comparison, first_difference},
        to_proto::{self, quoted, signed},
    },
    identity::rights::Action,
};

/// More could exceed the size of a response.
const MAX_LISTED: usize = 1_000;

pub(super) fn list(state: &Replica, stream: &Stream, now: ClusterTime) -> Vec<StreamReader> {
    let readers = state.stream_readers(stream, now, MAX_LISTED).into_iter();
    Vec::from_iter(readers.map(|(key, position, lag)| describe(state, &key, &position, lag)))
}

pub(super) async fn set(
    handler: &StreamHandler,
    caller: &AuthenticatedRequest,
    asked: &SetStreamReaderRequest,
) -> Result<Operation, Status> {
    let context = &handler.context;
    let (state, at) = (context.cluster().read().await?, context.cluster().now());
    let stream = Arc::clone(find(caller, &state, Action::Change, &asked.space_id, &asked.name)?.0);
    if state.level() < FeatureLevel::RELEASE_0_6 {
        return Err(Status::failed_precondition(
            "stored positions need a finalized upgrade; see `mainstay cluster status`",
        ));
    }
    let start = messages::position("position", &asked.position, StreamPosition::Earliest, at)?;
    let records = messages::partition(&state, &stream)?;
    drop(state);
    let source = Arc::clone(&stream);
    let offset = (handler.read_files(move || offset_of(&source, &records, start))).await?;
    let compare = |_: &Replica, kept: &KeptOperation| {
        let made: StreamReader = repeated_request::response(kept)?;
        Ok(first_difference([
            ("name", part_of(kept) == asked.name),
            ("reader", made.name == asked.reader),
        ]))
    };
    let plan = |state: &Replica| {
        let (_, folder) = find(caller, state, Action::Change, &asked.space_id, &asked.name)?;
        let login = login_of(state, &stream, &asked.reader, &asked.login)?.ok_or_else(|| {
            Status::invalid_argument(format!(
                "login: no stored position has the name {}; to create one, give the user or device that will read",
                quoted(&asked.reader)
            ))
        })?;
        let (key, position) = (
            PositionKey::unfiltered(login, &asked.reader),
            StoredPosition::new(offset, LogPosition::default(), at),
        );
        let lag = position.lag(
            &stream,
            &*messages::partition(state, &stream)?,
            state.stream_limit(&stream),
            context.cluster().cluster_time(),
        );
        let response = to_proto::any(&describe(state, &key, &position, lag));
        let edit = match start.time() {
            Some(since) if state.level() >= FeatureLevel::RELEASE_0_7 => {
                StreamEdit::SetPositionSince {
                    stream: stream.spool,
                    login,
                    name: key.name,
                    offset,
                    since,
                }
            }
            _ => StreamEdit::SetPosition {
                stream: stream.spool,
                login,
                name: key.name,
                offset: Some(offset),
            },
        };
        Ok((
            stream.space.id(),
            folder,
            planned(edit, &asked.name, response),
        ))
    };
    let space = Some(asked.space_id.as_str());
    context
        .write_at(caller, space, Some(at), compare, plan)
        .await
}

/// A time with a gap behind it yields an offset within that gap, so that the position and its reader report it.
fn offset_of(stream: &Stream, records: &Partition, start: StreamPosition) -> Result<u64, Status> {
    let start = stream.before_loss(records, start);
    let offset = messages::range(records, ("position", start), StreamPosition::Latest)?
        .offsets
        .start;
    let Some(time) = start.time() else {
        return Ok(offset);
    };
    let oldest = records
        .has_dropped_since(time)
        .then(|| records.next_pending(0));
    let after_gap = oldest.into_iter().chain(stream.restored_since(time)).min();
    let after_gap = after_gap.filter(|first| *first <= offset);
    Ok(after_gap.map_or(offset, |first| first.saturating_sub(1)))
}

pub(super) async fn delete(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    asked: &DeleteStreamReaderRequest,
) -> Result<Operation, Status> {
    let compare =
        |_: &Replica, kept: &KeptOperation| Ok(Comparison::of("name", part_of(kept) == asked.name));
    let plan = |state: &Replica| {
        let (stream, folder) = find(caller, state, Action::Change, &asked.space_id, &asked.name)?;
        let login = login_of(state, stream, &asked.reader, &asked.login)?
            .filter(|_| state.level() >= FeatureLevel::RELEASE_0_6);
        let edit = StreamEdit::SetPosition {
            stream: stream.spool,
            login: login.ok_or_else(|| conflict::no_position(&asked.reader))?,
            name: asked.reader.as_str().into(),
            offset: None,
        };
        Ok((
            stream.space.id(),
            folder,
            planned(edit, &asked.name, to_proto::empty()),
        ))
    };
    context
        .write(caller, Some(asked.space_id.as_str()), compare, plan)
        .await
}

/// The login that was given, or else the one that has a position with this name, if any has.
fn login_of(
    state: &Replica,
    stream: &Stream,
    reader: &str,
    given: &str,
) -> Result<Option<ResourceId>, Status> {
    let (catalog, space) = (state.catalog(), stream.space);
    if given.is_empty() {
        let positions = state.streams().positions(stream.spool);
        let named = positions.keys().filter(|key| *key.name == *reader);
        let logins = BTreeSet::from_iter(named.map(|key| key.login));
        return match logins.len() {
            0 | 1 => Ok(logins.first().copied()),
            count => Err(Status::invalid_argument(format!(
                "login: {count} logins have a stored position with the name {}; expected one of them",
                quoted(reader)
            ))),
        };
    }
    let candidates = [
        catalog.login_named(&space, given),
        catalog.named(&ResourceParent::Device(space.id()), given),
        given.parse().ok(),
        Some(space.id()).filter(|id| catalog.display_login(id) == given),
    ];
    let is_own = |id: &ResourceId| {
        catalog
            .login(id)
            .is_some_and(|(login, _)| login.space == space)
    };
    let found = candidates.into_iter().flatten().find(is_own).map(Some);
    found.ok_or_else(|| {
        Status::not_found(format!(
            "login: {space} has no user or device {}",
            quoted(given)
        ))
    })
}

fn describe(
    state: &Replica,
    key: &PositionKey,
    position: &StoredPosition,
    lag: ReaderLag,
) -> StreamReader {
    StreamReader {
        name: key.name.to_string(),
        login_id: key.login.to_string(),
        login: state.catalog().display_login(&key.login).to_owned(),
        filter: key.filter.to_string(),
        client_id: key.client_id.to_string(),
        offset: signed(position.offset),
        lag: signed(lag.messages),
        missed: signed(position.missed + lag.overtaken),
        used_at: Some(to_proto::time(position.used_at)),
        retention_percent: i32::try_from(lag.retention_percent).unwrap_or(100),
    }
}
