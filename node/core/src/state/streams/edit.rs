//! The changes of streams and replays that nodes propose, from feature level 9 on.

use std::{ops::Range, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{LogPosition, ResourceId, SpaceId},
    protocol::topic::TopicFilter,
    state::{
        spools::{Block, SpoolId},
        streams::{StreamRange, StreamSettings},
    },
    time::WallTime,
};

/// New variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamEdit {
    Create {
        space: SpaceId,
        name: Arc<str>,
        settings: StreamSettings,
    },
    /// Lower limits drop messages at once.
    Update {
        space: SpaceId,
        name: Arc<str>,
        /// The version that was read.
        expected: LogPosition,
        settings: StreamSettings,
    },
    Delete {
        space: SpaceId,
        name: Arc<str>,
    },
    /// Stale if the stream is gone, or the integration has a running replay.
    StartReplay {
        integration: ResourceId,
        stream: SpoolId,
        filter: Option<TopicFilter>,
        range: StreamRange,
    },
    /// Stops a running replay, or forgets one that has ended.
    CancelReplay {
        integration: ResourceId,
    },
    /// Stale unless it continues the replay exactly, so any node may propose it, and repeat it.
    ContinueReplay(ReplayBatch),
    /// `StartReplay` of a range that begins at a time. From feature level 10 on, as all that follow.
    StartReplaySince {
        integration: ResourceId,
        stream: SpoolId,
        filter: Option<TopicFilter>,
        range: StreamRange,
        since: WallTime,
    },
    /// Moves the stored positions of a login with this name, or creates one. Without an offset, it deletes them.
    SetPosition {
        stream: SpoolId,
        login: ResourceId,
        name: Arc<str>,
        offset: Option<u64>,
    },
    /// `SetPosition` by a time. From feature level 11 on.
    SetPositionSince {
        stream: SpoolId,
        login: ResourceId,
        name: Arc<str>,
        offset: u64,
        since: WallTime,
    },
}

/// Apply reads no chunk, so a batch has the records that it adds to the backlog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayBatch {
    pub backlog: SpoolId,
    pub replay: LogPosition,
    /// The offsets of the stream that it covers.
    pub offsets: Range<u64>,
    /// How many of those the stream had, and how many it had lost.
    pub scanned: u64,
    pub missed: u64,
    pub records: Block,
}

impl StreamEdit {
    /// About how many bytes it takes in an entry.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Create { settings, .. } | Self::Update { settings, .. } => settings.bytes(),
            Self::SetPosition { name, .. } | Self::SetPositionSince { name, .. } => name.len(),
            Self::StartReplay { filter, .. } | Self::StartReplaySince { filter, .. } => {
                filter.as_ref().map_or(0, |one| one.as_str().len())
            }
            Self::ContinueReplay(batch) => batch.records.data.len(),
            Self::Delete { .. } | Self::CancelReplay { .. } => 0,
        }
    }

    /// An update is not refused on full disks: a lower limit frees space.
    pub fn grows(&self) -> bool {
        matches!(
            self,
            Self::Create { .. }
                | Self::StartReplay { .. }
                | Self::StartReplaySince { .. }
                | Self::ContinueReplay(_)
        )
    }
}
