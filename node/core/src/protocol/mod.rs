//! MQTT 3.1, 3.1.1 and 5: packets, message bodies, topic names and filters. Nothing here may know registries, brokers or clients.

pub mod reason;

pub mod topic;

pub mod codec;

pub mod body;

pub mod origin;

pub mod login_text;

pub mod stream_position;
