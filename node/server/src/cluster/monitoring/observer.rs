//! The asking side: this node's own part and that of every other node that is up.

use std::{collections::HashMap, fmt, future::ready, sync::Arc};

use futures_util::{FutureExt, future::BoxFuture};
use mainstay_core::{
    ids::{NodeId, ResourceId, SpaceId},
    time::WallTime,
};
use mainstay_proto::internal::v1::{
    ActivityRequest, BrokerTotalsRequest, CountClientsRequest, MoveClientsRequest, TokenUse,
    TokenUsesRequest, TrafficRequest,
};
use tonic::Status;

use super::{
    activity::{Activities, ActivitySource, DEVICES},
    ask::{Answers, AskedNode, MonitoredNode, gather, malformed},
    clients::{ClientShares, ClientSource, NodeShare},
    connection_source::ConnectionSource,
    list::{CheckedRequest, ListError, LogListing, Request},
    node_source::NodeSource,
    token_uses::TokenUses,
    topic_source::TopicSource,
    traffic::{self, BrokerTotals, ClusterTraffic, TrafficSource},
    wire,
};
use crate::{
    cluster::transport::{Channels, Endpoint, ObserveStub},
    runtime::causes::WithCauses,
    storage::connection_log::ConnectionLogStore,
};

/// What the observer works with.
pub struct Parts {
    pub node: NodeId,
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
    /// To the other nodes.
    pub channels: Arc<Channels>,
    /// The other members, now.
    pub peers: Arc<dyn Fn() -> Vec<MonitoredNode> + Send + Sync>,
}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

/// Gathers from all nodes. A clone is the same.
#[derive(Clone)]
pub struct Observer {
    pub(super) parts: Arc<Parts>,
}

impl fmt::Debug for Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Observer")
            .field("node", &self.parts.node)
            .finish_non_exhaustive()
    }
}

impl Observer {
    pub fn new(parts: Parts) -> Self {
        Self {
            parts: Arc::new(parts),
        }
    }

    /// A page of the log of one resource; at most two seconds.
    ///
    /// # Errors
    ///
    /// A request beyond its bounds, or with a token of another one.
    pub async fn list(&self, request: Request) -> Result<LogListing, ListError> {
        let checked = CheckedRequest::new(request)?;
        let log = self.parts.log.clone();
        let own = checked.query(self.parts.node);
        let own = async move {
            log.read(own).await.map_err(|error| {
                let error = WithCauses(&error);
                Status::unavailable(format!("the connection log cannot be read: {error}"))
            })
        };
        let request = |node| Some(wire::request(&checked.query(node)));
        let call = |mut client: ObserveStub, request| async move {
            wire::found(client.read_log(request).await?.into_inner()).ok_or_else(malformed)
        };
        let Answers { given, missing } = self.ask_some("read_log", own, request, call).await;
        Ok(checked.page(given, missing))
    }

    /// When devices were last active, as far as the nodes that are up know; at most two seconds for each 1,000.
    pub async fn activity(&self, ids: &[ResourceId]) -> Activities {
        let mut activities = Activities::default();
        for ids in ids.chunks(DEVICES) {
            let known = ids.iter().filter_map(|id| {
                let activity = self.parts.activity.activity(id)?;
                Some(wire::device(*id, activity))
            });
            let own = ready(Ok(known.collect::<Vec<_>>()));
            let request = ActivityRequest {
                device_ids: ids.iter().map(ResourceId::to_string).collect(),
            };
            let call = |mut client: ObserveStub, request| async move {
                Ok(client.activity(request).await?.into_inner().devices)
            };
            let Answers { given, missing } = self.ask_all("activity", own, request, call).await;
            for device in given.iter().flat_map(|(.., devices)| devices) {
                if let Some((id, activity)) = wire::activity(device) {
                    activities.add(id, activity);
                }
            }
            activities.missing.extend(missing);
        }
        activities.missing.sort();
        activities.missing.dedup();
        activities
    }

    /// What the clients of registries and brokers do, as far as the nodes that are up know; at most two seconds.
    pub async fn traffic(&self) -> ClusterTraffic {
        let own = Arc::clone(&self.parts.traffic);
        let own = async move { Ok(own.traffic().into_iter().collect::<Vec<_>>()) };
        let call = |mut client: ObserveStub, request| async move {
            let spaces = client.traffic(request).await?.into_inner().spaces;
            Ok(spaces.iter().filter_map(wire::traffic).collect())
        };
        let Answers { given, missing } =
            self.ask_all("traffic", own, TrafficRequest {}, call).await;
        let mut all = ClusterTraffic {
            missing,
            ..ClusterTraffic::default()
        };
        for (space, traffic) in given.iter().flat_map(|(.., spaces)| spaces) {
            all.spaces.entry(*space).or_default().add(traffic);
        }
        all
    }

