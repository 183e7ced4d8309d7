"""Each alert fires and stays silent under `promtool test rules`, as the plain file has it and as the chart renders it.

A case changes some series of a healthy cluster of three nodes. A healthy single node is in the same Prometheus.
"""

import functools
import re
import subprocess
from typing import NamedTuple

import helm_python as helm
import pytest
import yaml

from . import promql
from .generate import CHART, ROOT, RULE_FILE, files
from .rules import ALERTS

NODES = ["n0", "n1", "n2"]
DAY = 86_400
MINUTES = 70
# In the cases of these alerts, a minute stands for so many: promtool would take too long to evaluate weeks.
SCALES = {"MainstayBackupOverdue": 12 * 60}
INTEGRATION = {"integration": "id", "name": "archive", "resource": "plant"}
N0, N1 = ({"instance": f"{node}:9464", "pod": node} for node in NODES[:2])

# The target labels of the cluster and of the single node.
TARGETS = {
    "plain": ({"job": "mainstay"}, {"job": "mainstay-other"}),
    "chart": tuple({"job": "mainstay", "namespace": "iot", "service": f"{name}-metrics"} for name in ["mainstay", "other"]),
}


def integration(metric):
    return f'integration_{metric}{{integration="id",name="archive",resource="plant"}}'


def per_minute(step):
    return f"0+{step}x{MINUTES}"


def change(before, minute, after):
    return f"{before}x{minute - 1} {after}x{MINUTES}"


def moved(before, after):
    """Another node takes over in minute 18."""
    return {"n0": f"{before}x17 stale", "n1": f"_x18 {after}x{MINUTES}"}


LEADER = 'raft_has_leader{group_kind="meta"}'
VOTERS = 'raft_members{role="voter"}'
LEARNERS = 'raft_members{role="learner"}'
LAST_BACKUP = "last_backup_timestamp_seconds"
FOLLOWED, FOLLOWER_DEADLINE = "backup_follower_timestamp_seconds", "backup_follower_deadline_seconds"
CLOCK = "cluster_clock_seconds"
CHANGES = 'raft_leader_changes_total{group_kind="meta"}'
LAG = 'raft_replication_lag_entries{peer="n2"}'
OLD, NEW = 'build_info{version="1"}', 'build_info{version="2"}'
EXPIRY = 'tls_certificate_not_after_timestamp_seconds{listener="tls"}'
RELOADS = 'tls_certificate_reloads_total{{listener="tls",result="{}"}}'.format
CONNECTIONS = 'connections{{listener="{}",protocol="5"}}'.format
LOGINS = 'authentications_total{{method="password",result="{}"}}'.format
DROPPED = 'messages_dropped_total{{reason="{}"}}'.format
DISCARDED = 'messages_discarded_total{{reason="{}"}}'.format
REFUSALS = 'peer_refusals_total{{reason="{}"}}'.format
EVICTED = 'stream_evicted_total{name="history",resource="plant"}'
RETENTION = 'stream_reader_retention_percent{name="history",resource="plant",login="alice",reader="billing"}'
TIME_LEFT = 'backlog_time_left_seconds{kind="integration",name="archive",resource="plant"}'
OVERLOADED = 'overloaded{cause="apply"}'
FSYNC = 'wal_fsync_duration_seconds_bucket{{le="{}"}}'.format
ACK = 'publish_ack_duration_seconds_bucket{{le="{}"}}'.format
AGE, PAUSED, FAILING = map(integration, ["backlog_age_seconds", "paused", "failing"])
BYTES, DROPS, DEAD_LETTERS = map(integration, ["backlog_bytes", "dropped_total", "dead_letters"])

