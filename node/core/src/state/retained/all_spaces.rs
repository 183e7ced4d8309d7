//! The retained messages of all spaces, with their number and size.
//!
//! Only apply changes them. Which messages are retained is decided in `access`.

use imbl::{OrdMap, OrdSet};

use crate::{
    ids::SpaceId,
    protocol::topic::TopicName,
    state::retained::{BridgeStates, RetainedLimits, RetainedMessage, SpaceRetained},
    time::ClusterTime,
};

/// The retained messages of all spaces; a clone is O(1).
///
/// - A space without a value is not in it.
/// - `expiring`, `bridge_states`, `count` and `bytes` are those of what is in it.
#[derive(Clone, Debug, Default)]
pub(crate) struct RetainedStore {
    spaces: OrdMap<SpaceId, SpaceRetained>,
    expiring: OrdSet<(ClusterTime, SpaceId, TopicName)>,
    bridge_states: BridgeStates,
    count: usize,
    bytes: usize,
}

impl RetainedStore {
    /// Sets a topic's value; an empty payload clears it. What it was before.
    pub(crate) fn set(
        &mut self,
        space: SpaceId,
        topic: &TopicName,
        value: RetainedMessage,
    ) -> Option<RetainedMessage> {
        let (added, expiry) = (value.bytes(), value.body.expiry());
        self.bridge_states.update(space, topic, &value.body);
        let values = self.spaces.entry(space).or_default();
        let before = values.set(topic, value);
        if values.is_empty() {
            self.spaces.remove(&space);
        }
        if let Some(before) = &before {
            self.count -= 1;
            self.bytes -= topic.as_str().len() + before.bytes();
            if let Some(expiry) = before.body.expiry() {
                self.expiring.remove(&(expiry.at, space, topic.clone()));
            }
        }
        if added > 0 {
            self.count += 1;
            self.bytes += topic.as_str().len() + added;
            if let Some(expiry) = expiry {
                self.expiring.insert((expiry.at, space, topic.clone()));
            }
        }
        before
    }

    /// Clears up to `max` values of a space whose topics begin with `prefix`. How many it cleared.
    pub(crate) fn clear(&mut self, space: SpaceId, prefix: &str, max: usize) -> usize {
        let Some(values) = self.spaces.get(&space) else {
            return 0;
        };
        let topics = values.topics_under(prefix, max);
        for topic in &topics {
            self.set(space, topic, RetainedMessage::default());
        }
        topics.len()
    }

    /// When the next message expires.
    pub(crate) fn next_expiry(&self) -> Option<ClusterTime> {
        self.expiring.get_min().map(|(at, ..)| *at)
    }

    /// Clears up to `max` messages that have expired.
    pub(crate) fn remove_expired(&mut self, now: ClusterTime, max: usize) {
        let expired = self.expiring.iter().take_while(|(at, ..)| *at <= now);
        let expired: Vec<_> = expired.take(max).cloned().collect();
        for (_, space, topic) in expired {
            self.set(space, &topic, RetainedMessage::default());
        }
    }

    /// Whether a topic of the space may get a value of so many bytes; see [`SpaceRetained::has_room`].
    pub(crate) fn has_room(
        &self,
        space: &SpaceId,
        topic: &TopicName,
        bytes: usize,
        limits: &RetainedLimits,
    ) -> bool {
        match self.spaces.get(space) {
            Some(values) => values.has_room(topic, bytes, limits),
            None => SpaceRetained::default().has_room(topic, bytes, limits),
        }
    }

    /// The values of one space.
    pub(crate) fn of_space(&self, space: SpaceId) -> SpaceRetained {
        self.spaces.get(&space).cloned().unwrap_or_default()
    }

    pub(crate) fn bridge_states(&self) -> &BridgeStates {
        &self.bridge_states
    }

    /// All values in the order of spaces and topics.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (SpaceId, &TopicName, &RetainedMessage)> {
        self.spaces
            .iter()
            .flat_map(|(space, values)| values.iter().map(|(topic, value)| (*space, topic, value)))
    }

    /// How many topics have a value.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Bytes of all topics and payloads.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{ids::ResourceId, protocol::codec::QoS};

    #[test]
    fn counts_follow_what_is_stored() {
        let mut retained = RetainedStore::default();
        let space = |n| SpaceId::Broker(ResourceId::from_random([n; 17]));
        let mut set = |n, topic: &str, payload: &'static [u8]| {
            let value = RetainedMessage {
                body: Bytes::from_static(payload).into(),
                qos: QoS::AtMostOnce,
            };
            retained.set(space(n), &TopicName::new(topic).unwrap(), value);
            let bytes: usize = retained
                .iter()
                .map(|(_, t, v)| t.as_str().len() + v.body.payload.len())
                .sum();
            assert_eq!(
                (retained.len(), retained.bytes()),
                (retained.iter().count(), bytes)
            );
            (retained.len(), retained.bytes(), retained.spaces.len())
        };
        assert_eq!(set(1, "a", b"123"), (1, 4, 1));
        assert_eq!(set(1, "a", b"1"), (1, 2, 1));
        assert_eq!(set(2, "a", b"1"), (2, 4, 2));
        assert_eq!(set(1, "b", b""), (2, 4, 2));
        assert_eq!(set(1, "a", b""), (1, 2, 1));
        assert_eq!(set(2, "a", b""), (0, 0, 0));
    }
}
