//! Estimates from a sample whether the results that a replay republishes will shorten a stream.

use std::{ops::Range, sync::Arc};

use mainstay_core::{
    forwarding::Message,
    ids::FolderId,
    protocol::topic::TopicFilter,
    state::{
        integrations::Integration,
        replica::Replica,
        spools::Partition,
        streams::{ScanOptions, Stream, StreamRange},
    },
    time::WallTime,
};

use super::{StreamHandler, messages};
use crate::{
    context::{to_proto::quoted, topic_argument},
    services::integrations::transforms,
};

/// A range is divided into so many parts. Each has one sample, which costs a run of the transform.
const PARTS: u64 = 32;
/// A part is scanned for so many bytes or matches, to learn which share of its messages matches.
const SCAN_BYTES: usize = 512 << 10;
const MATCHES: u64 = 64;

struct Sample {
    message: Message,
    /// About how many messages of its part the integration takes.
    weight: u64,
}

/// A failure yields no warning: the replay itself reports it.
pub(super) async fn of_results(
    handler: &StreamHandler,
    state: &Replica,
    (integration, folder): (&Arc<Integration>, FolderId),
    source: &Stream,
    (range, since, filter): (&StreamRange, Option<WallTime>, Option<&TopicFilter>),
) -> Vec<String> {
    let records = messages::partition(state, source).ok();
    let Some(records) = records.filter(|_| integration.settings.target.republishes()) else {
        return Vec::new();
    };
    let parts = (Arc::clone(integration), range.clone(), filter.cloned());
    let read = move || {
        Ok(samples(
            &records,
            &parts.0,
            (&parts.1, since),
            parts.2.as_ref(),
        ))
    };
    let mut results = Vec::new();
    for Sample { message, weight } in handler.read_files(read).await.unwrap_or_default() {
        let own = transforms::results(&handler.context, (integration, &folder), message).await;
        results.extend(own.into_iter().map(|result| (result, weight)));
    }
    let shortened = state.streams().of_space(&source.space).filter(|stream| {
        let is_kept = |(result, _): &&(Message, u64)| {
            let topic = topic_argument::topic(state.catalog(), stream.space, result.record().topic);
            topic.is_ok_and(|topic| stream.keeps(topic.as_str()))
        };
        let kept = results.iter().filter(is_kept);
        let bytes = kept.map(|(result, weight)| result.as_bytes().len() as u64 * weight);
        bytes.sum::<u64>() > state.spools().room(stream.spool.partition())
    });
    Vec::from_iter(shortened.map(|stream| {
        format!(
            "the stream {} keeps the republished results and has no room for all, so they will evict its oldest messages; \
             to keep those, cancel the replay and raise the stream's limit",
            quoted(&stream.name)
        )
    }))
}

fn samples(
    records: &Partition,
    integration: &Integration,
    (range, since): (&StreamRange, Option<WallTime>),
    filter: Option<&TopicFilter>,
) -> Vec<Sample> {
    let count = |offsets: Range<u64>| records.pending_in(&[offsets]);
    let (total, to_end) = (
        count(range.offsets.clone()),
        count(range.offsets.start..records.next_offset()),
    );
    // By messages, since a restore skips offsets.
    let start_of = |part: u64| records.first_of_last(to_end - total * part / PARTS);
    let options = ScanOptions {
        since,
        is_descending: false,
    };
    let sample = |part: u64| {
        let (start, end) = (start_of(part), start_of(part + 1));
        let (own, mut message, mut matches) = (
            StreamRange {
                offsets: start..end,
                ..*range
            },
            None,
            0,
        );
        let scanned = own.scan_with(records, options, SCAN_BYTES, |offset, record| {
            if matches == MATCHES {
                return false;
            }
            let is_taken = integration.takes(record.topic)
                && filter.is_none_or(|filter| filter.matches(record.topic))
                && !record
                    .provenance
                    .is_some_and(|origin| origin.is_republished);
            // Another match in each part, or devices that publish in turn could always yield the same one.
            if is_taken && matches <= part {
                let mut bytes = Vec::new();
                record.encode(&mut bytes);
                message = Some(Message::new(offset, bytes.into()));
            }
            matches += u64::from(is_taken);
            true
        });
        let weight = count(start..end) * matches / count(start..scanned.ok()?).max(1);
        Some(Sample {
            message: message?,
            weight,
        })
    };
    (0..PARTS).filter_map(sample).collect()
}
