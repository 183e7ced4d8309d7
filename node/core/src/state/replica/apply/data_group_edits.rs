//! Data groups are created and deleted, get their consumers, and report.

use std::sync::Arc;

use crate::{
    ids::{Incarnation, Index, NodeId},
    protocol::reason::DropReason,
    state::{
        data_groups::{
            DataGroup, DataGroupEdit, DataGroupId, PartitionStatus, Relay, Relayed,
            RemotePartition, ReplicaEdit, Replicas, StoreDrops, StoreReport,
        },
        discards::Discard,
        replica::{Effect, FeatureLevel, Outcome, Replica, apply::CommandContext},
        spools::{Generation, PartitionId, SpoolId},
    },
};

impl Replica {
    pub(super) fn edit_data_groups(
        &mut self,
        step: &mut CommandContext<'_>,
        edit: &DataGroupEdit,
    ) -> Outcome {
        let is_changed = self.level >= FeatureLevel::RELEASE_0_4
            && match edit {
                DataGroupEdit::SetGroups(groups) => self.set_data_groups(step, groups),
                DataGroupEdit::Replica { group, node, edit } => {
                    self.change_data_group(step, *group, |group| group.replicas.edit(*node, *edit))
                }
                DataGroupEdit::Report(report) => self.apply_report(step, report),
                DataGroupEdit::RequestReports => {
                    // The relay of a group without a quorum would grow with every request.
                    let available = self
                        .data_groups
                        .iter()
                        .filter(|group| self.is_available(group));
                    for number in available.map(|group| group.number).collect::<Vec<_>>() {
                        self.data_groups.relay(number, Relayed::Report);
                    }
                    true
                }
                DataGroupEdit::Resign(group) => {
                    let own = step.incarnation;
                    self.change_data_group(step, *group, |group| {
                        group
                            .consumer
                            .take_if(|consumer| *consumer == own)
                            .is_some()
                    })
                }
                DataGroupEdit::BeginSwitch(spools) => self.begin_switch(step.position, spools),
                DataGroupEdit::ConfirmSwitch(began) => {
                    self.data_groups
                        .switch()
                        .is_some_and(|switch| switch.began == *began)
                        && self.confirm_switch(step.incarnation, step.effects)
                }
                DataGroupEdit::RemainingKeys(report) => self.set_remaining_keys(step, report),
                DataGroupEdit::Recover {
                    group,
                    node,
                    source,
                } => self.recover_data_group(step, *group, *node, *source),
                DataGroupEdit::CancelSwitch(began) => self
                    .data_groups
                    .switch
                    .take_if(|switch| switch.began == *began)
                    .is_some(),
            };
        match is_changed {
            true => Outcome::Done(step.position),
            false => Outcome::Unchanged,
        }
    }

    /// Tells the stores what follows from the effects of a command, which start at `first`. So no other command needs to know of
    /// data groups.
    #[inline]
    pub(super) fn follow_effects(&mut self, first: usize, effects: &mut Vec<Effect>) {
        self.review_holding_groups(first, effects);
        if !self.data_groups.is_unused() {
            self.relay_effects(first, effects);
        }
    }

    /// The limits of spools may have changed.
    pub(super) fn relay_limits(&mut self) {
        let limits = self.spools.limits();
        if !self.data_groups.groups.is_empty()
            && std::mem::replace(&mut self.data_groups.totals.limits, limits) != limits
        {
            self.data_groups.relay_to_all(&Relayed::Limits(limits));
        }
    }

    /// The end of an incarnation, which must precede the wills of its clients in the relay.
    pub(super) fn relay_node_down(&mut self, incarnation: Incarnation) {
        self.data_groups
            .relay_to_all(&Relayed::NodeDown(incarnation));
    }

    /// The records of a partition that is being deleted, if its group is surplus: that may be deleted with it, and never report them.
    pub(super) fn count_in_advance(&mut self, id: PartitionId) -> u64 {
        let is_surplus =
            id.number >= self.data_groups.count() && self.level >= FeatureLevel::RELEASE_0_5;
        let known = self.data_groups.partition(id).filter(|_| is_surplus);
        let messages = known.map_or(0, |known| known.status.backlog.messages);
        if messages > 0
            && let Some(group) = self.data_groups.group_mut(id.number)
        {
            group.dropped.spool_deleted += messages;
        }
        messages
    }

