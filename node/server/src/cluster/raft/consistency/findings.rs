//! What the state checks have found so far, as data and in words.

use std::collections::BTreeMap;

use mainstay_core::ids::{Index, NodeId};

use super::{
    digest::Digest,
    verdict::{Report, Tally, Verdict},
};
use crate::cluster::raft::status::Member;

/// The result of one state check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckResult {
    /// The marker at which the states were compared; 0 if there was none.
    pub index: Index,
    /// The verdict of a member covers its replicas of data groups.
    pub members: Vec<MemberResult>,
    /// The differences between those replicas, each with its remedy.
    pub group_warnings: Vec<String>,
}

impl CheckResult {
    /// Whether a member has skipped the marker. A difference is final, since a later check may not show it.
    pub(super) fn needs_another_check(&self) -> bool {
        let verdicts = || self.members.iter().map(|member| &member.verdict);
        verdicts().any(Verdict::is_skipped)
            && !verdicts().any(|one| matches!(one, Verdict::Diverged | Verdict::Conflict))
    }
}

/// One member in a [`CheckResult`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberResult {
    pub node: NodeId,
    pub name: String,
    pub verdict: Verdict,
    pub digest: Option<Digest>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    /// This node is out of service, or about to be. It never changes back.
    pub(super) is_diverged: bool,
    /// The marker of the newest check, and its results.
    index: Index,
    newest: BTreeMap<NodeId, (Verdict, Option<Digest>)>,
    /// The verdicts of all checks together: a difference is not forgotten because a member went offline.
    known: BTreeMap<NodeId, Verdict>,
}

impl Findings {
    pub(super) fn update(&mut self, index: Index, tally: &Tally) {
        let verdicts = tally.verdicts();
        let has_majority = verdicts.values().any(|one| *one == Verdict::Consistent);
        if has_majority {
            self.known.retain(|_, known| *known != Verdict::Conflict);
        }
        self.index = index;
        self.newest.clear();
        for (node, verdict) in verdicts {
            let differed = matches!(
                self.known.get(&node),
                Some(Verdict::Diverged | Verdict::Conflict)
            );
            let is_news = match verdict {
                Verdict::Pending => false,
                Verdict::Unchecked(_) => !differed,
                _ => true,
            };
            if is_news {
                self.known.insert(node, verdict.clone());
            }
            let digest = tally.reports.get(&node).and_then(Report::digest);
            self.newest.insert(node, (verdict, digest));
        }
    }

    pub(super) fn set_diverged(&mut self, me: NodeId) {
        self.is_diverged = true;
        self.known.insert(me, Verdict::Diverged);
    }

    pub(super) fn verdict(&self, node: NodeId) -> Verdict {
        self.known.get(&node).cloned().unwrap_or(Verdict::Pending)
    }

    /// Whether a check at this marker or a later one has all the results that it can get.
    pub(super) fn is_complete(&self, marker: Index) -> bool {
        let mut verdicts = self.newest.values();
        self.index >= marker && verdicts.all(|(verdict, _)| *verdict != Verdict::Pending)
    }

    /// The newest check if it is not older than `marker`. A member without a result is unchecked for the reason `missing`.
    pub(super) fn result(&self, marker: Index, members: Vec<Member>, missing: &str) -> CheckResult {
        let is_current = self.index >= marker;
        let result = |member: Member| {
            let found = self
                .newest
                .get(&member.node)
                .filter(|_| is_current)
                .cloned();
            let (verdict, digest) =
                found.unwrap_or_else(|| (Verdict::Unchecked(missing.to_owned()), None));
            let verdict = match self.verdict(member.node) {
                known @ (Verdict::Diverged | Verdict::Conflict) => known,
                _ => verdict,
            };
            MemberResult {
                node: member.node,
                name: member.name,
                verdict,
                digest,
            }
        };
        CheckResult {
            index: if is_current { self.index } else { Index(0) },
            members: members.into_iter().map(result).collect(),
            group_warnings: Vec::new(),
        }
    }

    /// The differences among these members, each with its remedy.
    pub(super) fn warnings(&self, members: &[Member]) -> Vec<String> {
        let diverged = self.names(members, &Verdict::Diverged).into_iter();
        let diverged = diverged.map(out_of_service);
        diverged.chain(self.conflict(members)).collect()
    }

    /// The warning that states differ and no majority agrees, if so.
    pub(super) fn conflict(&self, members: &[Member]) -> Option<String> {
        let names = self.names(members, &Verdict::Conflict);
        (!names.is_empty()).then(|| {
            format!(
                "the states of {} differ and no majority of the voters agrees, so finalization and new members are blocked; \
                 start or upgrade the voters that are unchecked, or follow \"Repair a forked cluster\" in \
                 node/docs/operate/consistency.md",
                names.join(", ")
            )
        })
    }

    pub(super) fn names<'a>(&self, members: &'a [Member], verdict: &Verdict) -> Vec<&'a str> {
        let found = members
            .iter()
            .filter(|member| self.known.get(&member.node) == Some(verdict));
        let mut names: Vec<&str> = found.map(|member| member.name.as_str()).collect();
        names.sort_unstable();
        names
    }
}

/// What is wrong with a diverged node, and the remedy.
pub(super) fn out_of_service(name: &str) -> String {
    format!(
        "{name} is out of service because its state differs from that of the majority; save its state with `mainstay backup \
         create` on {name}, then restart it with an empty data directory"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three voters, with the digest 1, 2 or 3, or offline (0).
    fn check(findings: &mut Findings, digests: [u8; 3]) -> [&'static str; 3] {
        let reports = digests.map(|digest| match digest {
            0 => Report::Offline,
            digest => Report::Digest(Digest([digest; 32])),
        });
        let tally = Tally {
            reports: (0..).map(NodeId).zip(reports).collect(),
            voters: vec![[0, 1, 2].into()],
            is_overdue: false,
        };
        findings.update(Index(findings.index.0 + 1), &tally);
        [0, 1, 2].map(|node| findings.verdict(NodeId(node)).label())
    }

    #[test]
    fn a_conflict_lasts_until_a_majority_agrees() {
        let findings = &mut Findings::default();
        let conflict = ["conflict", "conflict", "unchecked"];
        assert_eq!(check(findings, [1, 2, 0]), conflict);
        assert_eq!(check(findings, [1, 0, 0]), conflict);
        let resolved = ["consistent", "unchecked", "consistent"];
        assert_eq!(check(findings, [1, 0, 1]), resolved);
    }

    #[test]
    fn a_member_stays_diverged_while_it_is_offline() {
        let findings = &mut Findings::default();
        let diverged = ["consistent", "diverged", "consistent"];
        assert_eq!(check(findings, [1, 2, 1]), diverged);
        assert_eq!(check(findings, [1, 0, 1]), diverged);
        assert_eq!(check(findings, [3, 3, 3]), ["consistent"; 3]);
    }
}
