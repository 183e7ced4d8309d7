//! Suspends the shared subscriptions that changed rules deny, and resumes them when the rules allow them again.
//!
//! Apply has taken a denied member's connection out of its group. The subscription stays, so the client need not act.

use std::sync::Arc;

use crate::{
    ids::SessionKey,
    protocol::{codec::SubackCode, reason::CloseReason, topic::TopicFilter},
    session::PendingFilter,
    shard::{
        ClientActivity, Shard,
        connection::{Flag, Phase},
    },
    state::groups::{Group, GroupSubscription},
    time::Moment,
};

impl Shard {
    /// The group that a session has joined by this filter.
    pub(in crate::shard) fn joined_group(
        &self,
        key: &SessionKey,
        asked: &TopicFilter,
    ) -> Option<&Arc<Group>> {
        let groups = &self.cluster.table.as_ref()?.groups;
        groups.get(groups.membership(key, asked)?)
    }

    /// The rules of a client may have changed.
    pub(in crate::shard) fn recheck_groups(&mut self, now: Moment, slot: u32) {
        // The memberships of one that was taken over are its successor's. Closing it would drop its will and last messages.
        let connection = self
            .connections
            .get(slot)
            .filter(|one| one.is_member() && !one.has(Flag::TakenOver));
        let Some(connection) = connection else {
            return;
        };
        // Below feature level 8, apply removes a denied member.
        let is_removed = connection.subscriptions.iter().any(|one| {
            one.asked.as_str().starts_with(TopicFilter::SHARE_PREFIX)
                && self.joined_group(&connection.key, &one.asked).is_none()
        });
        if is_removed {
            return self.close(now, slot, CloseReason::AuthRevoked);
        }
        // Only a disconnect tells a client. A clean session would lose its subscription by it, and could not renew it.
        let can_return = connection.phase == Phase::Live && connection.persistent.is_some();
        if self.suspend_or_rejoin(now, slot) && can_return && self.cluster.has_level_8() {
            self.close(now, slot, CloseReason::GroupSuspended);
        }
    }

    /// Makes the shared subscriptions of a connection agree with the current table. Returns whether one became suspended.
    pub(in crate::shard) fn suspend_or_rejoin(&mut self, now: Moment, slot: u32) -> bool {
        let (Some(table), Some(connection), Some(membership)) = (
            &self.cluster.table,
            self.connections.get(slot),
            self.groups.memberships.get_mut(&slot),
        ) else {
            return false;
        };
        // The answer to a pending request calls this again. Apply ignores the joins of a connection that was taken over, so they
        // would repeat without end, and keep it from being read.
        let may_rejoin = connection.phase == Phase::Live
            && connection.subscribing.is_empty()
            && !connection.has(Flag::TakenOver);
        let (mut suspended, mut asks) = (Vec::new(), Vec::new());
        let key = &connection.key;
        for (asked, number, is_suspended) in membership.states() {
            let spool = table.groups.membership(key, asked);
            let group = spool.and_then(|spool| table.groups.get(spool));
            let Some((group, member)) =
                group.and_then(|group| Some((group, group.members.get(key)?)))
            else {
                continue;
            };
            let listed = member.connection.map(|listed| listed.address.subscription);
            if group
                .name
                .admit(key, self.access.grant(slot), &table.catalog)
                .is_err()
            {
                suspended.extend((!is_suspended).then(|| asked.clone()));
            } else if listed != Some(number) && may_rejoin {
                let subscription = GroupSubscription {
                    name: Arc::clone(&group.name),
                    qos: member.qos,
                    options: member.options,
                };
                let ask = PendingFilter::of_group(subscription, asks.len());
                asks.push(PendingFilter {
                    reader: None,
                    is_new: false,
                    ..ask
                });
            }
        }
        // Also before a rejoin: the new number ends what the consumer remembers of the former one.
        for asked in suspended.iter().chain(asks.iter().map(|ask| &ask.asked)) {
            membership.suspend(asked, &mut self.groups.receipts);
        }
        if !asks.is_empty() {
            let codes = vec![SubackCode::Failure; asks.len()];
            self.request_filters(now, slot, None, (codes, ""), asks);
        }
        if suspended.is_empty() {
            return false;
        }
        let filters = suspended.iter().map(ToString::to_string).collect();
        self.outbox
            .notes
            .push(ClientActivity::SubscribeRefused { slot, filters });
        true
    }
}

impl PendingFilter {
    /// For a session that is a member already.
    pub(in crate::shard) fn of_group(subscription: GroupSubscription, at: usize) -> Self {
        let GroupSubscription { name, qos, options } = subscription;
        Self {
            reader: None,
            asked: name.asked.clone(),
            form: name.form,
            qos,
            options,
            canonical: Vec::new(),
            aliased: Vec::new(),
            group: Some(name),
            at,
            is_new: true,
            ended: false,
        }
    }
}
