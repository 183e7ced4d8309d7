//! Stores a message that takes only the log for its groups, integrations and streams, from feature level 10 on.
//!
//! Only apply knows whether such a message is refused, or repeats one at QoS 2. So one command gives it to all receivers or to none.
//! Data groups get their records through their relays.

use std::collections::BTreeMap;

use crate::{
    ids::SessionKey,
    protocol::{
        body::{Body, Expiry},
        codec::QoS,
        origin::MessageKind,
        reason::DropReason,
    },
    state::{
        integrations::IntegrationRecord,
        replica::{
            FeatureLevel, LoggedPublish, Publisher, Replica, SpoolStamp, apply::CommandContext,
        },
        spools::{AtLimit, Block, SpoolId, SpoolRecord},
    },
    time::MessageTime,
};

impl Replica {
    /// `client` is `None` for the API.
    pub(super) fn publish_to_spools(
        &mut self,
        step: &mut CommandContext<'_>,
        (message, body, is_retained): (&LoggedPublish, &Body, bool),
        client: Option<&SessionKey>,
        stamp: &SpoolStamp,
    ) {
        let (at, site) = (stamp.at.0, message.site());
        // A record's expiry counts from its time, which must therefore include the wait for the log.
        let time = match body.expiry().is_some_and(Expiry::has_wall) {
            true => stamp.at.1,
            false => self.time_of(Some(stamp.at.1)),
        };
        let mut now = MessageTime::from(time);
        if self.level >= FeatureLevel::RELEASE_0_7 {
            now.wall = at;
        }
        let kind = match site.map_or(MessageKind::Live, |site| site.kind) {
            MessageKind::RetainedValue if body.is_history() => return,
            _ if body.is_history() => MessageKind::Expired,
            kind => kind,
        };
        let client_id = client.map(|client| site.map_or(&client.client_id, |site| &site.client_id));
        let (space, topic, qos) = (&message.space, message.topic.as_str(), message.qos);
        let is_held = |spool: SpoolId| qos == QoS::AtMostOnce && self.is_held(spool);
        let mut blocks: Vec<(SpoolId, Block)> = Vec::new();

        // Spools share the memory of equal records.
        let mut by_name = BTreeMap::new();
        self.groups
            .find(space, topic, &self.catalog, |spool, group, name| {
                if kind == MessageKind::Expired {
                    return;
                }
                if qos == QoS::AtMostOnce && group.connected == 0 {
                    return step.count_dropped(DropReason::NoSubscriber, 1);
                }
                if is_held(spool) && self.groups.holds(spool, space, &self.catalog) {
                    return step.count_dropped(DropReason::SpoolFull, 1);
                }
                let block = by_name.entry(name).or_insert_with(|| {
                    let key = match client_id {
                        Some(id) => SpoolRecord::key_of(topic, &id.0),
                        None => SpoolRecord::key_without_client(self.level, topic, None),
                    };
                    SpoolRecord {
                        time,
                        wall: now.wall,
                        key,
                        qos,
                        is_retained,
                        topic: name,
                        body: body.at(time),
                    }
                    .to_block()
                });
                blocks.push((spool, block.clone()));
            });

        let actor = match message.publisher {
            Publisher::Api(principal) => Some(principal.actor),
            Publisher::Session(_) => client.map(|client| client.principal.actor),
        };
        let mut record = IntegrationRecord {
            at,
            device: actor.and_then(|actor| actor.device()),
            username: actor.map_or("", |actor| self.catalog.username(actor)),
            client_id: client.map_or("", |client| &client.client_id.0),
            topic,
            qos,
            is_retained,
            body: body.at(time),
            provenance: self.next_provenance(space, topic),
            ..IntegrationRecord::default()
        }
        .arrived(now, kind, site);
        if client.is_none() {
            record = record.or_keyed_by(self.level, None);
        }
        let mut by_format = [None, None];
        let integrations = self.integrations.routes().find(space, topic, None);
        for integration in integrations.filter(|one| one.takes_kind(kind)) {
            let spool = integration.spool;
            if is_held(spool) && integration.settings.at_limit == AtLimit::HoldPublishers {
                step.count_dropped(DropReason::SpoolFull, 1);
                continue;
            }
            let block = by_format[usize::from(spool.is_of_stream())]
                .get_or_insert_with(|| record.to_block_for(spool, time));
            blocks.push((spool, block.clone()));
        }

        // The message is acknowledged, so no relay may drop it. Its node proposes none while a relay is long.
        for (spool, block) in blocks {
            self.append_or_relay(step, spool, &block, usize::MAX);
        }
    }
}
