//! Why the catalog refuses a change.

use crate::ids::ResourceId;

/// Why a change was refused; nothing has changed then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    /// The ID belongs to another resource.
    #[error("the ID is taken by another resource")]
    IdTaken,
    /// The name belongs to another resource of the kind and place.
    #[error("the name is taken by {by}")]
    NameTaken {
        /// Whose name it is.
        by: ResourceId,
    },
    /// The registry of a device does not exist.
    #[error("the registry does not exist")]
    NoParent,
    /// The resource, credential, token or account does not exist.
    #[error("it does not exist")]
    NotFound,
    /// The resource, or its registry, is being deleted.
    #[error("it is being deleted")]
    Deleting,
    /// The resource changed since it was read.
    #[error("it was modified concurrently")]
    Stale,
    /// An alias is empty, begins with `$`, or does not stand for a topic of its device.
    #[error("an alias must map to a topic of its own device")]
    BadAlias,
    /// An alias is a prefix of another in the registry, or the other way round.
    #[error("the alias overlaps with an alias of device {by}")]
    AliasTaken {
        /// The device of the other.
        by: ResourceId,
    },
    /// The certificate belongs to a principal already.
    #[error("the certificate belongs to {by}")]
    CertificateTaken { by: ResourceId },
    /// There are as many passwords, certificates, aliases, exports, tokens or accounts as there can be.
    #[error("the limit for this kind of resource is reached")]
    TooMany,
    #[error("the login name is taken by {by}")]
    LoginTaken { by: ResourceId },
    #[error("the role does not exist")]
    UnknownRole,
    /// A user or an issuer has the role.
    #[error("the role is in use by {by}")]
    RoleInUse { by: ResourceId },
    /// A user, or the users that an issuer creates.
    #[error("{by} would have too many rules, counting those of its roles")]
    TooManyRules { by: ResourceId },
    #[error("a built-in role cannot be changed")]
    BuiltInRole,
    #[error("the issuer has reached its limit of created users or devices")]
    CreateLimit,
}
