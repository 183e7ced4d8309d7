//! The table in `node/docs/reference/metrics.md`: it is made from the descriptions of the metrics, and from the labels with which they
//! are recorded.
//!
//! `MAINSTAY_WRITE=1 cargo test -p mainstay --lib manual` renews it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
    time::Duration,
};

use mainstay_api as api;
use mainstay_server::{
    cluster::{control, raft},
    config::manual_page::compare,
    integrations,
    mqtt::listener,
    runtime::{open_files::Files, process, tls},
    storage::{connection_log, raft_log},
};
use metrics::{
    Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
    with_local_recorder,
};

use super::{space_metrics, start::describe_metrics};

/// A label with more values than this is shown without them.
const SHOWN_VALUES: usize = 6;

#[derive(Default)]
struct Described {
    kind: &'static str,
    help: String,
    /// Each with the values that it has from the start.
    labels: Option<BTreeMap<String, BTreeSet<String>>>,
}

/// All metrics by name.
#[derive(Default)]
struct Metrics(Mutex<BTreeMap<String, Described>>);

impl Metrics {
    fn describe(&self, kind: &'static str, name: &KeyName, help: &SharedString) {
        let mut all = self.0.lock().unwrap();
        let metric = all.entry(name.as_str().to_owned()).or_default();
        (metric.kind, metric.help) = (kind, help.to_string());
    }

    fn record(&self, key: &Key) {
        let mut all = self.0.lock().unwrap();
        let metric = all.entry(key.name().to_owned()).or_default();
        let labels = metric.labels.get_or_insert_default();
        for label in key.labels() {
            let values = labels.entry(label.key().to_owned()).or_default();
            values.insert(label.value().to_owned());
        }
    }
}

impl Recorder for Metrics {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe("counter", &name, &help);
    }

    fn describe_gauge(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe("gauge", &name, &help);
    }

    fn describe_histogram(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe("histogram", &name, &help);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        self.record(key);
        Counter::noop()
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        self.record(key);
        Gauge::noop()
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        self.record(key);
        Histogram::noop()
    }
}

fn rows() -> String {
    let all = Metrics::default();
    with_local_recorder(&all, || {
        describe_metrics();
        Files::claim().describe();
        api::transport::metrics::record_each();
        connection_log::metrics::record_each();
        control::metrics::record_each();
        listener::metrics::record_each();
        raft::metrics::record_each();
        raft_log::metrics::record_each();
        tls::metrics::handshake_done("tls", Duration::ZERO);
        tls::metrics::certificate_ends("tls", Some(0));
        tls::metrics::certificates_reloaded("tls", true);
    });
    let mut all = all.0.into_inner().unwrap();
    for (name, help) in space_metrics::described() {
        let metric = Described {
            kind: "gauge",
            help: format!("{help}; only with `admin.space_metrics`"),
            labels: Some(
                ["kind", "id"]
                    .map(|label| (label.to_owned(), BTreeSet::new()))
                    .into(),
            ),
        };
        all.insert(name.to_owned(), metric);
    }
    for (name, kind, help) in process::METRICS {
        let (help, labels) = (help.to_owned(), Some(BTreeMap::new()));
        all.insert(name.to_owned(), Described { kind, help, labels });
    }
    for metric in &integrations::metrics::PER_INTEGRATION {
        let labels = integrations::metrics::LABELS.map(|label| (label.to_owned(), BTreeSet::new()));
        let described = Described {
            kind: metric.kind(),
            help: format!("{}; only on the node that forwards it", metric.help),
            labels: Some(labels.into()),
        };
        all.insert(metric.name.to_owned(), described);
    }
    let labels =
        integrations::forecast_metrics::LABELS.map(|label| (label.to_owned(), BTreeSet::new()));
    let described = Described {
        kind: "gauge",
        help: format!(
            "{}; for the 100 most urgent",
            integrations::forecast_metrics::HELP
        ),
        labels: Some(labels.into()),
    };
    all.insert(integrations::forecast_metrics::NAME.to_owned(), described);
    for (name, help) in integrations::stream_metrics::PER_READER {
        let labels = integrations::stream_metrics::READER_LABELS
            .map(|label| (label.to_owned(), BTreeSet::new()));
        let described = Described {
            kind: "gauge",
            help: format!(
                "{help}; for the 100 of a stream that are furthest behind, and only on the node that has run the longest"
            ),
            labels: Some(labels.into()),
        };
        all.insert(name.to_owned(), described);
    }
    for metric in &integrations::stream_metrics::PER_STREAM {
        let labels = integrations::stream_metrics::LABELS;
        let described = Described {
            kind: metric.kind,
            help: format!("{}; only on the node that has run the longest", metric.help),
            labels: Some(
                labels
                    .map(|label| (label.to_owned(), BTreeSet::new()))
                    .into(),
            ),
        };
        all.insert(metric.name.to_owned(), described);
    }
    let row = |(name, metric): (String, Described)| {
        assert!(!metric.help.is_empty(), "{name} has no description");
        let labels = metric.labels;
        let labels = labels.unwrap_or_else(|| panic!("record {name} in record_each of its module"));
        let labels = labels.into_iter().map(|(label, values)| {
            let values: Vec<_> = values.into_iter().collect();
            match values.len() {
                2..=SHOWN_VALUES => format!("`{label}`: {}", values.join(", ")),
                _ => format!("`{label}`"),
            }
        });
        let labels = labels.collect::<Vec<_>>().join("; ");
        format!(
            "| `{name}` | {} | {labels} | {} |\n",
            metric.kind, metric.help
        )
    };
    all.into_iter().map(row).collect()
}

#[test]
fn the_manual_has_every_metric_as_it_is_described() {
    compare("reference/metrics.md", |page| {
        let head = "| --- | --- | --- | --- |\n";
        let (text, _) = page.split_once(head).expect("the table is last");
        format!("{text}{head}{}", rows())
    });
}
