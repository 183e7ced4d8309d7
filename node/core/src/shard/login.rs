//! Takes a connection over, claims its session in the log, and accepts or refuses the client.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use crate::{
    cluster::shard_messages::{ConnectArrival, ControlRequest, LoginClaim, ResumedSession},
    ids::{ClientId, ConnId, Epoch, Principal, SessionKey},
    limits::PROPERTY_BYTES,
    protocol::{
        body::{Body, BodyRef},
        codec::{Kind, PropertyId, QoS, Will},
        reason::CloseReason,
        topic::TopicName,
    },
    session::{Acceptance, ConnectOptions, ControlPacket, Outbound, PublishRefusal, Site},
    shard::{
        ClientActivity, Shard,
        close_reasons::connect_refusal,
        connection::{ANY_SILENCE, Connection, Phase},
    },
    state::{
        catalog::{Credential, PacketFlags, SessionGrant},
        integrations::ClientPeer,
        replica::{Claim, ReleaseTerms, SessionExpiry, SessionRequest, SessionTerms, StoredWill},
    },
    time::{ClusterTime, Moment},
};

/// A client whose CONNECT was read and whose credential is valid.
#[derive(Clone, Debug)]
pub struct Login {
    pub principal: Principal,
    pub credential: Credential,
    /// Unique, if the client gave none.
    pub client_id: ClientId,
    /// Zero for none.
    pub keep_alive: Duration,
    pub will: Option<LoginWill>,
    /// Clean Session [MQTT-3.1.2-6]; in MQTT 5, Clean Start.
    pub is_clean: bool,
    /// The caller admits MQTT 5 and bridges only from feature level 7 on.
    pub options: ConnectOptions,
    /// The client's, for the events of integrations.
    pub address: Option<SocketAddr>,
    /// When its token expires.
    pub expires_at: Option<Moment>,
}

/// The will of a CONNECT, whose permissions are not checked yet.
#[derive(Clone, Debug)]
pub struct LoginWill {
    /// The topic as the client wrote it; a checked topic name.
    pub topic: String,
    pub body: Body,
    pub qos: QoS,
    pub retain: bool,
    pub delay_secs: u32,
}

impl From<&Will<'_>> for LoginWill {
    fn from(will: &Will<'_>) -> Self {
        Self {
            topic: will.topic.to_owned(),
            // Its expiry starts when it is published.
            body: BodyRef::new(will.payload, will.properties, &mut Vec::new())
                .to_body(ClusterTime(0), None),
            qos: will.qos,
            retain: will.retain,
            delay_secs: will.properties.number(PropertyId::WillDelay).unwrap_or(0),
        }
    }
}

