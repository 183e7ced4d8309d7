//! Decides from the digests at one marker which members are consistent.

use std::collections::{BTreeMap, BTreeSet};

use mainstay_core::{
    ids::{Index, NodeId},
    state::replica::Replica,
};
use mainstay_proto::internal::v1::StateReport;

use super::digest::Digest;

const SKIPPED: &str = "it skipped this check while it started or caught up";

/// How a member's state compares with those of the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It equals that of a majority of the voters.
    Consistent,
    /// It differs from that of a majority, so the member takes itself out of service.
    Diverged,
    /// States differ, and no majority of the voters agrees.
    Conflict,
    /// The member, or one that the verdict depends on, is still computing its digest.
    Pending,
    /// It could not be compared, for this reason.
    Unchecked(String),
}

impl Verdict {
    /// The word that commands print.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Consistent => "consistent",
            Self::Diverged => "diverged",
            Self::Conflict => "conflict",
            Self::Pending | Self::Unchecked(_) => "unchecked",
        }
    }

    /// Why there is no result, if there is none.
    pub fn reason(&self) -> Option<&str> {
        match self {
            Self::Pending => Some("the check has not finished"),
            Self::Unchecked(reason) => Some(reason),
            _ => None,
        }
    }

    /// Whether the member, or its replica of a data group, passed the marker without a digest.
    pub(super) fn is_skipped(&self) -> bool {
        self.reason().is_some_and(|text| text.ends_with(SKIPPED))
    }
}

/// What one member says about one marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Report {
    Digest(Digest),
    /// It went out of service at an earlier marker.
    OutOfService,
    /// It has not reached the marker, or is computing the digest.
    Pending,
    Offline,
    /// It will never have a digest to compare, for this reason.
    Incomparable(&'static str),
}

impl Report {
    /// Reads a member's probe response.
    pub(super) fn of(report: Option<&StateReport>, marker: Index) -> Self {
        let Some(report) = report else {
            return Self::Incomparable("it runs a release before 0.3.0");
        };
        let is_comparable = report.digest_version == Replica::DIGEST_VERSION;
        let found = report.digests.iter().find(|one| one.index == marker.0);
        match found.and_then(|one| one.digest[..].try_into().ok()) {
            Some(digest) if is_comparable => Self::Digest(Digest(digest)),
            _ if report.is_diverged => Self::OutOfService,
            _ if !is_comparable => {
                Self::Incomparable("its release computes another digest version")
            }
            _ if report.done_through < marker.0 => Self::Pending,
            _ => Self::Incomparable(SKIPPED),
        }
    }

    pub(super) fn digest(&self) -> Option<Digest> {
        match self {
            Self::Digest(digest) => Some(*digest),
            _ => None,
        }
    }

    /// Whether asking again may give another report.
    pub(super) fn is_open(&self) -> bool {
        matches!(self, Self::Pending | Self::Offline)
    }
}

/// The reports of all members about one marker.
#[derive(Debug)]
pub(super) struct Tally {
    pub(super) reports: BTreeMap<NodeId, Report>,
    /// The voters at the marker: two sets during a change of voters.
    pub(super) voters: Vec<BTreeSet<u64>>,
    /// Pending members have had their time, and no longer delay the alarm.
    pub(super) is_overdue: bool,
}

impl Tally {
    pub(super) fn verdicts(&self) -> BTreeMap<NodeId, Verdict> {
        let digests: BTreeSet<Digest> = self.reports.values().filter_map(Report::digest).collect();
        let majority = digests.iter().find(|digest| self.has_majority(**digest));
        let waits = !self.is_overdue && self.reports.values().any(|one| *one == Report::Pending);
        let verdict = |report: &Report| match report {
            Report::Digest(digest) => match majority {
                Some(majority) if majority == digest => Verdict::Consistent,
                Some(_) => Verdict::Diverged,
                None if waits => Verdict::Pending,
                None if digests.len() > 1 => Verdict::Conflict,
                None => Verdict::Unchecked("too few voters could be compared".to_owned()),
            },
            Report::OutOfService => Verdict::Diverged,
            Report::Pending => Verdict::Pending,
            Report::Offline => Verdict::Unchecked("it is offline".to_owned()),
            Report::Incomparable(reason) => Verdict::Unchecked((*reason).to_owned()),
        };
        let reports = self.reports.iter();
        reports.map(|(node, one)| (*node, verdict(one))).collect()
    }

