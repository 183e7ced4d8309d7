//! Stores retained messages in a broker. One that it has already is not published again, so that subscribers get no duplicate.

use std::collections::BTreeMap;

use mainstay_core::limits::TOPIC_BYTES;
use mainstay_proto::mainstay::v1::{
    GetRetainedRequest, ListRetainedRequest, ListRetainedResponse, PublishRequest, TopicMessage,
    publish_request::Properties,
};
use tokio::task::JoinSet;
use tonic::Code;

use super::Snapshot;
use crate::{
    api::{self, ApiClient},
    mosquitto::{diagnostics::Diagnostics, summary::RetainedTally},
};

const TOPICS: &str = "mainstay.v1.TopicService";
/// Concurrent publishes share the syncs of the log.
const IN_FLIGHT: usize = 32;
/// The default of `limits.max_payload_bytes` in a broker. A dry run cannot ask for the node's value.
const DEFAULT_PAYLOAD_LIMIT: usize = 1024 * 1024;
/// How much of a topic a warning shows.
const SHOWN_CHARACTERS: usize = 100;

/// A dry run only counts, and has no ID for a new broker. Each message that is left out is counted as skipped.
pub(in crate::mosquitto) async fn store(
    api: &ApiClient,
    broker_id: Option<&str>,
    snapshot: Snapshot,
    is_dry_run: bool,
    diagnostics: &mut Diagnostics,
) -> Result<RetainedTally, api::Error> {
    let mut tally = RetainedTally {
        skipped: (snapshot.unreadable + snapshot.withheld) as u64,
        is_verified: snapshot.is_complete,
        ..RetainedTally::default()
    };
    if snapshot.unreadable > 0 {
        let text = format!(
            "messages that are malformed or larger than 16 MiB are skipped: {}",
            snapshot.unreadable
        );
        diagnostics.warning("--retained-from", text);
    }
    if snapshot.messages.values().any(|message| message.qos > 0) {
        diagnostics.note(
            "--retained-from",
            "messages that were published at QoS 2 are stored at QoS 1",
        );
    }
    let existing = match broker_id {
        Some(id) => compare(api, id, &snapshot.messages).await?,
        None => BTreeMap::new(),
    };
    let mut replaced = existing.iter().filter(|(_, is_equal)| !**is_equal);
    if let Some((first, _)) = replaced.next() {
        let text = format!(
            "Mosquitto's messages replace those that the broker has, which may be newer: {} and {} more",
            shown(first),
            replaced.count()
        );
        diagnostics.warning("--retained-from", text);
    }
    let mut messages = snapshot.messages.into_values();
    let mut calls = JoinSet::new();
    loop {
        while calls.len() < IN_FLIGHT
            && let Some(mut message) = messages.next()
        {
            let is_equal = existing.get(&message.topic).copied();
            if message.topic.len() > TOPIC_BYTES {
                let text = format!(
                    "skipped: the topic has {} bytes; the limit is {TOPIC_BYTES}",
                    message.topic.len()
                );
                diagnostics.warning(shown(&message.topic), text);
                tally.skipped += 1;
            } else if is_equal == Some(true) {
                tally.stored.count(is_equal);
            } else if is_dry_run {
                warn_of_size(&message, diagnostics);
                tally.stored.count(is_equal);
            } else {
                message.space_id = broker_id.unwrap_or_default().to_owned();
                let api = api.clone();
                calls.spawn(async move {
                    let result = api.query::<()>(TOPICS, "Publish", &message).await;
                    (message, is_equal, result)
                });
            }
        }
        let Some(finished) = calls.join_next().await else {
            return Ok(tally);
        };
        match finished.expect("a call neither panics nor is aborted") {
            (_, is_equal, Ok(())) => _ = tally.stored.count(is_equal),
            (message, _, Err(error)) if is_refusal(&error) => {
                let text = format!("skipped, with {} bytes: {error}", message.payload.len());
                diagnostics.warning(shown(&message.topic), text);
                tally.skipped += 1;
            }
            (_, _, Err(error)) => return Err(error),
        }
    }
}

/// The topics among `messages` that the broker has, and whether its message is the same.
async fn compare(
    api: &ApiClient,
    broker_id: &str,
    messages: &BTreeMap<String, PublishRequest>,
) -> Result<BTreeMap<String, bool>, api::Error> {
    let mut request = ListRetainedRequest {
        space_id: broker_id.to_owned(),
        with_payloads: true,
        page_size: 1_000,
        ..ListRetainedRequest::default()
    };
    let mut existing = BTreeMap::new();
    loop {
        let page: ListRetainedResponse = api.query(TOPICS, "ListRetained", &request).await?;
        for mut stored in page.messages {
            let Some(message) = messages.get(&stored.topic) else {
                continue;
            };
            // A list has only the beginning of a large payload.
            let bytes = message.payload.len();
            if stored.payload_bytes == bytes as i64 && stored.payload.len() < bytes {
                let request = GetRetainedRequest {
                    space_id: broker_id.to_owned(),
                    topic: stored.topic.clone(),
                };
                stored = match api.query(TOPICS, "GetRetained", &request).await {
                    Err(error) if error.code() == Some(Code::NotFound) => continue,
                    whole => whole?,
                };
            }
            existing.insert(message.topic.clone(), is_same(message, stored));
        }
        if page.next_page_token.is_empty() {
            return Ok(existing);
        }
        request.page_token = page.next_page_token;
    }
}

/// False for a message with an expiry, or with a property that the API does not show.
fn is_same(message: &PublishRequest, stored: TopicMessage) -> bool {
    let properties = Properties {
        content_type: stored.content_type,
        user_properties: stored.user_properties,
        ..Properties::default()
    };
    stored.payload_bytes == message.payload.len() as i64
        && stored.payload == message.payload
        && stored.qos == message.qos
        && stored.expires_in.is_none()
        && message.properties == Some(properties)
}

/// Whether the error is about this message or a limit, so that others may succeed.
fn is_refusal(error: &api::Error) -> bool {
    matches!(
        error.code(),
        Some(Code::InvalidArgument | Code::OutOfRange | Code::ResourceExhausted)
    )
}

fn warn_of_size(message: &PublishRequest, diagnostics: &mut Diagnostics) {
    let bytes = message.payload.len();
    if bytes > DEFAULT_PAYLOAD_LIMIT {
        let text = format!(
            "it has {bytes} bytes, and is skipped unless `limits.max_payload_bytes` was raised"
        );
        diagnostics.warning(shown(&message.topic), text);
    }
}

fn shown(topic: &str) -> String {
    let start: String = topic.chars().take(SHOWN_CHARACTERS).collect();
    let rest = if start.len() < topic.len() { "…" } else { "" };
    format!("retained message {start:?}{rest}")
}
