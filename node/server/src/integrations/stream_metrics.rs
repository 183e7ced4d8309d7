//! The metrics of streams. As those of integrations, they are written anew for each scrape, and by one node alone.

use std::{collections::BTreeSet, fmt::Write};

use mainstay_core::{
    ids::NodeId,
    state::{replica::Replica, streams::Stream},
    time::ClusterTime,
};

/// The labels of [`PER_STREAM`].
pub const LABELS: [&str; 2] = ["name", "resource"];

#[derive(Debug)]
pub struct StreamMetric {
    pub name: &'static str,
    pub kind: &'static str,
    pub help: &'static str,
    value: fn(&Replica, &Stream, ClusterTime) -> u64,
}

pub const PER_STREAM: [StreamMetric; 5] = [
    StreamMetric {
        name: "mainstay_stream_messages",
        kind: "gauge",
        help: "Messages that a stream keeps",
        value: |state, stream, _| state.backlog(stream.spool).messages,
    },
    StreamMetric {
        name: "mainstay_stream_bytes",
        kind: "gauge",
        help: "Size of a stream",
        value: |state, stream, _| state.backlog(stream.spool).bytes,
    },
    StreamMetric {
        name: "mainstay_stream_limit_bytes",
        kind: "gauge",
        help: "Size at which a stream drops its oldest messages",
        value: |state, stream, _| state.stream_limit(stream),
    },
    StreamMetric {
        name: "mainstay_stream_age_seconds",
        kind: "gauge",
        help: "Age of the oldest message of a stream, by the cluster clock",
        value: |state, stream, now| {
            let oldest = state.backlog(stream.spool).oldest;
            oldest.map_or(0, |time| now.since(time).as_secs())
        },
    },
    StreamMetric {
        name: "mainstay_stream_evicted_total",
        kind: "counter",
        help: "Messages that a stream dropped early at a spool limit of its registry, broker or cluster",
        value: |_, stream, _| stream.evicted,
    },
];

/// The labels of [`PER_READER`].
pub const READER_LABELS: [&str; 4] = ["name", "resource", "login", "reader"];

/// The gauges of a stored position, each with its help.
pub const PER_READER: [(&str, &str); 2] = [
    (
        "mainstay_stream_reader_lag_messages",
        "Messages of a stream from a stored position on",
    ),
    (
        "mainstay_stream_reader_retention_percent",
        "How much of its stream's age or size limit the unread messages of a stored position take",
    ),
];

/// Of each stream, only so many positions have metrics: those that are furthest behind. A fleet may have one for each device.
const MAX_READERS: usize = 100;

/// Adds all streams to a response in the text format of Prometheus, if this node has been running the longest.
pub fn write(state: &Replica, node: NodeId, now: ClusterTime, text: &mut String) {
    let own = state.node(node).and_then(|node| node.incarnation);
    let oldest = state.nodes().filter_map(|node| node.incarnation).min();
    if state.streams().is_empty() || own.is_none() || own != oldest {
        return;
    }
    for metric in &PER_STREAM {
        let (name, help, kind) = (metric.name, metric.help, metric.kind);
        // Writing to a string does not fail. The name of a stream needs no escaping.
        let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
        for stream in state.streams().iter() {
            let value = (metric.value)(state, stream, now);
            let (label, resource) = (&stream.name, stream.space.id());
            let _ = writeln!(
                text,
                r#"{name}{{name="{label}",resource="{resource}"}} {value}"#
            );
        }
        text.push('\n');
    }
    write_readers(state, now, text);
}

fn write_readers(state: &Replica, now: ClusterTime, text: &mut String) {
    let mut series = Vec::new();
    for stream in state.streams().iter() {
        let (readers, mut named) = (
            state.stream_readers(stream, now, MAX_READERS),
            BTreeSet::new(),
        );
        // Of a name with several filters, the first is furthest behind.
        for (key, _, lag) in readers
            .iter()
            .filter(|(key, ..)| named.insert((key.login, &key.name)))
        {
            let (resource, login) = (stream.space.id(), state.catalog().display_login(&key.login));
            let values = [&*stream.name, resource.as_str(), login, &key.name];
            let labels = READER_LABELS
                .iter()
                .zip(values)
                .map(|(name, value)| format!("{name}=\"{}\"", escape(value)));
            series.push((
                Vec::from_iter(labels).join(","),
                [lag.messages, lag.retention_percent],
            ));
        }
    }
    for (at, (name, help)) in PER_READER.iter().enumerate().filter(|_| !series.is_empty()) {
        let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} gauge\n");
        for (labels, values) in &series {
            let _ = writeln!(text, "{name}{{{labels}}} {}", values[at]);
        }
        text.push('\n');
    }
}

pub(super) fn escape(value: &str) -> String {
    value
        .replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('\n', r"\n")
}
