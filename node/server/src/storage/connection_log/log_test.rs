//! The log as a whole: events in, lines out, over a restart, within its bounds.

use std::{fs, sync::Arc, time::Duration};

use mainstay_core::{
    ids::{Actor, Principal, ResourceId, SpaceId},
    protocol::reason::CloseReason,
    time::WallTime,
};
use tokio::runtime::Handle;

use super::{
    ConnectionEvent, ConnectionLogStore, DisconnectCause, EventKind, EventSink, Level, Levels,
    LoggingPolicy, Options, Order, Query, RefusedFilters, pace::LINES_A_SECOND,
};
use crate::runtime::tasks::Tasks;
use tempfile::TempDir;

const REGISTRY: &str = "areregistry000000001";
const DEVICE: &str = "aredevice00000000001";
const MIB: u64 = 1024 * 1024;

fn id(text: &str) -> ResourceId {
    text.parse().unwrap()
}

fn event(wall: i64, actor: Actor, what: EventKind) -> ConnectionEvent {
    ConnectionEvent {
        wall: WallTime(wall),
        principal: Principal {
            space: SpaceId::Registry(id(REGISTRY)),
            actor,
        },
        user: None,
        what,
    }
}

fn left(wall: i64, actor: Actor) -> ConnectionEvent {
    let reason = DisconnectCause::Closed(CloseReason::ClientDisconnect);
    event(wall, actor, EventKind::Disconnected { reason })
}

fn refused(wall: i64, actor: Actor, filter: &str) -> ConnectionEvent {
    let filters = RefusedFilters::new([filter]);
    event(wall, actor, EventKind::SubscribeFailed { filters })
}

fn open(folder: &TempDir) -> (Tasks, ConnectionLogStore, EventSink) {
    let tasks = Tasks::new(Handle::current());
    let options = Options {
        folder: folder.path().join("connection-log"),
        max_bytes: MIB,
    };
    let (log, sink) = ConnectionLogStore::spawn(&tasks, options).unwrap();
    (tasks, log, sink)
}

fn query(resource: &str) -> Query {
    Query {
        resource: id(resource),
        since: None,
        until: None,
        beyond: None,
        order: Order::OldestFirst,
        limit: 10_000,
        levels: Levels::ALL,
        contains: String::new(),
    }
}

async fn walls(log: &ConnectionLogStore, query: Query) -> (Vec<i64>, bool) {
    let found = log.read(query).await.unwrap();
    (
        found.lines.iter().map(|line| line.spot.wall.0).collect(),
        found.more,
    )
}

async fn stop(tasks: Tasks) {
    tasks.stop().cancel();
    assert!(tasks.ended(Duration::from_secs(10)).await);
}

#[tokio::test]
async fn a_registry_s_log_has_its_own_connections_alone_and_outlives_a_restart() {
    let folder = TempDir::new().unwrap();
    let (tasks, log, sink) = open(&folder);
    sink.push(left(1, Actor::Registry));
    sink.push(left(2, Actor::Device(id(DEVICE))));
    assert_eq!(walls(&log, query(REGISTRY)).await.0, [1]);
    assert_eq!(walls(&log, query(DEVICE)).await.0, [2]);
    // Not read before the stop: it is written all the same.
    sink.push(left(3, Actor::Device(id(DEVICE))));
    stop(tasks).await;
    let (tasks, log, sink) = open(&folder);
    sink.push(left(3, Actor::Device(id(DEVICE))));
    let found = log.read(query(DEVICE)).await.unwrap();
    let spots: Vec<_> = found.lines.iter().map(|line| line.spot).collect();
    assert_eq!(spots.len(), 3);
    assert!(
        spots.is_sorted() && spots[1] != spots[2],
        "told apart also at the same time"
    );
    stop(tasks).await;
}

