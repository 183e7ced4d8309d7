//! Registries, devices, brokers and their credentials; operations and tokens of the API.
//!
//! Only apply changes them; shards, the login and the API read clones, which are O(1). Nothing here hashes or checks a
//! password: hashes and fingerprints are stored as they come.

mod alias_index;
mod alias_names;
#[expect(
    clippy::module_inception,
    reason = "a file has the name of its one main type"
)]
mod catalog;
#[cfg(test)]
mod catalog_test;
mod change;
mod conflict;
mod credential;
mod lookup;
mod operations;
mod record_ends;
mod resource;
mod tokens;
mod topic_form;

pub use alias_index::AliasedTopic;
pub use alias_names::{DeviceTopic, is_plain_name_taken, name_of, readable};
pub use catalog::{Catalog, Creation};
pub use change::{Change, Edit, RevokedAccess};
pub use conflict::Conflict;
pub use credential::{
    Certificate, CertificateText, Credential, Fingerprint, Password, ShownFingerprint,
};
pub use operations::{Operation, Operations};
pub use resource::{
    Alias, Export, LogDestination, LogOptions, Resource, ResourceParent, Settings, Status,
};
pub use tokens::{Grant, Role, ServiceAccount, Token, TokenHash, TokenParent, Tokens};
pub use topic_form::TopicForm;

/// The label of a registry or broker that says what becomes of messages for a full queue.
pub const FULL_QUEUE_LABEL: &str = "mainstay-full-queue";
/// Its value for [`Catalog::holds_publishers`]; with any other the oldest messages go.
pub const HOLD_PUBLISHERS: &str = "hold";
/// The label of a registry or broker for [`Catalog::orders_groups`]: `device` or `none`.
pub const GROUP_ORDER_LABEL: &str = "mainstay-group-order";

/// The kinds of topics that a device has: the part behind its ID.
pub(crate) const EVENTS: &str = "events";
pub(crate) const STATE: &str = "state";
pub(crate) const COMMANDS: &str = "commands";
pub(crate) const CONFIG: &str = "config";
