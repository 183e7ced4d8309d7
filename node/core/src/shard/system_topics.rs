//! Delivers the statistics of a broker on `$SYS/broker/…` to the subscribers of this shard.
//!
//! The node gathers them only on request, and they never enter the log or a link.

use std::collections::BTreeMap;

use crate::{
    cluster::link::Message,
    ids::SpaceId,
    protocol::{codec::QoS, topic::TopicFilter},
    session::{Cursor, PendingFilter},
    shard::{
        ClientActivity, Shard, SpaceCounts, connection::ConnectionRef, delivery::LocalDelivery,
    },
    state::{
        catalog::TopicForm,
        retained::{RetainedMatches, SpaceRetained},
    },
    time::Moment,
};

/// The filters of the subscriptions that have not had the statistics yet, by their connection and number.
#[derive(Debug, Default)]
pub(super) struct NewSystemSubscriptions(
    BTreeMap<SpaceId, BTreeMap<(ConnectionRef, u32), TopicFilter>>,
);

impl Shard {
    pub fn space_counts(&self, space: &SpaceId) -> SpaceCounts {
        self.subscriptions.counts(space)
    }

    /// Asks for the statistics if a new subscription may match them.
    pub(super) fn request_statistics(
        &mut self,
        slot: u32,
        ask: &PendingFilter,
        (number, gets_retained): (u32, bool),
    ) {
        let principal = self.principal(slot).filter(|principal| principal.is_user());
        if let Some(space @ SpaceId::Broker(_)) = principal.map(|principal| principal.space)
            && ask.canonical.iter().any(is_system)
        {
            if gets_retained {
                let of = self.connections.reference(slot);
                self.new_system_subscriptions
                    .0
                    .entry(space)
                    .or_default()
                    .insert((of, number), ask.asked.clone());
            }
            self.outbox.notes.push(ClientActivity::StatisticsWanted {
                space,
                is_urgent: gets_retained,
            });
        }
    }

    /// New subscriptions get `values` as retained messages. If `is_periodic`, all others get them too, and the next ones are
    /// requested while anybody subscribes.
    pub fn handle_statistics(
        &mut self,
        now: Moment,
        space: SpaceId,
        values: &SpaceRetained,
        is_periodic: bool,
    ) {
        if is_periodic && let Some(number) = self.subscriptions.space_number(&space) {
            let mut is_wanted = false;
            for (topic, value) in values.iter() {
                is_wanted |= self.subscriptions.has_subscriber(number, topic.as_str());
                let message = Message {
                    space,
                    topic: topic.as_str(),
                    body: (&*value.body.payload).into(),
                    qos: QoS::AtMostOnce,
                    token: None,
                    as_of: self.cluster.as_of(),
                };
                self.deliver(
                    number,
                    &message,
                    &mut LocalDelivery {
                        now,
                        ..LocalDelivery::default()
                    },
                );
            }
            if is_wanted {
                self.outbox.notes.push(ClientActivity::StatisticsWanted {
                    space,
                    is_urgent: false,
                });
            }
        }
        for ((of, number), asked) in self
            .new_system_subscriptions
            .0
            .remove(&space)
            .unwrap_or_default()
        {
            let Some(connection) = self
                .connections
                .find(of)
                .filter(|connection| connection.is_accepted())
            else {
                continue;
            };
            let at = (self.subscription_lookup).position(
                of.slot,
                &connection.subscriptions,
                asked.as_str(),
            );
            let subscription = at.map(|at| &connection.subscriptions[at]);
            let Some(subscription) = subscription.filter(|one| one.number == number) else {
                continue;
            };
            let cursor = Cursor {
                subscription: number,
                subscription_id: subscription.options.id.map(u32::from),
                principal: connection.key.principal,
                view: RetainedMatches::new(values.clone(), subscription.asked.clone()),
                after: None,
                qos: QoS::AtMostOnce,
                form: TopicForm::Canonical,
                through: None,
                skipped: None,
                last_message: u64::MAX,
            };
            let was_idle = connection.outbound.is_idle();
            connection.outbound.send_retained(cursor);
            self.handle_new_output(now, of.slot, was_idle);
            self.schedule.reading_retained.push(of.slot);
        }
        self.close_slow_consumers(now);
    }
}

fn is_system(filter: &TopicFilter) -> bool {
    filter.levels().next() == Some("$SYS")
}
