//! IntegrationService: integrations, their status and dead letters, and the connections of exports.
//!
//! Operations belong to the registry or broker, and name the integration in their metadata. Only `messages` builds
//! responses from a stored target, and it removes the secrets.

pub(super) mod changes;
mod connections;
mod dead_letters;
pub(super) mod lookup;
pub(super) mod messages;
mod repeated;
pub(super) mod replay_status;
mod retained;
pub(super) mod settings;
mod skip;
mod status;
pub(super) mod transforms;
mod update;

use std::sync::Arc;

use mainstay_core::state::{integrations::Integration as StoredIntegration, replica::Replica};
use mainstay_proto::{
    mainstay::v1::{
        CreateIntegrationRequest, DeleteIntegrationRequest, DeleteStreamConnectionRequest,
        GetIntegrationRequest, GetIntegrationStatusRequest, Integration, IntegrationStatus,
        ListBlockingMessagesRequest, ListBlockingMessagesResponse, ListDeadLettersRequest,
        ListDeadLettersResponse, ListIntegrationsRequest, ListIntegrationsResponse,
        ListStreamConnectionsRequest, ListStreamConnectionsResponse, PauseIntegrationRequest,
        PurgeDeadLettersRequest, ReplayDeadLettersRequest, ResumeIntegrationRequest,
        SendRetainedRequest, SetStreamConnectionRequest, SkipMessagesRequest,
        TestIntegrationRequest, TestIntegrationResponse, TryTransformRequest, TryTransformResponse,
        UpdateIntegrationRequest, integration_service_server::IntegrationService,
    },
    yandex::cloud::operation::Operation,
};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

pub(crate) use self::settings::{SettingsRules, check_level};
use crate::{
    context::{api_context::ApiContext, authenticated_request::AuthenticatedRequest},
    identity::rights::Action,
    runtime::tasks::clock,
};

/// Tests that one node runs at a time. Each opens a connection, and may wait for the target's timeout.
const CONCURRENT_TESTS: usize = 16;

type Answer<T> = Result<Response<T>, Status>;

#[derive(Debug)]
pub(crate) struct IntegrationHandler {
    context: ApiContext,
    tests: Semaphore,
}

impl IntegrationHandler {
    pub(crate) fn new(context: ApiContext) -> Self {
        let tests = Semaphore::new(CONCURRENT_TESTS);
        Self { context, tests }
    }

    async fn find(
        &self,
        caller: &AuthenticatedRequest,
        action: Action,
        id: &str,
    ) -> Result<(Arc<Replica>, Arc<StoredIntegration>), Status> {
        let state = self.context.cluster().read().await?;
        let integration = Arc::clone(lookup::find(caller, &state, action, id)?.0);
        Ok((state, integration))
    }

    async fn status(
        &self,
        caller: &AuthenticatedRequest,
        state: &Replica,
        id: &str,
    ) -> Result<IntegrationStatus, Status> {
        let (integration, _) = lookup::find(caller, state, Action::Read, id)?;
        let may_read_payloads = lookup::find(caller, state, Action::ReadPayloads, id).is_ok();
        status::read(
            self.context.cluster(),
            state,
            integration,
            may_read_payloads,
        )
        .await
    }

    async fn send_sample(
        &self,
        caller: &AuthenticatedRequest,
        id: &str,
    ) -> Result<TestIntegrationResponse, Status> {
        let (_, integration) = self.find(caller, Action::Change, id).await?;
        changes::check_references(caller, &integration)?;
        if integration.lacks_connection() {
            return Err(Status::failed_precondition(
                "integration_id: the database of this export has no stream connection; add one with `integration connection set`",
            ));
        }
        let _permit = self.tests.try_acquire().map_err(|_| {
            Status::resource_exhausted(format!(
                "this node is already running {CONCURRENT_TESTS} tests; try again"
            ))
        })?;
        let started = clock::now();
        let result = self.context.options().targets.test(integration).await;
        Ok(TestIntegrationResponse {
            delivered: result.is_ok(),
            response: result.unwrap_or_else(|error| error),
            duration: clock::now().since(started).try_into().ok(),
        })
    }
}

#[tonic::async_trait]
impl IntegrationService for IntegrationHandler {
    async fn get(&self, request: Request<GetIntegrationRequest>) -> Answer<Integration> {
        let caller = self.context.authenticate(&request).await?;
        let id = &request.get_ref().integration_id;
        let (state, integration) = self.find(&caller, Action::Read, id).await?;
        Ok(Response::new(messages::integration(&state, &integration)))
    }

    async fn list(
        &self,
        request: Request<ListIntegrationsRequest>,
    ) -> Answer<ListIntegrationsResponse> {
        let caller = self.context.authenticate(&request).await?;
        let state = match request.get_ref().with_status {
            true => self.context.cluster().read_with_backlogs().await?,
            false => self.context.cluster().read().await?,
        };
        let mut page = lookup::list(&caller, &state, request.get_ref())?;
        for listed in page
            .integrations
            .iter()
            .filter(|_| request.get_ref().with_status)
        {
            page.statuses
                .push(self.status(&caller, &state, &listed.id).await?);
        }
        Ok(Response::new(page))
    }

