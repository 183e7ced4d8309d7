//! A conversation with a node, told with its bytes cut in different ways: it must come out the same.
//!
//! Bytes are cut within what the client sends without waiting. Where the node answers in between, a client that
//! acknowledges what it has not got yet is another client.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mainstay_core::{
    protocol::{
        codec::{
            self, Connect, MAX_PACKET, Packet, PacketId, PropertyId, PublishHead, QoS,
            encode_connect, encode_publish, encode_subscribe,
        },
        reason::CloseReason,
    },
    shard::ProtocolViolation,
};

use crate::{
    corpus::{self, Step},
    mqtt5::grammar,
    node::{Client, Node},
    rng::Rng,
};

/// Longer than a slow consumer has, and than the client's own keep-alive.
const A_WHILE: Duration = Duration::from_secs(12);
const PUBLISH: u8 = 0x30;
const RETAIN: u8 = 1;
const SUBACK: u8 = 0x90;
const UNSUBACK: u8 = 0xb0;
/// With PUBACK, PUBREC, PUBREL, PUBCOMP and PINGRESP.
const REPLIES: [u8; 7] = [0x40, 0x50, 0x62, 0x70, SUBACK, UNSUBACK, 0xd0];
/// Why a client's own packet can close its connection.
const BY_PACKET: [CloseReason; 4] = [
    CloseReason::ClientDisconnect,
    CloseReason::ProtocolError,
    CloseReason::NotAuthorized,
    CloseReason::TooLarge,
];

/// How the bytes come.
enum Cuts<'a> {
    None,
    EachByte,
    Random(&'a mut Rng),
}

/// What became of a client.
#[derive(Clone, Debug)]
struct Told {
    got: Vec<u8>,
    end: Option<(CloseReason, Option<ProtocolViolation>)>,
    /// The bytes that had arrived when the client last sent.
    settled: usize,
}

impl Told {
    /// Each packet, with whether it came after the client last sent; and what follows them but is no packet.
    fn packets(&self) -> (Vec<(&[u8], bool)>, &[u8]) {
        let (mut packets, mut rest) = (Vec::new(), &self.got[..]);
        while let Ok(Some(frame)) = codec::frame(rest, MAX_PACKET) {
            packets.push((
                &rest[..frame.len],
                self.got.len() - rest.len() >= self.settled,
            ));
            rest = &rest[frame.len..];
        }
        (packets, rest)
    }

    /// Replies can wait for the log, so a packet sent along with their request may close the connection first. So
    /// does a QoS 0 message that follows them, and no session keeps it.
    fn is_optional(&self, packet: &[u8], is_late: bool) -> bool {
        is_late
            && (REPLIES.contains(&packet[0]) || packet[0] & !RETAIN == PUBLISH)
            && self.end.is_some_and(|(why, _)| BY_PACKET.contains(&why))
    }

    fn optional_replies(&self) -> usize {
        let packets = self.packets().0.into_iter();
        packets
            .filter(|&(packet, is_late)| {
                packet[0] & 0xf0 != PUBLISH && self.is_optional(packet, is_late)
            })
            .count()
    }

    /// The packets in order for each kind and QoS, which is all that is promised [MQTT-4.6.0-2 to 4] where sessions are
    /// kept: the log has a part in those, and is asked once for all that came in one read.
    fn by_kind(&self, with_late_messages: bool) -> Self {
        let (packets, rest) = self.packets();
        let compared = packets.into_iter().filter(|&(packet, is_late)| {
            let is_late_message = is_late && packet[0] & 0xf0 == PUBLISH;
            !self.is_optional(packet, is_late) && (with_late_messages || !is_late_message)
        });
        let mut packets: Vec<_> = compared.map(|(packet, _)| packet).collect();
        // MQTT sets no order for UNSUBACKs.
        packets.sort_by_key(|packet| (packet[0], (packet[0] == UNSUBACK).then_some(*packet)));
        // What is no packet must not be passed over.
        packets.push(rest);
        Self {
            got: packets.concat(),
            ..*self
        }
    }
}

/// What became of the clients of a conversation.
struct Story {
    clients: Vec<Told>,
    has_kept_session: bool,
}

