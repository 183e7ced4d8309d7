//! What a message carries from its publisher to its subscribers: the payload, MQTT 5 properties and expiry.
//!
//! [`BodyRef`] is a message in transit, with the seconds it has left. [`Body`] is one that waits, with a deadline on the
//! cluster clock and another on the wall clock.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    protocol::codec::{Properties, PropertyId},
    time::{ClusterTime, MessageTime, WallTime},
};

/// An owned message body. A clone shares the memory.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Body {
    pub payload: Bytes,
    /// `None` without properties and expiry, as for every message of MQTT 3.1.1.
    pub metadata: Option<Arc<Metadata>>,
}

/// What MQTT 5 adds to a payload. Stored by the position of its fields.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Metadata {
    /// See [`BodyRef::properties`].
    pub properties: Bytes,
    #[serde(with = "stored_expiry")]
    pub expiry: Option<Expiry>,
}

/// When a message expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    pub at: ClusterTime,
    /// The publisher's interval. No subscriber gets a longer one, even from a node whose clock estimate is behind.
    pub seconds: u32,
    /// The deadline by the wall clock of the publisher's node. The default below feature level 11.
    pub wall: WallTime,
}

/// What is left of a message's expiry interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remaining {
    Unlimited,
    Seconds(u32),
    /// Only the wall clock calls the message expired. Nobody gets it, but it stays until a later message overtakes it.
    Withheld,
    Expired,
}

/// Tells when messages that were found withheld have to be judged again, without keeping them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WithheldBound {
    /// The last of their deadlines.
    wall: WallTime,
    interrupted_until: ClusterTime,
}

/// A borrowed message body.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct BodyRef<'a> {
    pub payload: &'a [u8],
    /// The validated properties that subscribers get unaltered, encoded and in the publisher's order.
    pub properties: &'a [u8],
    /// Seconds until it expires.
    pub expiry: Option<u32>,
}

impl Body {
    /// The body as it is sent at `now` [MQTT-3.3.2-6].
    #[inline]
    pub fn at(&self, now: impl Into<MessageTime>) -> BodyRef<'_> {
        let metadata = self.metadata.as_deref();
        BodyRef {
            payload: &self.payload,
            properties: metadata.map_or(&[], |metadata| &metadata.properties),
            expiry: self.expiry().map(|expiry| expiry.seconds_left(now)),
        }
    }

    #[inline]
    pub fn expiry(&self) -> Option<Expiry> {
        self.metadata.as_ref()?.expiry
    }

    #[inline]
    pub fn is_expired(&self, now: impl Into<MessageTime>) -> bool {
        self.expiry().is_some_and(|expiry| expiry.is_over(now))
    }

    /// Whether it had expired before it was published here, so that only streams and integrations get it.
    #[inline]
    pub fn is_history(&self) -> bool {
        self.expiry() == Some(Expiry::BEFORE_ARRIVAL)
    }

    /// See [`Self::is_history`].
    pub(crate) fn make_history(&mut self) {
        let properties = self.metadata.take().map(|known| known.properties.clone());
        self.metadata = Some(Arc::new(Metadata {
            properties: properties.unwrap_or_default(),
            expiry: Some(Expiry::BEFORE_ARRIVAL),
        }));
    }

    /// The same body, expiring no earlier than if it were published at `now`.
    #[must_use]
    pub(crate) fn published_at(&self, now: impl Into<MessageTime>) -> Self {
        let mut body = self.clone();
        if let Some(before) = self.expiry().filter(|_| !self.is_history())
            && let after = Expiry::new(now, before.seconds)
            && let (at, wall) = (after.at.max(before.at), after.wall.max(before.wall))
            && (at, wall) != (before.at, before.wall)
            && let Some(metadata) = &mut body.metadata
        {
            Arc::make_mut(metadata).expiry = Some(Expiry { at, wall, ..before });
        }
        body
    }

    /// Bytes of payload and properties, as limits count them.
    #[inline]
    pub fn bytes(&self) -> usize {
        let metadata = self.metadata.as_deref();
        self.payload.len() + metadata.map_or(0, |metadata| metadata.properties.len())
    }
}

impl From<Bytes> for Body {
    fn from(payload: Bytes) -> Self {
        Self {
            payload,
            metadata: None,
        }
    }
}

impl Expiry {
    /// No other deadline is below a second.
    const BEFORE_ARRIVAL: Self = Self {
        at: ClusterTime(0),
        seconds: 0,
        wall: WallTime(0),
    };

