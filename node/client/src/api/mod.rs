//! The caller's side of the API: which address, which CA, which token; and calls of any method by its descriptor.
//!
//! Called by `iot` and `fleet`. It prints nothing but what `--debug` asks for, and never a token.

mod access;
mod answer_stream;
mod call_fault;
mod channel;
mod client;
mod codec;
mod connect_advice;
mod error;
mod flags;
mod ports;
mod profile;
mod renewal;
mod retries;
mod secret;
mod settings;
mod source;
mod trust;
mod typed;
mod variables;

#[cfg(test)]
mod connection_test;
#[cfg(test)]
pub(crate) mod fake;
#[cfg(test)]
pub(crate) mod fake_connections;
#[cfg(test)]
mod fake_import;
#[cfg(test)]
mod remote_test;
#[cfg(test)]
mod settings_test;

pub(crate) use access::ACCESS;
pub use call_fault::CallFault;
pub use channel::ApiChannel;
pub use client::ApiClient;
pub(crate) use client::descriptor;
pub(crate) use client::{Dynamic, pool};
pub(crate) use connect_advice::advice;
pub use error::Error;
pub use flags::Flags;
pub use mainstay_outbound::{Address, ConnectError};
pub use ports::API_PORT;
pub(crate) use ports::{MQTT_PORT, PLAIN_MQTT_PORT};
pub(crate) use renewal::outlast_renewal;
pub use retries::Retries;
pub use secret::Secret;
pub use settings::{DEFAULT_DATA, Settings};
pub use trust::authorities;
pub(crate) use typed::{dynamic, typed};
pub(crate) use variables::variable;