/// Tells a conversation whole, by single bytes and at random cuts; why its connections ended.
pub(crate) fn try_all_cuts(rng: &mut Rng, steps: &[Step]) -> Result<Vec<CloseReason>, String> {
    let whole = tell(steps, &mut Cuts::None)?;
    let bytes = steps.iter().map(|step| match step {
        Step::Send(bytes) => bytes.len(),
        _ => 0,
    });
    // Each byte of a long conversation would take as long as a hundred others.
    if bytes.sum::<usize>() < 2_000 {
        same(&whole, &tell(steps, &mut Cuts::EachByte)?)?;
    }
    same(&whole, &tell(steps, &mut Cuts::Random(rng))?)?;
    let ends = whole.clients.iter().filter_map(|told| told.end);
    Ok(ends.map(|(why, _)| why).collect())
}

fn same(whole: &Story, cut: &Story) -> Result<(), String> {
    // A request that was acknowledged in one story only may also bring messages, such as retained ones, in that one only.
    let mut pairs = whole.clients.iter().zip(&cut.clients);
    let has_same_replies =
        pairs.all(|(whole, cut)| whole.optional_replies() == cut.optional_replies());
    let [whole, cut] = [whole, cut].map(|story| -> Vec<Told> {
        if story.has_kept_session {
            story
                .clients
                .iter()
                .map(|told| told.by_kind(has_same_replies))
                .collect()
        } else {
            story.clients.clone()
        }
    });
    let mut pairs = whole.iter().zip(&cut);
    let differs = pairs.position(|(whole, cut)| whole.got != cut.got || whole.end != cut.end);
    match differs {
        None if whole.len() == cut.len() => Ok(()),
        _ => {
            let at = differs.unwrap_or_default();
            Err(format!(
                "client {at} depends on cuts\nwhole: {:?}\ncut:   {:?}",
                readable(whole.get(at)),
                readable(cut.get(at))
            ))
        }
    }
}

fn readable(told: Option<&Told>) -> String {
    told.map_or_else(
        || "not there".to_owned(),
        |told| format!("{} {:?}", corpus::line(&told.got), told.end),
    )
}

fn tell(steps: &[Step], cuts: &mut Cuts<'_>) -> Result<Story, String> {
    let mut node = Node::new();
    let mut names = BTreeSet::new();
    let mut settled = BTreeMap::new();
    let mut client = None;
    let mut is_first = true;
    for run in runs(steps) {
        match run {
            Run::Send(bytes) if is_first => {
                is_first = false;
                names.extend(name(&bytes));
                client = node.connect(&bytes);
            }
            Run::Send(bytes) => {
                let Some(client) = client else { continue };
                if node.clients[client].end.is_none() {
                    settled.insert(client, node.clients[client].got.len());
                }
                let mut rest = &bytes[..];
                while !rest.is_empty() {
                    let most = rest.len();
                    let some = match cuts {
                        Cuts::None => most,
                        Cuts::EachByte => 1,
                        Cuts::Random(rng) => rng.within(1, most.min(200) as u64) as usize,
                    };
                    node.give(client, &rest[..some]);
                    rest = &rest[some..];
                }
            }
            Run::Other(Step::Deaf) => {
                if let Some(client) = client {
                    node.clients[client].is_deaf = true;
                }
            }
            Run::Other(step) => {
                node.settle();
                if let (Step::Lost, Some(client)) = (step, client) {
                    node.lose(client);
                }
                is_first = !matches!(step, Step::Wait);
            }
        }
    }
    node.settle();
    // Who does not read or says nothing is closed, and all else goes on.
    node.pass(A_WHILE);
    check_health(&mut node)?;
    let has_kept_session = !names.is_empty();
    for name in names {
        resume(&mut node, &name);
    }
    node.clients.iter().try_for_each(check_output)?;
    let clients = node
        .clients
        .into_iter()
        .enumerate()
        .map(|(at, client)| Told {
            got: client.got,
            end: client.end,
            settled: settled.get(&at).copied().unwrap_or_default(),
        });
    Ok(Story {
        clients: clients.collect(),
        has_kept_session,
    })
}

/// What an MQTT 5 client got is valid, within its Maximum Packet Size, and ends with a DISCONNECT if it has one.
fn check_output(client: &Client) -> Result<(), String> {
    let mut rest = &client.got[..];
    while client.options.is_mqtt5() && !rest.is_empty() {
        let frame = codec::frame(rest, client.options.maximum_packet_size as usize)
            .ok()
            .flatten();
        let packet = frame.and_then(|frame| rest.split_off(..frame.len));
        if !packet.is_some_and(|packet| {
            grammar::read(packet).is_some() && (packet[0] != 0xe0 || rest.is_empty())
        }) {
            return Err(format!(
                "{:?} gets {}",
                client.options,
                corpus::line(&client.got)
            ));
        }
    }
    Ok(())
}

