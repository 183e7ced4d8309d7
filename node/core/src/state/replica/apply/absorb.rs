//! Moves the partitions of data groups into the metadata state, for a backup or a recovery.
//!
//! Partitions keep their offsets and spools their layouts, so event IDs and the order of each key stay. The ordinary switch later
//! spreads new records over new groups.

use std::collections::BTreeMap;

use crate::state::{
    data_groups::{DataGroup, DataGroupId, Loss, LossCause, Relayed, RemotePartition},
    replica::Replica,
    spools::{PartitionId, SpoolId},
};

impl Replica {
    /// For a state that no node runs. A group that is not in `stores` is lost. Nothing is lost if this state and all stores are
    /// those at one marker.
    pub fn absorb_data_groups(&mut self, mut stores: BTreeMap<DataGroupId, Self>) -> Vec<Loss> {
        let groups: Vec<DataGroup> = self.data_groups.iter().cloned().collect();
        let losses = groups
            .iter()
            .filter_map(|group| self.absorb(group, stores.remove(&group.id)));
        let losses = losses.collect();
        self.data_groups.groups.clear();
        self.data_groups.origins.clear();
        self.data_groups.totals.count = 0;
        self.data_groups.switch = None;
        let spools: Vec<SpoolId> = self.data_groups.layouts().map(|(spool, _)| spool).collect();
        for spool in spools {
            self.finish_generation(spool, &mut Vec::new());
        }
        losses
    }

    /// A state with nothing but this partition, to send it to another node.
    #[must_use]
    pub fn only_partition(&self, id: PartitionId) -> Self {
        let mut part = Self::default();
        part.spools.copy_partition(id, &self.spools);
        part
    }

    fn absorb(&mut self, group: &DataGroup, store: Option<Self>) -> Option<Loss> {
        let own = self.data_groups.partitions();
        let own = own.filter(|(id, _)| id.number == group.number);
        let own: BTreeMap<_, _> = own.map(|(id, known)| (id, known.clone())).collect();
        let cause = match &store {
            None => (!own.is_empty()).then_some(LossCause::Missing),
            Some(store) if store.store.relayed > group.relay.end() => Some(LossCause::Ahead),
            Some(store) => (store.applied < group.reported).then_some(LossCause::Behind),
        };
        let mut store = store.unwrap_or_default();
        self.note_publish(store.latest_publish);
        let copies: BTreeMap<_, _> = store.store.statuses(&store.spools).collect();
        store.finish_relay(group, &own, Relayed::Limits(self.spools.limits()));

        let mut messages = BTreeMap::new();
        for (id, status) in store.store.statuses(&store.spools) {
            let lost = match own.get(&id) {
                Some(known) => {
                    let lost = match cause {
                        Some(LossCause::Missing | LossCause::Behind) => {
                            known.status.missing_in(copies.get(&id))
                        }
                        _ => 0,
                    };
                    self.integrations.update_status(id.spool, |total| {
                        total.delivered += status.delivered.saturating_sub(known.status.delivered);
                        total.dropped += status.dropped.saturating_sub(known.status.dropped) + lost;
                    });
                    self.data_groups.set_partition(id, None);
                    self.spools.copy_partition(id, &store.spools);
                    lost
                }
                None if cause == Some(LossCause::Ahead) => status.backlog.messages,
                None => 0,
            };
            if lost > 0 {
                *messages.entry(id.spool).or_default() += lost;
            }
        }

        Some(Loss {
            group: group.id,
            cause: cause?,
            messages,
        })
    }

    /// Applies what this store lacks of its relay, and leaves it with at least the partitions in `own`.
    pub(super) fn finish_relay(
        &mut self,
        group: &DataGroup,
        own: &BTreeMap<PartitionId, RemotePartition>,
        limits: Relayed,
    ) {
        let rest = group.relay.iter_from(self.store.relayed).cloned();
        // In an old copy, appended records get offsets that later commands of the relay would complete.
        let (appends, others): (Vec<_>, Vec<_>) =
            rest.partition(|command| matches!(command, Relayed::Append(..)));
        let policies = own
            .iter()
            .map(|(id, known)| Relayed::SetPolicy(*id, known.policy.clone()));
        let commands = others.into_iter().chain([limits]).chain(policies);
        let commands: Vec<_> = commands.chain(appends).collect();
        self.apply_relay(self.store.relayed, &commands, &mut Vec::new());
    }
}
