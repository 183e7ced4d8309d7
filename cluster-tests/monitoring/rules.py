"""The alert rules. Each needs an entry in node/docs/operate/runbook.md and cases in test_rules.py."""

from dataclasses import dataclass
from typing import Any, Literal

from .promql import scoped

# templates/prometheusrule.yaml of the chart replaces these two.
SCOPE = 'job=~"mainstay.*"'
RUNBOOK_DIRECTORY = "node/docs/operate/"

# The labels that identify a cluster. Two releases of the chart in one namespace differ only in `service`.
CLUSTER = "job, namespace, service"
# The series of an integration move with it to another node, so its rules drop the node's labels.
INTEGRATION = f"{CLUSTER}, integration, name, resource"

NODE = "{{ or $labels.pod $labels.instance }}"
NAME = "{{ $labels.name }} ({{ $labels.integration }})"


@dataclass(frozen=True)
class Alert:
    name: str
    severity: Literal["warning", "critical"]
    duration: str | None
    expression: str
    summary: str
    description: str

    def rule(self) -> dict[str, Any]:
        return {
            "alert": self.name,
            "expr": scoped(self.expression, SCOPE),
            **({"for": self.duration} if self.duration else {}),
            "labels": {"severity": self.severity},
            "annotations": {
                "summary": self.summary,
                "description": self.description,
                "runbook_url": f"{RUNBOOK_DIRECTORY}runbook.md#{self.name.lower()}",
            },
        }


AVAILABILITY = [
    Alert(
        "MainstayNodeDown", "warning", "5m",
        # The target of a deleted or unscheduled pod disappears, but the pod is still a member.
        "up == 0\n"
        f"or max by ({CLUSTER}) (sum without (role) (mainstay_raft_members)) > count by ({CLUSTER}) (up)",
        "A node is down",
        "{{ if $labels.instance }}" + NODE + " cannot be scraped."
        "{{ else }}The cluster has {{ $value }} members, and Prometheus has no target for some of them.{{ end }}",
    ),
    Alert(
        "MainstayServesNobody", "critical", "2m",
        # The cluster clock also stops under a leader that cannot write its log.
        f"(count by ({CLUSTER}) (last_over_time(up[1h])) unless max by ({CLUSTER}) (mainstay_raft_has_leader) == 1)\n"
        f"or max by ({CLUSTER}) (mainstay_cluster_clock_seconds)\n"
        f"  == max by ({CLUSTER}) (mainstay_cluster_clock_seconds offset 3m)\n"
        "or on () absent(up)",
        "The cluster serves no clients",
        "No node that Prometheus can scrape has a quorum, or the cluster commits nothing.",
    ),
    Alert(
        "MainstayNodeWithoutQuorum", "critical", "1m",
        "max without (group_kind) (mainstay_raft_has_leader) == 0",
        "A node has no quorum",
        f"{NODE} knows no leader with a quorum, and serves no clients.",
    ),
    Alert(
        "MainstayDataGroupUnavailable", "critical", "1m",
        f"max by ({CLUSTER}, group) (mainstay_data_group_unavailable) == 1",
        "A data group has no quorum",
        "Publishes that need data group {{ $labels.group }} wait, and its backlog is not delivered.",
    ),
    Alert(
        "MainstayRepartitioningStuck", "warning", "1h",
        f"max by ({CLUSTER}) (mainstay_spools_repartitioning) > 0",
        "A change of data groups is unfinished",
        "{{ $value }} spools have yet to follow their label or the number of data groups.",
    ),
    Alert(
        "MainstayNodesRefuseEachOther", "warning", "5m",
        'increase(mainstay_peer_refusals_total{reason!="handshake"}[5m]) > 0',
        "Nodes refuse each other's connections",
        NODE + " and a peer refuse each other: {{ $labels.reason }}.",
    ),
    Alert(
        "MainstayLeaderFlapping", "warning", "5m",
        # A rolling restart can change the leader once per voter.
        f"max by ({CLUSTER}) (increase(mainstay_raft_leader_changes_total[15m])) > 7",
        "The leader changes often",
        'The leader changed {{ printf "%.0f" $value }} times in 15 minutes.',
    ),
    Alert(
        "MainstayNodeLags", "warning", "5m",
        f"max by ({CLUSTER}, peer) (mainstay_raft_replication_lag_entries) > 10000",
        "A node is over 10,000 log entries behind",
        "{{ $labels.peer }} is {{ $value | humanize }} log entries behind the leader.",
    ),
    Alert(
        "MainstayNodeDiverged", "critical", None,
        "mainstay_consistency_diverged == 1",
        "A node's state differs from the majority's",
        f"{NODE} is out of service until it is replaced.",
    ),
    Alert(
        "MainstayStatesConflict", "critical", None,
        f"max by ({CLUSTER}) (mainstay_consistency_conflict) == 1",
        "The states of the nodes differ, and no majority agrees",
        "Clients may see different data on each node.",
    ),
    Alert(
        "MainstayDrainStuck", "warning", "30m",
        "mainstay_draining == 1",
        "A node stays drained",
        f"{NODE} has accepted no clients for 30 minutes because it is draining or drained.",
    ),
    Alert(
        "MainstayVersionsDiffer", "warning", "1h",
        f"count by ({CLUSTER}) (count by ({CLUSTER}, version) (mainstay_build_info)) > 1",
        "An upgrade is unfinished",
        "The nodes run {{ $value }} different versions.",
    ),
]

