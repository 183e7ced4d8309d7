//! What outlasts the end of a session or a wrong rule, and how the rest is reported.

use std::time::Duration;

use super::{cost_state, testing::*};
use crate::{
    ids::{Actor, ClientId, Epoch, Incarnation, Principal, SessionKey},
    limits::{DEVICE_GROUPS, EXPIRY_BATCH},
    protocol::{
        codec::QoS,
        reason::{CloseReason, DropReason},
    },
    state::{
        catalog::{AccessEdit, Credential, Edit, RuleAction},
        discards::{Discard, Discards},
        replica::{
            Claim, Command, Effect, FeatureLevel, Outcome, Replica, SessionEndKind, SessionUpdate,
        },
        spools::SpoolId,
    },
    time::WallTime,
};

const WORKING: &[(RuleAction, &str)] = &[(RuleAction::Read, "t/#"), (RuleAction::Read, "other")];
const RESERVING: &[(RuleAction, &str)] = &[(RuleAction::Read, "t/#"), (RuleAction::Join, "g")];
const MISTYPED: &[(RuleAction, &str)] = &[(RuleAction::Read, "x/#"), (RuleAction::Read, "other")];
/// More than the send window of a member.
const BACKLOG: u64 = 20;

/// A cluster with the user `worker`, whose rules are those of its role.
struct Cluster {
    log: Log,
    node: Incarnation,
    discards: Discards,
}

fn worker() -> SessionKey {
    SessionKey {
        principal: Principal {
            space: space(),
            actor: Actor::User(id("worker")),
        },
        client_id: ClientId("worker".into()),
    }
}

impl Cluster {
    fn new(rules: &[(RuleAction, &str)]) -> Self {
        Self::at(FeatureLevel::NEWEST, rules)
    }

    fn at(level: FeatureLevel, rules: &[(RuleAction, &str)]) -> Self {
        let (mut log, node) = Log::start();
        log.raise_to(node, level);
        let discards = Discards::default();
        let mut cluster = Self {
            log,
            node,
            discards,
        };
        cluster.run(Command::LimitSessions(TERMS));
        cluster.set_rules(rules);
        cluster.edit(cost_state::create_user(space(), "worker", "role"));
        cluster
    }

    /// Goes on with what a snapshot has of the result.
    fn run(&mut self, command: Command) -> Outcome {
        let (effects, outcome) = self.log.one(self.node, command);
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        for effect in effects {
            if let Effect::MessagesDiscarded {
                discard, copies, ..
            } = effect
            {
                self.discards.add(*discard, copies);
            }
        }
        let restored = Replica::read_snapshot(&self.log.replica.write_snapshot()).unwrap();
        assert_eq!(restored.hash(), self.log.replica.hash());
        self.log.replica = restored;
        outcome
    }

    fn edit(&mut self, edit: AccessEdit) {
        self.run(catalog_edit(Edit::Access(Box::new(edit))));
    }

    fn set_rules(&mut self, rules: &[(RuleAction, &str)]) {
        self.edit(cost_state::set_role(space(), "role", rules));
    }

    fn connect(&mut self, like: Claim) -> Epoch {
        let (key, credential) = (worker(), Credential::Password(id("pw")));
        self.run(Command::Claim(Claim {
            key,
            credential,
            ..like
        }));
        Epoch(self.log.position())
    }

    /// The worker joins a group, which gets this many messages.
    fn group(&mut self, like: Claim, messages: u64) -> SpoolId {
        let epoch = self.connect(like);
        self.run(join(epoch, "g", "t/#"));
        let spool = self.log.replica.groups().memberships(&worker())[0];
        self.append(spool, messages);
        spool
    }

    fn append(&mut self, spool: SpoolId, messages: u64) {
        if messages > 0 {
            let (partition, block) = (spool.partition(), block(messages as u32, 30));
            self.run(Command::Append { partition, block });
        }
    }

    /// The worker subscribes with a persistent session, and goes offline.
    fn queue(&mut self, filters: &[&str]) {
        let epoch = self.connect(persistent());
        let all = filters
            .iter()
            .map(|one| subscription(one, QoS::AtLeastOnce));
        let update = SessionUpdate::Subscribe(all.collect());
        self.run(Command::UpdateSession { epoch, update });
        self.close(CloseReason::ClientDisconnect);
    }

    fn publish(&mut self, topic: &str, messages: u64) {
        let (_, epoch) = self.log.claim(self.node, claim("publisher", 9, None));
        for _ in 0..messages {
            self.run(store(epoch, topic, b"x"));
        }
        self.run(Command::release(
            key("publisher"),
            epoch,
            false,
            0,
            None,
            None,
        ));
    }

    fn epoch(&self) -> Epoch {
        self.log.replica.session(&worker()).unwrap().epoch
    }

    fn close(&mut self, why: CloseReason) {
        let (epoch, cause) = (self.epoch(), Some((WallTime(1), why)));
        let will = why.publishes_will();
        self.run(Command::release(worker(), epoch, will, 0, None, cause));
    }

    fn unsubscribe(&mut self) {
        let (epoch, asked) = (self.epoch(), shared("g", "t/#"));
        self.run(Command::LeaveGroup { epoch, asked });
    }

