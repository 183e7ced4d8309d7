//! The limits that apply to spools: those in the settings of the nodes, and otherwise what the smallest disk can spare.
//!
//! A disk that fills lowers no limit below what is stored, since the next append would drop the difference.

use crate::{
    ids::NodeId,
    state::spools::{SpoolId, SpoolLimits, Spools},
    time::ClusterTime,
};

/// A disk's share is reported again once it has changed by this fraction.
const PRECISION: u64 = 16;

impl Spools {
    /// The largest limits that any node has, so that one node with wrong settings drops no backlog.
    pub fn limits(&self) -> SpoolLimits {
        let by_disk = self.disk_limits.unwrap_or_default();
        // A limit of the cluster that is set above the disk's share raises the unset ones with it.
        let complete =
            |own: &SpoolLimits| own.or(by_disk.largest(SpoolLimits::of_share(own.cluster_bytes)));
        let largest = self.limits.values().map(complete);
        largest.reduce(SpoolLimits::largest).unwrap_or(by_disk)
    }

    /// Whether a node has reported its disk, which needs feature level 11.
    pub(crate) fn follows_disks(&self) -> bool {
        self.disk_limits.is_some()
    }

    pub(crate) fn limits_of(&self, node: NodeId) -> Option<SpoolLimits> {
        self.limits.get(&node).copied()
    }

    /// `None` forgets the node. `stored` are the bytes of the log that has the most.
    pub(crate) fn set_limits(&mut self, node: NodeId, limits: Option<SpoolLimits>, stored: u64) {
        self.change_limits(stored, |spools| match limits {
            Some(limits) => _ = spools.limits.insert(node, limits),
            None => {
                spools.limits.remove(&node);
                spools.disk_shares.remove(&node);
            }
        });
    }

    pub(crate) fn set_disk_share(&mut self, node: NodeId, share: u64, stored: u64) {
        self.change_limits(stored, |spools| _ = spools.disk_shares.insert(node, share));
    }

    /// Whether a report would change much: the node's share, or a limit that a backlog has kept above the disks' until it shrank.
    pub(crate) fn is_disk_share_due(&self, node: NodeId, share: u64, stored: u64) -> bool {
        let differs = |old: u64, new: u64| old.abs_diff(new) > old / PRECISION;
        let known = self.disk_shares.get(&node);
        let limits = (self.disk_limits).zip(self.limits_from_disks(self.limits(), stored));
        known.is_none_or(|known| differs(*known, share))
            || limits.is_some_and(|(old, new)| differs(old.spool_bytes, new.spool_bytes))
    }

    fn change_limits(&mut self, stored: u64, change: impl FnOnce(&mut Self)) {
        let (before, followed_disks) = (self.limits(), self.follows_disks());
        change(self);
        self.disk_limits = self.limits_from_disks(before, stored).or(self.disk_limits);
        if self.limits() != before || self.follows_disks() != followed_disks {
            self.review_all_held();
            let streams = self
                .partitions
                .range(SpoolId::of_integration(0).to_stream().partition()..);
            for (id, _) in streams {
                self.retention.set(id.spool, ClusterTime(0));
            }
        }
        self.release_held();
    }

    fn limits_from_disks(&self, before: SpoolLimits, stored: u64) -> Option<SpoolLimits> {
        let share = self.disk_shares.values().min()? / self.logs();
        // The margin is for what a data group has stored since its last report.
        let kept = before.at_most(stored.saturating_add(stored / PRECISION));
        Some(SpoolLimits::of_share(share).largest(kept))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ids::{FolderId, LogPosition, ResourceId, SpaceId},
        state::spools::{AtLimit, Block, PartitionId, SpoolLogin, SpoolOwners},
    };

    const MIB: u64 = 1 << 20;
    const UNSET: SpoolLimits = SpoolLimits {
        spool_bytes: SpoolLimits::UNSET,
        space_bytes: SpoolLimits::UNSET,
        cluster_bytes: SpoolLimits::UNSET,
    };

    fn with_disks(shares: &[u64]) -> Spools {
        let mut spools = Spools::default();
        for (node, share) in (1..).map(NodeId).zip(shares) {
            spools.set_limits(node, Some(UNSET), 0);
            spools.set_disk_share(node, share * MIB, 0);
        }
        spools
    }

    #[test]
    fn unset_limits_follow_the_smallest_disk_until_its_node_is_forgotten() {
        let mut spools = with_disks(&[80_000, 400, 20_000]);
        assert_eq!(spools.limits(), SpoolLimits::of_share(400 * MIB));
        spools.set_limits(NodeId(2), None, 0);
        assert_eq!(spools.limits(), SpoolLimits::of_share(20_000 * MIB));
    }