RESOURCES = [
    Alert(
        "MainstayDiskNearlyFull", "warning", "5m",
        "mainstay_disk_free_bytes < 1.5 * mainstay_disk_needed_bytes",
        "Free disk space is below 1.5 times what a node needs",
        NODE + " has {{ $value | humanize1024 }}B free.",
    ),
    Alert(
        "MainstayStoresNothingMore", "critical", None,
        f"max by ({CLUSTER}) (mainstay_disks_full) == 1",
        "The cluster refuses writes for lack of disk space",
        "New retained messages, queued messages, sessions and resources are refused.",
    ),
    Alert(
        "MainstayFsyncSlow", "warning", "10m",
        "histogram_quantile(0.99, rate(mainstay_wal_fsync_duration_seconds_bucket[5m])) > 0.5",
        "The 99th percentile of fsync is above 0.5 s",
        "On " + NODE + " it is {{ $value | humanizeDuration }}.",
    ),
    Alert(
        "MainstayMemoryNearlyFull", "warning", "5m",
        "mainstay_memory_needed_bytes / (mainstay_memory_limit_bytes > 0) > 0.8",
        "A node needs over 80% of its memory limit",
        NODE + " needs {{ $value | humanizePercentage }} of its limit.",
    ),
    Alert(
        "MainstayMemoryFull", "critical", None,
        f"max by ({CLUSTER}) (mainstay_memory_full) == 1",
        "The cluster refuses writes for lack of memory",
        "A node's memory limit is too low for the state to grow.",
    ),
    Alert(
        "MainstayCertificateEnds", "warning", None,
        "mainstay_tls_certificate_not_after_timestamp_seconds - time() < 14 * 86400",
        "A certificate expires within 14 days",
        "The {{ $labels.listener }} certificate of " + NODE + " "
        "{{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}.",
    ),
    Alert(
        "MainstayCertificateUnusable", "warning", None,
        'sum without (result) (increase(mainstay_tls_certificate_reloads_total{result="failed"}[15m])) > 0',
        "A new certificate cannot be loaded",
        NODE + " could not reload its {{ $labels.listener }} certificate, and kept the old one.",
    ),
    Alert(
        "MainstayApplyFails", "warning", "5m",
        "mainstay_apply_failing == 1",
        "The watched file cannot be applied",
        NODE + " cannot read or apply its apply.file, so the cluster keeps its earlier users and integrations.",
    ),
    Alert(
        "MainstayBackupOverdue", "warning", "15m",
        # A schedule may be weekly. templates/prometheusrule.yaml fits the limit to its own, and expects a first backup.
        f"time() - max by ({CLUSTER}) (mainstay_last_backup_timestamp_seconds > 0) > 8 * 86400",
        "Backups have stopped",
        "{{ if $value }}The last backup is {{ $value | humanizeDuration }} old.{{ else }}The cluster has no backup.{{ end }}",
    ),
    Alert(
        "MainstayBackupFollowerBehind", "warning", "5m",
        # The deadline is 0 while no follower is expected, and allows for the hourly backups of a cluster with data groups.
        f"time() - max by ({CLUSTER}) (mainstay_backup_follower_timestamp_seconds)\n"
        f"and time() > max by ({CLUSTER}) (mainstay_backup_follower_deadline_seconds > 0)",
        "The continuous backup has stopped or lags",
        "A restore would lose the last {{ $value | humanizeDuration }}.",
    ),
    Alert(
        "MainstayClocksDiffer", "warning", "5m",
        "mainstay_clock_difference_seconds > 0.5",
        "A node's clock is over 0.5 s from the leader's",
        "The clocks of " + NODE + " and the leader differ by {{ $value | humanizeDuration }}.",
    ),
]

