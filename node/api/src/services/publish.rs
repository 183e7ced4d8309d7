//! Publishing in the name of a registry, device or broker.
//!
//! Rights, limits and the answer are those of MQTT at QoS 1. [`DataPublisher`](crate::DataPublisher) carries the
//! message.

use bytes::Bytes;
use mainstay_core::{
    protocol::topic::TopicName,
    state::{catalog::Status as State, replica::Refusal},
};
use mainstay_proto::yandex::cloud::iot::{
    broker::v1::{
        PublishBrokerDataRequest, PublishBrokerDataResponse,
        broker_data_service_server::BrokerDataService,
    },
    devices::v1::{
        PublishDeviceDataRequest, PublishDeviceDataResponse, PublishRegistryDataRequest,
        PublishRegistryDataResponse, device_data_service_server::DeviceDataService,
        registry_data_service_server::RegistryDataService,
    },
};
use prost::Name;
use tonic::{Request, Response, Status};

use crate::{
    context::{
        api_context::ApiContext, node_services::NotPublished, resource_kind::ResourceKind,
        to_proto::quoted,
    },
    identity::rights::Action,
};

/// The services `RegistryDataService`, `DeviceDataService` and `BrokerDataService`: each has the method `Publish` alone.
#[derive(Clone, Debug)]
pub(crate) struct DataServices {
    pub(crate) context: ApiContext,
}

impl DataServices {
    async fn publish_as<T: Name>(
        &self,
        request: &Request<T>,
        (kind, id): (ResourceKind, &str),
        topic: &str,
        data: &Bytes,
    ) -> Result<(), Status> {
        let caller = self.context.authenticate(request).await?;
        // Rights are checked against a state that has all that was answered; the principal once more on its way.
        let found = self
            .context
            .find(&caller, Action::Publish, kind, id)
            .await?;
        let name = TopicName::new(topic).map_err(|error| {
            Status::invalid_argument(format!("topic: {}: {error}", quoted(topic)))
        })?;
        let principal = found.resource.principal();
        let catalog = found.state.catalog();
        if catalog.is_deleting(&found.resource) {
            return Err(Status::failed_precondition(format!(
                "{} {id} is being deleted",
                kind.word()
            )));
        }
        if catalog.is_disabled(&principal) || found.resource.status == State::Disabled {
            return Err(Status::failed_precondition("the registry is disabled"));
        }
        let published = self
            .context
            .options()
            .publisher
            .publish(principal, name, data.clone())
            .await;
        published.map_err(|why| refusal(why, (kind, id), topic, ("data", data.len())))
    }
}

/// `field` is the name of the payload in the request.
pub(super) fn refusal(
    why: NotPublished,
    (kind, id): (ResourceKind, &str),
    topic: &str,
    (field, bytes): (&str, usize),
) -> Status {
    match why {
        NotPublished::NotAllowed => Status::permission_denied(format!(
            "topic: {} {id} may not publish to {}",
            kind.word(),
            quoted(topic)
        )),
        NotPublished::NotServed => {
            Status::failed_precondition(format!("{} {id} is deleted or disabled", kind.word()))
        }
        NotPublished::TooLong => {
            Status::invalid_argument(format!("{field}: {bytes} bytes exceed the payload limit"))
        }
        NotPublished::OverQuota => Status::resource_exhausted(format!(
            "{id}: message or byte rate limit exceeded (limits.device_… and limits.space_…); try again"
        )),
        NotPublished::DisksFull => Status::resource_exhausted(Refusal::DiskFull.to_string()),
        NotPublished::RetainedFull => Status::resource_exhausted(Refusal::RetainedFull.to_string()),
        NotPublished::Overloaded => Status::unavailable(
            "overloaded: a full queue or backlog is holding its publishers, or too many publishes are in progress; try again",
        ),
        NotPublished::Unavailable => {
            Status::unavailable("the cluster has no quorum or this node is not serving; try again")
        }
    }
}

#[tonic::async_trait]
impl RegistryDataService for DataServices {
    async fn publish(
        &self,
        request: Request<PublishRegistryDataRequest>,
    ) -> Result<Response<PublishRegistryDataResponse>, Status> {
        let asked = request.get_ref();
        let owner = (ResourceKind::Registry, &*asked.registry_id);
        self.publish_as(&request, owner, &asked.topic, &asked.data)
            .await?;
        Ok(Response::new(PublishRegistryDataResponse {}))
    }
}

#[tonic::async_trait]
impl DeviceDataService for DataServices {
    async fn publish(
        &self,
        request: Request<PublishDeviceDataRequest>,
    ) -> Result<Response<PublishDeviceDataResponse>, Status> {
        let asked = request.get_ref();
        let owner = (ResourceKind::Device, &*asked.device_id);
        self.publish_as(&request, owner, &asked.topic, &asked.data)
            .await?;
        Ok(Response::new(PublishDeviceDataResponse {}))
    }
}

#[tonic::async_trait]
impl BrokerDataService for DataServices {
    async fn publish(
        &self,
        request: Request<PublishBrokerDataRequest>,
    ) -> Result<Response<PublishBrokerDataResponse>, Status> {
        let asked = request.get_ref();
        let owner = (ResourceKind::Broker, &*asked.broker_id);
        self.publish_as(&request, owner, &asked.topic, &asked.data)
            .await?;
        Ok(Response::new(PublishBrokerDataResponse {}))
    }
}
