//! Lists and purges the dead letters of an integration, and moves messages between them and the backlog.
//!
//! A dead letter's number is its offset plus one, since JSON leaves out a zero.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use bytes::Bytes;
use mainstay_core::{
    state::{
        catalog::{Change, Conflict, Edit},
        integrations::{
            ConnectionChange, Failure, Integration, IntegrationEdit, IntegrationRecord,
        },
        replica::{Outcome, Refusal, Replica},
        spools::{Block, ChunkReadError, Partition, PartitionId, SpoolId},
    },
    time::{ClusterTime, WallTime},
};
use mainstay_proto::{
    mainstay::v1::{
        DeadLetter, DeadLetterCount, ListDeadLettersRequest, ListDeadLettersResponse,
        PurgeDeadLettersRequest, ReplayDeadLettersRequest,
    },
    yandex::cloud::operation::Operation,
};
use prost::Message;
use prost_types::Any;
use tonic::Status;

use crate::{
    context::{
        api_context::ApiContext,
        authenticated_request::AuthenticatedRequest,
        paging::{self, PageRequest},
        repeated_request::by_id_alone,
        to_proto::{self, signed},
    },
    identity::rights::Action,
    runtime::tasks::blocking,
    services::integrations::{changes, lookup},
};

/// Of a payload in a list, so that a page has many dead letters.
const SHOWN_PAYLOAD_BYTES: usize = 64 * 1024;
/// Read at once, and moved in one log entry. A larger entry would hold up Raft's heartbeats.
const BATCH_BYTES: usize = 1 << 20;
const SKIPPED: &str = "skipped by an operator";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    /// From the dead letters to the backlog.
    Replay,
    /// From the backlog to the dead letters.
    Skip,
}

impl Direction {
    fn source(self, integration: &Integration) -> SpoolId {
        match self {
            Self::Replay => integration.spool.dead_letters(),
            Self::Skip => integration.spool,
        }
    }

    fn noun(self) -> &'static str {
        match self {
            Self::Replay => "dead letter",
            Self::Skip => "message in the backlog",
        }
    }
}

pub(super) async fn list(
    state: Arc<Replica>,
    integration: Arc<Integration>,
    asked: ListDeadLettersRequest,
) -> Result<ListDeadLettersResponse, Status> {
    run_blocking(move || {
        let partition = dead_letters(&state, &integration)?;
        let page = PageRequest {
            list: "dead letters",
            of: &asked.integration_id,
            size: asked.page_size,
            token: &asked.page_token,
        };
        let (dead_letters, next_page_token) =
            read_page(&integration, page, |from| records(partition, from))?;
        Ok(ListDeadLettersResponse {
            dead_letters,
            next_page_token,
        })
    })
    .await
}

/// A page, and the token of the next one. `records` returns those of the list from an offset on.
pub(super) fn read_page<I: Iterator<Item = Result<(u64, Bytes), ChunkReadError>>>(
    integration: &Integration,
    page: PageRequest<'_>,
    records: impl FnOnce(u64) -> I,
) -> Result<(Vec<DeadLetter>, String), Status> {
    let decode = |place: &[u8]| {
        let number = place.try_into().map_err(|_| paging::invalid_token())?;
        Ok(u64::from_be_bytes(number))
    };
    let mut failure = None;
    let failed = &mut failure;
    let entries = |after: Option<u64>| {
        let letters = records(after.unwrap_or(0)).map(|read| message(integration, read?));
        letters.map_while(move |letter| letter.map_err(|error| *failed = Some(error)).ok())
    };
    let read = page.read(
        decode,
        entries,
        |last| last.number.to_be_bytes().to_vec(),
        Message::encoded_len,
    )?;
    match failure {
        Some(error) => Err(unreadable(error)),
        None => Ok(read),
    }
}

pub(super) async fn purge(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    asked: &PurgeDeadLettersRequest,
) -> Result<Operation, Status> {
    let plan = |state: &Replica, stored: &Integration| {
        let partition = dead_letters(state, stored)?;
        let offsets = select(partition, Direction::Replay, &asked.numbers)?;
        let response = count(partition.pending_in(&offsets));
        Ok((
            IntegrationEdit::PurgeDeadLetters {
                id: stored.id,
                offsets,
            },
            response,
        ))
    };
    changes::change(context, caller, &asked.integration_id, by_id_alone, plan).await
}

pub(super) async fn replay(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    asked: &ReplayDeadLettersRequest,
) -> Result<Operation, Status> {
    let (id, numbers) = (&asked.integration_id, &asked.numbers);
    transfer(context, caller, Direction::Replay, id, numbers, |_| Ok(())).await
}

