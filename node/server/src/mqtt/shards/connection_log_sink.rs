//! What shards tell the connection log, and where they hand it over.
//!
//! Shards emit through a [`ConnectionLogSink`] and never wait: what finds it full is dropped, and counted by the log.

use mainstay_core::{
    ids::{Actor, Principal},
    state::catalog::Catalog,
    time::WallTime,
};
#[cfg(test)]
use tokio::sync::mpsc;

use crate::storage::connection_log::{
    self, ClientIdText, ConnectionEvent, EventKind, EventUser, ShortText,
};

/// Where events go. A clone leads to the same place; the default takes nothing.
#[derive(Clone, Debug, Default)]
pub struct ConnectionLogSink {
    end: End,
}

#[derive(Clone, Debug, Default)]
enum End {
    #[default]
    Nowhere,
    Log(connection_log::EventSink),
    #[cfg(test)]
    Channel(mpsc::Sender<ConnectionEvent>),
}

impl From<connection_log::EventSink> for ConnectionLogSink {
    /// A sink that leads into the log.
    fn from(log: connection_log::EventSink) -> Self {
        Self { end: End::Log(log) }
    }
}

impl ConnectionLogSink {
    /// A sink that holds so many and forgets what is beyond, and its other end: for callers that run shards without a log.
    #[cfg(test)]
    pub(crate) fn bounded(capacity: usize) -> (Self, mpsc::Receiver<ConnectionEvent>) {
        let (sender, receiver) = mpsc::channel(capacity);
        let end = End::Channel(sender);
        (Self { end }, receiver)
    }

    /// Hands over what `what` makes, unless nobody listens or the resource's logging is off.
    pub fn emit(
        &self,
        catalog: Option<&Catalog>,
        wall: WallTime,
        principal: Principal,
        what: impl FnOnce() -> EventKind,
    ) {
        self.emit_of_client(catalog, wall, principal, None, what);
    }

    /// As [`Self::emit`], for an event that does not name its client.
    pub(super) fn emit_of_client(
        &self,
        catalog: Option<&Catalog>,
        wall: WallTime,
        principal: Principal,
        client_id: Option<&str>,
        what: impl FnOnce() -> EventKind,
    ) {
        if matches!(self.end, End::Nowhere)
            || catalog.is_some_and(|catalog| is_off(catalog, &principal))
        {
            return;
        }
        let event = ConnectionEvent {
            wall,
            principal,
            user: user_name(catalog, &principal).map(|name| EventUser {
                name,
                client_id: client_id.map(ClientIdText::new),
            }),
            what: what(),
        };
        match &self.end {
            End::Nowhere => {}
            End::Log(log) => log.push(event),
            #[cfg(test)]
            End::Channel(sender) => {
                // Full, or nobody listens any more.
                let _ = sender.try_send(event);
            }
        }
    }
}

/// The login name of a user, or its ID once it is deleted.
fn user_name(catalog: Option<&Catalog>, principal: &Principal) -> Option<ShortText> {
    let Actor::User(id) = principal.actor else {
        return None;
    };
    let identity = catalog.and_then(|catalog| catalog.identity(&id));
    let name = identity.map_or(id.as_str(), |identity| &*identity.settings.login);
    Some(ShortText::new(name))
}

/// Devices and users follow the log options of their registry or broker.
fn is_off(catalog: &Catalog, principal: &Principal) -> bool {
    let space = catalog.get(&principal.space.id());
    let log = space.and_then(|space| space.settings.log.as_ref());
    log.is_some_and(|log| log.disabled)
}

#[cfg(test)]
mod tests {
    use mainstay_core::{
        ids::ResourceId,
        state::catalog::{LogOptions, Resource},
    };

    use super::*;
    use crate::storage::connection_log::RefusedFilters;

    fn id(text: &str) -> ResourceId {
        format!("{text:0<20}").parse().unwrap()
    }

    #[test]
    fn what_finds_the_sink_full_or_the_log_off_is_not_handed_over() {
        let mut catalog = Catalog::default();
        let mut registry = Resource::registry(id("quiet"), "folder".parse().unwrap(), "quiet");
        let device = Resource::device(id("inside"), id("quiet"), "inside");
        let loud = Resource::registry(id("loud"), "folder".parse().unwrap(), "loud");
        registry.settings.log = Some(Box::new(LogOptions {
            disabled: true,
            ..LogOptions::default()
        }));
        let principals = [&registry, &device, &loud].map(Resource::principal);
        for resource in [registry, device, loud] {
            catalog.create(resource).unwrap();
        }
        let (sink, mut events) = ConnectionLogSink::bounded(2);
        for _ in 0..3 {
            for principal in principals {
                let filters = RefusedFilters::default();
                let what = || EventKind::SubscribeFailed { filters };
                sink.emit(Some(&catalog), WallTime(1), principal, what);
            }
        }
        let mut got = Vec::new();
        while let Ok(event) = events.try_recv() {
            got.push(event.principal);
        }
        assert_eq!(got, [principals[2]; 2]);
    }
}
