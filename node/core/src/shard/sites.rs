//! Connections of the bridges of other Mainstays, which date their messages; see [`crate::protocol::origin`].
//!
//! Only a login that may publish its bridge's state can be a site. That state becomes `0` however the connection ends.

use std::time::Duration;

use bytes::Bytes;
use sha2::{Digest, Sha256};

use crate::{
    ids::{Actor, SessionKey, SpaceId},
    protocol::{
        codec::QoS,
        origin::{self, Response, SiteOrigin},
    },
    shard::{LoginWill, Shard},
    state::catalog::{Credential, PacketFlags},
    time::Moment,
};

/// A later time would distort the start of every reader of a stream.
const MAX_AHEAD: Duration = Duration::from_mins(5);

impl Shard {
    /// The will of a connection that offers origins, if it may be a site. Its permission is checked like that of any will.
    pub(super) fn site_will(&self, key: &SessionKey, credential: Credential) -> Option<LoginWill> {
        (self.takes_origins(key) && credential != Credential::Anonymous).then(|| LoginWill {
            topic: origin::state_topic(&key.client_id.0),
            body: Bytes::from_static(b"0").into(),
            qos: QoS::AtLeastOnce,
            retain: true,
            delay_secs: 0,
        })
    }

    /// What the CONNACK says about an offer of origins.
    pub(super) fn origin_response(&self, now: Moment, slot: u32) -> Option<Response> {
        let connection = self.connections.get(slot)?;
        if self.is_site(slot) {
            return Some(Response::Accepted(self.cluster.wall_clock.read(now)));
        }
        let is_offered = connection.outbound.writer.options()?.offers_origins;
        (is_offered && self.takes_origins(&connection.key)).then_some(Response::Denied)
    }

    #[inline]
    pub(super) fn is_site(&self, slot: u32) -> bool {
        self.state_topic(slot).is_some()
    }

    /// Whether the present rules of a site still allow its state.
    pub(super) fn may_date_messages(&self, slot: u32) -> bool {
        let flags = PacketFlags::publish(QoS::AtLeastOnce, true);
        let site = self.principal(slot).zip(self.state_topic(slot));
        site.is_some_and(|(principal, topic)| {
            !principal.is_user() || self.access.may_publish(slot, topic, flags)
        })
    }

    /// Reads the origin of a site's message, and binds it to that site. Also returns whether its time was too far ahead.
    pub(super) fn read_origin(
        &self,
        now: Moment,
        slot: u32,
        text: &str,
    ) -> Option<(SiteOrigin, bool)> {
        let mut origin = SiteOrigin::parse(text).filter(|origin| origin.at.0 >= 0)?;
        origin.source = bound_source(&self.connections.get(slot)?.key, origin.source);
        let arrival = self.cluster.wall_clock.read(now);
        let is_future = origin.at.since(arrival) > MAX_AHEAD;
        if is_future {
            origin.at = arrival;
        }
        Some((origin, is_future))
    }

    fn takes_origins(&self, key: &SessionKey) -> bool {
        self.cluster.has_level_11() && matches!(key.principal.space, SpaceId::Broker(_))
    }

    fn state_topic(&self, slot: u32) -> Option<&str> {
        self.connections.get(slot)?.outbound.writer.state_topic()
    }
}

/// Never 0. The hash is cryptographic, since a site chooses its input and must not find another site's result.
fn bound_source(bridge: &SessionKey, source: u64) -> u64 {
    let login = match &bridge.principal.actor {
        Actor::User(id) => id.as_str(),
        _ => "",
    };
    let hash = Sha256::new()
        .chain_update(source.to_le_bytes())
        .chain_update(login)
        .chain_update([0])
        .chain_update(&*bridge.client_id.0)
        .finalize();
    hash.first_chunk()
        .map_or(1, |bytes| u64::from_le_bytes(*bytes).max(1))
}
