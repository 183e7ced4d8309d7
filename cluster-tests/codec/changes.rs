//! What is done to packets and conversations of the corpus, by chance.

use crate::{corpus::Step, rng::Rng};

/// Bytes that mean something somewhere: small numbers, edges of lengths, wildcards.
const TELLING: [u8; 14] = [
    0, 1, 2, 3, 4, 5, 0x7f, 0x80, 0x81, 0xc3, 0xff, b'+', b'#', b'/',
];

/// Some packets, changed, cut at any byte.
pub(crate) fn stream(rng: &mut Rng, corpus: &[Vec<u8>]) -> Vec<u8> {
    let mut packets: Vec<Vec<u8>> = Vec::new();
    for _ in 0..rng.within(1, 3) {
        packets.push(rng.pick(corpus).clone());
    }
    for _ in 0..rng.below(5) {
        let at = rng.place(packets.len());
        match rng.below(12) {
            0 => packets.push(packets[at].clone()),
            1 => packets.swap(at, 0),
            _ => change(rng, &mut packets[at], corpus),
        }
    }
    let mut stream = packets.concat();
    if rng.chance(1, 4) {
        stream.truncate(rng.place(stream.len() + 1));
    }
    stream
}

/// A conversation of the corpus with steps and packets that were not in it.
pub(crate) fn conversation(
    rng: &mut Rng,
    sequences: &[Vec<Step>],
    packets: &[Vec<u8>],
) -> Vec<Step> {
    let mut steps = rng.pick(sequences).clone();
    for _ in 0..rng.below(9) {
        let at = rng.place(steps.len());
        match rng.below(10) {
            0 => steps.insert(at, Step::Send(rng.pick(packets).clone())),
            1 => steps.insert(at, steps[rng.place(steps.len())].clone()),
            2 => steps.swap(at, 0),
            3 => drop(steps.remove(at)),
            4 => {
                let others = [Step::Wait, Step::Wait, Step::Lost, Step::Beside, Step::Deaf];
                steps.insert(at, rng.pick(&others).clone());
            }
            5 => {
                let from = rng.pick(sequences);
                steps.splice(at..at, from[rng.place(from.len())..].iter().cloned());
            }
            6 => {
                let again = steps[at].clone();
                let times = rng.below(60) as usize;
                steps.splice(at..at, std::iter::repeat_n(again, times));
            }
            _ => {
                if let Step::Send(packet) = &mut steps[at] {
                    change(rng, packet, packets);
                }
            }
        }
        if steps.is_empty() {
            break;
        }
    }
    steps
}

/// Changes one packet. Mostly its length is then made right again: else hardly anything behind it would be read.
fn change(rng: &mut Rng, packet: &mut Vec<u8>, corpus: &[Vec<u8>]) {
    let at = rng.place(packet.len() + 1);
    let some = at + rng.below(4) as usize;
    match rng.below(8) {
        0 if at < packet.len() => packet[at] ^= 1 << rng.below(8),
        1 if at < packet.len() => packet[at] = *rng.pick(&TELLING),
        2 => drop(packet.drain(at..some.min(packet.len()))),
        3 => {
            let new: Vec<u8> = (at..=some).map(|_| *rng.pick(&TELLING)).collect();
            packet.splice(at..at, new);
        }
        4 => {
            let other = rng.pick(corpus);
            packet.truncate(at);
            packet.extend_from_slice(&other[rng.place(other.len() + 1)..]);
        }
        5 => {
            if let Some(length) = packet.get_mut(1) {
                *length = length.wrapping_add(*rng.pick(&[1, 2, 0xff, 0x80]));
            }
            return;
        }
        // The same length with a digit more than it needs, which 3.1.1 does not forbid.
        6 if packet.get(1).is_some_and(|length| *length < 0x80) => {
            packet[1] |= 0x80;
            packet.insert(2, 0);
            return;
        }
        _ => packet.truncate(at),
    }
    if rng.chance(3, 4) {
        fix_length(packet);
    }
}

/// Makes the remaining length what it should be (section 2.2.3).
pub(crate) fn fix_length(packet: &mut Vec<u8>) {
    let digits = packet.iter().skip(1).take(4);
    let more = digits.take_while(|digit| **digit & 0x80 != 0).count();
    let head = (2 + more.min(3)).min(packet.len());
    let mut rest = packet.len() - head;
    let mut digits = Vec::new();
    loop {
        let digit = (rest % 128) as u8;
        rest /= 128;
        digits.push(if rest > 0 { digit | 0x80 } else { digit });
        if rest == 0 {
            break;
        }
    }
    if head > 0 {
        packet.splice(1..head, digits);
    }
}
