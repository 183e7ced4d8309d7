//! Decides in whose name a bridge publishes an inbound message, and what it does when a shard refuses the message.
//!
//! The remote broker forgets what the bridge acknowledges, and acknowledgements keep their order. So a message waits only
//! for what ends without its own change, and never for a single device. It also waits for full dead letters.

use crate::{
    access,
    ids::{Actor, Principal, SpaceId},
    shard::{ApiPublishError, Submission},
    state::catalog::Catalog,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InboundAction {
    /// Another attempt would fail too. The message becomes a dead letter, unless its device is disabled.
    Reject,
    /// Submit it again now: the submission was changed.
    Resubmit,
    /// Submit it again after a pause. The text gives cause and remedy.
    Wait(&'static str),
}

impl InboundAction {
    /// The text of [`Self::Wait`] at a rate limit.
    pub const OVER_QUOTA: &str =
        "the limit of messages or bytes per second is reached; raise it or publish less";
}

impl Submission {
    /// The only principal that may publish to a topic, if any may.
    pub fn publisher_of(space: SpaceId, topic: &str) -> Principal {
        let mut levels = topic.split('/');
        let actor = match (space, levels.next(), levels.next(), levels.next()) {
            (SpaceId::Broker(_), ..) => Actor::Broker,
            (_, Some("$devices"), Some(id), Some("events" | "state")) => {
                id.parse().map_or(Actor::Registry, Actor::Device)
            }
            _ => Actor::Registry,
        };
        Principal { space, actor }
    }

    /// `catalog`: the newest that the node has applied.
    pub fn handle_refusal(&mut self, error: ApiPublishError, catalog: &Catalog) -> InboundAction {
        match error {
            ApiPublishError::BadTopic | ApiPublishError::TooLarge => InboundAction::Reject,
            ApiPublishError::Denied => self.handle_denied(catalog),
            ApiPublishError::RetainedFull => match (self.is_retain_optional(), &mut self.bridged) {
                (true, Some(bridged)) => {
                    // The log refuses it after the spools have taken it.
                    (bridged.retain, bridged.is_spooled) = (false, true);
                    InboundAction::Resubmit
                }
                _ => InboundAction::Reject,
            },
            ApiPublishError::Unavailable => {
                InboundAction::Wait("the node does not serve; see `mainstay cluster status`")
            }
            ApiPublishError::OverQuota => InboundAction::Wait(InboundAction::OVER_QUOTA),
            ApiPublishError::Overloaded => InboundAction::Wait(
                "a full session queue, group or integration holds publishers, or the cluster is overloaded; \
                 consume or delete that backlog, or remove its `hold`",
            ),
            ApiPublishError::DiskFull => InboundAction::Wait(
                "the disks or the memory of the cluster are nearly full; free some or add more",
            ),
        }
    }

    /// In a broker, subscribers get an inbound message even if it cannot be retained.
    pub(super) fn is_retain_optional(&self) -> bool {
        self.principal.actor == Actor::Broker
            && self.bridge().is_some()
            && self.bridged.as_ref().is_some_and(|bridged| bridged.retain)
    }

    fn handle_denied(&self, catalog: &Catalog) -> InboundAction {
        let registry = Principal {
            actor: Actor::Registry,
            ..self.principal
        };
        // It stops all messages alike, so none is delayed by another, and enabling it again loses nothing.
        if catalog.is_disabled(&registry) {
            return InboundAction::Wait(
                "the registry is disabled; enable it with `mainstay iot registry enable`",
            );
        }
        let mut scratch = String::new();
        if catalog.serves(&self.principal)
            && access::publish(&self.principal, &self.topic, catalog, &mut scratch).is_some()
        {
            // The shard decided before an edit that has been applied since.
            return InboundAction::Wait("a change of the registry or broker is being applied");
        }
        InboundAction::Reject
    }
}
