//! Delivers the messages that other shards and nodes sent.
//!
//! What another shard of this node sends is for the sessions of this shard. What another node sends is for all of this
//! node: this shard passes it on, in order, to the shards that have a subscriber.

use crate::{
    cluster::{
        link::{Batch, ConfirmationToken, Message},
        routing_table::SpaceRoutes,
    },
    ids::{ShardSet, SpaceId},
    shard::{
        Origin, Shard, cluster_view::RemoteReceivers, confirmations::Requester,
        delivery::LocalDelivery,
    },
    time::Moment,
};

impl Shard {
    /// Handles the messages of a batch. Each token in it is confirmed once, to `from`, when all whom the message is for
    /// have taken it. The driver gives all batches of a link to one shard, or their order is lost. What follows a
    /// malformed message is ignored: the link checks frames before.
    ///
    /// A shard without a table ignores the batch. One that does not serve yet, or drains, passes messages on and
    /// confirms them: other nodes may still route by what they knew of this node's earlier incarnation, and other shards may
    /// have clients.
    pub fn handle_batch(&mut self, now: Moment, from: Origin, batch: &Batch) {
        let Some(table) = self.cluster.table.clone() else {
            return;
        };
        let mut last: Option<Route<'_>> = None;
        for message in batch.iter() {
            let Ok(message) = message else { break };
            if message.is_envelope() {
                self.handle_envelope(now, message.body.payload);
                continue;
            }
            let route = match &mut last {
                Some(route) if route.space == message.space => route,
                _ => last.insert(Route {
                    space: message.space,
                    space_number: self.subscriptions.space_number(&message.space),
                    filters: table.routes.of(&message.space),
                    topic: "",
                    receivers: RemoteReceivers::default(),
                }),
            };
            // A batch shares the bytes of a topic that comes again.
            let same_topic = std::ptr::eq(route.topic, message.topic);
            if !same_topic {
                route.topic = message.topic;
                route.receivers.shards = self.interested_shards(from, &message, route.filters);
            }
            self.handle_message(now, from, &message, route, same_topic);
        }
        self.close_slow_consumers(now);
    }

    /// The other shards that a message goes on to.
    fn interested_shards(
        &self,
        from: Origin,
        message: &Message<'_>,
        filters: SpaceRoutes<'_>,
    ) -> ShardSet {
        let siblings = self.cluster.siblings;
        match from {
            Origin::Sibling(_) => ShardSet::default(),
            Origin::Node(..) if message.is_marker() || siblings.is_empty() => siblings,
            Origin::Node(..) => ShardSet(filters.find(message.topic).shards.0 & siblings.0),
        }
    }

    fn handle_message(
        &mut self,
        now: Moment,
        from: Origin,
        message: &Message<'_>,
        route: &Route<'_>,
        same_topic: bool,
    ) {
        let mut here = LocalDelivery {
            now,
            is_confirmed: message.token.is_some(),
            same_topic,
            ..LocalDelivery::default()
        };
        if let Some(space) = route.space_number
            && !message.is_marker()
        {
            self.deliver(space, message, &mut here);
        }
        let is_taken = route.receivers.is_empty() && here.held.is_none();
        let token = match message.token {
            Some(token) if is_taken => return self.outbox.push_taken(from, token),
            Some(token) => {
                let requester = Requester::Relay(from, token);
                let key = self
                    .confirmations
                    .expect(here.held, requester, route.receivers);
                Some(ConfirmationToken::new(self.settings.id, key))
            }
            None if is_taken => return,
            None => None,
        };
        let message = Message { token, ..*message };
        self.outbox.send(&self.cluster, route.receivers, &message);
    }
}

/// Where a message goes. The next one of the batch may share it: connections end only after the batch.
struct Route<'a> {
    space: SpaceId,
    /// None if the space has no connection here.
    space_number: Option<u32>,
    filters: SpaceRoutes<'a>,
    topic: &'a str,
    /// Shards only.
    receivers: RemoteReceivers,
}
