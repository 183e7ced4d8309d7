//! The metrics of integrations.
//!
//! The metrics library keeps a series for good, but integrations are deleted and change their node. So the lines of each
//! integration are written anew for each scrape, by its owner alone.

use std::fmt::Write;

use mainstay_core::{
    forwarding::Response,
    ids::{NodeId, SpaceId},
    state::{
        integrations::{Integration, IntegrationStatus},
        replica::Replica,
        spools::{Partition, SpoolBacklog},
    },
    time::ClusterTime,
};
use mainstay_proto::mainstay::v1::{Target, target::Kind};
use metrics::{Counter, Unit, counter, describe_counter};

const REQUESTS: &str = "mainstay_integration_requests_total";
const INBOUND: &str = "mainstay_integration_inbound_messages_total";

/// The labels of [`PER_INTEGRATION`].
pub const LABELS: [&str; 3] = ["integration", "name", "resource"];

#[derive(Debug)]
pub struct IntegrationMetric {
    pub name: &'static str,
    pub help: &'static str,
    value: fn(&Observed<'_>) -> u64,
}

struct Observed<'a> {
    integration: &'a Integration,
    status: &'a IntegrationStatus,
    backlog: SpoolBacklog,
    dead_letters: &'a Partition,
    limit_bytes: u64,
    filtered: u64,
    expired: u64,
    now: ClusterTime,
}

pub const PER_INTEGRATION: [IntegrationMetric; 12] = [
    IntegrationMetric {
        name: "mainstay_integration_backlog_messages",
        help: "Messages that the target of an integration has not confirmed yet",
        value: |one| one.backlog.messages,
    },
    IntegrationMetric {
        name: "mainstay_integration_backlog_bytes",
        help: "Size of the backlog of an integration",
        value: |one| one.backlog.bytes,
    },
    IntegrationMetric {
        name: "mainstay_integration_backlog_limit_bytes",
        help: "Limit of the backlog of an integration",
        value: |one| one.limit_bytes,
    },
    IntegrationMetric {
        name: "mainstay_integration_backlog_age_seconds",
        help: "Age of the oldest chunk in the backlog of an integration, by the cluster clock",
        value: |one| {
            one.backlog
                .oldest
                .map_or(0, |time| one.now.since(time).as_secs())
        },
    },
    IntegrationMetric {
        name: "mainstay_integration_dead_letters",
        help: "Dead letters of an integration that were neither replayed nor purged",
        value: |one| one.dead_letters.pending(),
    },
    IntegrationMetric {
        name: "mainstay_integration_failing",
        help: "1 while the target of an integration fails or is unreachable, otherwise 0",
        value: |one| u64::from(one.status.health.is_failing && !one.integration.is_paused),
    },
    IntegrationMetric {
        name: "mainstay_integration_paused",
        help: "1 while an integration is paused, otherwise 0",
        value: |one| u64::from(one.integration.is_paused),
    },
    IntegrationMetric {
        name: "mainstay_integration_delivered_total",
        help: "Messages that the target of an integration has confirmed",
        value: |one| one.status.delivered,
    },
    IntegrationMetric {
        name: "mainstay_integration_filtered_total",
        help: "Messages for which the transform of an integration yielded no result",
        value: |one| one.filtered,
    },
    IntegrationMetric {
        name: "mainstay_integration_expired_total",
        help: "Messages of a bridge or a republishing integration that reached no subscriber because they had expired",
        value: |one| one.expired,
    },
    IntegrationMetric {
        name: "mainstay_integration_dead_lettered_total",
        help: "Messages of an integration that became dead letters",
        value: |one| one.status.dead_lettered,
    },
    IntegrationMetric {
        name: "mainstay_integration_dropped_total",
        help: "Messages dropped at the limit of the backlog or of the dead letters of an integration",
        value: |one| one.status.dropped,
    },
];

impl IntegrationMetric {
    pub fn kind(&self) -> &'static str {
        if self.name.ends_with("_total") {
            "counter"
        } else {
            "gauge"
        }
    }
}

