//! Integrations: which messages they take, the node that forwards them, and how that goes.
//!
//! Only apply changes them. Their backlog and their dead letters are in [`super::spools`]. The target is opaque here.

mod arrival;
mod edit;
mod event;
mod inbound;
mod integration;
#[expect(
    clippy::module_inception,
    reason = "a file has the name of its one main type"
)]
mod integrations;
mod provenance;
mod record;
mod status;
mod stream_record;

pub use edit::IntegrationEdit;
pub use event::{ClientPeer, ConnectionChange, ConnectionEvent, DisconnectReason};
pub use integration::{EncodedTarget, Integration, IntegrationSettings, StreamConnection};
pub use integrations::{IntegrationRoutes, Integrations, Record};
pub use provenance::Provenance;
pub use record::{Arrival, Failure, IntegrationRecord, MessageId};
pub use status::{ForwardingReport, Health, IntegrationStatus, RemoteOrigins};