/// What a client sends without waiting, in one piece; the CONNECT apart.
enum Run<'a> {
    Send(Vec<u8>),
    Other(&'a Step),
}

fn runs(steps: &[Step]) -> Vec<Run<'_>> {
    let mut runs: Vec<Run<'_>> = Vec::new();
    let mut is_first = true;
    for step in steps {
        match (step, runs.last_mut()) {
            (Step::Send(bytes), Some(Run::Send(before))) if !is_first => before.extend(bytes),
            (Step::Send(bytes), _) => {
                runs.push(Run::Send(bytes.clone()));
                is_first = false;
            }
            (other, _) => {
                runs.push(Run::Other(other));
                is_first = matches!(other, Step::Lost | Step::Beside);
            }
        }
    }
    runs
}

/// The client ID of a CONNECT for a session that is kept.
fn name(bytes: &[u8]) -> Option<String> {
    let frame = codec::frame(bytes, MAX_PACKET).ok()??;
    match codec::decode(frame.first_byte, frame.body) {
        Ok(Packet::Connect(connect))
            if !connect.clean_session
                || connect.properties.has_any(PropertyId::SessionExpiry.bit()) =>
        {
            Some(connect.client_id.to_owned())
        }
        _ => None,
    }
}

fn connect(client_id: &str, clean_session: bool) -> Vec<u8> {
    let mut bytes = Vec::new();
    let connect = Connect {
        clean_session,
        client_id,
        ..Connect::default()
    };
    encode_connect(&mut bytes, &connect).expect("it fits");
    bytes
}

/// What the session has still to say, if there is one.
fn resume(node: &mut Node, name: &str) {
    if let Some(client) = node.connect(&connect(name, false)) {
        node.settle();
        node.lose(client);
    }
}

/// A good client gets its own messages at each QoS.
fn check_health(node: &mut Node) -> Result<(), String> {
    let client = node.connect(&connect("a good client", true));
    let client = client.ok_or("a good client is refused")?;
    let mut bytes = Vec::new();
    let filters = [("health/+", QoS::ExactlyOnce)];
    encode_subscribe(&mut bytes, PacketId::MIN, &filters).expect("it fits");
    for (id, qos) in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce]
        .into_iter()
        .enumerate()
    {
        let head = PublishHead {
            dup: false,
            qos,
            retain: false,
            topic: &["health/x"],
            packet_id: PacketId::new(id as u16 + 1),
            properties: None,
        };
        encode_publish(&mut bytes, &head, b"well").expect("it fits");
    }
    node.give(client, &bytes);
    node.settle();
    let got = &node.clients[client].got;
    let messages = got.windows(4).filter(|some| some == b"well").count();
    if messages != 3 || !node.is_read(client) {
        let got = corpus::line(got);
        return Err(format!("a good client has {messages} of 3 messages: {got}"));
    }
    node.lose(client);
    Ok(())
}

/// Whether two stories of a kept session that its own packet closed compare as equal.
fn are_same(whole: &[u8], cut: &[u8], settled: usize) -> bool {
    let story = |got: &[u8]| Story {
        clients: vec![Told {
            got: got.to_vec(),
            end: Some((BY_PACKET[0], None)),
            settled,
        }],
        has_kept_session: true,
    };
    same(&story(whole), &story(cut)).is_ok()
}

#[test]
fn what_is_no_packet_is_compared_too() {
    assert!(!are_same(&[0xd0, 0, 0x40], &[0xd0, 0], 0));
}

#[test]
fn a_suback_before_the_closing_packet_is_compared() {
    let suback = |code| [SUBACK, 3, 0, 1, code];
    assert!(!are_same(&suback(0), &suback(1), 5));
    assert!(are_same(&suback(0), &suback(1), 0));
}

#[test]
fn a_qos_1_message_is_optional_only_together_with_a_suback() {
    let suback: &[u8] = &[SUBACK, 3, 0, 1, 0];
    let message: &[u8] = &[PUBLISH | 2, 5, 0, 1, b't', 0, 1];
    let both = [suback, message].concat();
    assert!(are_same(&[], &both, 0));
    assert!(!are_same(suback, &both, 0));
    assert!(!are_same(&[], &[message, suback].concat(), 7));
}
