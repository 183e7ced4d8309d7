//! Integrations in apply: edits, exports, owners, limits, dead letters, events and snapshots.

use std::ops::Range;

use bytes::Bytes;

use super::testing::*;
use crate::{
    ids::{Epoch, Incarnation, NodeId, SpaceId},
    limits::SPACE_INTEGRATIONS,
    protocol::{
        body::BodyRef,
        codec::Version,
        reason::{CloseReason, DropReason},
    },
    state::{
        catalog::{Conflict, Credential, Edit, Resource},
        integrations::{
            ClientPeer, ConnectionChange, DisconnectReason, EncodedTarget, ForwardingReport,
            Health, Integration, IntegrationEdit, IntegrationRecord, IntegrationSettings,
            IntegrationStatus,
        },
        replica::{Command, Effect, FeatureLevel, Outcome, Refusal, Replica},
        spools::{AtLimit, Block, SpoolId, SpoolLimits},
    },
    time::{ClusterTime, WallTime},
};

/// A record of this size is sealed at once under [`LIMIT`], and 16 of them fill a spool.
const CHUNK: usize = 1_000;
const LIMIT: u64 = 16 * CHUNK as u64;

/// A log at the level of integrations, whose commands `node` proposes.
struct Scenario {
    log: Log,
    node: Incarnation,
}

impl Scenario {
    fn new() -> Self {
        let (log, node) = Log::start();
        let mut scenario = Self { log, node };
        for level in (2..=FeatureLevel::MQTT5.0).map(FeatureLevel) {
            scenario.run(Command::RaiseLevel { level });
        }
        scenario
    }

    fn run(&mut self, command: Command) -> Vec<Effect> {
        let (effects, outcome) = self.log.one(self.node, command);
        assert_eq!(outcome, Outcome::Done(self.log.position()));
        effects
    }

    fn outcome(&mut self, command: Command) -> Outcome {
        self.log.one(self.node, command).1
    }

    fn edit(&mut self, edit: IntegrationEdit) -> Vec<Effect> {
        self.run(integration_edit(edit))
    }

    fn conflict(&mut self, edit: IntegrationEdit) -> Conflict {
        match self.outcome(integration_edit(edit)) {
            Outcome::Refused(Refusal::Conflict(conflict)) => conflict,
            other => panic!("no conflict: {other:?}"),
        }
    }

    fn create(&mut self, settings: IntegrationSettings) -> SpoolId {
        let name = settings.name.clone();
        self.run(create_integration(settings));
        self.get(&name).unwrap().spool
    }

    fn plain(&mut self, name: &str) -> SpoolId {
        self.create(integration_settings(name, "t/#"))
    }

    fn limited(&mut self, at_limit: AtLimit) -> SpoolId {
        self.create(IntegrationSettings {
            backlog_bytes: Some(LIMIT),
            at_limit,
            ..with_events("hook")
        })
    }

    fn get(&self, name: &str) -> Option<&Integration> {
        let integration = self.log.replica.integrations().get(&id(name));
        integration.map(|integration| &**integration)
    }

    fn update(&self, name: &str, settings: IntegrationSettings) -> IntegrationEdit {
        IntegrationEdit::Update {
            id: id(name),
            expected: self.get(name).unwrap().version,
            settings,
        }
    }

    fn status(&self, spool: SpoolId) -> &IntegrationStatus {
        self.log.replica.integrations().status(spool).unwrap()
    }

    /// Delivered, dead-lettered and dropped messages.
    fn counts(&self, spool: SpoolId) -> [u64; 3] {
        let status = self.status(spool);
        [status.delivered, status.dead_lettered, status.dropped]
    }

    fn append(&mut self, spool: SpoolId, records: usize) -> Vec<Effect> {
        let (partition, block) = (spool.partition(), block(1, CHUNK));
        let appends = vec![Command::Append { partition, block }; records];
        self.log.run(self.node, appends)
    }

    fn report(&mut self, spool: SpoolId, done: Range<u64>, dead: Option<Block>) -> Vec<Effect> {
        self.run(Command::Forwarded(Box::new(ForwardingReport {
            dead_letters: dead,
            ..report(spool, self.node, done)
        })))
    }

    fn pending(&self, spool: SpoolId) -> Vec<(u64, Bytes)> {
        let partition = self.log.replica.spools().partition(spool.partition());
        let records = partition.unwrap().read_pending(0, usize::MAX, usize::MAX);
        records.unwrap()
    }

    fn offsets(&self, spool: SpoolId) -> Vec<u64> {
        self.pending(spool).iter().map(|(at, _)| *at).collect()
    }

    fn is_held(&self, spool: SpoolId) -> bool {
        let held = self.log.replica.spools().held();
        held.contains(&spool.partition())
    }

    fn has_spools(&self, spool: SpoolId) -> bool {
        let exists = |spool: SpoolId| self.log.replica.spools().space_of(spool.partition());
        exists(spool).or(exists(spool.dead_letters())).is_some()
    }