CLIENTS = [
    Alert(
        "MainstayOverloaded", "warning", "5m",
        "mainstay_overloaded == 1",
        "A node is overloaded",
        NODE + " slows down or refuses work, with the cause {{ $labels.cause }}.",
    ),
    Alert(
        "MainstayConnectionsNearLimit", "warning", "10m",
        "sum without (listener, protocol) (mainstay_connections) / max without (listener) (mainstay_connections_limit) > 0.8\n"
        "or mainstay_connection_files / mainstay_connection_files_limit > 0.8",
        "A node uses over 80% of its connections or open files",
        NODE + " is at {{ $value | humanizePercentage }} of its limit.",
    ),
    Alert(
        "MainstayAuthFailures", "warning", "10m",
        # The minimum rate keeps one misconfigured device from raising it in a fleet that rarely reconnects.
        f'(sum by ({CLUSTER}, method) (rate(mainstay_authentications_total{{result!="ok"}}[5m])) > 1)\n'
        f"/ sum by ({CLUSTER}, method) (rate(mainstay_authentications_total[5m])) > 0.2",
        "Over 20% of logins fail, and more than one per second",
        "{{ $value | humanizePercentage }} of the logins with the method {{ $labels.method }} fail.",
    ),
    Alert(
        "MainstayBridgeOffline", "warning", "5m",
        f"max by ({CLUSTER}) (mainstay_bridges_offline) > 0",
        "The bridge of another broker is offline",
        "{{ $value }} bridges have lost their connection to this cluster.",
    ),
    Alert(
        "MainstayPublishSlow", "warning", "10m",
        "histogram_quantile(0.99, rate(mainstay_publish_ack_duration_seconds_bucket[5m])) > 1",
        "The 99th percentile from PUBLISH to PUBACK is above 1 s",
        "On " + NODE + " it is {{ $value | humanizeDuration }}.",
    ),
    Alert(
        "MainstayQueuesOverflow", "warning", "5m",
        f'sum by ({CLUSTER}) (rate(mainstay_messages_dropped_total{{reason="queue_full"}}[5m])) > 0',
        "Full session queues drop messages",
        'Queues of persistent sessions drop {{ printf "%.2f" $value }} messages per second.',
    ),
    Alert(
        "MainstayMessagesDiscarded", "warning", None,
        # MainstaySpoolsOverflow has the remaining reason.
        f'sum by ({CLUSTER}, reason) (increase(mainstay_messages_discarded_total{{reason!="spool_full"}}[15m])) > 0',
        "Stored messages were dropped before their delivery",
        'About {{ printf "%.0f" $value }} messages were lost in 15 minutes, with the reason {{ $labels.reason }}.',
    ),
    Alert(
        "MainstayGroupLags", "warning", "5m",
        f"max by ({CLUSTER}) (mainstay_group_backlog_age_seconds) > 900",
        "A shared subscription is over 15 minutes behind",
        "The slowest group is {{ $value | humanizeDuration }} behind.",
    ),
    Alert(
        "MainstayGroupStalled", "warning", None,
        f"max by ({CLUSTER}, cause) (mainstay_stalled_groups) > 0",
        "A shared subscription has a backlog and makes no progress",
        "{{ $value }} groups are stalled, with the cause {{ $labels.cause }}.",
    ),
    Alert(
        "MainstayIntegrationStalled", "warning", None,
        f"max by ({CLUSTER}, cause) (mainstay_stalled_integrations) > 0",
        "An integration makes no progress",
        "{{ $value }} integrations are stalled, with the cause {{ $labels.cause }}.",
    ),
    Alert(
        "MainstayBacklogFills", "warning", "1m",
        f"min by ({CLUSTER}, kind, name, resource) (mainstay_backlog_time_left_seconds) > 0 < 86400",
        "A backlog will hold its publishers within a day",
        "{{ $labels.name }} of {{ $labels.resource }} is full in {{ $value | humanizeDuration }}, unless it is consumed.",
    ),
    Alert(
        "MainstayBacklogFull", "critical", None,
        f"min by ({CLUSTER}, kind, name, resource) (mainstay_backlog_time_left_seconds) == 0",
        "A full backlog holds its publishers",
        "{{ $labels.name }} of {{ $labels.resource }} is full.",
    ),
    Alert(
        "MainstaySpoolsOverflow", "critical", None,
        f'sum by ({CLUSTER}) (increase(mainstay_messages_dropped_total{{reason="spool_full"}}[15m])) > 0',
        "A full spool dropped messages",
        'Groups or integrations lost about {{ printf "%.0f" $value }} messages in 15 minutes.',
    ),
    Alert(
        "MainstaySpoolFileMissing", "critical", "5m",
        "mainstay_spool_chunks_missing > 0",
        "A spool file is missing or damaged, and no peer supplies it",
        NODE + " lacks {{ $value }} spool files. Delivery stops at the first one.",
    ),
    Alert(
        "MainstayStreamShortened", "warning", None,
        # Another node reports the streams after a restart.
        f"increase((max by ({CLUSTER}, name, resource) (mainstay_stream_evicted_total))[15m:1m]) > 0",
        "A stream dropped messages before its own limits",
        '{{ $labels.name }} of {{ $labels.resource }} lost about {{ printf "%.0f" $value }} messages in 15 minutes.',
    ),
    Alert(
        "MainstayStreamReaderBehind", "warning", "2m",
        f"max by ({CLUSTER}, name, resource, login, reader) (mainstay_stream_reader_retention_percent) >= 80",
        "A stored position is about to be overtaken by retention",
        "{{ $labels.reader }} of {{ $labels.login }} is at {{ $value }}% of the retention of {{ $labels.name }}.",
    ),
]