    pub fn new(now: impl Into<MessageTime>, seconds: u32) -> Self {
        let (now, interval) = (now.into(), Self::interval(seconds));
        Self {
            at: now.cluster + interval,
            seconds,
            wall: match now.wall == WallTime::default() {
                true => now.wall,
                false => now.wall + interval,
            },
        }
    }

    /// An interval of 0 lasts a second, so that connected subscribers get the message by every path.
    fn interval(seconds: u32) -> Duration {
        Duration::from_secs(seconds.max(1).into())
    }

    pub(crate) fn published(self) -> ClusterTime {
        ClusterTime((self.at.0).saturating_sub(u64::from(self.seconds.max(1)) * 1_000))
    }

    /// Whether its publisher's node gave it both deadlines, as from feature level 11 on.
    pub(crate) fn has_wall(self) -> bool {
        self.wall != WallTime::default()
    }

    /// Whether either clock calls it expired.
    pub(crate) fn is_over(self, now: impl Into<MessageTime>) -> bool {
        self.left(now.into()).is_zero()
    }

    /// Rounded to the nearest second, but 0 only once it is over: some receivers read 0 as "never".
    pub(crate) fn seconds_left(self, now: impl Into<MessageTime>) -> u32 {
        let left = self.left(now.into());
        if left.is_zero() {
            return 0;
        }
        let left = (left + Duration::from_millis(500)).as_secs();
        u32::try_from(left.max(1)).map_or(self.seconds, |left| left.min(self.seconds))
    }

    pub fn remaining(self, now: MessageTime) -> Remaining {
        if self.at <= now.cluster {
            Remaining::Expired
        } else if self.is_over(now) {
            Remaining::Withheld
        } else {
            Remaining::Seconds(self.seconds_left(now))
        }
    }

    pub(crate) fn left(self, now: MessageTime) -> Duration {
        let left = self.at.since(now.cluster);
        match self.published() <= now.interrupted_until && self.has_wall() {
            true => left.min(self.wall.since(now.wall)),
            false => left,
        }
    }
}

impl WithheldBound {
    pub(crate) fn add(&mut self, expiry: Expiry, now: MessageTime) {
        if expiry.remaining(now) == Remaining::Withheld {
            self.wall = self.wall.max(expiry.wall);
            self.interrupted_until = self.interrupted_until.max(now.interrupted_until);
        }
    }

    pub(crate) fn is_outdated(self, now: MessageTime) -> bool {
        now.wall < self.wall || now.interrupted_until < self.interrupted_until
    }
}

/// Without a deadline by the wall clock, the stored form is that of an `Option` of the other two fields.
mod stored_expiry {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{ClusterTime, Expiry, WallTime};

    #[derive(Serialize, Deserialize)]
    enum Stored {
        Never,
        ByClusterClock(ClusterTime, u32),
        ByBothClocks(ClusterTime, u32, WallTime),
    }

    pub(super) fn serialize<S: Serializer>(
        expiry: &Option<Expiry>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        match *expiry {
            None => Stored::Never,
            Some(Expiry {
                at,
                seconds,
                wall: WallTime(0),
            }) => Stored::ByClusterClock(at, seconds),
            Some(Expiry { at, seconds, wall }) => Stored::ByBothClocks(at, seconds, wall),
        }
        .serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Expiry>, D::Error> {
        let (at, seconds, wall) = match Stored::deserialize(deserializer)? {
            Stored::Never => return Ok(None),
            Stored::ByClusterClock(at, seconds) => (at, seconds, WallTime::default()),
            Stored::ByBothClocks(at, seconds, wall) => (at, seconds, wall),
        };
        Ok(Some(Expiry { at, seconds, wall }))
    }
}

impl<'a> BodyRef<'a> {
    /// The properties of a PUBLISH or a will that are not forwarded as they are.
    pub(crate) const NOT_FORWARDED: u64 = PropertyId::MessageExpiry.bit()
        | PropertyId::TopicAlias.bit()
        | PropertyId::SubscriptionId.bit()
        | PropertyId::WillDelay.bit();

    /// The body of a PUBLISH or a will. `scratch` takes the properties if some are removed.
    pub fn new(payload: &'a [u8], properties: Properties<'a>, scratch: &'a mut Vec<u8>) -> Self {
        Self {
            payload,
            properties: properties.without(Self::NOT_FORWARDED, scratch),
            expiry: properties.number(PropertyId::MessageExpiry),
        }
    }

