//! Describes a stalled group or integration, with the cause and the remedy.

use mainstay_core::{
    ids::SpaceId,
    state::{
        replica::Replica,
        spools::SpoolId,
        stalls::{Stall, StallCause, Stalls},
    },
};

use super::to_proto::quoted;

/// Further stalls are only counted in the status of the cluster.
const LISTED: usize = 10;

/// For the status of one group or integration; empty unless it is stalled. It quotes no message and no response of a target.
pub(crate) fn text(state: &Replica, stalls: &Stalls, spool: SpoolId) -> String {
    let text = |stall: &Stall| {
        let seconds = stall.duration.as_secs();
        format!(
            "stalled for {seconds} s: {}",
            advice(state, spool, stall.cause)
        )
    };
    stalls.get(&spool).map(text).unwrap_or_default()
}

/// For the status of the cluster, the largest backlogs first.
pub(crate) fn warnings(state: &Replica, stalls: &Stalls) -> Vec<String> {
    let sized = |spool: &SpoolId| {
        Some((
            state.spools().partition(spool.partition())?.pending(),
            *spool,
        ))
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
            "{} more groups or integrations are stalled; see `mainstay iot group list` and `mainstay iot integration list`",
            spools.len() - LISTED
        ));
    }
    warnings
}

/// Names the group or integration that a spool belongs to, and its registry or broker.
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
    } else {
        return "a deleted group or integration".to_owned();
    };
    let kind = match space {
        SpaceId::Registry(_) => "registry",
        SpaceId::Broker(_) => "broker",
    };
    format!("{name} of {kind} {}", space.id())
}

fn advice(state: &Replica, spool: SpoolId, cause: StallCause) -> String {
    let integration = state.integrations().of_spool(spool);
    let command = |verb: &str| {
        let id = integration
            .map(|one| one.id.to_string())
            .unwrap_or_default();
        format!("`mainstay iot integration {verb} {id}`")
    };
    match cause {
        StallCause::NoMember => "no member is connected; start a worker, or delete the members' sessions to discard the backlog".to_owned(),
        StallCause::Suspended => "its members are disabled or lack permission; undo the change (`mainstay user check` shows the rule), or start a worker that may join".to_owned(),
        StallCause::Unacknowledged if integration.is_some() => format!("the target does not respond; check it with {}", command("test")),
        StallCause::Unacknowledged => "its members acknowledge nothing; check the workers, or set the label mainstay-group-ack-timeout if a message takes longer".to_owned(),
        StallCause::DamagedFile => "a spool file is damaged and no node has supplied it; start members that are down, or drop its messages with `mainstay cluster skip-damaged`".to_owned(),
        StallCause::Paused => format!("it is paused; resume it with {}", command("resume")),
        StallCause::Failing => format!("it keeps failing; {} shows the error, and `skip` moves a blocking message to the dead letters", command("status")),
        StallCause::DeadLettersFull => format!("its dead letters are full; replay or purge them, see {}", command("dead-letters list")),
    }
}