/// Takes many log entries, so it may have moved some messages when it fails. `check` runs once the caller is authorized.
pub(super) async fn transfer(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    direction: Direction,
    id: &str,
    numbers: &[i64],
    check: impl FnOnce(&Replica) -> Result<(), Status> + Send,
) -> Result<Operation, Status> {
    caller.check_precondition()?;
    let state = context.cluster().read().await?;
    let mut moved = 0;
    if caller.kept(&state, None)?.is_none() {
        let (stored, _) = lookup::find(caller, &state, Action::Change, id)?;
        check(&state)?;
        let spool = direction.source(stored);
        let mut selections = Vec::new();
        for (id, numbers) in by_partition(&state, spool, numbers) {
            let partition = context.cluster().read_partition(&state, id).await?;
            selections.push((
                id,
                select(&partition.unwrap_or_default(), direction, &numbers)?,
            ));
        }
        for (id, selection) in selections {
            moved += move_batches(context, stored, direction, id, selection.into()).await?;
        }
    }
    // The operation is stored with an edit that changes nothing.
    let plan = |_: &Replica, stored: &Integration| {
        let (id, offsets) = (stored.id, Vec::new());
        Ok((
            IntegrationEdit::PurgeDeadLetters { id, offsets },
            count(moved),
        ))
    };
    changes::change(context, caller, id, by_id_alone, plan).await
}

/// Returns how many were moved. Those that leave their spool meanwhile are left out.
async fn move_batches(
    context: &ApiContext,
    integration: &Arc<Integration>,
    direction: Direction,
    from: PartitionId,
    selection: Arc<[Range<u64>]>,
) -> Result<u64, Status> {
    let (cluster, mut moved) = (context.cluster(), 0);
    loop {
        let (state, at) = (cluster.read().await?, cluster.now());
        let Some(source) = cluster.read_partition(&state, from).await? else {
            return Ok(moved);
        };
        let (id, integration, selection) = (
            integration.id,
            Arc::clone(integration),
            Arc::clone(&selection),
        );
        let batch = run_blocking(move || {
            let skipped_at = (direction == Direction::Skip).then_some(at);
            let batch = next_batch(&state, &source, &selection, skipped_at)?;
            if direction == Direction::Replay
                && let Some((offsets, block)) = &batch
                && !state.can_replay(integration.spool, offsets, block)
            {
                let left = source.pending_in(&selection);
                return Err(Status::failed_precondition(format!(
                    "the backlog is full: {moved} dead letters were replayed and {left} remain; \
                     replay them when it has drained"
                )));
            }
            Ok(batch)
        });
        let Some((offsets, records)) = batch.await? else {
            return Ok(moved);
        };
        let count = u64::from(records.records);
        let edit = match direction {
            Direction::Replay => IntegrationEdit::ReplayDeadLetters {
                id,
                offsets,
                records,
            },
            Direction::Skip => IntegrationEdit::SkipMessages {
                id,
                offsets,
                records,
            },
        };
        let change = Change {
            at,
            edit: Edit::Integration(Box::new(edit)),
            operation: None,
        };
        match cluster.propose(change).await? {
            Outcome::Done(_) | Outcome::Unchanged => moved += count,
            // The next state tells what is gone.
            Outcome::Refused(Refusal::Conflict(Conflict::Stale | Conflict::NotFound)) => {}
            Outcome::Refused(refusal) => return Err(Status::unavailable(refusal.to_string())),
        }
    }
}

/// Records with their offsets.
type Batch = (Vec<Range<u64>>, Block);

/// The oldest of the selected records. `skipped_at` makes dead letters of them.
fn next_batch(
    state: &Replica,
    partition: &Partition,
    selection: &[Range<u64>],
    skipped_at: Option<WallTime>,
) -> Result<Option<Batch>, Status> {
    let first = selection.iter().find_map(|range| {
        Some(partition.next_pending(range.start)).filter(|offset| range.contains(offset))
    });
    let Some(first) = first else {
        return Ok(None);
    };
    // Small beside the backlog's limit, so that a replay can almost fill it.
    let chunk_bytes = partition.limits(state.spools().limits()).chunk_bytes();
    let bytes = usize::try_from(chunk_bytes).map_or(BATCH_BYTES, |bytes| bytes.min(BATCH_BYTES));
    let read = partition
        .read_pending(first, usize::MAX, bytes)
        .map_err(unreadable)?;
    let (mut offsets, mut data, mut records) = (Vec::new(), Vec::new(), 0);
    for (offset, record) in read {
        let at = selection.partition_point(|range| range.end <= offset);
        if selection
            .get(at)
            .is_some_and(|range| range.contains(&offset))
        {
            push_offset(&mut offsets, offset);
            match skipped_at {
                Some(at) => encode_skipped(&record, offset, at, &mut data).map_err(unreadable)?,
                None => data.extend_from_slice(&record),
            }
            records += 1;
        }
    }
    // Apply sets the time.
    let block = Block {
        data: data.into(),
        records,
        time: ClusterTime(0),
    };
    Ok((records > 0).then_some((offsets, block)))
}

