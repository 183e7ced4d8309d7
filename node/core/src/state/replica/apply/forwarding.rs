//! What apply adds to the spools of integrations: events, wills and dead letters.
//!
//! Events are made where a session changes its owner, so they are in order and cover the clients of a failed node.

use crate::{
    ids::{Actor, Epoch, SessionKey},
    protocol::codec::QoS,
    state::{
        integrations::{
            ConnectionChange, ConnectionEvent, ForwardingReport, Integration, IntegrationRecord,
        },
        replica::{
            ApplyBug, Delivery, FeatureLevel, Outcome, Refusal, Replica, apply::CommandContext,
        },
        spools::{AtLimit, Block},
    },
    time::ClusterTime,
};

impl Replica {
    pub(super) fn report_forwarding(
        &mut self,
        step: &mut CommandContext<'_>,
        report: &ForwardingReport,
    ) -> Outcome {
        let spool = report.spool;
        let owner = self
            .integrations
            .status(spool)
            .and_then(|status| status.owner);
        let is_owner = owner == Some(report.owner) && report.owner == step.incarnation;
        if !is_owner && !self.bug.has(ApplyBug::AnyNodeAdvances) {
            return Outcome::Refused(Refusal::StaleEpoch);
        }
        let done = self
            .spools
            .partition(spool.partition())
            .map_or(0, |partition| partition.pending_in(&report.done));
        self.progress(step, spool.partition(), &report.done);
        let mut dead = 0;
        if let Some(block) = &report.dead_letters {
            dead = u64::from(block.records);
            let block = Block {
                time: self.clock.time,
                ..block.clone()
            };
            self.append(step, spool.dead_letters().partition(), &block);
        }
        self.integrations.update_status(spool, |status| {
            status.delivered += done.saturating_sub(dead);
            status.dead_lettered += dead;
            if let Some(health) = &report.health {
                status.health = health.clone();
            }
        });
        Outcome::Done(step.position)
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
        self.forward(step, key, &record, now, |integration| {
            integration.settings.takes_events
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
            topic: will.topic.as_str(),
            qos: will.qos,
            is_retained: will.is_retained,
            body: will.body.at(now),
            ..self.record_of(key)
        };
        self.forward(step, key, &record, now, |integration| {
            integration.takes(record.topic)
        });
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
        let own = self.integrations.of_space(&key.principal.space).iter();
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
        let mut block: Option<Block> = None;
        for (spool, at_limit) in takers {
            let copied = block.as_ref().map_or(0, |block| block.data.len());
            let is_held = at_limit == AtLimit::HoldPublishers && self.refuses_will(spool);
            if is_held || copied > *step.will_copy_bytes {
                self.count_spool_drops(step, spool, 1);
                continue;
            }
            *step.will_copy_bytes -= copied;
            self.append(
                step,
                spool.partition(),
                block.get_or_insert_with(|| record.to_block(now)),
            );
        }
    }
}