    /// An owned copy that starts to wait at `now`. `shared` is the payload, if it is in shared memory already.
    #[inline]
    pub fn to_body(self, now: impl Into<MessageTime>, shared: Option<&Bytes>) -> Body {
        let has_metadata = !self.properties.is_empty() || self.expiry.is_some();
        Body {
            payload: shared.map_or_else(|| Bytes::copy_from_slice(self.payload), Bytes::clone),
            metadata: has_metadata.then(|| {
                Arc::new(Metadata {
                    properties: Bytes::copy_from_slice(self.properties),
                    expiry: self.expiry.map(|seconds| Expiry::new(now, seconds)),
                })
            }),
        }
    }

    /// As [`Body::bytes`].
    #[inline]
    pub fn bytes(self) -> usize {
        self.payload.len() + self.properties.len()
    }
}

impl<'a> From<&'a [u8]> for BodyRef<'a> {
    #[inline]
    fn from(payload: &'a [u8]) -> Self {
        Self {
            payload,
            ..Self::default()
        }
    }
}

// Debug output reaches logs, so it has only sizes.

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Body")
            .field("payload_len", &self.payload.len())
            .field("metadata", &self.metadata)
            .finish()
    }
}

impl fmt::Debug for Metadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metadata")
            .field("properties_len", &self.properties.len())
            .field("expiry", &self.expiry)
            .finish()
    }
}

impl fmt::Debug for BodyRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BodyRef")
            .field("payload_len", &self.payload.len())
            .field("properties_len", &self.properties.len())
            .field("expiry", &self.expiry)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_sent_is_what_is_left_and_never_more_than_was_published() {
        let expiry = Expiry::new(ClusterTime(60_000), 10);
        let left = |millis| expiry.seconds_left(ClusterTime(millis));
        assert_eq!(
            [0, 60_000, 60_400, 62_990, 63_010, 69_999, 70_000].map(left),
            [10, 10, 10, 7, 7, 1, 0]
        );
        assert!(!expiry.is_over(ClusterTime(69_999)) && expiry.is_over(ClusterTime(70_000)));

        let at_once = Expiry::new(ClusterTime(5), 0);
        assert!(!at_once.is_over(ClusterTime(5)));
        assert_eq!(at_once.seconds_left(ClusterTime(5)), 0);
    }

    fn time(cluster_secs: u64, wall_secs: i64, interrupted_secs: u64) -> MessageTime {
        MessageTime {
            cluster: ClusterTime(cluster_secs * 1_000),
            wall: WallTime(wall_secs * 1_000_000_000),
            interrupted_until: ClusterTime(interrupted_secs * 1_000),
        }
    }

    #[test]
    fn the_wall_clock_judges_only_after_an_interruption_and_never_extends() {
        let expiry = Expiry::new(time(100, 5_000, 0), 10);
        for (now, remaining) in [
            (time(102, 9_000, 99), Remaining::Seconds(8)),
            (time(102, 5_007, 100), Remaining::Seconds(3)),
            (time(102, 5_010, 100), Remaining::Withheld),
            (time(102, 1, 100), Remaining::Seconds(8)),
            (time(110, 1, 100), Remaining::Expired),
        ] {
            assert_eq!(expiry.remaining(now), remaining, "{now:?}");
        }
        let without_wall = Expiry::new(ClusterTime(100_000), 10);
        let now = time(102, 9_000, 100);
        assert_eq!(without_wall.remaining(now), Remaining::Seconds(8));
    }

    #[test]
    fn only_a_deadline_by_the_wall_clock_changes_the_stored_bytes() {
        let expiry = |wall| Expiry {
            at: ClusterTime(5),
            seconds: 7,
            wall: WallTime(wall),
        };
        for (expiry, bytes) in [
            (None, &[0_u8, 0][..]),
            (Some(expiry(0)), &[0, 1, 5, 7][..]),
            (Some(expiry(3)), &[0, 2, 5, 7, 6][..]),
        ] {
            let properties = Bytes::new();
            let metadata = Metadata { properties, expiry };
            let stored: Vec<u8> = postcard::serialize_with_flavor(&metadata, Vec::new()).unwrap();
            assert_eq!(stored, bytes);
            assert_eq!(postcard::from_bytes::<Metadata>(bytes).unwrap(), metadata);
        }
    }

    #[test]
    fn publishing_moves_a_deadline_only_forward() {
        let published = BodyRef {
            expiry: Some(10),
            ..BodyRef::from(&b"x"[..])
        };
        let body = published.to_body(ClusterTime(5_000), None);
        assert_eq!(body.published_at(ClusterTime(1_000)), body);
        let later = body.published_at(ClusterTime(8_000)).expiry();
        assert_eq!(later.map(|expiry| expiry.at), Some(ClusterTime(18_000)));
    }
}