/// Adds the integrations that a node owns to a response in the text format of Prometheus.
pub fn write_owned(state: &Replica, node: NodeId, now: ClusterTime, text: &mut String) {
    let (own, spools) = (
        state.node(node).and_then(|node| node.incarnation),
        state.spools(),
    );
    let owned = state
        .integrations()
        .iter()
        .filter(|(_, status)| own.is_some() && status.owner == own);
    let observed = owned.filter_map(|(integration, status)| {
        let spool = integration.spool;
        let limits = spools.partition(spool.partition())?.limits(spools.limits());
        let partitions = state.data_groups().layout(spool).current.partitions();
        Some(Observed {
            integration,
            status,
            backlog: state.backlog(spool),
            dead_letters: spools.partition(spool.dead_letters().partition())?,
            limit_bytes: limits.spool_bytes.saturating_mul(partitions.into()),
            filtered: state.integrations().filtered(spool),
            expired: state.integrations().expired(spool),
            now,
        })
    });
    let observed: Vec<_> = observed.map(|one| (labels(one.integration), one)).collect();
    for metric in PER_INTEGRATION.iter().filter(|_| !observed.is_empty()) {
        let (name, help, kind) = (metric.name, metric.help, metric.kind());
        // Writing to a string does not fail.
        let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
        for (labels, one) in &observed {
            let _ = writeln!(text, "{name}{{{labels}}} {}", (metric.value)(one));
        }
        text.push('\n');
    }
}

fn labels(integration: &Integration) -> String {
    let (SpaceId::Registry(resource) | SpaceId::Broker(resource)) = integration.space;
    // The name of an export can be any text.
    let name = integration
        .settings
        .name
        .replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('\n', r"\n");
    format!(
        r#"integration="{}",name="{name}",resource="{resource}""#,
        integration.id
    )
}

/// The requests to one kind of target, by their result.
pub(super) struct RequestCounters {
    delivered: Counter,
    rejected: Counter,
    failed: Counter,
}

impl RequestCounters {
    pub(super) fn of(target: &Target) -> Self {
        Self::new(match target.kind {
            Some(Kind::Webhook(_)) | None => "webhook",
            Some(Kind::Kafka(_)) => "kafka",
            Some(Kind::Postgres(_)) => "postgres",
            Some(Kind::Mqtt(_)) => "mqtt",
            Some(Kind::Republish(_)) => "republish",
        })
    }

    fn new(target: &'static str) -> Self {
        let of = |result: &'static str| counter!(REQUESTS, "target" => target, "result" => result);
        Self {
            delivered: of("delivered"),
            rejected: of("rejected"),
            failed: of("failed"),
        }
    }

    pub(super) fn count(&self, response: &Response) {
        let counter = match response {
            Response::Failed(_)
            | Response::Deferred(_)
            | Response::Partial { fault: Some(_), .. } => &self.failed,
            Response::Rejected(_) => &self.rejected,
            Response::Partial { rejected, .. } if !rejected.is_empty() => &self.rejected,
            Response::Delivered | Response::Partial { .. } => &self.delivered,
        };
        counter.increment(1);
    }
}

pub(super) fn count_inbound(is_published: bool) {
    inbound(is_published).increment(1);
}

fn inbound(is_published: bool) -> Counter {
    counter!(INBOUND, "result" => if is_published { "published" } else { "refused" })
}

/// Names, units and zeros.
pub fn describe() {
    describe_counter!(
        REQUESTS,
        Unit::Count,
        "Requests of this node to the targets of integrations"
    );
    describe_counter!(
        INBOUND,
        Unit::Count,
        "Messages that the bridges of this node fetched from other brokers"
    );
    for target in ["webhook", "kafka", "postgres", "mqtt", "republish"] {
        RequestCounters::new(target);
    }
    for is_published in [true, false] {
        inbound(is_published).increment(0);
    }
}
