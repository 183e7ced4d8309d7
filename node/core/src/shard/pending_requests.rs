//! Requests to control that have no answer yet, and what each was for.
//!
//! An answer finds its request once. It finds nothing if the connection gave the request up meanwhile.

use std::collections::{BTreeMap, HashMap};

use crate::{
    cluster::shard_messages::RequestId,
    ids::{ConnId, SessionKey},
    protocol::{
        codec::PacketId,
        reason::CloseReason,
        topic::{HashKey, TopicName},
    },
    shard::{Submission, connection::ConnectionRef, slab::Slab},
};

/// What a request was for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PendingRequest {
    Subscribe(ConnectionRef),
    /// A PUBLISH that goes by the log alone; its number in its connection.
    Publish(ConnectionRef, u32),
    /// A refused PUBLISH at QoS 2, whose identifier the log releases; its number in its connection.
    RefusedPublish(ConnectionRef, u32),
    /// A message that goes by the links too; its key in [`super::confirmations`].
    Enqueue(u64),
    /// The packet that the UNSUBACK answers.
    Unsubscribe(ConnectionRef, PacketId),
    /// The packet that the PUBCOMP answers.
    ReleasePacketId(ConnectionRef, PacketId),
    /// The end of a connection whose client sent DISCONNECT.
    Disconnect(ConnectionRef),
    /// That every node has applied what the connection published by the log.
    Barrier(ConnectionRef),
    /// That some nodes have applied what its predecessor did.
    Predecessor(ConnectionRef),
    /// The number of a message that the API publishes.
    ApiPublish(u64),
    /// The same, answered once all nodes have applied it.
    ApiPublishOnAllNodes(u64),
    /// The number of such a message that nobody has got yet; see [`PendingRequests::take_submission`].
    Admission(u64),
}

#[derive(Debug)]
pub(super) struct PendingRequests {
    /// A message that takes only the log has its topic here, for [`super::own_messages`].
    requests: Slab<(PendingRequest, Option<TopicName>)>,
    /// Claims of connections that ended before the answer, whether the will is published, and why they ended. Control's queue bounds
    /// them.
    abandoned_claims: HashMap<ConnId, (SessionKey, bool, CloseReason), HashKey>,
    /// Those that wait for their admission, by number.
    submissions: BTreeMap<u64, Submission>,
}

impl PendingRequests {
    pub(super) fn new(hash: HashKey) -> Self {
        Self {
            requests: Slab::default(),
            abandoned_claims: HashMap::with_hasher(hash),
            submissions: BTreeMap::new(),
        }
    }

    /// The ID under which the request is to be sent.
    pub(super) fn add(&mut self, request: PendingRequest) -> RequestId {
        RequestId(self.requests.insert((request, None)))
    }

    pub(super) fn set_topic(&mut self, id: RequestId, topic: &TopicName) {
        if let Some((_, stored)) = self.requests.get_mut(id.0) {
            *stored = Some(topic.clone());
        }
    }

    pub(super) fn take_topic(&mut self, id: RequestId) -> Option<TopicName> {
        self.requests.get_mut(id.0)?.1.take()
    }

    pub(super) fn topic(&self, id: RequestId) -> Option<&TopicName> {
        self.requests.get(id.0)?.1.as_ref()
    }

    pub(super) fn get(&self, id: RequestId) -> Option<PendingRequest> {
        self.requests.get(id.0).map(|(request, _)| *request)
    }

    pub(super) fn take(&mut self, id: RequestId) -> Option<PendingRequest> {
        self.requests.remove(id.0).map(|(request, _)| request)
    }

    pub(super) fn add_admission(&mut self, number: u64, submission: Submission) -> RequestId {
        self.submissions.insert(number, submission);
        self.add(PendingRequest::Admission(number))
    }

    pub(super) fn take_submission(&mut self, number: u64) -> Option<Submission> {
        self.submissions.remove(&number)
    }

    pub(super) fn abandon_claim(
        &mut self,
        conn: ConnId,
        key: SessionKey,
        publishes_will: bool,
        why: CloseReason,
    ) {
        self.abandoned_claims
            .insert(conn, (key, publishes_will, why));
    }

    pub(super) fn take_abandoned_claim(
        &mut self,
        conn: ConnId,
    ) -> Option<(SessionKey, bool, CloseReason)> {
        self.abandoned_claims.remove(&conn)
    }

    /// Forgets all requests; the numbers of those that the API made.
    pub(super) fn clear(&mut self) -> Vec<u64> {
        self.abandoned_claims.clear();
        self.submissions.clear();
        let api = self
            .requests
            .iter_mut()
            .filter_map(|(_, (request, _))| match request {
                PendingRequest::ApiPublish(number)
                | PendingRequest::ApiPublishOnAllNodes(number)
                | PendingRequest::Admission(number) => Some(*number),
                _ => None,
            });
        let api = api.collect();
        self.requests.clear();
        api
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }
}
