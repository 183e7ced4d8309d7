//! RegistryService, DeviceService and BrokerService.
//!
//! Each kind of resource has a file with its fields and rules; the methods that all kinds have are in `service`,
//! `credentials` and `settings`, and `repeated` compares requests with one idempotency key. Reads are linearizable; [`ApiContext`](crate::ApiContext) proposes the changes.

mod alias_page_token;
mod aliases;
mod broker;
mod certificate;
mod credentials;
mod device;
mod exports;
mod public_resource;
mod registry;
mod repeated;
mod service;
mod settings;

pub(crate) use service::ResourceService;
pub(crate) use settings::RequestedSettings;
