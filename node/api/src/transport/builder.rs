//! Gathers the services of the API and makes an [`ApiBindings`] of them.
//!
//! A method whose service is not added answers UNIMPLEMENTED.

use std::{convert::Infallible, sync::Arc};

use axum::response::IntoResponse;
use http::Request;
use tonic::{body::Body, codec::CompressionEncoding, server::NamedService, service::Routes};
use tonic_health::{
    ServingStatus,
    pb::health_server::HealthServer,
    server::{HealthReporter, HealthService},
};
use tonic_reflection::pb::v1::server_reflection_server::ServerReflectionServer;
use tower::Service;

use super::{
    bindings::ApiBindings,
    call::Dispatcher,
    descriptors::{Descriptors, Error},
    gateway::Gateway,
    metrics,
    reflection::Reflection,
    token_check::TokenCheck,
};
use crate::runtime::tasks::Tasks;

/// A clone has the same services, and builds bindings with their own limits on requests in progress.
#[derive(Clone, Debug)]
pub struct ApiBuilder {
    descriptors: Descriptors,
    routes: Routes,
    reporter: HealthReporter,
    tokens: Option<Arc<dyn TokenCheck>>,
    tasks: Tasks,
}

/// Questions about health and reflection hold a name.
const QUESTION_BYTES: usize = 4 * 1024;

impl ApiBuilder {
    /// Begins with health (not serving until [`Health::set_serving`]) and reflection.
    ///
    /// # Errors
    ///
    /// Descriptors that cannot be served, which a test excludes.
    pub async fn new(tasks: &Tasks) -> Result<Self, Error> {
        let descriptors = Descriptors::public()?;
        let reporter = HealthReporter::new();
        let health = HealthServer::new(HealthService::from_health_reporter(reporter.clone()));
        let reflection = ServerReflectionServer::new(Reflection::new(&descriptors, tasks.clone()));
        // Their requests come as the client sent them, and need no token.
        let routes = Routes::new(
            health
                .max_decoding_message_size(QUESTION_BYTES)
                .accept_compressed(CompressionEncoding::Gzip)
                .accept_compressed(CompressionEncoding::Deflate),
        );
        let routes = routes.add_service(
            reflection
                .max_decoding_message_size(QUESTION_BYTES)
                .accept_compressed(CompressionEncoding::Gzip)
                .accept_compressed(CompressionEncoding::Deflate),
        );
        let builder = Self {
            descriptors,
            routes,
            reporter,
            tokens: None,
            tasks: tasks.clone(),
        };
        builder.health().set_serving(false).await;
        Ok(builder)
    }

    /// Adds a generated server, such as `RegistryServiceServer::new(..)`. Its requests have passed the limits of
    /// their fields, and carry an [`Origin`](super::call::Origin) among their extensions. The token and the idempotency
    /// key are metadata.
    #[must_use]
    pub fn with<S>(mut self, service: S) -> Self
    where
        S: Service<Request<Body>, Error = Infallible>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        S::Response: IntoResponse,
        S::Future: Send + 'static,
    {
        self.routes = self.routes.add_service(service);
        self
    }

    /// Has tokens checked before anything of a request is read. Without it only the services check them.
    #[must_use]
    pub(crate) fn check_tokens(mut self, tokens: impl TokenCheck) -> Self {
        self.tokens = Some(Arc::new(tokens));
        self
    }

    /// The handle that says whether the node serves.
    pub fn health(&self) -> Health {
        Health {
            reporter: self.reporter.clone(),
            services: self.descriptors.services().collect(),
        }
    }

    /// Both bindings over the services. Describes the metrics, so the recorder should be there.
    ///
    /// # Errors
    ///
    /// A limit or a binding in the descriptors that cannot be served, which a test excludes.
    pub fn build(self) -> Result<ApiBindings, Error> {
        metrics::describe(&self.descriptors);
        let dispatcher = Dispatcher::new(self.descriptors, self.routes, self.tokens, self.tasks)?;
        let gateway = Gateway::new(dispatcher.clone())?;
        Ok(ApiBindings::new(dispatcher, gateway))
    }
}

/// Says to clients of gRPC's health service whether the node serves.
#[derive(Clone, Debug)]
pub struct Health {
    reporter: HealthReporter,
    services: Vec<String>,
}

impl Health {
    /// Sets the answer for the node as a whole and for each service.
    pub async fn set_serving(&self, is_serving: bool) {
        let status = if is_serving {
            ServingStatus::Serving
        } else {
            ServingStatus::NotServing
        };
        self.reporter.set_service_status("", status).await;
        for service in &self.services {
            self.reporter.set_service_status(service, status).await;
        }
    }
}
