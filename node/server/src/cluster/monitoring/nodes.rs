//! Operates other nodes: their statistics, log filter and drain.

use mainstay_proto::{
    internal::v1::{
        LogFilterRequest, LogFilterResponse, NodeStatisticsRequest, SetDrainRequest,
        SetDrainResponse,
    },
    mainstay::v1::{LogLevels, NodeLogLevel, NodeStatistics},
};
use prost::Message;
use tonic::{Code, Status};

use super::{
    ask::{Answers, AskedNode, MonitoredNode, gather, malformed, response},
    node_source::log_filter,
    observer::Observer,
};
use crate::cluster::transport::ObserveStub;

impl Observer {
    /// The statistics of the nodes that are up, by name, and the names of the others; at most two seconds.
    pub async fn node_statistics(&self) -> (Vec<NodeStatistics>, Vec<String>) {
        let process = self.parts.process.clone();
        let own = async move {
            let statistics = process.statistics().await;
            statistics.ok_or_else(|| Status::unavailable("the node is stopping"))
        };
        let call = |mut client: ObserveStub, request| async move {
            let response = client.node_statistics(request).await?.into_inner();
            NodeStatistics::decode(response.statistics).map_err(|_| malformed())
        };
        let request = NodeStatisticsRequest {};
        let Answers { given, missing } = self.ask_all("node_statistics", own, request, call).await;
        let named = given.into_iter();
        let mut nodes: Vec<_> = named
            .map(|(_, name, node)| NodeStatistics { name, ..node })
            .collect();
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        (nodes, missing)
    }

    /// Reads or changes the log filter of the member `name`, or of all members if that is empty; at most two seconds.
    ///
    /// # Errors
    /// An invalid filter, or a named member that is unknown or does not respond.
    pub async fn log_levels(
        &self,
        name: &str,
        request: LogFilterRequest,
    ) -> Result<LogLevels, Status> {
        let own_name = self.parts.channels.name();
        let level = |name: &str, response: LogFilterResponse| NodeLogLevel {
            name: name.to_owned(),
            filter: response.filter,
            configured: response.configured,
        };
        let mut levels = LogLevels::default();
        if name.is_empty() || name == own_name {
            // First, so that an invalid filter reaches no other node.
            levels.nodes.push(level(own_name, log_filter(&request)?));
        } else {
            let call = |mut client: ObserveStub| async move { client.log_filter(request).await };
            levels
                .nodes
                .push(level(name, self.call("log_filter", name, call).await?));
            return Ok(levels);
        }
        if name.is_empty() {
            // Members that are down are asked too: the log of one that cannot start serving matters most.
            let asked = (self.parts.peers)().into_iter().map(|peer| {
                let request = request.clone();
                let call =
                    |mut client: ObserveStub| async move { client.log_filter(request).await };
                AskedNode {
                    node: peer.node,
                    answer: self.begin(&peer.endpoint, call),
                    name: peer.endpoint.name,
                }
            });
            let Answers { given, missing } = gather("log_filter", asked.collect()).await;
            let others = given.into_iter();
            let others = others.map(|(_, name, response)| level(&name, response.into_inner()));
            levels.nodes.extend(others);
            levels.nodes.sort_by(|a, b| a.name.cmp(&b.name));
            levels.missing_nodes = missing;
        }
        Ok(levels)
    }

    /// Starts or cancels the drain of the member `name`; at most two seconds for another node.
    ///
    /// # Errors
    /// The member is unknown, does not respond, or is shutting down.
    pub async fn set_drain(
        &self,
        name: &str,
        request: SetDrainRequest,
    ) -> Result<SetDrainResponse, Status> {
        if name == self.parts.channels.name() {
            return self.parts.process.set_drain(request).await;
        }
        let call = |mut client: ObserveStub| async move { client.set_drain(request).await };
        self.call("set_drain", name, call).await
    }

    /// Calls one other member.
    async fn call<T: Send + 'static, F>(
        &self,
        query: &str,
        name: &str,
        call: impl FnOnce(ObserveStub) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>> + Send + 'static,
    {
        let call = self.begin(&self.peer(name)?.endpoint, call);
        match response(query, name, call).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => Err(match status.code() {
                Code::Unimplemented => Status::failed_precondition(format!(
                    "{name} runs a release before 0.3.0, which does not accept this call from another node"
                )),
                code @ (Code::FailedPrecondition | Code::InvalidArgument) => {
                    Status::new(code, status.message())
                }
                _ => Status::unavailable(format!("{name} does not respond")),
            }),
        }
    }

    fn peer(&self, name: &str) -> Result<MonitoredNode, Status> {
        let peers = (self.parts.peers)();
        // A node with a new disk has the name of its former self, which is down.
        let named = peers.iter().filter(|peer| peer.endpoint.name == name);
        named.max_by_key(|peer| peer.up).cloned().ok_or_else(|| {
            let mut names: Vec<&str> = peers.iter().map(|peer| &*peer.endpoint.name).collect();
            names.push(self.parts.channels.name());
            names.sort_unstable();
            let names = names.join(", ");
            Status::not_found(format!(
                "no member has the name {name:?}; the members are {names}"
            ))
        })
    }
}
