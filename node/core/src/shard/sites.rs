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
        reason::CloseReason,
        topic::TopicName,
    },
    session::Site,
    shard::{LoginWill, Shard, connection::Phase},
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
        (self.state_topic(slot)).is_some_and(|topic| self.may_publish_state(slot, topic))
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

    pub(super) fn site_mut(&mut self, slot: u32) -> Option<&mut Site> {
        let writer = &mut self.connections.get_mut(slot)?.outbound.writer;
        writer.mqtt5()?.site.as_deref_mut()
    }

    /// Closes a bridge that would get another response to its offer now, since only a CONNECT negotiates origins.
    pub(super) fn renegotiate_origins(&mut self, now: Moment, slot: u32) {
        let Some(connection) = self
            .connections
            .get(slot)
            .filter(|one| one.phase == Phase::Live)
        else {
            return;
        };
        let (key, options) = (&connection.key, connection.outbound.writer.options());
        if !options.is_some_and(|options| options.offers_origins) {
            return;
        }
        let topic = TopicName::new(&origin::state_topic(&key.client_id.0));
        let is_allowed = self.takes_origins(key)
            && !self.access.is_anonymous(slot)
            && topic.is_ok_and(|topic| self.may_publish_state(slot, topic.as_str()));
        match (self.is_site(slot), is_allowed) {
            (true, false) => self.close(now, slot, CloseReason::AuthRevoked),
            (false, true) => _ = self.close_in_order(now, slot, CloseReason::Rebalance),
            _ => {}
        }
    }

    fn may_publish_state(&self, slot: u32, topic: &str) -> bool {
        let flags = PacketFlags::publish(QoS::AtLeastOnce, true);
        let principal = self.principal(slot);
        principal.is_some_and(|one| !one.is_user() || self.access.may_publish(slot, topic, flags))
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
