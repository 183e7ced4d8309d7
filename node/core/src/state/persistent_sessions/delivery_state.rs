//! What few sessions need beside their queue, from feature level 10 on: restarted packet identifiers, a message that the client
//! does not acknowledge, retained messages that wait for space, and checksums of unreleased QoS 2 messages.
//!
//! It is a table of its own, so that the other sessions pay nothing for it.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{
    protocol::{
        codec::PacketId,
        topic::{TopicFilter, TopicName},
    },
    state::persistent_sessions::PacketIds,
};

/// Stored by the position of its fields, as the types in it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryState {
    pub(super) packet_ids: PacketIds,
    pub(super) oldest: Option<Unacknowledged>,
    /// At most one for each subscription.
    pub(super) retained: Vec<RetainedScan>,
    /// Topics whose new values were queued as live messages since the last scan and the connection began.
    pub(super) queued_live: OrdSet<TopicName>,
    /// That of each message in `PersistentSession::received`, unless it is from before this level.
    pub(super) checksums: OrdMap<PacketId, u64>,
}

/// The first message of a queue, which was sent and is not acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unacknowledged {
    pub position: u64,
    /// How many connections have ended since it was sent.
    pub connections: u32,
    /// How many later messages the client has acknowledged.
    pub later_messages: u64,
}

/// How far the retained messages of a subscription have been queued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RetainedScan {
    pub(crate) asked: TopicFilter,
    /// How many of the subscription's canonical filters are done. Its aliases follow them.
    pub(crate) filters: usize,
    /// The last alias that is done.
    pub(crate) alias: Option<Arc<str>>,
    /// The last topic of the next filter, or of the alias that is named with it.
    pub(crate) topic: Option<(Option<Arc<str>>, TopicName)>,
}

impl RetainedScan {
    pub(crate) fn new(asked: TopicFilter) -> Self {
        Self {
            asked,
            filters: 0,
            alias: None,
            topic: None,
        }
    }
}
