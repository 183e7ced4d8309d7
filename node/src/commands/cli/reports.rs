//! Prints the results of `cluster finalize`, `cluster usage`, `cluster measure-log` and `node seed`.

use mainstay_client::{
    output::{Error, Printer, Table, Value},
    record, size,
};
use mainstay_proto::{
    internal::v1::{MeasureLogRequest, MeasureLogResponse, SeedResponse},
    mainstay::v1::{FinalizeClusterResponse, ListUsageResponse},
};

pub(super) fn finalized(done: &FinalizeClusterResponse, printer: &Printer) -> Result<(), Error> {
    let FinalizeClusterResponse { before, now, .. } = done;
    let text = match (now > before, done.held_by.is_empty()) {
        (true, _) => {
            format!("the cluster uses feature level {now} from now on (before: {before})\n")
        }
        (false, true) => format!("the cluster uses feature level {now} already\n"),
        // The error says it.
        (false, false) => String::new(),
    };
    let value = record!(done => feature_level = now, before, newest, held_by);
    printer.report(value, &text)
}

pub(super) fn usage(usage: &ListUsageResponse, printer: &Printer) -> Result<(), Error> {
    // More than three decimals would be noise.
    let rate = |rate: f64| serde_json::Number::from_f64((rate * 1_000.0).round() / 1_000.0);
    let usages = Value::list(&usage.usages, |of| {
        record!(of =>
            id, kind, name, folder_id, connections, sessions,
            messages_per_second = rate(of.messages_per_second),
            received_bytes_per_second = rate(of.received_bytes_per_second),
            sent_bytes_per_second = rate(of.sent_bytes_per_second),
            queued_bytes, retained_bytes, limits_reached,
        )
    });
    let headers = [
        "KIND",
        "NAME",
        "ID",
        "FOLDER",
        "CONNECTIONS",
        "SESSIONS",
        "MESSAGES/S",
        "RECEIVED/S",
        "SENT/S",
        "QUEUED",
        "RETAINED",
        "LIMITS",
    ];
    let table = Table::of(headers, &usage.usages, |of| {
        [
            of.kind.clone(),
            of.name.clone(),
            of.id.clone(),
            of.folder_id.clone(),
            of.connections.to_string(),
            of.sessions.to_string(),
            format!("{:.1}", of.messages_per_second),
            size::text(of.received_bytes_per_second),
            size::text(of.sent_bytes_per_second),
            size::text(of.queued_bytes as f64),
            size::text(of.retained_bytes as f64),
            of.limits_reached.to_string(),
        ]
    });
    let mut text = table.plain();
    if !usage.missing_nodes.is_empty() {
        let missing = usage.missing_nodes.join(", ");
        text += &format!("clients of {missing} are not included: no response\n");
    }
    printer.report(record!(usage => usages = usages, missing_nodes), &text)
}

pub(super) fn measured(
    found: &MeasureLogResponse,
    asked: MeasureLogRequest,
    printer: &Printer,
) -> Result<(), Error> {
    let (commands, nanos) = (found.commands.max(1), found.nanoseconds.max(1));
    let rate = u128::from(commands) * 1_000_000_000 / u128::from(nanos);
    let rate = u64::try_from(rate).unwrap_or(u64::MAX);
    // By Little's law.
    let mean = u64::from(asked.in_flight) * (nanos / 1_000) / commands;
    let slowest = found.slowest_nanoseconds / 1_000;
    let value = record!(found =>
        node, commands, commands_per_second = rate, mean_microseconds = mean, slowest_microseconds = slowest,
    );
    let text = format!(
        "{rate} commands/s of {} bytes, {} in flight, through {}\n\
         latency: {mean} us mean, {slowest} us maximum\n",
        asked.bytes, asked.in_flight, found.node
    );
    printer.report(value, &text)
}

pub(super) fn seeded(response: &SeedResponse, printer: &Printer) -> Result<(), Error> {
    let seeded = &response.seeded;
    let table = Table::of(["KIND", "NAME", "ID", "CREATED"], seeded, |one| {
        let created = if one.created { "now" } else { "before" };
        [&one.kind, &one.name, &one.id, created].map(str::to_owned)
    });
    let value = Value::list(seeded, |one| record!(one => kind, name, id, created));
    printer.report(value, &table.plain())
}