# Without the prefix `mainstay_`. A value is a constant or a series in promtool's notation, for all nodes or by node.
HEALTHY = {
    "up": 1, LEADER: 1, VOTERS: 3, LEARNERS: 0, CLOCK: per_minute(60), CHANGES: 9, LAG: {"n0": 5}, OLD: 1,
    REFUSALS("certificate"): 4, "consistency_diverged": 0, "consistency_conflict": 0, "draining": 0,
    "disk_free_bytes": 1000, "disk_needed_bytes": 100, "disks_full": 0,
    "memory_needed_bytes": 100, "memory_limit_bytes": 1000, "memory_full": 0,
    EXPIRY: 90 * DAY, RELOADS("failed"): 2, "clock_difference_seconds": 0.01, "apply_failing": 0, LAST_BACKUP: 0,
    FOLLOWED: per_minute(60), FOLLOWER_DEADLINE: f"300+60x{MINUTES}",
    CONNECTIONS("tls"): 10, CONNECTIONS("plain"): 10, "connection_files": 20, "connection_files_limit": 1000,
    'connections_limit{listener="tls"}': 100, 'connections_limit{listener="plain"}': 100,
    LOGINS("ok"): per_minute(60), LOGINS("denied"): 7, DROPPED("queue_full"): 7, DROPPED("spool_full"): 7,
    DISCARDED("session_ended"): 7, "group_backlog_age_seconds": 1, "spool_chunks_missing": 0,
    'data_group_unavailable{group="1"}': 0, "spools_repartitioning": 0, OVERLOADED: 0, "bridges_offline": 0,
    **{bucket(bound): per_minute(1000) for bucket in [FSYNC, ACK] for bound in ["0.25", "2.5", "+Inf"]},
    **{series: {"n0": value} for series, value in {AGE: 1, PAUSED: 0, FAILING: 0, BYTES: 100, DROPS: 7, DEAD_LETTERS: 0}.items()},
    integration("backlog_limit_bytes"): {"n0": 1000}, EVICTED: {"n0": 7},
}
# Its version, logins and paused integration would raise or hide an alert that mixed the clusters.
SINGLE = {VOTERS: 1, LAG: None, OLD: None, NEW: 1, LOGINS("ok"): per_minute(100_000), PAUSED: 1}


class Case(NamedTuple):
    title: str
    changes: dict
    # The labels of each firing alert, beside those of its cluster.
    firing: list
    minute: int = 20


def gone(*nodes):
    """Kubernetes removes the targets of these pods in minute 5."""
    last = {"up": 1, LEADER: 1, VOTERS: 3, LEARNERS: 0, CLOCK: "0+60"}
    return {series: dict.fromkeys(nodes, f"{value}x4 stale") for series, value in last.items()}


