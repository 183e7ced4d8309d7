//! A queue whose subscription to `a` is suspended, against a log that applies each update at once.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use super::{PacketWriter, Pool, QueueDelivery, ReadAccess, UnackedMessages};
use crate::{
    ids::{Actor, ClientId, LogPosition, Principal, ResourceId, SessionKey, SpaceId},
    limits::Limits,
    protocol::{
        codec::{self, Packet, PacketId, QoS},
        topic::TopicName,
    },
    state::{
        catalog::TopicForm,
        injected_bug::InjectedBug,
        persistent_sessions::{
            Content, PersistentSessions, QueueEntry, SessionLimits, SessionNumber,
        },
        replica::SessionUpdate,
    },
    time::ClusterTime,
};

struct Reader {
    queues: PersistentSessions,
    number: SessionNumber,
    delivery: QueueDelivery,
    /// To the topic `a`.
    access: ReadAccess,
    time: ClusterTime,
    dropped: u64,
}

impl Reader {
    /// A connection can withhold 500 messages of its queue.
    fn new(access: ReadAccess) -> Self {
        let id = ResourceId::from_random([1; 17]);
        let key = Arc::new(SessionKey {
            principal: Principal {
                space: SpaceId::Broker(id),
                actor: Actor::User(id),
            },
            client_id: ClientId("reader".into()),
        });
        let limits = SessionLimits {
            messages: 2_000,
            ..SessionLimits::of(&Limits::default())
        };
        let mut queues = PersistentSessions::default();
        queues.set_time(ClusterTime::default());
        let number = queues.begin(&key, limits, LogPosition(1));
        Self {
            delivery: connect(&queues, number),
            queues,
            number,
            access,
            time: ClusterTime::default(),
            dropped: 0,
        }
    }

    /// Queues messages whose payload is their topic and number, and returns the payloads.
    fn publish(&mut self, topic: &str, numbers: std::ops::Range<u32>) -> Vec<String> {
        let payloads = Vec::from_iter(numbers.map(|number| format!("{topic}{number}")));
        for payload in &payloads {
            let message = self.queues.message(Content {
                topic: TopicName::new(topic).unwrap(),
                body: Bytes::from(payload.clone()).into(),
            });
            let entry = QueueEntry {
                message,
                qos: QoS::AtLeastOnce,
                form: TopicForm::Canonical,
                retain: false,
                is_received: false,
            };
            self.queues.push(self.number, &entry);
        }
        payloads
    }

    fn set_access(&mut self, access: ReadAccess) {
        self.access = access;
        self.delivery.handle_new_rules();
    }

    fn reconnect(&mut self) {
        let sent = self.delivery.sent_below();
        self.queues.disconnect(self.number, Some(sent));
        let limits = self.queues.queue(self.number).unwrap().limits;
        self.queues.resume(self.number, limits);
        self.queues.set_window(self.number, 0);
        self.delivery = connect(&self.queues, self.number);
    }

    /// What one pump sends.
    fn pump(&mut self) -> Vec<(PacketId, String)> {
        let backlog = self.queues.backlog(self.number).unwrap();
        self.delivery.handle_backlog(backlog);
        let (mut writer, shared) = (PacketWriter::default(), UnackedMessages::new(1));
        let access = |_, topic: &str| match topic {
            "a" => self.access,
            _ => ReadAccess::Allowed,
        };
        let (output, pool) = ((&mut writer, &shared), &mut Pool::default());
        let pumped = self
            .delivery
            .pump(output, pool, &[], self.time.into(), access);
        self.dropped += pumped.skipped.unreadable;
        let bytes = Vec::from_iter(writer.output().chunks().flatten().copied());
        let (mut rest, mut sent) = (&bytes[..], Vec::new());
        while let Some(frame) = codec::frame(rest, codec::MAX_PACKET).unwrap() {
            let Ok(Packet::Publish(publish)) = codec::decode(frame.first_byte, frame.body) else {
                panic!("only messages are sent")
            };
            let payload = String::from_utf8(publish.payload.to_vec()).unwrap();
            sent.push((publish.packet_id.unwrap(), payload));
            rest = &rest[frame.len..];
        }
        sent
    }

