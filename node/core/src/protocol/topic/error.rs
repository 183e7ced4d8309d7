//! Why a text is no topic name or no topic filter.

use crate::limits::TOPIC_BYTES;

/// Why a text was refused. It does not hold the text, which may be long and come from a stranger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Error {
    /// Without a character [MQTT-4.7.3-1].
    #[error("topic is empty")]
    Empty,
    #[error("topic of {len} bytes exceeds the limit of {TOPIC_BYTES}")]
    TooLong {
        /// Its length, in bytes.
        len: usize,
    },
    /// With U+0000 in it [MQTT-4.7.3-2].
    #[error("topic has a null character")]
    NullCharacter,
    /// A topic name with `+` or `#` in it [MQTT-4.7.1-1].
    #[error("topic name has a wildcard")]
    Wildcard,
    /// `#` beside other characters of its level, or not in the last level [MQTT-4.7.1-2].
    #[error("# must occupy the entire last level")]
    HashPlacement,
    /// `+` beside other characters of its level [MQTT-4.7.1-3].
    #[error("+ must occupy an entire level")]
    PlusPlacement,
}

impl Error {
    /// The rule of the standard that is broken.
    #[must_use]
    pub const fn rule(&self) -> &'static str {
        match self {
            Self::Empty => "MQTT-4.7.3-1",
            Self::TooLong { .. } => "broker limit",
            Self::NullCharacter => "MQTT-4.7.3-2",
            Self::Wildcard => "MQTT-4.7.1-1",
            Self::HashPlacement => "MQTT-4.7.1-2",
            Self::PlusPlacement => "MQTT-4.7.1-3",
        }
    }
}
