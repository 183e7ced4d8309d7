//! The public API for management and publishing: gRPC and its JSON binding on one TLS port, and on the local socket.
//!
//! `mainstay serve` adds the services of an [`ApiContext`] to an [`ApiBuilder`], builds an [`ApiBindings`] and hands it to a
//! [`Server`].

// Both macros panic when nobody reads what they write.
#![warn(clippy::print_stdout, clippy::print_stderr)]

use mainstay_server::{cluster, config, drain, mqtt, runtime, storage};

pub mod console;

pub mod transport;

mod cluster_state;

pub mod identity;

pub mod context;

pub mod services;

#[cfg(test)]
pub mod tests;

pub use self::transport::caller_record::Peer;
pub use self::{
    cluster_state::ClusterState,
    context::{
        api_context::{ApiContext, Options},
        node_services::{
            ConnectionLogReader, DataPublisher, IntegrationTargets, Monitoring, NotPublished,
        },
    },
    identity::tokens,
    services::{
        backup,
        cluster::NodeParts,
        fleet::{apply, usage},
    },
    transport::{
        bindings::ApiBindings,
        builder::{ApiBuilder, Health},
        call::Origin,
        descriptors::Error,
        server::{BindError, ServedPort, Server},
    },
};
