//! Outbound connections: name resolution, address checks, proxies, TLS and an MQTT client.
//!
//! The command line, the Kubernetes client and the targets of integrations all connect through this crate. Only the command
//! line uses a proxy, since the addresses behind one cannot be checked.

mod address;
mod address_policy;
mod server_verifier;

mod error;
pub mod tls;

mod connect;
mod proxy;

pub mod mqtt;

pub use address::{Address, NoAddress, is_loopback};
pub use address_policy::{AddressPolicy, RefusedAddress};
pub use connect::{STEP_TIMEOUT, Stream, connect, connect_within, handshake, handshake_within};
pub use error::{ConnectError, Step};
pub use proxy::{Proxy, ProxyError, ProxyVariables};
