//! Where the integrations of tenants may connect.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::Network;

/// `[integrations]`
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Integrations {
    /// Private and loopback networks that tenants may name as the target of an [integration](../integrate/integrations.md), such as
    /// `["10.20.0.0/16"]`. An admin of all folders needs no entry. Link-local and metadata addresses are always refused. Set
    /// the same on all nodes. Default: none.
    #[schemars(with = "Vec<String>")]
    pub allowed_networks: Vec<Network>,
}
