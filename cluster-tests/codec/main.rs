//! `codec`: changed packets into the codec beside one that others wrote, and changed conversations into a node's core.
//!
//! No process and no socket: `cluster-tests/fuzz` does the same to real nodes. What is sent comes from the files in
//! `corpus/`, changed by a seed. A failure prints the command that repeats it, and its input as a line of the corpus,
//! where it then belongs. Long with `MAINSTAY_LONG=1`; `MAINSTAY_SEED` and `MAINSTAY_STEPS` choose the inputs.

mod acknowledged;
mod changes;
mod compare;
mod corpus;
mod differences;
mod mqtt5;
mod node;
mod other;
mod random_packet;
#[path = "../sim/rng.rs"]
mod rng;
mod runs;
mod story;

use mainstay_core::protocol::reason::CloseReason;

use corpus::Step;
use rng::Rng;
use runs::Runs;

/// What the sequences of the corpus show: all that a client can bring about alone.
const REASONS: [CloseReason; 8] = [
    CloseReason::ClientDisconnect,
    CloseReason::KeepAliveTimeout,
    CloseReason::Takeover,
    CloseReason::ProtocolError,
    CloseReason::NotAuthorized,
    CloseReason::TooLarge,
    CloseReason::SlowConsumer,
    CloseReason::IoError,
];

#[test]
fn the_corpus_is_read_alike_cut_anywhere() {
    let mut met = Vec::new();
    for packet in corpus::packets("packets") {
        for cut in (0..=packet.len()).rev().take(600) {
            let found = compare::compare(&packet[..cut], compare::UNBOUNDED, &mut met);
            assert_eq!(found, Ok(()), "{}", corpus::line(&packet[..cut]));
        }
    }
    for difference in differences::ALL {
        let is_met = met.contains(&difference.rule);
        assert!(is_met, "nothing in the corpus breaks {}", difference.rule);
    }
}

#[test]
fn changed_packets_are_read_alike() {
    let corpus = corpus::packets("packets");
    let mut met = Vec::new();
    let runs = Runs::new("changed_packets", 300_000, 200_000_000);
    runs.each(
        |rng| changes::stream(rng, &corpus),
        |rng, stream| {
            let bound = match rng.below(8) {
                0 => rng.within(5, 200) as usize,
                _ => compare::UNBOUNDED,
            };
            compare::compare(stream, bound, &mut met)
                .map_err(|what| format!("{what}, bound {bound}"))
        },
        |stream| corpus::line(stream),
    );
}

#[test]
fn what_one_writes_the_other_reads() {
    let runs = Runs::new("what_one_writes", 100_000, 5_000_000);
    runs.each(
        random_packet::any,
        |_, packet| compare::write_and_read(packet),
        |packet| format!("{packet:?}"),
    );
}

#[test]
fn the_sequences_of_the_corpus_go_as_they_should() {
    let mut reasons = Vec::new();
    for (name, steps) in corpus::sequences("sequences") {
        match story::try_all_cuts(&mut Rng::new(1), &steps) {
            Ok(ends) => reasons.extend(ends),
            Err(what) => panic!("{name}: {what}"),
        }
    }
    for reason in REASONS {
        assert!(reasons.contains(&reason), "nothing ends by {reason:?}");
    }
}

#[test]
fn changed_conversations_end_alike_however_they_are_cut() {
    let packets = corpus::packets("packets");
    let sequences: Vec<Vec<Step>> = corpus::sequences("sequences")
        .into_iter()
        .map(|(_, s)| s)
        .collect();
    let runs = Runs::new("changed_conversations", 800, 600_000);
    runs.each(
        |rng| changes::conversation(rng, &sequences, &packets),
        |rng, steps| story::try_all_cuts(rng, steps).map(drop),
        |steps| corpus::text(steps),
    );
}
