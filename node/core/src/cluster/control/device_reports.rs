//! Repeats the monitoring message of a device whose presence has changed since this node reported it.
//!
//! Part of a running incarnation. A connection's own monitoring messages precede its release, and so those of the next connection.
//! A report for [`crate::state::replica::Effect::DeviceOffline`] follows the release, and takes another link than the messages of the
//! next connection, so it can arrive after them. A repeat takes the same link as the report, and so arrives last.

use std::{collections::VecDeque, time::Duration};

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

/// The reports that may still be in transit, in the order of their next check.
#[derive(Debug, Default)]
pub(super) struct DeviceReports(VecDeque<(Moment, Report)>);

#[derive(Debug)]
struct Report {
    device: Principal,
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
            let Some((_, report)) = self.0.pop_front_if(|(at, _)| *at <= context.now) else {
                return;
            };
            // A node that reads its links for none of this time is declared down.
            let may_be_in_transit =
                context.now.since(report.sent_at) < context.config.timing.down_after;
            if context.state.presence(&report.device) != report.presence {
                context.send_to_shard(SHARD, ShardEvent::DeviceChanged(report.device));
                self.watch(context, report.device);
            } else if may_be_in_transit {
                self.0.push_back((context.now + CHECK_INTERVAL, report));
            } else if self.0.is_empty() {
                self.0.shrink_to_fit();
            }
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.0.front().map(|(at, _)| *at)
    }

    fn watch(&mut self, context: &Context<'_>, device: Principal) {
        let report = Report {
            device,
            presence: context.state.presence(&device),
            sent_at: context.now,
        };
        self.0.push_back((context.now + CHECK_INTERVAL, report));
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
            world.inject(0, vec![effect]);
            world.advance(reconnect_after_ms);
            world.request(0, 1, ControlRequest::login(claim, Default::default()));
            world.advance(20_000);
            let events = world.nodes[0].events.iter();
            let repeats = events.filter(|(_, event)| matches!(event, ShardEvent::DeviceChanged(_)));
            assert_eq!(repeats.count(), expected, "after {reconnect_after_ms} ms");
        }
    }
}
