//! Estimates how many messages an entry will put into queues and spools, before it is applied.

use std::sync::Arc;

use crate::{
    ids::{Incarnation, SessionKey, SpaceId},
    limits::RETAINED_MISSES,
    protocol::codec::QoS,
    state::replica::{
        Claim, Command, Replica, SessionUpdate, StoredWill, apply::COPY_OVERHEAD,
        presence::TOPIC_HEAD,
    },
};

impl Replica {
    /// An upper bound for the messages, subscriptions, claims and releases among these commands, by the present state.
    pub fn max_copies(&self, incarnation: Incarnation, commands: &[Command]) -> usize {
        let is_same_topic = |one: &Command, other: &Command| {
            matches!((one, other), (Command::Publish(one), Command::Publish(other))
                if one.topic == other.topic && (one.space, one.qos) == (other.space, other.qos))
        };
        let runs = commands.chunk_by(is_same_topic);
        runs.map(|run| run.len() * self.copies_of(incarnation, &run[0]))
            .sum()
    }

    /// The bytes that a claim or release may add to spools, by the wills of its session.
    pub(crate) fn will_spool_bytes(&self, command: &Command) -> usize {
        let routes = self.integrations.routes();
        if self.groups.is_empty() && routes.is_empty() {
            return 0;
        }
        let key = match command {
            Command::Claim(claim) | Command::ClaimAt { claim, .. } => &claim.key,
            Command::ClaimWithGrant(granted) => &granted.claim.key,
            Command::ClaimDated(dated) => &dated.claim.key,
            Command::Release { key, .. } | Command::ReleaseAt { key, .. } => key,
            Command::ReleaseFenced(release) => &release.key,
            _ => return 0,
        };
        let owners = self.session(key).into_iter().chain(self.former_owner(key));
        let of_will = |will: &Arc<StoredWill>| {
            let (space, topic) = (&key.principal.space, will.topic.as_str());
            let mut spools = routes.find(space, topic, None).count();
            self.groups
                .find(space, topic, &self.catalog, |_, _, _| spools += 1);
            spools * (COPY_OVERHEAD + topic.len() + will.body.bytes())
        };
        let wills = owners.filter_map(|owner| owner.will.as_ref());
        wills.chain(self.delayed_will(key)).map(of_will).sum()
    }

    fn copies_of(&self, incarnation: Incarnation, command: &Command) -> usize {
        match command {
            Command::Publish(message) => {
                self.copies_of_message(&message.space, message.topic.as_str(), message.qos)
            }
            Command::Claim(claim) | Command::ClaimAt { claim, .. } => self.copies_of_claim(claim),
            Command::ClaimWithGrant(granted) => self.copies_of_claim(&granted.claim),
            Command::ClaimDated(dated) => self.copies_of_claim(&dated.claim),
            Command::Release { key, .. } | Command::ReleaseAt { key, .. } => {
                self.copies_at_disconnect(key)
            }
            Command::ReleaseFenced(release) => self.copies_at_disconnect(&release.key),
            Command::UpdateSession {
                epoch,
                update: SessionUpdate::Subscribe(subscriptions),
            } => self.retained_visits((incarnation, *epoch), subscriptions),
            Command::UpdateSession {
                update: SessionUpdate::ScanRetained,
                ..
            } => RETAINED_MISSES,
            _ => 0,
        }
    }

    fn copies_of_message(&self, space: &SpaceId, topic: &str, qos: QoS) -> usize {
        match qos {
            QoS::AtMostOnce => 0,
            _ => self.persistent_sessions.fan_out(space, topic),
        }
    }

    /// A claim ends the previous connection, and may end the session with its delayed will.
    fn copies_of_claim(&self, Claim { key, .. }: &Claim) -> usize {
        let delayed = self.delayed_will(key);
        self.copies_at_disconnect(key) + delayed.map_or(0, |will| self.copies_of_will(key, will))
    }

    fn delayed_will(&self, key: &SessionKey) -> Option<&Arc<StoredWill>> {
        // Most clusters have none, and need no lookup.
        self.delayed_wills.next()?;
        let delayed = self
            .delayed_wills
            .get(self.persistent_sessions.number(key)?)?;
        Some(&delayed.will)
    }

    /// Of the wills of a session's connections, and of its device's presence.
    fn copies_at_disconnect(&self, key: &SessionKey) -> usize {
        let owners = self.session(key).into_iter().chain(self.former_owner(key));
        let wills = owners.filter_map(|owner| owner.will.as_ref());
        let presence = key.principal.actor.device().map_or(0, |device| {
            let topic = [TOPIC_HEAD, device.as_str()].concat();
            self.persistent_sessions
                .fan_out(&key.principal.space, &topic)
        });
        presence
            + wills
                .map(|will| self.copies_of_will(key, will))
                .sum::<usize>()
    }

    fn copies_of_will(&self, key: &SessionKey, will: &StoredWill) -> usize {
        self.copies_of_message(&key.principal.space, will.topic.as_str(), will.qos)
    }
}
