//! The cluster's clock, and the sessions that end by it.
//!
//! A step of the clock names the reading at which it began, and does nothing if the clock shows something else now. So
//! no time counts twice, whichever node proposed the step and however late it is applied.

use std::sync::Arc;

use crate::{
    ids::ResourceId,
    limits::{BEGIN_BATCH, CLOCK_STEP, CLOCK_STEP_MOST, EXPIRY_BATCH, SWEEP_BATCH},
    state::{
        integrations::{Integration, IntegrationRecord},
        persistent_sessions::SessionNumber,
        replica::{
            ApplyBug, FeatureLevel, Outcome, Replica,
            apply::{CommandContext, group_lifetime::EndCause},
            clock::LegacyEnd,
        },
        spools::{Block, SpoolId, SpoolRecord},
    },
    time::{ClusterTime, WallTime},
};

impl Replica {
    /// A step of this length makes every node set its estimate to the clock, whatever it has counted.
    pub(crate) const RESET_STEP_MILLIS: u32 = 1;

    /// The reading after the last reset step that was applied since the state was loaded.
    pub(crate) fn last_clock_reset(&self) -> ClusterTime {
        self.last_clock_reset
    }

    /// No stored message that expires was published later, except in a data group or stream. That can be a minute beyond the last step.
    pub(crate) fn latest_publish(&self) -> ClusterTime {
        self.latest_publish
    }

    pub(super) fn note_publish(&mut self, at: ClusterTime) {
        if self.level >= FeatureLevel::RELEASE_0_7 {
            self.latest_publish = self.latest_publish.max(at);
        }
    }

    /// Streams and archives deliver a message whatever its expiry, so their blocks are not read.
    pub(super) fn note_expiring_records(&mut self, spool: SpoolId, block: &Block) {
        let mut rest = &block.data[..];
        let records = std::iter::from_fn(|| {
            let (record, after) = SpoolRecord::split(rest)?;
            rest = after;
            Some(record)
        });
        let has_subscribers = |one: &Arc<Integration>| one.settings.target.has_subscribers();
        let latest = if spool.is_of_stream() {
            None
        } else if !spool.is_of_integration() {
            records.filter_map(SpoolRecord::published_if_expiring).max()
        } else if self
            .integrations
            .of_spool(spool.backlog())
            .is_some_and(has_subscribers)
        {
            let records = records.filter_map(IntegrationRecord::decode);
            let expiring = records.filter(|record| record.body.expiry.is_some());
            expiring
                .filter_map(|record| Some(record.arrival?.cluster))
                .max()
        } else {
            None
        };
        self.note_publish(latest.unwrap_or_default());
    }

    pub(super) fn raise_level(
        &mut self,
        step: &mut CommandContext<'_>,
        level: FeatureLevel,
    ) -> Outcome {
        if level != self.level.next() {
            return Outcome::Unchanged;
        }
        self.level = level;
        if level == FeatureLevel::CLOCK {
            self.clock.older = Some(LegacyEnd::Session(SessionNumber::default()));
            self.operations.remove_surplus();
        }
        if level == FeatureLevel::RELEASE_0_4 {
            self.separate_groups(step);
            self.persistent_sessions.share_by_login();
        }
        if level == FeatureLevel::RELEASE_0_6 {
            // Nodes have counted these since their own start.
            self.streams.former.deletions = 0;
            self.estimate_stream_drops();
            let deferred = self.managed.deferred.keys();
            let ends = Vec::from_iter(deferred.filter_map(|object| self.new_deferral_end(object)));
            self.streams.deferral_ends.extend(ends);
        }
        if level == FeatureLevel::RELEASE_0_7 {
            self.begin_holding(step);
        }
        self.share_time_with_queues();
        Outcome::Done(step.position)
    }

