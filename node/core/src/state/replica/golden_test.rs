//! Fixed logs with full queues give the state and the effects that release 0.1.0 gives, which runs beside this one
//! while a cluster is upgraded. A change of these sums is a break: it waits for a feature level.

use bytes::Bytes;

use super::testing::*;
use crate::{
    ids::{Epoch, Incarnation, LogPosition},
    protocol::{
        codec::{PacketId, QoS},
        topic::{TopicFilter, TopicName},
    },
    state::{
        catalog::{Change, Edit, FULL_QUEUE_LABEL, HOLD_PUBLISHERS},
        persistent_sessions::SessionLimits,
        replica::{
            Claim, Command, DeliveryPath, Effect, LoggedPublish, Outcome, Publisher, Replica,
            SessionUpdate,
        },
    },
    time::WallTime,
};

/// The sums of release 0.1.0 by seed, and how many messages full queues dropped.
const SUMS: [(u32, u64); 8] = [
    (1_618_973_766, 30_493),
    (4_032_869_056, 29_489),
    (1_782_402_369, 28_207),
    (3_649_381_708, 113),
    (2_954_531_976, 14_593),
    (857_641_674, 18_273),
    (3_662_331_429, 24_579),
    (973_445_976, 175),
];

const CLIENTS: usize = 7;

/// A log that a seed stands for.
struct Story {
    log: Log,
    one: Incarnation,
    publisher: Epoch,
    owners: [Option<Epoch>; CLIENTS],
    seed: u64,
    now: i64,
    sum: u32,
    /// Messages that a full queue dropped.
    expired: u64,
}

impl Story {
    fn new(seed: u64) -> Self {
        let (mut log, one) = Log::start();
        if seed % 4 == 3 {
            hold_publishers(&mut log, one);
        }
        let (_, publisher) = log.claim(one, claim("p", 100, None));
        Self {
            log,
            one,
            publisher,
            owners: [None; CLIENTS],
            seed: seed + 1,
            now: 1,
            sum: 0,
            expired: 0,
        }
    }

