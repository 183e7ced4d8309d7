//! ClusterService: the status and statistics of the cluster, and draining, membership, feature level and log filter.
//!
//! Unlike the other services it needs the node itself, not only the replicated state.

mod attention;
mod data_groups;
mod finalize;
mod health;
mod members;
mod move_clients;
mod recover_group;
mod skip_damaged;
mod statistics;
mod status;
mod verify;

use std::sync::Arc;

use mainstay_proto::{
    internal::v1::{LogFilterRequest, SetDrainRequest},
    mainstay::v1::{
        ClusterStatistics, ClusterStatus, DrainNodeRequest, DrainNodeResponse,
        EvacuateNodesRequest, EvacuateNodesResponse, FinalizeClusterRequest,
        FinalizeClusterResponse, GetClusterStatisticsRequest, GetClusterStatusRequest,
        GetLogLevelRequest, LeaveClusterRequest, LeaveClusterResponse, ListAttentionRequest,
        ListAttentionResponse, LogLevels, RebalanceClusterRequest, RebalanceClusterResponse,
        RecoverDataGroupRequest, RecoverDataGroupResponse, RemoveMemberRequest,
        RemoveMemberResponse, SetLogLevelRequest, SkipDamagedRequest, SkipDamagedResponse,
        UndrainNodeRequest, UndrainNodeResponse, VerifyClusterRequest, VerifyClusterResponse,
        cluster_service_server::ClusterService,
    },
};
use prost::Name;
use tokio::sync::mpsc;
use tonic::{Code, Request, Response, Status};

use crate::{
    cluster::{control, monitoring::Observer, raft::RaftHandle},
    cluster_state::for_caller,
    context::{api_context::ApiContext, audit, to_proto::quoted},
    drain::{Drainer, EndRequest},
    identity::rights::{self, Action},
    transport::call::Origin,
};

/// The parts of the node that ClusterService operates.
#[derive(Debug)]
pub struct NodeParts {
    pub name: Arc<str>,
    pub control: control::Handle,
    pub raft: RaftHandle,
    pub observer: Observer,
    pub drainer: Drainer,
    /// Stops the process.
    pub end: mpsc::Sender<EndRequest>,
}

#[derive(Debug)]
pub(crate) struct ClusterHandler {
    context: ApiContext,
    node: NodeParts,
    backlogs: attention::BacklogCache,
}

#[tonic::async_trait]
impl ClusterService for ClusterHandler {
    async fn get_status(
        &self,
        request: Request<GetClusterStatusRequest>,
    ) -> Result<Response<ClusterStatus>, Status> {
        self.check_operator(&request).await?;
        let (node, asks) = (&self.node, request.get_ref().ask_members);
        let found = status::status(node, &node.control.stalls(), asks).await;
        Ok(Response::new(found))
    }

    async fn get_statistics(
        &self,
        request: Request<GetClusterStatisticsRequest>,
    ) -> Result<Response<ClusterStatistics>, Status> {
        self.check_operator(&request).await?;
        let found =
            statistics::statistics(&self.node.control, &self.node.observer, request.get_ref())
                .await;
        Ok(Response::new(found))
    }

    async fn list_attention(
        &self,
        request: Request<ListAttentionRequest>,
    ) -> Result<Response<ListAttentionResponse>, Status> {
        let caller = self.context.authenticate(&request).await?;
        attention::list(self, &caller).await.map(Response::new)
    }

    async fn get_log_level(
        &self,
        request: Request<GetLogLevelRequest>,
    ) -> Result<Response<LogLevels>, Status> {
        self.check_operator(&request).await?;
        let (node, read) = (&request.get_ref().node, LogFilterRequest { set: None });
        let levels = self.node.observer.log_levels(node, read).await;
        levels.map(Response::new)
    }

    async fn set_log_level(
        &self,
        request: Request<SetLogLevelRequest>,
    ) -> Result<Response<LogLevels>, Status> {
        let caller = self.context.authenticate(&request).await?;
        let SetLogLevelRequest { node, filter } = request.into_inner();
        let work = async {
            caller.identity.check_admin()?;
            let set = Some(filter.clone());
            let observer = &self.node.observer;
            observer.log_levels(&node, LogFilterRequest { set }).await
        };
        let result = work.await;
        let code = result.as_ref().map_or_else(Status::code, |_| Code::Ok);
        let subject = caller.identity.subject;
        audit::log_level(subject, &node, &filter, &caller.request_id, code);
        result.map(Response::new)
    }

    async fn finalize(
        &self,
        request: Request<FinalizeClusterRequest>,
    ) -> Result<Response<FinalizeClusterResponse>, Status> {
        let control = for_caller(&self.node.control);
        let work = finalize::finalize(&control, &self.node.raft);
        self.as_admin(&request, "", work).await
    }

    async fn verify(
        &self,
        request: Request<VerifyClusterRequest>,
    ) -> Result<Response<VerifyClusterResponse>, Status> {
        let work = verify::verify(&self.node.raft);
        self.as_admin(&request, "", work).await
    }

