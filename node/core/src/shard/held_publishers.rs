//! The publishers that full spools hold, and when they try again.
//!
//! A whole fleet can be held for hours, while subscriptions, edits and the spools of other tenants change the table all the time. So
//! a publisher tries again only when the full spools of its own space have changed.

use crate::{
    cluster::routing_table::RoutingTable,
    ids::SpaceId,
    shard::{
        Shard,
        connection::{Flag, ReadPause},
    },
    state::integrations::Integration,
    time::Moment,
};

impl Shard {
    /// Pauses a client whose next publish a full spool holds.
    #[cold]
    pub(super) fn hold_publisher(&mut self, now: Moment, slot: u32) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        connection.set(Flag::HeldBySpool, true);
        let held = self.schedule.held_publishers.entry(connection.space_id());
        held.or_default().push(slot);
        self.pause(now, slot, ReadPause::Link);
        if self.groups.passed_over_since(slot).is_some() {
            self.resume(now, slot, ReadPause::Link);
        }
    }

    /// Resumes the publishers that the new table may no longer hold, in the order in which they were held.
    pub(super) fn resume_held_publishers(
        &mut self,
        now: Moment,
        old: &RoutingTable,
        new: &RoutingTable,
    ) {
        let held = &mut self.schedule.held_publishers;
        let changed = held.extract_if(.., |space, _| !holds_alike(old, new, space));
        for (_, mut slots) in Vec::from_iter(changed) {
            while let Some(slot) = slots.pop() {
                self.resume(now, slot, ReadPause::Link);
            }
        }
    }
}

fn holds_alike(old: &RoutingTable, new: &RoutingTable, space: &SpaceId) -> bool {
    // An edit of an integration replaces it, and may change its topics.
    let integrations = |table| full_integrations(table, space).map(std::ptr::from_ref);
    let spools = |table: &RoutingTable| {
        let groups = table.groups.of_space(space).map(|(spool, _)| spool);
        let groups = groups.filter(|spool| table.holds(space, *spool));
        let all = groups.chain(full_integrations(table, space).map(|one| one.spool));
        let is_overfull = |id| table.overfull_partitions.contains(&id);
        Vec::from_iter(all.map(|spool| (spool, is_overfull(spool.partition()))))
    };
    integrations(old).eq(integrations(new)) && spools(old) == spools(new)
}

fn full_integrations<'a>(
    table: &'a RoutingTable,
    space: &SpaceId,
) -> impl Iterator<Item = &'a Integration> + use<'a> {
    let all = table.integrations.of(space).iter().map(|one| &**one);
    all.filter(|one| table.holds_for(one))
}
