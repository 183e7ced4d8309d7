//! Publishes wills, at once or after their Will Delay Interval.

use std::{sync::Arc, time::Duration};

use crate::{
    ids::{Epoch, SessionKey},
    limits::{DEADLINE_RESOLUTION, ONE_WILL_COPY_BYTES, SWEEP_BATCH},
    protocol::{origin, reason::DropReason},
    state::{
        catalog::{Credential, PacketFlags},
        persistent_sessions::SessionNumber,
        replica::{
            ApplyBug, Delivery, Effect, FeatureLevel, Outcome, Replica, SessionOwner, StoredWill,
            apply::CommandContext, delayed_wills::DelayedWill,
        },
        retained::RetainedMessage,
    },
    time::{ClusterTime, MessageTime},
};

/// A command publishes no further will once it has put this many messages into queues.
const QUEUED_PER_COMMAND: u64 = 16_384;

/// Bounds the time of a command that publishes many wills, each of which may match thousands of persistent sessions, or
/// many spools.
#[derive(Clone, Copy, Debug)]
pub(super) struct WillBudget {
    /// In terms of the count of all messages that were ever queued. `None` before feature level 9.
    end: Option<u64>,
}

impl WillBudget {
    pub(super) fn is_spent(self, state: &Replica, step: &CommandContext<'_>) -> bool {
        self.end.is_some_and(|end| {
            state.persistent_sessions.counts().queued >= end || *step.will_copy_bytes == 0
        })
    }
}

impl Replica {
    /// Whether a command about this session may publish a will that expires. That command has to carry the wall clock.
    pub(crate) fn has_expiring_will(&self, key: &SessionKey) -> bool {
        let expires = |will: &StoredWill| will.body.expiry().is_some();
        let delayed = || {
            self.delayed_wills
                .get(self.persistent_sessions.number(key)?)
        };
        self.level >= FeatureLevel::RELEASE_0_7
            && ((self.owners.get(key))
                .is_some_and(|owner| owner.will.as_deref().is_some_and(expires))
                || delayed().is_some_and(|delayed| expires(&delayed.will)))
    }

    /// As [`Self::has_expiring_will`], for the commands that publish delayed wills.
    pub(crate) fn has_delayed_wills_to_date(&self) -> bool {
        self.level >= FeatureLevel::RELEASE_0_7 && self.delayed_wills.next().is_some()
    }

    /// When a will is published, by both clocks from feature level 11 on.
    pub(super) fn will_time(&self, now: ClusterTime) -> MessageTime {
        let mut time = MessageTime::from(now);
        if self.level >= FeatureLevel::RELEASE_0_7 {
            time.wall = self.integrations.wall_clock();
        }
        time
    }

    pub(super) fn will_budget(&self) -> WillBudget {
        let end = self.persistent_sessions.counts().queued + QUEUED_PER_COMMAND;
        WillBudget {
            end: (self.level >= FeatureLevel::RELEASE_0_5).then_some(end),
        }
    }

