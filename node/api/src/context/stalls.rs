//! Describes a stalled group or integration, with the cause and the remedy.

use mainstay_core::{
    ids::SpaceId,
    state::{
        replica::Replica,
        spools::SpoolId,
        stalls::{Stall, StallCause, Stalls},
    },
};

use super::{command_line::CommandLine, to_proto::quoted};

/// Further stalls are only counted in the status of the cluster.
const LISTED: usize = 10;

/// For the status of one group or integration; empty unless it is stalled. It quotes no message and no response of a target.
pub(crate) fn text(state: &Replica, stalls: &Stalls, spool: SpoolId) -> String {
    let text = |stall: &Stall| {
        let seconds = stall.duration.as_secs();
        let Remedy {
            cause,
            advice,
            command,
        } = remedy(state, CommandLine::new(state.catalog()), spool, stall.cause);
        format!("stalled for {seconds} s: {cause}; {advice}: `{command}`")
    };
    stalls.get(&spool).map(text).unwrap_or_default()
}

/// For the status of the cluster, the largest backlogs first.
pub(crate) fn warnings(state: &Replica, stalls: &Stalls) -> Vec<String> {
    let sized = |spool: &SpoolId| {
        state.spools().partition(spool.partition())?;
        Some((state.backlog(*spool).messages, *spool))
    };
    let mut spools: Vec<_> = stalls.keys().filter_map(sized).collect();
    spools.sort_unstable_by(|one, other| other.cmp(one));
    let warning = |(backlog, spool): &(u64, SpoolId)| {
        let (name, text) = (name_of(state, *spool), text(state, stalls, *spool));
        format!("{name}, with a backlog of {backlog}, is {text}")
    };
    let mut warnings: Vec<_> = spools.iter().take(LISTED).map(warning).collect();
    if spools.len() > LISTED {
        warnings.push(format!(
            "{} more groups or integrations are stalled; see `mainstay group list` and `mainstay integration list`",
            spools.len() - LISTED
        ));
    }
    warnings
}

/// Names the group, integration or stream that a spool belongs to, and its registry or broker.
pub(crate) fn name_of(state: &Replica, spool: SpoolId) -> String {
    let (name, space) = if let Some(group) = state.groups().get(spool) {
        (
            format!("the group {}", quoted(group.name.asked.as_str())),
            group.space,
        )
    } else if let Some(integration) = state.integrations().of_spool(spool.backlog()) {
        (
            format!("the integration {}", quoted(&integration.settings.name)),
            integration.space,
        )
    } else if let Some(stream) = state.streams().get(spool) {
        (format!("the stream {}", quoted(&stream.name)), stream.space)
    } else {
        return "a deleted group or integration".to_owned();
    };
    let kind = match space {
        SpaceId::Registry(_) => "registry",
        SpaceId::Broker(_) => "broker",
    };
    format!("{name} of {kind} {}", space.id())
}

/// Clauses in lower case. The advice leads to the command.
#[derive(Debug)]
pub(crate) struct Remedy {
    pub(crate) cause: String,
    pub(crate) advice: &'static str,
    pub(crate) command: String,
}

pub(crate) fn remedy(
    state: &Replica,
    commands: CommandLine<'_>,
    spool: SpoolId,
    cause: StallCause,
) -> Remedy {
    let integration = state.integrations().of_spool(spool);
    let is_memberless = (state.groups().get(spool)).is_some_and(|group| group.members.is_empty());
    let is_link_down = integration
        .zip(state.integrations().status(spool))
        .is_some_and(|(one, status)| one.is_link_down(&status.health));
    let (cause_text, advice, verb) = match cause {
        StallCause::DataGroupUnavailable => return of_data_group(state, spool),
        StallCause::NoMember if is_memberless => (
            "it has no member",
            "start a worker, or discard the backlog with `mainstay group delete`",
            "",
        ),
        StallCause::NoMember => (
            "no member is connected",
            "start a worker, or delete the members' sessions to discard the backlog",
            "",
        ),
        StallCause::Suspended => (
            "its members are disabled or lack permission",
            "undo that change, or start a worker that may join",
            "",
        ),
        StallCause::Unacknowledged if integration.is_some() => (
            "the target does not respond",
            "send it a test message",
            "test",
        ),
        StallCause::Unacknowledged => (
            "its members acknowledge nothing",
            "check the workers, or set the label mainstay-group-ack-timeout if a message takes longer",
            "",
        ),
        StallCause::DamagedFile => (
            "a spool file is damaged and no node has supplied it",
            "start the nodes that are down, or drop the file's messages",
            "",
        ),
        StallCause::Paused => ("it is paused", "resume it", "resume"),
        StallCause::Failing if is_link_down => (
            "the other broker cannot be reached, refuses the login, or confirms nothing",
            "read the error in its status, and check the link and that broker",
            "status",
        ),
        StallCause::Failing => (
            "it keeps failing",
            "repair the target or skip the blocking message; its status has the error",
            "status",
        ),
        StallCause::NoConnection => (
            "its database has no stream connection",
            "add one, or delete the export",
            "",
        ),
        StallCause::DeadLettersFull => (
            "its dead letters are full",
            "replay or purge them",
            "dead-letters list",
        ),
    };
    let command = match (integration, state.groups().get(spool)) {
        _ if cause == StallCause::DamagedFile => "mainstay cluster skip-damaged".to_owned(),
        _ if cause == StallCause::NoConnection => {
            "mainstay integration connection set --help".to_owned()
        }
        (Some(integration), _) => commands.integration(verb, integration),
        (None, Some(group)) => commands.in_space("group list", group.space),
        (None, None) => "mainstay status".to_owned(),
    };
    Remedy {
        cause: cause_text.to_owned(),
        advice,
        command,
    }
}

fn of_data_group(state: &Replica, spool: SpoolId) -> Remedy {
    let cause = state.unavailable_group_of(spool).map(|group| {
        let nodes = group
            .replicas
            .all
            .iter()
            .filter_map(|replica| state.node(replica.node));
        let shown = nodes.map(|node| match node.incarnation {
            Some(_) => node.name.to_string(),
            None => format!("{} (down)", node.name),
        });
        let mut names: Vec<String> = shown.collect();
        names.sort_unstable();
        format!(
            "data group {}, on {}, has no quorum",
            group.id,
            names.join(", ")
        )
    });
    Remedy {
        cause: cause.unwrap_or_else(|| "a data group had no quorum".to_owned()),
        advice: "start that group's nodes, or recover it",
        command: "mainstay cluster status".to_owned(),
    }
}
