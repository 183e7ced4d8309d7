//! Lists, reads and deletes retained messages. One that has expired counts as absent.

use mainstay_core::{
    ids::{Actor, Principal, SpaceId},
    protocol::{body::Body, codec::QoS, topic::TopicName},
    state::{
        replica::{Command, DeliveryPath, LoggedPublish, Outcome, Publisher, Refusal, Replica},
        retained::RetainedMessage,
    },
    time::MessageTime,
};
use mainstay_proto::mainstay::v1;
use prost::Message;
use tonic::Status;

use crate::{
    context::{
        api_context::ApiContext,
        authenticated_request::AuthenticatedRequest,
        paging::{self, PageRequest},
        resource_kind::ResourceKind,
        to_proto::quoted,
        topic_argument,
        topic_message::{Payloads, topic_message},
    },
    identity::rights::Action,
};

/// Topics that one page compares with its filter; a space may have millions.
const SCAN_LIMIT: usize = 20_000;

pub(super) async fn list(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &v1::ListRetainedRequest,
) -> Result<v1::ListRetainedResponse, Status> {
    let payloads = Payloads::of_list(request.with_payloads);
    let state = context.cluster().read().await?;
    let (space, _) = caller.space(&state, payloads.action(), &request.space_id)?;
    let filter = topic_argument::filter(state.catalog(), space, &request.filter)?;
    let page = PageRequest {
        list: "retained",
        of: &format!("{}/{}", request.space_id, request.filter),
        size: request.page_size.into(),
        token: &request.page_token,
    };
    let after = page.place()?.map(String::from_utf8).transpose();
    let after = after.map_err(|_| paging::invalid_token())?;

    let (retained, now) = (state.retained(space), context.cluster().message_time());
    let candidates = retained.search(filter.as_ref(), None, after.as_deref());
    let mut response = v1::ListRetainedResponse::default();
    let (mut last, mut bytes) = ("", 0);
    for (scanned, (topic, message)) in candidates.enumerate() {
        let topic = topic.as_str();
        let listed = message.filter(|message| !message.body.is_expired(now));
        let is_full = response.messages.len() == page.limit() || bytes > paging::PAGE_BYTES;
        if scanned == SCAN_LIMIT || (listed.is_some() && is_full) {
            response.next_page_token = page.token_at(last.as_bytes());
            break;
        }
        if let Some(message) = listed {
            let message = topic_message(topic, message.body.at(now), message.qos, payloads);
            bytes += message.encoded_len();
            response.messages.push(message);
        }
        last = topic;
    }
    Ok(response)
}

pub(super) async fn get(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &v1::GetRetainedRequest,
) -> Result<v1::TopicMessage, Status> {
    let state = context.cluster().read().await?;
    let (space, _) = caller.space(&state, Action::ReadPayloads, &request.space_id)?;
    let now = context.cluster().message_time();
    let (topic, message) = find(&state, space, &request.topic, now)?;
    let body = message.body.at(now);
    Ok(topic_message(
        topic.as_str(),
        body,
        message.qos,
        Payloads::Whole,
    ))
}

/// Publishes an empty retained message as the registry or broker, which may not publish to all of its topics by MQTT. It has
/// QoS 0, so that it neither waits for a full queue nor displaces a queued message.
pub(super) async fn delete(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &v1::DeleteRetainedRequest,
) -> Result<v1::DeleteRetainedResponse, Status> {
    caller.check_precondition()?;
    let state = context.cluster().read().await?;
    let (space, _) = caller.space(&state, Action::Change, &request.space_id)?;
    // A withheld message would return if the wall clock is corrected, so it can be deleted.
    let now = context.cluster().cluster_time().into();
    let (topic, _) = find(&state, space, &request.topic, now)?;
    let actor = match space {
        SpaceId::Registry(_) => Actor::Registry,
        SpaceId::Broker(_) => Actor::Broker,
    };
    let command = Command::Publish(LoggedPublish {
        space,
        publisher: Publisher::Api(Principal { space, actor }),
        topic,
        body: Body::default(),
        qos: QoS::AtMostOnce,
        path: DeliveryPath::Retain,
        packet_id: None,
        spooled_at: None,
    });
    match context.cluster().propose_command(command).await? {
        Outcome::Done(_) | Outcome::Unchanged => Ok(v1::DeleteRetainedResponse {}),
        Outcome::Refused(Refusal::CredentialGone) => Err(Status::failed_precondition(format!(
            "{} {} is disabled, or the topic's owner is being deleted",
            ResourceKind::of(space).word(),
            space.id()
        ))),
        Outcome::Refused(refusal) => Err(Status::unavailable(refusal.to_string())),
    }
}

fn find(
    state: &Replica,
    space: SpaceId,
    text: &str,
    now: MessageTime,
) -> Result<(TopicName, RetainedMessage), Status> {
    let topic = topic_argument::topic(state.catalog(), space, text)?;
    match state.retained(space).get(&topic) {
        Some(message) if !message.body.is_expired(now) => Ok((topic, message.clone())),
        _ => Err(Status::not_found(format!(
            "topic: {} has no retained message",
            quoted(text)
        ))),
    }
}
