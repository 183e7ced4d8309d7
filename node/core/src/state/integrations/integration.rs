//! One integration and its settings. All structs are stored by the position of their fields.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    ids::{FolderId, LogPosition, ResourceId, SpaceId},
    protocol::topic::TopicFilter,
    state::{
        integrations::Health,
        spools::{AtLimit, SpoolId},
    },
    time::WallTime,
};

/// The bit of [`Integration::version`] that marks a pause by a restore. No log position has it, and every release compares
/// versions only for equality, so a restore can set it at any feature level.
const PAUSED_BY_RESTORE: u64 = 1 << 63;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Integration {
    pub id: ResourceId,
    pub space: SpaceId,
    /// Its backlog; see also [`SpoolId::dead_letters`].
    pub spool: SpoolId,
    pub created_at: WallTime,
    /// Where its settings changed last. An update names it, so that two never mix.
    pub version: LogPosition,
    pub is_paused: bool,
    /// The stream, if this runs the export with the same ID. Its settings then follow a [`StreamConnection`].
    pub stream: Option<Arc<str>>,
    pub settings: IntegrationSettings,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IntegrationSettings {
    /// Unique in its space, except for that of an export.
    pub name: Arc<str>,
    pub description: Arc<str>,
    /// Over canonical topics. In a registry, `#` is all topics of the registry and its devices.
    pub filters: Vec<TopicFilter>,
    /// Whether it gets connect and disconnect events.
    pub takes_events: bool,
    pub target: EncodedTarget,
    /// An admin of all folders set the target, so it may be at any private address.
    pub is_trusted: bool,
    /// At least 1.
    pub batch_size: u32,
    /// How long a batch waits to be filled.
    pub batch_cutoff_ms: u32,
    /// After so many retries a batch becomes dead letters. `None`: no limit.
    pub retry_attempts: Option<u32>,
    /// `None`: exponential backoff.
    pub retry_interval_ms: Option<u32>,
    /// `limits.spool_bytes` applies too.
    pub backlog_bytes: Option<u64>,
    pub at_limit: AtLimit,
}

/// A `mainstay.v1.Target` with its secrets, and the transform. Protobuf, so that targets can gain fields.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncodedTarget(pub Bytes);

/// The Kafka cluster for the exports of a folder that name this database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamConnection {
    pub id: ResourceId,
    pub folder: FolderId,
    pub database: Arc<str>,
    pub created_at: WallTime,
    /// Each export replaces the name and the filters.
    pub settings: IntegrationSettings,
}

impl Integration {
    /// Whether it runs an export whose database has no stream connection, and so only collects.
    pub fn lacks_connection(&self) -> bool {
        self.stream.is_some() && self.settings.target.is_empty()
    }

    /// Whether it is a bridge that fails for lack of a connection, and so not because of a message.
    pub fn is_link_down(&self, health: &Health) -> bool {
        let error = health.last_error.as_ref().filter(|_| health.is_failing);
        error.is_some_and(|(_, error)| self.is_link_error(error))
    }

    pub(crate) fn is_link_error(&self, error: &str) -> bool {
        let starts = [
            Health::CANNOT_CONNECT,
            Health::CONNECTION_LOST,
            Health::NO_RESPONSE,
        ];
        self.settings.target.is_bridge() && starts.iter().any(|start| error.starts_with(start))
    }

    /// Whether it ran in the backup that the cluster was restored from, and nobody has resumed or paused it since.
    pub fn is_paused_by_restore(&self) -> bool {
        self.version.0 & PAUSED_BY_RESTORE != 0
    }

    pub(in crate::state) fn paused_by_restore(&self) -> Self {
        Self {
            version: LogPosition(self.version.0 | PAUSED_BY_RESTORE),
            is_paused: true,
            ..self.clone()
        }
    }

    /// The version after an edit at `position` that keeps a pause by a restore.
    pub(in crate::state) fn version_at(&self, position: LogPosition) -> LogPosition {
        LogPosition(position.0 | (self.version.0 & PAUSED_BY_RESTORE))
    }

    /// Whether it takes the messages of a canonical topic.
    pub fn takes(&self, topic: &str) -> bool {
        let mut filters = self.settings.filters.iter();
        if matches!(self.space, SpaceId::Broker(_)) {
            return filters.any(|filter| filter.matches(topic));
        }
        let is_exported = || matches!(topic.split('/').nth(2), Some("events" | "commands"));
        // `#` stands for the messages of clients; presence needs a filter of its own.
        let is_all =
            |filter: &TopicFilter| filter.as_str() == "#" && !topic.starts_with("$presence/");
        !topic.starts_with("$monitoring/")
            && (self.stream.is_none() || is_exported())
            && filters.any(|filter| is_all(filter) || filter.matches(topic))
    }
}

impl IntegrationSettings {
    /// Forwards every message at once, and retries without limit.
    pub fn new(name: &str, filters: Vec<TopicFilter>, target: EncodedTarget) -> Self {
        Self {
            name: name.into(),
            description: "".into(),
            filters,
            takes_events: false,
            target,
            is_trusted: false,
            batch_size: 1,
            batch_cutoff_ms: 0,
            retry_attempts: None,
            retry_interval_ms: None,
            backlog_bytes: None,
            at_limit: AtLimit::DropOldest,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let filters = self.filters.iter().map(|filter| filter.as_str().len() + 4);
        self.name.len() + self.description.len() + self.target.0.len() + filters.sum::<usize>()
    }
}

impl EncodedTarget {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether it is an MQTT bridge: field 4 of the `oneof` that is all of a `Target`.
    pub fn is_bridge(&self) -> bool {
        self.0.first() == Some(&(4 << 3 | 2))
    }

    /// Whether it publishes in the integration's own space: field 5.
    pub fn republishes(&self) -> bool {
        self.0.first() == Some(&(5 << 3 | 2))
    }

    /// Whether the expiry of messages applies. The other targets are archives.
    pub fn has_subscribers(&self) -> bool {
        self.is_bridge() || self.republishes()
    }
}

impl fmt::Debug for EncodedTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EncodedTarget").finish_non_exhaustive()
    }
}
