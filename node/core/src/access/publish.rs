//! The right to publish to a topic, and its canonical name.

use crate::{
    ids::{Actor, Principal, ResourceId, SpaceId},
    limits::TOPIC_BYTES,
    protocol::origin::BRIDGE_STATES,
    state::catalog::{COMMANDS, CONFIG, Catalog, EVENTS, STATE},
};

/// Whether the last message of a topic is retained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retention {
    /// It never is.
    Never,
    /// A permanent topic of a registry space: whatever the RETAIN flag says.
    Always,
    /// A topic of a broker space: if RETAIN is 1 [MQTT-3.3.1-5].
    IfRetain,
}

/// The right to publish to one topic. Only this file can make one, so no message is routed without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permit<'t> {
    topic: &'t str,
    retention: Retention,
}

impl<'t> Permit<'t> {
    /// The canonical topic, 1 to [`TOPIC_BYTES`] bytes.
    pub(crate) fn topic(&self) -> &'t str {
        self.topic
    }

    pub(crate) fn retention(&self) -> Retention {
        self.retention
    }

    /// Whether a message with this RETAIN flag is retained.
    pub(crate) fn is_retained(&self, retain: bool) -> bool {
        match self.retention {
            Retention::Never => false,
            Retention::Always => true,
            Retention::IfRetain => retain,
        }
    }
}

/// Decides whether a principal may publish to a topic; `None` if not.
///
/// `topic` is a topic name that the codec has checked. `scratch` holds the canonical name where it is not the one
/// that was written; it is overwritten, and kept by the caller so that no message allocates.
pub fn publish<'t>(
    principal: &Principal,
    topic: &'t str,
    catalog: &Catalog,
    scratch: &'t mut String,
) -> Option<Permit<'t>> {
    let permit = match principal.space {
        // There is no device or registry in the space of a broker; if there were, it would have no rights.
        SpaceId::Broker(_) => {
            let is_allowed = match principal.actor {
                Actor::Broker => !topic.starts_with('$') || is_bridge_state(topic),
                Actor::User(_) => !is_reserved(topic) || is_bridge_state(topic),
                Actor::Registry | Actor::Device(_) => false,
            };
            is_allowed.then_some(Permit {
                topic,
                retention: Retention::IfRetain,
            })
        }
        SpaceId::Registry(registry) => {
            let actor = principal.topic_actor();
            let topic = canonical(registry, actor, topic, catalog, scratch)?;
            let retention = right(registry, actor, topic, catalog)?;
            Some(Permit { topic, retention })
        }
    }?;
    (permit.topic.len() <= TOPIC_BYTES).then_some(permit)
}

fn is_reserved(topic: &str) -> bool {
    topic.starts_with('$') && matches!(topic.split('/').next(), Some("$SYS" | "$share"))
}

fn is_bridge_state(topic: &str) -> bool {
    topic
        .strip_prefix(BRIDGE_STATES)
        .is_some_and(|rest| rest.ends_with("/state"))
}

/// The permit that was given last, so that a burst of messages on one topic is decided once.
#[derive(Debug, Default)]
pub(crate) struct LastPermit {
    /// The topic as it was written.
    written: String,
    canonical: String,
    /// Whether `canonical` has its canonical name, because that is another.
    is_rewritten: bool,
    /// None if nothing is known.
    retention: Option<Retention>,
}

impl LastPermit {
    /// As [`publish`], and whether the permit is that of the call before. [`Self::forget`] is due whenever the
    /// principal or the catalog is another.
    #[inline]
    pub(crate) fn publish<'t>(
        &'t mut self,
        principal: &Principal,
        topic: &'t str,
        catalog: &Catalog,
    ) -> Option<(Permit<'t>, bool)> {
        let is_same = self.retention.is_some() && self.written == topic;
        if !is_same {
            self.retention = None;
            let permit = publish(principal, topic, catalog, &mut self.canonical)?;
            let (retention, is_rewritten) = (permit.retention, !std::ptr::eq(permit.topic, topic));
            (self.retention, self.is_rewritten) = (Some(retention), is_rewritten);
            self.written.clear();
            self.written.push_str(topic);
        }
        let topic = if self.is_rewritten {
            &self.canonical
        } else {
            topic
        };
        let retention = self.retention?;
        Some((Permit { topic, retention }, is_same))
    }

    /// Lets the next call decide anew.
    pub(crate) fn forget(&mut self) {
        self.retention = None;
    }
}

/// The canonical name of a topic of a registry space: `$me/device/…` of a device becomes `$devices/ID/…`. `None` for one that
/// begins with neither `$`, nor an alias of the registry, nor a canonical name's beginning without its `$`. Nothing is looked
/// up for one that begins with `$`.
fn canonical<'t>(
    registry: ResourceId,
    actor: Actor,
    topic: &'t str,
    catalog: &Catalog,
    scratch: &'t mut String,
) -> Option<&'t str> {
    if let Some(rest) = topic.strip_prefix("$me/") {
        let Actor::Device(device) = actor else {
            return None;
        };
        let (head, id, rest) = if let Some(rest) = rest.strip_prefix("device/") {
            ("$devices/", device, rest)
        } else {
            ("$registries/", registry, rest.strip_prefix("registry/")?)
        };
        write(scratch, &[head, id.as_str(), "/", rest]);
    } else if topic.starts_with('$') {
        return Some(topic);
    } else if let Some(aliased) = catalog.resolve(&registry, topic) {
        write(scratch, &[aliased.prefix, aliased.rest]);
    } else {
        write(scratch, &["$", topic]);
    }
    Some(scratch)
}

/// Whether the principal may publish to a canonical topic, and whether the topic retains messages.
fn right(registry: ResourceId, actor: Actor, topic: &str, catalog: &Catalog) -> Option<Retention> {
    let (is_device, name) = if let Some(name) = topic.strip_prefix("$devices/") {
        (true, name)
    } else {
        (false, topic.strip_prefix("$registries/")?)
    };
    let (id, rest) = name.split_once('/')?;
    let (retention, is_allowed) = match actor {
        Actor::Device(device) => {
            let own = if is_device { device } else { registry };
            (retention_of(rest, STATE, EVENTS)?, id == own.as_str())
        }
        Actor::Registry => {
            let retention = retention_of(rest, CONFIG, COMMANDS)?;
            let is_own = if is_device {
                catalog.device_in(&registry, &id.parse().ok()?)
            } else {
                id == registry.as_str()
            };
            (retention, is_own)
        }
        Actor::Broker | Actor::User(_) => return None,
    };
    is_allowed.then_some(retention)
}

/// Reads what follows the ID in a topic: one of two kinds, and maybe a subtopic.
fn retention_of(rest: &str, permanent: &str, passing: &str) -> Option<Retention> {
    let kind = rest.split_once('/').map_or(rest, |(kind, _)| kind);
    if kind == permanent {
        Some(Retention::Always)
    } else {
        (kind == passing).then_some(Retention::Never)
    }
}

fn write(scratch: &mut String, parts: &[&str]) {
    scratch.clear();
    for part in parts {
        scratch.push_str(part);
    }
}