    fn events(&self, spool: SpoolId) -> Vec<(Epoch, ConnectionChange)> {
        let records = self.pending(spool).into_iter();
        let events = records.map(|(_, bytes)| IntegrationRecord::decode(&bytes).unwrap().event);
        let events = events
            .flatten()
            .map(|event| (event.connection, event.change));
        events.collect()
    }

    fn connect(&mut self, client: &str, will: Option<&str>) -> Epoch {
        self.log.claim(self.node, claim(client, 1, will)).1
    }

    fn release(&mut self, client: &str, epoch: Epoch) -> Vec<Effect> {
        self.run(Command::release(key(client), epoch, true, 0, None, None))
    }

    fn add_export(&mut self, database: &str, filter: &str) -> Vec<Effect> {
        let (registry, export) = (id("registry"), export(database, filter));
        self.run(catalog_edit(Edit::AddExport { registry, export }))
    }

    fn set_connection(&mut self, folder: &str, database: &str) -> Vec<Effect> {
        let connection = stream_connection(folder, database);
        self.edit(IntegrationEdit::SetConnection(connection))
    }
}

fn with_events(name: &str) -> IntegrationSettings {
    IntegrationSettings {
        takes_events: true,
        ..integration_settings(name, "t/#")
    }
}

fn creation(own: &str, space: SpaceId, name: &str) -> IntegrationEdit {
    IntegrationEdit::Create {
        id: id(own),
        space,
        settings: integration_settings(name, "#"),
    }
}

fn delete_connection(database: &str) -> IntegrationEdit {
    IntegrationEdit::DeleteConnection {
        folder: "folder".parse().unwrap(),
        database: database.into(),
    }
}

fn replay(offsets: Range<u64>) -> IntegrationEdit {
    IntegrationEdit::ReplayDeadLetters {
        id: id("hook"),
        records: block((offsets.end - offsets.start) as u32, 30),
        offsets: vec![offsets],
    }
}

fn dropped(effects: &[Effect], why: DropReason) -> u64 {
    let copies = effects.iter().map(|effect| match effect {
        Effect::MessagesDropped { reason, copies, .. } if *reason == why => *copies,
        _ => 0,
    });
    copies.sum()
}

#[test]
fn a_repeated_creation_changes_nothing_and_ids_and_names_are_unique() {
    let mut scenario = Scenario::new();
    let effects = scenario.edit(creation("hook", space(), "hook"));
    let spool = scenario.get("hook").unwrap().spool;
    assert!(effects.contains(&Effect::IntegrationChanged(spool)));

    let again = integration_edit(creation("hook", space(), "hook"));
    assert_eq!(scenario.outcome(again), Outcome::Unchanged);
    let renamed = creation("hook", space(), "other");
    assert_eq!(scenario.conflict(renamed), Conflict::IdTaken);
    let taken = Conflict::NameTaken { by: id("hook") };
    assert_eq!(scenario.conflict(creation("other", space(), "hook")), taken);
    scenario.plain("other");
    let rename = scenario.update("other", integration_settings("hook", "#"));
    assert_eq!(scenario.conflict(rename), taken);
    assert_eq!(scenario.log.replica.integrations().len(), 2);
}

#[test]
fn an_integration_needs_a_space_of_the_right_kind() {
    let mut scenario = Scenario::new();
    for space in [
        SpaceId::Registry(id("nothing")),
        SpaceId::Registry(id("device")),
        SpaceId::Broker(id("registry")),
    ] {
        let conflict = scenario.conflict(creation("hook", space, "hook"));
        assert_eq!(conflict, Conflict::NoParent, "{space:?}");
    }
}

#[test]
fn a_space_has_a_limited_number_of_integrations_beside_that_of_its_export() {
    let mut scenario = Scenario::new();
    scenario.set_connection("folder", "database");
    scenario.add_export("database", "");
    for n in 0..SPACE_INTEGRATIONS {
        scenario.plain(&format!("hook{n}x"));
    }
    let more = creation("more", space(), "more");
    assert_eq!(scenario.conflict(more.clone()), Conflict::TooMany);
    scenario.edit(IntegrationEdit::Delete { id: id("hook0x") });
    scenario.edit(more);
}

#[test]
fn a_pause_by_a_restore_lasts_until_a_resume_or_a_pause() {
    let mut scenario = Scenario::new();
    let names = ["early", "resumed", "kept", "paused"];
    for name in names {
        scenario.plain(name);
    }
    let set_paused = |name, is_paused| IntegrationEdit::SetPaused {
        id: id(name),
        is_paused,
    };
    let update = |scenario: &Scenario, name: &str| {
        scenario.update(name, integration_settings(name, "other/#"))
    };
    let marks =
        |scenario: &Scenario| names.map(|name| scenario.get(name).unwrap().is_paused_by_restore());
    scenario.edit(set_paused("paused", true));
    scenario.log.replica.pause_integrations();
    assert_eq!(marks(&scenario), [true, true, true, false]);

    // A node of 0.6.0 may have joined, so its results hold until finalization.
    let again = scenario.outcome(integration_edit(set_paused("early", true)));
    assert_eq!(again, Outcome::Unchanged);
    let early = update(&scenario, "early");
    scenario.edit(early);
    scenario
        .log
        .raise_to(scenario.node, FeatureLevel::RELEASE_0_7);
    let later = update(&scenario, "resumed");
    scenario.edit(later.clone());
    assert_eq!(scenario.conflict(later), Conflict::Stale);
    assert_eq!(marks(&scenario), [false, true, true, false]);

    scenario.edit(set_paused("resumed", false));
    scenario.edit(set_paused("kept", true));
    assert_eq!(marks(&scenario), [false; 4]);
    let pauses = names.map(|name| scenario.get(name).unwrap().is_paused);
    assert_eq!(pauses, [true, false, true, true]);
}