    /// Acknowledges everything until nothing more happens, and returns the payloads.
    fn receive(&mut self) -> Vec<String> {
        let mut payloads = Vec::new();
        loop {
            let sent = self.pump();
            let mut is_idle = sent.is_empty();
            for (id, payload) in sent {
                assert!(self.delivery.handle_puback(id));
                payloads.push(payload);
            }
            while let Some(update) = self.delivery.poll_update() {
                is_idle = false;
                match update {
                    SessionUpdate::Consume(below) => self.queues.consume(self.number, below),
                    SessionUpdate::Forget(all) => self.queues.forget(self.number, &all),
                    SessionUpdate::WidenWindow => self.queues.widen_window(self.number),
                    other => panic!("{other:?}"),
                }
            }
            if is_idle {
                return payloads;
            }
        }
    }

    fn queued(&self) -> u32 {
        self.queues.queue(self.number).unwrap().messages
    }
}

fn connect(queues: &PersistentSessions, number: SessionNumber) -> QueueDelivery {
    let backlog = queues.backlog(number).unwrap();
    QueueDelivery::new(backlog, true, u16::MAX, InjectedBug::default())
}

#[test]
fn a_queue_without_another_subscription_waits_however_long_it_is() {
    let mut reader = Reader::new(ReadAccess::Suspended);
    let waiting = reader.publish("a", 0..1_500);
    for _ in 0..2 {
        assert!(reader.receive().is_empty());
        assert_eq!(reader.delivery.sent_below(), 0);
        reader.time = reader.time + Duration::from_secs(3_600);
    }
    reader.set_access(ReadAccess::Allowed);
    assert_eq!((reader.receive(), reader.queued()), (waiting, 0));
}

#[test]
fn other_subscriptions_pass_withheld_messages_which_follow_in_order() {
    for reconnects in [false, true] {
        let mut reader = Reader::new(ReadAccess::SuspendedBesideOthers);
        let (mut withheld, mut others) = (Vec::new(), Vec::new());
        for first in [0, 200] {
            withheld.extend(reader.publish("a", first..first + 200));
            others.extend(reader.publish("b", first..first + 200));
        }
        assert_eq!(reader.receive(), others);
        assert_eq!((reader.delivery.unacked(), reader.queued()), (0, 400));
        if reconnects {
            reader.reconnect();
        }
        let later = reader.publish("b", 400..401);
        assert_eq!(reader.receive(), later);

        reader.set_access(ReadAccess::Allowed);
        withheld.extend(reader.publish("a", 400..410));
        assert_eq!(reader.receive(), withheld);
        assert_eq!((reader.dropped, reader.queued()), (0, 0));
    }
}

#[test]
fn no_later_message_overtakes_withheld_ones_while_an_acknowledgement_is_missing() {
    let mut reader = Reader::new(ReadAccess::SuspendedBesideOthers);
    let mut expected = reader.publish("a", 0..3);
    reader.publish("b", 0..1);
    let [(id, _)] = reader.pump()[..] else {
        panic!("only one message is readable")
    };
    reader.set_access(ReadAccess::Allowed);
    expected.extend(reader.publish("a", 3..4));
    assert!(reader.receive().is_empty());
    assert!(reader.delivery.handle_puback(id));
    assert_eq!(reader.receive(), expected);
}

#[test]
fn a_backlog_that_cannot_be_withheld_blocks_other_subscriptions_for_ten_minutes() {
    let mut reader = Reader::new(ReadAccess::SuspendedBesideOthers);
    let suspended = reader.publish("a", 0..700);
    let other = reader.publish("b", 0..1);
    assert!(reader.receive().is_empty());
    assert_eq!(reader.queued(), 701);
    reader.time = reader.time + Duration::from_secs(600);
    assert_eq!((reader.receive(), reader.dropped), (other, 200));
    reader.set_access(ReadAccess::Allowed);
    assert_eq!(reader.receive(), suspended[..500]);
}

#[test]
fn withheld_messages_are_dropped_once_only_their_topic_is_denied() {
    let mut reader = Reader::new(ReadAccess::SuspendedBesideOthers);
    reader.publish("a", 0..5);
    assert!(reader.receive().is_empty());
    reader.set_access(ReadAccess::Denied);
    assert!(reader.receive().is_empty());
    assert_eq!((reader.dropped, reader.queued()), (5, 0));
}