CASES = {
    "NodeDown": [
        Case("a scrape fails", {"up": {"n1": 0}}, [N1]),
        Case("a pod's target disappears", gone("n1"), [{}]),
        Case("a learner has no target", {LEARNERS: 1}, [{}]),
        Case("a restart", {"up": {"n1": change(1, 17, 0)}}, []),
        Case("scaled in", gone("n2") | {VOTERS: {"n0": change(3, 5, 2), "n1": change(3, 5, 2), "n2": "3x4 stale"}}, []),
    ],
    "ServesNobody": [
        Case("no quorum", {LEADER: change(1, 17, 0)}, [{}]),
        Case("no node responds", gone(*NODES) | {"up": change(1, 5, 0)}, [{}]),
        Case("all targets disappear", gone(*NODES), [{}]),
        Case("the leader commits nothing", {CLOCK: 600}, [{}]),
        Case("one node is isolated", {LEADER: {"n1": 0}, CLOCK: {"n1": 60}}, []),
        Case("an election", {LEADER: "1x19 0"}, []),
    ],
    "NodeWithoutQuorum": [
        Case("isolated", {LEADER: {"n1": 0}}, [N1]),
        Case("an election", {LEADER: "1x19 0"}, []),
    ],
    "NodesRefuseEachOther": [
        Case("another CA", {REFUSALS("certificate"): {"n1": per_minute(3)}}, [N1 | {"reason": "certificate"}]),
        Case("a port scan", {REFUSALS("handshake"): per_minute(3)}, []),
    ],
    "LeaderFlapping": [
        Case("every minute", {CHANGES: per_minute(1)}, [{}]),
        Case("a rolling restart", {CHANGES: "1x9 2 3 4 5 6x10"}, []),
    ],
    "NodeLags": [
        Case("under two leaders in turn", {LAG: moved(20_000, 20_000)}, [{"peer": "n2"}]),
        Case("a new member catches up", {LAG: {"n0": "_x18 90000 50000 20000"}}, []),
    ],
    "Overloaded": [
        Case("it lasts", {OVERLOADED: {"n1": 1}}, [N1 | {"cause": "apply"}]),
        Case("a fleet reconnects", {OVERLOADED: "0x16 1 1 1 1"}, []),
    ],
    "NodeDiverged": [
        Case("diverged", {"consistency_diverged": {"n1": 1}}, [N1]),
        Case("replaced", {"consistency_diverged": {"n1": change(1, 19, 0)}}, []),
    ],
    "StatesConflict": [
        Case("conflict", {"consistency_conflict": 1}, [{}]),
        Case("repaired", {"consistency_conflict": change(1, 19, 0)}, []),
    ],
    "DrainStuck": [
        Case("never undrained", {"draining": {"n1": 1}}, [N1], 31),
        Case("maintenance", {"draining": {"n1": 1}}, []),
    ],
    "VersionsDiffer": [
        Case("an upgrade stalls", {OLD: {"n1": None}, NEW: {"n1": 1}}, [{}], 61),
        Case("an upgrade in progress", {OLD: {"n1": None}, NEW: {"n1": 1}}, []),
    ],
    "DiskNearlyFull": [
        Case("below the margin", {"disk_free_bytes": {"n1": 149}}, [N1]),
        Case("at the margin", {"disk_free_bytes": 150}, []),
    ],
    "StoresNothingMore": [
        Case("full", {"disks_full": 1}, [{}]),
        Case("space was freed", {"disks_full": change(1, 19, 0)}, []),
    ],
    "FsyncSlow": [
        Case("5% are slow", {FSYNC("0.25"): {"n1": per_minute(950)}}, [N1]),
        Case("0.5% are slow", {FSYNC("0.25"): per_minute(995)}, []),
        Case("idle", {FSYNC(bound): 5 for bound in ["0.25", "2.5", "+Inf"]}, []),
    ],
    "MemoryNearlyFull": [
        Case("81%", {"memory_needed_bytes": {"n1": 810}}, [N1]),
        Case("no limit", {"memory_limit_bytes": 0}, []),
    ],
    "MemoryFull": [
        Case("full", {"memory_full": 1}, [{}]),
        Case("the limit was raised", {"memory_full": change(1, 19, 0)}, []),
    ],
    "CertificateEnds": [
        Case("in 13 days", {EXPIRY: {"n1": 13 * DAY}}, [N1 | {"listener": "tls"}]),
        Case("expired", {EXPIRY: {"n1": 1}}, [N1 | {"listener": "tls"}]),
        Case("in 15 days", {EXPIRY: 15 * DAY}, []),
    ],
    "CertificateUnusable": [
        Case("a reload fails", {RELOADS("failed"): {"n1": change(0, 18, 1)}}, [N1 | {"listener": "tls"}]),
        Case("a reload succeeds", {RELOADS("ok"): change(0, 18, 1)}, []),
    ],
    "ApplyFails": [
        Case("on one node", {"apply_failing": {"n1": 1}}, [N1]),
        Case("the file was corrected", {"apply_failing": change(1, 19, 0)}, []),
    ],
    "BackupOverdue": [
        Case("for over eight days", {LAST_BACKUP: 60}, [{}], 18),
        Case("a weekly schedule", {LAST_BACKUP: 60}, [], 16),
        Case("nobody makes backups", {LAST_BACKUP: 0}, []),
    ],
    "BackupFollowerBehind": [
        Case("it has stopped", {FOLLOWED: 60, FOLLOWER_DEADLINE: 360}, [{}]),
        Case("it falls behind", {FOLLOWED: per_minute(10), FOLLOWER_DEADLINE: f"300+10x{MINUTES}"}, [{}]),
        Case("hourly, with data groups", {FOLLOWED: 60, FOLLOWER_DEADLINE: 5460}, [], MINUTES),
        Case("one node has an old value", {FOLLOWED: {"n1": 60}, FOLLOWER_DEADLINE: {"n1": 360}}, []),
        Case("no follower is expected any more", {FOLLOWED: change(60, 19, 0), FOLLOWER_DEADLINE: change(360, 19, 0)}, []),
    ],
    "ClocksDiffer": [
        Case("by 2 s", {"clock_difference_seconds": {"n1": 2}}, [N1]),
        Case("by 0.4 s", {"clock_difference_seconds": 0.4}, []),
    ],
    "ConnectionsNearLimit": [
        Case("two listeners together", {CONNECTIONS("tls"): {"n1": 45}, CONNECTIONS("plain"): {"n1": 45}}, [N1]),
        Case("open files", {"connection_files": {"n0": 900}}, [N0]),
        Case("both limits", {CONNECTIONS("tls"): {"n0": 90}, "connection_files": {"n0": 900}}, [N0]),
        Case("70% on each node", {CONNECTIONS("tls"): 60}, []),
    ],
    "AuthFailures": [
        Case("half of the logins", {LOGINS("denied"): per_minute(60)}, [{"method": "password"}]),
        Case("one device retries", {LOGINS("ok"): 0, LOGINS("denied"): {"n1": per_minute(30)}}, []),
        Case("a small share", {LOGINS("ok"): per_minute(6000), LOGINS("denied"): per_minute(60)}, []),
    ],
    "BridgeOffline": [
        Case("for six minutes", {"bridges_offline": change(0, 14, 2)}, [{}]),
        Case("for four minutes", {"bridges_offline": change(0, 16, 1)}, []),
        Case("reconnected", {"bridges_offline": change(1, 19, 0)}, []),
    ],
    "PublishSlow": [
        Case("5% are slow", {ACK("0.25"): {"n1": per_minute(950)}}, [N1]),
        Case("0.5% are slow", {ACK("0.25"): per_minute(995)}, []),
    ],
    "QueuesOverflow": [
        Case("drops", {DROPPED("queue_full"): {"n1": per_minute(5)}}, [{}]),
        Case("nobody subscribes", {DROPPED("no_subscriber"): per_minute(5)}, []),
    ],
    "MessagesDiscarded": [
        Case("a session expires", {DISCARDED("session_ended"): {"n1": change(7, 18, 57)}}, [{"reason": "session_ended"}]),
        Case("a restart resets the counter", {DISCARDED("session_ended"): change(7, 18, 0)}, []),
    ],
    "GroupLags": [
        Case("no worker", {"group_backlog_age_seconds": "600+60x20"}, [{}]),
        Case("ten minutes behind", {"group_backlog_age_seconds": 600}, []),
    ],
    "DataGroupUnavailable": [
        Case("two of three replicas are down", {'data_group_unavailable{group="2"}': 1}, [{"group": "2"}]),
        Case("starting", {'data_group_unavailable{group="2"}': change(0, 20, 1)}, [], 20),
    ],
    "RepartitioningStuck": [
        Case("an old backlog", {"spools_repartitioning": 1}, [{}], 65),
        Case("consumed after half an hour", {"spools_repartitioning": change(1, 30, 0)}, [], 65),
    ],
    "GroupStalled": [
        Case("no worker", {'stalled_groups{cause="no_member"}': 1}, [{"cause": "no_member"}]),
        Case("resumed", {'stalled_groups{cause="no_member"}': change(1, 19, 0)}, []),
    ],
    "IntegrationStalled": [
        Case("paused", {'stalled_integrations{cause="paused"}': 1}, [{"cause": "paused"}]),
        Case("resumed", {'stalled_integrations{cause="paused"}': change(1, 19, 0)}, []),
    ],
    "BacklogFills": [
        Case("three hours", {TIME_LEFT: 10_800}, [{"kind": "integration", "name": "archive", "resource": "plant"}]),
        Case("two days", {TIME_LEFT: 2 * DAY}, []),
    ],
    "BacklogFull": [
        Case("full", {TIME_LEFT: 0}, [{"kind": "integration", "name": "archive", "resource": "plant"}]),
        Case("its consumer keeps up", {TIME_LEFT: 365 * DAY}, []),
    ],
    "SpoolsOverflow": [
        Case("drops", {DROPPED("spool_full"): {"n1": change(7, 18, 9)}}, [{}]),
        Case("a restart resets the counter", {DROPPED("spool_full"): change(7, 18, 0)}, []),
    ],
    "SpoolFileMissing": [
        Case("no peer has it", {"spool_chunks_missing": {"n1": 1}}, [N1]),
        Case("it is being fetched", {"spool_chunks_missing": {"n1": change(0, 19, 1)}}, []),
    ],
    "StreamShortened": [
        Case("drops", {EVICTED: {"n0": change(7, 16, 8)}}, [{"name": "history", "resource": "plant"}]),
        Case("another node reports old drops", {EVICTED: moved(7, 7)}, []),
    ],
    "StreamReaderBehind": [
        Case("on two nodes in turn", {RETENTION: moved(85, 85)},
             [{"name": "history", "resource": "plant", "login": "alice", "reader": "billing"}]),
        Case("it has time", {RETENTION: {"n0": 79}}, []),
    ],
    "IntegrationFails": [
        Case("on two nodes in turn", {FAILING: moved(1, 1)}, [INTEGRATION]),
        Case("briefly", {FAILING: {"n0": change(0, 18, 1)}}, []),
    ],
    "IntegrationLags": [
        Case("lags", {AGE: {"n0": "600+60x20"}}, [INTEGRATION]),
        Case("paused", {AGE: {"n0": "600+60x20"}, PAUSED: {"n0": 1}}, []),
    ],
    "IntegrationBacklogNearlyFull": [
        Case("fills while paused", {BYTES: {"n0": per_minute(50)}, PAUSED: {"n0": 1}}, [INTEGRATION]),
        Case("80%", {BYTES: {"n0": 800}}, []),
    ],
    "IntegrationDrops": [
        Case("drops", {DROPS: {"n0": change(7, 16, 8)}}, [INTEGRATION]),
        Case("drops while it moves", {DROPS: moved(7, 9)}, [INTEGRATION]),
        Case("moves with old drops", {DROPS: moved(7, 7)}, []),
    ],
    "IntegrationHasDeadLetters": [
        Case("a dead letter", {DEAD_LETTERS: {"n0": change(0, 19, 1)}}, [INTEGRATION]),
        Case("replayed", {DEAD_LETTERS: {"n0": change(1, 19, 0)}}, []),
    ],
}


