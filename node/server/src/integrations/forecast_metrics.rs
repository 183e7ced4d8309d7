//! The metric of the time that is left until a backlog holds its publishers. Every node writes it for each scrape.

use std::{collections::BTreeSet, fmt::Write};

use mainstay_core::{
    state::{replica::Replica, spools::SpoolId},
    time::ClusterTime,
};

use super::stream_metrics::escape;

pub const NAME: &str = "mainstay_backlog_time_left_seconds";
pub const HELP: &str = "Time until a backlog that holds publishers is full, if nothing is consumed; +Inf unless it is behind, 0 while it is full";
pub const LABELS: [&str; 3] = ["kind", "name", "resource"];

/// Only the most urgent backlogs have a series, since under the label `mainstay-full-queue=hold` any reader can add one.
const MAX_SERIES: usize = 100;

/// Adds to a response in the text format of Prometheus.
pub fn write(state: &Replica, now: ClusterTime, text: &mut String) {
    let forecasts = state.forecasts(now).into_iter().map(|(spool, forecast)| {
        let left = forecast.time_left.filter(|_| forecast.is_behind);
        (
            left.map_or(u64::MAX, |left| left.as_secs()),
            spool,
            forecast.space.id(),
        )
    });
    let mut written = BTreeSet::new();
    for (seconds, spool, resource) in BTreeSet::from_iter(forecasts).into_iter().take(MAX_SERIES) {
        let Some((kind, name)) = describe(state, spool) else {
            continue;
        };
        // Writing to a string does not fail.
        if written.is_empty() {
            let _ = write!(text, "# HELP {NAME} {HELP}\n# TYPE {NAME} gauge\n");
        }
        // Different kinds of login can have groups with the same name.
        if written.insert((kind, name, resource)) {
            let labels = format!(
                r#"kind="{kind}",name="{}",resource="{resource}""#,
                escape(name)
            );
            let _ = match seconds {
                u64::MAX => writeln!(text, "{NAME}{{{labels}}} +Inf"),
                seconds => writeln!(text, "{NAME}{{{labels}}} {seconds}"),
            };
        }
    }
}

fn describe(state: &Replica, spool: SpoolId) -> Option<(&'static str, &str)> {
    if let Some(group) = state.groups().get(spool) {
        return Some(("group", group.name.asked.as_str()));
    }
    let name = &state
        .integrations()
        .of_spool(spool.backlog())?
        .settings
        .name;
    match spool == spool.backlog() {
        true => Some(("integration", name)),
        false => Some(("dead_letters", name)),
    }
}
