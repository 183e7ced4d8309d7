//! Tests of the whole API: its services over a cluster of one replica, and its bindings over test services.

mod test_access;
mod test_cluster;
mod test_integrations;
mod test_resources;

mod access;
mod apply;
mod backup;
mod bindings;
mod conditions;
mod credentials;
mod dead_letters;
mod fleet;
mod integration_secrets;
mod integrations;
mod key_proof;
mod lists;
mod page_sizes;
mod repeated;
mod requests;
mod resources;
mod roles;
mod server;
mod tokens;
mod usage;
