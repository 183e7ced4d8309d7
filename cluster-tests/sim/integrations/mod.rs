//! Integrations in a run: the admin who changes them, the forwarders of each node, and their targets.
//!
//! [`crate::invariant::integrations`] checks what they do. A run without integrations draws nothing here.

mod admin;
mod forwarders;
mod republish;
mod target;
pub(crate) mod transform;

pub(crate) use admin::PERMANENT;
pub(crate) use forwarders::{ForwarderIn, Forwarders};
pub(crate) use target::{Target, TargetRequest};