    #[test]
    fn a_setting_replaces_only_its_own_limit_unless_it_raises_that_of_the_cluster() {
        let with = |own| {
            let mut spools = with_disks(&[400]);
            spools.set_limits(NodeId(1), Some(own), 0);
            let limits = spools.limits();
            [limits.spool_bytes, limits.space_bytes, limits.cluster_bytes].map(|bytes| bytes / MIB)
        };
        let cluster = |mib| SpoolLimits {
            cluster_bytes: mib * MIB,
            ..UNSET
        };
        let spool_bytes = MIB;
        assert_eq!(
            with(SpoolLimits {
                spool_bytes,
                ..UNSET
            }),
            [1, 400, 500]
        );
        assert_eq!(with(cluster(8)), [300, 400, 8]);
        assert_eq!(with(cluster(800)), [600, 800, 800]);
    }

    #[test]
    fn a_filling_disk_drops_nothing_and_its_limit_applies_once_the_backlog_has_shrunk() {
        let (mut spools, node) = (with_disks(&[64]), NodeId(1));
        let id = SpoolId(LogPosition(1)).partition();
        spools.create(id, SpaceId::Broker(ResourceId::from_random([1; 17])));
        let block = Block {
            data: vec![0; MIB as usize].into(),
            records: 1,
            time: ClusterTime(0),
        };
        for _ in 0..32 {
            spools.append(id, &block, AtLimit::DropOldest);
        }
        let stored = spools.sealed_bytes() + spools.open_bytes();
        assert!(!spools.is_disk_share_due(node, 62 * MIB, stored));
        assert!(spools.is_disk_share_due(node, 8 * MIB, stored));

        spools.set_disk_share(node, 8 * MIB, stored);
        assert_eq!(spools.append(id, &block, AtLimit::DropOldest).dropped, 0);
        assert!(!spools.is_disk_share_due(node, 8 * MIB, 2 * stored));
        spools.set_disk_share(node, 8 * MIB, 2 * stored);
        assert!(
            spools.limits().spool_bytes < 35 * MIB,
            "storing raises none"
        );

        assert!(spools.is_disk_share_due(node, 8 * MIB, MIB));
        spools.set_disk_share(node, 8 * MIB, MIB);
        assert_eq!(spools.limits(), SpoolLimits::of_share(8 * MIB));
    }

    fn fill(spools: &mut Spools, id: PartitionId, space: u8, mib: u64, at_limit: AtLimit) {
        if spools.partition(id).is_none() {
            spools.create(id, SpaceId::Broker(ResourceId::from_random([space; 17])));
        }
        let block = Block {
            data: vec![0; MIB as usize].into(),
            records: 1,
            time: ClusterTime(0),
        };
        for _ in 0..mib {
            spools.append_evicting(id, &block, at_limit, &Owners);
        }
    }

    /// The spools of integrations hold, and those of groups drop.
    struct Owners;

    impl SpoolOwners for Owners {
        fn tenant(&self, _: SpoolId, _: &SpaceId) -> Option<FolderId> {
            None
        }

        fn login(&self, _: SpoolId) -> SpoolLogin {
            SpoolLogin::Space
        }

        fn holds(&self, _: &SpaceId, spool: SpoolId) -> bool {
            spool.is_of_integration()
        }
    }

    #[test]
    fn backlogs_that_fill_a_shared_limit_can_drain_past_a_few_rejected_messages() {
        let mut spools = with_disks(&[64]);
        let [one, other] = [2, 4].map(SpoolId::of_integration);
        for spool in [one, other] {
            fill(
                &mut spools,
                spool.partition(),
                1,
                33,
                AtLimit::HoldPublishers,
            );
        }
        assert!(spools.held().contains(&other.partition()));
        let dead_letters = one.dead_letters().partition();
        fill(&mut spools, dead_letters, 1, 3, AtLimit::HoldPublishers);
        assert!(!spools.held().contains(&dead_letters));
        fill(&mut spools, dead_letters, 1, 2, AtLimit::HoldPublishers);
        assert!(spools.held().contains(&dead_letters));
    }

    #[test]
    fn many_small_backlogs_exceed_the_limit_of_the_cluster_by_a_quarter_at_most() {
        let mut spools = with_disks(&[64]);
        for number in 0..100 {
            let id = SpoolId(LogPosition(number.into())).partition();
            fill(&mut spools, id, number, 3, AtLimit::DropOldest);
        }
        assert!(spools.sealed_bytes() + spools.open_bytes() <= 101 * MIB);
    }

    #[test]
    fn backlogs_that_hold_cost_a_small_backlog_of_another_space_nothing() {
        let mut spools = with_disks(&[64]);
        for number in 1..=3 {
            let id = SpoolId::of_integration(number.into()).partition();
            fill(&mut spools, id, number, 34, AtLimit::HoldPublishers);
        }
        let small = SpoolId(LogPosition(1)).partition();
        fill(&mut spools, small, 4, 2, AtLimit::DropOldest);
        assert_eq!(spools.partition(small).unwrap().pending(), 2);
    }

    #[test]
    fn removing_a_setting_lowers_no_limit_below_what_is_stored() {
        let mut spools = with_disks(&[8]);
        spools.set_limits(NodeId(1), Some(SpoolLimits::default()), 0);
        spools.set_limits(NodeId(1), Some(UNSET), 160 * MIB);
        assert_eq!(spools.limits().spool_bytes, 170 * MIB);
    }
}
