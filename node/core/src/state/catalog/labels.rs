//! What the labels of a registry or broker select.

use std::time::Duration;

use crate::{
    ids::SpaceId,
    limits::labels::{GROUP_ACK_TIMEOUT_LABEL, PARTITIONED, SPOOLS_LABEL, parse_ack_timeout},
    state::catalog::Catalog,
};

impl Catalog {
    /// Whether the spools of this space are to be partitioned over the data groups.
    pub fn partitions_spools(&self, space: &SpaceId) -> bool {
        let label = self
            .get(&space.id())
            .and_then(|space| space.settings.labels.get(SPOOLS_LABEL));
        label.is_some_and(|value| &**value == PARTITIONED)
    }

    /// How long a member of a group may take to acknowledge its oldest message, if the space sets it.
    pub fn group_ack_timeout(&self, space: &SpaceId) -> Option<Duration> {
        let labels = &self.get(&space.id())?.settings.labels;
        parse_ack_timeout(labels.get(GROUP_ACK_TIMEOUT_LABEL)?)
    }
}
