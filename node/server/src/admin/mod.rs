//! For probes and Prometheus: `/livez`, `/readyz`, `/startupz`, `/metrics` over plain HTTP.
//!
//! Started by `commands::serve`. It reads flags and renders metrics; it decides nothing, and no request costs more than that.

mod server;
mod state;

pub use server::{Error, Render, serve};
pub use state::ProbeState;