    async fn skip_damaged(
        &self,
        request: Request<SkipDamagedRequest>,
    ) -> Result<Response<SkipDamagedResponse>, Status> {
        let control = for_caller(&self.node.control);
        let work = skip_damaged::skip(&control, &self.node.raft, *request.get_ref());
        self.as_admin(&request, "", work).await
    }

    async fn recover_data_group(
        &self,
        request: Request<RecoverDataGroupRequest>,
    ) -> Result<Response<RecoverDataGroupResponse>, Status> {
        let control = for_caller(&self.node.control);
        let work = recover_group::recover(&control, &self.node.raft, request.get_ref());
        self.as_admin(&request, "", work).await
    }

    async fn evacuate(
        &self,
        request: Request<EvacuateNodesRequest>,
    ) -> Result<Response<EvacuateNodesResponse>, Status> {
        let control = for_caller(&self.node.control);
        let work = Box::pin(members::evacuate(
            &control,
            &self.node.raft,
            request.get_ref(),
        ));
        self.as_admin(&request, &request.get_ref().nodes.join(","), work)
            .await
    }

    async fn rebalance(
        &self,
        request: Request<RebalanceClusterRequest>,
    ) -> Result<Response<RebalanceClusterResponse>, Status> {
        let work = move_clients::rebalance(&self.node.observer, *request.get_ref());
        self.as_admin(&request, "", work).await
    }

    async fn remove_member(
        &self,
        request: Request<RemoveMemberRequest>,
    ) -> Result<Response<RemoveMemberResponse>, Status> {
        let (node, asked) = (&self.node, &request.get_ref().member);
        let work = async {
            let (member, is_gone) =
                members::remove(&for_caller(&node.control), &node.raft, asked).await?;
            Ok(RemoveMemberResponse {
                name: member.name,
                id: member.node.0,
                is_gone,
            })
        };
        self.as_admin(&request, asked, Box::pin(work)).await
    }

    async fn drain(
        &self,
        request: Request<DrainNodeRequest>,
    ) -> Result<Response<DrainNodeResponse>, Status> {
        let name = self.selected(&request, &request.get_ref().node);
        let work = move_clients::drain(&self.node.observer, name, request.get_ref().per_second);
        self.as_admin(&request, name, work).await
    }

    async fn undrain(
        &self,
        request: Request<UndrainNodeRequest>,
    ) -> Result<Response<UndrainNodeResponse>, Status> {
        let name = self.selected(&request, &request.get_ref().node);
        let work = async {
            let cancel = SetDrainRequest::default();
            self.node.observer.set_drain(name, cancel).await?;
            Ok(UndrainNodeResponse {})
        };
        self.as_admin(&request, name, work).await
    }

    async fn leave(
        &self,
        request: Request<LeaveClusterRequest>,
    ) -> Result<Response<LeaveClusterResponse>, Status> {
        let work = async {
            self.check_node(&request, &request.get_ref().node)?;
            members::begin_to_leave(&for_caller(&self.node.control), &self.node.end).await?;
            Ok(LeaveClusterResponse {})
        };
        let response = self.as_admin(&request, &self.node.name, work).await?;
        // The API's port closes before the node has left; the local socket does not.
        if Origin::is_local(&request) {
            self.node.raft.left().await;
        }
        Ok(response)
    }
}

impl ClusterHandler {
    pub(crate) fn new(context: ApiContext, node: NodeParts) -> Self {
        Self {
            context,
            node,
            backlogs: attention::BacklogCache::default(),
        }
    }

    async fn check_operator<T: Name>(&self, request: &Request<T>) -> Result<(), Status> {
        let caller = self.context.authenticate(request).await?;
        rights::check(&caller.identity.grant, Action::Monitor, None)
    }

    /// Runs `work` if the caller is an admin of all folders, and writes the audit line. `member` is the node it affects.
    async fn as_admin<T: Name, R>(
        &self,
        request: &Request<T>,
        member: &str,
        work: impl Future<Output = Result<R, Status>>,
    ) -> Result<Response<R>, Status> {
        let caller = self.context.authenticate(request).await?;
        let result = match caller.identity.check_admin() {
            Ok(()) => work.await,
            Err(refused) => Err(refused),
        };
        let code = result.as_ref().map_or_else(Status::code, |_| Code::Ok);
        audit::cluster(
            &caller.method.event(),
            caller.identity.subject,
            member,
            &caller.request_id,
            code,
        );
        result.map(Response::new)
    }

    /// A load balancer picks any node, so only on the local socket does an empty name mean this one.
    fn selected<'a, T>(&'a self, request: &Request<T>, named: &'a str) -> &'a str {
        match named {
            "" if Origin::is_local(request) => &self.node.name,
            named => named,
        }
    }

    fn check_node<T>(&self, request: &Request<T>, named: &str) -> Result<(), Status> {
        let own = &*self.node.name;
        if self.selected(request, named) == own {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "node: this call reached {own} but names {}; send it to the API address of the node that it names",
            quoted(named)
        )))
    }
}
