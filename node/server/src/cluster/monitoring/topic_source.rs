//! What one node knows of topics, and how it responds to the `Observe` calls about them.

use mainstay_core::{
    ids::{ClientId, ResourceId, SpaceId},
    protocol::topic::TopicFilter,
    shard::TopicSubscriber,
};
use mainstay_proto::internal::v1::{
    ConnectedSubscriber, PollTailRequest, PollTailResponse, SubscribersRequest, SubscribersResponse,
};
use tonic::Status;

use super::tails::{TailSpec, Tails};

/// A page of the connected clients that receive a topic.
#[derive(Clone, Debug)]
pub struct SubscriberQuery {
    pub space: SpaceId,
    /// Canonical.
    pub topic: String,
    /// A principal and its client ID.
    pub after: Option<(ResourceId, ClientId)>,
    pub limit: usize,
}

#[tonic::async_trait]
pub trait TopicSource: Send + Sync + 'static {
    /// In order.
    async fn subscribers(&self, query: SubscriberQuery) -> Vec<TopicSubscriber>;

    fn tails(&self) -> &Tails;
}

pub(super) async fn serve_subscribers(
    source: &dyn TopicSource,
    request: SubscribersRequest,
) -> Result<SubscribersResponse, Status> {
    let id = parse_id("space_id", &request.space_id)?;
    let after = match request.after_principal_id.as_str() {
        "" => None,
        principal => Some(parse_id("after_principal_id", principal)?),
    };
    let query = SubscriberQuery {
        space: if request.is_broker {
            SpaceId::Broker(id)
        } else {
            SpaceId::Registry(id)
        },
        topic: request.topic,
        after: after.map(|principal| (principal, ClientId(request.after_client_id.into()))),
        limit: request.limit as usize,
    };
    let found = source.subscribers(query).await.into_iter();
    let subscribers = found.map(|subscriber| ConnectedSubscriber {
        principal_id: subscriber.principal.to_string(),
        client_id: subscriber.client_id.0.to_string(),
        filter: subscriber.filter.to_string(),
        qos: subscriber.qos.bits().into(),
    });
    Ok(SubscribersResponse {
        subscribers: subscribers.collect(),
    })
}

pub(super) fn serve_tail(
    source: &dyn TopicSource,
    request: PollTailRequest,
) -> Result<PollTailResponse, Status> {
    let filter = Some(&request.filter).filter(|filter| !filter.is_empty());
    let filter = filter.map(|filter| TopicFilter::new(filter)).transpose();
    let spec = TailSpec {
        id: request.id,
        space: parse_id("space_id", &request.space_id)?,
        filter: filter.map_err(|error| Status::invalid_argument(format!("filter: {error}")))?,
        payload_bytes: request.payload_bytes as usize,
    };
    let polled = source.tails().poll(&spec, request.includes_log);
    polled.map_err(|limit| Status::resource_exhausted(limit.to_string()))
}

fn parse_id(field: &str, text: &str) -> Result<ResourceId, Status> {
    text.parse()
        .map_err(|error| Status::invalid_argument(format!("{field}: {error}")))
}
