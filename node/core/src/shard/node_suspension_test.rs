//! A node that stood still takes nobody's time.

use std::time::Duration;

use super::test_rig::*;
use crate::protocol::codec::{self, QoS};

const PAUSE: Duration = Duration::from_secs(600);

/// The clock jumps, and the first thing that a driver does is to look at the time.
fn stand_still(rig: &mut Rig) {
    rig.now = rig.now + PAUSE;
    rig.shard.handle_tick(rig.now, &|_| None);
}

#[test]
fn a_pause_is_nobodys_silence_and_what_was_silent_before_counts_on() {
    let mut rig = Rig::alone();
    let [pinging, silent] = ["a", "b"].map(|name| rig.client(broker(), name));
    rig.pass(Duration::from_secs(80));
    stand_still(&mut rig);
    assert_eq!([pinging, silent].map(|conn| rig.is_closed(conn)), [None; 2]);
    let mut ping = Vec::new();
    codec::encode_pingreq(&mut ping);
    rig.send(pinging, &ping);
    rig.read(pinging);
    rig.pass(Duration::from_secs(12));
    assert_eq!(rig.is_closed(pinging), None);
    assert_eq!(rig.is_closed(silent), Some(CloseReason::KeepAliveTimeout));
}

#[test]
fn a_pause_is_no_time_in_which_a_client_could_have_read() {
    let mut rig = Rig::with(Limits {
        soft_bytes: 1,
        ..Limits::default()
    });
    let reader = rig.subscriber(broker(), "t", QoS::AtMostOnce);
    let publisher = rig.client(broker(), "p");
    rig.send(publisher, &publish("t", b"x", 0, false));
    stand_still(&mut rig);
    assert_eq!(rig.is_closed(reader), None);
    rig.pass(Duration::from_secs(11));
    assert_eq!(rig.is_closed(reader), Some(CloseReason::SlowConsumer));
}
