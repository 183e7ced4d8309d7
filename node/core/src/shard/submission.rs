//! What the API and bridges hand to a shard to publish; [`super::api_publish`] handles it.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    ids::Principal,
    protocol::body::BodyRef,
    shard::{
        Quota,
        appends::{Origin, Original},
    },
    state::spools::SpoolId,
};

/// A message of a principal without a connection.
#[derive(Clone, Debug)]
pub struct Submission {
    pub principal: Principal,
    pub topic: String,
    pub payload: Bytes,
    /// Whether the answer waits until all receivers have the message (QoS 1).
    pub confirmed: bool,
    /// What the principal may publish on this node, together with its connections.
    pub quota: Option<Quota>,
    pub bridged: Option<Box<Bridged>>,
}

/// The flags and properties of a message from a bridge, or from an API call that can set them.
#[derive(Clone, Debug)]
pub struct Bridged {
    /// The backlog of the bridge, which does not get the message.
    pub spool: Option<SpoolId>,
    pub retain: bool,
    /// As in [`BodyRef`].
    pub properties: Bytes,
    pub expiry: Option<u32>,
    /// Groups and integrations have it from an earlier attempt. Set by [`Submission::handle_refusal`].
    pub is_spooled: bool,
    /// It has QoS 2, and must be confirmed.
    pub is_exactly_once: bool,
    /// Of a republished message.
    pub original: Option<Arc<Original>>,
}

impl Submission {
    pub(super) fn body(&self) -> BodyRef<'_> {
        let bridged = self.bridged.as_deref();
        BodyRef {
            payload: &self.payload,
            properties: bridged.map_or(&[], |bridged| &bridged.properties),
            expiry: bridged.and_then(|bridged| bridged.expiry),
        }
    }

    pub(super) fn bridge(&self) -> Option<SpoolId> {
        self.bridged.as_ref()?.spool
    }

    pub(super) fn origin(&self) -> Origin<'_> {
        Origin {
            bridge: self.bridge(),
            original: self
                .bridged
                .as_ref()
                .and_then(|bridged| bridged.original.as_deref()),
            site: None,
        }
    }

    pub(super) fn retains(&self) -> bool {
        self.bridged.as_ref().is_some_and(|bridged| bridged.retain)
    }

    /// Whether it must not replace the value of a permanent topic: it is a replayed result that does not ask to be retained.
    pub(super) fn is_history(&self) -> bool {
        !self.retains() && self.origin().original.is_some_and(|one| one.is_replayed)
    }

    pub(super) fn is_expired(&self) -> bool {
        self.origin().original.is_some_and(|one| one.is_expired)
    }

    pub(super) fn is_spooled(&self) -> bool {
        self.bridged
            .as_ref()
            .is_some_and(|bridged| bridged.is_spooled)
    }
}
