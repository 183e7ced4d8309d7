//! Groups and integrations: a warning as soon as one has no member, is split or fails, and an error once it is stalled.
//!
//! The item of a backlog that holds publishers says how much time is left until it does.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use mainstay_core::{
    state::{
        groups::Group,
        integrations::{Integration, IntegrationStatus, RemoteOrigins},
        replica::{Forecast, Replica},
        spools::SpoolId,
        stalls::{StallCause, Stalls},
    },
    time::ClusterTime,
};
use mainstay_proto::mainstay::v1::{
    AttentionItem, ListAttentionResponse, attention_item::Severity,
};

use super::item;
use crate::{
    context::{
        command_line::CommandLine,
        prose::{counted, span},
        split_group::{self, SplitGroup},
        stalls,
        to_proto::{quoted, signed},
    },
    services::clients::scope::Scope,
};

/// A backlog's rate so far says little about a later time.
const HORIZON: Duration = Duration::from_secs(90 * 24 * 3_600);

#[derive(Clone, Copy)]
struct Backlogs<'a> {
    state: &'a Replica,
    commands: CommandLine<'a>,
    stalls: &'a Stalls,
    forecasts: &'a BTreeMap<SpoolId, Forecast>,
}

/// The items, the largest backlog first, and the sums of all backlogs.
pub(super) fn report(
    state: &Replica,
    commands: CommandLine<'_>,
    stalls: &Stalls,
    scope: &Scope,
    now: ClusterTime,
) -> ListAttentionResponse {
    let forecasts = &state.forecasts(now);
    let (backlogs, catalog) = (
        Backlogs {
            state,
            commands,
            stalls,
            forecasts,
        },
        state.catalog(),
    );
    let (mut response, mut items) = (ListAttentionResponse::default(), Vec::new());
    for (spool, group) in state
        .groups()
        .iter()
        .filter(|(_, group)| scope.has_space(catalog, group.space))
    {
        let pending = backlogs.pending(spool);
        response.group_backlog_messages += pending;
        let name = || {
            format!(
                "the group {}{}",
                quoted(group.name.asked.as_str()),
                commands.of_space(group.space)
            )
        };
        let fault = (group.connected == 0).then_some((
            "group_without_members",
            "has no connected member",
            StallCause::NoMember,
        ));
        items.extend(
            backlogs
                .item(spool, "group_stalled", fault, name)
                .into_iter()
                .chain(backlogs.split(group, name))
                .map(|found| {
                    let found = AttentionItem {
                        group_name: group.name.group().to_owned(),
                        group_filter: group.name.filter.as_str().to_owned(),
                        ..item::in_space(catalog, group.space, found)
                    };
                    (pending, found)
                }),
        );
    }
    for (integration, status) in state
        .integrations()
        .iter()
        .filter(|(one, _)| scope.has_space(catalog, one.space))
    {
        let (spool, pending) = (integration.spool, backlogs.pending(integration.spool));
        response.integration_backlog_messages += pending;
        response.dead_letters += backlogs.pending(spool.dead_letters());
        let fault = (status.health.is_failing && !integration.is_paused).then_some((
            "integration_failing",
            "is failing",
            StallCause::Failing,
        ));
        let unconnected = integration.lacks_connection().then_some((
            "export_without_connection",
            "runs an export whose database has no stream connection",
            StallCause::NoConnection,
        ));
        let mut stalled =
            backlogs.item(spool, "integration_stalled", unconnected.or(fault), || {
                backlogs.name(integration)
            });
        if let Some(found) = stalled
            .as_mut()
            .filter(|_| fault.is_some() && state.unavailable_group_of(spool).is_none())
        {
            found.description += &last_error(status);
        }
        for found in stalled
            .into_iter()
            .chain(backlogs.dead_letters(integration, status))
            .chain(backlogs.origins(integration))
        {
            let integration_id = integration.id.to_string();
            items.push((
                pending,
                AttentionItem {
                    integration_id,
                    ..item::in_space(catalog, integration.space, found)
                },
            ));
        }
    }
    items.sort_by_key(|(pending, _)| Reverse(*pending));
    response.items = items.into_iter().map(|(_, item)| item).collect();
    response
}