#[test]
fn an_update_needs_the_present_version_and_keeps_backlog_and_status() {
    let mut scenario = Scenario::new();
    let spool = scenario.plain("hook");
    scenario.append(spool, 2);
    scenario.report(spool, 0..1, None);
    let settings = integration_settings("hook", "other/#");
    let stale = scenario.update("hook", settings.clone());

    let pause = IntegrationEdit::SetPaused {
        id: id("hook"),
        is_paused: true,
    };
    let changed = [Effect::IntegrationChanged(spool)];
    assert_eq!(scenario.edit(pause.clone()), changed);
    let again = scenario.outcome(integration_edit(pause));
    assert_eq!(again, Outcome::Unchanged);
    assert_eq!(scenario.conflict(stale), Conflict::Stale);

    let update = scenario.update("hook", settings.clone());
    assert_eq!(scenario.edit(update), changed);
    let routed = scenario.log.replica.integrations().of_space(&space());
    assert!(routed.len() == 1 && routed[0].is_paused && routed[0].settings == settings);
    assert_eq!(scenario.offsets(spool), [1]);
    assert_eq!(scenario.counts(spool), [1, 0, 0]);
}

#[test]
fn deletion_counts_the_backlog_and_a_successor_gets_nothing_of_it() {
    let mut scenario = Scenario::new();
    let spool = scenario.plain("hook");
    scenario.append(spool, 3);
    scenario.report(spool, 0..1, Some(block(1, 30)));
    let delete = IntegrationEdit::Delete { id: id("hook") };
    let effects = scenario.edit(delete.clone());
    assert_eq!(dropped(&effects, DropReason::SessionEnded), 2);
    assert!(effects.contains(&Effect::IntegrationChanged(spool)));
    assert!(!scenario.has_spools(spool));
    assert!(scenario.log.replica.integrations().routes().is_empty());
    assert_eq!(scenario.conflict(delete), Conflict::NotFound);

    let successor = scenario.plain("hook");
    let late = scenario.append(spool, 1);
    assert_eq!(dropped(&late, DropReason::SessionEnded), 1);
    let late = Command::Forwarded(Box::new(report(spool, scenario.node, 1..3)));
    let refused = Outcome::Refused(Refusal::StaleEpoch);
    assert_eq!(scenario.outcome(late), refused);
    assert_eq!(scenario.pending(successor), []);
    assert_eq!(scenario.counts(successor), [0, 0, 0]);
}

#[test]
fn deleting_a_space_deletes_its_integrations_and_no_others() {
    let mut scenario = Scenario::new();
    let broker = Resource::broker(id("broker"), "folder".parse().unwrap(), "broker");
    scenario.run(Command::create(broker));
    scenario.edit(creation("other", SpaceId::Broker(id("broker")), "hook"));
    scenario.set_connection("folder", "database");
    scenario.add_export("database", "");
    let spools = [
        scenario.plain("hook"),
        scenario.get("export").unwrap().spool,
    ];

    scenario.run(catalog_edit(Edit::Delete { id: id("device") }));
    scenario.run(catalog_edit(Edit::Purge { id: id("device") }));
    assert_eq!(scenario.log.replica.integrations().len(), 3);

    scenario.run(catalog_edit(Edit::Delete { id: id("registry") }));
    assert!(spools.iter().all(|spool| !scenario.has_spools(*spool)));
    let late = creation("late", space(), "late");
    assert_eq!(scenario.conflict(late), Conflict::Deleting);
    scenario.set_connection("folder", "database");
    let left = scenario.log.replica.integrations().iter();
    assert!(left.map(|(one, _)| one.id).eq([id("other")]));
}

#[test]
fn finalization_switches_to_holding_unless_a_backlog_is_full_or_has_its_own_limit() {
    let mut scenario = Scenario::new();
    let limits = SpoolLimits {
        spool_bytes: LIMIT,
        ..SpoolLimits::default()
    };
    scenario.run(Command::LimitSpools {
        node: NodeId(1),
        limits,
    });
    scenario.limited(AtLimit::DropOldest);
    let (behind, full, rejected) = (
        scenario.plain("behind"),
        scenario.plain("full"),
        scenario.plain("rejected"),
    );
    scenario.append(behind, 12);
    scenario.append(full, 20);
    scenario.append(rejected.dead_letters(), 20);
    scenario.add_export("database", "");
    scenario
        .log
        .raise_to(scenario.node, FeatureLevel::RELEASE_0_7);

    let holds = |name| scenario.get(name).unwrap().settings.at_limit == AtLimit::HoldPublishers;
    assert_eq!(
        ["behind", "hook", "full", "rejected", "export"].map(holds),
        [true, false, false, false, false]
    );
    assert!(scenario.get("export").unwrap().lacks_connection());
    assert!(scenario.log.replica.held_spools().is_empty());
}

