//! The bridges of other brokers that are offline, or whose site has a wrong clock, by their retained states.
//!
//! Any client that may publish such a state can create many, so only the listed items are built, and the others are counted.

use std::time::Duration;

use mainstay_core::{ids::SpaceId, protocol::origin::state_topic, state::replica::Replica};
use mainstay_proto::mainstay::v1::{AttentionItem, attention_item::Severity};

use super::{LISTED, item};
use crate::{
    context::{
        command_line::{CommandLine, argument},
        prose::span,
        to_proto::quoted,
    },
    services::clients::scope::Scope,
};

/// The result includes the number of items that are not listed.
pub(super) fn items(
    state: &Replica,
    commands: CommandLine<'_>,
    scope: &Scope,
) -> (Vec<AttentionItem>, usize) {
    let (catalog, states) = (state.catalog(), state.bridge_states());
    let is_visible = |space: SpaceId| scope.has_space(catalog, space);
    let mut items = Vec::new();
    for (space, client_id, ()) in states.offline.sample(is_visible, LISTED) {
        items.push(offline(commands, space, client_id));
    }
    for (space, client_id, seconds) in states.wrong_clocks.sample(is_visible, LISTED) {
        items.push(wrong_clock(commands, space, client_id, seconds));
    }
    let total = states.offline.count(is_visible) + states.wrong_clocks.count(is_visible);
    let unlisted = total - items.len();
    (items, unlisted)
}

fn offline(commands: CommandLine<'_>, space: SpaceId, client_id: &str) -> AttentionItem {
    let description = format!(
        "the bridge {}{} is offline: its connection has ended, and no messages arrive from its site",
        quoted(client_id),
        commands.of_space(space)
    );
    let advice = "check the site's broker, its network and its login; if the bridge will not return, delete its retained state";
    let topic = state_topic(argument(client_id, "CLIENT_ID"));
    let found = AttentionItem {
        command: commands.in_space(&format!("topic delete '{topic}'"), space),
        client_id: client_id.to_owned(),
        ..item::new(Severity::Warning, "bridge_offline", &description, advice)
    };
    item::in_space(commands.catalog, space, found)
}

fn wrong_clock(
    commands: CommandLine<'_>,
    space: SpaceId,
    client_id: &str,
    seconds_ahead: i64,
) -> AttentionItem {
    let description = format!(
        "when the bridge {}{} connected, the clock of its site was {} {} this cluster's, so its messages may have wrong times",
        quoted(client_id),
        commands.of_space(space),
        span(Duration::from_secs(seconds_ahead.unsigned_abs())),
        if seconds_ahead > 0 {
            "ahead of"
        } else {
            "behind"
        }
    );
    let advice = "correct the clock that is wrong, then disconnect the bridge, which compares the clocks when it reconnects";
    let command = format!("client disconnect {}", argument(client_id, "CLIENT_ID"));
    let found = AttentionItem {
        command: commands.in_space(&command, space),
        client_id: client_id.to_owned(),
        ..item::new(
            Severity::Warning,
            "bridge_clock_wrong",
            &description,
            advice,
        )
    };
    item::in_space(commands.catalog, space, found)
}
