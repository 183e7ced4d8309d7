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
    messages: OrdMap<TopicName, RetainedMessage>,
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
    pub fn under<'a, 'p>(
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
    values: SpaceRetained,
    filter: TopicFilter,
}

/// What a bounded step through a view came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step<'a> {
    /// The next matching value.
    Found(&'a TopicName, &'a RetainedMessage),
    /// No match up to this topic; go on after it.
    Later(&'a TopicName),
    End,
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

    /// The first matching value after `topic`, or the first of all. Costs the values between that share
    /// the filter's text before its first wildcard.
    pub(crate) fn next_after(
        &self,
        topic: Option<&TopicName>,
    ) -> Option<(&TopicName, &RetainedMessage)> {
        match self.step_after(topic, usize::MAX) {
            Step::Found(name, value) => Some((name, value)),
            Step::Later(_) | Step::End => None,
        }
    }

    /// As [`RetainedMatches::next_after`], but looks at `budget` values at most, and at one at least.
    pub(crate) fn step_after(&self, topic: Option<&TopicName>, budget: usize) -> Step<'_> {
        use std::ops::Bound::{Excluded, Included, Unbounded};

        let filter = self.filter.as_str();
        let (prefix, wildcard) = filter.split_at(filter.find(['+', '#']).unwrap_or(filter.len()));
        // what the filter matches outside the range of its prefix's children: itself, or the parent of
        // `parent/#` [MQTT-4.7.1-2]; both sort before everything else that it matches
        let single = if wildcard == "#" {
            prefix.strip_suffix('/')
        } else {
            Some(prefix)
        };
        if let Some(single) = single
            && topic.is_none_or(|topic| topic.as_str() < single)
            && let Some((name, value)) = self.values.messages.get_key_value(single)
            && self.filter.matches(single)
        {
            return Step::Found(name, value);
        }
        if wildcard.is_empty() {
            return Step::End;
        }
        let start = match topic {
            Some(topic) if topic.as_str() >= prefix => Excluded(topic.as_str()),
            _ => Included(prefix),
        };
        let range = self.values.messages.range::<_, str>((start, Unbounded));
        let mut left = budget.max(1);
        for (name, value) in range.take_while(|(name, _)| name.as_str().starts_with(prefix)) {
            if self.filter.matches(name.as_str()) {
                return Step::Found(name, value);
            }
            left -= 1;
            if left == 0 {
                return Step::Later(name);
            }
        }
        Step::End
    }
}

impl RetainedMatches {
    /// The first value after `topic` whose topic begins with `prefix`, whether the filter matches it or not.
    pub(crate) fn next_under(
        &self,
        prefix: &str,
        topic: Option<&TopicName>,
    ) -> Option<(&TopicName, &RetainedMessage)> {
        self.values
            .under(prefix, topic.map(TopicName::as_str))
            .next()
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
        let mut found = Vec::new();
        let mut last = None;
        while let Some((name, _)) = view.next_after(last) {
            found.push(name.as_str());
            last = Some(name);
        }
        found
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
    fn a_step_looks_at_no_more_than_its_budget() {
        let view = RetainedMatches::new(
            values(&["a/x", "b/x", "c/y", "d/y"]),
            TopicFilter::new("+/y").unwrap(),
        );
        let Step::Later(name) = view.step_after(None, 1) else {
            panic!("the first is no match")
        };
        assert_eq!(name.as_str(), "a/x");
        let Step::Found(name, _) = view.step_after(Some(name), 2) else {
            panic!("it is the second")
        };
        assert_eq!(name.as_str(), "c/y");
        assert_eq!(view.step_after(Some(&topic("d/y")), 1), Step::End);
    }

    #[test]
    fn a_view_goes_on_after_a_topic_that_it_does_not_hold() {
        let view = RetainedMatches::new(values(&["m/a", "m/c"]), TopicFilter::new("m/+").unwrap());
        let after = |text| {
            view.next_after(Some(&topic(text)))
                .map(|(name, _)| name.as_str())
        };
        assert_eq!(after("a"), Some("m/a"));
        assert_eq!(after("m/b"), Some("m/c"));
        assert_eq!(after("m/c"), None);
        assert_eq!(after("z"), None);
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
