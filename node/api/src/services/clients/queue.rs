//! ListQueuedMessages. The page token is the queue position of the page's last message.

use mainstay_core::{
    ids::{ClientId, SessionKey},
    state::persistent_sessions::{ContentReadError, QueueEntry},
    time::WallTime,
};
use mainstay_proto::mainstay::v1::{ListQueuedMessagesRequest, ListQueuedMessagesResponse};
use tonic::Status;

use crate::{
    context::{
        api_context::ApiContext,
        authenticated_request::AuthenticatedRequest,
        paging::{PageRequest, invalid_token},
        to_proto,
        topic_message::{PREVIEW_BYTES, Payloads, topic_message},
    },
    runtime::tasks::blocking,
    services::clients::messages::not_found,
};

/// What a message may take in a response beyond its stored size. Protobuf needs up to a fifth more for properties.
const MESSAGE_OVERHEAD: usize = PREVIEW_BYTES / 4;

pub(super) async fn list(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &ListQueuedMessagesRequest,
) -> Result<ListQueuedMessagesResponse, Status> {
    let payloads = Payloads::of_list(request.with_payloads);
    caller.set_name(&request.client_id);
    let state = context.cluster().read().await?;
    let key = SessionKey {
        principal: caller.principal(&state, payloads.action(), &request.principal_id)?,
        client_id: ClientId(request.client_id.as_str().into()),
    };
    let sessions = state.persistent_sessions();
    let Some(session) = sessions.number(&key) else {
        let clean = state.session(&key);
        let empty = clean.map(|_| ListQueuedMessagesResponse::default());
        return empty.ok_or_else(|| not_found(&key));
    };
    let paging = PageRequest {
        list: "queue",
        of: &format!("{}/{}", request.principal_id, request.client_id),
        size: request.page_size.into(),
        token: &request.page_token,
    };
    // Counting the stored size also bounds what a page reads from disk.
    let (entries, next_page_token) = paging.read(
        |place| {
            Ok(u64::from_be_bytes(
                place.try_into().map_err(|_| invalid_token())?,
            ))
        },
        |after| sessions.entries(session, after.map_or(0, |after| after.saturating_add(1))),
        |(position, _)| position.to_be_bytes().to_vec(),
        |(_, entry)| entry.message.bytes() + MESSAGE_OVERHEAD,
    )?;
    let (now, message_time) = (context.cluster().now(), context.cluster().message_time());
    let times = context.options().queue_times.clone();
    let read = move |(_, entry): (u64, QueueEntry)| {
        let content = entry.message.read()?;
        let topic = entry.form.name(content.topic.as_str()).concat();
        let body = content.body.at(message_time);
        let mut message = topic_message(&topic, body, entry.qos, payloads);
        let queued = times.age(entry.message.number());
        let nanos = i64::try_from(queued.age.as_nanos()).ok();
        let time = nanos.filter(|_| !queued.is_minimum);
        message.time = time.map(|nanos| to_proto::time(WallTime(now.0 - nanos).cut_to_millis()));
        Ok::<_, ContentReadError>(message)
    };
    let messages = blocking(move || entries.into_iter().map(read).collect::<Result<_, _>>()).await;
    let messages = messages.map_err(|error| Status::internal(error.to_string()))?;
    Ok(ListQueuedMessagesResponse {
        messages: messages.map_err(|error| Status::internal(error.to_string()))?,
        next_page_token,
    })
}
