//! How the forwarding of an integration goes. All structs are stored by the position of their fields.

use std::{ops::Range, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    ids::Incarnation,
    state::spools::{Block, SpoolId},
    time::WallTime,
};

/// Replicated, so that every node can show it and a failover keeps it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IntegrationStatus {
    /// The running incarnation that forwards. It changes only when that incarnation ends, so there are never two.
    pub owner: Option<Incarnation>,
    pub health: Health,
    /// The next three count messages since the integration was created.
    pub delivered: u64,
    pub dead_lettered: u64,
    /// At a limit of the backlog or of the dead letters.
    pub dropped: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// A request is being retried, or the target is unreachable.
    pub is_failing: bool,
    /// With the time at which it first occurred. It stays after the target has recovered.
    pub last_error: Option<(WallTime, Arc<str>)>,
}

/// What the owner of an integration has achieved since its last report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardingReport {
    pub spool: SpoolId,
    /// Refused unless this incarnation proposes it and still owns the integration.
    pub owner: Incarnation,
    /// Confirmed by the target, or in `dead_letters`.
    pub done: Vec<Range<u64>>,
    pub dead_letters: Option<Block>,
    /// If it has changed.
    pub health: Option<Health>,
}

impl ForwardingReport {
    /// About how many bytes it takes in an entry.
    pub fn bytes(&self) -> usize {
        let error = self
            .health
            .as_ref()
            .and_then(|health| health.last_error.as_ref());
        self.done.len() * 20
            + self
                .dead_letters
                .as_ref()
                .map_or(0, |block| block.data.len())
            + error.map_or(0, |(_, text)| text.len())
    }
}
