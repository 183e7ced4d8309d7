//! Data groups: further Raft groups, each of which stores one partition of every partitioned spool.
//!
//! The metadata log has [`DataGroups`]: the groups, their replicas, the layout of each spool and what the groups have
//! reported. A group's own log has a [`Store`] and the partitions. Both are parts of a `Replica`, so that there is one kind of
//! snapshot. The metadata state changes a store only through its [`Relay`], and learns of it only by a [`StoreReport`].

#[expect(
    clippy::module_inception,
    reason = "a file has the name of its one main type"
)]
mod data_groups;
mod edit;
mod layout;
mod loss;
mod relay;
mod remaining_keys;
mod replicas;
mod report;
mod store;

pub use data_groups::GroupOrigin;
pub use data_groups::{DataGroup, DataGroups, Record, RemotePartition};
pub use edit::DataGroupEdit;
pub use layout::{Layout, Switch};
pub use loss::{Loss, LossCause};
pub use relay::{PartitionPolicy, Relay, Relayed};
pub(crate) use remaining_keys::KeyReports;
pub use remaining_keys::{RemainingKeys, SwitchRole};
pub use replicas::{DataGroupId, GroupMembers, GroupReplica, ReplicaEdit, ReplicaId, Replicas};
pub use report::{PartitionStatus, StoreDrops, StoreReport};
pub use store::{Store, StoreRecord, StoredPartition};