    fn restart(&mut self) {
        let incarnation = std::mem::replace(&mut self.node, self.log.up(1, 2));
        self.run(Command::Sweep { incarnation });
    }

    fn delete_session(&mut self) {
        let mut command = end_session("worker", SessionEndKind::Delete, self.log.index());
        if let Command::EndSession(end) = &mut command {
            end.key = worker();
        }
        self.run(command);
    }

    fn step(&mut self) {
        let from = self.log.replica.time().unwrap();
        self.run(Command::AdvanceClock { from, millis: 1 });
    }

    /// Steps the clock to the next expiry.
    fn expire(&mut self) {
        self.step();
        self.log.replica.clock.time = self.log.replica.next_end().unwrap();
        self.run(Command::Expire { at: WallTime(0) });
    }

    fn backlog(&self, spool: SpoolId) -> Option<u64> {
        let state = &self.log.replica;
        (state.groups().get(spool)).map(|_| state.backlog(spool).messages)
    }

    fn queued(&self) -> u32 {
        let sessions = self.log.replica.persistent_sessions();
        (sessions.queue(sessions.number(&worker()).unwrap()).unwrap()).messages
    }

    /// All reports so far, which must name the worker.
    fn reported(&self) -> Vec<(DropReason, u64)> {
        let of_worker = |(discard, copies): (Discard, u64)| {
            assert_eq!(discard.login, Some(worker().principal));
            (discard.reason, copies)
        };
        self.discards.iter().map(of_worker).collect()
    }
}

fn clean() -> Claim {
    claim("", 1, None)
}

fn persistent() -> Claim {
    claim_persistent("", 1)
}

const INTERRUPTIONS: [fn(&mut Cluster); 5] = [
    Cluster::restart,
    |cluster| cluster.close(CloseReason::Drain),
    |cluster| cluster.close(CloseReason::SlowConsumer),
    |cluster| cluster.close(CloseReason::IoError),
    |cluster| _ = cluster.connect(clean()),
];
const DEPARTURES: [fn(&mut Cluster); 2] = [Cluster::unsubscribe, |cluster| {
    cluster.close(CloseReason::ClientDisconnect)
}];

#[test]
fn a_backlog_outlasts_an_interrupted_member_and_grows_until_the_group_expires() {
    for interrupt in INTERRUPTIONS {
        let mut cluster = Cluster::new(WORKING);
        let spool = cluster.group(clean(), 1);
        interrupt(&mut cluster);
        cluster.append(spool, 2);
        assert_eq!(cluster.backlog(spool), Some(3));
        assert!(cluster.log.replica.awaits_step());
        cluster.step();
        let kept = cluster.log.replica.groups().kept_until(spool).unwrap();
        let left = kept.since(cluster.log.replica.time().unwrap());
        assert_eq!(left, Duration::from_secs(TERMS.expiry_secs.into()));
        cluster.expire();
        assert_eq!(cluster.backlog(spool), None);
        assert_eq!(cluster.reported(), [(DropReason::SessionEnded, 3)]);
    }
}

#[test]
fn a_member_that_joins_a_kept_group_gets_its_backlog_and_ends_the_expiry() {
    let mut cluster = Cluster::new(WORKING);
    let spool = cluster.group(clean(), 2);
    cluster.restart();
    assert_eq!(cluster.group(clean(), 0), spool);
    assert_eq!(cluster.backlog(spool), Some(2));
    assert!(!cluster.log.replica.groups().is_kept(spool));
}

#[test]
fn only_a_reserved_group_outlasts_its_member_when_it_is_empty_or_was_left_on_purpose() {
    let empty = INTERRUPTIONS.map(|end| (end, 0));
    for (end, messages) in empty
        .into_iter()
        .chain(DEPARTURES.map(|end| (end, BACKLOG)))
    {
        for (rules, is_kept) in [(WORKING, false), (RESERVING, true)] {
            let mut cluster = Cluster::new(rules);
            let spool = cluster.group(clean(), messages);
            end(&mut cluster);
            assert_eq!(cluster.backlog(spool), is_kept.then_some(messages));
            let lost = cluster.discards.total(DropReason::SessionEnded);
            assert_eq!(lost, if is_kept { 0 } else { messages });
        }
    }
}

#[test]
fn a_backlog_that_the_leaving_member_may_have_acknowledged_is_not_reported() {
    for leave in DEPARTURES {
        let mut cluster = Cluster::new(WORKING);
        let spool = cluster.group(clean(), 8);
        leave(&mut cluster);
        assert_eq!((cluster.backlog(spool), cluster.reported()), (None, vec![]));
    }
}

#[test]
fn the_last_connection_of_a_persistent_member_decides_whether_its_group_outlasts_its_session() {
    let ends: [fn(&mut Cluster); 2] = [Cluster::expire, |cluster| _ = cluster.connect(clean())];
    for end_session in ends {
        for (why, left) in [
            (CloseReason::ClientDisconnect, None),
            (CloseReason::Drain, Some(2)),
        ] {
            let mut cluster = Cluster::new(WORKING);
            let spool = cluster.group(persistent(), 2);
            cluster.close(CloseReason::ClientDisconnect);
            cluster.connect(persistent());
            cluster.close(why);
            end_session(&mut cluster);
            assert_eq!(cluster.backlog(spool), left);
            assert_eq!(cluster.reported().len(), usize::from(left.is_none()));
        }
    }
}

