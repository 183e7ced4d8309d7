//! The token of a page: where the next one begins, and of which question.
//!
//! Opaque to clients. It proves nothing and need not: whoever forges one only chooses another place in a log that
//! may be read anyway.

use std::fmt::Write;

use mainstay_core::{ids::NodeId, time::WallTime};

use super::merge_log_lines::Place;

/// The form of the token; another one is refused.
const VERSION: u8 = 1;
const BYTES: usize = 1 + 4 + 8 + 8 + 8;

/// Writes the token of the page behind `place`.
pub(super) fn write(question: u32, place: Place) -> String {
    let mut bytes = vec![VERSION];
    bytes.extend_from_slice(&question.to_be_bytes());
    bytes.extend_from_slice(&place.wall.0.to_be_bytes());
    bytes.extend_from_slice(&place.node.0.to_be_bytes());
    bytes.extend_from_slice(&place.seq.to_be_bytes());
    let mut text = String::with_capacity(2 * BYTES);
    for byte in bytes {
        // Writing to a String does not fail.
        let _ = write!(text, "{byte:02x}");
    }
    text
}

/// Reads a token; `None` if it is none, or of another question.
pub(super) fn read(question: u32, token: &str) -> Option<Place> {
    if token.len() != 2 * BYTES || !token.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    let mut bytes = [0; BYTES];
    for (nth, byte) in bytes.iter_mut().enumerate() {
        *byte = u8::from_str_radix(token.get(2 * nth..2 * nth + 2)?, 16).ok()?;
    }
    let (head, rest) = bytes.split_at(5);
    let (wall, rest) = rest.split_first_chunk::<8>()?;
    let (node, seq) = rest.split_first_chunk::<8>()?;
    if head[0] != VERSION || head[1..] != question.to_be_bytes() {
        return None;
    }
    Some(Place {
        wall: WallTime(i64::from_be_bytes(*wall)),
        node: NodeId(u64::from_be_bytes(*node)),
        seq: u64::from_be_bytes(seq.try_into().ok()?),
    })
}