    /// A number below `max`, by the seed alone.
    fn below(&mut self, max: u64) -> u64 {
        self.seed = self
            .seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.seed >> 33) % max
    }

    fn run(&mut self, commands: Vec<Command>) {
        for effect in self.log.run(self.one, commands) {
            let (kind, value) = match effect {
                Effect::Answer { outcome, .. } => match outcome {
                    Outcome::Done(at) => (1, at.0),
                    Outcome::Unchanged => (2, 0),
                    Outcome::Refused(_) => (3, 0),
                },
                Effect::MessageQueued(message) => (4, message.number()),
                Effect::SlowSubscriber { session } => (5, session.0.0),
                Effect::QueueChanged { session, .. } => (6, session.0.0),
                Effect::PathChanged { session, .. } => (7, session.0.0),
                // For the counters of this build alone.
                Effect::MessagesDropped { .. } | Effect::MessagesDiscarded { .. } => continue,
                _ => (8, 0),
            };
            self.add(&[kind]);
            self.add(&value.to_le_bytes());
        }
    }

    fn add(&mut self, bytes: &[u8]) {
        self.sum = crc32c::crc32c_append(self.sum, bytes);
    }

    fn step(&mut self) {
        let client = self.below(CLIENTS as u64) as usize;
        let name = format!("s{client}");
        match (self.below(100), self.owners[client]) {
            (0..45, _) => self.publish(),
            (45..70, None) => self.connect(client, &name),
            (45..58, Some(epoch)) => {
                self.owners[client] = None;
                let (key, publishes_will, sent) = (key(&name), true, self.below(400));
                self.run(vec![Command::Release {
                    key,
                    epoch,
                    publishes_will,
                    sent,
                }]);
            }
            (58..95, Some(epoch)) => {
                let update = self.update(&name);
                self.run(vec![Command::UpdateSession { epoch, update }]);
            }
            (95, _) => {
                self.owners[client] = None;
                let slot = client as u32;
                self.run(vec![Command::Claim(claim(&name, slot, None))]);
            }
            (96, _) => {
                let snapshot = self.log.replica.write_snapshot();
                self.log.replica = Replica::read_snapshot(&snapshot).unwrap();
            }
            _ => {
                self.now += self.below(40) as i64 * 1_000_000_000;
                let at = WallTime(self.now);
                self.run(vec![Command::Expire { at }]);
            }
        }
        let counts = self.log.replica.persistent_sessions().counts();
        self.add(&counts.present().to_le_bytes());
        self.add(&counts.dropped.to_le_bytes());
        self.expired = counts.dropped;
    }

    fn publish(&mut self) {
        let (count, kind, topic) = (self.below(60), self.below(8), self.below(4));
        let mut commands = Vec::new();
        for _ in 0..=count {
            let bytes = match kind {
                0 => self.below(9_000),
                1..4 => self.below(200),
                _ => 20,
            };
            commands.push(Command::Publish(LoggedPublish {
                space: space(),
                publisher: Publisher::Session(self.publisher),
                topic: TopicName::new(&format!("x/{topic}")).unwrap(),
                body: Bytes::from(vec![7; bytes as usize]).into(),
                qos: if self.below(5) == 0 {
                    QoS::ExactlyOnce
                } else {
                    QoS::AtLeastOnce
                },
                path: if self.below(9) == 0 {
                    DeliveryPath::Retain
                } else {
                    DeliveryPath::Links(LogPosition(u64::MAX))
                },
                packet_id: None,
                spooled_at: None,
            }));
        }
        self.run(commands);
    }

    fn connect(&mut self, client: usize, name: &str) {
        let limits = SessionLimits {
            expiry_secs: 300,
            messages: 140 + 40 * client as u32,
            bytes: 60_000,
            space_sessions: 6,
            space_bytes: 160_000,
        };
        let claim = Claim {
            session: Some(limits).into(),
            ..claim(name, client as u32, Some("x/1"))
        };
        self.run(vec![Command::Claim(claim)]);
        let own = self.log.replica.session(&key(name)).map(|s| s.epoch);
        self.owners[client] = own;
        if let Some(epoch) = own {
            let update = self.subscribe();
            self.run(vec![Command::UpdateSession { epoch, update }]);
        }
    }

    fn subscribe(&mut self) -> SessionUpdate {
        let filter = ["x/#", "x/+", "x/1", "x/2"][self.below(4) as usize];
        let qos = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
        let qos = qos[(self.below(7) as usize).div_ceil(3)];
        SessionUpdate::Subscribe(vec![subscription(filter, qos)])
    }

    fn update(&mut self, name: &str) -> SessionUpdate {
        let queues = self.log.replica.persistent_sessions();
        let number = queues.number(&key(name));
        let backlog = number.and_then(|number| queues.backlog(number));
        let (first, next) = backlog.map_or((0, 0), |backlog| (backlog.first, backlog.next));
        let some = |story: &mut Self| {
            let each = (0..4).map(|_| first + story.below(140));
            each.collect::<Vec<_>>()
        };
        match self.below(12) {
            0..3 => SessionUpdate::Consume(first + self.below(130)),
            3 => SessionUpdate::Consume(next),
            4..6 => SessionUpdate::Forget(some(self)),
            6..8 => SessionUpdate::Receive(some(self)),
            8 => SessionUpdate::Unsubscribe(vec![TopicFilter::new("x/#").unwrap()]),
            9 => SessionUpdate::ReleasePacketId(PacketId::MIN),
            _ => self.subscribe(),
        }
    }
}

fn hold_publishers(log: &mut Log, one: Incarnation) {
    let registry = log.replica.catalog().get(&id("registry")).unwrap();
    let (version, mut settings) = (registry.version, registry.settings.clone());
    settings
        .labels
        .insert(FULL_QUEUE_LABEL.into(), HOLD_PUBLISHERS.into());
    let edit = Edit::Update {
        id: id("registry"),
        expected: version,
        settings: Box::new(settings),
    };
    let change = Change {
        at: WallTime(5),
        edit,
        operation: None,
    };
    log.one(one, Command::Change(Box::new(change)));
}

#[test]
fn full_queues_are_those_of_the_release_before() {
    let sums = (0..SUMS.len() as u64).map(|seed| {
        let mut story = Story::new(seed);
        for step in 0..600 {
            story.step();
            if step % 50 == 0 {
                let snapshot = story.log.replica.write_snapshot();
                story.add(&snapshot);
            }
        }
        (story.sum, story.expired)
    });
    let sums: Vec<_> = sums.collect();
    assert_eq!(sums, SUMS);
}
