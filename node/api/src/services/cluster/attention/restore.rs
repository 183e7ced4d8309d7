//! The integrations that a restore has paused. They need an item of their own, since one without a backlog never stalls.

use mainstay_core::state::replica::Replica;
use mainstay_proto::mainstay::v1::{AttentionItem, attention_item::Severity};

use super::item;
use crate::{context::prose::counted, services::clients::scope::Scope};

pub(super) fn paused_integrations(state: &Replica, scope: &Scope) -> Option<AttentionItem> {
    let integrations = state.integrations().iter();
    let count = integrations
        .filter(|(one, _)| {
            one.is_paused_by_restore() && scope.has_space(state.catalog(), one.space)
        })
        .count();
    let description = format!(
        "the restore of this cluster has paused {}",
        counted(count, "integration")
    );
    let advice = "if this cluster replaces the original one, resume forwarding";
    (count > 0).then(|| AttentionItem {
        command: "mainstay integration resume --all".to_owned(),
        ..item::new(Severity::Warning, "paused_by_restore", &description, advice)
    })
}