#[test]
fn the_time_left_follows_the_average_rate_of_all_backlogs_under_a_limit() {
    let mut scenario = Scenario::new();
    let limits = SpoolLimits {
        spool_bytes: LIMIT,
        space_bytes: LIMIT,
        cluster_bytes: LIMIT,
    };
    scenario.run(Command::LimitSpools {
        node: NodeId(1),
        limits,
    });
    let [one, other] = ["one", "other"].map(|name| {
        scenario.create(IntegrationSettings {
            at_limit: AtLimit::HoldPublishers,
            ..integration_settings(name, "t/#")
        })
    });
    let dropping = scenario.plain("dropping");
    let seconds_left = |scenario: &Scenario, age: u64| {
        let (replica, oldest) = (&scenario.log.replica, block(1, CHUNK).time);
        let forecasts = replica.forecasts(ClusterTime(oldest.0 + age * 1_000));
        assert!(!forecasts.contains_key(&dropping));
        forecasts[&one].time_left.map(|left| left.as_secs())
    };
    scenario.append(one, 4);
    assert_eq!(seconds_left(&scenario, 1), None);
    assert_eq!(seconds_left(&scenario, 100), Some(300));
    scenario.append(other, 4);
    assert_eq!(seconds_left(&scenario, 100), Some(100));
    scenario.append(dropping, 4);
    assert_eq!(seconds_left(&scenario, 100), Some(50));
    scenario.append(one, 9);
    assert_eq!(seconds_left(&scenario, 100), Some(0));
}

#[test]
fn an_export_queues_nothing_until_its_folder_has_a_connection_for_its_database() {
    let mut scenario = Scenario::new();
    scenario.add_export("database", "");
    scenario.set_connection("folder", "other");
    scenario.set_connection("other", "database");
    assert!(scenario.log.replica.integrations().is_empty());

    scenario.set_connection("folder", "database");
    let export = scenario.get("export").unwrap();
    assert_eq!(export.stream.as_deref(), Some("stream"));
    assert_eq!(export.settings, integration_settings("export", "#"));
    assert!(export.takes("$devices/d/events/x") && export.takes("$registries/r/commands"));
    assert!(!export.takes("$devices/d/state"));
    let spool = export.spool;
    assert_eq!(scenario.status(spool).owner, Some(scenario.node));

    scenario.edit(delete_connection("other"));
    assert!(scenario.has_spools(spool));
    scenario.edit(delete_connection("database"));
    assert!(scenario.get("export").is_none() && !scenario.has_spools(spool));
    let again = delete_connection("database");
    assert_eq!(scenario.conflict(again), Conflict::NotFound);
}

#[test]
fn the_integration_of_an_export_follows_its_connection_and_ends_with_the_export() {
    let mut scenario = Scenario::new();
    scenario.set_connection("folder", "database");
    scenario.add_export("database", "$devices/+/events");
    let spool = scenario.get("export").unwrap().spool;
    scenario.append(spool, 1);
    assert_eq!(scenario.set_connection("folder", "database"), []);

    let target = EncodedTarget(Bytes::from_static(b"moved"));
    let mut connection = stream_connection("folder", "database");
    connection.settings.target = target.clone();
    let effects = scenario.edit(IntegrationEdit::SetConnection(connection));
    assert_eq!(effects, [Effect::IntegrationChanged(spool)]);
    let expected = IntegrationSettings {
        target,
        ..integration_settings("export", "$devices/+/events")
    };
    assert_eq!(scenario.get("export").unwrap().settings, expected);
    assert_eq!(scenario.offsets(spool), [0]);

    let (registry, export) = (id("registry"), id("export"));
    let update = scenario.update("export", expected);
    assert_eq!(scenario.conflict(update), Conflict::NotFound);
    let delete = IntegrationEdit::Delete { id: export };
    assert_eq!(scenario.conflict(delete), Conflict::NotFound);
    scenario.run(catalog_edit(Edit::RemoveExport { registry, export }));
    assert!(scenario.get("export").is_none() && !scenario.has_spools(spool));
}

#[test]
fn a_registry_that_is_created_with_an_export_gets_its_integration() {
    let mut scenario = Scenario::new();
    scenario.set_connection("folder", "database");
    let mut registry = Resource::registry(id("second"), "folder".parse().unwrap(), "second");
    registry.exports.push(export("database", ""));
    scenario.run(Command::create(registry));
    let space = scenario.get("export").map(|export| export.space);
    assert_eq!(space, Some(SpaceId::Registry(id("second"))));
}

