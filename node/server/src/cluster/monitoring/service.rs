//! The serving side of `Observe`: what this node knows, for others to gather.
//!
//! Made before the consensus, since both are served on one port; it needs nothing of it.

use std::{fmt, sync::Arc};

use mainstay_core::ids::{ResourceId, SpaceId};
use mainstay_proto::internal::v1::{
    ActivityRequest, ActivityResponse, BrokerTotalsRequest, BrokerTotalsResponse,
    BusiestConnectionsRequest, ConnectionsRequest, ConnectionsResponse, CountClientsRequest,
    CountClientsResponse, DisconnectsRequest, DisconnectsResponse, LogFilterRequest,
    LogFilterResponse, MoveClientsRequest, MoveClientsResponse, NodeStatisticsRequest,
    NodeStatisticsResponse, PollTailRequest, PollTailResponse, ReadLogRequest, ReadLogResponse,
    RefusalsRequest, RefusalsResponse, SetDrainRequest, SetDrainResponse, SubscribersRequest,
    SubscribersResponse, TokenUse, TokenUsesRequest, TokenUsesResponse, TrafficRequest,
    TrafficResponse, observe_server::Observe,
};
use prost::Message;
use tonic::{Request, Response, Status};

use super::{
    activity::{ActivitySource, DEVICES},
    clients::ClientSource,
    connection_source::ConnectionSource,
    node_source::{self, NodeSource},
    token_uses::TokenUses,
    topic_source::{self, TopicSource},
    traffic::{self, TrafficSource},
    wire,
};
use crate::{
    cluster::transport::CallingNode, runtime::logging, storage::connection_log::ConnectionLogStore,
};

pub struct ObserveService {
    /// The log of this node.
    pub log: ConnectionLogStore,
    /// The devices of this node.
    pub activity: Arc<dyn ActivitySource>,
    /// What the clients of this node do.
    pub traffic: Arc<dyn TrafficSource>,
    /// When tokens were used on this node.
    pub token_uses: TokenUses,
    /// The clients of this node.
    pub clients: Arc<dyn ClientSource>,
    pub connections: Arc<dyn ConnectionSource>,
    pub process: Arc<dyn NodeSource>,
    pub topics: Arc<dyn TopicSource>,
}

impl fmt::Debug for ObserveService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObserveService").finish_non_exhaustive()
    }
}

/// A node that belongs to no cluster yet has no reason to ask.
fn check_cluster<T>(request: &Request<T>) -> Result<(), Status> {
    match CallingNode::of(request)?.cluster {
        Some(_) => Ok(()),
        None => Err(Status::failed_precondition("the caller is not a member")),
    }
}

#[tonic::async_trait]
impl Observe for ObserveService {
    async fn read_log(
        &self,
        request: Request<ReadLogRequest>,
    ) -> Result<Response<ReadLogResponse>, Status> {
        check_cluster(&request)?;
        let query = wire::query(request.into_inner())?;
        match self.log.read(query).await {
            Ok(found) => Ok(Response::new(wire::response(found))),
            Err(error) => {
                if let Some(left_out) = logging::api_line() {
                    tracing::warn!(
                        error = %crate::runtime::causes::WithCauses(&error),
                        left_out,
                        "the connection log cannot be read"
                    );
                }
                Err(Status::unavailable("the connection log cannot be read"))
            }
        }
    }

    async fn activity(
        &self,
        request: Request<ActivityRequest>,
    ) -> Result<Response<ActivityResponse>, Status> {
        check_cluster(&request)?;
        let ids = request.into_inner().device_ids;
        if ids.len() > DEVICES {
            return Err(Status::invalid_argument("too many devices"));
        }
        let known = ids.iter().filter_map(|id| {
            let id: ResourceId = id.parse().ok()?;
            Some(wire::device(id, self.activity.activity(&id)?))
        });
        Ok(Response::new(ActivityResponse {
            devices: known.collect(),
        }))
    }

    async fn traffic(
        &self,
        request: Request<TrafficRequest>,
    ) -> Result<Response<TrafficResponse>, Status> {
        check_cluster(&request)?;
        let busiest = traffic::busiest(self.traffic.traffic());
        let spaces = busiest
            .iter()
            .map(|(space, of)| wire::space_traffic(*space, of));
        Ok(Response::new(TrafficResponse {
            spaces: spaces.collect(),
        }))
    }

