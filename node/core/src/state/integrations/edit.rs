//! The changes of integrations that the API proposes.

use std::{ops::Range, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{FolderId, LogPosition, ResourceId, SpaceId},
    protocol::topic::TopicFilter,
    state::{
        integrations::{IntegrationSettings, RemoteOrigins, StreamConnection},
        spools::{Block, PartitionId},
    },
};

/// New variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IntegrationEdit {
    /// One with the same ID, space and name is left as it is.
    Create {
        id: ResourceId,
        space: SpaceId,
        settings: IntegrationSettings,
    },
    /// Not for the integration of an export, nor is `Delete`.
    Update {
        id: ResourceId,
        /// The version that was read.
        expected: LogPosition,
        settings: IntegrationSettings,
    },
    SetPaused {
        id: ResourceId,
        is_paused: bool,
    },
    /// Drops its backlog and its dead letters.
    Delete {
        id: ResourceId,
    },
    PurgeDeadLetters {
        id: ResourceId,
        offsets: Vec<Range<u64>>,
    },
    /// Moves dead letters to the end of the backlog. Apply reads no chunk, so `records` has them as they are stored.
    /// Stale if one of them is gone.
    ReplayDeadLetters {
        id: ResourceId,
        offsets: Vec<Range<u64>>,
        records: Block,
    },
    /// Creates or replaces the connection for its folder and database.
    SetConnection(StreamConnection),
    /// Deletes the integrations of its exports too.
    DeleteConnection {
        folder: FolderId,
        database: Arc<str>,
    },
    /// Moves messages of the backlog to the dead letters, as `ReplayDeadLetters` moves them back. From feature level 8.
    SkipMessages {
        id: ResourceId,
        offsets: Vec<Range<u64>>,
        records: Block,
    },
    /// The forwarding node tells which protocol a bridge has logged in with. From feature level 8.
    SetProtocol {
        id: ResourceId,
        protocol: Arc<str>,
    },
    /// The forwarding node tells how many more rows the target's table has skipped. From feature level 11.
    CountSkippedRows {
        id: ResourceId,
        rows: u64,
    },
    /// The forwarding node tells how many more messages have reached no subscriber because they had expired. From feature level 11.
    CountExpired {
        id: ResourceId,
        messages: u64,
        partition: PartitionId,
        /// Unsent messages leave the backlog here, so that the report that follows does not count them as delivered.
        unsent: Vec<Range<u64>>,
        /// A replay, and the filtered and unsent messages of that report. Otherwise it would show them as dropped in between.
        replayed: Option<(LogPosition, u64)>,
    },
    /// The forwarding node tells what the last login of a bridge has agreed on. From feature level 11.
    SetOrigins {
        id: ResourceId,
        origins: RemoteOrigins,
    },
    /// Has a bridge send the present retained messages again. From feature level 11.
    SendRetained {
        id: ResourceId,
    },
    /// The forwarding node has the next retained messages copied into the backlog of a bridge. From feature level 11.
    CopyRetained {
        id: ResourceId,
        /// The version whose target has the filters `inbound`, which apply cannot decode.
        expected: LogPosition,
        inbound: Vec<TopicFilter>,
    },
}

impl IntegrationEdit {
    /// About how many bytes it takes in an entry.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Create { settings, .. } | Self::Update { settings, .. } => settings.bytes(),
            Self::SetConnection(connection) => {
                connection.database.len() + connection.settings.bytes()
            }
            Self::PurgeDeadLetters { offsets, .. } => offsets.len() * 20,
            Self::ReplayDeadLetters {
                offsets, records, ..
            }
            | Self::SkipMessages {
                offsets, records, ..
            } => offsets.len() * 20 + records.data.len(),
            Self::SetProtocol { protocol, .. } => protocol.len(),
            Self::CountExpired { unsent, .. } => unsent.len() * 20,
            Self::SetOrigins { origins, .. } => match origins {
                RemoteOrigins::Denied { state_topic } => state_topic.len(),
                RemoteOrigins::Unsupported | RemoteOrigins::Accepted { .. } => 0,
            },
            Self::CopyRetained { inbound, .. } => {
                inbound.iter().map(|filter| filter.as_str().len() + 4).sum()
            }
            Self::SetPaused { .. }
            | Self::SendRetained { .. }
            | Self::Delete { .. }
            | Self::DeleteConnection { .. }
            | Self::CountSkippedRows { .. } => 0,
        }
    }

    /// An update or a skip is not refused on full disks: it may be what lets a backlog drain.
    pub fn grows(&self) -> bool {
        matches!(
            self,
            Self::Create { .. } | Self::ReplayDeadLetters { .. } | Self::CopyRetained { .. }
        )
    }
}
