//! An MQTT client's connection, from its accept to its close. Rights, order and delivery are decided in the core.

pub mod websocket;

pub mod auth;

pub mod shards;

pub mod listener;
