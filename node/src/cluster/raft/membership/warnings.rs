//! Problems of the membership that an operator should fix, in words for `cluster status`.

use super::{releases::MemberDetails, state::MembershipState};

impl MembershipState {
    /// What only this node can see. Other members get it in its probe responses.
    pub(crate) fn own_warnings(&self) -> Vec<String> {
        self.shared.latency.warnings(self.shared.channels.name())
    }

    /// The warnings of all members that respond, and what follows from comparing them.
    pub(crate) fn warnings(&self, members: &[MemberDetails]) -> Vec<String> {
        let responding = members.iter().filter(|member| member.silent.is_none());
        let mut all = self.own_warnings();
        all.extend(responding.flat_map(|member| member.warnings.clone()));
        all.sort();
        all.dedup();
        all
    }
}
