//! What core notes of connections: lines for their logs, times of devices' activity, monitoring messages.

use std::{fmt::Display, sync::Arc};

use mainstay_core::{
    ids::{Actor, Epoch, Principal, SessionKey},
    protocol::{reason::CloseReason, topic::TopicFilter},
    shard::{ClientActivity, PublishRefusal},
    state::{
        integrations::DisconnectReason,
        replica::{Presence, Replica},
    },
};

use super::{
    activity::{self, device},
    conn::Conn,
    driver::Driver,
};
use crate::{
    cluster::monitoring::Activity,
    mqtt::websocket::End,
    runtime::{
        logging::{self, ThrottleDecision},
        sockets,
        tasks::clock,
    },
    storage::connection_log::{
        ClientIdText, CredentialUsed, DisconnectCause, EventKind, RefusedFilters, ShortText,
        TopicText,
    },
};

impl Driver {
    /// Works off what was noted; before the flush, so that what it makes leaves in the same round.
    pub(super) fn take_notes(&mut self) {
        let mut notes = std::mem::take(&mut self.core.outbox().notes);
        for note in notes.drain(..) {
            self.take_note(note);
        }
        if self.core.outbox().notes.is_empty() {
            self.core.outbox().notes = notes;
        }
    }

    fn take_note(&mut self, note: ClientActivity) {
        match note {
            ClientActivity::Connected { slot } => self.connected(slot),
            ClientActivity::Releasing { slot } => self.releasing(slot),
            ClientActivity::DeviceOffline(principal) => self.seen(&principal, None, |activity| {
                activity.last_disconnect = Some(clock::wall_millis());
            }),
            ClientActivity::DeviceChanged(principal) => self.seen(&principal, None, |_| {}),
            ClientActivity::StatisticsWanted { space, is_urgent } => {
                self.statistics.add(space, is_urgent)
            }
            ClientActivity::Used {
                slot,
                published,
                subscribed,
            } => {
                let Some(principal) = self.core.principal(slot) else {
                    return;
                };
                self.seen(&principal, None, |activity| {
                    let now = clock::wall_millis();
                    activity.last_online = Some(now);
                    if published {
                        activity.last_pub = Some(now);
                    }
                    if subscribed {
                        activity.last_sub = Some(now);
                    }
                });
            }
            ClientActivity::SubscribeRefused { slot, filters } => {
                if let Some(principal) = self.core.principal(slot) {
                    let filters = RefusedFilters::new(filters.iter().map(|filter| &**filter));
                    let what = || EventKind::SubscribeFailed { filters };
                    self.emit(slot, principal, what);
                }
            }
            ClientActivity::FilterUnusable {
                slot,
                filter,
                reason,
            } => {
                if let Some(principal) = self.core.principal(slot) {
                    let filter = TopicText::new(&filter);
                    let what = || EventKind::FilterUnusable { filter, reason };
                    self.emit(slot, principal, what);
                }
            }
            ClientActivity::ReadsStream { slot } => {
                if let Some(Some(conn)) = self.conns.get(slot as usize) {
                    sockets::limit_unsent(&conn.stream);
                }
            }
            ClientActivity::StreamNotice {
                reader,
                text,
                is_gap,
            } => self.stream_notice(&reader, &text, is_gap),
            ClientActivity::SubscribedToAliases { slot } => self.hint_at_registry_topics(slot),
            ClientActivity::Throttled { slot, scope } => {
                self.beyond_limit(slot, EventKind::Throttled { scope }, "is throttled");
            }
            ClientActivity::SessionRefused { slot } => {
                let why = "is refused: too many persistent sessions";
                self.beyond_limit(slot, EventKind::SessionRefused, why);
            }
            ClientActivity::RetainedFull { slot } => {
                let conn = self.conns.get(slot as usize).and_then(Option::as_ref);
                let Some(traffic) = conn.map(|conn| Arc::clone(&conn.info.traffic)) else {
                    return;
                };
                if traffic.may_write_line(self.now) {
                    let why = "published a message that was not retained: its registry or broker has reached the retained message limit";
                    self.beyond_limit(slot, EventKind::RetainedFull, why);
                } else {
                    traffic.add_limit_reached();
                }
            }
            ClientActivity::TooManySubscriptions { slot, filters } => self.too_many(slot, &filters),
            ClientActivity::PublishDenied { slot, topic } => {
                if let Some(Some(conn)) = self.conns.get_mut(slot as usize) {
                    conn.info.denied = Some(Box::new(TopicText::new(&topic)));
                }
            }
            ClientActivity::PublishRefused { slot, topic, why } => {
                self.publish_refused(slot, &topic, why);
            }
            ClientActivity::PublishIgnored { slot, topic } => self.publish_ignored(slot, &topic),
            ClientActivity::WillDropped { slot, topic, why } => {
                if let Some(principal) = self.core.principal(slot) {
                    self.emit(slot, principal, || EventKind::WillDropped {
                        topic: TopicText::new(&topic),
                        why,
                    });
                    self.log_refusal(slot, &principal, &topic, why, "will dropped");
                }
            }
            ClientActivity::RuleBroken { slot, breach } => self.broke(slot, &breach, breach.rule()),
        }
    }

