//! What the members of a shared subscription have received together. Each message is expected once in all.

use super::publisher::{filler, MIN_PAYLOAD};

pub struct Group {
    /// One bit for each sequence number, per publisher.
    seen: Vec<Vec<u64>>,
    /// Sequence numbers are below this.
    limit: u32,
    /// What follows the header in every payload.
    filler: Vec<u8>,
    pub distinct: u64,
    /// Deliveries that no publisher sent in this form.
    pub corrupt: u64,
}

#[derive(PartialEq, Debug)]
pub enum Delivery {
    First,
    Duplicate,
    Corrupt,
}

impl Group {
    pub fn new(publishers: usize, limit: u32, size: usize) -> Group {
        let filler = filler(size).skip(MIN_PAYLOAD).collect();
        Group { seen: vec![vec![]; publishers], limit, filler, distinct: 0, corrupt: 0 }
    }

    /// `rest` is the payload after its header.
    pub fn record(&mut self, publisher: u32, sequence: u32, rest: &[u8]) -> Delivery {
        let is_intact = sequence < self.limit && rest == self.filler;
        let Some(seen) = self.seen.get_mut(publisher as usize).filter(|_| is_intact) else {
            self.corrupt += 1;
            return Delivery::Corrupt;
        };
        let (word, bit) = (sequence as usize / 64, 1 << (sequence % 64));
        if word >= seen.len() {
            seen.resize(word + 1, 0);
        }
        if seen[word] & bit != 0 {
            return Delivery::Duplicate;
        }
        seen[word] |= bit;
        self.distinct += 1;
        Delivery::First
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_counts_once_however_late_it_arrives() {
        let mut group = Group::new(2, 1000, MIN_PAYLOAD);
        for (publisher, sequence) in [(0, 999), (0, 0), (1, 0), (0, 64)] {
            assert_eq!(group.record(publisher, sequence, &[]), Delivery::First);
        }
        assert_eq!(group.record(0, 0, &[]), Delivery::Duplicate);
        assert_eq!((group.distinct, group.corrupt), (4, 0));
    }

    #[test]
    fn a_message_that_was_not_published_is_corrupt() {
        let mut group = Group::new(1, 10, 20);
        let rest: Vec<u8> = filler(20).skip(MIN_PAYLOAD).collect();
        for (publisher, sequence, rest) in [(1, 0, &rest[..]), (0, 10, &rest), (0, 0, &rest[1..]), (0, 0, &[0; 4])] {
            assert_eq!(group.record(publisher, sequence, rest), Delivery::Corrupt);
        }
        assert_eq!(group.record(0, 0, &rest), Delivery::First);
        assert_eq!((group.distinct, group.corrupt), (1, 4));
    }
}
