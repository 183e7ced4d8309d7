//! What a shard is given when it is made. Every function of the shard may read it; nothing changes it afterwards.

use std::{hash::BuildHasher, sync::Arc};

use crate::{
    ids::{Actor, Principal, ShardId, SpaceId},
    limits::{Limits, PROPERTY_BYTES, TOPIC_BYTES},
    protocol::topic::HashKey,
    session::{ConnectOptions, Outbound, SessionBug},
    shard::connection::Connection,
    state::{catalog::Credential, injected_bug::InjectedBug, persistent_sessions::SessionLimits},
};

/// Fixed header, length of the topic and packet identifier of a PUBLISH, in bytes.
const PUBLISH_OVERHEAD: usize = 5 + 2 + 2;
/// What MQTT 5 can add to that: the properties and their length.
const PROPERTY_OVERHEAD: usize = 4 + PROPERTY_BYTES;

#[derive(Debug)]
pub(super) struct ShardSettings {
    pub(super) id: ShardId,
    pub(super) limits: Limits,
    /// Random, so that clients cannot choose topics that collide.
    pub(super) hash: HashKey,
    /// Where a drain sends MQTT 5 clients.
    pub(super) server_reference: Option<Arc<str>>,
    pub(super) injected_bug: InjectedBug<SessionBug>,
}

impl ShardSettings {
    pub(super) fn new(id: ShardId, limits: Limits, hash: HashKey) -> Self {
        Self {
            id,
            limits,
            hash,
            server_reference: None,
            injected_bug: InjectedBug::default(),
        }
    }

    /// The bounds that a claim brings for a persistent session.
    pub(super) fn session_limits(&self) -> SessionLimits {
        SessionLimits::of(&self.limits)
    }

    /// `is_finalized`, here and below: the cluster has reached feature level 7.
    #[inline]
    pub(super) fn max_payload(&self, space: &SpaceId, is_finalized: bool) -> usize {
        match (space, self.limits.broker_max_payload) {
            (SpaceId::Broker(_), Some(max)) if is_finalized => max,
            _ => self.limits.max_payload,
        }
    }

    /// The largest packet that is read.
    #[inline]
    pub(super) fn max_packet(&self, space: &SpaceId, is_finalized: bool, is_mqtt5: bool) -> usize {
        let properties = if is_mqtt5 { PROPERTY_OVERHEAD } else { 0 };
        PUBLISH_OVERHEAD + TOPIC_BYTES + properties + self.max_payload(space, is_finalized)
    }

    /// Whether a QoS 0 message is dropped for a client above its soft bound. A burst is no backlog until the socket has refused it,
    /// and a few of the largest messages are none either. Both allowances end well before a limit would close a client.
    pub(super) fn drops_qos0(
        &self,
        (outbound, is_blocked): (&Outbound, bool),
        space: &SpaceId,
        unread_on_node: usize,
    ) -> bool {
        const LARGEST_MESSAGES: usize = 4;
        let limits = &self.limits;
        let backlog = limits.soft_bytes + LARGEST_MESSAGES * self.max_payload(space, true);
        let max_bytes = match is_blocked || outbound.waiting() > 0 {
            true => backlog,
            false => backlog.max(limits.hard_bytes / 4),
        };
        outbound.bytes() > max_bytes.min(limits.hard_bytes / 2)
            || outbound.waiting() > limits.hard_messages / 4
            || unread_on_node > limits.unread_bytes / 4
    }

    /// Every node scans the subscriptions of a persistent session at each change, so that keeps the lower limit.
    pub(super) fn max_subscriptions(&self, connection: &Connection) -> usize {
        match self.limits.user_subscriptions {
            Some(max) if connection.key.principal.is_user() && connection.persistent.is_none() => {
                max
            }
            _ => self.limits.max_subscriptions,
        }
    }

    /// The send window of a client that does not have the default one.
    pub(super) fn backend_window(&self, principal: &Principal, is_finalized: bool) -> Option<u16> {
        let window = self.limits.backend_send_window?;
        match principal.actor {
            Actor::Device(_) => None,
            _ if is_finalized => Some(window),
            _ => Some(window.min(self.limits.send_window)),
        }
    }

    /// The limit on a client's incomplete QoS 2 messages, unless only its send window applies.
    pub(super) fn qos_2_window(
        &self,
        principal: &Principal,
        options: &ConnectOptions,
    ) -> Option<u8> {
        let is_overridden =
            self.limits.is_backend_window_explicit && !matches!(principal.actor, Actor::Device(_));
        (!options.is_mqtt5() && !is_overridden).then_some(self.limits.qos_2_window)
    }

    /// A hash by which a connection remembers its credential.
    pub(super) fn hash_credential(&self, credential: &Credential) -> u32 {
        self.hash.hash_one(credential) as u32
    }

    /// The three bits of a topic in a Bloom filter of 64; see [`super::paths`].
    pub(super) fn topic_bits(&self, topic: &str) -> u64 {
        let hash = self.hash.hash(topic.as_bytes());
        (1 << (hash & 63)) | (1 << ((hash >> 6) & 63)) | (1 << (hash >> 58))
    }
}
