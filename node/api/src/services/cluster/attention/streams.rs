//! Streams whose history is shorter than their settings say, and readers and replays that miss messages or are about to.

use std::time::Duration;

use mainstay_core::{
    limits::STREAM_POSITIONS,
    state::{
        replica::Replica,
        spools::SpoolId,
        streams::{PositionKey, Stream},
    },
    time::ClusterTime,
};
use mainstay_proto::mainstay::v1::{AttentionItem, attention_item::Severity};

use super::item;
use crate::{
    context::{
        command_line::{CommandLine, argument},
        prose::{REPLAY_BLOCKED, counted, span},
        to_proto::quoted,
    },
    services::clients::scope::Scope,
};

/// An eviction is listed for this long, or until its messages would have expired anyway.
const RECENT: Duration = Duration::from_secs(24 * 3_600);
/// Of a stream's age or size limit. The alert has the same.
const BEHIND_PERCENT: u64 = 80;

pub(super) fn items(
    state: &Replica,
    commands: CommandLine<'_>,
    scope: &Scope,
    now: ClusterTime,
) -> Vec<AttentionItem> {
    let (catalog, streams) = (state.catalog(), state.streams());
    let visible = streams.iter();
    let visible = visible.filter(|one| scope.has_space(catalog, one.space));
    let of_streams = visible.flat_map(|one| {
        let limit =
            shortened(state, commands, one, now).or_else(|| full(state, commands, one, now));
        limit.into_iter().chain(readers(state, commands, one, now))
    });
    let blocked = streams
        .replays()
        .filter_map(|(spool, _)| blocked(state, commands, scope, spool));
    let incomplete = streams.replays().filter_map(|(spool, replay)| {
        let integration = state.integrations().of_spool(spool)?;
        if replay.missed == 0 || !scope.has_space(catalog, integration.space) {
            return None;
        }
        let description = format!(
            "the replay of the stream {} into the integration {}{} missed {}{}, which the stream no longer had",
            quoted(&replay.stream_name),
            quoted(&integration.settings.name),
            commands.of_space(integration.space),
            if streams.replay_details(spool).is_some_and(|one| one.is_start_dropped) { "at least " } else { "" },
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
    of_streams.chain(incomplete).chain(blocked).collect()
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
    let advice =
        "drain the backlogs of groups and integrations, make streams smaller, or grow the disks";
    let found = AttentionItem {
        command: commands.in_space("stream list", stream.space),
        ..item::new(Severity::Warning, "stream_shortened", &description, advice)
    };
    Some(item::in_space(state.catalog(), stream.space, found))
}

/// A stream at its own size limit.
fn full(
    state: &Replica,
    commands: CommandLine<'_>,
    stream: &Stream,
    now: ClusterTime,
) -> Option<AttentionItem> {
    let (records, settings) = (
        state.spools().partition(stream.spool.partition())?,
        &stream.settings,
    );
    let (age, limit) = (
        now.since(records.oldest_time()?),
        records.limits(state.spools().limits()).spool_bytes,
    );
    // It drops whole chunks, so it is never quite full.
    let is_full =
        records.bytes() >= limit / 4 * 3 && stream.missing(records, 0..records.next_pending(0)) > 0;
    if !is_full || age >= settings.max_age() / 2 {
        return None;
    }
    let description = format!(
        "the stream {}{} is at its size limit, and keeps {} instead of {}",
        quoted(&stream.name),
        commands.of_space(stream.space),
        span(age),
        span(settings.max_age())
    );
    let advice = match settings.max_bytes > limit {
        true => {
            "grow the disks, raise limits.spool_bytes if it is set, or lower its --max-age to what it keeps"
        }
        false => "raise its --max-bytes, or lower its --max-age to what it keeps",
    };
    let found = AttentionItem {
        command: commands.in_space("stream list", stream.space),
        ..item::new(Severity::Warning, "stream_full", &description, advice)
    };
    Some(item::in_space(state.catalog(), stream.space, found))
}

/// One item for the stored positions that have missed messages, and one for those that are about to.
fn readers(
    state: &Replica,
    commands: CommandLine<'_>,
    stream: &Stream,
    now: ClusterTime,
) -> Vec<AttentionItem> {
    let (mut missed, mut behind) = (Vec::new(), Vec::new());
    for (key, position, lag) in state.stream_readers(stream, now, STREAM_POSITIONS) {
        if lag.overtaken > 0 || position.missed_at.is_some_and(|at| now.since(at) < RECENT) {
            missed.push((
                key,
                format!(
                    "has missed {}",
                    counted(position.missed + lag.overtaken, "message")
                ),
            ));
        } else if lag.retention_percent >= BEHIND_PERCENT {
            let text = format!(
                "is {} behind, at {}% of the stream's retention",
                counted(lag.messages, "message"),
                lag.retention_percent
            );
            behind.push((key, text));
        }
    }
    let item = |kind, found: Vec<(PositionKey, String)>, advice| {
        let (key, what) = found.first()?;
        let others = match found.len() - 1 {
            0 => String::new(),
            count => format!(" (and {})", counted(count, "further reader")),
        };
        let description = format!(
            "the reader {} of {} in the stream {}{} {what}{others}",
            quoted(&key.name),
            quoted(state.catalog().display_login(&key.login)),
            quoted(&stream.name),
            commands.of_space(stream.space)
        );
        let command = format!("stream reader list {}", argument(&stream.name, "NAME"));
        let found = AttentionItem {
            command: commands.in_space(&command, stream.space),
            ..item::new(Severity::Warning, kind, &description, advice)
        };
        Some(item::in_space(state.catalog(), stream.space, found))
    };
    let items = [
        item(
            "stream_reader_missed",
            missed,
            "raise the stream's limits or correct the login's rules; setting or deleting the position removes this warning",
        ),
        item(
            "stream_reader_behind",
            behind,
            "start or speed up its client, raise the stream's limits, or delete the position if it is unused",
        ),
    ];
    Vec::from_iter(items.into_iter().flatten())
}

fn blocked(
    state: &Replica,
    commands: CommandLine<'_>,
    scope: &Scope,
    backlog: SpoolId,
) -> Option<AttentionItem> {
    let integration = state.integrations().of_spool(backlog)?;
    if !scope.has_space(state.catalog(), integration.space) || !state.is_replay_blocked(backlog) {
        return None;
    }
    let description = format!(
        "the replay into the integration {}{} waits, since {}",
        quoted(&integration.settings.name),
        commands.of_space(integration.space),
        REPLAY_BLOCKED
    );
    let advice = "fix the cause of the dead letters and replay or purge them, raise the limit, or cancel the replay";
    let found = AttentionItem {
        integration_id: integration.id.to_string(),
        command: commands.integration("status", integration),
        ..item::new(Severity::Warning, "replay_blocked", &description, advice)
    };
    Some(item::in_space(state.catalog(), integration.space, found))
}
