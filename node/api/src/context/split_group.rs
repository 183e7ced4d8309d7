//! The warning for groups that differ only in their kind of login. Their members look like one group, but share no messages.

use mainstay_core::state::groups::{Group, Groups, LoginKind};

pub(crate) const ADVICE: &str = "to share the messages, let all members log in as named users; if the copies are intended, \
                                 give the groups different names";

/// The kinds of login that each have a group with one name and filter; at least two.
pub(crate) struct SplitGroup(Vec<LoginKind>);

impl SplitGroup {
    pub(crate) fn of(groups: &Groups, group: &Group) -> Option<Self> {
        let kinds = groups.kinds_named(&group.space, &group.name);
        (kinds.len() > 1).then_some(Self(kinds))
    }

    /// True for exactly one of the groups, so that a list can report them once.
    pub(crate) fn starts_with(&self, group: &Group) -> bool {
        self.0.first() == Some(&group.kind)
    }

    /// Completes the sentence "The group is".
    pub(crate) fn description(&self) -> String {
        let kinds = Vec::from_iter(self.0.iter().map(|kind| match kind {
            LoginKind::Backend => "back ends",
            LoginKind::Device => "devices",
            LoginKind::Anonymous => "anonymous clients",
        }));
        format!(
            "split by kind of login: {} form separate groups, and each group gets every message",
            kinds.join(" and ")
        )
    }
}
