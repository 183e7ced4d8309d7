//! The asking side: this node's own part and that of every other node that is up.

use std::{collections::HashMap, fmt, future::Future, pin::Pin, sync::Arc};

use mainstay_core::{
    ids::{NodeId, ResourceId, SpaceId},
    time::WallTime,
};
use mainstay_proto::internal::v1::{
    ActivityRequest, BrokerTotalsRequest, CountClientsRequest, DeviceActivity, MoveClientsRequest,
    TokenUsesRequest, TrafficRequest,
};

use super::{
    activity::{Activities, ActivitySource, DEVICES},
    ask::{Answers, AskedNode, MonitoredNode, gather},
    clients::{ClientCount, ClientShares, ClientSource, NodeShare},
    connection_source::ConnectionSource,
    list::{CheckedRequest, ListError, LogListing, Request},
    node_source::NodeSource,
    token_uses::TokenUses,
    topic_source::TopicSource,
    traffic::{self, BrokerTotals, ClusterTraffic, SpaceTraffic, TrafficSource},
    wire,
};
use crate::{
    cluster::transport::{Channels, Endpoint, ObserveStub as ClusterStub},
    runtime::logging,
    storage::connection_log::{ConnectionLogStore, LogPage},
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

pub(super) type Reply<A> = Pin<Box<dyn Future<Output = Option<A>> + Send>>;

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
        let own: Reply<LogPage> = Box::pin(async move {
            let found = log.read(own).await;
            if let Err(error) = &found
                && let Some(left_out) = logging::api_line()
            {
                tracing::warn!(
                    error = %crate::runtime::causes::WithCauses(error),
                    left_out,
                    "the connection log cannot be read"
                );
            }
            found.ok()
        });
        let ask = |node, mut client: ClusterStub| -> Reply<LogPage> {
            let request = wire::request(&checked.query(node));
            Box::pin(async move {
                let answer = client.read_log(request).await.ok()?;
                wire::found(answer.into_inner())
            })
        };
        let Answers { given, missing } = self.ask_all(own, ask).await;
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
            let own: Vec<DeviceActivity> = known.collect();
            let own: Reply<_> = Box::pin(async move { Some(own) });
            let device_ids: Vec<String> = ids.iter().map(ResourceId::to_string).collect();
            let ask = |_, mut client: ClusterStub| -> Reply<Vec<DeviceActivity>> {
                let request = ActivityRequest {
                    device_ids: device_ids.clone(),
                };
                Box::pin(async move {
                    let answer = client.activity(request).await.ok()?;
                    Some(answer.into_inner().devices)
                })
            };
            let Answers { given, missing } = self.ask_all(own, ask).await;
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
        let own: Reply<Vec<(SpaceId, SpaceTraffic)>> =
            Box::pin(async move { Some(own.traffic().into_iter().collect()) });
        let ask = |_, mut client: ClusterStub| -> Reply<Vec<(SpaceId, SpaceTraffic)>> {
            Box::pin(async move {
                let answer = client.traffic(TrafficRequest {}).await.ok()?;
                let spaces = answer.into_inner().spaces;
                Some(spaces.iter().filter_map(wire::traffic).collect())
            })
        };
        let Answers { given, missing } = self.ask_all(own, ask).await;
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
    pub async fn broker_totals(&self, brokers: Vec<SpaceId>) -> Vec<(SpaceId, BrokerTotals)> {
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
        let own: Reply<Vec<BrokerTotals>> =
            Box::pin(async move { Some(own.broker_totals(&brokers).await) });
        let ask = |_, mut client: ClusterStub| -> Reply<Vec<BrokerTotals>> {
            let request = request.clone();
            Box::pin(async move {
                Some(
                    client
                        .broker_totals(request)
                        .await
                        .ok()?
                        .into_inner()
                        .brokers,
                )
            })
        };
        for (.., totals) in self.ask_all(own, ask).await.given {
            for ((_, sum), node) in sums.iter_mut().zip(&totals) {
                traffic::add_totals(sum, node);
            }
        }
        sums
    }

    /// When tokens and service accounts were last used, and the names of the nodes that did not say; at most two seconds.
    pub async fn token_uses(&self) -> (HashMap<ResourceId, WallTime>, Vec<String>) {
        let own = self.parts.token_uses.clone();
        let own: Reply<Vec<(ResourceId, WallTime)>> = Box::pin(async move { Some(own.all()) });
        let ask = |_, mut client: ClusterStub| -> Reply<Vec<(ResourceId, WallTime)>> {
            Box::pin(async move {
                let answer = client.token_uses(TokenUsesRequest {}).await.ok()?;
                let uses = answer.into_inner().uses.into_iter();
                let time = |last: i64| WallTime(last);
                Some(
                    uses.filter_map(|of| Some((of.id.parse().ok()?, time(of.last_used))))
                        .collect(),
                )
            })
        };
        let Answers { given, missing } = self.ask_all(own, ask).await;
        let mut all: HashMap<ResourceId, WallTime> = HashMap::new();
        for (id, last) in given.iter().flat_map(|(.., uses)| uses) {
            let known = all.entry(*id).or_insert(*last);
            *known = (*known).max(*last);
        }
        (all, missing)
    }

    /// How many clients each node has, and how many of them are above its share; at most two seconds.
    pub async fn clients(&self) -> ClientShares {
        let own = self.parts.clients.count();
        let own: Reply<ClientCount> = Box::pin(async move { Some(own) });
        let ask = |_, mut client: ClusterStub| -> Reply<ClientCount> {
            Box::pin(async move {
                let answer = client.count_clients(CountClientsRequest {}).await.ok()?;
                Some(wire::client_count(answer.into_inner()))
            })
        };
        let Answers { given, missing } = self.ask_all(own, ask).await;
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
        let own: Reply<()> = Box::pin(async { Some(()) });
        let ask = |node, mut client: ClusterStub| -> Reply<()> {
            let connections = surplus.get(&node).copied();
            Box::pin(async move {
                if let Some(connections) = connections {
                    let request = MoveClientsRequest {
                        connections,
                        per_second,
                    };
                    client.move_clients(request).await.ok()?;
                }
                Some(())
            })
        };
        let mut missing = self.ask_all(own, ask).await.missing;
        let is_told = |name: &String| {
            nodes
                .iter()
                .any(|node| node.name == *name && node.surplus > 0)
        };
        missing.retain(is_told);
        missing
    }

    /// This node's own answer beside that of each other node that is up; those that are down are missing.
    pub(super) async fn ask_all<A: Send + 'static>(
        &self,
        own: Reply<A>,
        ask: impl Fn(NodeId, ClusterStub) -> Reply<A>,
    ) -> Answers<A> {
        self.ask_some(own, |_| true, ask).await
    }

    /// As [`Self::ask_all`]; the other nodes are neither asked nor missing.
    pub(super) async fn ask_some<A: Send + 'static>(
        &self,
        own: Reply<A>,
        is_asked: impl Fn(NodeId) -> bool,
        ask: impl Fn(NodeId, ClusterStub) -> Reply<A>,
    ) -> Answers<A> {
        let mut asked = vec![AskedNode {
            node: self.parts.node,
            name: self.parts.channels.name().to_owned(),
            answer: own,
        }];
        let mut down = Vec::new();
        for MonitoredNode { node, endpoint, up } in (self.parts.peers)() {
            if !is_asked(node) {
                continue;
            }
            match self.client(&endpoint) {
                Some(client) if up => asked.push(AskedNode {
                    node,
                    name: endpoint.name,
                    answer: ask(node, client),
                }),
                _ => down.push(endpoint.name),
            }
        }
        let mut answers = gather(asked).await;
        answers.missing.extend(down);
        answers.missing.sort();
        answers
    }

    fn client(&self, endpoint: &Endpoint) -> Option<ClusterStub> {
        self.parts.channels.observer(endpoint).ok()
    }
}
