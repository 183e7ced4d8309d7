//! What metadata apply does to the store of a data group, until that store has it.

use std::ops::Range;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{
    ids::{FolderId, Incarnation, Index, SpaceId},
    state::spools::{Block, ChunkInfo, PartitionId, SpoolLimits, SpoolLogin},
};

/// The memory that a command takes beside its records and ranges.
const COMMAND_OVERHEAD: usize = 192;

/// New variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relayed {
    Limits(SpoolLimits),
    NodeUp(Incarnation),
    /// Fences its appends, so that none follows the wills of its clients.
    NodeDown(Incarnation),
    /// Creates the partition if it is new.
    SetPolicy(PartitionId, PartitionPolicy),
    /// It gets no more records.
    Close(PartitionId),
    Remove(PartitionId),
    /// Wills, presence changes, events and replayed dead letters.
    Append(PartitionId, Block),
    /// Progress of an integration. `dead` of these records are dead letters now, and `filtered` had no result.
    Complete {
        partition: PartitionId,
        done: Vec<Range<u64>>,
        dead: u64,
        filtered: u64,
    },
    /// Drops the records of a chunk that no replica can read.
    SkipChunk(ChunkInfo),
    /// The leader reports at once.
    Report,
    /// The marker at this index of the metadata log. It ends its entry, so the state after that entry is a consistent cut.
    Marker(Index),
    /// Direct entries of this incarnation are ignored from here on, unless their proposer knew of this command. From feature level 9 on.
    Fence(Incarnation),
}

/// What a store must know of a partition to enforce the limits. Stored by the position of its fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionPolicy {
    pub space: SpaceId,
    pub tenant: Option<FolderId>,
    pub login: SpoolLogin,
    /// Whether it holds publishers when it is full.
    pub holds: bool,
    pub max_bytes: Option<u64>,
}

/// Commands by their offset, which makes each apply exactly once. A clone is O(1).
#[derive(Clone, Debug, Default)]
pub struct Relay {
    commands: OrdMap<u64, Relayed>,
    end: u64,
    bytes: usize,
}

impl Relayed {
    /// About how many bytes it takes, in memory and in an entry.
    pub fn bytes(&self) -> usize {
        COMMAND_OVERHEAD
            + match self {
                Self::Append(_, block) => block.data.len(),
                Self::Complete { done, .. } => done.len() * 20,
                _ => 0,
            }
    }
}

impl Relay {
    /// Records that a group has not taken stay in the memory of every node. Above this, for all groups together,
    /// further ones are dropped and counted.
    pub(crate) const MAX_BYTES: usize = 256 * 1024 * 1024;

    pub(super) fn starting_at(first: u64) -> Self {
        Self {
            end: first,
            ..Self::default()
        }
    }

    /// The store has reported all commands below this offset as applied.
    pub fn first(&self) -> u64 {
        self.end - self.commands.len() as u64
    }

    /// The offset that the next command gets.
    pub fn end(&self) -> u64 {
        self.end
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn iter_from(&self, offset: u64) -> impl Iterator<Item = &Relayed> {
        self.commands.range(offset..).map(|(_, command)| command)
    }

    pub(crate) fn push(&mut self, command: Relayed) {
        self.bytes += command.bytes();
        self.commands.insert(self.end, command);
        self.end += 1;
    }

    /// Removes the commands below this offset.
    pub fn trim(&mut self, applied: u64) {
        for offset in self.first()..applied.min(self.end) {
            self.bytes -= self
                .commands
                .remove(&offset)
                .map_or(0, |command| command.bytes());
        }
    }
}
