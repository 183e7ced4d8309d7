//! Wills that wait for their Will Delay Interval. Only apply changes them.
//!
//! Each belongs to a persistent session without a connection. It is published when it is due or the session ends, and
//! discarded if the session is resumed first [MQTT-3.1.3-9].

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{
    state::{catalog::Credential, persistent_sessions::SessionNumber, replica::StoredWill},
    time::ClusterTime,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DelayedWill {
    pub(super) due: ClusterTime,
    /// The will is not published if this has been revoked by then.
    pub(super) credential: Credential,
    pub(super) will: Arc<StoredWill>,
}

/// A clone is O(1).
#[derive(Clone, Debug, Default)]
pub(super) struct DelayedWills {
    by_session: OrdMap<SessionNumber, DelayedWill>,
    by_time: OrdSet<(ClusterTime, SessionNumber)>,
}

impl DelayedWills {
    /// Returns the will that the session had before.
    pub(super) fn insert(
        &mut self,
        session: SessionNumber,
        will: DelayedWill,
    ) -> Option<DelayedWill> {
        let before = self.remove(session);
        self.by_time.insert((will.due, session));
        self.by_session.insert(session, will);
        before
    }

    pub(super) fn get(&self, session: SessionNumber) -> Option<&DelayedWill> {
        self.by_session.get(&session)
    }

    pub(super) fn remove(&mut self, session: SessionNumber) -> Option<DelayedWill> {
        let will = self.by_session.remove(&session)?;
        self.by_time.remove(&(will.due, session));
        Some(will)
    }

    /// The will that is due first.
    pub(super) fn next(&self) -> Option<(ClusterTime, SessionNumber)> {
        self.by_time.get_min().copied()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (SessionNumber, &DelayedWill)> {
        self.by_session
            .iter()
            .map(|(session, will)| (*session, will))
    }
}