    async fn broker_totals(
        &self,
        request: Request<BrokerTotalsRequest>,
    ) -> Result<Response<BrokerTotalsResponse>, Status> {
        check_cluster(&request)?;
        let ids = request.into_inner().broker_ids;
        let brokers: Result<Vec<SpaceId>, _> = ids
            .iter()
            .map(|id| id.parse().map(SpaceId::Broker))
            .collect();
        let brokers =
            brokers.map_err(|error| Status::invalid_argument(format!("broker_ids: {error}")))?;
        Ok(Response::new(BrokerTotalsResponse {
            brokers: self.traffic.broker_totals(&brokers).await,
        }))
    }

    async fn token_uses(
        &self,
        request: Request<TokenUsesRequest>,
    ) -> Result<Response<TokenUsesResponse>, Status> {
        check_cluster(&request)?;
        let uses = self.token_uses.all().into_iter();
        let uses = uses.map(|(id, last)| TokenUse {
            id: id.to_string(),
            last_used: last.0,
        });
        Ok(Response::new(TokenUsesResponse {
            uses: uses.collect(),
        }))
    }

    async fn count_clients(
        &self,
        request: Request<CountClientsRequest>,
    ) -> Result<Response<CountClientsResponse>, Status> {
        check_cluster(&request)?;
        Ok(Response::new(wire::clients(self.clients.count())))
    }

    async fn subscribers(
        &self,
        request: Request<SubscribersRequest>,
    ) -> Result<Response<SubscribersResponse>, Status> {
        check_cluster(&request)?;
        let page = topic_source::serve_subscribers(&*self.topics, request.into_inner());
        page.await.map(Response::new)
    }

    async fn poll_tail(
        &self,
        request: Request<PollTailRequest>,
    ) -> Result<Response<PollTailResponse>, Status> {
        check_cluster(&request)?;
        topic_source::serve_tail(&*self.topics, request.into_inner()).map(Response::new)
    }

    async fn connections(
        &self,
        request: Request<ConnectionsRequest>,
    ) -> Result<Response<ConnectionsResponse>, Status> {
        check_cluster(&request)?;
        let connections = self.connections.connections(request.into_inner()).await;
        Ok(Response::new(ConnectionsResponse { connections }))
    }

    async fn busiest_connections(
        &self,
        request: Request<BusiestConnectionsRequest>,
    ) -> Result<Response<ConnectionsResponse>, Status> {
        check_cluster(&request)?;
        let connections = self.connections.busiest(request.into_inner()).await;
        Ok(Response::new(ConnectionsResponse { connections }))
    }

    async fn disconnects(
        &self,
        request: Request<DisconnectsRequest>,
    ) -> Result<Response<DisconnectsResponse>, Status> {
        check_cluster(&request)?;
        let disconnects = self.connections.disconnects(request.into_inner()).await;
        Ok(Response::new(DisconnectsResponse { disconnects }))
    }

    async fn refusals(
        &self,
        request: Request<RefusalsRequest>,
    ) -> Result<Response<RefusalsResponse>, Status> {
        check_cluster(&request)?;
        let refusals = self.connections.refusals(request.into_inner());
        Ok(Response::new(RefusalsResponse { refusals }))
    }

    async fn move_clients(
        &self,
        request: Request<MoveClientsRequest>,
    ) -> Result<Response<MoveClientsResponse>, Status> {
        check_cluster(&request)?;
        let MoveClientsRequest {
            connections,
            per_second,
        } = request.into_inner();
        if per_second == 0 {
            return Err(Status::invalid_argument("per_second must be at least 1"));
        }
        self.clients.move_away(connections, per_second);
        Ok(Response::new(MoveClientsResponse {}))
    }

    async fn node_statistics(
        &self,
        request: Request<NodeStatisticsRequest>,
    ) -> Result<Response<NodeStatisticsResponse>, Status> {
        check_cluster(&request)?;
        let statistics = self.process.statistics().await;
        let statistics = statistics.ok_or_else(|| Status::unavailable("the node is stopping"))?;
        Ok(Response::new(NodeStatisticsResponse {
            statistics: statistics.encode_to_vec().into(),
        }))
    }

    async fn log_filter(
        &self,
        request: Request<LogFilterRequest>,
    ) -> Result<Response<LogFilterResponse>, Status> {
        check_cluster(&request)?;
        node_source::log_filter(request.get_ref()).map(Response::new)
    }

    async fn set_drain(
        &self,
        request: Request<SetDrainRequest>,
    ) -> Result<Response<SetDrainResponse>, Status> {
        check_cluster(&request)?;
        let response = self.process.set_drain(request.into_inner()).await;
        response.map(Response::new)
    }
}