#[test]
fn integrations_go_to_the_node_with_the_fewest_and_move_only_when_it_ends() {
    let mut scenario = Scenario::new();
    let (one, two) = (scenario.node, scenario.log.up(2, 1));
    let spools = ["a", "b", "c", "d"].map(|name| scenario.plain(name));
    let owners = |scenario: &Scenario| spools.map(|spool| scenario.status(spool).owner);
    let three = scenario.log.up(3, 1);
    assert_eq!(owners(&scenario), [one, two, one, two].map(Some));

    let effects = scenario.run(end(2, two));
    assert_eq!(owners(&scenario), [one, three, one, three].map(Some));
    let moved = [spools[1], spools[3]].map(Effect::SpoolChanged);
    assert_eq!(effects[1..], moved);

    let restarted = scenario.log.up(3, 2);
    assert_eq!(
        owners(&scenario),
        [one, restarted, one, restarted].map(Some)
    );

    scenario.run(end(3, restarted));
    scenario.run(end(1, one));
    assert_eq!(owners(&scenario), [None; 4]);
    let returned = scenario.log.up(2, 2);
    assert_eq!(owners(&scenario), [Some(returned); 4]);
}

#[test]
fn only_the_owner_advances_an_integration() {
    let mut scenario = Scenario::new();
    let spool = scenario.plain("hook");
    scenario.append(spool, 2);
    let (one, two) = (scenario.node, scenario.log.up(2, 1));
    let advance = |log: &mut Log, proposer, owner| {
        let report = report(spool, owner, 0..1);
        log.one(proposer, Command::Forwarded(Box::new(report))).1
    };
    let refused = Outcome::Refused(Refusal::StaleEpoch);
    for (proposer, owner) in [(two, two), (two, one), (one, two)] {
        assert_eq!(advance(&mut scenario.log, proposer, owner), refused);
    }

    // A report that waited while its node began another incarnation.
    scenario.run(end(2, two));
    scenario.node = scenario.log.up(1, 2);
    assert_eq!(advance(&mut scenario.log, scenario.node, one), refused);
    assert_eq!(scenario.offsets(spool), [0, 1]);
    scenario.report(spool, 0..1, None);
    assert_eq!(scenario.offsets(spool), [1]);
}

#[test]
fn a_report_counts_each_message_once_and_keeps_the_last_health() {
    let mut scenario = Scenario::new();
    let spool = scenario.plain("hook");
    scenario.append(spool, 5);
    let health = Health {
        is_failing: true,
        last_error: Some((WallTime(9), "refused".into())),
    };
    scenario.run(Command::Forwarded(Box::new(ForwardingReport {
        health: Some(health.clone()),
        ..report(spool, scenario.node, 1..3)
    })));
    scenario.report(spool, 2..99, Some(block(1, 30)));
    assert_eq!(scenario.counts(spool), [3, 1, 0]);
    assert_eq!(scenario.status(spool).health, health);
    scenario.append(spool, 1);
    assert_eq!(scenario.offsets(spool), [0, 5]);
    assert_eq!(scenario.offsets(spool.dead_letters()), [0]);
}

#[test]
fn a_full_backlog_drops_and_counts_its_oldest_messages() {
    let mut scenario = Scenario::new();
    let (spool, other) = (
        scenario.limited(AtLimit::DropOldest),
        scenario.plain("other"),
    );
    // The label is for queues and groups.
    scenario.run(hold(&scenario.log.replica, id("registry"), true));
    scenario.append(other, 20);
    let effects = scenario.append(spool, 20);
    assert_eq!(dropped(&effects, DropReason::SpoolFull), 4);
    assert_eq!(scenario.offsets(spool), Vec::from_iter(4..20));
    assert!(!scenario.is_held(spool));
    assert_eq!(scenario.offsets(other).len(), 20);

    scenario.report(spool, 0..5, None);
    assert_eq!(scenario.counts(spool), [1, 0, 4]);
}

#[test]
fn a_full_backlog_holds_publishers_until_progress_or_a_higher_limit() {
    let mut scenario = Scenario::new();
    let spool = scenario.limited(AtLimit::HoldPublishers);
    scenario.append(spool, 16);
    assert!(!scenario.is_held(spool));
    assert!(
        scenario
            .append(spool, 2)
            .contains(&Effect::HeldSpoolsChanged)
    );
    scenario.report(spool, 0..1, None);
    assert!(scenario.is_held(spool));
    let effects = scenario.report(spool, 1..2, None);
    assert!(effects.contains(&Effect::HeldSpoolsChanged) && !scenario.is_held(spool));

    scenario.append(spool, 1);
    assert!(scenario.is_held(spool));
    let mut settings = scenario.get("hook").unwrap().settings.clone();
    settings.backlog_bytes = Some(2 * LIMIT);
    let effects = scenario.edit(scenario.update("hook", settings));
    assert!(effects.contains(&Effect::HeldSpoolsChanged) && !scenario.is_held(spool));
    assert_eq!(scenario.counts(spool), [2, 0, 0]);
}

