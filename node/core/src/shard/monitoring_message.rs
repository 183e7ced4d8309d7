//! Messages on the monitoring topics of devices.

use crate::{
    cluster::link::Message,
    ids::{Actor, Principal},
    protocol::{codec::QoS, reason::DropReason},
    shard::{
        Shard,
        appends::{GroupPublish, PublishSource},
        cluster_view::{GroupMatch, RemoteReceivers},
        delivery::LocalDelivery,
    },
    state::catalog::other_devices::{MONITORING, is_of_other, without_address},
    time::Moment,
};

impl Shard {
    /// Publishes on the monitoring topic of a device, at QoS 0, if somebody in the cluster subscribes to that.
    /// `payload` is made only then.
    pub fn publish_monitoring(
        &mut self,
        now: Moment,
        principal: &Principal,
        payload: impl FnOnce() -> String,
    ) {
        let Some((topic, receivers)) = self.monitors_of(principal) else {
            return;
        };
        let space = principal.space;
        let number = self.subscriptions.space_number(&space);
        let has_groups = receivers.groups != GroupMatch::None;
        let receivers = self.cluster.exclude_congested(receivers);
        self.counters.dropped(
            DropReason::LinkFull,
            receivers.congested.iter().count() as u64,
        );
        let payload = payload();
        let message = Message {
            space,
            topic: &topic,
            body: payload.as_bytes().into(),
            qos: QoS::AtMostOnce,
            token: None,
            as_of: self.cluster.as_of(),
        };
        if has_groups {
            let shared = GroupPublish {
                space,
                topic: &topic,
                body: message.body,
                qos: message.qos,
                is_retained: false,
                source: PublishSource::Node,
            };
            self.append(now, &shared, None);
        }
        if let Some(number) = number {
            let mut here = LocalDelivery {
                now,
                ..LocalDelivery::default()
            };
            self.deliver(number, &message, &mut here);
        }
        self.outbox.send(&self.cluster, receivers, &message);
        self.close_slow_consumers(now);
    }

    /// Gives a monitoring message to the sessions that were just matched. Other devices get it without the address.
    #[inline(never)]
    pub(super) fn deliver_monitoring(
        &mut self,
        space: u32,
        message: &Message<'_>,
        delivery: &mut LocalDelivery,
    ) {
        let is_other_device = |slot: &mut u32| {
            let connection = self.connections.get(*slot);
            connection.is_some_and(|one| is_of_other(&one.key.principal, MONITORING, message.topic))
        };
        let others = Vec::from_iter(self.subscriptions.receivers.extract_if(.., is_other_device));
        self.deliver_to_receivers(space, delivery, message, "");
        if others.is_empty() {
            return;
        }
        let (payload, mut reduced) = (without_address(message.body.payload), *message);
        reduced.body.payload = &payload;
        self.subscriptions.receivers = others;
        self.deliver_to_receivers(space, delivery, &reduced, "");
        // The next message of this topic must not reuse the list, which is now incomplete.
        self.subscriptions.outdate_match();
    }

    /// The monitoring topic of a device and its receivers elsewhere, if anybody subscribes to it.
    pub(super) fn monitors_of(&self, principal: &Principal) -> Option<(String, RemoteReceivers)> {
        let (Actor::Device(device), Some(_)) = (principal.actor, &self.cluster.table) else {
            return None;
        };
        let topic = format!("$monitoring/{device}/json");
        let receivers = self.cluster.receivers(&principal.space, &topic);
        let number = self.subscriptions.space_number(&principal.space);
        let is_read = !receivers.is_empty()
            || receivers.groups != GroupMatch::None
            || number.is_some_and(|number| self.subscriptions.has_subscriber(number, &topic));
        is_read.then_some((topic, receivers))
    }
}
