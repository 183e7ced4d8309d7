//! Chooses the records that may be sent to a partition together without risking their order.
//!
//! Kafka stores a batch completely or not at all. But krafka halves one that exceeds the topic's size limit, twice at
//! most, and still sends the later parts if an earlier one fails. A producer may lack the permission to read that limit.
//! So a batch grows only as far as each of its parts is a single record, or no larger than a batch that was accepted.

/// How often krafka halves a batch.
const SPLITS: u32 = 2;
/// The bytes that a record's position and time can add to its size in a batch.
pub(super) const MAX_DELTA_BYTES: usize = 6;

/// The sizes of a partition's next records.
#[derive(Debug)]
pub(super) struct Batch {
    /// The largest batch that the topic is known to accept.
    accepted: usize,
    sizes: Vec<usize>,
    bytes: usize,
    is_closed: bool,
}

impl Batch {
    pub(super) fn new(accepted: usize) -> Self {
        Self {
            accepted,
            sizes: Vec::new(),
            bytes: 0,
            is_closed: false,
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    /// Returns whether the record was added. One that may be too large is sent alone, so that it fails alone.
    pub(super) fn push(&mut self, size: usize) -> bool {
        let may_be_too_large = size > self.accepted;
        let is_added = !self.is_closed && (self.sizes.is_empty() || !may_be_too_large);
        if is_added {
            self.sizes.push(size);
            self.bytes += size;
        }
        self.is_closed |= may_be_too_large || self.bytes >> SPLITS >= self.accepted;
        is_added
    }

    /// The sizes of the records to send: the first ones, and at least one.
    pub(super) fn safe_prefix(&self) -> &[usize] {
        let mut count = self.sizes.len();
        while !self.is_safe(&self.sizes[..count], SPLITS) {
            count -= count.div_ceil(8);
        }
        &self.sizes[..count]
    }

    fn is_safe(&self, sizes: &[usize], splits: u32) -> bool {
        let (head, tail) = sizes.split_at(sizes.len() / 2);
        sizes.len() <= 1
            || sizes
                .iter()
                .map(|size| size + MAX_DELTA_BYTES)
                .sum::<usize>()
                <= self.accepted
            || splits > 0 && self.is_safe(head, splits - 1) && self.is_safe(tail, splits - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(accepted: usize, sizes: &[usize]) -> Vec<usize> {
        let mut batch = Batch::new(accepted);
        for &size in sizes {
            batch.push(size);
        }
        batch.safe_prefix().to_vec()
    }

    #[test]
    fn a_record_larger_than_any_accepted_batch_is_sent_alone() {
        assert_eq!(next(0, &[100, 100]), [100]);
        assert_eq!(next(1_000, &[100, 100, 1_001, 100]), [100, 100]);
        assert_eq!(next(1_000, &[1_001, 100]), [1_001]);
    }

    #[test]
    fn no_quarter_of_several_records_exceeds_an_accepted_batch() {
        // All eight would have the two large records in their first quarter.
        assert_eq!(next(1_000, &[900, 900, 10, 10, 10, 10, 10, 10]).len(), 7);
        assert_eq!(next(1_000, &[900; 8]).len(), 4);
    }

    #[test]
    fn batches_reach_their_full_size_within_a_few_requests() {
        let mut accepted = 0;
        for _ in 0..8 {
            accepted = next(accepted, &[100; 1_000]).iter().sum();
        }
        assert_eq!(accepted, 100 * 1_000);
    }
}
