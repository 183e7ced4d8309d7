//! Reads a page of a stream from this node's copy.

use std::{sync::Arc, time::Duration};

use mainstay_core::{
    protocol::{body::BodyRef, stream_position::StreamPosition, topic::TopicFilter},
    state::{
        integrations::IntegrationRecord,
        replica::Replica,
        spools::{ChunkReadError, Partition},
        streams::{RangeError, Stream, StreamRange},
    },
    time::WallTime,
};
use mainstay_proto::mainstay::v1::{
    ListStreamMessagesRequest, ListStreamMessagesResponse, StreamMessage, TopicMessage,
};
use prost::Message;
use prost_types::Timestamp;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::{StreamHandler, find};
use crate::{
    context::{
        authenticated_request::AuthenticatedRequest,
        paging::PAGE_BYTES,
        to_proto::{self, quoted, signed},
        topic_argument,
        topic_message::{Payloads, topic_message},
    },
    identity::rights::Action,
};

const DEFAULT_PAGE_SIZE: usize = 100;
const SCAN_BYTES: usize = 16 << 20;
/// Between two looks of a long poll.
const POLL_PAUSE: Duration = Duration::from_millis(50);

pub(super) async fn list(
    handler: &StreamHandler,
    caller: &AuthenticatedRequest,
    asked: ListStreamMessagesRequest,
) -> Result<ListStreamMessagesResponse, Status> {
    let cluster = handler.context.cluster();
    let state = cluster.read().await?;
    let action = Action::ReadPayloads;
    let stream = Arc::clone(find(caller, &state, action, &asked.space_id, &asked.name)?.0);
    let filter = topic_argument::filter(state.catalog(), stream.space, &asked.filter)?;
    let (from, until) = positions(&asked.from, &asked.until, cluster.now())?;
    let mut records = partition(&state, &stream)?;
    drop(state);
    let end = records.next_offset();
    let from = match from {
        StreamPosition::Latest => StreamPosition::Offset(end),
        other => other,
    };
    if asked.wait_seconds > 0 && from == StreamPosition::Offset(end) {
        let grown = async {
            while partition(&cluster.newest(), &stream).is_ok_and(|one| one.next_offset() <= end) {
                sleep(POLL_PAUSE).await;
            }
        };
        let wait = Duration::from_secs(asked.wait_seconds.unsigned_abs().into());
        // Without a new message, the page is empty.
        if timeout(wait, grown).await.is_ok() {
            records = partition(&cluster.newest(), &stream)?;
        }
    }
    let read = move || {
        let range = range(&records, stream.before_loss(&records, from), until)?;
        page(&stream, &records, &range, filter.as_ref(), &asked).map_err(unreadable)
    };
    handler.read_files(read).await
}

/// The fields `from` and `until`.
pub(super) fn positions(
    from: &str,
    until: &str,
    now: WallTime,
) -> Result<(StreamPosition, StreamPosition), Status> {
    let position = |field: &str, text: &str, default: StreamPosition| {
        let time = || {
            let time = text
                .parse::<Timestamp>()
                .ok()
                .filter(|_| StreamPosition::has_zone(text))?;
            // The year 9999 is a common way to say "no end".
            let extreme = WallTime(time.seconds.signum() * i64::MAX);
            Some(to_proto::wall(&time).unwrap_or(extreme))
        };
        let parsed = StreamPosition::parse(text, now).or_else(|| time().map(StreamPosition::Time));
        parsed
            .or(text.is_empty().then_some(default))
            .ok_or_else(|| {
                Status::invalid_argument(format!(
                    "{field}: expected an RFC 3339 time with a zone, {}; found {}",
                    StreamPosition::FORMS,
                    quoted(text)
                ))
            })
    };
    let both = (
        position("from", from, StreamPosition::Earliest)?,
        position("until", until, StreamPosition::Latest)?,
    );
    match both {
        (StreamPosition::Time(start), StreamPosition::Time(end)) if end < start => {
            Err(Status::invalid_argument(format!(
                "until: expected a time after from ({}), found {}",
                start.rfc3339(),
                end.rfc3339()
            )))
        }
        _ => Ok(both),
    }
}

pub(super) fn partition(state: &Replica, stream: &Stream) -> Result<Arc<Partition>, Status> {
    let found = state.spools().partition(stream.spool.partition()).cloned();
    found.ok_or_else(|| Status::not_found("name: the stream was deleted"))
}

/// Blocks while it reads a file.
pub(super) fn range(
    records: &Partition,
    from: StreamPosition,
    until: StreamPosition,
) -> Result<StreamRange, Status> {
    StreamRange::new(records, from, until).map_err(|error| match error {
        RangeError::BeyondEnd { .. } => Status::out_of_range(format!("from: {error}")),
        RangeError::Unreadable(error) => unreadable(error),
    })
}

fn page(
    stream: &Stream,
    records: &Partition,
    range: &StreamRange,
    filter: Option<&TopicFilter>,
    asked: &ListStreamMessagesRequest,
) -> Result<ListStreamMessagesResponse, ChunkReadError> {
    let size = match usize::try_from(asked.page_size) {
        Ok(size @ 1..) => size,
        _ => DEFAULT_PAGE_SIZE,
    };
    let (mut messages, mut bytes) = (Vec::new(), 0);
    let next = range.scan(records, SCAN_BYTES, |offset, record| {
        if messages.len() == size {
            return false;
        }
        if filter.is_some_and(|filter| !filter.matches(record.topic))
            || !asked.client_id.is_empty() && asked.client_id != record.client_id
        {
            return true;
        }
        let message = message(offset, &record);
        bytes += message.encoded_len();
        let fits = bytes <= PAGE_BYTES || messages.is_empty();
        messages.extend(fits.then_some(message));
        fits
    })?;
    Ok(ListStreamMessagesResponse {
        messages,
        first_offset: signed(records.next_pending(0)),
        next_offset: signed(next),
        has_more: next < range.offsets.end,
        missed: signed(stream.missing(records, range.offsets.start..next)),
    })
}

fn message(offset: u64, record: &IntegrationRecord<'_>) -> StreamMessage {
    let body = BodyRef {
        expiry: None,
        ..record.body
    };
    StreamMessage {
        offset: signed(offset),
        message: Some(TopicMessage {
            time: Some(to_proto::time(record.at)),
            username: record.username.to_owned(),
            device_id: record.device.map(|id| id.to_string()).unwrap_or_default(),
            client_id: record.client_id.to_owned(),
            ..topic_message(record.topic, body, record.qos, Payloads::Whole)
        }),
    }
}

fn unreadable(error: ChunkReadError) -> Status {
    Status::unavailable(format!(
        "cannot read the stream: {error}; see `mainstay cluster status`"
    ))
}