@functools.cache
def rules(source, schedule=None):
    if source == "plain":
        document = yaml.safe_load(RULE_FILE.read_text())
    else:
        values = {"monitoring": {"serviceMonitor": {"enabled": True}, "prometheusRule": {"enabled": True}}}
        values |= {"backup": {"enabled": True, "schedule": schedule}} if schedule else {}
        rendered = helm.Chart.load(CHART).render(values, name="mainstay", namespace="iot")
        document = yaml.safe_load(rendered["mainstay/templates/prometheusrule.yaml"])["spec"]
    return {rule["alert"]: rule for group in document["groups"] for rule in group["rules"]}


def matchers(labels):
    return ",".join(f'{name}="{value}"' for name, value in labels.items())


def input_series(rule, nodes, target, changes):
    """Only the metrics that the rule reads."""
    def by_node(values):
        return values if isinstance(values, dict) else dict.fromkeys(nodes, values)

    for series in HEALTHY | changes:
        name, _, labels = series.rstrip("}").partition("{")
        name = name if name == "up" else f"mainstay_{name}"
        for node, values in (by_node(HEALTHY.get(series)) | by_node(changes.get(series, {}))).items():
            if values is not None and name in promql.metrics(rule["expr"]):
                yield {
                    "series": f"{name}{{{matchers(target | {'instance': f'{node}:9464', 'pod': node})},{labels}}}",
                    "values": values if isinstance(values, str) else f"{values}x{MINUTES}",
                }