    async fn create(&self, request: Request<CreateIntegrationRequest>) -> Answer<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(changes::create(&self.context, &caller, request.get_ref()).await)
    }

    async fn update(&self, request: Request<UpdateIntegrationRequest>) -> Answer<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(changes::update(&self.context, &caller, request.get_ref()).await)
    }

    async fn delete(&self, request: Request<DeleteIntegrationRequest>) -> Answer<Operation> {
        let caller = self.context.authenticate(&request).await?;
        let id = &request.get_ref().integration_id;
        caller.answer(changes::delete(&self.context, &caller, id).await)
    }

    async fn pause(&self, request: Request<PauseIntegrationRequest>) -> Answer<Operation> {
        let caller = self.context.authenticate(&request).await?;
        let id = &request.get_ref().integration_id;
        caller.answer(changes::set_paused(&self.context, &caller, id, true).await)
    }

    async fn resume(&self, request: Request<ResumeIntegrationRequest>) -> Answer<Operation> {
        let caller = self.context.authenticate(&request).await?;
        let id = &request.get_ref().integration_id;
        caller.answer(changes::set_paused(&self.context, &caller, id, false).await)
    }

    async fn send_retained(&self, request: Request<SendRetainedRequest>) -> Answer<Operation> {
        let caller = self.context.authenticate(&request).await?;
        let id = &request.get_ref().integration_id;
        caller.answer(retained::send(&self.context, &caller, id).await)
    }

    async fn get_status(
        &self,
        request: Request<GetIntegrationStatusRequest>,
    ) -> Answer<IntegrationStatus> {
        let caller = self.context.authenticate(&request).await?;
        let id = &request.get_ref().integration_id;
        let state = self.context.cluster().read_with_backlogs().await?;
        self.status(&caller, &state, id).await.map(Response::new)
    }

    async fn test(
        &self,
        request: Request<TestIntegrationRequest>,
    ) -> Answer<TestIntegrationResponse> {
        let caller = self.context.authenticate(&request).await?;
        let id = &request.get_ref().integration_id;
        caller.answer(self.send_sample(&caller, id).await)
    }

    async fn try_transform(
        &self,
        request: Request<TryTransformRequest>,
    ) -> Answer<TryTransformResponse> {
        let caller = self.context.authenticate(&request).await?;
        let tried = transforms::try_on_message(&self.context, &caller, request.get_ref());
        tried.await.map(Response::new)
    }

    async fn list_blocking_messages(
        &self,
        request: Request<ListBlockingMessagesRequest>,
    ) -> Answer<ListBlockingMessagesResponse> {
        let caller = self.context.authenticate(&request).await?;
        let asked = request.into_inner();
        let listed = async {
            let found = self.find(&caller, Action::Change, &asked.integration_id);
            let (state, integration) = found.await?;
            skip::list(&self.context, state, integration, asked).await
        };
        // Audited, since it shows payloads.
        caller.answer(listed.await)
    }

    async fn skip_messages(&self, request: Request<SkipMessagesRequest>) -> Answer<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(skip::skip(&self.context, &caller, request.get_ref()).await)
    }

    async fn list_dead_letters(
        &self,
        request: Request<ListDeadLettersRequest>,
    ) -> Answer<ListDeadLettersResponse> {
        let caller = self.context.authenticate(&request).await?;
        let asked = request.into_inner();
        let listed = async {
            let found = self.find(&caller, Action::Change, &asked.integration_id);
            let (state, integration) = found.await?;
            dead_letters::list(state, integration, asked).await
        };
        // Audited, since it shows payloads.
        caller.answer(listed.await)
    }

    async fn replay_dead_letters(
        &self,
        request: Request<ReplayDeadLettersRequest>,
    ) -> Answer<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(dead_letters::replay(&self.context, &caller, request.get_ref()).await)
    }

    async fn purge_dead_letters(
        &self,
        request: Request<PurgeDeadLettersRequest>,
    ) -> Answer<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(dead_letters::purge(&self.context, &caller, request.get_ref()).await)
    }

    async fn set_stream_connection(
        &self,
        request: Request<SetStreamConnectionRequest>,
    ) -> Answer<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(connections::set(&self.context, &caller, request.get_ref()).await)
    }

    async fn list_stream_connections(
        &self,
        request: Request<ListStreamConnectionsRequest>,
    ) -> Answer<ListStreamConnectionsResponse> {
        let caller = self.context.authenticate(&request).await?;
        let folder = caller.folder(Action::Read, &request.get_ref().folder_id)?;
        let state = self.context.cluster().read().await?;
        let own = state
            .integrations()
            .connections()
            .filter(|one| one.folder == folder);
        let connections = own.map(|one| messages::connection(&state, one)).collect();
        Ok(Response::new(ListStreamConnectionsResponse { connections }))
    }

    async fn delete_stream_connection(
        &self,
        request: Request<DeleteStreamConnectionRequest>,
    ) -> Answer<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(connections::delete(&self.context, &caller, request.get_ref()).await)
    }
}
