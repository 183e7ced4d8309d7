//! Published messages that not every receiver has taken yet, and who is told when all have.
//!
//! A receiver has taken a message when it is in the queues of its sessions. This decides when the PUBACK or PUBREC of a
//! message by the links may leave, and tells nobody itself.
//!
//! - Each requester is returned once, with the last confirmation.
//! - A confirmation that comes twice, or after the requester gave up, finds nothing.
//! - The windows of the connections here, and of the shards and nodes that send here, bound how many messages there
//!   are.

use crate::{
    cluster::{link::ConfirmationToken, shard_messages::RequestId},
    ids::{NodeSet, ShardSet},
    shard::{Origin, cluster_view::RemoteReceivers, connection::ConnectionRef, slab::Slab},
};

/// Who is told when all receivers have a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Requester {
    /// A connection, and the number of its PUBLISH.
    Publish(ConnectionRef, u32),
    /// A shard or node that sent the message, and its token.
    Relay(Origin, ConfirmationToken),
    /// A connection whose topic changes between log and links, see [`super::paths`].
    PathChange(ConnectionRef),
    /// The number of a message that the API publishes.
    Api(u64),
}

/// Who has not confirmed a message.
#[derive(Debug, Default)]
struct UnconfirmedMessage {
    /// None only while the message is being delivered on this shard.
    requester: Option<Requester>,
    /// How many slow sessions of this shard.
    sessions: u32,
    shards: ShardSet,
    nodes: NodeSet,
    /// The request that puts the message into the queues of persistent sessions.
    log: Option<RequestId>,
    /// How many spools.
    appends: u32,
}

impl UnconfirmedMessage {
    fn is_complete(&self) -> bool {
        self.sessions == 0
            && self.appends == 0
            && self.log.is_none()
            && self.shards.is_empty()
            && self.nodes.is_empty()
    }
}

#[derive(Debug, Default)]
pub(super) struct Confirmations {
    messages: Slab<UnconfirmedMessage>,
}

impl Confirmations {
    /// Waits for one more slow session of this shard. `key` is that of the message, set with its first one;
    /// [`Self::expect`] has to follow before anybody confirms.
    pub(super) fn expect_session(&mut self, key: &mut Option<u64>) -> u64 {
        let key = *key.get_or_insert_with(|| self.messages.insert(UnconfirmedMessage::default()));
        if let Some(message) = self.messages.get_mut(key) {
            message.sessions += 1;
        }
        key
    }

    /// Waits for shards and nodes, and for the sessions of `key`; the message's key, which is its token too.
    pub(super) fn expect(
        &mut self,
        key: Option<u64>,
        requester: Requester,
        receivers: RemoteReceivers,
    ) -> u64 {
        let key = key.unwrap_or_else(|| self.messages.insert(UnconfirmedMessage::default()));
        if let Some(message) = self.messages.get_mut(key) {
            message.requester = Some(requester);
            message.shards = receivers.shards;
            message.nodes = receivers.nodes;
        }
        key
    }

    /// Waits for the log too.
    pub(super) fn expect_log(&mut self, key: u64, request: RequestId) {
        if let Some(message) = self.messages.get_mut(key) {
            message.log = Some(request);
        }
    }

    /// Waits for spools too.
    pub(super) fn expect_appends(&mut self, key: u64, appends: u32) {
        if let Some(message) = self.messages.get_mut(key) {
            message.appends = appends;
        }
    }

    /// Whether a message waits only for connected subscribers, and not for a queue or a spool.
    pub(super) fn is_stored(&mut self, key: u64) -> bool {
        let message = self.messages.get_mut(key);
        message.is_some_and(|message| message.appends == 0 && message.log.is_none())
    }

    pub(super) fn requester(&mut self, key: u64) -> Option<Requester> {
        self.messages.get_mut(key)?.requester
    }

    /// One spool has the message.
    pub(super) fn confirm_append(&mut self, key: u64) -> Option<Requester> {
        self.update(key, |message| message.appends -= 1)
    }

    /// A shard or node has taken a message.
    pub(super) fn confirm(&mut self, from: Origin, token: ConfirmationToken) -> Option<Requester> {
        self.update(token.rest(), |message| match from {
            Origin::Sibling(shard) => message.shards = message.shards.without(shard),
            Origin::Node(slot, _) => message.nodes = message.nodes.without(slot),
        })
    }

    /// One slow session of this shard is not waited for any more.
    pub(super) fn confirm_session(&mut self, key: u64) -> Option<Requester> {
        self.update(key, |message| message.sessions -= 1)
    }

    /// The message is in the queues of persistent sessions.
    pub(super) fn confirm_log(&mut self, key: u64) -> Option<Requester> {
        self.update(key, |message| message.log = None)
    }

    /// Stops waiting for nodes whose incarnations ended. Returns the requesters whose messages wait for nobody else.
    pub(super) fn forget_nodes(&mut self, ended: NodeSet) -> Vec<Requester> {
        let messages = self.messages.iter_mut();
        let waiting = messages.filter(|(_, message)| message.nodes.0 & ended.0 != 0);
        let keys: Vec<u64> = waiting.map(|(key, _)| key).collect();
        let complete = keys
            .into_iter()
            .filter_map(|key| self.update(key, |message| message.nodes.0 &= !ended.0));
        complete.collect()
    }

    /// Stops waiting for the confirmations of a message, which itself goes on; its requester, and the request to the log that has no answer yet.
    pub(super) fn cancel(&mut self, key: u64) -> (Option<Requester>, Option<RequestId>) {
        let message = self.messages.remove(key).unwrap_or_default();
        (message.requester, message.log)
    }

    /// Forgets all messages; the numbers of those that the API published.
    pub(super) fn clear(&mut self) -> Vec<u64> {
        let messages = self.messages.iter_mut();
        let api = messages.filter_map(|(_, message)| match message.requester {
            Some(Requester::Api(number)) => Some(number),
            _ => None,
        });
        let api = api.collect();
        self.messages.clear();
        api
    }

    /// The requester, if the message is complete now.
    fn update(
        &mut self,
        key: u64,
        change: impl FnOnce(&mut UnconfirmedMessage),
    ) -> Option<Requester> {
        let message = self.messages.get_mut(key)?;
        change(message);
        if !message.is_complete() {
            return None;
        }
        self.messages.remove(key)?.requester
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }
}
