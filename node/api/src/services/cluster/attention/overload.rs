//! Nodes that are overloaded, or have closed all their clients.

use mainstay_core::cluster::control::FenceCause;
use mainstay_proto::mainstay::v1::{AttentionItem, NodeStatistics, attention_item::Severity};

use super::item;
use crate::runtime::overload::Cause;

pub(super) fn items(node: &NodeStatistics) -> Vec<AttentionItem> {
    let of_node = |kind, reason: &str, what: String, advice| AttentionItem {
        node: node.name.clone(),
        reason: reason.to_owned(),
        ..item::new(
            Severity::Warning,
            kind,
            &format!("the node {} {what}", node.name),
            advice,
        )
    };
    let is_reported = |cause: &Cause| {
        node.overload_causes
            .iter()
            .any(|label| label == cause.label())
    };
    let overloaded = Cause::ALL.into_iter().filter(is_reported).map(|cause| {
        let what = format!("is overloaded: {}", cause.description());
        of_node("overloaded", cause.label(), what, cause.advice())
    });
    let fence = FenceCause::ALL
        .into_iter()
        .find(|cause| cause.label() == node.fence_cause);
    let fenced = fence.map(|cause| {
        let what = format!(
            "closed all its clients in the last 15 minutes, because {}",
            cause.description()
        );
        let advice = match cause {
            FenceCause::ApplyLag | FenceCause::ProposerFull => Cause::Apply.advice(),
            _ => "check its log, its CPU and the network to the other nodes at that time",
        };
        of_node("node_fenced", cause.label(), what, advice)
    });
    overloaded.chain(fenced).collect()
}
