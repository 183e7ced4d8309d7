//! Continues a data group that has lost its quorum, from one of its replicas or from nothing.
//!
//! The group gets a new ID, so no node proposes to its old replicas or takes their reports, even if a majority of them returns.

use std::collections::BTreeMap;

use crate::{
    ids::{Index, NodeId},
    state::{
        data_groups::{DataGroupId, GroupOrigin, Relayed, ReplicaEdit, Replicas},
        replica::{Effect, FeatureLevel, Replica, apply::CommandContext},
    },
};

/// The lost replicas may have given out further offsets. Progress that is still on its way, and message IDs, refer to those. So a
/// group continues this far beyond its survivor, and at least at its new ID times this: an abandoned group has no survivor.
const SKIPPED_OFFSETS: u64 = 1 << 32;

impl Replica {
    pub(super) fn recover_data_group(
        &mut self,
        step: &mut CommandContext<'_>,
        id: DataGroupId,
        node: NodeId,
        source: Option<DataGroupId>,
    ) -> bool {
        let lost = self
            .data_groups
            .get(id)
            .filter(|group| !self.is_available(group));
        let Some(number) = lost
            .filter(|_| self.level >= FeatureLevel::RELEASE_0_5)
            .map(|group| group.number)
        else {
            return false;
        };
        let groups = &mut self.data_groups;
        groups.totals.created += 1;
        let new = DataGroupId(groups.totals.created);
        let mut former = groups
            .origins
            .remove(&id)
            .map(|origin| origin.former)
            .unwrap_or_default();
        former.push(id);
        groups.origins.insert(new, GroupOrigin { former, source });
        // Nodes number their appends to the group again, so they could not tell which of them precede the switch.
        groups.switch = None;
        if let Some(group) = groups.group_mut(number) {
            (group.id, group.reported, group.is_disk_full) = (new, Index(0), false);
            group.replicas = Replicas::default();
            group.replicas.edit(node, ReplicaEdit::Add);
            group.relay.push(Relayed::Report);
            // Its consumer resigns, so that its last reports precede the start of the next one.
            group.consumer_since = u64::MAX;
        }
        self.assign_consumers(step.effects);
        step.effects.push(Effect::DataGroupChanged);
        true
    }

    /// Makes this store, which no node runs, the first state of a recovered group. It counts what it lacks as dropped, and gets the
    /// partitions, limits and nodes of `metadata`, since the relay that it has missed may be trimmed. Returns that count.
    pub fn continue_as(&mut self, id: DataGroupId, metadata: &Self) -> u64 {
        let Some(group) = metadata.data_groups.get(id) else {
            return 0;
        };
        let own = metadata
            .data_groups
            .partitions()
            .filter(|(id, _)| id.number == group.number);
        let own: BTreeMap<_, _> = own.map(|(id, known)| (id, known.clone())).collect();
        let found: BTreeMap<_, _> = self.store.statuses(&self.spools).collect();
        self.store.dropped = self.store.dropped.at_least(group.dropped);
        let counted = self.store.dropped.damaged;
        // After a recovery that failed, the reports count what this store still has as dropped.
        let is_reported = metadata.data_groups.former_ids(id).len() == 1;
        for (id, known) in &own {
            self.apply_relayed(
                &Relayed::SetPolicy(*id, known.policy.clone()),
                &mut Vec::new(),
            );
            // They would follow the later messages of their keys, such as a will.
            if found
                .get(id)
                .is_some_and(|copy| is_reported && known.status.supersedes(copy))
                && let Some(end) = self.spools.partition(*id).map(|copy| copy.next_offset())
            {
                self.spools
                    .complete(*id, std::slice::from_ref(&(id.first_offset()..end)));
            }
            let floor = id.first_offset() + u64::from(group.id.0 as u16) * SKIPPED_OFFSETS;
            self.spools
                .skip_offsets(*id, |next| floor.max(next + SKIPPED_OFFSETS));
            let lost = known.status.missing_in(found.get(id));
            self.store.dropped.damaged += lost;
            if let Some(stored) = self.store.partitions.get_mut(id) {
                stored.completed = stored.completed.max(known.status.completed);
                stored.delivered = stored.delivered.max(known.status.delivered);
                stored.dropped = stored.dropped.max(known.status.dropped) + lost;
            }
        }
        self.finish_relay(group, &own, Relayed::Limits(metadata.spools.limits()));
        for id in self.store.partitions.keys().copied().collect::<Vec<_>>() {
            if !own.contains_key(&id) {
                self.spools.remove(id);
                self.store.partitions.remove(&id);
            } else if metadata.data_groups.layout(id.spool).former == Some(id.generation()) {
                self.apply_relayed(&Relayed::Close(id), &mut Vec::new());
            }
        }
        let running = || metadata.nodes().filter_map(|node| node.incarnation);
        self.store.relayed = group.relay.end();
        self.store.sequences = running().map(|incarnation| (incarnation, 0_u64)).collect();
        self.store.fences = running()
            .map(|incarnation| (incarnation, group.relay.end().saturating_sub(1)))
            .collect();
        self.store.dropped.damaged - counted
    }
}
