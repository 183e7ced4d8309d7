//! The same for MQTT 5. `mqttbytes` checks few of its rules, so `grammar` decides what is a packet, and `mqttbytes`
//! confirms the fields.

mod compare;
pub(crate) mod grammar;
mod random_packet;

use mainstay_core::protocol::reason::CloseReason;

use crate::{
    changes,
    corpus::{self, Step},
    rng::Rng,
    runs::Runs,
    story,
};

#[test]
fn the_corpus_is_read_by_the_standard_cut_anywhere() {
    let mut valid = 0;
    let packets = corpus::packets("packets5");
    for packet in &packets {
        for cut in 0..packet.len() {
            let mut short = packet[..cut].to_vec();
            changes::fix_length(&mut short);
            assert_eq!(
                compare::compare(&short).map(drop),
                Ok(()),
                "{}",
                corpus::line(&short)
            );
        }
        valid += compare::compare(packet)
            .unwrap_or_else(|what| panic!("{}: {what}", corpus::line(packet)));
    }
    assert!(0 < valid && valid < packets.len(), "{valid} are valid");
}

#[test]
fn random_properties_are_read_by_the_standard() {
    let (mut valid, mut all) = (0, 0);
    Runs::new("mqtt5::random_properties", 60_000, 30_000_000).each(
        random_packet::any,
        |_, packet| {
            all += 1;
            compare::compare(packet).map(|count| valid += count)
        },
        |packet| corpus::line(packet),
    );
    assert!(
        all < 1_000 || (all / 4..all * 3 / 4).contains(&valid),
        "{valid} of {all} are valid"
    );
}

#[test]
fn mutated_packets_are_read_by_the_standard() {
    let packets = packets();
    Runs::new("mqtt5::mutated_packets", 100_000, 60_000_000).each(
        |rng| changes::stream(rng, &packets),
        |_, stream| compare::compare(stream).map(drop),
        |stream| corpus::line(stream),
    );
}

#[test]
fn the_sequences_of_the_corpus_end_as_they_should() {
    let mut reasons = Vec::new();
    for (name, steps) in corpus::sequences("sequences5") {
        reasons.extend(
            story::try_all_cuts(&mut Rng::new(1), &steps)
                .unwrap_or_else(|what| panic!("{name}: {what}")),
        );
    }
    for reason in [
        CloseReason::ClientDisconnect,
        CloseReason::Takeover,
        CloseReason::ProtocolError,
        CloseReason::NotAuthorized,
    ] {
        assert!(reasons.contains(&reason), "nothing ends by {reason:?}");
    }
}

#[test]
fn mutated_conversations_end_alike_however_they_are_cut() {
    let packets = packets();
    let sequences = corpus::sequences("sequences5").into_iter();
    let sequences: Vec<Vec<Step>> = sequences.map(|(_, steps)| steps).collect();
    Runs::new("mqtt5::mutated_conversations", 400, 300_000).each(
        |rng| changes::conversation(rng, &sequences, &packets),
        |rng, steps| story::try_all_cuts(rng, steps).map(drop),
        |steps| corpus::text(steps),
    );
}

/// The corpus, and generated packets that are always the same.
fn packets() -> Vec<Vec<u8>> {
    let mut packets = corpus::packets("packets5");
    packets.extend((0..300).map(|seed| random_packet::any(&mut Rng::new(seed))));
    packets
}