#[test]
fn wills_and_events_are_left_out_of_a_backlog_that_holds_publishers() {
    let mut scenario = Scenario::new();
    let spool = scenario.limited(AtLimit::HoldPublishers);
    let other = scenario.create(with_events("other"));
    scenario.append(spool, 17);
    let epoch = scenario.connect("a", Some("t/will"));
    let effects = scenario.release("a", epoch);
    assert_eq!(dropped(&effects, DropReason::SpoolFull), 2);
    assert_eq!(scenario.offsets(spool).len(), 17);
    assert_eq!(scenario.counts(spool), [0, 0, 3]);
    assert_eq!(scenario.offsets(other).len(), 3);
}

#[test]
fn dead_letters_drop_their_oldest_and_never_hold_publishers() {
    let mut scenario = Scenario::new();
    let spool = scenario.limited(AtLimit::HoldPublishers);
    for offset in 0..18 {
        scenario.append(spool, 1);
        scenario.report(spool, offset..offset + 1, Some(block(1, CHUNK)));
    }
    assert_eq!(
        scenario.offsets(spool.dead_letters()),
        Vec::from_iter(2..18)
    );
    assert_eq!(scenario.counts(spool), [0, 18, 2]);
    assert!(scenario.log.replica.spools().held().is_empty());
}

#[test]
fn dead_letters_are_replayed_once_and_not_after_a_purge() {
    let mut scenario = Scenario::new();
    let spool = scenario.plain("hook");
    scenario.append(spool, 5);
    scenario.report(spool, 0..4, Some(block(4, 30)));

    assert!(
        scenario
            .edit(replay(0..2))
            .contains(&Effect::SpoolChanged(spool))
    );
    assert_eq!(scenario.offsets(spool), [4, 5, 6]);
    assert_eq!(scenario.pending(spool)[1].1, block(1, 30).data);
    assert_eq!(scenario.offsets(spool.dead_letters()), [2, 3]);

    let (id, offsets) = (id("hook"), vec![3..4, 9..99]);
    scenario.edit(IntegrationEdit::PurgeDeadLetters { id, offsets });
    for offsets in [0..2, 1..3, 2..4, 4..5] {
        assert_eq!(scenario.conflict(replay(offsets)), Conflict::Stale);
    }
    assert_eq!(scenario.offsets(spool), [4, 5, 6]);
    assert_eq!(scenario.offsets(spool.dead_letters()), [2]);
}

#[test]
fn a_protocol_is_in_snapshots_until_the_target_changes() {
    let mut scenario = Scenario::new();
    let level = FeatureLevel::RELEASE_0_4;
    scenario.run(Command::RaiseLevel { level });
    let spool = scenario.plain("hook");
    let (id, protocol) = (id("hook"), "MQTT 5".into());
    scenario.edit(IntegrationEdit::SetProtocol { id, protocol });
    scenario.edit(scenario.update("hook", integration_settings("hook", "#")));
    let read = Replica::read_snapshot(&scenario.log.replica.write_snapshot()).unwrap();
    assert_eq!(read.integrations().protocol(spool), Some("MQTT 5"));

    let mut settings = integration_settings("hook", "#");
    settings.target = EncodedTarget(Bytes::from_static(b"another"));
    scenario.edit(scenario.update("hook", settings));
    assert_eq!(scenario.log.replica.integrations().protocol(spool), None);
}

#[test]
fn filtered_messages_are_not_delivered_and_their_count_is_in_snapshots() {
    let mut scenario = Scenario::new();
    let level = FeatureLevel::RELEASE_0_4;
    scenario.run(Command::RaiseLevel { level });
    let (spool, node) = (scenario.plain("hook"), scenario.node);
    scenario.append(spool, 6);
    let forwarded = |owner, done, filtered| {
        Command::forwarded(spool.partition(), report(spool, owner, done), filtered)
    };
    scenario.run(forwarded(node, 0..3, 2));
    scenario.run(forwarded(node, 3..5, 1));
    let stale = scenario.outcome(forwarded(Incarnation::default(), 5..6, 1));
    assert_eq!(stale, Outcome::Refused(Refusal::StaleEpoch));
    assert_eq!(scenario.counts(spool), [2, 0, 0]);
    let read = Replica::read_snapshot(&scenario.log.replica.write_snapshot()).unwrap();
    assert_eq!(read.integrations().filtered(spool), 3);

    scenario.edit(IntegrationEdit::Delete { id: id("hook") });
    assert_eq!(scenario.log.replica.integrations().filtered(spool), 0);
}

#[test]
fn expired_messages_and_the_response_to_origins_are_in_snapshots() {
    let mut scenario = Scenario::new();
    let (spool, id) = (scenario.plain("uplink"), id("uplink"));
    let origins = crate::state::integrations::RemoteOrigins::Accepted {
        clock_difference: -90,
    };
    scenario.edit(IntegrationEdit::SetOrigins {
        id,
        origins: origins.clone(),
    });
    scenario.edit(IntegrationEdit::CountExpired {
        id,
        messages: 2,
        partition: spool.partition(),
        unsent: Vec::new(),
        replayed: None,
    });
    let read = Replica::read_snapshot(&scenario.log.replica.write_snapshot()).unwrap();
    assert_eq!(read.integrations().expired(spool), 2);
    assert_eq!(read.integrations().origins(spool), Some(&origins));

    scenario.edit(IntegrationEdit::Delete { id });
    let integrations = scenario.log.replica.integrations();
    assert_eq!(
        (integrations.expired(spool), integrations.origins(spool)),
        (0, None)
    );
}