def promtool_case(rule, case, target, other):
    labels = {"alertname": rule["alert"], "alertstate": "firing", **rule["labels"], **target}
    expected = [{"labels": f"ALERTS{{{matchers(labels | more)}}}", "value": 1} for more in case.firing]
    scale = SCALES.get(rule["alert"], 1)
    return {
        "name": case.title,
        "interval": f"{scale}m",
        "input_series": [*input_series(rule, NODES, target, case.changes), *input_series(rule, ["n0"], other, SINGLE)],
        "promql_expr_test": [
            {"expr": 'ALERTS{alertstate="firing"}', "eval_time": f"{case.minute * scale}m", "exp_samples": expected},
        ],
    }


def run_promtool(directory, rule, tests):
    (directory / "rules.yml").write_text(yaml.safe_dump({"groups": [{"name": "test", "rules": [rule]}]}))
    file = {"rule_files": ["rules.yml"], "evaluation_interval": tests[0]["interval"], "tests": tests}
    (directory / "test.yml").write_text(yaml.safe_dump(file))
    result = subprocess.run(["promtool", "test", "rules", directory / "test.yml"], capture_output=True, text=True, timeout=120)
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.parametrize("source", TARGETS)
@pytest.mark.parametrize("name", CASES)
def test_alert(tmp_path, name, source):
    rule, (target, other) = rules(source)[f"Mainstay{name}"], TARGETS[source]
    tests = [promtool_case(rule, case, target, other) for case in [Case("healthy", {}, [], MINUTES), *CASES[name]]]
    if source == "chart":
        tests.append(promtool_case(rule, CASES[name][0]._replace(title="in another release", firing=[]), other, target))
    run_promtool(tmp_path, rule, tests)


