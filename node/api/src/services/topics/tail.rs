//! The long poll of a tail. It asks all nodes for their copies of messages until there are some.
//!
//! A tail is identified by caller, cursor, space and filter together, so the cursor of another one gives no access to it.

use std::{collections::BTreeSet, time::Duration};

use mainstay_core::{
    ids::{Actor, ResourceId},
    protocol::{body::BodyRef, codec::QoS},
    state::catalog::Catalog,
    time::WallTime,
};
use mainstay_proto::{internal::v1::TailedMessage, mainstay::v1};
use prost::Message;
use tonic::{Request, Status};

use crate::{
    cluster::monitoring::{TailBatch, TailSpec},
    context::{
        api_context::{ApiContext, new_id},
        authenticated_request::AuthenticatedRequest,
        paging::PAGE_BYTES,
        to_proto, topic_argument,
        topic_message::{PREVIEW_BYTES, Payloads, topic_message},
    },
    identity::rights::Action,
    runtime::tasks::clock,
};

const DEFAULT_WAIT: Duration = Duration::from_secs(10);
/// Before each round of questions to the nodes. It also paces a caller that gets messages with every poll.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

struct OpenTail {
    spec: TailSpec,
    cursor: ResourceId,
    is_new: bool,
}

pub(super) async fn poll(
    context: &ApiContext,
    call: &Request<v1::TailRequest>,
) -> Result<v1::TailResponse, Status> {
    let (request, monitoring) = (call.get_ref(), &context.options().monitoring);
    let caller = context.authenticate(call).await?;
    caller.set_name(&request.filter);
    let tail = match open(context, &caller, request).await {
        Ok(tail) if !tail.is_new => tail,
        // Before the next await, where the caller could cancel the call and avoid the audit line.
        started => caller.answer(started)?.into_inner(),
    };
    let wait = match u64::try_from(request.wait_seconds) {
        Ok(0) | Err(_) => DEFAULT_WAIT,
        Ok(seconds) => Duration::from_secs(seconds),
    };
    let deadline = clock::now() + wait;
    // A node that misses one round may have lost messages, even if it responds in the last.
    let mut missing = BTreeSet::new();
    let batch = loop {
        if !tail.is_new {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let mut batch = monitoring.poll_tail(&tail.spec).await;
        missing.extend(batch.missing.drain(..));
        let has_news = !batch.messages.is_empty() || batch.skipped > 0;
        if tail.is_new || has_news || clock::now() >= deadline {
            break batch;
        }
    };
    // The messages come from other nodes, which may know of a revocation that this one has missed.
    let state = context.cluster().read().await?;
    caller.space(&state, Action::ReadPayloads, &request.space_id)?;
    Ok(v1::TailResponse {
        cursor: tail.cursor.to_string(),
        restarted: tail.is_new && !request.cursor.is_empty(),
        missing_nodes: missing.into_iter().collect(),
        ..response(&batch, state.catalog())
    })
}

async fn open(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &v1::TailRequest,
) -> Result<OpenTail, Status> {
    let state = context.cluster().read().await?;
    let (space, _) = caller.space(&state, Action::ReadPayloads, &request.space_id)?;
    let cursor: ResourceId = match request.cursor.as_str() {
        "" => new_id()?,
        cursor => cursor.parse().map_err(|_| {
            Status::invalid_argument(
                "cursor: expected the cursor of the previous response, or none",
            )
        })?,
    };
    let identity = &caller.identity;
    let spec = TailSpec {
        id: TailSpec::id(
            identity.grant.folder.as_ref(),
            identity.subject.as_str(),
            cursor,
        ),
        space: space.id(),
        filter: topic_argument::filter(state.catalog(), space, &request.filter)?,
        payload_bytes: PREVIEW_BYTES,
    };
    let opened = context.options().monitoring.open_tail(&spec);
    let is_new = opened.map_err(|limit| Status::resource_exhausted(limit.to_string()))?;
    Ok(OpenTail {
        spec,
        cursor,
        is_new,
    })
}

/// What exceeds the size of a response counts as skipped.
fn response(batch: &TailBatch, catalog: &Catalog) -> v1::TailResponse {
    let mut bytes = 0;
    let messages = batch.messages.iter().map(|tailed| message(tailed, catalog));
    let messages = messages.take_while(|message| {
        bytes += message.encoded_len();
        bytes <= PAGE_BYTES
    });
    let messages: Vec<_> = messages.collect();
    let skipped = batch.skipped + (batch.messages.len() - messages.len()) as u64;
    v1::TailResponse {
        messages,
        skipped: i64::try_from(skipped).unwrap_or(i64::MAX),
        ..Default::default()
    }
}

fn message(tailed: &TailedMessage, catalog: &Catalog) -> v1::TopicMessage {
    let body = BodyRef {
        payload: &tailed.payload,
        properties: &tailed.properties,
        expiry: tailed.expiry_seconds,
    };
    let qos = u8::try_from(tailed.qos).ok().and_then(QoS::from_bits);
    let qos = qos.unwrap_or(QoS::AtMostOnce);
    let user = tailed.user_id.parse().ok();
    let username = user.map_or("", |id| catalog.username(Actor::User(id)));
    v1::TopicMessage {
        username: username.to_owned(),
        device_id: tailed.device_id.clone(),
        client_id: tailed.client_id.clone(),
        payload_bytes: tailed.payload_bytes.into(),
        time: Some(to_proto::time(WallTime(tailed.time))),
        ..topic_message(&tailed.topic, body, qos, Payloads::Preview)
    }
}
