//! Answers the operator API's questions about this node's connections, by querying the shards.

use std::cmp::Reverse;

use mainstay_core::{
    ids::{ResourceId, SpaceId},
    shard::Shard,
    time::WallTime,
};
use mainstay_proto::internal::v1::{
    BusiestConnectionsRequest, ConnectionDetails, ConnectionOrder, ConnectionSubscription,
    ConnectionsRequest, DisconnectRecord, DisconnectsRequest, RefusalRecord, RefusalsRequest,
};

use super::{Shards, conn::Conn, mailbox::query_all, query::ShardView};
use crate::{
    cluster::monitoring::{ConnectionSource, NODE_DISCONNECTS, keep_busiest},
    runtime::tasks::clock,
};

/// What a subscription adds to a response beside its filter.
const SUBSCRIPTION_OVERHEAD: usize = 16;

#[tonic::async_trait]
impl ConnectionSource for Shards {
    async fn connections(&self, request: ConnectionsRequest) -> Vec<ConnectionDetails> {
        let read = move |view: &ShardView<'_>| {
            // The epoch tells which shard's connection in that slot is meant.
            let own = request.connections.iter().filter(|wanted| {
                let status = view.core.connection_status(wanted.slot);
                status.is_some_and(|status| status.epoch.0.0 == wanted.epoch)
            });
            let found = own.filter_map(|wanted| {
                let mut found = details(view, wanted.slot)?;
                add_subscriptions(&mut found, view, wanted.slot, request.subscription_bytes);
                Some(found)
            });
            found.collect::<Vec<_>>()
        };
        query_all(self.mailboxes(), read).await.concat()
    }

    async fn busiest(&self, request: BusiestConnectionsRequest) -> Vec<ConnectionDetails> {
        let (order, limit) = (request.order(), request.limit as usize);
        let read = move |view: &ShardView<'_>| busiest(view, &request);
        let mut found = query_all(self.mailboxes(), read).await.concat();
        keep_busiest(&mut found, |details| details, order, limit);
        found
    }

    async fn disconnects(&self, request: DisconnectsRequest) -> Vec<DisconnectRecord> {
        let Ok(principal) = request.principal_id.parse::<ResourceId>() else {
            return Vec::new();
        };
        let read = move |view: &ShardView<'_>| {
            let client_id = request.client_id.as_deref();
            let own = view.disconnects.iter().rev().filter(|one| {
                one.key.principal.resource_id() == principal
                    && client_id.is_none_or(|id| *id == *one.key.client_id.0)
            });
            let mut own: Vec<_> = own.collect();
            own.sort_by_key(|one| Reverse(one.time));
            let records = own.iter().take(NODE_DISCONNECTS);
            let records = records.map(|one| DisconnectRecord {
                client_id: one.key.client_id.0.to_string(),
                time: one.time.0,
                reason: one.reason.label().to_owned(),
                address: one.address.to_string(),
            });
            records.collect::<Vec<_>>()
        };
        let mut records = query_all(self.mailboxes(), read).await.concat();
        records.sort_by_key(|record| Reverse(record.time));
        records.truncate(NODE_DISCONNECTS);
        records
    }

    fn refusals(&self, request: RefusalsRequest) -> Vec<RefusalRecord> {
        Shards::refusals(self).since(WallTime(request.since))
    }
}

fn busiest(view: &ShardView<'_>, request: &BusiestConnectionsRequest) -> Vec<ConnectionDetails> {
    let order = request.order();
    let rate = |slot: u32, conn: &Conn| {
        let rates = || conn.info.rates.rates(conn.info.accepted, view.now);
        match order {
            ConnectionOrder::ReceivedMessages => rates().received_messages,
            ConnectionOrder::ReceivedBytes => rates().received_bytes,
            ConnectionOrder::SentBytes => rates().sent_bytes,
            ConnectionOrder::BacklogMessages => {
                let status = view.core.connection_status(slot);
                status.map_or(0, |status| {
                    status.inflight_messages + status.pending_messages
                }) as f64
            }
            ConnectionOrder::BacklogAge => {
                view.core.connection_stall(view.now, slot).as_secs() as f64
            }
        }
    };
    let mut last_space: Option<(SpaceId, bool)> = None;
    let mut is_wanted = |slot| {
        if request.space_id.is_empty() && request.folder_id.is_empty() {
            return true;
        }
        let Some(space) = view.core.principal(slot).map(|principal| principal.space) else {
            return false;
        };
        let known = last_space.filter(|(last, _)| *last == space);
        let known = known.unwrap_or_else(|| (space, is_in_scope(view.core, request, space)));
        last_space.insert(known).1
    };
    let mut candidates: Vec<(f64, u32)> = (0..)
        .zip(view.conns)
        .filter_map(|(slot, conn)| Some((rate(slot, conn.as_ref()?), slot)))
        .filter(|(rate, slot)| *rate > 0.0 && is_wanted(*slot))
        .collect();
    let limit = request.limit as usize;
    if candidates.len() > limit {
        candidates.select_nth_unstable_by(limit, |one, other| other.0.total_cmp(&one.0));
        candidates.truncate(limit);
    }
    let slots = candidates.into_iter().map(|(_, slot)| slot);
    slots.filter_map(|slot| details(view, slot)).collect()
}

fn is_in_scope(core: &Shard, request: &BusiestConnectionsRequest, space: SpaceId) -> bool {
    let folder = || {
        let catalog = core.catalog()?;
        catalog.folder(catalog.get(&space.id())?)
    };
    (request.space_id.is_empty() || request.space_id == space.id().as_str())
        && (request.folder_id.is_empty()
            || folder().is_some_and(|folder| folder.as_str() == request.folder_id))
}

fn details(view: &ShardView<'_>, slot: u32) -> Option<ConnectionDetails> {
    let info = &view.conns.get(slot as usize)?.as_ref()?.info;
    let status = view.core.connection_status(slot)?;
    let rates = info.rates.rates(info.accepted, view.now);
    let age = i64::try_from(view.now.since(info.accepted).as_nanos()).unwrap_or(i64::MAX);
    let connected_at = WallTime(clock::wall().0.saturating_sub(age));
    Some(ConnectionDetails {
        epoch: status.epoch.0.0,
        address: info.client.to_string(),
        protocol: info.version.to_string(),
        listener: info.listener.name().to_owned(),
        keep_alive_seconds: status.keep_alive_seconds,
        connected_at: connected_at.cut_to_millis().0,
        received_messages_per_second: rates.received_messages,
        received_bytes_per_second: rates.received_bytes,
        sent_bytes_per_second: rates.sent_bytes,
        inflight_messages: status.inflight_messages as u64,
        pending_messages: status.pending_messages as u64,
        unacknowledged_seconds: view.core.connection_stall(view.now, slot).as_secs(),
        subscriptions: Vec::new(),
        subscription_count: 0,
    })
}

fn add_subscriptions(
    details: &mut ConnectionDetails,
    view: &ShardView<'_>,
    slot: u32,
    max_bytes: u32,
) {
    if max_bytes == 0 {
        return;
    }
    let mut bytes = 0;
    for (filter, qos) in view.core.connection_subscriptions(slot) {
        details.subscription_count += 1;
        bytes += filter.as_str().len() + SUBSCRIPTION_OVERHEAD;
        if bytes <= max_bytes as usize {
            details.subscriptions.push(ConnectionSubscription {
                filter: filter.as_str().to_owned(),
                qos: qos.bits().into(),
            });
        }
    }
}
