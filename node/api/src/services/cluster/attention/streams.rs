//! Streams whose history is shorter than their settings say, and replays that have missed messages.

use std::time::Duration;

use mainstay_core::{
    state::{replica::Replica, streams::Stream},
    time::ClusterTime,
};
use mainstay_proto::mainstay::v1::{AttentionItem, attention_item::Severity};

use super::item;
use crate::{
    context::{
        command_line::CommandLine,
        prose::{counted, span},
        to_proto::quoted,
    },
    services::clients::scope::Scope,
};

/// An eviction is listed for this long, or until its messages would have expired anyway.
const RECENT: Duration = Duration::from_secs(24 * 3_600);

pub(super) fn items(
    state: &Replica,
    commands: CommandLine<'_>,
    scope: &Scope,
    now: ClusterTime,
) -> Vec<AttentionItem> {
    let (catalog, streams) = (state.catalog(), state.streams());
    let visible = streams.iter();
    let visible = visible.filter(|one| scope.has_space(catalog, one.space));
    let shortened = visible.filter_map(|one| shortened(state, commands, one, now));
    let incomplete = streams.replays().filter_map(|(spool, replay)| {
        let integration = state.integrations().of_spool(spool)?;
        if replay.missed == 0 || !scope.has_space(catalog, integration.space) {
            return None;
        }
        let description = format!(
            "the replay of the stream {} into the integration {}{} missed {}, which the stream no longer had",
            quoted(&replay.stream_name),
            quoted(&integration.settings.name),
            commands.of_space(integration.space),
            counted(replay.missed, "message")
        );
        let advice = "if retention dropped them, raise the stream's limits; cancelling the replay after its end removes this warning";
        let found = AttentionItem {
            integration_id: integration.id.to_string(),
            command: commands.integration("status", integration),
            ..item::new(Severity::Warning, "replay_incomplete", &description, advice)
        };
        Some(item::in_space(catalog, integration.space, found))
    });
    shortened.chain(incomplete).collect()
}

fn shortened(
    state: &Replica,
    commands: CommandLine<'_>,
    stream: &Stream,
    now: ClusterTime,
) -> Option<AttentionItem> {
    if now.since(stream.evicted_at?) >= RECENT.min(stream.settings.max_age()) {
        return None;
    }
    let oldest = state.backlog(stream.spool).oldest;
    let description = format!(
        "a shared spool limit has shortened the history of the stream {}{} to {}, and has dropped {} early",
        quoted(&stream.name),
        commands.of_space(stream.space),
        span(oldest.map_or(Duration::ZERO, |at| now.since(at))),
        counted(stream.evicted, "message")
    );
    let advice = "drain the backlogs of groups and integrations, make streams smaller, or raise limits.space_spool_bytes and \
                  limits.cluster_spool_bytes";
    let found = AttentionItem {
        command: commands.in_space("stream list", stream.space),
        ..item::new(Severity::Warning, "stream_shortened", &description, advice)
    };
    Some(item::in_space(state.catalog(), stream.space, found))
}
