//! Sessions join and leave the groups of shared subscriptions.
//!
//! A member is a session, so it outlasts its connection exactly if the session does. `group_lifetime` decides what
//! becomes of a group when its last member leaves.

use crate::{
    ids::{Actor, Epoch, Incarnation, Principal, SessionKey},
    limits::{DEVICE_GROUPS, SPACE_GROUPS, is_user_share_used},
    protocol::{reason::DropReason, topic::TopicFilter},
    state::{
        groups::{Group, LoginKind, Member, MemberAddress, MemberConnection},
        replica::{
            Effect, FeatureLevel, GroupJoin, Outcome, Refusal, Replica,
            apply::{CommandContext, group_lifetime::EndCause},
        },
        spools::SpoolId,
    },
};

impl Replica {
    /// At the limit of the space's groups, or without permission, nothing changes; the shard sees that in its routing table.
    pub(super) fn join_group(
        &mut self,
        step: &mut CommandContext<'_>,
        join: &GroupJoin,
        max_packet: Option<u32>,
    ) -> Outcome {
        let is_former = self.is_former_owner(step.incarnation, join.epoch);
        let key = match self.member_key(step.incarnation, join.epoch) {
            Some(key) => key,
            // A refusal would close the connection before its last packets are read.
            None if is_former => return Outcome::Unchanged,
            None => return Outcome::Refused(Refusal::StaleEpoch),
        };
        let key = self.owners.shared(key);
        let (space, name) = (key.principal.space, &join.subscription.name);
        if self.admit(name, &key).is_err() {
            return Outcome::Unchanged;
        }
        let kind = match self.level >= FeatureLevel::RELEASE_0_4 {
            true => LoginKind::of(&key.principal, &self.catalog),
            false => LoginKind::Backend,
        };
        let existing = self.groups.named(kind, &space, name);
        if let Some(before) = self.groups.membership(&key, &name.asked)
            && Some(before) != existing
        {
            self.remove_group_member(step, before, &key, EndCause::Other);
        }
        let spool = existing.unwrap_or(SpoolId(step.position));
        if existing.is_none() {
            let is_at_limit = self.groups.len_of(&space) >= SPACE_GROUPS
                || self.is_at_group_limit(&key.principal, kind);
            if is_at_limit && !self.evict_kept_group(step, key.principal)
                || !self.groups.create(kind, spool, space, name)
            {
                return Outcome::Unchanged;
            }
            self.spools.create(spool.partition(), space);
        }
        let address = MemberAddress {
            node: step.slot,
            incarnation: step.incarnation,
            conn: join.conn,
            subscription: join.number,
        };
        let member = Member {
            qos: join.subscription.qos,
            options: join.subscription.options,
            connection: (!is_former).then_some(MemberConnection {
                address,
                window: join.window,
            }),
        };
        self.groups.set_max_packet(spool, &key, max_packet);
        // A join may follow the edit that revokes its connection.
        let ends_keeping = self.groups.is_kept(spool) && !self.is_revoked(&key);
        self.groups.set_member(spool, key, member);
        if existing.is_none() {
            self.partition_new_spool(spool);
        }
        if ends_keeping {
            self.stop_keeping(step, spool);
        }
        if self
            .groups
            .get(spool)
            .is_some_and(|group| group.consumer.is_none())
        {
            self.groups.set_consumer(spool, Some(step.incarnation));
        }
        step.effects.push(Effect::GroupChanged(spool));
        Outcome::Done(step.position)
    }

    /// The session whose memberships a connection may change.
    fn member_key(&self, incarnation: Incarnation, epoch: Epoch) -> Option<&SessionKey> {
        match self.former_owners.find(incarnation, epoch) {
            Some(former) => self.inherited_session(former).map(|_| &*former.key),
            None => self.owners.owned(incarnation, epoch),
        }
    }

    /// Whether a login has used its share of the groups of its space.
    fn is_at_group_limit(&self, login: &Principal, kind: LoginKind) -> bool {
        let used = self.groups.len_of(&login.space);
        match (login.actor, kind) {
            (Actor::Device(_), _) => used >= DEVICE_GROUPS,
            (_, LoginKind::Anonymous) => used >= DEVICE_GROUPS && self.has_share(login),
            (Actor::User(_), _) if self.level >= FeatureLevel::RELEASE_0_4 => {
                is_user_share_used(SPACE_GROUPS, used, |count| {
                    self.has_share(login) && self.groups.has_groups(login, count)
                })
            }
            _ => false,
        }
    }

    pub(super) fn leave_group(
        &mut self,
        step: &mut CommandContext<'_>,
        epoch: Epoch,
        asked: &TopicFilter,
    ) -> Outcome {
        let Some(key) = self.member_key(step.incarnation, epoch).cloned() else {
            return Outcome::Refused(Refusal::StaleEpoch);
        };
        let Some(spool) = self.groups.membership(&key, asked) else {
            return Outcome::Unchanged;
        };
        self.stop_keeping_if_last(step, spool);
        self.remove_group_member(step, spool, &key, EndCause::Client);
        Outcome::Done(step.position)
    }

    /// A session has ended.
    pub(super) fn leave_all_groups(
        &mut self,
        step: &mut CommandContext<'_>,
        key: &SessionKey,
        cause: EndCause,
    ) {
        for spool in self.groups.memberships(key) {
            self.remove_group_member(step, spool, key, cause);
        }
    }

    /// A persistent session has lost its connection. The next one joins again when it is ready for messages.
    pub(super) fn disconnect_from_groups(
        &mut self,
        step: &mut CommandContext<'_>,
        key: &SessionKey,
        cause: EndCause,
    ) {
        for spool in self.groups.memberships(key) {
            self.groups.disconnect_member(spool, key);
            if cause == EndCause::Client && self.level >= FeatureLevel::RELEASE_0_7 {
                self.groups.note_disconnect(spool, key);
            }
            step.effects.push(Effect::GroupChanged(spool));
        }
    }

    /// Moves the consumers of an ended incarnation to nodes with connected members.
    pub(super) fn move_consumers(&mut self, ended: Incarnation, effects: &mut Vec<Effect>) {
        let successor = |group: &Group| {
            let mut nodes = group.connections().map(|member| member.address.incarnation);
            nodes.find(|node| self.nodes.running_slot(*node).is_some())
        };
        let orphans = self.groups.of_consumer(ended);
        let moves: Vec<_> = orphans
            .map(|(spool, group)| (spool, successor(group)))
            .collect();
        for (spool, consumer) in moves {
            self.groups.set_consumer(spool, consumer);
            effects.push(Effect::GroupChanged(spool));
        }
    }

    /// Its group or integration has ended. Data groups count their own partitions.
    pub(super) fn discard_backlog(&mut self, step: &mut CommandContext<'_>, spool: SpoolId) {
        let pending = self
            .partitions_of(spool)
            .map(|id| self.spools.remove(id) + self.count_in_advance(id))
            .sum();
        self.spools.remove(spool.partition());
        step.count_dropped(DropReason::SessionEnded, pending);
    }
}
