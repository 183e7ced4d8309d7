//! For the command line on the same machine: a Unix socket in the data folder, mode 0600.
//!
//! [`status()`], [`seed()`] and [`call`] are its client side, used by `cli` and `dev`; [`serve`] is its server side, started by
//! `commands::serve`, with the public API and [`Service`]. Access to the socket grants every permission, so there is no token.

mod calls;
mod diverged_state;
mod find_node;
mod listener;
mod released_paths;
mod seed_warnings;
mod service;

pub(crate) use calls::query;
pub(crate) use calls::{
    Client, Error, call, leave, measure_log, seed, skip_damaged, socket_path, status, usage, verify,
};
pub(crate) use find_node::{refuse_dev_directory, running_node, seed_any, status_any};
pub(crate) use listener::serve;
pub(crate) use seed_warnings::{access_warnings, name_warnings, route_warnings};
pub(crate) use service::Service;

pub use mainstay_api::apply::{SeedError, SeedFile};
