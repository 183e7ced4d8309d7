//! Packets whose lengths are right and whose properties are random: about half of them break a rule.

use super::grammar::{PROPERTIES, Type, WILL, reason_codes};
use crate::rng::Rng;

pub(super) fn any(rng: &mut Rng) -> Vec<u8> {
    let kind = *rng.pick(&[1, 1, 2, 3, 3, 3, 3, 4, 5, 6, 7, 8, 8, 9, 10, 11, 14]);
    let mut flags = if matches!(kind, 6 | 8 | 10) { 2 } else { 0 };
    let packet_id = vec![0, rng.within(1, 3) as u8];
    let code = vec![if rng.chance(1, 8) {
        rng.next() as u8
    } else {
        *rng.pick(reason_codes(kind))
    }];
    let own = properties(rng, kind);
    let fields = match kind {
        1 => {
            let head = [
                b"\0\x04MQTT\x05",
                &[*rng.pick(&[0x04, 0x0e, 0x34])][..],
                b"\0\0",
            ]
            .concat();
            vec![
                head,
                own,
                text(rng),
                properties(rng, WILL),
                text(rng),
                text(rng),
            ]
        }
        2 => vec![vec![u8::from(rng.chance(1, 4))], code, own],
        3 => {
            flags = rng.below(6) as u8;
            let packet_id = if flags > 1 { packet_id } else { Vec::new() };
            vec![text(rng), packet_id, own, b"x".to_vec()]
        }
        4..=7 => vec![packet_id, code, own],
        8 => vec![packet_id, own, text(rng), vec![rng.below(0x34) as u8]],
        10 => vec![packet_id, own, text(rng)],
        9 | 11 => vec![packet_id, own, code],
        _ => vec![code, own],
    };
    [vec![kind << 4 | flags], with_length(&fields.concat())].concat()
}

fn properties(rng: &mut Rng, kind: u8) -> Vec<u8> {
    let mut allowed: Vec<_> = PROPERTIES
        .iter()
        .filter(|(.., kinds)| kinds.contains(&kind))
        .collect();
    let mut out = Vec::new();
    for _ in 0..rng.place(allowed.len().min(6) + 1) {
        let at = rng.place(allowed.len());
        let (id, of, _) = match rng.below(16) {
            0 => rng.pick(&PROPERTIES),
            // It may be drawn again.
            1..=3 => allowed[at],
            _ => allowed.swap_remove(at),
        };
        out.push(if rng.chance(1, 100) {
            rng.next() as u8
        } else {
            *id
        });
        let number: u32 = *rng.pick(&[
            0,
            1,
            1,
            2,
            64,
            65,
            127,
            128,
            16_384,
            (1 << 28) - 1,
            u32::MAX,
        ]);
        out.extend(match of {
            Type::Byte => vec![*rng.pick(&[0, 0, 0, 1, 1, 1, 1, 2])],
            Type::TwoBytes => number.to_be_bytes()[2..].to_vec(),
            Type::FourBytes => number.to_be_bytes().to_vec(),
            Type::Varint => varint(number as usize),
            Type::Text | Type::Binary => text(rng),
            Type::Pair => [text(rng), text(rng)].concat(),
        });
    }
    if rng.chance(1, 30) {
        out.truncate(rng.place(out.len()));
    }
    with_length(&out)
}

fn text(rng: &mut Rng) -> Vec<u8> {
    let odd: [&[u8]; 7] = [
        b"",
        b"#",
        b"a/+",
        b"a\0",
        b"\xff",
        b"\xed\xa0\x80",
        b"$share/g/a",
    ];
    let usual: [&[u8]; 5] = [b"a", b"a", b"a/b", "\u{feff}é".as_bytes(), &[b'x'; 120]];
    let text = if rng.chance(1, 10) {
        rng.pick(&odd)
    } else {
        rng.pick(&usual)
    };
    [&(text.len() as u16).to_be_bytes(), *text].concat()
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&varint(bytes.len()), bytes].concat()
}

fn varint(number: usize) -> Vec<u8> {
    match number {
        0..128 => vec![number as u8],
        _ => [vec![number as u8 | 0x80], varint(number >> 7)].concat(),
    }
}
