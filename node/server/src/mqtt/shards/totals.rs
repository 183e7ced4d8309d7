//! The traffic of this node, for the API's statistics; `traffic_history` counts it.

use std::collections::BTreeMap;

use mainstay_proto::mainstay::v1::{DiscardedMessages, TrafficSample};

use super::{handle::Shards, traffic_history::Totals};

impl Shards {
    pub async fn totals(&self) -> Totals {
        self.traffic().history().totals()
    }

    /// The last 15 minutes, oldest first.
    pub fn history(&self) -> Vec<TrafficSample> {
        self.traffic().history().rates()
    }

    /// The messages dropped in the last 15 minutes, by the label of their reason.
    pub fn recent_drops(&self) -> BTreeMap<String, u64> {
        self.traffic().history().recent_drops()
    }

    /// The stored messages that were discarded in the last 15 minutes.
    pub fn recent_discards(&self) -> Vec<DiscardedMessages> {
        self.traffic().history().recent_discards()
    }
}
