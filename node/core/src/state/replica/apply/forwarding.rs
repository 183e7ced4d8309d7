//! What apply adds to the spools of integrations: events, wills and dead letters.
//!
//! Events are made where a session changes its owner, so they are in order and cover the clients of a failed node.

use crate::{
    ids::{Actor, Epoch, SessionKey, SpaceId},
    protocol::{codec::QoS, origin::MessageKind},
    state::{
        data_groups::RemotePartition,
        integrations::{
            ConnectionChange, ConnectionEvent, ForwardingReport, Health, Integration,
            IntegrationRecord, Provenance,
        },
        replica::{
            ApplyBug, Delivery, FeatureLevel, Outcome, Refusal, Replica, apply::CommandContext,
        },
        spools::{AtLimit, Block, PartitionId, SpoolId},
    },
    time::ClusterTime,
};

impl Replica {
    pub(super) fn report_forwarding(
        &mut self,
        step: &mut CommandContext<'_>,
        partition: PartitionId,
        report: &ForwardingReport,
        filtered: u64,
    ) -> Outcome {
        let spool = report.spool;
        let owner = self.consumer_of(partition);
        let is_owner = owner == Some(report.owner) && report.owner == step.incarnation;
        if !is_owner && !self.bug.has(ApplyBug::AnyNodeAdvances) {
            return Outcome::Refused(Refusal::StaleEpoch);
        }
        let dead = report
            .dead_letters
            .as_ref()
            .map_or(0, |block| u64::from(block.records));
        let delivered = self.complete_forwarded(step, partition, &report.done, dead, filtered);
        self.integrations.count_filtered(spool, filtered);
        if let Some(block) = &report.dead_letters {
            let block = Block {
                time: self.clock.time,
                ..block.clone()
            };
            self.append(step, spool.dead_letters().partition(), &block);
        }
        let health = report
            .health
            .as_ref()
            .map(|health| self.combine_health(partition, health));
        self.integrations.update_status(spool, |status| {
            status.delivered += delivered;
            status.dead_lettered += dead;
            if let Some(health) = health {
                status.health = health;
            }
        });
        Outcome::Done(step.position)
    }

    /// Stores the health of one forwarder. Returns that of its integration, which is failing while any of its forwarders is.
    fn combine_health(&mut self, id: PartitionId, health: &Health) -> Health {
        if !self.set_forwarder_health(id, health.clone()) {
            return health.clone();
        }
        let all = self
            .consumed_partitions(id.spool)
            .filter_map(|id| self.data_groups.health_of(id));
        let worst = all.max_by_key(|health| {
            (
                health.is_failing,
                health.last_error.as_ref().map(|(at, _)| *at),
            )
        });
        worst.unwrap_or(health).clone()
    }

    /// `false` if the forwarder has no health of its own.
    fn set_forwarder_health(&mut self, id: PartitionId, health: Health) -> bool {
        if let Some(known) = self.data_groups.partition(id).cloned() {
            self.data_groups
                .set_partition(id, Some(RemotePartition { health, ..known }));
        } else if let Some(local) = self.data_groups.local_health.get_mut(&id) {
            *local = health;
        } else {
            return false;
        }
        true
    }

    /// Some forwarders of an integration have ended: it is failing only if one of the others is.
    pub(super) fn update_failing(&mut self, spool: SpoolId) {
        let mut healths = self
            .partitions_of(spool)
            .filter_map(|id| self.data_groups.health_of(id));
        let is_failing = healths.any(|health| health.is_failing);
        self.integrations
            .update_status(spool, |status| status.health.is_failing = is_failing);
    }

    /// A data group has no consumer, so the failures that its forwarders have reported may be over.
    pub(super) fn forget_failures(&mut self, number: u16) {
        let failing = self
            .data_groups
            .partitions()
            .filter(|(id, known)| id.number == number && known.health.is_failing);
        let failing: Vec<_> = failing
            .map(|(id, known)| (id, known.health.clone()))
            .collect();
        for (id, health) in failing {
            self.set_forwarder_health(
                id,
                Health {
                    is_failing: false,
                    ..health
                },
            );
            self.update_failing(id.spool);
        }
    }

    pub(super) fn forward_event(
        &mut self,
        step: &mut CommandContext<'_>,
        (key, connection): (&SessionKey, Epoch),
        change: ConnectionChange,
        now: ClusterTime,
    ) {
        let record = IntegrationRecord {
            qos: QoS::AtLeastOnce,
            event: Some(ConnectionEvent { connection, change }),
            ..self.record_of(key)
        };
        self.copy_to_spools(step, |state, step| {
            state.forward(step, key, &record, now, |one| one.settings.takes_events);
        });
    }

    pub(super) fn forward_will(
        &mut self,
        step: &mut CommandContext<'_>,
        key: &SessionKey,
        will: &Delivery,
        now: ClusterTime,
    ) {
        let record = IntegrationRecord {
            provenance: self.next_provenance(&key.principal.space, will.topic.as_str()),
            topic: will.topic.as_str(),
            qos: will.qos,
            is_retained: will.is_retained,
            body: will.body.at(now),
            ..self.record_of(key)
        }
        .arrived(self.will_time(now), MessageKind::Live, None);
        self.forward(step, key, &record, now, |integration| {
            integration.takes(record.topic)
        });
    }

    /// Of a message that apply stores next, if a stream keeps it.
    pub(super) fn next_provenance(&self, space: &SpaceId, topic: &str) -> Option<Provenance> {
        let spool = self.integrations.routes().find_stream(space, topic)?;
        let offset = self.spools.partition(spool.partition())?.next_offset();
        let evicted = self.streams.get(spool)?.evicted;
        Some(Provenance::of_apply(spool, offset + evicted))
    }

    fn record_of<'a>(&self, key: &'a SessionKey) -> IntegrationRecord<'a> {
        IntegrationRecord {
            at: self.integrations.wall_clock(),
            device: key.principal.actor.device(),
            client_id: &key.client_id.0,
            ..IntegrationRecord::default()
        }
    }

    fn forward(
        &mut self,
        step: &mut CommandContext<'_>,
        key: &SessionKey,
        record: &IntegrationRecord<'_>,
        now: ClusterTime,
        takes: impl Fn(&Integration) -> bool,
    ) {
        let routes = self.integrations.routes();
        let own = routes.with_streams(&key.principal.space).iter();
        let takers = own
            .filter(|one| takes(one))
            .map(|one| (one.spool, one.settings.at_limit));
        let takers: Vec<_> = takers.collect();
        let user = match key.principal.actor {
            Actor::User(id) if !takers.is_empty() && self.level >= FeatureLevel::RELEASE_0_4 => {
                self.catalog.identity(&id).cloned()
            }
            _ => None,
        };
        let username = user.as_ref().map_or("", |user| &user.settings.login);
        let record = IntegrationRecord {
            username,
            ..*record
        };
        // One in the format of integrations, and one in that of streams.
        let mut blocks: [Option<Block>; 2] = [None, None];
        for (spool, at_limit) in takers {
            let first = blocks.iter().flatten().next();
            let copied = first.map_or(0, |block| block.data.len());
            let block = &mut blocks[usize::from(spool.is_of_stream())];
            let is_held = at_limit == AtLimit::HoldPublishers && self.refuses_will(spool);
            if is_held || copied > *step.will_copy_bytes {
                self.count_spool_drops(step, spool, 1);
                self.count_evicted(spool, 1);
                continue;
            }
            *step.will_copy_bytes -= copied;
            self.append_to_spool(
                step,
                spool,
                block.get_or_insert_with(|| record.to_block_for(spool, now)),
            );
        }
    }
}
