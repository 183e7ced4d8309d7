//! Registries, devices, brokers and users with their credentials and permissions; operations and tokens of the API.
//!
//! Only apply changes them; shards, the login and the API read clones, which are O(1). Nothing here hashes or checks a
//! password: hashes and fingerprints are stored as they come.

mod access;
mod access_changes;
mod access_edit;
mod access_lookup;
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
mod file_versions;
mod identity;
mod issuer;
mod issuer_roles;
mod labels;
mod lookup;
mod operations;
pub(crate) mod other_devices;
mod other_logins;
mod permissions;
#[cfg(test)]
mod permissions_test;

mod reservations;
mod resource;
mod rule;
mod rule_condition;
mod session_grant;
mod tokens;
mod topic_form;
mod topic_names;
mod user_index;
mod user_limits;

pub(crate) use access_changes::AccessRecord;
pub use access_edit::{AccessEdit, IdentityUpdate};
pub use alias_index::AliasedTopic;
pub(crate) use alias_names::{DeviceTopic, is_plain_name_taken, name_of, readable};
pub use catalog::{Catalog, Creation};
pub use change::{Change, Edit, RevokedAccess};
pub use conflict::Conflict;
pub use credential::{
    Certificate, CertificateText, Credential, Fingerprint, Issuance, Password, SerialHash,
    ShownFingerprint,
};
pub use file_versions::{FileDigests, FileReport, FileVersions};
pub use identity::{Identity, IdentitySettings, LoginRoute, RouteKey, UserRole};
pub use issuer::{
    CaTrust, GrantedSettings, Issuer, IssuerOptions, IssuerSettings, JwksSource, JwtKey,
    JwtKeyKind, JwtTrust, LoginGrant, ServiceKind, ServiceTrust, Trust,
};
pub use operations::{Operation, Operations};
pub use permissions::{Decision, Permissions};
pub use reservations::Reservations;
pub use resource::{
    Alias, Export, LogDestination, LogOptions, Resource, ResourceParent, Settings, Status,
};
pub(crate) use rule::AllowedSlashes;
pub use rule::{Rule, RuleAction, RuleFilter, RuleFilterError, is_attribute_name};
pub(crate) use rule_condition::PacketFlags;
pub use rule_condition::RuleCondition;
pub use session_grant::SessionGrant;
pub use tokens::{Grant, Role, ServiceAccount, Token, TokenHash, TokenParent, Tokens};
pub use topic_form::TopicForm;
pub use topic_names::TopicNames;
pub use user_limits::UserLimits;

pub use crate::limits::labels::{
    FULL_QUEUE_LABEL, GROUP_ORDER_LABEL, HOLD_PUBLISHERS, PARTITIONED, SPOOLS_LABEL, check_label,
};
pub(crate) use crate::limits::labels::{IGNORE_DENIED, ON_DENIED_LABEL};

/// The kinds of topics that a device has: the part behind its ID.
pub(crate) const EVENTS: &str = "events";
pub(crate) const STATE: &str = "state";
pub(crate) const COMMANDS: &str = "commands";
pub(crate) const CONFIG: &str = "config";