#[test]
fn the_count_of_skipped_rows_is_in_snapshots() {
    let mut scenario = Scenario::new();
    let (spool, id) = (scenario.plain("table"), id("table"));
    for rows in [2, 3] {
        scenario.edit(IntegrationEdit::CountSkippedRows { id, rows });
    }
    let read = Replica::read_snapshot(&scenario.log.replica.write_snapshot()).unwrap();
    assert_eq!(read.integrations().skipped_rows(spool), 5);

    scenario.edit(IntegrationEdit::Delete { id });
    assert_eq!(scenario.log.replica.integrations().skipped_rows(spool), 0);
}

#[test]
fn an_inbound_dead_letter_completes_nothing_and_is_refused_on_full_disks() {
    let mut scenario = Scenario::new();
    let (spool, _) = (scenario.plain("bridge"), scenario.plain("other"));
    scenario.append(spool, 1);
    let message = IntegrationRecord {
        topic: "t/a",
        ..IntegrationRecord::default()
    };
    let report = ForwardingReport::of_inbound((spool, scenario.node), &message, 0, "too large");
    let command = Command::Forwarded(Box::new(report));
    assert!(command.grows());
    scenario.run(command);
    assert_eq!(scenario.counts(spool), [0, 1, 0]);
    assert_eq!(scenario.offsets(spool), [0]);

    let letters = scenario.pending(spool.dead_letters());
    let letter = IntegrationRecord::decode(&letters[0].1).unwrap();
    assert_eq!(letter.failure.unwrap().error, "too large");
    assert!(letter.is_inbound_of(scenario.get("bridge").unwrap()));
    assert!(!letter.is_inbound_of(scenario.get("other").unwrap()));
}

#[test]
fn no_republishing_integration_takes_a_republished_message() {
    let mut scenario = Scenario::new();
    let mut create = |name, field: u8| {
        scenario.create(IntegrationSettings {
            target: EncodedTarget(vec![field << 3 | 2, 0].into()),
            ..integration_settings(name, "t/#")
        })
    };
    let (hook, bridge) = (create("hook", 1), create("bridge", 4));
    let (one, two) = (create("one", 5), create("two", 5));
    let routes = scenario.log.replica.integrations().routes();
    let find = |topic, source| {
        Vec::from_iter(
            routes
                .find(&space(), topic, source)
                .map(|found| found.spool),
        )
    };
    assert_eq!(find("t/a", None), [hook, bridge, one, two]);
    assert_eq!(find("t/a", Some(bridge)), [hook, one, two]);
    assert_eq!(find("t/a", Some(one)), [hook, bridge]);
    assert_eq!(find("other", Some(one)), []);
}

#[test]
fn events_have_their_client_time_peer_and_reason() {
    let mut scenario = Scenario::new();
    let (spool, without) = (
        scenario.create(with_events("hook")),
        scenario.plain("other"),
    );
    let peer = ClientPeer {
        address: Some("192.0.2.1:50000".parse().unwrap()),
        version: Version::V5,
    };
    let mut refused = claim("a", 1, None);
    refused.credential = Credential::Password(id("nothing"));
    scenario.outcome(claim_at(refused, 9, Some(peer)));
    scenario.run(claim_at(claim("a", 1, None), 10, Some(peer)));
    let epoch = Epoch(scenario.log.position());
    let cause = Some((WallTime(20), CloseReason::IoError));
    let release = Command::release(key("a"), epoch, true, 0, None, cause);
    scenario.run(release.clone());
    let stale = Outcome::Refused(Refusal::StaleEpoch);
    assert_eq!(scenario.outcome(release), stale);

    let closed = DisconnectReason::Closed(CloseReason::IoError);
    let expected = [
        (epoch, ConnectionChange::Connected(Some(peer))),
        (epoch, ConnectionChange::Disconnected(closed)),
    ];
    assert_eq!(scenario.events(spool), expected);
    for ((_, bytes), at) in scenario.pending(spool).iter().zip([10, 20]) {
        let record = IntegrationRecord::decode(bytes).unwrap();
        let expected = (WallTime(at), Some(id("device")), "a");
        assert_eq!((record.at, record.device, record.client_id), expected);
    }
    assert_eq!(scenario.pending(without), []);
}

