//! Whether devices are online, since when, and why not.
//!
//! Whether a device is online follows from the session owners alone, at every feature level. From level 7 on, apply also
//! records each device's last change (`apply/presence.rs`), which supplies the time and the reason.

use std::fmt::Write;

use serde::{Deserialize, Serialize};

use crate::{state::integrations::DisconnectReason, time::WallTime};

pub(super) const TOPIC_HEAD: &str = "$presence/";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Presence {
    pub is_online: bool,
    /// Of the last change, by the clock of the node that proposed it.
    pub time: Option<WallTime>,
    /// Why the last connection ended. `None` while online, or if no disconnect is recorded.
    pub disconnect: Option<DisconnectReason>,
}

impl Presence {
    /// `connected`, or the label of the disconnect reason.
    pub fn reason(&self) -> Option<&'static str> {
        match self.is_online {
            true => Some("connected"),
            false => self.disconnect.map(DisconnectReason::label),
        }
    }

    /// Appends `"online":…,` and the known ones of `"PREFIXtime":…,` and `"PREFIXreason":…,` to a JSON object.
    pub fn write_json_fields(&self, prefix: &str, json: &mut String) {
        // Writing to a string does not fail, and no value needs escaping.
        let _ = write!(json, "\"online\":{},", self.is_online);
        if let Some(time) = self.time {
            let _ = write!(json, "\"{prefix}time\":\"{}\",", time.rfc3339());
        }
        if let Some(reason) = self.reason() {
            let _ = write!(json, "\"{prefix}reason\":\"{reason}\",");
        }
    }
}

/// A device's last change. Stored by the position of its fields and variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PresenceChange {
    /// 0 if no node had reported its wall clock yet.
    pub(super) at: WallTime,
    pub(super) to: PresenceState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PresenceState {
    Online {
        /// It has had several connections at once since it came online; see [`super::Effect::DeviceOffline`].
        had_several: bool,
    },
    Offline(DisconnectReason),
}

impl PresenceChange {
    pub(super) fn to_presence(self) -> Presence {
        let disconnect = match self.to {
            PresenceState::Online { .. } => None,
            PresenceState::Offline(reason) => Some(reason),
        };
        Presence {
            is_online: disconnect.is_none(),
            time: (self.at != WallTime::default()).then(|| self.at.cut_to_millis()),
            disconnect,
        }
    }
}