impl Shard {
    /// Takes over a connection, with what its login grants to the session and the time when its CONNECT arrived. The CONNACK
    /// follows once the log has given it its session.
    ///
    /// # Errors
    /// The shard does not serve: the client gets [`connect_refusal`].
    pub fn handle_login(
        &mut self,
        now: Moment,
        login: Login,
        grant: Option<Arc<SessionGrant>>,
        arrival: Option<ConnectArrival>,
    ) -> Result<ConnId, CloseReason> {
        if self.cluster.is_draining() {
            return Err(CloseReason::Drain);
        }
        if !self.cluster.is_serving(now) {
            return Err(CloseReason::NoQuorum);
        }
        let options = login.options;
        let window = self
            .settings
            .backend_window(&login.principal, self.cluster.has_mqtt5());
        let session = self.session_request(now, &login, window);
        let window = window.unwrap_or(self.settings.limits.send_window);
        let mut outbound = Outbound::new(options, window.min(options.receive_maximum));
        if let Some(window) = self.settings.qos_2_window(&login.principal, &options) {
            outbound.unacked().limit_qos_2(window);
        }

        let mut keep_alive = login.keep_alive;
        if let (Some(mqtt5), Some(max)) =
            (outbound.writer.mqtt5(), self.settings.limits.max_keep_alive)
            && (keep_alive.is_zero() || keep_alive.as_secs() > max.into())
        {
            mqtt5.keep_alive = Some(max);
            keep_alive = Duration::from_secs(max.into());
        }
        // Zero turns it off (section 3.1.2.10); TCP's own keep-alive then finds a dead client.
        let max_silence_ms = match keep_alive {
            Duration::ZERO => ANY_SILENCE,
            asked => u32::try_from(asked.as_millis() * 3 / 2).unwrap_or(ANY_SILENCE),
        };

        let key = SessionKey {
            principal: login.principal,
            client_id: login.client_id,
        };
        let space = self.subscriptions.add_connection(key.principal.space);
        let credential = self.settings.hash_credential(&login.credential);
        let connection = Connection::new(
            key.clone(),
            credential,
            space,
            max_silence_ms,
            outbound,
            now,
        );
        if self.connections.is_empty() {
            self.schedule.last_tick = now;
        }
        let conn = self
            .connections
            .insert(connection)
            .in_shard(self.settings.id);
        self.access.insert(
            conn.slot,
            &key,
            (login.credential, login.expires_at),
            grant.clone(),
            self.cluster.catalog(),
        );
        self.counters.connections += 1;
        self.counters.packet_in((Kind::Connect as u8) << 4);

        let site_will = options
            .offers_origins
            .then(|| self.site_will(&key, login.credential))
            .flatten();
        let site_will =
            site_will.and_then(|will| self.check_will(conn.slot, &key.principal, &will).ok());
        if let (Some(will), Some(connection)) = (&site_will, self.connections.get_mut(conn.slot))
            && let Some(mqtt5) = connection.outbound.writer.mqtt5()
        {
            mqtt5.site = Some(Box::new(Site::new(will.topic.clone())));
        }
        let will = login.will.filter(|_| site_will.is_none()).and_then(|will| {
            self.check_will(conn.slot, &key.principal, &will)
                .map_err(|why| {
                    self.counters.denied_publish += 1;
                    let note = ClientActivity::WillDropped {
                        slot: conn.slot,
                        topic: will.topic,
                        why,
                    };
                    self.outbox.notes.push(note);
                })
                .ok()
        });
        let claim = Claim {
            key,
            conn,
            credential: login.credential,
            will: site_will.or(will),
            session,
        };
        let peer = ClientPeer {
            address: login.address,
            version: options.version,
        };
        self.request(ControlRequest::Login(Box::new(LoginClaim {
            claim,
            peer,
            grant,
            arrival,
        })));
        Ok(conn)
    }

    /// Whether a connection waits for its session.
    pub fn is_claiming(&self, slot: u32) -> bool {
        self.connections
            .get(slot)
            .is_some_and(|connection| connection.phase == Phase::Claiming)
    }

    /// `window`: the client's send window, if it is not the default.
    fn session_request(&self, now: Moment, login: &Login, window: Option<u16>) -> SessionRequest {
        let limits = self.settings.session_limits();
        let expiry = if login.options.is_mqtt5() {
            login
                .options
                .session_expiry
                .map_or(SessionExpiry::Unspecified, SessionExpiry::Seconds)
        } else if login.is_clean {
            return SessionRequest::Clean;
        } else if window.is_some() && self.cluster.has_mqtt5() {
            SessionExpiry::Limit
        } else {
            return SessionRequest::Persistent(limits);
        };
        SessionRequest::Negotiated(Box::new(SessionTerms {
            clean_start: login.is_clean,
            expiry,
            limits,
            window: window.unwrap_or(0),
            at: self.cluster.clock.read(now),
        }))
    }

    /// The will, if its owner may publish it and it is not too large.
    fn check_will(
        &mut self,
        slot: u32,
        principal: &Principal,
        will: &LoginWill,
    ) -> Result<Arc<StoredWill>, PublishRefusal> {
        let payload = will.body.payload.len();
        if payload
            > self
                .settings
                .max_payload(&principal.space, self.cluster.has_mqtt5())
        {
            return Err(PublishRefusal::PayloadTooLarge);
        }
        if will.body.bytes() - payload > PROPERTY_BYTES {
            return Err(PublishRefusal::PropertiesTooLarge);
        }
        let catalog = self.cluster.catalog();
        let permit =
            catalog.and_then(|catalog| self.last_publish.permit(principal, &will.topic, catalog));
        let flags = PacketFlags::publish(will.qos, will.retain);
        let permit = permit.filter(|permit| {
            !principal.is_user() || self.access.may_publish(slot, permit.topic(), flags)
        });
        let permit = permit.ok_or(PublishRefusal::NotAuthorized)?;
        Ok(Arc::new(StoredWill {
            topic: TopicName::new(permit.topic()).map_err(|_| PublishRefusal::TopicTooLong)?,
            body: will.body.clone(),
            qos: will.qos,
            is_retained: permit.is_retained(will.retain),
            delay_secs: will.delay_secs,
        }))
    }

