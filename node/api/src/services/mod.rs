//! The services of the API, each over the same [`ApiContext`]. Nothing imports them but tests.

pub mod access;
pub mod backup;
mod backup_log;
pub(crate) mod clients;
pub mod cluster;
pub(crate) mod endpoint;
pub(crate) mod fleet;
pub(crate) mod iam;
pub mod integrations;
pub(crate) mod monitoring;
pub(crate) mod oidc;
pub(crate) mod operations;
pub(crate) mod publish;
pub mod resources;
pub(crate) mod streams;
pub(crate) mod tokens;
pub(crate) mod topics;

use mainstay_proto::{
    mainstay::v1::{
        access_service_server::AccessServiceServer, backup_service_server::BackupServiceServer,
        client_service_server::ClientServiceServer, cluster_service_server::ClusterServiceServer,
        fleet_service_server::FleetServiceServer,
        integration_service_server::IntegrationServiceServer,
        oidc_service_server::OidcServiceServer, stream_service_server::StreamServiceServer,
        token_service_server::TokenServiceServer, topic_service_server::TopicServiceServer,
    },
    yandex::cloud::{
        endpoint::api_endpoint_service_server::ApiEndpointServiceServer,
        iam::v1::iam_token_service_server::IamTokenServiceServer,
        iot::{
            broker::v1::{
                Broker, broker_data_service_server::BrokerDataServiceServer,
                broker_service_server::BrokerServiceServer,
            },
            devices::v1::{
                Device, Registry, device_data_service_server::DeviceDataServiceServer,
                device_service_server::DeviceServiceServer,
                registry_data_service_server::RegistryDataServiceServer,
                registry_service_server::RegistryServiceServer,
            },
        },
        operation::operation_service_server::OperationServiceServer,
    },
};

use http::{HeaderMap, header::AUTHORIZATION};
use tonic::{Code, Status};

use self::{
    access::AccessHandler,
    backup::Backups,
    clients::ClientHandler,
    cluster::{ClusterHandler, NodeParts},
    endpoint::Endpoints,
    fleet::Fleet,
    iam::IamTokens,
    integrations::IntegrationHandler,
    oidc::OidcHandler,
    operations::OperationHandler,
    publish::DataServices,
    resources::ResourceService,
    streams::StreamHandler,
    tokens::TokenHandler,
    topics::TopicHandler,
};
use crate::{
    context::{api_context::ApiContext, audit},
    identity::caller::TokenIdentity,
    transport::{builder::ApiBuilder, request_id, token_check::TokenCheck},
};

/// Methods that need no token: with them a client finds the others, and gets one.
const WITHOUT_TOKEN: [&str; 5] = [
    "/mainstay.v1.OidcService/Get",
    "/mainstay.v1.OidcService/Exchange",
    "/yandex.cloud.endpoint.ApiEndpointService/Get",
    "/yandex.cloud.endpoint.ApiEndpointService/List",
    "/yandex.cloud.iam.v1.IamTokenService/Create",
];

/// Methods that only describe the cluster or the caller. Operators need them most without a quorum, so they accept a token that
/// is valid as far as this node knows.
const STATUS: [&str; 5] = [
    "/mainstay.v1.ClusterService/GetLogLevel",
    "/mainstay.v1.ClusterService/GetStatistics",
    "/mainstay.v1.ClusterService/GetStatus",
    "/mainstay.v1.ClusterService/ListAttention",
    "/mainstay.v1.TokenService/GetCaller",
];

impl ApiContext {
    /// Adds the service that operates a running node.
    #[must_use]
    pub fn add_cluster_to(&self, api: ApiBuilder, node: NodeParts) -> ApiBuilder {
        let context = self.clone();
        api.with(ClusterServiceServer::new(ClusterHandler::new(
            context, node,
        )))
    }

    /// Adds all other services.
    #[must_use]
    pub fn add_to(&self, api: ApiBuilder) -> ApiBuilder {
        let context = || self.clone();
        let advertised = self.options().advertised.clone();
        api.check_tokens(context())
            .with(ApiEndpointServiceServer::new(Endpoints::new(advertised)))
            .with(RegistryServiceServer::new(
                ResourceService::<Registry>::new(context()),
            ))
            .with(DeviceServiceServer::new(ResourceService::<Device>::new(
                context(),
            )))
            .with(BrokerServiceServer::new(ResourceService::<Broker>::new(
                context(),
            )))
            .with(RegistryDataServiceServer::new(DataServices {
                context: context(),
            }))
            .with(DeviceDataServiceServer::new(DataServices {
                context: context(),
            }))
            .with(BrokerDataServiceServer::new(DataServices {
                context: context(),
            }))
            .with(OperationServiceServer::new(OperationHandler {
                context: context(),
            }))
            .with(IamTokenServiceServer::new(IamTokens { context: context() }))
            .with(TokenServiceServer::new(TokenHandler { context: context() }))
            .with(OidcServiceServer::new(OidcHandler::new(context())))
            .with(AccessServiceServer::new(AccessHandler {
                context: context(),
            }))
            .with(TopicServiceServer::new(TopicHandler { context: context() }))
            .with(ClientServiceServer::new(ClientHandler {
                context: context(),
            }))
            .with(FleetServiceServer::new(Fleet { context: context() }))
            .with(IntegrationServiceServer::new(IntegrationHandler::new(
                context(),
            )))
            .with(StreamServiceServer::new(StreamHandler::new(context())))
            .with(BackupServiceServer::new(Backups { context: context() }))
    }
}

#[tonic::async_trait]
impl TokenCheck for ApiContext {
    fn is_needed(&self, method: &str) -> bool {
        !WITHOUT_TOKEN.contains(&method)
    }

    async fn check(&self, method: &str, headers: &HeaderMap) -> Result<(), Status> {
        if self.is_needed(method) {
            let (cluster, uses) = (self.cluster(), &self.options().token_uses);
            let checked = async {
                // A node without a lease may have missed a revocation.
                let is_current = cluster.is_serving();
                TokenIdentity::identify(cluster, uses, headers).await?;
                if !is_current && !STATUS.contains(&method) {
                    cluster.read().await?;
                }
                Ok(())
            };
            checked.await.inspect_err(|status: &Status| {
                if status.code() == Code::Unauthenticated && headers.contains_key(AUTHORIZATION) {
                    audit::unauthenticated(method, request_id::in_headers(headers));
                }
            })?;
        }
        Ok(())
    }

    fn check_current(&self) -> Result<(), Status> {
        Ok(self.cluster().check_caller(&self.cluster().newest())?)
    }
}