    fn publish_refused(&self, slot: u32, topic: &str, why: PublishRefusal) {
        let Some(principal) = self.core.principal(slot) else {
            return;
        };
        let key = (principal.resource_id(), why as u8);
        if let ThrottleDecision::Write { left_out } = self.refused_publishes.decide(&key, self.now)
        {
            self.emit(slot, principal, || EventKind::MessageRefused {
                topic: TopicText::new(topic),
                why,
                left_out,
            });
            self.log_refusal(slot, &principal, topic, why, "publish refused");
        }
    }

    /// Shares its rate limit with refusals for the same reason.
    fn publish_ignored(&self, slot: u32, topic: &str) {
        let Some(principal) = self.core.principal(slot) else {
            return;
        };
        let why = PublishRefusal::NotAuthorized;
        let key = (principal.resource_id(), why as u8);
        if let ThrottleDecision::Write { left_out } = self.refused_publishes.decide(&key, self.now)
        {
            self.emit(slot, principal, || EventKind::MessageIgnored {
                topic: TopicText::new(topic),
                left_out,
            });
            self.log_refusal(slot, &principal, topic, why, "publish ignored");
        }
    }

    fn log_refusal(
        &self,
        slot: u32,
        principal: &Principal,
        topic: &str,
        why: PublishRefusal,
        what: &str,
    ) {
        if let Some(Some(conn)) = self.conns.get(slot as usize)
            && let Some(left_out) = logging::client_line()
        {
            tracing::info!(
                client = %conn.info.client,
                client_id = &*conn.info.client_id.0,
                user = self.user_name(slot),
                resource = %principal.resource_id(),
                cause = why.reason().text,
                topic = TopicText::new(topic).as_str(),
                left_out,
                "{what}"
            );
        }
    }

    /// Tools subscribe to `#` by default, and their users cannot tell why it stays silent.
    fn hint_at_registry_topics(&self, slot: u32) {
        let (Some(principal), Some(catalog)) = (self.core.principal(slot), self.core.catalog())
        else {
            return;
        };
        if !catalog.has_aliases(&principal.space.id())
            && let Some(Some(conn)) = self.conns.get(slot as usize)
            && let Some(left_out) = logging::client_line()
        {
            tracing::info!(
                client = %conn.info.client,
                client_id = &*conn.info.client_id.0,
                user = self.user_name(slot),
                resource = %principal.resource_id(),
                left_out,
                "a subscription to # receives nothing in a registry without aliases; subscribe to $devices/# and $registries/#"
            );
        }
    }

    /// Says in both logs that a client has reached a limit.
    fn beyond_limit(&self, slot: u32, event: EventKind, what: &str) {
        let Some(principal) = self.core.principal(slot) else {
            return;
        };
        self.emit(slot, principal, || event);
        let Some(Some(conn)) = self.conns.get(slot as usize) else {
            return;
        };
        conn.info.traffic.add_limit_reached();
        if let Some(left_out) = logging::client_line() {
            tracing::warn!(
                client = %conn.info.client,
                client_id = &*conn.info.client_id.0,
                user = self.user_name(slot),
                resource = %principal.resource_id(),
                left_out,
                "a client {what}"
            );
        }
    }

    /// Says that a client has as many subscriptions as it may.
    fn too_many(&self, slot: u32, filters: &[String]) {
        let Some(principal) = self.core.principal(slot) else {
            return;
        };
        let refused = || RefusedFilters::new(filters.iter().map(|filter| &**filter));
        self.emit(slot, principal, || EventKind::TooManySubscriptions {
            filters: refused(),
        });
        let Some(Some(conn)) = self.conns.get(slot as usize) else {
            return;
        };
        conn.info.traffic.add_limit_reached();
        if let Some(left_out) = logging::client_line() {
            tracing::warn!(
                client = %conn.info.client,
                client_id = &*conn.info.client_id.0,
                user = self.user_name(slot),
                listener = conn.info.listener.label(),
                refused = filters.len(),
                setting = match principal.actor {
                    Actor::User(_) => "limits.user_subscriptions; limits.session_subscriptions in a persistent session",
                    _ => "limits.session_subscriptions",
                },
                left_out,
                "a client has reached its subscription limit; further subscriptions are refused"
            );
        }
    }

    /// Says which rule a client's WebSocket broke, if it did.
    pub(super) fn note_violation(&self, slot: u32) {
        let conn = self.conns.get(slot as usize).and_then(Option::as_ref);
        if let Some(End::Violation(violation)) = conn.and_then(Conn::end) {
            self.broke(slot, violation, violation.rule());
        }
    }