    /// Lets one will or event reach all its spools, however much its entry has copied already.
    pub(super) fn copy_to_spools(
        &mut self,
        step: &mut CommandContext<'_>,
        copy: impl FnOnce(&mut Self, &mut CommandContext<'_>),
    ) {
        if self.level < FeatureLevel::RELEASE_0_5 {
            return copy(self, step);
        }
        let of_entry = std::mem::replace(step.will_copy_bytes, ONE_WILL_COPY_BYTES);
        copy(self, step);
        *step.will_copy_bytes =
            of_entry.saturating_sub(ONE_WILL_COPY_BYTES - *step.will_copy_bytes);
    }

    /// Handles the will of a connection that has ended. `kept` is its persistent session; without one, no delay applies.
    pub(super) fn publish_or_delay_will(
        &mut self,
        step: &mut CommandContext<'_>,
        key: &SessionKey,
        owner: &SessionOwner,
        kept: Option<SessionNumber>,
        now: ClusterTime,
    ) {
        let Some(will) = &owner.will else { return };
        let Some(number) = kept.filter(|_| will.delay_secs > 0) else {
            return self.publish_will(step, key, owner.credential, will, now);
        };
        let due = now + Duration::from_secs(will.delay_secs.into());
        let delayed = DelayedWill {
            due: due.round_up(DEADLINE_RESOLUTION),
            credential: owner.credential,
            will: Arc::clone(will),
        };
        self.delayed_wills.insert(number, delayed);
    }

    pub(super) fn drop_will(
        &mut self,
        step: &CommandContext<'_>,
        key: &SessionKey,
        epoch: Epoch,
    ) -> Outcome {
        if let Some(owner) = self.owners.get(key).filter(|owner| owner.epoch == epoch) {
            let owner = SessionOwner {
                will: None,
                ..owner.clone()
            };
            let key = self.owners.shared(key);
            self.owners.remove(&key);
            self.owners.insert(key, owner);
        } else if self.is_former_owner(step.incarnation, epoch)
            && let Some(former) = self.former_owners.remove(key)
        {
            let mut former = Arc::unwrap_or_clone(former);
            former.owner.will = None;
            self.former_owners.insert(former);
        }
        Outcome::Done(step.position)
    }

    /// Publishes some of the delayed wills that are due.
    pub(super) fn publish_due_wills(&mut self, step: &mut CommandContext<'_>, budget: WillBudget) {
        let now = self.clock.time;
        for _ in 0..SWEEP_BATCH {
            let next = self.delayed_wills.next();
            let next = next.filter(|(due, _)| *due <= now && !budget.is_spent(self, step));
            let Some((_, number)) = next else { return };
            let key = self
                .persistent_sessions
                .get(number)
                .map(|session| Arc::clone(&session.key));
            let (Some(delayed), Some(key)) = (self.delayed_wills.remove(number), key) else {
                continue;
            };
            self.publish_will(step, &key, delayed.credential, &delayed.will, now);
            if self.bug.has(ApplyBug::DelayedWillTwice) {
                let due = ClusterTime(u64::MAX);
                self.delayed_wills
                    .insert(number, DelayedWill { due, ..delayed });
            }
        }
    }

    /// Publishes a will, unless the credential or the permission was revoked.
    pub(super) fn publish_will(
        &mut self,
        step: &mut CommandContext<'_>,
        key: &SessionKey,
        credential: Credential,
        will: &StoredWill,
        now: ClusterTime,
    ) {
        if self.allows_will(key, will) || self.reports_lockout(key, will) {
            self.publish_allowed_will(step, key, credential, will, now);
        }
    }

    pub(super) fn allows_will(&self, key: &SessionKey, will: &StoredWill) -> bool {
        let flags = PacketFlags::publish(will.qos, will.is_retained);
        self.at_level(self.permissions(key))
            .is_none_or(|rules| rules.allows_publish(will.topic.as_str(), flags))
    }

    /// Whether a will is the bare state `0` of a bridge, which outlasts a revocation of its login or rule. Without it, a site that is
    /// locked out would seem connected forever.
    fn reports_lockout(&self, key: &SessionKey, will: &StoredWill) -> bool {
        self.level >= FeatureLevel::RELEASE_0_7
            && will.is_retained
            && *will.body.payload == *b"0"
            && will.body.metadata.is_none()
            && will.topic.as_str() == origin::state_topic(&key.client_id.0)
            && self.has_owner(key.principal.space, &will.topic)
    }

    pub(super) fn publish_allowed_will(
        &mut self,
        step: &mut CommandContext<'_>,
        key: &SessionKey,
        credential: Credential,
        will: &StoredWill,
        now: ClusterTime,
    ) {
        if !self.catalog.is_login_allowed(&key.principal, credential)
            && !self.reports_lockout(key, will)
        {
            return;
        }
        let message = Delivery {
            space: key.principal.space,
            topic: will.topic.clone(),
            body: will.body.published_at(self.will_time(now)),
            qos: will.qos,
            is_retained: will.is_retained,
            publisher: None,
            client: Some(key.clone()),
            at: step.position,
            last_message: 0,
        };
        let Delivery {
            space,
            topic,
            body,
            qos,
            ..
        } = &message;
        // Nothing would ever remove what is retained for a device that is gone.
        let has_owner = self.level < FeatureLevel::SPACES || self.has_owner(*space, topic);
        if will.is_retained && has_owner && self.may_retain(Some(key), None, topic) {
            let retained = RetainedMessage {
                body: body.clone(),
                qos: *qos,
            };
            if self
                .retained
                .has_room(space, topic, retained.bytes(), &self.space_limits.retained)
            {
                self.retained.set(*space, topic, retained);
            } else {
                step.count_dropped(DropReason::Quota, 1);
            }
        }
        self.deliver_from_apply(step, key, Some(key), message, now);
    }

    /// Sends a will or a presence change about `key` to queues, groups, integrations and connected subscribers.
    /// `publisher` is for No Local.
    pub(super) fn deliver_from_apply(
        &mut self,
        step: &mut CommandContext<'_>,
        key: &SessionKey,
        publisher: Option<&SessionKey>,
        mut message: Delivery,
        now: ClusterTime,
    ) {
        let (space, body, qos) = (message.space, &message.body, message.qos);
        let mut receivers = self.receivers(space, &message.topic, qos, step.position, publisher);
        self.remove_full_queues(space, &mut receivers, body.bytes());
        let mut targets = self.queue_targets(space, receivers, (qos, message.is_retained));
        self.enqueue(&mut targets, body, step.effects);
        self.copy_to_spools(step, |state, step| {
            state.append_will(step, key, &message, now);
            state.forward_will(step, key, &message, now);
        });
        message.last_message = self.persistent_sessions.last_message();
        step.effects.push(Effect::Deliver(Arc::new(message)));
    }
}
