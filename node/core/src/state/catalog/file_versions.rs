//! Which copies of the watched file (`apply.file`) are older than the one that was applied last, below feature level 9.
//!
//! Each node reports the digests of its copy when they change, and the order of the reports orders the versions. No clock or
//! file time is compared. Going back to an earlier text is a change too, and so makes that version the newest.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::state::catalog::Conflict;

/// A copy whose version was forgotten counts as older than all others.
const KEPT_VERSIONS: usize = 64;

type Digest = [u8; 16];

/// No copy has these digests.
const RESTORED: FileDigests = FileDigests {
    text: [0; 16],
    with_passwords: [0; 16],
};

/// What identifies a copy. The two are ordered separately, so that a new password does not make an old text look new.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileDigests {
    pub text: Digest,
    /// Of the text and the clients' passwords that it references.
    pub with_passwords: Digest,
}

/// A node's current copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileReport {
    pub node: Arc<str>,
    pub digests: FileDigests,
    /// The node is about to apply it.
    pub applies: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileVersions {
    texts: VersionOrder,
    with_passwords: VersionOrder,
    /// By node name.
    copies: BTreeMap<Arc<str>, FileDigests>,
    applied: Option<FileDigests>,
}

/// Oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct VersionOrder(Vec<Digest>);

impl FileVersions {
    pub fn copy_of(&self, node: &str) -> Option<FileDigests> {
        self.copies.get(node).copied()
    }

    /// Of a restored cluster. It marks that in the format of level 8, which the backup may have.
    pub(crate) fn restored() -> Self {
        Self {
            applied: Some(RESTORED),
            ..Self::default()
        }
    }

    /// Whether no version has been applied since the cluster was restored.
    pub fn is_restored(&self) -> bool {
        self.applied == Some(RESTORED)
    }

    pub fn applied(&self) -> Option<FileDigests> {
        self.applied.filter(|_| !self.is_restored())
    }

    /// Whether a newer version than this reported one has been applied.
    pub fn is_outdated(&self, copy: FileDigests) -> bool {
        self.applied.is_some_and(|applied| {
            self.texts.rank(copy.text) < self.texts.rank(applied.text)
                || self.with_passwords.rank(copy.with_passwords)
                    < self.with_passwords.rank(applied.with_passwords)
        })
    }

    /// The versions after a report, without the copies of nodes that have left.
    pub(crate) fn after(
        &self,
        report: &FileReport,
        is_member: impl Fn(&str) -> bool,
    ) -> Result<Self, Conflict> {
        let (mut after, new) = (self.clone(), report.digests);
        after.copies.retain(|node, _| is_member(node));
        let old = after.copies.insert(Arc::clone(&report.node), new);
        after.texts.record(old.map(|old| old.text), new.text);
        let old = old.map(|old| old.with_passwords);
        after.with_passwords.record(old, new.with_passwords);
        if report.applies {
            if after.is_outdated(new) {
                return Err(Conflict::Stale);
            }
            after.applied = Some(new);
        }
        Ok(after)
    }
}

impl VersionOrder {
    fn rank(&self, digest: Digest) -> Option<usize> {
        self.0.iter().position(|known| *known == digest)
    }

    /// A node that only catches up with a later version leaves the order as it is.
    fn record(&mut self, old: Option<Digest>, new: Digest) {
        let (from, to) = (old.and_then(|old| self.rank(old)), self.rank(new));
        if old == Some(new) || to > from {
            return;
        }
        self.0.retain(|known| *known != new);
        self.0.push(new);
        self.0.drain(..self.0.len().saturating_sub(KEPT_VERSIONS));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(text: u8, password: u8) -> FileDigests {
        let mut with_passwords = [text; 16];
        with_passwords[0] = password;
        FileDigests {
            text: [text; 16],
            with_passwords,
        }
    }

    /// Returns whether the report was accepted.
    fn report(
        versions: &mut FileVersions,
        node: &str,
        digests: FileDigests,
        applies: bool,
    ) -> bool {
        let node = node.into();
        let report = FileReport {
            node,
            digests,
            applies,
        };
        let after = versions.after(&report, |_| true);
        after.map(|after| *versions = after).is_ok()
    }

    #[test]
    fn a_slow_node_applies_no_version_before_the_applied_one() {
        let versions = &mut FileVersions::default();
        report(versions, "slow", copy(1, 0), false);
        for text in 1..=3 {
            assert!(report(versions, "fast", copy(text, 0), true));
        }
        assert!(!report(versions, "slow", copy(1, 0), true));
        assert!(!report(versions, "slow", copy(2, 0), true));
        assert!(!report(versions, "new", copy(2, 0), true));
        assert!(report(versions, "slow", copy(3, 0), true));
    }

    #[test]
    fn a_rollback_is_a_new_version() {
        let versions = &mut FileVersions::default();
        report(versions, "b", copy(2, 0), false);
        for text in [2, 3, 2, 3] {
            assert!(report(versions, "a", copy(text, 0), true));
            assert_eq!(versions.is_outdated(copy(2, 0)), text == 3);
        }
    }

    #[test]
    fn a_new_password_does_not_renew_an_old_text() {
        let versions = &mut FileVersions::default();
        report(versions, "b", copy(1, 0), true);
        report(versions, "a", copy(2, 0), true);
        assert!(!report(versions, "b", copy(1, 9), true));
        assert!(report(versions, "a", copy(2, 9), true));
        assert!(!report(versions, "b", copy(2, 0), true));
    }

    #[test]
    fn a_forgotten_version_stays_outdated() {
        let versions = &mut FileVersions::default();
        report(versions, "stuck", copy(0, 0), true);
        for text in 1..=200 {
            assert!(report(versions, "a", copy(text, 0), true));
        }
        assert_eq!(versions.texts.0.len(), KEPT_VERSIONS);
        assert!(!report(versions, "stuck", copy(0, 0), true));
    }
}