INTEGRATIONS = [
    Alert(
        "MainstayIntegrationFails", "warning", "5m",
        f"max by ({INTEGRATION}) (mainstay_integration_failing) == 1",
        "The target of an integration fails",
        f"The target of {NAME} is unreachable or returns errors.",
    ),
    Alert(
        "MainstayIntegrationLags", "warning", "5m",
        f"max by ({INTEGRATION}) (mainstay_integration_backlog_age_seconds) > 900\n"
        f"unless max by ({INTEGRATION}) (mainstay_integration_paused) == 1",
        "An integration that is not paused is over 15 minutes behind",
        NAME + " is {{ $value | humanizeDuration }} behind.",
    ),
    Alert(
        "MainstayIntegrationBacklogNearlyFull", "critical", "1m",
        f"max by ({INTEGRATION}) (mainstay_integration_backlog_bytes / mainstay_integration_backlog_limit_bytes) > 0.8",
        "The backlog of an integration is over 80% full",
        "The backlog of " + NAME + " is at {{ $value | humanizePercentage }} of its limit.",
    ),
    Alert(
        "MainstayIntegrationDrops", "critical", None,
        f"increase((max by ({INTEGRATION}) (mainstay_integration_dropped_total))[15m:1m]) > 0",
        "An integration dropped messages",
        NAME + ' lost about {{ printf "%.0f" $value }} messages in 15 minutes.',
    ),
    Alert(
        "MainstayIntegrationHasDeadLetters", "warning", None,
        f"max by ({INTEGRATION}) (mainstay_integration_dead_letters) > 0",
        "An integration has dead letters",
        NAME + " has {{ $value }} dead letters.",
    ),
]

GROUPS = {"availability": AVAILABILITY, "resources": RESOURCES, "clients": CLIENTS, "integrations": INTEGRATIONS}
ALERTS = [alert for alerts in GROUPS.values() for alert in alerts]


def rule_file() -> dict[str, Any]:
    groups = [{"name": f"mainstay-{name}", "rules": [alert.rule() for alert in alerts]} for name, alerts in GROUPS.items()]
    return {"groups": groups}
