//! Nodes of other clusters that this node has met recently, for the warnings of `cluster status`.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use mainstay_core::time::Moment;

use crate::runtime::tasks::clock;

/// A leader probes its seeds every few seconds, so an entry that is not refreshed in this time is out of date.
const EXPIRES_AFTER: Duration = Duration::from_secs(10);
/// The nodes of a full cluster. Further ones are ignored.
const MAX_ENTRIES: usize = 64;

/// A node of another cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ForeignNode {
    /// It refused a call of this node.
    Called { name: String, address: String },
    /// This node refused its call.
    Caller { name: String, cluster: String },
}

/// When each was last met.
#[derive(Debug, Default)]
pub(crate) struct ForeignNodes(Mutex<BTreeMap<ForeignNode, Moment>>);

impl ForeignNodes {
    pub(crate) fn insert(&self, node: ForeignNode) {
        let now = clock::now();
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, met| now.since(*met) < EXPIRES_AFTER);
        if all.len() < MAX_ENTRIES || all.contains_key(&node) {
            all.insert(node, now);
        }
    }

    pub(crate) fn recent(&self) -> Vec<ForeignNode> {
        let now = clock::now();
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = all
            .iter()
            .filter(|(_, met)| now.since(**met) < EXPIRES_AFTER);
        recent.map(|(node, _)| node.clone()).collect()
    }
}
