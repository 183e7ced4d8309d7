"""Alerts fire in a real Prometheus from real faults, and only then.

The short form shortens the intervals and the `for` durations of the alerts that it raises, and nothing else.
MAINSTAY_LONG=1 changes neither.
"""

import os
import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest
import yaml
from cryptography import x509

from support import admin, pki
from support.cluster import LONG, Cluster
from support.polling import until
from support.ports import free_port
from support.spaces import Space

from .generate import RULE_FILE
from .prometheus import Prometheus

SHORT_FOR = 6
# The others keep their `for`, or one slow fsync of a busy machine would fire MainstayFsyncSlow.
SHORTENED = {
    "MainstayBacklogFills",
    "MainstayDiskNearlyFull",
    "MainstayIntegrationBacklogNearlyFull",
    "MainstayIntegrationFails",
    "MainstayNodeDown",
    "MainstayNodeWithoutQuorum",
    "MainstayServesNobody",
}
# Longer than the `for` of each alert that the test raises. Others wait longer in the long form, so none may be pending.
HEALTHY_SECONDS = 330 if LONG else SHORT_FOR + 4
# MainstayIntegrationLags takes 20 minutes.
FIRE_SECONDS = 1500 if LONG else 90


@pytest.fixture
def cluster(tmp_path):
    """Three nodes. n2 has a small disk of its own."""
    disk = tmp_path / "dev/n2"
    disk.mkdir(parents=True, mode=0o700)
    mount = subprocess.run(["mount", "-t", "tmpfs", "-o", "size=128m,mode=0700", "tmpfs", disk], capture_output=True, text=True)
    if mount.returncode:
        unavailable = pytest.fail if os.environ.get("CI") else pytest.skip
        unavailable(f"mounting a small disk needs root: {mount.stderr}")
    try:
        with Cluster(3, default_timing=True, data=disk.parent) as cluster:
            yield cluster
            assert not cluster.panics()
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)


@pytest.fixture
def prometheus(cluster, tmp_path):
    """It also scrapes a single node, which stays healthy."""
    rules = RULE_FILE.read_text()
    clusters = [(cluster, {})]
    with Cluster(1) as single:
        clusters.append((single, {"job": "mainstay-single"}))
        with Prometheus(tmp_path, clusters, None if LONG else "2s") as prometheus:
            prometheus.load_rules(rules if LONG else shortened(rules))
            yield prometheus


def shortened(rules):
    document = yaml.safe_load(rules)
    by_name = {rule["alert"]: rule for group in document["groups"] for rule in group["rules"]}
    for name in SHORTENED:
        by_name[name]["for"] = f"{SHORT_FOR}s"
    return yaml.safe_dump(document)


def identity(labels):
    """The alert, with the node or integration that it names."""
    return labels["alertname"], labels["job"], labels.get("pod") or labels.get("name")


def firing(prometheus):
    return [alert for alert in prometheus.get("alerts")["alerts"] if alert["state"] == "firing"]


def ever_fired(prometheus):
    return {identity(series["metric"]) for series in prometheus.query('last_over_time(ALERTS{alertstate="firing"}[2h])')}


def wait_firing(prometheus, expected):
    started, waiting = time.monotonic(), set(expected)

    def has_all():
        for alert in firing(prometheus):
            if (found := identity(alert["labels"])) in waiting:
                waiting.remove(found)
                description = alert["annotations"]["description"]
                print(f"after {time.monotonic() - started:.0f} s: {found[0]}: {description}", flush=True)
                assert (found[2] or "") in description and "<" not in description
        return not waiting

    until(lambda: f"{waiting} fire: {prometheus.get('alerts')}", has_all, FIRE_SECONDS, 0.5)


def fill_backlog(cluster):
    """Nothing listens on the webhook's port."""
    with Space(cluster) as broker:
        target = ["--webhook", f"http://127.0.0.1:{free_port()}/", "--backlog-limit", "1MiB"]
        cluster.iot("integration", "create", "archive", "--broker-id", broker.id, *target)
        client = broker.client(broker.own)
        for _ in range(90):
            client.publish("readings", bytes(10_000))


def install_expiring_certificate(directory: Path, scratch: Path):
    names = x509.SubjectAlternativeName([x509.DNSName("localhost")])
    certificate, key = pki.root(scratch).issue("CN=localhost", names, days=(-1, 7)).files()
    os.chmod(key, 0o600)
    os.replace(key, directory / "server.key")
    os.replace(certificate, directory / "server.crt")


def fill_disk(directory: Path, leave: float):
    with open(directory / "unrelated", "wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(directory).free - int(leave))


def test_alerts_fire_from_real_faults_and_not_on_a_healthy_cluster(cluster, prometheus, tmp_path):
    def is_evaluated_since(moment):
        return prometheus.query(f"min(timestamp(up)) > {moment}") and all(rule["health"] == "ok" for rule in prometheus.rules())

    end = time.time() + HEALTHY_SECONDS
    until(lambda: f"every rule is evaluated: {prometheus.rules()}", lambda: is_evaluated_since(end), HEALTHY_SECONDS + 90, 1)
    assert ever_fired(prometheus) == set()
    assert not LONG or prometheus.get("alerts")["alerts"] == []

    fill_backlog(cluster)
    install_expiring_certificate(cluster.data / "n0", tmp_path)
    fill_disk(cluster.data / "n2", 1.2 * admin.number_of(cluster.nodes[2], "mainstay_disk_needed_bytes"))
    expected = {
        ("MainstayIntegrationBacklogNearlyFull", "mainstay", "archive"),
        ("MainstayBacklogFills", "mainstay", "archive"),
        ("MainstayIntegrationFails", "mainstay", "archive"),
        ("MainstayCertificateEnds", "mainstay", "n0"),
        ("MainstayDiskNearlyFull", "mainstay", "n2"),
        ("MainstayNodeDown", "mainstay", "n1"),
        *([("MainstayIntegrationLags", "mainstay", "archive")] if LONG else []),
        ("MainstayIntegrationStalled", "mainstay", None),
    }
    cluster.end_node(1, signal.SIGKILL)
    wait_firing(prometheus, expected)
    assert ever_fired(prometheus) <= expected

    cluster.end_node(2, signal.SIGKILL)
    outage = {("MainstayNodeWithoutQuorum", "mainstay", "n0"), ("MainstayServesNobody", "mainstay", None)}
    wait_firing(prometheus, outage)

    cluster.start_node(1)
    until(
        lambda: f"the alerts of the outage resolve: {firing(prometheus)}",
        lambda: not outage & {identity(alert["labels"]) for alert in firing(prometheus)},
        FIRE_SECONDS, 0.5,
    )
    assert {job for _, job, _ in ever_fired(prometheus)} == {"mainstay"}
