//! The first frame of each side of a stream: who speaks to whom, and where to go on.
//!
//! Version (u8), which link of the pair and how many shards the sender has (u8 each), sender's and receiver's
//! incarnation, the number of the next frame that the sender expects (u64 each, little-endian). The node's name is in the greeting before it and proven by its certificate.

use mainstay_core::ids::{Incarnation, LogPosition, ShardId};

const VERSION: u8 = 3;
const HEAD: usize = 3;
const LENGTH: usize = HEAD + 3 * 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hello {
    /// Which of the links between the two.
    pub(super) number: ShardId,
    /// How many shards the sender has; there are as many links as the node with more has shards.
    pub(super) shards: u8,
    pub(super) from: Incarnation,
    pub(super) to: Incarnation,
    pub(super) expects: u64,
}

impl Hello {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&[VERSION, self.number.0, self.shards]);
        for word in [self.from.0.0, self.to.0.0, self.expects] {
            out.extend_from_slice(&word.to_le_bytes());
        }
    }

    /// `None` for bytes that are no hello of this version.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; LENGTH] = bytes.try_into().ok()?;
        let word = |at: usize| {
            let mut word = [0; 8];
            word.copy_from_slice(&bytes[HEAD + 8 * at..HEAD + 8 * (at + 1)]);
            u64::from_le_bytes(word)
        };
        let life = |at| Incarnation(LogPosition(word(at)));
        let (number, shards) = (bytes[1], bytes[2]);
        let is_possible = (1..=ShardId::MAX).contains(&shards) && number < ShardId::MAX;
        (bytes[0] == VERSION && is_possible).then(|| Self {
            number: ShardId(number),
            shards,
            from: life(0),
            to: life(1),
            expects: word(2),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hello_is_read_as_it_was_written_and_nothing_else_is() {
        let life = |n| Incarnation(LogPosition(n));
        let hello = Hello {
            number: ShardId(3),
            shards: 4,
            from: life(1 << 40),
            to: life(7),
            expects: 9,
        };
        let mut bytes = Vec::new();
        hello.encode(&mut bytes);
        assert_eq!(Hello::decode(&bytes), Some(hello));
        assert_eq!(Hello::decode(&bytes[1..]), None);
        for (at, value) in [(0, VERSION + 1), (1, ShardId::MAX), (2, 0), (2, u8::MAX)] {
            let mut other = bytes.clone();
            other[at] = value;
            assert_eq!(Hello::decode(&other), None);
        }
    }
}