@pytest.mark.parametrize("schedule, days", [("17 2 * * *", 2), ("0 3 * * SUN", 8)])
def test_the_chart_expects_backups_by_its_schedule(tmp_path, schedule, days):
    rule, due = rules("chart", schedule)["MainstayBackupOverdue"], 2 * days
    cases = [
        Case(f"{title}, at {minute}", {LAST_BACKUP: last}, [{}] if minute > due else [], minute)
        for title, last in [("stopped", 60), ("never made", 0)] for minute in [due, due + 2]
    ]
    cases.append(Case("the first is late", {LAST_BACKUP: change(0, due + 2, (days + 1) * DAY)}, [], due + 2))
    run_promtool(tmp_path, rule, [promtool_case(rule, case, *TARGETS["chart"]) for case in cases])


@pytest.mark.parametrize("source, labels", [("plain", {}), ("chart", {"namespace": "iot", "service": "mainstay-metrics"})])
def test_a_cluster_that_never_had_a_target_serves_nobody(tmp_path, source, labels):
    rule = rules(source)["MainstayServesNobody"]
    test = promtool_case(rule, Case("no target", {}, [{}]), labels, {})
    run_promtool(tmp_path, rule, [test | {"input_series": []}])


@pytest.mark.parametrize("alert", ALERTS, ids=lambda alert: alert.name)
def test_every_alert_has_cases_and_a_runbook_entry_with_a_command(alert):
    cases = CASES.get(alert.name.removeprefix("Mainstay"), [])
    assert any(case.firing for case in cases), "no case fires it"
    assert any(not case.firing for case in cases), "no case keeps it silent"

    described = set(re.findall(r"\$labels\.(\w+)", alert.description))
    assert described <= {label for case in cases for labels in case.firing for label in labels}

    page, _, anchor = alert.rule()["annotations"]["runbook_url"].partition("#")
    entries = dict(re.findall(r"(?ms)^### (\w+)\n(.*?)(?=^##|\Z)", (ROOT / page).read_text()))
    assert anchor == alert.name.lower() and alert.name in entries, "no runbook entry"
    assert re.search(r"`(mainstay|systemctl|journalctl|chronyc) ", entries[alert.name]), "its runbook entry has no command"
    assert entries.keys() <= {other.name for other in ALERTS}


def test_generated_files_are_current():
    expected = files()
    stale = [str(path) for path, text in expected.items() if not path.exists() or path.read_text() != text]
    assert not stale, "run: cd cluster-tests && .venv/bin/python -m monitoring.generate"
    assert {path for path in (CHART / "files").rglob("*") if path.is_file()} <= expected.keys()
