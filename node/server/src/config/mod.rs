//! The configuration of one node: a TOML file, then environment `MAINSTAY_…`, then `--set` flags.
//!
//! Read once at start by `commands::serve` and checked as a whole before anything else happens. Unknown keys are errors.

mod addresses;
mod apply;
mod drain;
mod error;
mod finalize;
mod integrations;
mod keys;
mod kubernetes;
mod log_filter;
mod log_format;
mod login;
#[cfg(any(test, feature = "testing"))]
pub mod manual_page;
#[cfg(test)]
mod manual_test;
mod model;
mod network;
mod oidc;
mod pod_rules;
mod seed;
mod socket_address;
mod source;
mod validate;
mod variables;
mod warnings;
mod without_file;

pub use addresses::ListenAddress;
pub use apply::{Apply, Secrets};
pub use drain::Drain;
pub use error::Error;
pub use finalize::Finalize;
pub use integrations::Integrations;
pub use kubernetes::Kubernetes;
pub use log_format::LogFormat;
pub use login::Login;
pub use model::{
    Admin, Api, Cluster, Config, ConnectionLog, Limits, Listener, Listeners, Log, Node,
    ProxyProtocol, ServerCertificate, Timing, Tls,
};
pub use network::{BadNetwork, Network};
pub use oidc::Oidc;
pub use seed::Seed;
pub use source::{load, parse};
pub use validate::check_node_name;
pub use without_file::without_file;
