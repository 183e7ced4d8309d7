//! Full queues in spaces with the label `mainstay-full-queue=hold`, where publishers wait and no message is dropped.
//!
//! The publisher's node keeps a message until there is room, before it proposes it (`cluster/control`). A message that
//! is in the log already goes into a full queue all the same. A will cannot wait: it is stored up to twice the
//! limits, and beyond that left out and counted.

use crate::{
    ids::SpaceId,
    protocol::{codec::QoS, topic::TopicName},
    state::{
        persistent_sessions::{Match, SessionNumber},
        replica::{FeatureLevel, LoggedPublish, Publisher, Replica},
    },
};

impl Replica {
    /// A session whose full queue would get the message, if publishers have to wait for that in its space.
    pub(crate) fn full_queue(&self, message: &LoggedPublish) -> Option<SessionNumber> {
        if message.qos == QoS::AtMostOnce
            || message.body.is_history()
            || !self.catalog.holds_publishers(&message.space)
        {
            return None;
        }
        let publisher = match message.publisher {
            Publisher::Session(epoch) => self
                .nodes()
                .find_map(|node| self.owners.owned(node.incarnation?, epoch)),
            Publisher::Api(_) => None,
        };
        let receivers = self.receivers(
            message.space,
            &message.topic,
            message.qos,
            message.path.as_of(),
            publisher,
        );
        let bytes = (message.topic.as_str().len() + message.body.bytes()) as u64;
        let mut receivers = receivers.iter();
        receivers.find_map(|(_, receivers)| {
            self.persistent_sessions
                .first_full(&message.space, receivers, bytes)
        })
    }

    /// Removes the sessions with a full queue from the receivers of a will.
    pub(super) fn remove_full_queues(
        &mut self,
        space: SpaceId,
        receivers: &mut Vec<(TopicName, Vec<Match>)>,
        payload: usize,
    ) {
        if receivers.is_empty() || !self.catalog.holds_publishers(&space) {
            return;
        }
        let times = if self.level >= FeatureLevel::RELEASE_0_4 {
            2
        } else {
            1
        };
        for (name, receivers) in receivers {
            let bytes = (name.as_str().len() + payload) as u64;
            receivers.retain(|receiver| {
                let has_room = self
                    .persistent_sessions
                    .has_room(receiver.session, bytes, times);
                if !has_room {
                    self.persistent_sessions.count_refused(receiver.session);
                }
                has_room
            });
        }
    }
}
