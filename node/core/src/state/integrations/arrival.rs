//! When a record's message arrived in this cluster, and what follows from that: its remaining expiry, and who may get it.

use crate::{
    protocol::{
        body::{Expiry, Remaining},
        origin::{MessageKind, SiteOrigin},
    },
    state::integrations::{Arrival, Integration, IntegrationRecord, Provenance},
    time::{ClusterTime, MessageTime, WallTime},
};

impl<'a> IntegrationRecord<'a> {
    /// Completes the record of a message that arrives `now`. Without a wall clock, as below feature level 11, it stays as it is.
    #[must_use]
    pub(crate) fn arrived(
        mut self,
        now: MessageTime,
        kind: MessageKind,
        site: Option<&'a SiteOrigin>,
    ) -> Self {
        let is_needed = self.body.expiry.is_some() || kind != MessageKind::Live || site.is_some();
        if now.wall == WallTime::default() || !is_needed {
            return self;
        }
        let (wall, cluster) = (now.wall, now.cluster);
        self.arrival = Some(Arrival {
            wall,
            cluster,
            kind,
        });
        if let Some(site) = site {
            (self.at, self.client_id) = (site.at, &site.client_id.0);
            self.provenance = Some(Provenance::of_site(site));
        }
        self
    }

    /// When this cluster received the message. It is later than `at` for a message from a site.
    pub fn received_at(&self) -> WallTime {
        self.arrival.map_or(self.at, |arrival| arrival.wall)
    }

    pub fn kind(&self) -> MessageKind {
        self.arrival.map_or(MessageKind::Live, |one| one.kind)
    }

    /// `known_since` is a time at which the record existed. An earlier release stored only the wall clock, so the cluster clock
    /// counts from there.
    pub fn remaining(&self, now: MessageTime, known_since: ClusterTime) -> Remaining {
        let seconds = match self.body.expiry {
            _ if self.kind() == MessageKind::Expired => return Remaining::Expired,
            None => return Remaining::Unlimited,
            Some(seconds) => seconds,
        };
        let (cluster, interrupted_until) = match self.arrival {
            // A starting node does not know how late a stream's messages were published.
            Some(arrival) if self.replay().is_some() => (arrival.cluster, arrival.cluster),
            Some(arrival) => (arrival.cluster, now.interrupted_until),
            None => (known_since, known_since),
        };
        let arrival = MessageTime {
            cluster,
            wall: self.received_at(),
            interrupted_until,
        };
        let now = MessageTime {
            interrupted_until,
            ..now
        };
        match Expiry::new(arrival, seconds).remaining(now) {
            // The stream still has the message, so the replay need not wait for the clocks to agree.
            Remaining::Withheld if self.replay().is_some() => Remaining::Expired,
            remaining => remaining,
        }
    }
}

impl Integration {
    /// A copy of a retained value is no event, so streams and databases do not get it.
    pub(crate) fn takes_kind(&self, kind: MessageKind) -> bool {
        kind != MessageKind::RetainedValue || self.settings.target.is_bridge()
    }
}
