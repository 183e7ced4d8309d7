//! Reads a page of a stream from this node's copy.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use mainstay_core::{
    protocol::{body::BodyRef, stream_position::StreamPosition, topic::TopicFilter},
    state::{
        integrations::IntegrationRecord,
        replica::Replica,
        spools::{ChunkReadError, Partition},
        streams::{RangeError, ScanOptions, Stream, StreamRange},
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
    let filter = topic_argument::history_filter(state.catalog(), stream.space, &asked.filter)?;
    let (from, until) = positions(&asked.from, &asked.until, cluster.now())?;
    let (since, before) = times(&asked, (from, until), cluster.now())?;
    if asked.last_per_topic && !asked.descending {
        return Err(Status::invalid_argument(
            "last_per_topic: expected descending with it",
        ));
    }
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
        let from = stream.before_loss(&records, from);
        let range = StreamRange {
            until: before,
            ..range(&records, ("from", from), until)?
        };
        let options = ScanOptions {
            since,
            is_descending: asked.descending,
        };
        let page =
            page(&records, (&range, options), filter.as_ref(), &asked).map_err(unreadable)?;
        Ok(with_gaps(page, (&stream, &records), from, &range))
    };
    handler.read_files(read).await
}

/// The fields `from` and `until`.
pub(super) fn positions(
    from: &str,
    until: &str,
    now: WallTime,
) -> Result<(StreamPosition, StreamPosition), Status> {
    let both = (
        position("from", from, StreamPosition::Earliest, now)?,
        position("until", until, StreamPosition::Latest, now)?,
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

pub(super) fn position(
    field: &str,
    text: &str,
    default: StreamPosition,
    now: WallTime,
) -> Result<StreamPosition, Status> {
    // Protobuf's parser also takes years with a sign or five digits.
    let time = || {
        let time = text
            .parse::<Timestamp>()
            .ok()
            .filter(|_| StreamPosition::has_zone(text))?;
        let extreme = WallTime(time.seconds.signum() * i64::MAX);
        Some(StreamPosition::Time(
            to_proto::wall(&time).unwrap_or(extreme),
        ))
    };
    let parsed = StreamPosition::parse(text, now).or_else(time);
    parsed
        .or(text.is_empty().then_some(default))
        .ok_or_else(|| {
            Status::invalid_argument(format!(
                "{field}: expected {}; found {}",
                StreamPosition::FORMS,
                quoted(text)
            ))
        })
}

/// The times from which on, and before which, messages are listed.
fn times(
    asked: &ListStreamMessagesRequest,
    (from, until): (StreamPosition, StreamPosition),
    now: WallTime,
) -> Result<(Option<WallTime>, Option<WallTime>), Status> {
    let given = |field: &str, text: &str| match position(field, text, StreamPosition::Latest, now)?
        .time()
    {
        None if !text.is_empty() => Err(Status::invalid_argument(format!(
            "{field}: expected a time, found {}",
            quoted(text)
        ))),
        time => Ok(time),
    };
    let before = given("before", &asked.before)?
        .into_iter()
        .chain(until.time())
        .min();
    let since = given("since", &asked.since)?.max(from.time());
    Ok((since, before))
}

pub(super) fn partition(state: &Replica, stream: &Stream) -> Result<Arc<Partition>, Status> {
    let found = state.spools().partition(stream.spool.partition()).cloned();
    found.ok_or_else(|| Status::not_found("name: the stream was deleted"))
}

/// `from` has the name of its field. Blocks while it reads a file.
pub(super) fn range(
    records: &Partition,
    (field, from): (&str, StreamPosition),
    until: StreamPosition,
) -> Result<StreamRange, Status> {
    StreamRange::new(records, from, until).map_err(|error| match error {
        RangeError::BeyondEnd { .. } => Status::out_of_range(format!("{field}: {error}")),
        RangeError::Unreadable(error) => unreadable(error),
    })
}

fn page(
    records: &Partition,
    (range, options): (&StreamRange, ScanOptions),
    filter: Option<&TopicFilter>,
    asked: &ListStreamMessagesRequest,
) -> Result<ListStreamMessagesResponse, ChunkReadError> {
    let size = match usize::try_from(asked.page_size) {
        Ok(size @ 1..) => size,
        _ => DEFAULT_PAGE_SIZE,
    };
    let (mut messages, mut bytes, mut topics) = (Vec::new(), 0, BTreeSet::new());
    let next = range.scan_with(records, options, SCAN_BYTES, |offset, record| {
        if messages.len() == size {
            return false;
        }
        if filter.is_some_and(|filter| !filter.matches(record.topic))
            || !asked.client_id.is_empty() && asked.client_id != record.client_id
            || topics.contains(record.topic)
        {
            return true;
        }
        topics.extend(asked.last_per_topic.then(|| record.topic.to_owned()));
        let message = message(offset, &record);
        bytes += message.encoded_len();
        let fits = bytes <= PAGE_BYTES || messages.is_empty();
        messages.extend(fits.then_some(message));
        fits
    })?;
    // A full page ends at its last message, and so reports no gap behind that.
    let next = match messages.last() {
        Some(last)
            if options.is_descending && messages.len() == size && next > range.offsets.start =>
        {
            last.offset.unsigned_abs()
        }
        _ => next,
    };
    Ok(ListStreamMessagesResponse {
        messages,
        first_offset: signed(records.next_pending(0)),
        next_offset: signed(next),
        has_more: match options.is_descending {
            true => next > range.offsets.start,
            false => next < range.offsets.end,
        },
        descending: options.is_descending,
        since: options.since.map(to_proto::time),
        ..Default::default()
    })
}

/// Adds what is missing in the offsets that a page covers.
fn with_gaps(
    page: ListStreamMessagesResponse,
    (stream, records): (&Stream, &Partition),
    from: StreamPosition,
    range: &StreamRange,
) -> ListStreamMessagesResponse {
    let covered = match page.descending {
        true => page.next_offset.unsigned_abs()..range.offsets.end,
        false => range.offsets.start..page.next_offset.unsigned_abs(),
    };
    let start = if covered.start == range.offsets.start {
        from
    } else {
        StreamPosition::Offset(covered.start)
    };
    let start_dropped =
        matches!(start, StreamPosition::Time(time) if records.has_dropped_since(time));
    ListStreamMessagesResponse {
        restored: stream.was_restored_in(start, &covered),
        missed: signed(stream.missing(records, covered).max(start_dropped.into())),
        start_dropped,
        ..page
    }
}

fn message(offset: u64, record: &IntegrationRecord<'_>) -> StreamMessage {
    let body = BodyRef {
        expiry: None,
        ..record.body
    };
    StreamMessage {
        offset: signed(offset),
        received_at: Some(to_proto::time(record.received_at())),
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
