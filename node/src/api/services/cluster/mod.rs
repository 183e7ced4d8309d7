//! ClusterService: the status of the cluster, and draining, membership and feature level.
//!
//! Unlike the other services it needs the node itself, not only the replicated state.

mod finalize;
mod members;
mod move_clients;
mod status;
mod verify;

use std::sync::Arc;

use mainstay_proto::mainstay::v1::{
    ClusterStatus, DrainNodeRequest, DrainNodeResponse, FinalizeClusterRequest,
    FinalizeClusterResponse, GetClusterStatusRequest, LeaveClusterRequest, LeaveClusterResponse,
    RebalanceClusterRequest, RebalanceClusterResponse, RemoveMemberRequest, RemoveMemberResponse,
    UndrainNodeRequest, UndrainNodeResponse, VerifyClusterRequest, VerifyClusterResponse,
    cluster_service_server::ClusterService,
};
use prost::Name;
use tokio::sync::mpsc;
use tonic::{Code, Request, Response, Status};

use crate::{
    api::{
        context::{api_context::ApiContext, audit, to_proto::quoted},
        identity::rights::{self, Action},
        transport::call::Origin,
    },
    cluster::{control, monitoring::Observer, raft::RaftHandle},
    drain::{Drainer, EndRequest},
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
    pub(crate) context: ApiContext,
    pub(crate) node: NodeParts,
}

#[tonic::async_trait]
impl ClusterService for ClusterHandler {
    async fn get_status(
        &self,
        request: Request<GetClusterStatusRequest>,
    ) -> Result<Response<ClusterStatus>, Status> {
        let caller = self.context.authenticate(&request).await?;
        rights::check(&caller.identity.grant, Action::Monitor, None)?;
        let (node, asks) = (&self.node, request.get_ref().ask_members);
        let draining = node.drainer.remaining();
        let found = status::status(&node.name, &node.control, &node.raft, draining, asks).await;
        Ok(Response::new(found))
    }

    async fn finalize(
        &self,
        request: Request<FinalizeClusterRequest>,
    ) -> Result<Response<FinalizeClusterResponse>, Status> {
        let work = finalize::finalize(&self.node.control, &self.node.raft);
        self.as_admin(&request, "", work).await
    }

    async fn verify(
        &self,
        request: Request<VerifyClusterRequest>,
    ) -> Result<Response<VerifyClusterResponse>, Status> {
        let work = verify::verify(&self.node.raft);
        self.as_admin(&request, "", work).await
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
            let (member, is_gone) = members::remove(&node.control, &node.raft, asked).await?;
            Ok(RemoveMemberResponse {
                name: member.name,
                id: member.node.0,
                is_gone,
            })
        };
        self.as_admin(&request, asked, work).await
    }

    async fn drain(
        &self,
        request: Request<DrainNodeRequest>,
    ) -> Result<Response<DrainNodeResponse>, Status> {
        let (node, asked) = (&self.node, request.get_ref());
        let work = async {
            self.check_node(&request, &asked.node)?;
            Ok(move_clients::drain(&node.drainer, &node.observer, asked.per_second).await)
        };
        self.as_admin(&request, &node.name, work).await
    }

    async fn undrain(
        &self,
        request: Request<UndrainNodeRequest>,
    ) -> Result<Response<UndrainNodeResponse>, Status> {
        let work = async {
            self.check_node(&request, &request.get_ref().node)?;
            let undrained = self.node.drainer.undrain().await;
            undrained.map_err(|ending| Status::failed_precondition(ending.to_string()))?;
            Ok(UndrainNodeResponse {})
        };
        self.as_admin(&request, &self.node.name, work).await
    }

    async fn leave(
        &self,
        request: Request<LeaveClusterRequest>,
    ) -> Result<Response<LeaveClusterResponse>, Status> {
        let work = async {
            self.check_node(&request, &request.get_ref().node)?;
            members::begin_to_leave(&self.node.raft, &self.node.end).await?;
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

    /// A load balancer picks any node, so a call over the network must name the one it is meant for.
    fn check_node<T>(&self, request: &Request<T>, named: &str) -> Result<(), Status> {
        let own = &*self.node.name;
        if named == own || (named.is_empty() && Origin::is_local(request)) {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "node: this call reached {own} but names {}; send it to the API address of the node that it names",
            quoted(named)
        )))
    }
}