    pub(super) fn delete_surplus_groups(&mut self, effects: &mut Vec<Effect>) {
        while let Some(&(number, _)) = self.data_groups.groups.get_max()
            && number >= self.data_groups.count()
            && self
                .data_groups
                .partitions()
                .all(|(id, _)| id.number != number)
        {
            if let Some(group) = self.data_groups.groups.remove(&number) {
                self.data_groups.origins.remove(&group.id);
            }
            effects.push(Effect::DataGroupChanged);
        }
    }

    fn relay_effects(&mut self, first: usize, effects: &mut Vec<Effect>) {
        let mut has_catalog_changed = false;
        for at in first..effects.len() {
            match effects[at] {
                Effect::NodeUp { incarnation, .. } => {
                    self.data_groups.relay_to_all(&Relayed::NodeUp(incarnation));
                    self.assign_consumers(effects);
                }
                Effect::NodeDown { incarnation, .. } => {
                    self.confirm_switch(incarnation, effects);
                    self.assign_consumers(effects);
                }
                Effect::GroupChanged(spool) | Effect::IntegrationChanged(spool) => {
                    self.update_partitions(spool, effects)
                }
                Effect::SpoolChanged(spool) => self.finish_generation(spool, effects),
                // From feature level 11 on, the edit itself calls `update_partitions_of`.
                Effect::Catalog { .. } => {
                    has_catalog_changed = self.level < FeatureLevel::RELEASE_0_7
                }
                _ => {}
            }
        }
        if has_catalog_changed {
            let spools: Vec<SpoolId> = self.data_groups.layouts().map(|(spool, _)| spool).collect();
            for spool in spools {
                self.update_partitions(spool, effects);
            }
        }
    }

    fn set_data_groups(&mut self, step: &mut CommandContext<'_>, groups: &[Vec<NodeId>]) -> bool {
        let count = u16::try_from(groups.len()).unwrap_or(u16::MAX);
        // A surplus group that the leader meant to keep may have been deleted since.
        let lacks_nodes = (0..count).zip(groups).any(|(number, nodes)| {
            nodes.is_empty() && !self.data_groups.groups.contains_key(&number)
        });
        if count == self.data_groups.count() || count > Generation::MAX_PARTITIONS || lacks_nodes {
            return false;
        }
        self.data_groups.totals.count = count;
        // It would end in groups that are not founded yet.
        self.data_groups.switch = None;
        for (number, nodes) in (0..).zip(groups) {
            if !self.data_groups.groups.contains_key(&number) {
                self.create_data_group(number, nodes);
            }
        }
        self.delete_surplus_groups(step.effects);
        step.effects.push(Effect::DataGroupChanged);
        true
    }

    fn create_data_group(&mut self, number: u16, nodes: &[NodeId]) {
        let (mut replicas, mut relay, limits) =
            (Replicas::default(), Relay::default(), self.spools.limits());
        for node in nodes {
            replicas.edit(*node, ReplicaEdit::Add);
        }
        relay.push(Relayed::Limits(limits));
        for incarnation in self.nodes().filter_map(|node| node.incarnation) {
            relay.push(Relayed::NodeUp(incarnation));
        }
        let totals = &mut self.data_groups.totals;
        (totals.created, totals.limits) = (totals.created + 1, limits);
        let group = DataGroup {
            id: DataGroupId(totals.created),
            number,
            replicas,
            consumer: None,
            consumer_since: 0,
            reported: Index(0),
            is_disk_full: false,
            dropped: StoreDrops::default(),
            relay,
        };
        self.data_groups.groups.insert(number, Arc::new(group));
    }

    fn change_data_group(
        &mut self,
        step: &mut CommandContext<'_>,
        id: DataGroupId,
        change: impl FnOnce(&mut DataGroup) -> bool,
    ) -> bool {
        let number = self.data_groups.get(id).map(|group| group.number);
        let is_changed = number
            .and_then(|number| self.data_groups.group_mut(number))
            .is_some_and(change);
        if is_changed {
            self.assign_consumers(step.effects);
            step.effects.push(Effect::DataGroupChanged);
        }
        is_changed
    }

