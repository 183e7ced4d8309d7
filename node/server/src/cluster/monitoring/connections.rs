//! Asks the nodes about their connections, disconnects and refusals. Each question takes at most two seconds.

use std::{cmp::Reverse, collections::HashMap, future::ready, sync::Arc};

use mainstay_core::ids::NodeId;
use mainstay_proto::internal::v1::{
    BusiestConnectionsRequest, ConnectionDetails, ConnectionsRequest, DisconnectRecord,
    DisconnectsRequest, RefusalRecord, RefusalsRequest,
};

use super::{ask::Answers, connection_source::keep_busiest, observer::Observer};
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
        let own = async move {
            Ok(match request {
                Some(request) => source.connections(request).await,
                None => Vec::new(),
            })
        };
        let request = |node| requests.get(&node).cloned();
        let call = |mut client: ObserveStub, request| async move {
            Ok(client.connections(request).await?.into_inner().connections)
        };
        self.ask_some("connections", own, request, call)
            .await
            .into()
    }

    /// The highest rate first.
    pub async fn busiest_connections(
        &self,
        request: BusiestConnectionsRequest,
    ) -> NodeRecords<ConnectionDetails> {
        let (source, own) = (Arc::clone(&self.parts.connections), request.clone());
        let own = async move { Ok(source.busiest(own).await) };
        let call = |mut client: ObserveStub, request| async move {
            Ok(client
                .busiest_connections(request)
                .await?
                .into_inner()
                .connections)
        };
        let (order, limit) = (request.order(), request.limit as usize);
        let answers = self.ask_all("busiest_connections", own, request, call);
        let mut found = NodeRecords::<ConnectionDetails>::from(answers.await);
        keep_busiest(&mut found.records, |(_, details)| details, order, limit);
        found
    }

    /// The most recent first.
    pub async fn disconnects(&self, request: DisconnectsRequest) -> NodeRecords<DisconnectRecord> {
        let (source, own) = (Arc::clone(&self.parts.connections), request.clone());
        let own = async move { Ok(source.disconnects(own).await) };
        let call = |mut client: ObserveStub, request| async move {
            Ok(client.disconnects(request).await?.into_inner().disconnects)
        };
        let mut found = NodeRecords::from(self.ask_all("disconnects", own, request, call).await);
        found.records.sort_by_key(|(_, one)| Reverse(one.time));
        found
    }

    /// The most recent first.
    pub async fn refusals(&self, request: RefusalsRequest) -> NodeRecords<RefusalRecord> {
        let own = ready(Ok(self.parts.connections.refusals(request)));
        let call = |mut client: ObserveStub, request| async move {
            Ok(client.refusals(request).await?.into_inner().refusals)
        };
        let mut found = NodeRecords::from(self.ask_all("refusals", own, request, call).await);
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
