//! Repeats the monitoring message of a device whose presence has changed since this node reported it.
//!
//! Part of a running incarnation. A connection's own monitoring messages precede its release, and so those of the next connection.
//! A report for [`crate::state::replica::Effect::DeviceOffline`] follows the release, and takes another link than the messages of the
//! next connection, so it can arrive after them. A repeat takes the same link as the report, and so arrives last.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use crate::{
    cluster::{control::Context, shard_messages::ShardEvent},
    ids::{Principal, ShardId},
    state::replica::Presence,
    time::Moment,
};

/// How long a subscriber's last message can be outdated.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Limits the work of one call after a node with many devices has failed.
const CHECKS_PER_CALL: usize = 512;
/// One shard publishes all reports, which keeps their order.
const SHARD: ShardId = ShardId(0);

#[derive(Debug, Default)]
pub(super) struct DeviceReports {
    /// The last report of each device, while it may be in transit. Earlier ones took the same link, and need no repeat.
    last: BTreeMap<Principal, Report>,
    /// One for each of those reports, in the order of their times.
    checks: VecDeque<(Moment, Principal)>,
}

#[derive(Debug)]
struct Report {
    presence: Presence,
    sent_at: Moment,
}

impl DeviceReports {
    pub(super) fn report_disconnect(&mut self, context: &mut Context<'_>, device: Principal) {
        context.send_to_shard(SHARD, ShardEvent::DeviceOffline(device));
        self.watch(context, device);
    }

    pub(super) fn repeat_outdated(&mut self, context: &mut Context<'_>) {
        for _ in 0..CHECKS_PER_CALL {
            let Some((_, device)) = self.checks.pop_front_if(|(at, _)| *at <= context.now) else {
                return;
            };
            let Some(report) = self.last.remove(&device) else {
                continue;
            };
            // A node that reads its links for none of this time is declared down.
            let may_be_in_transit =
                context.now.since(report.sent_at) < context.config.timing.down_after;
            if context.state.presence(&device) != report.presence {
                context.send_to_shard(SHARD, ShardEvent::DeviceChanged(device));
                self.watch(context, device);
            } else if may_be_in_transit {
                self.insert(context.now, device, report);
            } else if self.checks.is_empty() {
                self.checks.shrink_to_fit();
            }
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.checks.front().map(|(at, _)| *at)
    }

    fn watch(&mut self, context: &Context<'_>, device: Principal) {
        let report = Report {
            presence: context.state.presence(&device),
            sent_at: context.now,
        };
        self.insert(context.now, device, report);
    }

    fn insert(&mut self, now: Moment, device: Principal, report: Report) {
        if self.last.insert(device, report).is_none() {
            self.checks.push_back((now + CHECK_INTERVAL, device));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        cluster::{
            control::testing::with_broker,
            shard_messages::{ControlRequest, ShardEvent},
        },
        state::replica::Effect,
    };

    #[test]
    fn a_report_is_repeated_only_if_the_presence_changes_while_it_may_be_in_transit() {
        for (reconnect_after_ms, expected) in [(0, 1), (2_000, 1), (20_000, 0)] {
            let (mut world, claim) = with_broker();
            let (incarnation, principal) = (world.incarnation(0), claim.key.principal);
            let effect = Effect::DeviceOffline {
                incarnation,
                principal,
            };
            // Several reports of one device need only one repeat.
            world.inject(0, vec![effect.clone(), effect]);
            world.advance(reconnect_after_ms);
            world.request(0, 1, ControlRequest::login(claim, Default::default()));
            world.advance(20_000);
            let events = world.nodes[0].events.iter();
            let repeats = events.filter(|(_, event)| matches!(event, ShardEvent::DeviceChanged(_)));
            assert_eq!(repeats.count(), expected, "after {reconnect_after_ms} ms");
        }
    }
}