    /// Gives each group without a running consumer to the voter that consumes the fewest. Of several it takes the last, since the
    /// first is likely to lead.
    pub(super) fn assign_consumers(&mut self, effects: &mut Vec<Effect>) {
        for (number, group) in self.data_groups.groups.clone() {
            let present = self
                .nodes()
                .find(|node| node.incarnation.is_some() && node.incarnation == group.consumer)
                .map(|node| node.id);
            if let Some(node) = present {
                let is_staying = group
                    .replicas
                    .on(node)
                    .is_some_and(|replica| !replica.is_retiring);
                if !is_staying && let Some(group) = self.data_groups.group_mut(number) {
                    group.consumer_since = u64::MAX;
                }
                continue;
            }
            let staying = group
                .replicas
                .voters()
                .filter(|replica| !replica.is_retiring);
            let running: Vec<_> = staying
                .filter_map(|replica| self.node(replica.node)?.incarnation)
                .collect();
            let load = |node: &_| {
                self.data_groups
                    .iter()
                    .filter(|group| group.consumer == Some(*node))
                    .count()
            };
            let consumer = running.into_iter().rev().min_by_key(load);
            if consumer != group.consumer
                && let Some(group) = self.data_groups.group_mut(number)
            {
                group.relay.push(Relayed::Report);
                (group.consumer, group.consumer_since) = (consumer, group.relay.end());
                effects.push(Effect::DataGroupChanged);
                if consumer.is_none() && self.level >= FeatureLevel::RELEASE_0_5 {
                    self.forget_failures(number);
                }
            }
        }
    }

    pub(super) fn apply_report(
        &mut self,
        step: &mut CommandContext<'_>,
        report: &StoreReport,
    ) -> bool {
        let known = self
            .data_groups
            .get(report.group)
            .filter(|group| group.reported <= report.index);
        let Some(group) = known
            .map(|group| group.number)
            .and_then(|number| self.data_groups.group_mut(number))
        else {
            return false;
        };
        let (before, now) = (group.dropped, group.dropped.at_least(report.dropped));
        group.dropped = now;
        let overflow = now.spool_full.saturating_sub(before.spool_full);
        step.count_dropped(DropReason::SpoolFull, overflow);
        step.count_dropped(
            DropReason::SessionEnded,
            now.spool_deleted.saturating_sub(before.spool_deleted),
        );
        step.count_dropped(
            DropReason::Damaged,
            now.damaged.saturating_sub(before.damaged),
        );
        (group.reported, group.is_disk_full) = (report.index, report.is_disk_full);
        group.relay.trim(report.relayed);
        if report.members != group.replicas.members
            && report.members.index >= group.replicas.members.index
        {
            group.replicas.members = report.members.clone();
            self.assign_consumers(step.effects);
        }
        if report.members.voters.len() > 1
            && self.data_groups.origins.remove(&report.group).is_some()
        {
            // The old replicas can be deleted now.
            step.effects.push(Effect::DataGroupChanged);
        }
        if overflow > 0 {
            self.report_store_overflow(step, report, overflow);
        }
        for (id, status) in &report.partitions {
            self.set_partition_status(step, *id, *status);
        }
        true
    }

    /// Divides what a store has dropped at its limits among the partitions whose counts have risen. The rest is of deleted ones.
    fn report_store_overflow(
        &self,
        step: &mut CommandContext<'_>,
        report: &StoreReport,
        mut messages: u64,
    ) {
        let reason = DropReason::SpoolFull;
        for (id, status) in &report.partitions {
            if let Some(known) = self.data_groups.partition(*id) {
                let own = messages.min(status.dropped.saturating_sub(known.status.dropped));
                step.report_discard(self.discard_of_spool(reason, id.spool), own);
                messages -= own;
            }
        }
        step.report_discard(Discard::unnamed(reason), messages);
    }

    fn set_partition_status(
        &mut self,
        step: &mut CommandContext<'_>,
        id: PartitionId,
        status: PartitionStatus,
    ) {
        let Some(known) = self.data_groups.partition(id).cloned() else {
            return;
        };
        let before = known.status;
        self.integrations.update_status(id.spool, |total| {
            total.delivered += status.delivered.saturating_sub(before.delivered);
            total.dropped += status.dropped.saturating_sub(before.dropped);
        });
        if (status.is_held, status.is_overfull) != (before.is_held, before.is_overfull) {
            step.effects.push(Effect::HeldSpoolsChanged);
        }
        self.data_groups
            .set_partition(id, Some(RemotePartition { status, ..known }));
        if self.level >= FeatureLevel::RELEASE_0_5 && status.is_finished() {
            // Its keys no longer wait in the new generation.
            step.effects.push(Effect::SpoolChanged(id.spool));
        }
        self.finish_generation(id.spool, step.effects);
    }
}
