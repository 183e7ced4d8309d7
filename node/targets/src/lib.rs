//! The targets of integrations: webhooks, Kafka, PostgreSQL, MQTT brokers and the integration's own space.
//!
//! Each is a [`Sink`] that carries out the requests of a [`mainstay_core::forwarding::Forwarder`]. A module imports only
//! modules that are listed above it.

mod sink;

mod json;
mod tls;
mod url;

pub mod secrets;
pub mod transform;

mod bridge;
mod kafka;
mod postgres;
mod republish;
mod webhook;

mod kinds;
mod result_rules;

pub use bridge::MqttServer;
pub use kinds::{
    DeliveryDefaults, check, decode, defaults, destination, encode, limits, open, setting_of_0_4,
};
pub use republish::{Republisher, inbound_refusal};
pub use result_rules::{check_result, result_warnings};
pub use sink::{
    InboundMessage, InvalidTarget, LocalNode, Postponed, Sink, SinkContext, Unpublished,
};
pub use webhook::{Download, HttpCall, HttpCaller, InvalidDownload, check_function_url};