fn encode_skipped(
    record: &[u8],
    offset: u64,
    at: WallTime,
    out: &mut Vec<u8>,
) -> Result<(), ChunkReadError> {
    let assigned_key = Some(IntegrationRecord::key_hash(record));
    let record = IntegrationRecord::decode(record).ok_or(ChunkReadError)?;
    let failure = Some(Failure {
        offset: record.failure.map_or(offset, |earlier| earlier.offset),
        at,
        error: SKIPPED,
    });
    IntegrationRecord {
        failure,
        assigned_key,
        ..record
    }
    .encode(out);
    Ok(())
}

/// They are always in the metadata log.
fn dead_letters<'a>(
    state: &'a Replica,
    integration: &Integration,
) -> Result<&'a Partition, Status> {
    let found = state
        .spools()
        .partition(integration.spool.dead_letters().partition());
    found
        .map(Arc::as_ref)
        .ok_or_else(|| lookup::not_found(integration.id.as_str()))
}

/// One log entry moves records of one partition. A number of no partition goes to the undivided one, where it is not found.
fn by_partition(
    state: &Replica,
    spool: SpoolId,
    numbers: &[i64],
) -> BTreeMap<PartitionId, Vec<i64>> {
    if numbers.is_empty() {
        return state
            .partitions_of(spool)
            .map(|id| (id, Vec::new()))
            .collect();
    }
    let mut parts = BTreeMap::<_, Vec<i64>>::new();
    for &number in numbers {
        let offset = number.cast_unsigned().wrapping_sub(1);
        let id = state.partitions_of(spool).find(|id| id.has_offset(offset));
        parts
            .entry(id.unwrap_or(spool.partition()))
            .or_default()
            .push(number);
    }
    parts
}

/// Ascending ranges of offsets. Without numbers, all dead letters that exist now.
fn select(
    partition: &Partition,
    direction: Direction,
    numbers: &[i64],
) -> Result<Vec<Range<u64>>, Status> {
    if numbers.is_empty() {
        return Ok(std::iter::once(0..partition.next_offset()).collect());
    }
    let mut numbers = numbers.to_vec();
    numbers.sort_unstable();
    numbers.dedup();
    let mut offsets = Vec::new();
    for number in numbers {
        let offset = u64::try_from(number)
            .ok()
            .and_then(|number| number.checked_sub(1));
        let offset = offset.filter(|at| *at < partition.next_offset() && !partition.is_done(*at));
        let noun = direction.noun();
        let missing = || Status::not_found(format!("numbers: no {noun} has the number {number}"));
        push_offset(&mut offsets, offset.ok_or_else(missing)?);
    }
    Ok(offsets)
}

fn push_offset(ranges: &mut Vec<Range<u64>>, offset: u64) {
    match ranges.last_mut() {
        Some(last) if last.end == offset => last.end += 1,
        _ => ranges.push(offset..offset + 1),
    }
}

/// The pending records from an offset on. Blocks while it reads files.
pub(super) fn records(
    partition: &Partition,
    mut offset: u64,
) -> impl Iterator<Item = Result<(u64, Bytes), ChunkReadError>> {
    let mut batch = Vec::new().into_iter();
    std::iter::from_fn(move || {
        if batch.len() == 0 {
            match partition.read_pending(offset, usize::MAX, BATCH_BYTES) {
                Ok(read) => batch = read.into_iter(),
                Err(error) => return Some(Err(error)),
            }
        }
        let record = batch.next()?;
        offset = record.0 + 1;
        Some(Ok(record))
    })
}

fn message(
    integration: &Integration,
    (offset, bytes): (u64, Bytes),
) -> Result<DeadLetter, ChunkReadError> {
    let record = IntegrationRecord::decode(&bytes).ok_or(ChunkReadError)?;
    let payload = record.body.payload;
    let event = record.event.map_or("", |event| match event.change {
        ConnectionChange::Connected(_) => "connected",
        ConnectionChange::Disconnected(_) => "disconnected",
    });
    Ok(DeadLetter {
        number: signed(offset + 1),
        event_id: record.id(integration, offset).to_string(),
        created_at: Some(to_proto::time(record.at)),
        received_at: Some(to_proto::time(record.received_at())),
        failed_at: record.failure.map(|failure| to_proto::time(failure.at)),
        error: record
            .failure
            .map_or("", |failure| failure.error)
            .to_owned(),
        device_id: record.device.map(|id| id.to_string()).unwrap_or_default(),
        client_id: record.client_id.to_owned(),
        mqtt_topic: record.topic.to_owned(),
        // A copy, so that it does not keep its chunk in memory.
        payload: Bytes::copy_from_slice(&payload[..payload.len().min(SHOWN_PAYLOAD_BYTES)]),
        payload_bytes: signed(payload.len() as u64),
        event: event.to_owned(),
    })
}

fn count(count: u64) -> Any {
    to_proto::any(&DeadLetterCount {
        count: signed(count),
    })
}

fn unreadable(error: ChunkReadError) -> Status {
    Status::unavailable(format!(
        "cannot read the messages: {error}; see `mainstay cluster status`"
    ))
}

pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    let done = blocking(work).await;
    done.map_err(|error| Status::internal(error.to_string()))?
}