#[tokio::test]
async fn a_query_selects_by_time_level_and_text_and_pages_both_ways() {
    let folder = TempDir::new().unwrap();
    let (tasks, log, sink) = open(&folder);
    let device = Actor::Device(id(DEVICE));
    for wall in 1..=10 {
        sink.push(left(wall, device));
    }
    sink.push(refused(11, device, "a/\u{202e}b"));
    let ask = |change: &dyn Fn(&mut Query)| {
        let mut query = query(DEVICE);
        change(&mut query);
        let log = log.clone();
        async move { walls(&log, query).await }
    };
    let some = |wall| Some(WallTime(wall));
    let between = ask(&|q| (q.since, q.until) = (some(3), some(6))).await;
    assert_eq!(between, (vec![3, 4, 5], false));
    let warnings = Levels::of_numbers([i32::from(Level::Warn.number())]);
    assert_eq!(ask(&|q| q.levels = warnings).await.0, [11]);
    assert_eq!(
        ask(&|q| q.levels = Levels::of_numbers([1, 99])).await.0,
        [0_i64; 0]
    );
    assert_eq!(ask(&|q| q.contains = "a/\\u202eb".into()).await.0, [11]);
    let mut pages = Vec::new();
    for order in [Order::OldestFirst, Order::NewestFirst] {
        let (mut beyond, mut walls) = (None, Vec::new());
        loop {
            let mut query = query(DEVICE);
            (query.order, query.limit, query.beyond) = (order, 4, beyond);
            let found = log.read(query).await.unwrap();
            walls.extend(found.lines.iter().map(|line| line.spot.wall.0));
            beyond = found.lines.last().map(|line| line.spot);
            if !found.more {
                break;
            }
            assert_eq!(found.lines.len(), 4);
        }
        pages.push(walls);
    }
    assert_eq!(pages[0], Vec::from_iter(1..=11));
    assert_eq!(pages[1], Vec::from_iter((1..=11).rev()));
    stop(tasks).await;
}

#[tokio::test]
async fn log_options_are_kept_and_what_is_gone_is_not_written() {
    let folder = TempDir::new().unwrap();
    let (tasks, log, sink) = open(&folder);
    log.set_rule(Arc::new(|resource| match resource.as_str() {
        DEVICE => LoggingPolicy::From(4),
        REGISTRY => LoggingPolicy::Off,
        _ => LoggingPolicy::Gone,
    }));
    let gone = Actor::Device(id("aredevice0000000gone"));
    for actor in [Actor::Registry, Actor::Device(id(DEVICE)), gone] {
        sink.push(left(1, actor));
        sink.push(refused(2, actor, "x"));
    }
    assert_eq!(walls(&log, query(DEVICE)).await.0, [2]);
    assert_eq!(walls(&log, query(REGISTRY)).await.0, [0_i64; 0]);
    assert_eq!(
        walls(&log, query("aredevice0000000gone")).await.0,
        [0_i64; 0]
    );
    stop(tasks).await;
}

#[tokio::test]
async fn a_flood_never_blocks_is_bounded_on_disk_and_leaves_others_their_lines() {
    let folder = TempDir::new().unwrap();
    let (tasks, log, sink) = open(&folder);
    sink.push(left(1, Actor::Registry));
    let filter = "x".repeat(1_000);
    let files = folder.path().join("connection-log");
    for round in 0..10_i64 {
        // Whatever does not fit the queue is dropped, not waited for.
        for nth in 0..1_000_i64 {
            let device = format!("aredevice{:011}", nth % 50);
            sink.push(refused(round, Actor::Device(id(&device)), &filter));
        }
        walls(&log, query(DEVICE)).await;
        let size = fs::read_dir(&files)
            .unwrap()
            .map(|file| file.unwrap().metadata().unwrap().len());
        let size: u64 = size.sum();
        assert!(size <= MIB, "{size}");
    }
    assert_eq!(walls(&log, query(REGISTRY)).await.0, [1]);
    stop(tasks).await;
}

#[tokio::test]
async fn a_resource_above_its_pace_is_told_so_in_its_log() {
    let folder = TempDir::new().unwrap();
    let (tasks, log, sink) = open(&folder);
    for wall in 0..4 * i64::from(LINES_A_SECOND) {
        sink.push(left(wall, Actor::Registry));
    }
    let mut notices = query(REGISTRY);
    notices.contains = "lines left out".into();
    let found = log.read(notices).await.unwrap();
    assert!(!found.lines.is_empty() && found.lines[0].level == Level::Warn);
    stop(tasks).await;
}

#[tokio::test]
async fn a_folder_that_cannot_be_written_stops_nobody() {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("connection-log"), "in the way").unwrap();
    let (tasks, log, sink) = open(&folder);
    sink.push(left(1, Actor::Registry));
    let _ = log.read(query(REGISTRY)).await;
    assert!(tasks.failure().is_none());
    stop(tasks).await;
}

#[tokio::test]
async fn a_sink_without_a_log_forgets() {
    EventSink::none().push(left(1, Actor::Registry));
}
