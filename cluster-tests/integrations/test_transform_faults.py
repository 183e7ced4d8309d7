"""While nodes and workers are killed, InfluxDB, PostgreSQL and a webhook get what `jq` makes of the acknowledged messages."""

import collections
import contextlib
import json
import os
import shutil
import signal
import subprocess
import threading
from collections.abc import Iterable, Iterator
from typing import Any

import pytest
from audit import audit
from fleet import Fleet
from integration import WAIT
from servers.influxdb import InfluxDb
from servers.postgres import USER, Postgres
from servers.received import unavailable
from servers.webhook import Webhook
from source import Registry
from transforms import REPUBLISH, create, workers

from support.cluster import LONG, Cluster
from support.polling import until
from support.publisher import Publisher

MESSAGES = 100_000 if LONG else 2_000
DEVICES = 20
DRAIN_SECONDS = 900 if LONG else 180
EVENTS = "$devices/+/events"
# Each message has no, one or several results.
READINGS = """
select(.payload.temp > 20) | .device_id as $device | .payload as {$n, $attempt, $temp} | .payload.readings | to_entries[]
  | {device: $device, n: $n, attempt: $attempt, channel: .key, value: (.value * 2 + $temp)}
"""
ROWS = READINGS + "| {payload: .}"
LINES = READINGS + r'| {payload: "reading,device=\(.device),attempt=\(.attempt),channel=\(.channel) value=\(.value) \(.n)"}'
COPIES = READINGS + r'| {topic: "$devices/\(.device)/events/copy", payload: .}'
COLUMNS = ["device", "n", "attempt", "channel", "value"]
TABLE = f"""
CREATE TABLE readings (seq bigint GENERATED ALWAYS AS IDENTITY, event_id uuid PRIMARY KEY, device text, n int, attempt int,
                       channel int, value float8);
GRANT INSERT ON readings TO {USER}
"""

Row = tuple[str, int, int, int, float]


class Sensor(Publisher):
    """`sent` has the input of the programs by number and attempt, also for messages whose PUBACK was lost."""

    def __init__(self, plain: Publisher) -> None:
        super().__init__(plain.cluster, plain.index, plain.login, plain.topic, plain.batch)
        self.sent: dict[tuple[int, int], dict[str, Any]] = {}

    def payload(self, number: int, attempt: int) -> bytes:
        readings = [number % 97 + channel / 4 for channel in range(number % 4)]
        payload = {"n": number, "attempt": attempt, "temp": 15 + (number + self.index) * 7 % 25, "readings": readings}
        self.sent[number, attempt] = {"device_id": self.login.user, "payload": payload}
        return json.dumps(payload).encode()


def row(fields: dict[str, Any]) -> Row:
    return fields["device"], int(fields["n"]), int(fields["attempt"]), int(fields["channel"]), float(fields["value"])


def row_of_line(line: str) -> Row:
    tags, field, time = line.split()
    return row(dict(pair.split("=") for pair in [*tags.split(",")[1:], field]) | {"n": time})


def jq(program: str, inputs: Iterable[dict[str, Any]]) -> list[Any]:
    """The payloads of the results."""
    command = [shutil.which("jq") or unavailable("jq is not installed"), "--compact-output", program]
    done = subprocess.run(command, input="\n".join(map(json.dumps, inputs)), capture_output=True, text=True, check=True)
    return [json.loads(line)["payload"] for line in done.stdout.splitlines()]


def by_device(rows: Iterable[Row]) -> dict[str, list[Row]]:
    found = collections.defaultdict(list)
    for one in rows:
        found[one[0]].append(one)
    return found


@contextlib.contextmanager
def killing_workers(cluster: Cluster) -> Iterator[list[int]]:
    """Yields the list of those killed so far."""
    killed: list[int] = []
    done = threading.Event()

    def kill() -> None:
        while not done.wait(0.3):
            for pid in (pid for node in cluster.nodes for pid in workers(node)):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
                    killed.append(pid)

    thread = threading.Thread(target=kill)
    thread.start()
    try:
        yield killed
    finally:
        done.set()
        thread.join()