    pub(super) fn handle_claimed(
        &mut self,
        now: Moment,
        conn: ConnId,
        epoch: Epoch,
        session: Option<Box<ResumedSession>>,
    ) {
        if let Some((key, publishes_will, why)) = self.requests.take_abandoned_claim(conn) {
            let terms = self.cluster.has_mqtt5().then(|| ReleaseTerms {
                at: self.cluster.clock.read(now),
                expiry_secs: None,
            });
            self.request(ControlRequest::Release {
                id: None,
                key,
                epoch,
                publishes_will,
                sent: 0,
                terms,
                why,
            });
            return;
        }
        let Some(connection) = self.connections.find(conn.into()) else {
            return;
        };
        if connection.phase != Phase::Claiming {
            return;
        }
        connection.epoch = epoch;
        // The table at the login may have been older than the user.
        self.load_permissions(conn.slot);
        match session {
            Some(resumed) => self.restore_session(now, conn, *resumed),
            None => self.start_serving_client(now, conn.slot, false),
        }
    }

    /// Accepts a client that has its session; `session_present`: the session was there before [MQTT-3.2.2-2].
    pub(super) fn start_serving_client(&mut self, now: Moment, slot: u32, session_present: bool) {
        let origins = self.origin_response(now, slot);
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        connection.phase = Phase::Live;
        connection.last_input = now;
        let max_packet = self.settings.max_packet(&connection.space_id(), true, true);
        let client_id = connection.key.client_id.clone();
        let mqtt5 = connection.outbound.writer.mqtt5();
        let acceptance = Acceptance {
            session_present,
            client_id: &client_id.0,
            session_expiry: mqtt5.as_ref().map_or(0, |mqtt5| mqtt5.session_expiry),
            keep_alive: mqtt5.and_then(|mqtt5| mqtt5.keep_alive),
            receive_maximum: self.settings.limits.max_inbound_inflight,
            maximum_packet_size: u32::try_from(max_packet).unwrap_or(u32::MAX),
            origins,
        };
        self.outbox.notes.push(ClientActivity::Connected { slot });
        self.send_packet(now, slot, &ControlPacket::Accepted(&acceptance));
        self.outbox.resume.push(slot);
        self.arm_timer(now, slot);
        if self.cluster.is_draining() {
            self.close_in_order(now, slot, CloseReason::Drain);
        } else if origins.is_some() {
            // The rules or the feature level may have changed during the claim.
            self.renegotiate_origins(now, slot);
        }
    }

    /// Closes a connection whose subscriptions could not be restored. Its claim has changed the session, so it is accepted first.
    pub(super) fn accept_and_close(&mut self, now: Moment, slot: u32, why: CloseReason) {
        let persistent = self
            .connections
            .get(slot)
            .and_then(|one| one.persistent.as_ref());
        let session_present = persistent.is_some_and(|persistent| persistent.session_present);
        self.start_serving_client(now, slot, session_present);
        if self.closing(slot).is_none() {
            self.release_and_end(now, slot, why);
        }
    }

    pub(super) fn handle_claim_failed(&mut self, now: Moment, conn: ConnId, why: CloseReason) {
        if self.requests.take_abandoned_claim(conn).is_some() {
            return;
        }
        let waits = self
            .connections
            .find(conn.into())
            .is_some_and(|connection| connection.phase == Phase::Claiming);
        if waits {
            self.send_packet(now, conn.slot, &connect_refusal(why));
            if why == CloseReason::Quota {
                let note = ClientActivity::SessionRefused { slot: conn.slot };
                self.outbox.notes.push(note);
            }
            self.end_connection(now, conn.slot, why);
        }
    }
}
