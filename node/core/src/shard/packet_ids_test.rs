//! The queue of a persistent session and its groups use the same packet identifiers.

use std::collections::BTreeSet;

use super::{persistent_test::Home, test_rig::Rig};
use crate::{
    ids::{Epoch, LogPosition},
    protocol::codec::QoS,
    session::{AwaitedAck, ConnectOptions, Outbound, Pool, QueueDelivery, ReadAccess},
    state::{injected_bug::InjectedBug, persistent_sessions::Backlog},
    time::MessageTime,
};

const WINDOW: u16 = 8;
const QOS: QoS = QoS::AtLeastOnce;

/// The next message of a group gets this identifier, unless it is reserved.
fn outbound_at(next: u16) -> Outbound {
    let mut outbound = Outbound::new(ConnectOptions::default(), WINDOW);
    for _ in 1..next {
        let id = outbound.unacked().take(QOS).unwrap();
        outbound.unacked().handle_last(id, AwaitedAck::Puback);
    }
    outbound
}

#[test]
fn a_client_that_acknowledges_nothing_gets_a_full_window_wherever_the_identifiers_meet() {
    for start in [65_534, 65_535, 1, 3, WINDOW, WINDOW + 1] {
        for of_groups in 1..WINDOW {
            let mut home = Home::open(&mut Rig::alone());
            for _ in 0..WINDOW {
                home.push("own", QOS);
            }
            let backlog = home.queues.backlog(home.number).unwrap();
            let mut queue = QueueDelivery::new(backlog, false, WINDOW, InjectedBug::default());
            let mut outbound = outbound_at(start);
            let mut taken = Vec::new();
            for _ in 0..of_groups {
                assert!(outbound.prepare_shared(QOS, Some(&queue)));
                taken.push(outbound.unacked().take(QOS).unwrap());
            }
            assert!(taken.iter().all(|id| outbound.unacked().contains(*id)));

            let (output, time) = (outbound.writer_and_unacked(), MessageTime::default());
            let sent = queue.pump(output, &mut Pool::default(), &[], time, |_, _| {
                ReadAccess::Allowed
            });

            let of_queue = u64::from(WINDOW - of_groups);
            assert_eq!(sent.published[1], of_queue, "{of_groups} from {start}");
            let mut ids = (0..of_queue).map(Backlog::packet_id);
            assert!(!ids.any(|id| taken.contains(&id)));
        }
    }
}

/// Or a late acknowledgement from the previous connection would count for another message.
#[test]
fn connections_that_begin_at_different_reserved_identifiers_stay_different() {
    let home = Home::open(&mut Rig::alone());
    let backlog = home.queues.backlog(home.number).unwrap();
    // A device's queue has no window of its own.
    let queue = QueueDelivery::new(backlog, false, u16::MAX, InjectedBug::default());
    let first_id = |epoch| {
        let mut outbound = Outbound::new(ConnectOptions::default(), WINDOW);
        outbound
            .unacked()
            .share_with_groups(Epoch(LogPosition(epoch)));
        assert!(outbound.prepare_shared(QOS, Some(&queue)));
        outbound.unacked().take(QOS).unwrap().value()
    };
    assert_eq!((1..=50).map(first_id).collect::<BTreeSet<_>>().len(), 50);
}

#[test]
fn overlapping_messages_of_groups_stay_half_the_identifiers_ahead_of_the_queue() {
    let home = Home::open(&mut Rig::alone());
    let backlog = home.queues.backlog(home.number).unwrap();
    let queue = QueueDelivery::new(backlog, false, WINDOW, InjectedBug::default());
    let mut outbound = outbound_at(65_534);
    let ids = [(); 4].map(|()| {
        assert!(outbound.prepare_shared(QOS, Some(&queue)));
        outbound.unacked().take(QOS).unwrap()
    });
    assert_eq!(ids.map(|id| id.value()), [65_534, 65_535, 32_769, 32_770]);
    assert!(ids.iter().all(|id| outbound.unacked().contains(*id)));
}

#[test]
fn the_queue_waits_for_an_identifier_that_a_message_of_a_group_has_kept() {
    let mut home = Home::open(&mut Rig::alone());
    for _ in 0..4 {
        home.push("own", QOS);
    }
    let backlog = home.queues.backlog(home.number).unwrap();
    let mut queue = QueueDelivery::new(backlog, false, WINDOW, InjectedBug::default());
    let mut outbound = outbound_at(3);
    let kept = outbound.unacked().take(QOS).unwrap();
    let mut pump = |outbound: &mut Outbound| {
        let (output, time) = (outbound.writer_and_unacked(), MessageTime::default());
        let sent = queue.pump(output, &mut Pool::default(), &[], time, |_, _| {
            ReadAccess::Allowed
        });
        sent.published[1]
    };

    assert_eq!(pump(&mut outbound), 2);
    outbound.unacked().handle_last(kept, AwaitedAck::Puback);
    assert_eq!(pump(&mut outbound), 2);
}
