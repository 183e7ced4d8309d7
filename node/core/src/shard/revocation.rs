//! Applies the revocations and the changed rules of a new table to the connections of a shard.
//!
//! A revoked connection is closed at once. Changed rules are applied in steps, since one role can have all connections. Control
//! learns that the table is adopted only after the last step, so the API responds no earlier.

use std::collections::{BTreeMap, VecDeque};

use crate::{
    cluster::{routing_table::RoutingTable, shard_messages::ControlRequest},
    ids::{Index, Principal},
    protocol::reason::CloseReason,
    shard::{
        Shard,
        connection::{Connection, Phase, ReadPause},
        slot_queue::SlotQueue,
    },
    state::{
        catalog::{Catalog, RevokedAccess},
        replica::FeatureLevel,
    },
    time::Moment,
};

/// The work of loading a connection's rules, in the unit of [`crate::limits::STEP_WORK`].
const CONNECTION_WORK: usize = 32;

/// The connections whose rules may have changed, and the tables that wait for them.
#[derive(Debug, Default)]
pub(super) struct Rechecks {
    connections: SlotQueue,
    /// How many connections have left that queue.
    finished: u64,
    tables: VecDeque<PendingTable>,
}

#[derive(Debug)]
struct PendingTable {
    index: Index,
    /// The value of [`Rechecks::finished`] at which all its connections have their rules.
    complete_at: u64,
    may_change_readers: bool,
}

impl Rechecks {
    #[inline]
    pub(super) fn has_work(&self) -> bool {
        !self.tables.is_empty()
    }

    /// The table waits for the connections that are queued now.
    pub(super) fn push_table(&mut self, index: Index, may_change_readers: bool) {
        self.tables.push_back(PendingTable {
            index,
            complete_at: self.finished + self.connections.len() as u64,
            may_change_readers,
        });
    }
}

impl Shard {
    /// Closes every connection whose access was revoked, also one that waits for its session, and queues those whose rules may have changed.
    pub(super) fn revoke(&mut self, now: Moment, old: &RoutingTable, table: &RoutingTable) {
        if old.level < FeatureLevel::RELEASE_0_7 && table.level >= FeatureLevel::RELEASE_0_7 {
            for slot in self.connections.slots() {
                self.renegotiate_origins(now, slot);
            }
        }
        if table.revoked.is_empty() {
            return;
        }
        let mut latest = BTreeMap::new();
        let mut credentials: BTreeMap<(Principal, u32), RevokedAccess> = BTreeMap::new();
        let (mut spaces, mut principals) = (Vec::new(), Vec::new());
        for (number, one) in table.revoked.iter().enumerate() {
            let index = table.revoked_at.get(number).copied();
            latest.insert(*one, index.unwrap_or(Index(u64::MAX)));
            match *one {
                RevokedAccess::Space(space) => {
                    self.subscriptions.forget_counts(&space);
                    spaces.push(space);
                }
                RevokedAccess::Credential(whose, which) => {
                    credentials.insert((whose, self.settings.hash_credential(&which)), *one);
                    principals.push(whose);
                }
                RevokedAccess::Principal(principal) => principals.push(principal),
                RevokedAccess::Recheck(space, Some(actor)) => {
                    principals.push(Principal { space, actor })
                }
                RevokedAccess::Recheck(space, None) => spaces.push(space),
            }
        }
        for slot in self.connections.slots_of(&spaces, &principals) {
            let Some(connection) = self.connections.get(slot) else {
                continue;
            };
            let principal = connection.key.principal;
            let is_rechecked = [None, Some(principal.actor)]
                .into_iter()
                .any(|actor| latest.contains_key(&RevokedAccess::Recheck(principal.space, actor)));
            let is_revoked = |one: RevokedAccess| {
                latest.get(&one).is_some_and(|index| {
                    !follows_undo(connection, (one, *index), &old.catalog, &table.catalog)
                })
            };
            let credential = credentials.get(&(principal, connection.credential));
            let covered = is_rechecked && self.has_lost_access(slot)
                || credential.copied().is_some_and(is_revoked)
                || is_revoked(RevokedAccess::Principal(principal))
                || is_revoked(RevokedAccess::Space(principal.space));
            if !covered {
                if is_rechecked {
                    self.schedule.rechecks.connections.push(slot);
                }
                continue;
            }
            self.outbox.close_before_requests = true;
            if connection.is_closing() {
                // It may still have something to be written, which must not leave either.
                self.close_without_output(slot);
            } else {
                self.close(now, slot, CloseReason::AuthRevoked);
            }
        }
    }

    /// Gives queued connections their current rules until `budget` is spent, and reports the tables that are complete.
    pub(super) fn continue_rechecks(&mut self, now: Moment, mut budget: usize) {
        while budget > 0
            && let Some(slot) = self.schedule.rechecks.connections.pop()
        {
            self.schedule.rechecks.finished += 1;
            budget = budget.saturating_sub(self.recheck(now, slot));
        }
        let finished = self.schedule.rechecks.finished;
        while let Some(table) =
            (self.schedule.rechecks.tables).pop_front_if(|one| one.complete_at <= finished)
        {
            if table.may_change_readers {
                self.recheck_readers(now);
            }
            // This confirms that no connection is served here with a revoked credential or with earlier rules.
            self.request(ControlRequest::TableAdopted(table.index));
        }
    }

    /// Returns the work that it may have cost.
    fn recheck(&mut self, now: Moment, slot: u32) -> usize {
        let Some(connection) = self.connections.get(slot).filter(|one| !one.is_closing()) else {
            return 1;
        };
        let compared = 1 + connection.subscriptions.len() + connection.outbound.waiting();
        self.apply_permissions(now, slot);
        self.recheck_groups(now, slot);
        self.renegotiate_origins(now, slot);
        // Its rates may have risen; otherwise the next message pauses it again.
        self.resume(now, slot, ReadPause::Rate);
        CONNECTION_WORK + compared * (1 + self.access.rule_count(slot))
    }
}

/// Whether a revocation was undone before the connection claimed its session. One table can have both changes.
///
/// The position of the claim is not enough: the login was checked against the `old` catalog, and apply does not know by
/// which name.
fn follows_undo(
    connection: &Connection,
    (revoked, index): (RevokedAccess, Index),
    old: &Catalog,
    new: &Catalog,
) -> bool {
    // Control reports a claim before any later table, so one that is still unanswered follows the revocation.
    let is_later = connection.phase == Phase::Claiming || connection.epoch.0.index() > index;
    let principal = &connection.key.principal;
    let is_undone = match revoked {
        RevokedAccess::Credential(_, credential) => new.is_login_allowed(principal, credential),
        _ => new.serves(principal),
    };
    is_later && is_undone && !old.is_login_replaced_in(new, &principal.resource_id())
}
