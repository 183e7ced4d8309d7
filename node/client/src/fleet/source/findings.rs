//! What a folder of files was found to hold.

use mainstay_core::ids::ResourceId;

use super::{ItemKind, Position, Problem};

/// Reading stops after so many problems: a file that is something else altogether has one in each line.
pub(in crate::fleet) const MAX_PROBLEMS: usize = 1_000;

/// Something that a fleet lacks, although its files speak of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::fleet) struct MissingItem {
    /// What there is one less of.
    pub(in crate::fleet) kind: ItemKind,
    /// Whom it belongs to; `None` of a whole list.
    pub(in crate::fleet) owner: Option<ResourceId>,
    pub(in crate::fleet) at: Position,
    pub(in crate::fleet) why: String,
}

/// What came up on the way; whoever walks takes it after each group.
#[derive(Debug, Default)]
pub(in crate::fleet) struct Findings {
    pub(in crate::fleet) problems: Vec<Problem>,
    pub(in crate::fleet) missing: Vec<MissingItem>,
    /// Files of certificates that are not there. Earlier releases exported none where there was no certificate, so one
    /// is only missing if its owner cannot log in.
    pub(in crate::fleet) without_certificates: Vec<MissingItem>,
    pub(in crate::fleet) notes: Vec<String>,
    /// Fields that are not known.
    pub(in crate::fleet) unknown_fields: u64,
    /// Certificates whose fingerprint in the file is their SHA-256, and not the SHA-1 that is shown here.
    pub(in crate::fleet) other_fingerprints: u64,
}

impl Findings {
    pub(super) fn has_too_many_problems(&self) -> bool {
        self.problems.len() > MAX_PROBLEMS
    }
}
