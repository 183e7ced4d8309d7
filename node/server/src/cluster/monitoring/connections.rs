//! Asks the nodes about their connections, disconnects and refusals. Each question takes at most two seconds.

use std::{cmp::Reverse, collections::HashMap, sync::Arc};

use mainstay_core::ids::NodeId;
use mainstay_proto::internal::v1::{
    BusiestConnectionsRequest, ConnectionDetails, ConnectionsRequest, DisconnectRecord,
    DisconnectsRequest, RefusalRecord, RefusalsRequest,
};

use super::{
    ask::Answers,
    connection_source::keep_busiest,
    observer::{Observer, Reply},
};
use crate::cluster::transport::ObserveStub;

/// The records of several nodes.
#[derive(Clone, Debug, Default)]
pub struct NodeRecords<T> {
    /// Each with the name of its node.
    pub records: Vec<(String, T)>,
    /// The nodes that did not respond.
    pub missing: Vec<String>,
}

impl Observer {
    /// Asks only the nodes in `requests`.
    pub async fn connections(
        &self,
        requests: HashMap<NodeId, ConnectionsRequest>,
    ) -> NodeRecords<ConnectionDetails> {
        let source = Arc::clone(&self.parts.connections);
        let request = requests.get(&self.parts.node).cloned();
        let own: Reply<Vec<ConnectionDetails>> = Box::pin(async move {
            Some(match request {
                Some(request) => source.connections(request).await,
                None => Vec::new(),
            })
        });
        let ask = |node: NodeId, mut client: ObserveStub| -> Reply<Vec<ConnectionDetails>> {
            let request = requests.get(&node).cloned();
            Box::pin(async move {
                let response = client.connections(request?).await.ok()?;
                Some(response.into_inner().connections)
            })
        };
        let is_asked = |node: NodeId| requests.contains_key(&node);
        self.ask_some(own, is_asked, ask).await.into()
    }

    /// The highest rate first.
    pub async fn busiest_connections(
        &self,
        request: BusiestConnectionsRequest,
    ) -> NodeRecords<ConnectionDetails> {
        let (source, own) = (Arc::clone(&self.parts.connections), request.clone());
        let own: Reply<Vec<ConnectionDetails>> =
            Box::pin(async move { Some(source.busiest(own).await) });
        let ask = |_, mut client: ObserveStub| -> Reply<Vec<ConnectionDetails>> {
            let request = request.clone();
            Box::pin(async move {
                let response = client.busiest_connections(request).await.ok()?;
                Some(response.into_inner().connections)
            })
        };
        let mut found = NodeRecords::from(self.ask_all(own, ask).await);
        let (order, limit) = (request.order(), request.limit as usize);
        keep_busiest(&mut found.records, |(_, details)| details, order, limit);
        found
    }

    /// The most recent first.
    pub async fn disconnects(&self, request: DisconnectsRequest) -> NodeRecords<DisconnectRecord> {
        let (source, own) = (Arc::clone(&self.parts.connections), request.clone());
        let own: Reply<Vec<DisconnectRecord>> =
            Box::pin(async move { Some(source.disconnects(own).await) });
        let ask = |_, mut client: ObserveStub| -> Reply<Vec<DisconnectRecord>> {
            let request = request.clone();
            Box::pin(async move {
                let response = client.disconnects(request).await.ok()?;
                Some(response.into_inner().disconnects)
            })
        };
        let mut found = NodeRecords::from(self.ask_all(own, ask).await);
        found.records.sort_by_key(|(_, one)| Reverse(one.time));
        found
    }

    /// The most recent first.
    pub async fn refusals(&self, request: RefusalsRequest) -> NodeRecords<RefusalRecord> {
        let own = self.parts.connections.refusals(request);
        let own: Reply<Vec<RefusalRecord>> = Box::pin(async move { Some(own) });
        let ask = |_, mut client: ObserveStub| -> Reply<Vec<RefusalRecord>> {
            Box::pin(
                async move { Some(client.refusals(request).await.ok()?.into_inner().refusals) },
            )
        };
        let mut found = NodeRecords::from(self.ask_all(own, ask).await);
        found.records.sort_by_key(|(_, one)| Reverse(one.time));
        found
    }
}

impl<T> From<Answers<Vec<T>>> for NodeRecords<T> {
    fn from(answers: Answers<Vec<T>>) -> Self {
        let records = answers
            .given
            .into_iter()
            .flat_map(|(_, name, records)| records.into_iter().map(move |one| (name.clone(), one)));
        Self {
            records: records.collect(),
            missing: answers.missing,
        }
    }
}
