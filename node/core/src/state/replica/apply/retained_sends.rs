//! Copies the retained messages that a bridge takes into its backlog, from feature level 11 on.
//!
//! The bridge's node proposes bounded steps while the backlog is short. Each step reads the values at its place in the log, so any
//! newer message follows its copy. A retry can still reorder the two, as their keys differ. The forwarding node therefore discards
//! a copy whose topic has another value by the time it is sent.

use crate::{
    ids::{SessionKey, SpaceId},
    limits::RETAINED_COPIES,
    protocol::{
        body::{Body, BodyRef},
        codec::QoS,
        origin::MessageKind,
        topic::{TopicFilter, TopicName},
    },
    state::{
        catalog::Conflict,
        integrations::{Arrival, Integration, IntegrationRecord},
        replica::{
            Effect, FeatureLevel, LoggedPublish, Replica, apply::CommandContext,
            retained_send::RetainedSend,
        },
        spools::{Block, SpoolId},
    },
    time::WallTime,
};

/// A step ends once its copies have this size.
const STEP_BYTES: u64 = 256 * 1024;
/// No step is taken while the backlog has this many messages, since live ones wait behind them.
const BACKLOG_MESSAGES: u64 = 4_096;

impl Replica {
    /// Whether the bridge with this backlog has retained messages left to copy.
    pub fn is_sending_retained(&self, spool: SpoolId) -> bool {
        self.retained_sends.contains_key(&spool)
    }

    /// Whether apply would take the next step now, instead of waiting for the backlog to drain.
    pub fn can_copy_retained(&self, bridge: &Integration, inbound: &[TopicFilter]) -> bool {
        let at = self.integrations.wall_clock();
        self.next_copies(bridge, inbound, at).is_some()
    }

    /// Whether a record is the copy of a retained message that has since been replaced or removed.
    pub fn is_outdated_copy(&self, space: SpaceId, record: &IntegrationRecord<'_>) -> bool {
        if record.kind() != MessageKind::RetainedValue || !record.is_retained {
            return false;
        }
        let (values, topic) = (self.retained.of_space(space), TopicName::new(record.topic));
        match topic.ok().and_then(|topic| values.get(&topic)) {
            Some(value) => {
                let present = value.body.at(self.clock.time);
                (present.payload, present.properties)
                    != (record.body.payload, record.body.properties)
            }
            None => !record.body.payload.is_empty(),
        }
    }

    /// Starts a send for a new bridge or for added filters. Called before `new` is stored.
    pub(super) fn plan_retained_send(&mut self, new: &Integration) {
        let old = self.integrations.of_spool(new.spool);
        let old = old.filter(|old| old.settings.target.is_bridge());
        let send = match old {
            _ if !new.settings.target.is_bridge() => None,
            None => Some(RetainedSend::default()),
            Some(old) if old.settings.filters == new.settings.filters => return,
            Some(old) => {
                let mut former_filters = old.settings.filters.clone();
                if let Some(running) = self.retained_sends.get(&new.spool) {
                    former_filters.retain(|filter| running.former_filters.contains(filter));
                }
                Some(RetainedSend {
                    former_filters,
                    ..RetainedSend::default()
                })
            }
        };
        self.set_retained_send(new, send);
    }

    pub(super) fn send_retained(
        &mut self,
        step: &mut CommandContext<'_>,
        bridge: &Integration,
    ) -> Result<(), Conflict> {
        if self.level < FeatureLevel::RELEASE_0_7 || !bridge.settings.target.is_bridge() {
            return Err(Conflict::Stale);
        }
        self.set_retained_send(bridge, Some(RetainedSend::default()));
        step.effects.push(Effect::SpoolChanged(bridge.spool));
        Ok(())
    }

    pub(super) fn copy_retained(
        &mut self,
        step: &mut CommandContext<'_>,
        bridge: &Integration,
        inbound: &[TopicFilter],
        at: WallTime,
    ) -> Result<(), Conflict> {
        let next = self.next_copies(bridge, inbound, at);
        let (copies, rest) = next.ok_or(Conflict::Stale)?;
        if copies.records > 0 {
            self.append_to_spool(step, bridge.spool, &copies);
        }
        self.set_retained_send(bridge, rest);
        step.effects.push(Effect::SpoolChanged(bridge.spool));
        Ok(())
    }

