//! Which commands, records and results of apply a cluster uses while it is upgraded node by node.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::state::replica::Error;

/// What the nodes of a cluster have agreed to use. It is part of the replicated state and only rises.
///
/// At a level a node writes only what the builds of that level read, and an entry gives the same state on all of
/// them. A new [`super::Command`], a new record of a snapshot or a changed result of apply therefore waits for a level
/// of its own. Once the level has risen, builds that do not know it cannot read the log any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// What release 0.1.0 reads and writes.
    pub const FIRST: Self = Self(1);
    /// [`super::Command::RaiseLevel`] and the cluster's clock ([`super::Command::AdvanceClock`]).
    pub const CLOCK: Self = Self(2);
    /// Limits of each space ([`super::Command::LimitSpaces`]), and when resources were made, so that
    /// one that gets the ID of a deleted one does not show what that did.
    pub(crate) const SPACES: Self = Self(3);
    /// Limits of persistent sessions that exist already ([`super::Command::LimitSessions`]).
    pub(crate) const SESSION_LIMITS: Self = Self(4);
    /// Texts of certificates as their owners wrote them ([`crate::state::catalog::CertificateText`]).
    pub const CERTIFICATE_TEXTS: Self = Self(5);
    /// Members that leave or are removed ([`super::Command::RemoveMember`]), and slots that are given again.
    pub const MEMBERS: Self = Self(6);
    /// MQTT 5: message properties and expiry, subscription options, session terms and delayed wills. Also larger send
    /// windows and broker payloads, spools, shared subscriptions, integrations, presence and
    /// [`super::Command::EndSession`].
    pub const MQTT5: Self = Self(7);
    /// Everything that release 0.4.0 adds to the log, to snapshots and to the results of apply.
    pub const RELEASE_0_4: Self = Self(8);
    /// Everything that release 0.5.0 adds to the log, to snapshots and to the results of apply.
    pub const RELEASE_0_5: Self = Self(9);
    /// Everything that release 0.6.0 adds to the log, to snapshots and to the results of apply.
    pub const RELEASE_0_6: Self = Self(10);
    /// Everything that release 0.7.0 adds to the log, to snapshots and to the results of apply.
    pub const RELEASE_0_7: Self = Self(11);
    /// The newest that this build knows.
    pub const NEWEST: Self = Self::RELEASE_0_7;

    /// Whether this build can go on at this level.
    ///
    /// # Errors
    /// [`Error::UnknownLevel`]: only a newer one can.
    pub fn check(self) -> Result<(), Error> {
        if self > Self::NEWEST {
            return Err(Error::UnknownLevel {
                found: self.0,
                newest: Self::NEWEST.0,
            });
        }
        Ok(())
    }

    /// The first version whose program knows this level; `None` of levels that this build does not know.
    pub fn since(self) -> Option<&'static str> {
        match self.0 {
            0 | 1 => Some("0.1.0"),
            2..=6 => Some("0.2.0"),
            7 => Some("0.3.0"),
            8 => Some("0.4.0"),
            9 => Some("0.5.0"),
            10 => Some("0.6.0"),
            11 => Some("0.7.0"),
            _ => None,
        }
    }

    /// The level after this one.
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_level_has_the_version_that_brought_it() {
        for level in 1..=FeatureLevel::NEWEST.0 {
            assert!(FeatureLevel(level).since().is_some(), "level {level}");
        }
        assert_eq!(FeatureLevel::NEWEST.next().since(), None);
    }
}