    /// The close that follows is counted by its reason; this says which rule it was.
    fn broke(&self, slot: u32, cause: &dyn Display, rule: &str) {
        let Some(Some(conn)) = self.conns.get(slot as usize) else {
            return;
        };
        if let Some(left_out) = logging::client_line() {
            tracing::info!(
                client = %conn.info.client,
                client_id = &*conn.info.client_id.0,
                user = self.user_name(slot),
                listener = conn.info.listener.label(),
                %cause,
                rule,
                left_out,
                "client broke a rule"
            );
        }
    }

    fn connected(&mut self, slot: u32) {
        let Some(principal) = self.core.principal(slot) else {
            return;
        };
        let Some(Some(conn)) = self.conns.get_mut(slot as usize) else {
            return;
        };
        let Some(login) = conn.info.login.take() else {
            return;
        };
        let address = conn.info.client;
        let client_id = ClientIdText::new(&conn.info.client_id.0);
        let catalog = self.core.catalog();
        self.log.emit(catalog, clock::wall_millis(), principal, || {
            EventKind::Connected {
                credential: CredentialUsed::new(catalog, &principal, &login.credential),
                address,
                client_id,
            }
        });
        let change = |activity: &mut Activity| {
            let now = clock::wall_millis();
            activity.last_auth = Some((now, address.ip().to_canonical()));
            activity.last_online = Some(now);
        };
        match device(&principal).filter(|_| self.core.awaits_handover(slot)) {
            // Core reports it again once its predecessor has published its last monitoring message.
            Some((_, device)) => _ = self.activities.change(&device, change),
            None => self.seen(&principal, None, change),
        }
    }

    /// Its socket may stay open for longer than its release waits, or be closed already.
    fn releasing(&mut self, slot: u32) {
        let closed = self.core.epoch(slot).zip(self.core.closing(slot));
        if let Some((principal, closed)) = self.core.principal(slot).zip(closed)
            && let Some(Some(conn)) = self.conns.get_mut(slot as usize)
            && conn.info.login.is_none()
            && !std::mem::replace(&mut conn.state.is_seen_closed, true)
        {
            self.seen_closed(&principal, closed);
        }
    }

    /// A connection that had its session is gone.
    pub(super) fn disconnected(
        &mut self,
        principal: Principal,
        client_id: &str,
        why: CloseReason,
        denied: Option<Box<TopicText>>,
    ) {
        let (catalog, now) = (self.core.catalog(), clock::wall_millis());
        self.log
            .emit_of_client(catalog, now, principal, Some(client_id), || {
                EventKind::Disconnected {
                    reason: match denied {
                        Some(topic) => DisconnectCause::PublishDenied { topic: *topic },
                        None => DisconnectCause::Closed(why),
                    },
                }
            });
    }

    pub(super) fn seen_closed(&mut self, principal: &Principal, closed: (Epoch, CloseReason)) {
        self.seen(principal, Some(closed), |activity| {
            let now = clock::wall_millis();
            activity.last_online = Some(now);
            activity.last_disconnect = Some(now);
        });
    }

    fn stream_notice(&self, (key, filter): &(SessionKey, TopicFilter), text: &str, is_gap: bool) {
        self.meter.stream_gaps.increment(is_gap.into());
        let what = || EventKind::StreamNotice {
            client_id: ClientIdText::new(&key.client_id.0),
            filter: TopicText::new(filter.as_str()),
            text: ShortText::new(text),
        };
        self.log.emit_of_client(
            self.core.catalog(),
            clock::wall_millis(),
            key.principal,
            None,
            what,
        );
    }

    fn emit(&self, slot: u32, principal: Principal, what: impl FnOnce() -> EventKind) {
        let conn = self.conns.get(slot as usize).and_then(Option::as_ref);
        let client_id = conn.map(|conn| &*conn.info.client_id.0);
        self.log.emit_of_client(
            self.core.catalog(),
            clock::wall_millis(),
            principal,
            client_id,
            what,
        );
    }

    /// The login name of a connection's user or device, if it has one.
    pub(super) fn user_name(&self, slot: u32) -> Option<&str> {
        let id = self.core.principal(slot)?.resource_id();
        self.core.catalog()?.login_name(&id)
    }

    /// `closed` is the connection that has just ended.
    fn seen(
        &mut self,
        principal: &Principal,
        closed: Option<(Epoch, CloseReason)>,
        change: impl FnOnce(&mut Activity),
    ) {
        let Some((registry, device)) = device(principal) else {
            return;
        };
        let activity = self.activities.change(&device, change);
        self.core.publish_monitoring(self.now, principal, || {
            let presence = presence(&self.activities.state(), principal, closed);
            activity::json(&activity, presence, registry, device)
        });
    }
}

/// The release of a closed connection may not be applied yet, so that connection does not count.
fn presence(
    state: &Replica,
    principal: &Principal,
    closed: Option<(Epoch, CloseReason)>,
) -> Presence {
    match closed {
        Some((epoch, why)) if state.connections_of(principal).eq([epoch]) => Presence {
            is_online: false,
            time: Some(clock::wall_millis()),
            disconnect: Some(DisconnectReason::Closed(why)),
        },
        _ => state.presence(principal),
    }
}
