//! Metrics of the registries and brokers that use most. The metrics library keeps a series for good, but which registries
//! and brokers are the busiest changes: so these lines are written anew for each request.

use std::{fmt::Write, sync::Arc};

use mainstay_core::{ids::SpaceId, state::replica::Replica};
use mainstay_server::cluster::monitoring::{
    ClusterTraffic, ClusterUsage, SpaceUsage, TrafficSource, UsageOrder, UsageRequest,
};

/// One metric: its name, its help text, and its value.
struct SpaceMetric {
    name: &'static str,
    help: &'static str,
    value: fn(&SpaceUsage, &Replica) -> f64,
}

/// The first five are of the clients of this node, the others are the same on all nodes.
const METRICS: [SpaceMetric; 11] = [
    SpaceMetric {
        name: "mainstay_space_connections",
        help: "Open client connections on this node",
        value: |usage, _| usage.traffic.connections as f64,
    },
    SpaceMetric {
        name: "mainstay_space_messages_per_second",
        help: "Messages published on this node, averaged over the last minute",
        value: |usage, _| usage.traffic.messages_per_second,
    },
    SpaceMetric {
        name: "mainstay_space_received_bytes_per_second",
        help: "Bytes received from clients of this node, averaged over the last minute",
        value: |usage, _| usage.traffic.received_bytes_per_second,
    },
    SpaceMetric {
        name: "mainstay_space_sent_bytes_per_second",
        help: "Bytes sent to clients of this node, averaged over the last minute",
        value: |usage, _| usage.traffic.sent_bytes_per_second,
    },
    SpaceMetric {
        name: "mainstay_space_limits_reached",
        help: "Times in the last minute that this node throttled or refused a client because of a limit",
        value: |usage, _| usage.traffic.limits_reached as f64,
    },
    SpaceMetric {
        name: "mainstay_space_sessions",
        help: "Persistent sessions in the cluster",
        value: |usage, _| usage.sessions as f64,
    },
    SpaceMetric {
        name: "mainstay_space_queued_bytes",
        help: "Size of the persistent session queues in the cluster",
        value: |usage, _| usage.queued_bytes as f64,
    },
    SpaceMetric {
        name: "mainstay_space_retained_bytes",
        help: "Size of the retained messages in the cluster",
        value: |usage, _| usage.retained_bytes as f64,
    },
    SpaceMetric {
        name: "mainstay_space_group_members",
        help: "Connected members of shared subscription groups in the cluster",
        value: |usage, state| state.groups().counts_of(&usage.space).connected as f64,
    },
    SpaceMetric {
        name: "mainstay_space_group_backlog_messages",
        help: "Messages of shared subscription groups that no member has acknowledged yet",
        value: |usage, state| state.group_backlog(Some(&usage.space)).messages as f64,
    },
    SpaceMetric {
        name: "mainstay_space_group_backlog_bytes",
        help: "Size of the spools of shared subscription groups",
        value: |usage, state| state.group_backlog(Some(&usage.space)).bytes as f64,
    },
];

/// What the lines are made of.
pub(super) struct SpaceMetrics {
    /// How many registries and brokers each metric shows; 0: no metric at all.
    pub(super) count: usize,
    pub(super) traffic: Arc<dyn TrafficSource>,
    pub(super) state: Box<dyn Fn() -> Arc<Replica> + Send + Sync>,
}

impl SpaceMetrics {
    /// Adds them to an answer in the text format of Prometheus. Only values above 0 are shown.
    pub(super) fn write(&self, text: &mut String) {
        if self.count == 0 {
            return;
        }
        let state = (self.state)();
        let traffic = ClusterTraffic {
            spaces: self.traffic.traffic(),
            missing: Vec::new(),
        };
        let request = UsageRequest {
            folder: None,
            order: UsageOrder::Connections,
            limit: usize::MAX,
        };
        let usage = ClusterUsage::new(&state, traffic, &request);
        write_busiest(&usage, &state, self.count, text);
    }
}

fn write_busiest(usage: &ClusterUsage, state: &Replica, count: usize, text: &mut String) {
    for metric in METRICS {
        let spaces = usage.spaces.iter();
        let values = spaces.map(|space| (space, (metric.value)(space, state)));
        let mut values: Vec<_> = values.filter(|(_, value)| *value > 0.0).collect();
        values.sort_by(|(_, one), (_, other)| other.total_cmp(one));
        values.truncate(count);
        if values.is_empty() {
            continue;
        }
        let (name, help) = (metric.name, metric.help);
        // Writing to a string does not fail.
        let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} gauge\n");
        for (space, value) in values {
            let (kind, id) = match space.space {
                SpaceId::Registry(id) => ("registry", id),
                SpaceId::Broker(id) => ("broker", id),
            };
            let _ = writeln!(text, "{name}{{kind=\"{kind}\",id=\"{id}\"}} {value}");
        }
        text.push('\n');
    }
}

/// Names and help texts, for the page of all metrics.
#[cfg(test)]
pub(super) fn described() -> [(&'static str, &'static str); METRICS.len()] {
    METRICS.map(|metric| (metric.name, metric.help))
}

#[cfg(test)]
mod tests {
    use mainstay_core::ids::ResourceId;

    use super::*;
    use mainstay_server::cluster::monitoring::SpaceTraffic;

    #[test]
    fn each_metric_shows_the_largest_values() {
        let broker = |number: u8| SpaceUsage {
            space: SpaceId::Broker(ResourceId::from_random([number; 17])),
            name: "b".into(),
            folder: "folder".parse().unwrap(),
            traffic: SpaceTraffic {
                connections: number.into(),
                ..SpaceTraffic::default()
            },
            sessions: 0,
            queued_bytes: u64::from(3 - number) * 100,
            retained_bytes: 0,
        };
        let usage = ClusterUsage {
            spaces: (0..4).map(broker).collect(),
            missing: Vec::new(),
        };
        let mut text = String::new();
        write_busiest(&usage, &Replica::default(), 2, &mut text);
        let line = |name: &str, number: u8, value: u32| {
            let id = ResourceId::from_random([number; 17]);
            format!("mainstay_space_{name}{{kind=\"broker\",id=\"{id}\"}} {value}")
        };
        let values: Vec<_> = text.lines().filter(|line| line.contains('{')).collect();
        let expected = [
            line("connections", 3, 3),
            line("connections", 2, 2),
            line("queued_bytes", 0, 300),
            line("queued_bytes", 1, 200),
        ];
        assert_eq!(values, expected);
        assert_eq!(text.matches(" gauge\n").count(), 2);
    }
}
