//! Gathers the connected subscribers of a topic, and the messages of a tail, from all nodes.

use std::{future::ready, sync::Arc};

use mainstay_core::{
    ids::{ClientId, SpaceId},
    protocol::{codec::QoS, topic::TopicFilter},
    shard::TopicSubscriber,
};
use mainstay_proto::internal::v1::{
    ConnectedSubscriber, PollTailRequest, SubscribersRequest, TailedMessage,
};
use tonic::Status;

use super::{
    ask::{Answers, malformed},
    observer::Observer,
    tails::{TailSpec, TooManyTails},
    topic_source::SubscriberQuery,
};
use crate::cluster::transport::ObserveStub;

#[derive(Debug, Default)]
pub struct ConnectedSubscribers {
    /// In order, each with the name of its node.
    pub subscribers: Vec<(TopicSubscriber, String)>,
    pub missing: Vec<String>,
}

#[derive(Debug, Default)]
pub struct TailBatch {
    /// Ordered by the clocks of their nodes.
    pub messages: Vec<TailedMessage>,
    pub skipped: u64,
    pub missing: Vec<String>,
}

impl Observer {
    /// Takes at most two seconds.
    pub async fn subscribers(&self, query: SubscriberQuery) -> ConnectedSubscribers {
        let (limit, after) = (query.limit, query.after.as_ref());
        let request = SubscribersRequest {
            space_id: query.space.id().to_string(),
            is_broker: matches!(query.space, SpaceId::Broker(_)),
            topic: query.topic.clone(),
            after_principal_id: after.map(|(id, _)| id.to_string()).unwrap_or_default(),
            after_client_id: after.map(|(_, id)| id.0.to_string()).unwrap_or_default(),
            limit: u32::try_from(limit).unwrap_or(u32::MAX),
        };
        let source = Arc::clone(&self.parts.topics);
        let own = async move { Ok(source.subscribers(query).await) };
        let call = |mut client: ObserveStub, request| async move {
            let found = client.subscribers(request).await?.into_inner().subscribers;
            let parse = |one| subscriber(one).ok_or_else(malformed);
            found.into_iter().map(parse).collect::<Result<Vec<_>, _>>()
        };
        let Answers { given, missing } = self.ask_all("subscribers", own, request, call).await;
        let mut subscribers = Vec::new();
        for (_, node, found) in given {
            subscribers.extend(found.into_iter().map(|one| (one, node.clone())));
        }
        subscribers.sort_unstable();
        // During a takeover, two nodes have a connection of the client.
        subscribers.dedup_by(|(one, _), (other, _)| {
            (one.principal, &one.client_id) == (other.principal, &other.client_id)
        });
        subscribers.truncate(limit);
        ConnectedSubscribers {
            subscribers,
            missing,
        }
    }

    /// Starts or renews a tail on this node. Returns whether it is new.
    ///
    /// # Errors
    /// The limit that is reached.
    pub fn open_tail(&self, spec: &TailSpec) -> Result<bool, TooManyTails> {
        self.parts.topics.tails().open(spec)
    }

    /// Takes a tail's messages from all nodes, and starts it on those that lack it. Takes at most two seconds.
    pub async fn poll_tail(&self, spec: &TailSpec) -> TailBatch {
        // Every node chooses the same one, so that successive polls may reach different nodes. A peer that is up may
        // still hang, or run a release without tails.
        let tails = self.parts.topics.tails();
        let unresponsive = tails.last_missing(spec);
        let peers = (self.parts.peers)().into_iter();
        let peers = peers.filter(|peer| peer.up && !unresponsive.contains(&peer.endpoint.name));
        let log_node = peers.map(|peer| peer.node).fold(self.parts.node, Ord::min);
        let own = tails.poll(spec, self.parts.node == log_node);
        let own = ready(own.map_err(|error| Status::resource_exhausted(error.to_string())));
        let request = |node| {
            let filter = spec.filter.as_ref().map(TopicFilter::to_string);
            Some(PollTailRequest {
                id: spec.id.clone(),
                space_id: spec.space.to_string(),
                filter: filter.unwrap_or_default(),
                payload_bytes: u32::try_from(spec.payload_bytes).unwrap_or(u32::MAX),
                includes_log: node == log_node,
            })
        };
        let call = |mut client: ObserveStub, request| async move {
            Ok(client.poll_tail(request).await?.into_inner())
        };
        let Answers { given, missing } = self.ask_some("poll_tail", own, request, call).await;
        tails.set_last_missing(spec, &missing);
        let mut batch = TailBatch {
            missing,
            ..TailBatch::default()
        };
        for (.., polled) in given {
            batch.messages.extend(polled.messages);
            batch.skipped += polled.skipped;
        }
        batch.messages.sort_by_key(|message| message.time);
        batch
    }
}

fn subscriber(wire: ConnectedSubscriber) -> Option<TopicSubscriber> {
    Some(TopicSubscriber {
        principal: wire.principal_id.parse().ok()?,
        client_id: ClientId(wire.client_id.into()),
        filter: TopicFilter::new(&wire.filter).ok()?,
        qos: QoS::from_bits(u8::try_from(wire.qos).ok()?)?,
    })
}
