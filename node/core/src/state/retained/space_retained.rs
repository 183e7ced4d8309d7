//! The retained messages of one space, and views of them.

use std::ops::Bound;

use imbl::OrdMap;

use crate::{
    protocol::{
        body::Body,
        codec::QoS,
        topic::{TopicFilter, TopicName},
    },
    state::retained::RetainedLimits,
};

/// A retained message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetainedMessage {
    /// The payload is empty only in a message that deletes one, which is never stored.
    pub body: Body,
    pub qos: QoS,
}

impl RetainedMessage {
    /// Bytes that retaining it takes, without the topic.
    pub fn bytes(&self) -> usize {
        if self.body.payload.is_empty() {
            0
        } else {
            self.body.bytes()
        }
    }
}

/// The retained messages of one space; a clone is O(1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpaceRetained {
    pub(super) messages: OrdMap<TopicName, RetainedMessage>,
    /// Of all topics and payloads.
    bytes: usize,
}

impl SpaceRetained {
    /// Sets a topic's value; an empty payload clears it. What it was before.
    pub fn set(&mut self, topic: &TopicName, value: RetainedMessage) -> Option<RetainedMessage> {
        let size = |value: &RetainedMessage| topic.as_str().len() + value.bytes();
        let before = if value.body.payload.is_empty() {
            self.messages.remove(topic)
        } else {
            self.bytes += size(&value);
            self.messages.insert(topic.clone(), value)
        };
        self.bytes -= before.as_ref().map_or(0, size);
        before
    }

    /// Bytes of all topics and payloads.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a topic may get a value of so many bytes. One that is no larger than the present value always may, so that
    /// a space above its bounds can still be used and cleared.
    pub(crate) fn has_room(
        &self,
        topic: &TopicName,
        bytes: usize,
        limits: &RetainedLimits,
    ) -> bool {
        let most = (self.bytes + topic.as_str().len() + bytes) as u64;
        if most <= limits.bytes && (self.messages.len() as u64) < limits.topics {
            return true;
        }
        let before = self.messages.get(topic).map(|value| value.bytes());
        if bytes <= before.unwrap_or_default() {
            return true;
        }
        let added = match before {
            Some(before) => bytes - before,
            None => topic.as_str().len() + bytes,
        };
        let topics = self.messages.len() + usize::from(before.is_none());
        (self.bytes + added) as u64 <= limits.bytes
            && (before.is_some() || topics as u64 <= limits.topics)
    }

    /// Up to `max` topics that begin with `prefix`.
    pub(super) fn topics_under(&self, prefix: &str, max: usize) -> Vec<TopicName> {
        let messages = self.under(prefix, None).take(max);
        messages.map(|(topic, _)| topic.clone()).collect()
    }

    /// The messages whose topics begin with `prefix`, in order, after the topic `after`.
    pub(crate) fn under<'a, 'p>(
        &'a self,
        prefix: &'p str,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&'a TopicName, &'a RetainedMessage)> + use<'a, 'p> {
        let start = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let range = self.messages.range::<_, str>((start, Bound::Unbounded));
        range.take_while(move |(topic, _)| topic.as_str().starts_with(prefix))
    }

    pub fn get(&self, topic: &TopicName) -> Option<&RetainedMessage> {
        self.messages.get(topic)
    }

    /// The topics and values in order.
    pub fn iter(&self) -> impl Iterator<Item = (&TopicName, &RetainedMessage)> {
        self.messages.iter()
    }

    /// How many topics have a value.
    pub fn len(&self) -> usize {
        self.messages.len()
    }

    /// Whether no topic has a value.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }
}

/// The values that a filter matches, as of one index; read piece by piece while the client drains.
#[derive(Clone, Debug)]
pub struct RetainedMatches {
    pub(crate) values: SpaceRetained,
    pub(crate) filter: TopicFilter,
}

impl RetainedMatches {
    /// A view of the values that `filter` matches.
    pub fn new(values: SpaceRetained, filter: TopicFilter) -> Self {
        Self { values, filter }
    }

    pub(crate) fn clear(&mut self) {
        self.values = SpaceRetained::default();
    }

    /// Whether the space has no retained message at all.
    pub(crate) fn is_space_empty(&self) -> bool {
        self.values.messages.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn topic(text: &str) -> TopicName {
        TopicName::new(text).unwrap()
    }

    fn value(payload: &'static str) -> RetainedMessage {
        RetainedMessage {
            body: Bytes::from_static(payload.as_bytes()).into(),
            qos: QoS::AtLeastOnce,
        }
    }

    fn values(topics: &[&str]) -> SpaceRetained {
        let mut values = SpaceRetained::default();
        for text in topics {
            values.set(&topic(text), value("x"));
        }
        values
    }

    fn read(view: &RetainedMatches) -> Vec<&str> {
        let search = view.values.search(Some(&view.filter), None, None);
        let found = search.filter_map(|(name, value)| value.map(|_| name.as_str()));
        found.collect()
    }

    fn matching(topics: &[&str], filter: &str) -> Vec<String> {
        let view = RetainedMatches::new(values(topics), TopicFilter::new(filter).unwrap());
        read(&view).into_iter().map(str::to_owned).collect()
    }

    #[test]
    fn an_empty_payload_clears_the_value() {
        let mut values = values(&["a"]);
        assert_eq!(values.set(&topic("a"), value("y")), Some(value("x")));
        assert_eq!(values.set(&topic("a"), value("")), Some(value("y")));
        assert_eq!(values.set(&topic("a"), value("")), None);
        assert!(values.is_empty());
    }

    #[test]
    fn a_view_gives_every_match_once_and_in_order() {
        // '!' sorts before '/', '0' after it
        let topics = ["a", "a!", "a/", "a/b", "a/b/c", "a0", "b", "b/b", "/a"];
        assert_eq!(matching(&topics, "a/#"), ["a", "a/", "a/b", "a/b/c"]);
        assert_eq!(matching(&topics, "a/+"), ["a/", "a/b"]);
        assert_eq!(matching(&topics, "+/b"), ["a/b", "b/b"]);
        assert_eq!(matching(&topics, "a/b"), ["a/b"]);
        assert_eq!(matching(&topics, "c/#"), [""; 0]);
        assert_eq!(matching(&topics, "#").len(), topics.len());
        assert_eq!(matching(&[], "#"), [""; 0]);
    }

    #[test]
    fn a_view_does_not_see_what_is_stored_later() {
        let mut values = values(&["a", "b"]);
        let view = RetainedMatches::new(values.clone(), TopicFilter::new("#").unwrap());
        values.set(&topic("a"), value(""));
        values.set(&topic("c"), value("x"));
        assert_eq!(read(&view), ["a", "b"]);
    }
}