def publish_through_faults(cluster: Cluster, fleet: Fleet) -> None:
    share = MESSAGES // (5 if LONG else 2)
    with killing_workers(cluster) as killed:
        with fleet.publishing(share):
            until("a worker is killed", lambda: killed, WAIT)
        for name in ("postgres", "influxdb", "republish") if LONG else ("postgres",):
            owner = fleet.integrations[name].owner()
            with fleet.publishing(share):
                cluster.end_node(owner, signal.SIGKILL)
            cluster.start_node(owner)
            cluster.wait_ready(owner)
        if LONG:
            with fleet.publishing(share):
                cluster.kill_and_start()
    print(f"{fleet.acknowledged():,} messages acknowledged, {len(killed)} workers killed")


@pytest.mark.parametrize(("nodes", "data_groups"), [(3, 0), (6, 2)] if LONG else [(3, 0)])
def test_the_stored_rows_are_those_of_jq(nodes: int, data_groups: int) -> None:
    with contextlib.ExitStack() as stack:
        influxdb = stack.enter_context(contextlib.closing(InfluxDb()))
        postgres = stack.enter_context(contextlib.closing(Postgres()))
        webhook = stack.enter_context(contextlib.closing(Webhook()))
        for server in influxdb, postgres, webhook:
            server.start()
        influxdb.query("CREATE DATABASE telemetry")
        postgres.sql(TABLE)
        cluster = stack.enter_context(Cluster(nodes, default_timing=True, data_groups=data_groups))
        registry = stack.enter_context(Registry(cluster, labels={"mainstay-spools": "partitioned"} if data_groups else {}))
        fleet = stack.enter_context(contextlib.closing(Fleet(registry, {}, 5, size=DEVICES)))
        sensors = [Sensor(plain) for plain in fleet.publishers]
        fleet.publishers = list(sensors)
        lines = {"webhook": {"url": f"http://{influxdb.address}/write?db=telemetry", "format": "LINES"}}
        table = {"postgres": {"url": postgres.url(), "table": "readings", "columns": ["event_id", *COLUMNS]}}
        hook = {"webhook": {"url": webhook.url}}
        # In the order in which they drain: the last takes what is republished.
        parts = {"influxdb": (LINES, lines, EVENTS), "postgres": (ROWS, table, EVENTS), "webhook": (ROWS, hook, EVENTS),
                 "republish": (COPIES, REPUBLISH, EVENTS), "copies": ("", hook, f"{EVENTS}/copy")}
        fleet.integrations = {name: create(registry, *part, batchSize=500) for name, part in parts.items()}

        publish_through_faults(cluster, fleet)
        fleet.wait_drained(DRAIN_SECONDS)

        assert fleet.acknowledged() == MESSAGES and not cluster.panics()
        for name, integration in fleet.integrations.items():
            status = integration.status()
            assert (status.dead_letters, status.dropped) == (0, 0), f"{name}: {integration.dead_letters()[:1]}"
            assert name == "copies" or (status.filtered and status.delivered + status.filtered >= MESSAGES), f"{name}: {status}"

        acknowledged = [one.sent.pop(pair) for one in sensors for pair in enumerate(one.attempts)]
        expected = [row(payload) for payload in jq(ROWS, acknowledged)]
        # The broker may have stored a message whose PUBACK was lost.
        optional = {row(payload) for payload in jq(ROWS, (message for one in sensors for message in one.sent.values()))}
        print(f"{len(expected):,} rows are expected, and {len(optional):,} more are allowed")

        def required(rows: Iterable[Row]) -> dict[str, list[Row]]:
            return by_device(one for one in rows if one not in optional)

        # A result whose ID changed would be a second row.
        stored = postgres.sql(f"SELECT {', '.join(COLUMNS)} FROM readings ORDER BY seq")
        assert required(row(dict(zip(COLUMNS, one, strict=True))) for one in stored) == by_device(expected)
        points = sorted(row(one | {"n": one["time"]}) for one in influxdb.query("SELECT * FROM reading", "telemetry"))
        assert required(points) == by_device(sorted(map(row_of_line, jq(LINES, acknowledged))))
        received = webhook.received()
        for last_level in "events", "copy":
            arrived = (row(json.loads(one.payload)) for one in received if one.topic.endswith(last_level))
            assert required(dict.fromkeys(arrived)) == by_device(expected), last_level
        assert audit({one.topic: [] for one in sensors}, received).problems == []
