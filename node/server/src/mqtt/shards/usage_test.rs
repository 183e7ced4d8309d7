//! The traffic of a deleted registry does not pass to the next one with its ID.

use std::sync::Arc;

use mainstay_core::{
    cluster::{
        routing_table::{Routes, RoutingTable},
        shard_messages::ShardEvent,
    },
    ids::{Incarnation, Index, LogPosition, NodeSet, NodeSlot, ResourceId, ShardId, SpaceId},
    state::{
        catalog::{Catalog, Resource, RevokedAccess},
        groups::Groups,
        spools::HeldPartitions,
    },
    time::WallTime,
};
use tokio::sync::mpsc;

use super::{REQUESTS, Shards, order_test::spawn};
use crate::{
    cluster::{links::carrier::ShardSender, monitoring::TrafficSource},
    runtime::tasks::clock,
};

fn id(number: u8) -> ResourceId {
    ResourceId::from_random([number; 17])
}

fn space(number: u8) -> SpaceId {
    SpaceId::Registry(id(number))
}

/// Registries 1 and 2; the first was created at the given time.
fn catalog(created_at: i64) -> Catalog {
    let mut catalog = Catalog::default();
    for (number, name, at) in [(1, "one", created_at), (2, "two", 0)] {
        let mut registry = Resource::registry(id(number), "folder".parse().unwrap(), name);
        registry.created_at = WallTime(at);
        catalog.create(registry).unwrap();
    }
    catalog
}

fn adopt(shards: &Shards, incarnation: u64, catalog: Catalog, revoked: Option<RevokedAccess>) {
    let table = RoutingTable {
        integrations: Default::default(),
        level: mainstay_core::state::replica::FeatureLevel::NEWEST,
        index: Index(1),
        as_of: LogPosition::default(),
        me: NodeSlot(0),
        incarnation: Incarnation(LogPosition(incarnation)),
        peers: Vec::new(),
        up: NodeSet::default(),
        routes: Routes::default(),
        groups: Groups::default(),
        streams: Default::default(),
        held_partitions: HeldPartitions::default(),
        overfull_partitions: HeldPartitions::default(),
        catalog,
        revoked: revoked.into_iter().collect(),
        revoked_at: Vec::new(),
    };
    shards.push_event(ShardId(0), ShardEvent::AdoptTable(Arc::new(table)));
}

/// Both registries have traffic in a sample and since.
fn busy_shards() -> Shards {
    let shards = spawn(mpsc::channel(REQUESTS).0);
    adopt(&shards, 1, catalog(0), None);
    let counters = [1, 2].map(|number| shards.traffic().of_shard(0, space(number)));
    counters.iter().for_each(|of| of.add_received(300, 3_000));
    shards.traffic().take_sample(clock::now());
    counters.iter().for_each(|of| of.add_received(300, 3_000));
    shards
}

fn have_traffic(shards: &Shards) -> [bool; 2] {
    let traffic = shards.traffic().traffic();
    [1, 2].map(|number| traffic.contains_key(&space(number)))
}

#[tokio::test]
async fn the_usage_of_an_imported_id_begins_at_zero() {
    let shards = busy_shards();
    let closing_connection = shards.traffic().of_shard(0, space(1));
    let mut deleting = catalog(0);
    let revoked = deleting.delete(id(1), LogPosition(2)).unwrap();
    adopt(&shards, 1, deleting, Some(revoked));
    closing_connection.add_sent(100);
    adopt(&shards, 1, catalog(0), None);
    assert_eq!(have_traffic(&shards), [false, true]);
    shards.traffic().of_shard(0, space(1)).add_received(1, 10);
    assert_eq!(have_traffic(&shards), [true, true]);
}

#[tokio::test]
async fn the_usage_of_an_imported_id_begins_at_zero_on_a_node_that_missed_the_deletion() {
    let shards = busy_shards();
    adopt(&shards, 2, catalog(5), None);
    assert_eq!(have_traffic(&shards), [false, true]);
}

#[tokio::test]
async fn a_disabled_registry_keeps_its_usage() {
    let shards = busy_shards();
    let mut disabled = catalog(0);
    let revoked = disabled.set_disabled(id(1), true, LogPosition(2)).unwrap();
    adopt(&shards, 1, disabled, revoked.flatten());
    assert_eq!(have_traffic(&shards), [true, true]);
}