#[test]
fn a_group_outlasts_a_member_that_leaves_under_a_wrong_rule() {
    for leave in DEPARTURES.into_iter().chain(INTERRUPTIONS) {
        let mut cluster = Cluster::new(WORKING);
        let spool = cluster.group(clean(), 0);
        cluster.set_rules(MISTYPED);
        leave(&mut cluster);
        if cluster.log.replica.session(&worker()).is_none() {
            cluster.connect(clean());
        }
        let refused = join(cluster.epoch(), "g", "t/#");
        assert_eq!(cluster.run(refused), Outcome::Unchanged);
        assert_eq!(cluster.backlog(spool), Some(0));
    }
}

#[test]
fn an_operator_deletes_a_group_without_a_report() {
    let mut cluster = Cluster::new(RESERVING);
    let spool = cluster.group(clean(), BACKLOG);
    assert_eq!(cluster.run(Command::DeleteGroup(spool)), Outcome::Unchanged);
    cluster.unsubscribe();
    cluster.run(Command::DeleteGroup(spool));
    assert_eq!(cluster.backlog(spool), None);

    let spool = cluster.group(persistent(), BACKLOG);
    cluster.delete_session();
    assert_eq!((cluster.backlog(spool), cluster.reported()), (None, vec![]));
}

#[test]
fn below_level_11_a_restart_ends_a_group_and_that_is_reported() {
    let mut cluster = Cluster::at(FeatureLevel::RELEASE_0_6, RESERVING);
    let spool = cluster.group(clean(), 2);
    cluster.restart();
    assert_eq!(cluster.backlog(spool), None);
    assert_eq!(cluster.reported(), [(DropReason::SessionEnded, 2)]);
}

#[test]
fn a_client_that_invents_groups_replaces_its_oldest_and_they_expire_in_batches() {
    let (mut log, node) = Log::start_at_newest_level();
    let mut spools = Vec::new();
    for name in 0..DEVICE_GROUPS + 2 {
        let (_, epoch) = log.claim(node, claim("inventor", 1, None));
        log.one(node, join(epoch, &name.to_string(), "t/#"));
        let (partition, block) = (SpoolId(log.position()).partition(), block(1, 30));
        log.one(node, Command::Append { partition, block });
        log.one(
            node,
            Command::release(key("inventor"), epoch, true, 0, None, None),
        );
        spools.push(partition.spool);
    }
    let groups = log.replica.groups().iter().map(|(spool, _)| spool);
    assert_eq!(Vec::from_iter(groups), spools[2..]);
    while log.replica.awaits_step() {
        let from = log.replica.time().unwrap();
        log.one(node, Command::AdvanceClock { from, millis: 1 });
    }
    log.replica.clock.time = log.replica.next_end().unwrap();
    log.one(node, Command::Expire { at: WallTime(0) });
    assert_eq!(log.replica.groups().len(), DEVICE_GROUPS - EXPIRY_BATCH);
}

#[test]
fn a_queue_that_ends_is_reported_unless_an_operator_deleted_it() {
    type End = fn(&mut Cluster);
    let ends: [(End, u64); 3] = [
        (Cluster::expire, 3),
        (|cluster| _ = cluster.connect(clean()), 3),
        (Cluster::delete_session, 0),
    ];
    for (end, lost) in ends {
        let mut cluster = Cluster::new(WORKING);
        cluster.queue(&["t/#"]);
        cluster.publish("t/a", 3);
        end(&mut cluster);
        let expected = (lost > 0).then_some((DropReason::SessionEnded, lost));
        assert_eq!(cluster.reported(), Vec::from_iter(expected));
    }
}

#[test]
fn a_full_queue_is_reported_with_its_login() {
    let mut cluster = Cluster::new(WORKING);
    cluster.queue(&["t/#"]);
    cluster.publish("t/a", u64::from(TERMS.messages) + 3);
    assert_eq!(cluster.reported(), [(DropReason::QueueFull, 3)]);
}

#[test]
fn a_refused_subscription_collects_but_leaves_room_for_other_subscriptions() {
    let only_one_topic: &[_] = &[(RuleAction::Read, "t/b")];
    let (newest, older) = (FeatureLevel::NEWEST, FeatureLevel::RELEASE_0_6);
    for (level, filters, rules, queued) in [
        (newest, &["t/#"][..], MISTYPED, 40),
        (newest, &["t/#", "other"], MISTYPED, TERMS.messages / 8),
        (newest, &["t/#"], only_one_topic, 0),
        (older, &["t/#"], MISTYPED, 0),
    ] {
        let mut cluster = Cluster::at(level, WORKING);
        cluster.queue(filters);
        cluster.set_rules(rules);
        cluster.publish("t/a", 40);
        assert_eq!(cluster.queued(), queued, "{filters:?} at {level:?}");
    }
}
