//! Which generations a spool has, and the switch from one to the next. The structs are stored by the position of their fields.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Incarnation, LogPosition},
    state::spools::{Generation, PartitionId, SpoolId},
};

/// The default is a spool that is not partitioned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// Takes new records.
    pub current: Generation,
    /// Takes none, and has some left.
    pub former: Option<Generation>,
}

/// Spools that get their next generation. No node appends to them meanwhile: one that lags could otherwise put a device's later
/// message into the earlier generation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switch {
    pub began: LogPosition,
    pub spools: BTreeSet<SpoolId>,
    /// The incarnations that may still have appends in flight.
    pub unconfirmed: BTreeSet<Incarnation>,
}

impl Layout {
    /// The oldest generation with records. Consumers read it first, which keeps each key in order.
    pub fn consumed(self) -> Generation {
        self.former.unwrap_or(self.current)
    }

    /// Oldest first.
    pub(crate) fn partitions(self, spool: SpoolId) -> impl Iterator<Item = PartitionId> {
        let generations = self.former.into_iter().chain([self.current]);
        generations.flat_map(move |generation| generation.ids(spool))
    }
}
