//! A persistent session publishes to itself and closes its connection with the same write. Which replies it gets depends on how
//! the bytes are split, so `story.rs` cannot compare its messages. Each acknowledged message must still reach the session.

use std::{iter, mem, time::Duration};

use mainstay_core::protocol::codec::{self, MAX_PACKET, Packet};

use crate::{corpus::bytes, node::Node, rng::Rng, runs::Runs};

const CONNECT: &str = r#"10 10 00 04 "MQTT" 04 00 00 00 00 04 "kept""#;
const SUBSCRIBE: &str = r#"82 08 00 01 00 03 "r/+" 01"#;
const MAX_MESSAGES: u64 = 20;
/// The node may delay a proposal by a few milliseconds.
const PAUSE: Duration = Duration::from_millis(100);
/// PINGREQ, UNSUBSCRIBE and SUBSCRIBE. The last two wait for the log, and so delay the replies after them.
const OTHERS: [&str; 3] = [
    "c0 00",
    r#"a2 05 01 00 00 01 "a""#,
    r#"82 06 01 01 00 01 "a" 01"#,
];
/// DISCONNECT, a reserved packet type, and a SUBSCRIBE without a filter.
const CLOSING: [&str; 3] = ["e0 00", "04 00", "82 02 00 01"];

/// The payload of each message is its packet ID.
fn burst(rng: &mut Rng) -> String {
    let mut lines = Vec::new();
    for id in 1..=rng.within(1, MAX_MESSAGES) {
        let first_byte = rng.pick(&["32", "33", "34", "35"]);
        lines.push(format!(
            r#"{first_byte} 08 00 03 "r/1" 00 {id:02x} {id:02x}"#
        ));
        for _ in 0..*rng.pick(&[0, 0, 1, 12]) {
            lines.push((*rng.pick(&OTHERS)).to_owned());
        }
    }
    lines.push((*rng.pick(&CLOSING)).to_owned());
    lines.join("\n")
}

fn packets(mut rest: &[u8]) -> impl Iterator<Item = Packet<'_>> {
    iter::from_fn(move || {
        let frame = codec::frame(rest, MAX_PACKET).expect("the output is valid")?;
        rest = &rest[frame.len..];
        Some(codec::decode(frame.first_byte, frame.body).expect("the output is valid"))
    })
}

/// Sends the burst in parts and returns the IDs that were acknowledged.
fn send(rng: &mut Rng, node: &mut Node, burst: &[u8]) -> Vec<u16> {
    let client = node.connect(&bytes(CONNECT)).expect("the login is valid");
    node.give(client, &bytes(SUBSCRIBE));
    node.settle();
    for part in burst.chunks(rng.within(1, burst.len() as u64) as usize) {
        node.give(client, part);
        if rng.chance(1, 3) {
            node.settle();
        }
    }
    node.pass(PAUSE);
    assert!(node.clients[client].end.is_some(), "the last packet closes");
    packets(&node.clients[client].got)
        .filter_map(|packet| match packet {
            Packet::Puback(id) | Packet::Pubrec(id) => Some(id.value()),
            _ => None,
        })
        .collect()
}

/// Resumes the session and returns the payloads of all its messages. The first connection acknowledged none.
fn drain(node: &mut Node) -> Vec<u16> {
    let client = node.connect(&bytes(CONNECT)).expect("the login is valid");
    node.pass(PAUSE);
    let mut received = Vec::new();
    while !node.clients[client].got.is_empty() {
        for packet in packets(&mem::take(&mut node.clients[client].got)) {
            if let Packet::Publish(message) = packet {
                received.push(message.payload[0].into());
                let [high, low] = message.packet_id.expect("QoS 1").value().to_be_bytes();
                node.give(client, &[0x40, 2, high, low]);
            }
        }
        node.pass(PAUSE);
    }
    received
}

#[test]
fn acknowledged_messages_reach_a_session_that_closes_in_the_same_write() {
    let mut checked = 0;
    Runs::new("acknowledged_messages", 200, 100_000).each(
        burst,
        |rng, burst| {
            let mut node = Node::new();
            let burst: Vec<u8> = burst.lines().flat_map(bytes).collect();
            let acknowledged = send(rng, &mut node, &burst);
            let received = drain(&mut node);
            checked += acknowledged.len();
            match acknowledged.iter().find(|id| !received.contains(id)) {
                Some(id) => Err(format!(
                    "message {id} was acknowledged, but the session has {received:?}"
                )),
                None => Ok(()),
            }
        },
        String::clone,
    );
    assert!(checked > 0, "no message was acknowledged");
}
