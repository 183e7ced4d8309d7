//! What a device may learn of the other devices of its registry: their monitoring messages without the address, and no presence.
//!
//! SUBSCRIBE narrows `$presence/+` to the device's own topic. Deliveries are checked too, since a session that 0.6.0 or
//! earlier stored has the whole filter.

use crate::ids::{Actor, Principal};

pub(crate) const PRESENCE: &str = "$presence/";
pub(crate) const MONITORING: &str = "$monitoring/";

/// Whether the reader is a device, and a canonical topic or filter below `head` is not only its own.
#[inline]
pub(crate) fn is_of_other(reader: &Principal, head: &str, topic: &str) -> bool {
    let Actor::Device(own) = &reader.actor else {
        return false;
    };
    topic
        .strip_prefix(head)
        .is_some_and(|rest| rest.split('/').next() != Some(own.as_str()))
}

/// A monitoring message without `last_auth_ip`. That field is never the first or last, and no value has a comma.
pub(crate) fn without_address(json: &[u8]) -> Vec<u8> {
    let fields = json.split_inclusive(|byte| *byte == b',');
    let kept = fields.filter(|field| !field.starts_with(b"\"last_auth_ip\":"));
    kept.flatten().copied().collect()
}