    /// The sums over the nodes that respond; at most two seconds.
    pub(crate) async fn broker_totals(
        &self,
        brokers: Vec<SpaceId>,
    ) -> Vec<(SpaceId, BrokerTotals)> {
        let request = BrokerTotalsRequest {
            broker_ids: brokers
                .iter()
                .map(|broker| broker.id().to_string())
                .collect(),
        };
        let mut sums: Vec<_> = brokers
            .iter()
            .map(|broker| (*broker, BrokerTotals::default()))
            .collect();
        let own = Arc::clone(&self.parts.traffic);
        let own = async move { Ok(own.broker_totals(&brokers).await) };
        let call = |mut client: ObserveStub, request| async move {
            Ok(client.broker_totals(request).await?.into_inner().brokers)
        };
        let answers = self.ask_all("broker_totals", own, request, call).await;
        for (.., totals) in answers.given {
            for ((_, sum), node) in sums.iter_mut().zip(&totals) {
                traffic::add_totals(sum, node);
            }
        }
        sums
    }

    /// When tokens and service accounts were last used, and the names of the nodes that did not say; at most two seconds.
    pub async fn token_uses(&self) -> (HashMap<ResourceId, WallTime>, Vec<String>) {
        let own = ready(Ok(self.parts.token_uses.all()));
        let call = |mut client: ObserveStub, request| async move {
            let uses = client.token_uses(request).await?.into_inner().uses;
            let parse = |of: &TokenUse| Some((of.id.parse().ok()?, WallTime(of.last_used)));
            Ok(uses.iter().filter_map(parse).collect())
        };
        let request = TokenUsesRequest {};
        let Answers { given, missing } = self.ask_all("token_uses", own, request, call).await;
        let mut all: HashMap<ResourceId, WallTime> = HashMap::new();
        for (id, last) in given.iter().flat_map(|(.., uses)| uses) {
            let known = all.entry(*id).or_insert(*last);
            *known = (*known).max(*last);
        }
        (all, missing)
    }

    /// How many clients each node has, and how many of them are above its share; at most two seconds.
    pub async fn clients(&self) -> ClientShares {
        let own = ready(Ok(self.parts.clients.count()));
        let call = |mut client: ObserveStub, request| async move {
            let count = client.count_clients(request).await?;
            Ok(wire::client_count(count.into_inner()))
        };
        let request = CountClientsRequest {};
        let Answers { given, missing } = self.ask_all("count_clients", own, request, call).await;
        ClientShares::new(given, missing)
    }

    /// Has these nodes close their surplus, each at most `per_second` connections a second. The names of those that could not
    /// be told; at most two seconds.
    pub async fn move_clients(&self, nodes: &[NodeShare], per_second: u32) -> Vec<String> {
        let surplus: HashMap<NodeId, u64> = nodes
            .iter()
            .filter(|node| node.surplus > 0)
            .map(|node| (node.node, node.surplus))
            .collect();
        if let Some(connections) = surplus.get(&self.parts.node) {
            self.parts.clients.move_away(*connections, per_second);
        }
        let request = |node| {
            surplus.get(&node).map(|&connections| MoveClientsRequest {
                connections,
                per_second,
            })
        };
        let call = |mut client: ObserveStub, request| async move {
            client.move_clients(request).await.map(drop)
        };
        let answers = self.ask_some("move_clients", ready(Ok(())), request, call);
        answers.await.missing
    }

    /// Sends one request to every other node that is up; those that are down are missing. `own` is this node's response, and
    /// `query` names the call in the log.
    pub(super) async fn ask_all<R: Clone, A: Send + 'static, F>(
        &self,
        query: &'static str,
        own: impl Future<Output = Result<A, Status>> + Send + 'static,
        request: R,
        call: impl Fn(ObserveStub, R) -> F,
    ) -> Answers<A>
    where
        F: Future<Output = Result<A, Status>> + Send + 'static,
    {
        let request = move |_| Some(request.clone());
        self.ask_some(query, own, request, call).await
    }

    /// As [`Self::ask_all`], with a request for each node. A node without one is neither asked nor missing.
    pub(super) async fn ask_some<R, A: Send + 'static, F>(
        &self,
        query: &'static str,
        own: impl Future<Output = Result<A, Status>> + Send + 'static,
        request: impl Fn(NodeId) -> Option<R>,
        call: impl Fn(ObserveStub, R) -> F,
    ) -> Answers<A>
    where
        F: Future<Output = Result<A, Status>> + Send + 'static,
    {
        let mut asked = vec![AskedNode {
            node: self.parts.node,
            name: self.parts.channels.name().to_owned(),
            answer: own.boxed(),
        }];
        let mut down = Vec::new();
        for MonitoredNode { node, endpoint, up } in (self.parts.peers)() {
            match request(node) {
                Some(request) if up => asked.push(AskedNode {
                    node,
                    answer: self.begin(&endpoint, |client| call(client, request)),
                    name: endpoint.name,
                }),
                Some(_) => down.push(endpoint.name),
                None => {}
            }
        }
        let mut answers = gather(query, asked).await;
        answers.missing.extend(down);
        answers.missing.sort();
        answers
    }

    /// A call to one node. A bad address is the failure of the call.
    pub(super) fn begin<A: Send + 'static, F>(
        &self,
        peer: &Endpoint,
        call: impl FnOnce(ObserveStub) -> F,
    ) -> BoxFuture<'static, Result<A, Status>>
    where
        F: Future<Output = Result<A, Status>> + Send + 'static,
    {
        match self.parts.channels.observer(peer) {
            Ok(client) => call(client).boxed(),
            Err(error) => ready(Err(Status::unavailable(error.to_string()))).boxed(),
        }
    }
}
