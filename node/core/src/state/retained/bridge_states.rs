//! The bridges whose retained state reports a problem, so that `status` and the metrics need no scan.
//!
//! The index follows from the retained messages alone: it is not stored, and apply never reads it.

use imbl::OrdMap;

use crate::{
    ids::SpaceId,
    protocol::{
        body::Body,
        codec::{Kind, Properties, Value},
        origin::{BRIDGE_STATES, CLOCK_DIFFERENCE},
        topic::TopicName,
    },
};

/// A smaller difference is not reported, in seconds.
const MIN_CLOCK_DIFFERENCE: u64 = 60;

/// A clone is O(1).
#[derive(Clone, Debug, Default)]
pub struct BridgeStates {
    /// The bridges whose state is `0`.
    pub offline: BridgeIndex<()>,
    /// The connected bridges of sites with a wrong clock, and the seconds by which that is ahead.
    pub wrong_clocks: BridgeIndex<i64>,
}

/// Values by state topic. A space without a value is not in it.
#[derive(Clone, Debug, Default)]
pub struct BridgeIndex<T: Clone>(OrdMap<SpaceId, OrdMap<TopicName, T>>);

impl BridgeStates {
    /// Follows a change of any retained message.
    #[inline]
    pub(super) fn update(&mut self, space: SpaceId, topic: &TopicName, body: &Body) {
        if client_id(topic).is_some() {
            let is_offline = *body.payload == *b"0";
            self.offline.set(space, topic, is_offline.then_some(()));
            self.wrong_clocks.set(space, topic, clock_difference(body));
        }
    }
}

impl<T: Copy> BridgeIndex<T> {
    /// Counts the bridges in the visible spaces, without visiting them.
    pub fn count(&self, is_visible: impl Fn(SpaceId) -> bool) -> usize {
        let visible = self.0.iter().filter(|(space, _)| is_visible(**space));
        visible.map(|(_, bridges)| bridges.len()).sum()
    }

    /// Up to `max` bridges with their client IDs, taken round-robin from the visible spaces, so that one space cannot hide the others.
    pub fn sample(
        &self,
        is_visible: impl Fn(SpaceId) -> bool,
        max: usize,
    ) -> Vec<(SpaceId, &str, T)> {
        let mut ranked = Vec::new();
        let visible = self.0.iter().filter(|(space, _)| is_visible(**space));
        for (space, bridges) in visible.take(max) {
            for (rank, (topic, value)) in bridges.iter().take(max).enumerate() {
                ranked.extend(client_id(topic).map(|id| (rank, (*space, id, *value))));
            }
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        Vec::from_iter(ranked.into_iter().take(max).map(|(_, bridge)| bridge))
    }

    fn set(&mut self, space: SpaceId, topic: &TopicName, value: Option<T>) {
        if let Some(value) = value {
            let bridges = self.0.entry(space).or_default();
            bridges.insert(topic.clone(), value);
        } else if let Some(bridges) = self.0.get_mut(&space) {
            bridges.remove(topic);
            if bridges.is_empty() {
                self.0.remove(&space);
            }
        }
    }
}

#[inline]
fn client_id(topic: &TopicName) -> Option<&str> {
    let rest = topic.as_str().strip_prefix(BRIDGE_STATES)?;
    rest.strip_suffix("/state")
}

fn clock_difference(body: &Body) -> Option<i64> {
    let metadata = body.metadata.as_ref().filter(|_| *body.payload == *b"1")?;
    let properties = Properties::parse(&metadata.properties, Kind::Publish).ok()?;
    let seconds = properties.iter().find_map(|(_, value)| match value {
        Value::Pair(CLOCK_DIFFERENCE, text) => text.parse::<i64>().ok(),
        _ => None,
    });
    seconds.filter(|seconds| seconds.unsigned_abs() >= MIN_CLOCK_DIFFERENCE)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;
    use crate::{
        ids::ResourceId,
        protocol::{body::Metadata, codec::QoS, origin::state_topic},
        state::retained::{RetainedMessage, RetainedStore},
    };

    fn space(number: u8) -> SpaceId {
        SpaceId::Broker(ResourceId::from_random([number; 17]))
    }

    fn body(payload: &'static str) -> Body {
        Bytes::from_static(payload.as_bytes()).into()
    }

    fn with_difference(payload: &'static str, seconds: &str) -> Body {
        const USER_PROPERTY: u8 = 0x26;
        let mut properties = vec![USER_PROPERTY];
        for text in [CLOCK_DIFFERENCE, seconds] {
            properties.extend(u16::try_from(text.len()).unwrap().to_be_bytes());
            properties.extend(text.bytes());
        }
        Body {
            metadata: Some(Arc::new(Metadata {
                properties: properties.into(),
                expiry: None,
            })),
            ..body(payload)
        }
    }

    fn set(store: &mut RetainedStore, number: u8, topic: &str, body: Body) {
        let (topic, qos) = (TopicName::new(topic).unwrap(), QoS::AtLeastOnce);
        store.set(space(number), &topic, RetainedMessage { body, qos });
    }

    #[test]
    fn a_bridge_is_offline_while_its_state_is_0() {
        let mut store = RetainedStore::default();
        for (payload, expected) in [("0", 1), ("0", 1), ("1", 0), ("0", 1), ("", 0), ("00", 0)] {
            set(&mut store, 1, &state_topic("a/b"), body(payload));
            let count = store.bridge_states().offline.count(|_| true);
            assert_eq!(count, expected, "{payload}");
        }
        for topic in ["a/state", "$SYS/broker/connection/a/other"] {
            set(&mut store, 1, topic, body("0"));
        }
        assert!(store.bridge_states().offline.0.is_empty());

        set(&mut store, 1, &state_topic("a/b"), body("0"));
        let found = store.bridge_states().offline.sample(|_| true, 10);
        assert_eq!(found, [(space(1), "a/b", ())]);
        store.clear(space(1), "", 10);
        assert!(store.bridge_states().offline.0.is_empty());
    }

    #[test]
    fn only_a_connected_bridge_with_a_large_difference_has_a_wrong_clock() {
        let mut store = RetainedStore::default();
        for (state, expected) in [
            (with_difference("1", "-3600"), Some(-3_600)),
            (body("1"), None),
            (with_difference("1", &i64::MIN.to_string()), Some(i64::MIN)),
            (with_difference("0", "3600"), None),
            (with_difference("1", "59"), None),
            (with_difference("1", "an hour"), None),
        ] {
            set(&mut store, 1, &state_topic("a"), state);
            let found = store.bridge_states().wrong_clocks.sample(|_| true, 10);
            assert_eq!(found.first().map(|(.., seconds)| *seconds), expected);
        }
    }

    #[test]
    fn a_space_with_many_bridges_hides_no_other() {
        for (crowded, other) in [(1, 2), (2, 1)] {
            let mut store = RetainedStore::default();
            for number in 0..100 {
                let topic = state_topic(&number.to_string());
                set(&mut store, crowded, &topic, body("0"));
            }
            set(&mut store, other, &state_topic("z"), body("0"));
            let (offline, hidden) = (&store.bridge_states().offline, (space(other), "z", ()));

            let found = offline.sample(|_| true, 10);
            assert_eq!((found.len(), offline.count(|_| true)), (10, 101));
            assert!(found.contains(&hidden));

            let is_visible = |one: SpaceId| one == space(other);
            assert_eq!(offline.sample(is_visible, 10), [hidden]);
            assert_eq!(offline.count(is_visible), 1);
        }
    }
}
