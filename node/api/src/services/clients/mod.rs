//! ClientService: clients with their connections, sessions and queues, the presence of devices, and diagnosis.
//!
//! Which clients exist comes from the replicated state. Addresses, rates and disconnect reasons come from the nodes, through
//! `cluster::monitoring`.

pub(crate) mod backlogs;
mod details;
mod end_session;
mod explain;
mod groups;
mod list;
mod messages;
mod presence;
mod queue;
mod ranked_connections;
pub(crate) mod refusals;
mod scan;
pub(crate) mod scope;
mod top;

use mainstay_proto::mainstay::v1::{self, client_service_server::ClientService};
use tonic::{Request, Response, Status};

pub(crate) use self::messages::principal_name;
use crate::context::api_context::ApiContext;

type Reply<T> = Result<Response<T>, Status>;

#[derive(Debug)]
pub(crate) struct ClientHandler {
    pub(crate) context: ApiContext,
}

#[tonic::async_trait]
impl ClientService for ClientHandler {
    async fn list_clients(
        &self,
        request: Request<v1::ListClientsRequest>,
    ) -> Reply<v1::ListClientsResponse> {
        let caller = self.context.authenticate(&request).await?;
        let page = list::list(&self.context, &caller, request.get_ref()).await;
        page.map(Response::new)
    }

    async fn get_client(&self, request: Request<v1::GetClientRequest>) -> Reply<v1::ClientDetails> {
        let caller = self.context.authenticate(&request).await?;
        let details = details::get(&self.context, &caller, request.get_ref()).await;
        details.map(Response::new)
    }

    async fn list_queued_messages(
        &self,
        request: Request<v1::ListQueuedMessagesRequest>,
    ) -> Reply<v1::ListQueuedMessagesResponse> {
        let caller = self.context.authenticate(&request).await?;
        let page = queue::list(&self.context, &caller, request.get_ref()).await;
        if request.get_ref().with_payloads {
            return caller.answer(page);
        }
        page.map(Response::new)
    }

    async fn disconnect_client(
        &self,
        request: Request<v1::DisconnectClientRequest>,
    ) -> Reply<v1::DisconnectClientResponse> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(end_session::disconnect(&self.context, &caller, request.get_ref()).await)
    }

    async fn delete_session(
        &self,
        request: Request<v1::DeleteSessionRequest>,
    ) -> Reply<v1::DeleteSessionResponse> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(end_session::delete(&self.context, &caller, request.get_ref()).await)
    }

    async fn list_top_clients(
        &self,
        request: Request<v1::ListTopClientsRequest>,
    ) -> Reply<v1::ListTopClientsResponse> {
        let caller = self.context.authenticate(&request).await?;
        let top = top::list(&self.context, &caller, request.get_ref()).await;
        top.map(Response::new)
    }

    async fn list_refusals(
        &self,
        request: Request<v1::ListRefusalsRequest>,
    ) -> Reply<v1::ListRefusalsResponse> {
        let caller = self.context.authenticate(&request).await?;
        let page = refusals::list(&self.context, &caller, request.get_ref()).await;
        page.map(Response::new)
    }

    async fn list_groups(
        &self,
        request: Request<v1::ListGroupsRequest>,
    ) -> Reply<v1::ListGroupsResponse> {
        let caller = self.context.authenticate(&request).await?;
        let page = groups::list(&self.context, &caller, request.get_ref()).await;
        page.map(Response::new)
    }

    async fn delete_group(
        &self,
        request: Request<v1::DeleteGroupRequest>,
    ) -> Reply<v1::DeleteGroupResponse> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(groups::delete(&self.context, &caller, request.get_ref()).await)
    }

    async fn list_presence(
        &self,
        request: Request<v1::ListPresenceRequest>,
    ) -> Reply<v1::ListPresenceResponse> {
        let caller = self.context.authenticate(&request).await?;
        let page = presence::list(&self.context, &caller, request.get_ref()).await;
        page.map(Response::new)
    }

    async fn get_presence(&self, request: Request<v1::GetPresenceRequest>) -> Reply<v1::Presence> {
        let caller = self.context.authenticate(&request).await?;
        let presence = presence::get(&self.context, &caller, request.get_ref()).await;
        presence.map(Response::new)
    }

    async fn explain(&self, request: Request<v1::ExplainRequest>) -> Reply<v1::Explanation> {
        let caller = self.context.authenticate(&request).await?;
        let explanation = explain::explain(&self.context, &caller, request.get_ref()).await;
        explanation.map(Response::new)
    }
}
