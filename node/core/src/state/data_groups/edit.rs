//! The commands of the metadata log that concern data groups.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    ids::{LogPosition, NodeId},
    state::{
        data_groups::{DataGroupId, RemainingKeys, ReplicaEdit, StoreReport},
        spools::SpoolId,
    },
};

/// New variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DataGroupEdit {
    /// Sets the number of groups to that of the elements. Each has the nodes of its group, if that does not exist yet. A surplus
    /// group is deleted once it has no partition.
    SetGroups(Vec<Vec<NodeId>>),
    Replica {
        group: DataGroupId,
        node: NodeId,
        edit: ReplicaEdit,
    },
    Report(StoreReport),
    /// Every group reports at once.
    RequestReports,
    /// The proposer's replica is retiring, and it has stopped its consumers.
    Resign(DataGroupId),
    BeginSwitch(BTreeSet<SpoolId>),
    /// The proposer has no append in flight from before the switch that began here.
    ConfirmSwitch(LogPosition),
    CancelSwitch(LogPosition),
    /// From feature level 9 on, as all that follow.
    RemainingKeys(RemainingKeys),
    /// A group without a quorum continues under a new ID, on one node, from that node's replica of `source` or else empty.
    Recover {
        group: DataGroupId,
        node: NodeId,
        source: Option<DataGroupId>,
    },
}

impl DataGroupEdit {
    /// About how many bytes it takes in an entry.
    pub fn bytes(&self) -> usize {
        match self {
            Self::SetGroups(groups) => groups.iter().map(|nodes| nodes.len() * 10).sum(),
            Self::Report(report) => 256 + report.partitions.len() * 80,
            Self::BeginSwitch(spools) => spools.len() * 10,
            Self::RemainingKeys(remaining) => 32 + remaining.keys.len() * 10,
            _ => 0,
        }
    }
}
