//! Where another node is called.

/// Where a node is reached.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Endpoint {
    /// The name that its certificate must carry.
    pub name: String,
    pub address: String,
}