    /// Copies a client's retained message whose shard did not know a bridge or its filter yet, since the send may have passed the topic.
    pub(super) fn note_unspooled_value(
        &mut self,
        step: &mut CommandContext<'_>,
        (message, body): (&LoggedPublish, &Body),
        client: Option<&SessionKey>,
    ) {
        let Some(client) = client.filter(|_| self.level >= FeatureLevel::RELEASE_0_7) else {
            return;
        };
        let topic = message.topic.as_str();
        let integrations = self.integrations.of_space(&message.space).iter();
        let bridges =
            integrations.filter(|one| one.settings.target.is_bridge() && one.takes(topic));
        for spool in Vec::from_iter(bridges.map(|one| one.spool)) {
            let copy = IntegrationRecord {
                device: client.principal.actor.device(),
                client_id: &client.client_id.0,
                ..self.copy_of((topic, body, message.qos), self.integrations.wall_clock())
            }
            .or_keyed_by(self.level, None);
            self.append_to_spool(step, spool, &copy.to_block(self.clock.time));
        }
    }

    fn set_retained_send(&mut self, bridge: &Integration, send: Option<RetainedSend>) {
        let has_work = |send: &RetainedSend| {
            let mut filters = bridge.settings.filters.iter();
            self.level >= FeatureLevel::RELEASE_0_7
                && filters.any(|filter| !send.former_filters.contains(filter))
                && !self.retained.of_space(bridge.space).is_empty()
        };
        match send.filter(has_work) {
            Some(send) => self.retained_sends.insert(bridge.spool, send),
            None => self.retained_sends.remove(&bridge.spool),
        };
    }

    /// The records of the next step, and what is left after it. `None` without a send, or while the backlog has to drain.
    fn next_copies(
        &self,
        bridge: &Integration,
        inbound: &[TopicFilter],
        at: WallTime,
    ) -> Option<(Block, Option<RetainedSend>)> {
        let send = self.retained_sends.get(&bridge.spool)?;
        let backlog = self.spools.partition(bridge.spool.partition())?;
        let (limits, waiting) = (backlog.limits(self.spools.limits()), backlog.backlog());
        if waiting.messages >= BACKLOG_MESSAGES
            || waiting.messages > 0 && waiting.bytes > limits.spool_bytes / 4
        {
            return None;
        }
        let mut former = bridge.clone();
        former.settings.filters.clone_from(&send.former_filters);
        // The remote may have a newer value of such a topic, and the two would swap.
        let may_be_fetched = |topic: &str| inbound.iter().any(|filter| filter.matches(topic));
        let values = self.retained.of_space(bridge.space);
        let mut unvisited = values.under("", send.after.as_ref().map(TopicName::as_str));
        let (mut data, mut records, mut last) = (Vec::new(), 0, None);
        for (topic, value) in unvisited.by_ref().take(RETAINED_COPIES) {
            last = Some(topic);
            let topic = topic.as_str();
            if bridge.takes(topic)
                && !former.takes(topic)
                && !may_be_fetched(topic)
                && !value.body.is_expired(self.clock.time)
            {
                self.copy_of((topic, &value.body, value.qos), at)
                    .or_keyed_by(self.level, None)
                    .encode(&mut data);
                records += 1;
            }
            if data.len() as u64 >= limits.chunk_bytes().min(STEP_BYTES) {
                break;
            }
        }
        let rest = unvisited.next().map(|_| RetainedSend {
            after: last.cloned(),
            ..send.clone()
        });
        let copies = Block {
            data: data.into(),
            records,
            time: self.clock.time,
        };
        (records == 0 || self.can_replay(bridge.spool, &[], &copies)).then_some((copies, rest))
    }

    /// The copy of an expiring message arrives when that did, so that it has the same deadline by both clocks.
    fn copy_of<'a>(
        &self,
        (topic, body, qos): (&'a str, &'a Body, QoS),
        at: WallTime,
    ) -> IntegrationRecord<'a> {
        let (mut wall, mut cluster) = (at, self.clock.time);
        if let Some(expiry) = body.expiry() {
            cluster = expiry.published();
            let interval = expiry.at.0 - cluster.0;
            // A message of an earlier release has no deadline by the wall clock.
            let (later, millis) = match expiry.wall {
                WallTime(0) => (at, self.clock.time.0.saturating_sub(cluster.0)),
                deadline => (deadline, interval),
            };
            let nanos = millis.saturating_mul(1_000_000);
            wall = WallTime(later.0.saturating_sub_unsigned(nanos));
        }
        IntegrationRecord {
            at,
            topic,
            qos,
            is_retained: true,
            body: BodyRef {
                expiry: body.expiry().map(|expiry| expiry.seconds),
                ..body.at(self.clock.time)
            },
            arrival: Some(Arrival {
                wall,
                cluster,
                kind: MessageKind::RetainedValue,
            }),
            ..IntegrationRecord::default()
        }
    }
}