impl Backlogs<'_> {
    /// `fault` is what is wrong before that counts as a stall: its kind, its words, and the cause that the stall will have.
    fn item(
        self,
        spool: SpoolId,
        stalled_kind: &str,
        fault: Option<(&str, &str, StallCause)>,
        name: impl Fn() -> String,
    ) -> Option<AttentionItem> {
        let remedy = |cause| stalls::remedy(self.state, self.commands, spool, cause);
        let (severity, kind, what, remedy) = match (self.stalls.get(&spool), fault) {
            (Some(stall), _) => {
                let (remedy, waited) = (remedy(stall.cause), span(stall.duration));
                let what = format!("has been stalled for {waited}: {}", remedy.cause);
                (Severity::Error, stalled_kind, what, remedy)
            }
            (None, Some((kind, what, cause))) => {
                (Severity::Warning, kind, what.to_owned(), remedy(cause))
            }
            (None, None) => {
                let forecast = self.forecasts.get(&spool).filter(|one| one.is_urgent())?;
                let kind = match forecast.is_full() {
                    true => "backlog_full",
                    false => "backlog_filling",
                };
                let remedy = self.growth_remedy(spool, forecast);
                (Severity::Warning, kind, remedy.cause.clone(), remedy)
            }
        };
        let description = match self.pending(spool) {
            0 => format!("{} {what}", name()),
            count => format!(
                "{} {what}. It has {} waiting",
                name(),
                counted(count, "message")
            ),
        };
        let time_left = self.forecasts.get(&spool).and_then(|one| one.time_left);
        let severity = match time_left {
            Some(Duration::ZERO) => Severity::Error,
            _ => severity,
        };
        let outlook = match time_left.filter(|left| *left < HORIZON) {
            Some(Duration::ZERO) => ". Its backlog is full, and holds its publishers".to_owned(),
            Some(left) => format!(
                ". If none is consumed, its backlog is full in about {}, and then holds its publishers",
                span(left)
            ),
            None => String::new(),
        };
        Some(AttentionItem {
            command: remedy.command,
            ..item::new(severity, kind, &(description + &outlook), remedy.advice)
        })
    }

    fn growth_remedy(self, spool: SpoolId, forecast: &Forecast) -> stalls::Remedy {
        let (advice, command) = match self.state.integrations().of_spool(spool) {
            Some(integration) => (
                "speed up its target, grow the disks or its limit, or choose --full-backlog drop",
                self.commands.integration("status", integration),
            ),
            None => (
                "add workers, grow the disks, or set the label mainstay-full-queue=drop",
                self.commands.in_space("group list", forecast.space),
            ),
        };
        stalls::Remedy {
            cause: "is far behind".to_owned(),
            advice,
            command,
        }
    }

    fn split(self, group: &Group, name: impl Fn() -> String) -> Option<AttentionItem> {
        let split =
            SplitGroup::of(self.state.groups(), group).filter(|split| split.starts_with(group))?;
        let description = format!("{} is {}", name(), split.description());
        Some(AttentionItem {
            command: self.commands.in_space("group list", group.space),
            ..item::new(
                Severity::Warning,
                "group_split",
                &description,
                split_group::ADVICE,
            )
        })
    }

    fn dead_letters(
        self,
        integration: &Integration,
        status: &IntegrationStatus,
    ) -> Option<AttentionItem> {
        let count =
            Some(self.pending(integration.spool.dead_letters())).filter(|count| *count > 0)?;
        let filtered = self.state.integrations().filtered(integration.spool);
        let (severity, what) = match status.delivered + filtered {
            // A bridge that only fetches has nothing to deliver.
            0 if !integration.settings.filters.is_empty() || integration.settings.takes_events => {
                (Severity::Error, "has delivered nothing, and has")
            }
            _ => (Severity::Warning, "has"),
        };
        let forecast = self.forecasts.get(&integration.spool.dead_letters());
        let outlook = match forecast
            .filter(|one| one.is_urgent())
            .and_then(|one| one.time_left)
        {
            Some(Duration::ZERO) => " They are full, so it forwards nothing.".to_owned(),
            Some(left) => format!(
                " They are full in about {}, and it then forwards nothing.",
                span(left)
            ),
            None => String::new(),
        };
        let description = format!(
            "{} {what} {}.{outlook}{}",
            self.name(integration),
            counted(count, "dead letter"),
            last_error(status)
        );
        let advice = "correct the target or the transform, then replay or purge the dead letters";
        Some(AttentionItem {
            command: self.commands.integration("dead-letters list", integration),
            ..item::new(severity, "dead_letters", &description, advice)
        })
    }

    /// What the last login of a bridge to another Mainstay has found.
    fn origins(self, integration: &Integration) -> Option<AttentionItem> {
        let (kind, what, advice) = match self.state.integrations().origins(integration.spool)? {
            RemoteOrigins::Unsupported
            | RemoteOrigins::Accepted {
                clock_difference: 0,
            } => return None,
            RemoteOrigins::Denied { state_topic } => (
                "bridge_origins_denied",
                format!(
                    "loses the times and event IDs of its messages, since it may not publish {}",
                    quoted(state_topic)
                ),
                "give it a user at the other broker that may publish that topic",
            ),
            RemoteOrigins::Accepted { clock_difference } => (
                "bridge_clock_differs",
                format!(
                    "found the other broker's clock {} s off at its last login",
                    clock_difference.unsigned_abs()
                ),
                "synchronize the clocks, then pause and resume it",
            ),
        };
        let description = format!("{} {what}", self.name(integration));
        Some(AttentionItem {
            command: self.commands.integration("status", integration),
            ..item::new(Severity::Warning, kind, &description, advice)
        })
    }

    fn name(self, integration: &Integration) -> String {
        format!(
            "the integration {}{}",
            quoted(&integration.settings.name),
            self.commands.of_space(integration.space)
        )
    }

    fn pending(self, spool: SpoolId) -> i64 {
        signed(self.state.backlog(spool).messages)
    }
}

/// Without what the target has said, which may quote a payload.
fn last_error(status: &IntegrationStatus) -> String {
    let error = status.health.public_error();
    error.map_or_else(String::new, |error| format!(" Last error: {error}."))
}
