//! How a spool is divided into partitions, and which partition takes a record.

use serde::{Deserialize, Serialize};

use crate::state::spools::{Block, PartitionId, SpoolId, SpoolRecord};

/// The high bits of an offset name its generation and partition, so offsets, and the IDs made of them, are unique in a spool.
const OFFSET_BITS: u32 = 48;
const NUMBER_BITS: u32 = 5;
/// Serial numbers recur after this many generations.
const SERIALS: u32 = 511;

/// One division of a spool: a serial number, and in the low byte the number of partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Generation(pub u32);

/// The records of a block that one partition takes.
#[derive(Debug)]
pub(crate) struct BlockPart {
    pub partition: PartitionId,
    pub block: Block,
    /// Their indexes in the whole block.
    pub records: Vec<u32>,
}

impl Generation {
    /// The one partition that every spool has in the metadata log.
    pub const UNDIVIDED: Self = Self(0);
    pub(crate) const MAX_PARTITIONS: u16 = 1 << NUMBER_BITS;

    /// `partitions` is 1 to [`Self::MAX_PARTITIONS`].
    pub fn new(serial: u32, partitions: u16) -> Self {
        Self((serial % SERIALS + 1) << 8 | u32::from(partitions))
    }

    pub(crate) fn serial(self) -> u32 {
        self.0 >> 8
    }

    pub fn partitions(self) -> u16 {
        u16::from(self.0 as u8).max(1)
    }

    pub fn ids(self, spool: SpoolId) -> impl Iterator<Item = PartitionId> {
        (0..self.partitions()).map(move |number| self.id(spool, number))
    }

    pub(crate) fn partition_of(self, spool: SpoolId, key: u64) -> PartitionId {
        self.id(spool, (key % u64::from(self.partitions())) as u16)
    }

    /// Divides a block by the keys of its records, and keeps their order.
    pub(crate) fn split(self, spool: SpoolId, block: &Block) -> Vec<BlockPart> {
        let part = |partition, data, records: Vec<u32>| BlockPart {
            partition,
            block: Block {
                data,
                records: records.len() as u32,
                time: block.time,
            },
            records,
        };
        if block.records == 1 {
            // A large record is a block of its own, whose memory spools share.
            let partition = self.partition_of(spool, key_of(spool, &block.data));
            return vec![part(partition, block.data.clone(), vec![0])];
        }
        let mut parts = vec![(Vec::new(), Vec::new()); self.partitions().into()];
        let (mut rest, mut index) = (&*block.data, 0);
        while let Some((record, after)) = SpoolRecord::split(rest) {
            let number = self.partition_of(spool, key_of(spool, record)).number;
            let (data, records) = &mut parts[usize::from(number)];
            data.extend_from_slice(record);
            records.push(index);
            (rest, index) = (after, index + 1);
        }
        let parts = self
            .ids(spool)
            .zip(parts)
            .filter(|(_, (_, records))| !records.is_empty());
        parts
            .map(|(id, (data, records))| part(id, data.into(), records))
            .collect()
    }

    fn id(self, spool: SpoolId, number: u16) -> PartitionId {
        PartitionId {
            spool,
            generation: self.0,
            number,
        }
    }
}

impl PartitionId {
    pub fn generation(self) -> Generation {
        Generation(self.generation)
    }

    pub fn first_offset(self) -> u64 {
        u64::from(self.generation().serial() << NUMBER_BITS | u32::from(self.number)) << OFFSET_BITS
    }

    pub fn has_offset(self, offset: u64) -> bool {
        offset >> OFFSET_BITS == self.first_offset() >> OFFSET_BITS
    }
}

/// The key hash of an encoded record. It follows the length in those of integrations, and the time in those of groups.
fn key_of(spool: SpoolId, record: &[u8]) -> u64 {
    let at = if spool.is_of_integration() { 4 } else { 13 };
    let bytes = record.get(at..).and_then(|rest| rest.first_chunk());
    bytes.map_or(0, |bytes| u64::from_le_bytes(*bytes))
}