    pub(super) fn advance_clock(
        &mut self,
        step: &mut CommandContext<'_>,
        from: ClusterTime,
        millis: u32,
    ) -> Outcome {
        let is_next = from == self.clock.time || self.bug.has(ApplyBug::StepCountedTwice);
        let is_bounded = (1..=CLOCK_STEP_MOST.as_millis()).contains(&u128::from(millis));
        if self.level < FeatureLevel::CLOCK || !is_next || !is_bounded {
            return Outcome::Unchanged;
        }
        self.clock.time.0 += u64::from(millis);
        if millis == Self::RESET_STEP_MILLIS {
            self.last_clock_reset = self.clock.time;
        }
        self.share_time_with_queues();
        // At most once per period, since a sweep visits every session.
        if from.round_up(CLOCK_STEP) != self.clock.time.round_up(CLOCK_STEP)
            && let Some(limits) = &self.session_limits.current
            && self.persistent_sessions.needs_sweep(limits)
        {
            self.session_limits.next.get_or_insert_default();
        }
        self.clock.older = self
            .clock
            .older
            .and_then(|older| self.restart_expiry(older));
        self.persistent_sessions
            .start_expiry(self.clock.time, BEGIN_BATCH);
        let until = self.clock.time + self.keep_duration();
        self.groups.start_expiry(until, BEGIN_BATCH);
        self.expire_streams(step);
        Outcome::Done(step.position)
    }

    pub(in crate::state::replica) fn share_time_with_queues(&mut self) {
        if self.level >= FeatureLevel::RELEASE_0_6 {
            self.persistent_sessions.set_time(self.clock.time);
        }
        if self.level >= FeatureLevel::RELEASE_0_7 {
            self.persistent_sessions.track_unreported();
        }
    }

    /// Lets the time of some sessions, tokens or operations that are older than the clock begin anew. Returns where to
    /// go on, if there are more.
    fn restart_expiry(&mut self, older: LegacyEnd) -> Option<LegacyEnd> {
        let now = self.clock.time;
        match older {
            LegacyEnd::Session(from) => Some(
                match self
                    .persistent_sessions
                    .restart_expiry(from, now, BEGIN_BATCH)
                {
                    Some(next) => LegacyEnd::Session(next),
                    None => LegacyEnd::Token(ResourceId::LOWEST),
                },
            ),
            LegacyEnd::Token(from) => {
                Some(match self.tokens.restart_expiry(from, now, BEGIN_BATCH) {
                    Some(next) => LegacyEnd::Token(next),
                    None => LegacyEnd::Operation(ResourceId::LOWEST),
                })
            }
            LegacyEnd::Operation(from) => {
                let next = self.operations.restart_expiry(from, now, BEGIN_BATCH);
                next.map(LegacyEnd::Operation)
            }
        }
    }

    /// Ends some persistent sessions whose time is over, removes some messages that ended ones left, and gives changed
    /// limits to some. Also publishes due wills, removes expired retained messages, and stores an issuer's new roles in some users.
    pub(super) fn expire(&mut self, step: &mut CommandContext<'_>, at: WallTime) -> Outcome {
        let expired = match self.time() {
            None => self
                .persistent_sessions
                .expired_by_time_of_day(at, EXPIRY_BATCH),
            Some(_) if matches!(self.clock.older, Some(LegacyEnd::Session(_))) => Vec::new(),
            Some(now) => self.persistent_sessions.expired(now, EXPIRY_BATCH),
        };
        let budget = self.will_budget();
        for number in expired {
            if budget.is_spent(self, step) {
                break;
            }
            self.end_session(step, number, self.clock.time, EndCause::Other);
        }
        self.persistent_sessions.remove_ended(SWEEP_BATCH);
        self.expire_kept_groups(step);
        self.limit_next_sessions(step);
        self.catalog.continue_passing_roles(step.position);
        self.publish_due_wills(step, budget);
        self.retained.remove_expired(self.clock.time, SWEEP_BATCH);
        Outcome::Done(step.position)
    }
}