    /// Of all voters, not only of those that reported.
    fn has_majority(&self, digest: Digest) -> bool {
        let agrees = |id: &&u64| self.reports.get(&NodeId(**id)) == Some(&Report::Digest(digest));
        let is_majority = |set: &BTreeSet<u64>| set.iter().filter(agrees).count() > set.len() / 2;
        !self.voters.is_empty() && self.voters.iter().all(is_majority)
    }
}

#[cfg(test)]
mod tests {
    use mainstay_proto::internal::v1::StateDigest;

    use super::*;

    /// One character for each of the members 0, 1, ...: a letter is a digest, `?` is pending and `-` offline.
    fn tally(members: &str, voters: &[&[u64]]) -> Tally {
        let report = |member| match member {
            b'?' => Report::Pending,
            b'-' => Report::Offline,
            letter => Report::Digest(Digest([letter; 32])),
        };
        Tally {
            reports: (0..).map(NodeId).zip(members.bytes().map(report)).collect(),
            voters: voters
                .iter()
                .map(|set| set.iter().copied().collect())
                .collect(),
            is_overdue: false,
        }
    }

    fn shown(tally: &Tally) -> String {
        let symbol = |verdict| match verdict {
            Verdict::Consistent => '=',
            Verdict::Diverged => 'D',
            Verdict::Conflict => 'C',
            Verdict::Pending => '?',
            Verdict::Unchecked(_) => '-',
        };
        tally.verdicts().into_values().map(symbol).collect()
    }

    #[test]
    fn only_a_majority_of_all_voters_makes_a_member_diverged() {
        let three: &[&[u64]] = &[&[0, 1, 2]];
        for (members, voters, expected) in [
            ("aaa", three, "==="),
            ("baa", three, "D=="),
            ("aa?", three, "==?"),
            ("abc", three, "CCC"),
            ("ab-", three, "CC-"),
            ("ab?", three, "???"),
            ("a--", three, "---"),
            // Learners are checked, and do not count.
            ("aabbb", three, "==DDD"),
            ("ab-bb", three, "CC-CC"),
            ("aab--", &[&[0, 1, 2, 3, 4]], "CCC--"),
            ("aabb", &[&[0, 1, 2, 3]], "CCCC"),
            // During a change of voters both sets have to agree.
            ("aabb", &[&[0, 1, 2], &[1, 2, 3]], "CCCC"),
            ("aaba", &[&[0, 1, 2], &[1, 2, 3]], "==D="),
        ] {
            assert_eq!(shown(&tally(members, voters)), expected, "{members}");
        }
    }

    #[test]
    fn a_member_that_never_finishes_does_not_hide_a_conflict() {
        let mut tally = tally("ab?", &[&[0, 1, 2]]);
        tally.is_overdue = true;
        assert_eq!(shown(&tally), "CC?");
    }

    #[test]
    fn only_a_digest_of_the_same_marker_and_version_is_compared() {
        let mut report = StateReport {
            digest_version: Replica::DIGEST_VERSION,
            digests: vec![StateDigest {
                index: 5,
                digest: vec![1; 32].into(),
            }],
            done_through: 8,
            is_diverged: false,
        };
        let of = |report: &StateReport, marker| Report::of(Some(report), Index(marker));
        assert_eq!(of(&report, 5), Report::Digest(Digest([1; 32])));
        assert!(matches!(of(&report, 8), Report::Incomparable(_)));
        assert_eq!(of(&report, 9), Report::Pending);
        assert!(matches!(
            Report::of(None, Index(5)),
            Report::Incomparable(_)
        ));
        report.digest_version += 1;
        assert!(matches!(of(&report, 5), Report::Incomparable(_)));
        report.is_diverged = true;
        assert_eq!(of(&report, 9), Report::OutOfService);
    }
}
