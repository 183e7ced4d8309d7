//! The packet identifiers that one connection has used for messages at QoS 2 and not released yet. They end with the connection;
//! those that a persistent session keeps for the next one are in `PersistentSession::received`.

use crate::{protocol::codec::PacketId, session::ThinVec};

/// Words of one page: it spans 256 identifiers, and a client that counts them up has one page or two.
const WORDS: usize = 4;

/// The identifiers that are kept from their PUBLISH to their PUBREL. A PUBLISH with one of them is the same message
/// again, whatever its DUP flag says [MQTT-4.3.3-2].
///
/// Their number needs no bound but that of the format: all 65,535 take 10 KiB. Other brokers count, and close a client
/// above some tens or hundreds. To stop reading it would not help, because the PUBREL that frees an identifier comes the
/// same way. That breaks clients which publish without a window of their own, and saves nothing here. Only MQTT 5 clients are
/// held to a number, because they were told it.
#[derive(Debug, Default)]
pub(crate) struct ReceivedIds(ThinVec<Page>);

/// Identifiers with the same upper byte; never without one.
#[derive(Debug)]
struct Page {
    upper: u8,
    bits: [u64; WORDS],
}

impl ReceivedIds {
    /// Whether an identifier is kept.
    pub(crate) fn contains(&self, id: PacketId) -> bool {
        let (upper, word, bit) = place(id);
        let mut pages = self.0.iter();
        pages.any(|page| page.upper == upper && page.bits[word] & bit != 0)
    }

    pub(crate) fn count(&self) -> usize {
        let words = self.0.iter().flat_map(|page| page.bits);
        words.map(|word| word.count_ones() as usize).sum()
    }

    pub(crate) fn insert(&mut self, id: PacketId) {
        let (upper, word, bit) = place(id);
        if let Some(page) = self.0.iter_mut().find(|page| page.upper == upper) {
            page.bits[word] |= bit;
            return;
        }
        let mut bits = [0; WORDS];
        bits[word] = bit;
        self.0.push(Page { upper, bits });
    }

    /// Forgets an identifier, if it is kept.
    pub(crate) fn remove(&mut self, id: PacketId) {
        let (upper, word, bit) = place(id);
        let Some(at) = self.0.iter().position(|page| page.upper == upper) else {
            return;
        };
        self.0[at].bits[word] &= !bit;
        if self.0[at].bits == [0; WORDS] {
            self.0.remove(at);
        }
    }
}

/// The upper byte, the word of the page, and the bit in it.
fn place(id: PacketId) -> (u8, usize, u64) {
    let [upper, lower] = id.value().to_be_bytes();
    (upper, usize::from(lower >> 6), 1 << (lower & 63))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(value: u16) -> PacketId {
        PacketId::new(value).expect("not zero")
    }

    #[test]
    fn every_identifier_is_kept_by_itself_and_all_of_them_stay_small() {
        let mut received = ReceivedIds::default();
        for value in (1..=u16::MAX).rev() {
            assert!(!received.contains(id(value)), "{value}");
            received.insert(id(value));
            received.insert(id(value));
        }
        assert!(received.0.len() * size_of::<Page>() <= 10 * 1024);
        for value in 1..=u16::MAX {
            assert!(received.contains(id(value)), "{value}");
            received.remove(id(value));
            received.remove(id(value));
            assert!(!received.contains(id(value)), "{value}");
        }
        assert_eq!(received.0.len(), 0, "nothing is left of it");
    }
}
