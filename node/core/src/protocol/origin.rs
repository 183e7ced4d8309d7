//! The user property by which a bridge tells another Mainstay when a message was published, by whom, and which message it is.
//!
//! The bridge offers it in CONNECT with the value [`VERSION`], and the CONNACK has a [`Response`]. Once it is accepted, each PUBLISH
//! ends with a [`SiteOrigin`]. Releases exchange these texts, so a change needs a new version.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    ids::ClientId,
    limits::CLIENT_ID_BYTES,
    protocol::codec::{Properties, Value},
    time::WallTime,
};

pub const PROPERTY: &str = "mainstay-origin";
pub const VERSION: &str = "1";

/// Where a bridge reports whether it is connected, followed by `CLIENT_ID/state`, as in Mosquitto.
pub const BRIDGE_STATES: &str = "$SYS/broker/connection/";

/// A user property of a bridge's state `1`: the seconds by which the site's clock is ahead of the center's, if over a minute either way.
pub const CLOCK_DIFFERENCE: &str = "mainstay-clock-difference";

/// The topic that a login must be allowed to publish in order to date its messages.
pub fn state_topic(client_id: &str) -> String {
    format!("{BRIDGE_STATES}{client_id}/state")
}

/// The value of the last user property named [`PROPERTY`].
pub fn find(properties: Properties<'_>) -> Option<&str> {
    let values = properties.iter().filter_map(|(_, value)| match value {
        Value::Pair(PROPERTY, text) => Some(text),
        _ => None,
    });
    values.last()
}

/// The response of a broker to the offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    /// `1 NANOSECONDS`, with the broker's wall clock.
    Accepted(WallTime),
    /// `denied`: the login is anonymous, or may not publish its [`state_topic`].
    Denied,
}

/// `NANOSECONDS SERIAL SOURCE KIND[@SENT] CLIENT_ID`, in decimal. Stored by the position of its fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteOrigin {
    pub at: WallTime,
    /// The three first fields identify the message, and are the same in its repeats.
    pub serial: u64,
    /// Separates equal serial numbers: those of a transform's results, and of sites behind a further bridge.
    pub source: u64,
    pub kind: MessageKind,
    /// The publisher's.
    pub client_id: ClientId,
    /// The milliseconds from the bridge's receipt of the CONNACK to this PUBLISH, from which the center tells its time in transit.
    #[serde(skip)]
    pub sent: Option<u64>,
}

/// Which receivers get a message. Stored by the number of its variant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MessageKind {
    #[default]
    Live,
    /// Only streams and integrations get it. If it is retained, it removes its topic's value.
    Expired,
    /// A copy of a retained value, whose time is unknown. Subscribers, groups and bridges get it.
    RetainedValue,
}

impl Response {
    pub fn parse(text: &str) -> Option<Self> {
        match text.split_once(' ') {
            Some((VERSION, clock)) => Some(Self::Accepted(WallTime(clock.parse().ok()?))),
            _ => (text == "denied").then_some(Self::Denied),
        }
    }
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Accepted(clock) => write!(f, "{VERSION} {}", clock.0),
            Self::Denied => f.write_str("denied"),
        }
    }
}

impl SiteOrigin {
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.splitn(5, ' ');
        let at = WallTime(fields.next()?.parse().ok()?);
        let (serial, source) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        let word = fields.next()?;
        let (word, sent) = match word.split_once('@') {
            Some((word, sent)) => (word, Some(sent.parse().ok()?)),
            None => (word, None),
        };
        let kind = MessageKind::ALL
            .into_iter()
            .find(|kind| kind.word() == word)?;
        let client_id = fields.next().filter(|id| id.len() <= CLIENT_ID_BYTES)?;
        Some(Self {
            at,
            serial,
            source,
            kind,
            client_id: ClientId(client_id.into()),
            sent,
        })
    }
}

impl fmt::Display for SiteOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { serial, source, .. } = self;
        let (at, kind, client_id) = (self.at.0, self.kind.word(), &self.client_id.0);
        match self.sent {
            Some(sent) => write!(f, "{at} {serial} {source} {kind}@{sent} {client_id}"),
            None => write!(f, "{at} {serial} {source} {kind} {client_id}"),
        }
    }
}

impl MessageKind {
    const ALL: [Self; 3] = [Self::Live, Self::Expired, Self::RetainedValue];

    fn word(self) -> &'static str {
        match self {
            Self::Live => "live",
            Self::Expired => "expired",
            Self::RetainedValue => "retained",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_do_not_change() {
        let origin = SiteOrigin {
            at: WallTime(17),
            serial: u64::MAX,
            source: 0,
            kind: MessageKind::Expired,
            client_id: ClientId("press 1".into()),
            sent: Some(9),
        };
        let text = "17 18446744073709551615 0 expired@9 press 1";
        assert_eq!(origin.to_string(), text);
        assert_eq!(SiteOrigin::parse(text), Some(origin));
        assert!(SiteOrigin::parse("1 2 3 retained ").is_some());
        for (response, text) in [
            (Response::Accepted(WallTime(5)), "1 5"),
            (Response::Denied, "denied"),
        ] {
            assert_eq!(response.to_string(), text);
            assert_eq!(Response::parse(text), Some(response));
        }
    }

    #[test]
    fn a_malformed_text_is_refused() {
        let long = format!("1 2 3 live {}", "c".repeat(CLIENT_ID_BYTES + 1));
        for text in [
            "",
            "1 2 3 live",
            "1 2 3 late c",
            "1 2 3 live@ c",
            "1 -2 3 live c",
            &long,
        ] {
            assert_eq!(SiteOrigin::parse(text), None, "{text}");
        }
        assert_eq!(Response::parse("2 5"), None);
    }
}