#[test]
fn events_alternate_across_takeovers_and_dead_nodes() {
    use ConnectionChange::{Connected, Disconnected};
    let mut scenario = Scenario::new();
    let spool = scenario.create(with_events("hook"));
    let two = scenario.log.up(2, 1);
    let first = scenario.connect("a", None);
    let (_, second) = scenario.log.claim(two, claim("a", 1, None));
    let (_, swept) = scenario.log.claim(two, claim("b", 2, None));
    scenario.run(end(2, two));
    let third = scenario.connect("a", None);
    scenario.run(Command::SetWallClock(WallTime(30)));
    scenario.run(Command::Sweep { incarnation: two });
    scenario.release("a", third);

    let takeover = DisconnectReason::Closed(CloseReason::Takeover);
    let expected = [
        (first, Connected(None)),
        (first, Disconnected(takeover)),
        (second, Connected(None)),
        (swept, Connected(None)),
        (second, Disconnected(DisconnectReason::NodeDown)),
        (third, Connected(None)),
        (swept, Disconnected(DisconnectReason::NodeDown)),
        (third, Disconnected(DisconnectReason::Unknown)),
    ];
    assert_eq!(scenario.events(spool), expected);
    let (_, bytes) = &scenario.pending(spool)[6];
    assert_eq!(IntegrationRecord::decode(bytes).unwrap().at, WallTime(30));
}

#[test]
fn a_will_goes_to_the_integrations_that_match_before_its_disconnect_event() {
    let mut scenario = Scenario::new();
    let spool = scenario.create(with_events("hook"));
    let other = scenario.create(integration_settings("other", "u/#"));
    let epoch = scenario.connect("a", Some("t/will"));
    scenario.release("a", epoch);

    let pending = scenario.pending(spool);
    let records = pending
        .iter()
        .map(|(_, bytes)| IntegrationRecord::decode(bytes).unwrap());
    let contents = records.map(|record| (record.topic, record.body.payload, record.client_id));
    let event = ("", &b""[..], "a");
    assert_eq!(
        Vec::from_iter(contents),
        [event, ("t/will", b"gone", "a"), event]
    );
    assert_eq!(scenario.pending(other), []);
}

#[test]
fn a_snapshot_keeps_settings_status_limits_and_the_numbering_of_spools() {
    let mut scenario = Scenario::new();
    scenario.set_connection("folder", "database");
    scenario.add_export("database", "");
    let spool = scenario.limited(AtLimit::HoldPublishers);
    scenario.append(spool, 19);
    scenario.report(spool, 0..2, Some(block(1, 30)));
    let deleted = scenario.plain("deleted");
    scenario.edit(IntegrationEdit::Delete { id: id("deleted") });
    scenario.run(Command::SetWallClock(WallTime(30)));

    let read = Replica::read_snapshot(&scenario.log.replica.write_snapshot()).unwrap();
    let written = std::mem::replace(&mut scenario.log.replica, read);
    let (read, written) = (scenario.log.replica.integrations(), written.integrations());
    assert!(read.iter().eq(written.iter()) && read.connections().eq(written.connections()));
    assert_eq!(read.of_space(&space()), written.of_space(&space()));
    assert_eq!(read.wall_clock(), WallTime(30));
    assert_eq!(scenario.offsets(spool), Vec::from_iter(2..19));
    assert_eq!(scenario.offsets(spool.dead_letters()), [0]);
    assert!(scenario.is_held(spool));

    scenario.report(spool, 2..3, None);
    assert!(!scenario.is_held(spool));
    scenario.append(spool, 1);
    assert!(scenario.is_held(spool));
    assert!(scenario.plain("new") > deleted);
}

#[test]
fn debug_output_has_no_secret_and_no_payload() {
    let mut scenario = Scenario::new();
    let spool = scenario.plain("hook");
    scenario.set_connection("folder", "database");
    let record = IntegrationRecord {
        body: BodyRef::from(&b"secret"[..]),
        ..IntegrationRecord::default()
    };
    scenario.report(spool, 0..0, Some(record.to_block(ClusterTime(0))));

    let state = &scenario.log.replica;
    let text = format!("{:?}", (&scenario.log, &state.integrations, &state.spools));
    assert!(text.contains("hook") && text.contains("database"));
    let as_numbers = format!("{:?}", b"secret");
    assert!(!text.contains("secret") && !text.contains(as_numbers.trim_matches(['[', ']'])));
}

#[test]
fn at_a_shared_limit_the_largest_backlog_loses_messages_and_not_the_one_that_grows() {
    let roomy = SpoolLimits {
        spool_bytes: LIMIT,
        space_bytes: 10 * LIMIT,
        cluster_bytes: 10 * LIMIT,
    };
    for limits in [
        SpoolLimits {
            space_bytes: LIMIT,
            ..roomy
        },
        SpoolLimits {
            cluster_bytes: LIMIT,
            ..roomy
        },
    ] {
        let mut scenario = Scenario::new();
        scenario.run(Command::LimitSpools {
            node: NodeId(1),
            limits,
        });
        let (dead, healthy) = (scenario.plain("dead"), scenario.plain("healthy"));
        scenario.append(dead, 16);
        let effects = scenario.append(healthy, 5);
        assert_eq!(
            (scenario.counts(healthy), scenario.counts(dead)),
            ([0, 0, 0], [0, 0, 5])
        );
        assert_eq!(scenario.offsets(dead), (5..16).collect::<Vec<_>>());
        assert!(effects.contains(&Effect::SpoolChanged(dead)));
    }
}
