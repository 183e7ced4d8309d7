"""The rows of integrations: CPU per message beside one persistent session, and the costs of a transform and of a bad target."""

import contextlib
import math
import os
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from integrations.servers.kafka import Kafka
from integrations.servers.postgres import Postgres
from integrations.servers.received import Server
from integrations.servers.webhook import Webhook
from support import packets
from support.client import Client
from support.polling import until

from .bench import Bench, Result, faults, noise_of, raw
from .brokers import Mainstay
from .groups import LOAD, PUBLISHERS, SESSION, WINDOW
from .load import Target, ratios, rounds
from .machine import cpu_seconds, descendants, idle_seconds
from .mqtt5 import compare
from .traffic import COST

# The server, the flags of its integration, and the limit of the ratio to the session.
TARGETS = {
    "integration-kafka": (Kafka, [], 1.0),
    "integration-webhook": (Webhook, ["--batch-size", "1000", "--batch-cutoff", "10ms"], 2.0),
    "integration-postgres": (Postgres, [], 2.0),
}
# A run has a fixed number of messages, so that a slow target does not prolong it without limit.
MESSAGES_PER_SEC = 60_000
DRAIN_SECONDS = 120

HEALTHY = "healthy"
BAD_MODES = {"hang": "hangs", "error": "responds with 500", "endless": "sends an endless response"}
RATE, LATENCY_LIMIT = 5_000, 1.2
P99 = "lat_p99_us"

ALERT = r'select(.payload.temp > 30) | .topic = "alerts/\(.levels[1])"'
# 64 bytes, as in the other rows. It passes the filter.
READING = b'{"temp":31.5,"humidity":48,"battery":97,"sensor":"hall-sensor1"}'
TRANSFORM_LIMIT = 4.0


class WholeRun(Target):
    """Counts the CPU of the node and its workers from the first login until any integration has an empty backlog."""

    def __init__(self, name: str, broker: Mainstay, scenario: list[str], integration: str | None = None) -> None:
        super().__init__(name, broker, broker.options())
        self.scenario, self.integration = scenario, integration

    def run(self, mqload: Path, scenario: list[str]) -> tuple[dict[str, Any] | None, str | None]:
        begun, before, foreign = time.monotonic(), self.cpu_seconds(), foreign_seconds()
        earlier = self.count("delivered") if self.integration else 0
        result, error = self.publish(mqload, [*self.scenario, *scenario])
        if error:
            return None, error
        if self.integration:
            until(f"the backlog for {self.name} is empty", lambda: not self.count("backlogMessages"), DRAIN_SECONDS, 0.25)
            result["lost"] = result["sent"] - (self.count("delivered") - earlier)
        seconds = time.monotonic() - begun
        result[COST] = (self.cpu_seconds() - before) * 1e6 / result["sent"]
        result["dlv_per_s"] = result["sent"] / seconds
        result["other_cores"] = max(0.0, (foreign_seconds() - foreign) / seconds)
        return result, None

    def publish(self, mqload: Path, scenario: list[str]) -> tuple[dict[str, Any] | None, str | None]:
        return super().run(mqload, scenario)

    def cpu_seconds(self) -> float:
        return cpu_seconds([pid for node in self.broker.pids for pid in (node, *descendants(node))])

    def count(self, field: str) -> int:
        return int(self.broker.cluster.apis[0].get(f"/mainstay/v1/integrations/{self.integration}/status").get(field, 0))


class JsonRun(WholeRun):
    """Publishes `READING` itself, since the payloads of mqload are binary. Each publisher sends a window at a time."""

    def __init__(self, name: str, broker: Mainstay, integration: str, windows: int) -> None:
        super().__init__(name, broker, [], integration)
        self.windows = windows

    def publish(self, mqload: Path, scenario: list[str]) -> tuple[dict[str, Any] | None, str | None]:
        with ThreadPoolExecutor(PUBLISHERS) as pool:
            seconds = [one for own in pool.map(self.publish_as, range(PUBLISHERS)) for one in own]
        return {"sent": len(seconds) * WINDOW, "lat_p50_us": statistics.median(seconds) * 1e6}, None

    def publish_as(self, index: int) -> list[float]:
        """Returns how long each window waited for its last PUBACK."""
        ids, seconds, own = range(1, WINDOW + 1), [], self.broker.manifest["broker"]
        window = b"".join(packets.publish(f"sensors/{index}", READING, 1, packet_id) for packet_id in ids)
        client = Client(self.broker.addresses[0], packets.Login(own["id"], own["password"]))
        client.connect(f"sensor-{index}")
        for _ in range(self.windows):
            begun = time.monotonic()
            client.send(window)
            for packet_id in ids:
                client.expect_id(packets.PUBACK, packet_id)
            seconds.append(time.monotonic() - begun)
        client.disconnect()
        return seconds


def beside_session(bench: Bench, row: str) -> Result:
    kind, flags, limit = TARGETS[row]
    bench.drop_all_but()
    each = round(MESSAGES_PER_SEC * bench.secs / PUBLISHERS)
    load = ["--qos", "1", "--n", str(PUBLISHERS), "--window", str(WINDOW), "--warmup", "0", "--messages", str(each)]
    with contextlib.closing(kind()) as server, Mainstay(bench.programs) as node:
        server.start()
        integration = integrate(node, server, "--mqtt-topic", "i/#", *flags)
        targets = [
            WholeRun(SESSION, node, ["group", "--members", "1", "--sub-topic", "b/{run}/+", "--sub-no-clean"]),
            WholeRun(kind.__name__, node, ["publish", "--topic", "i/{run}/{i}"], integration),
        ]
        # Opens the connections, and lets a Java server compile its code.
        for target in targets:
            target.run(bench.programs["mqload"], load)
        cells = rounds(bench, load, targets)
    return compare(row, f"one node, {LOAD}", cells, kind.__name__, SESSION, limit)


def transform(bench: Bench, row: str) -> Result:
    """Each integration has a node and a webhook of its own, so that both get the same topics."""
    bench.drop_all_but()
    windows, batches = math.ceil(MESSAGES_PER_SEC * bench.secs / PUBLISHERS / WINDOW), TARGETS["integration-webhook"][1]
    with contextlib.ExitStack() as stack:
        targets = []
        for name, programs in {"Transform": bench.programs, "Webhook": bench.programs, **bench.before}.items():
            flags = [] if name == "Webhook" else ["--transform", ALERT]
            server, node = stack.enter_context(contextlib.closing(Webhook())), stack.enter_context(Mainstay(programs))
            server.start()
            targets.append(JsonRun(name, node, integrate(node, server, *batches, *flags), windows))
            # Opens the connections, and starts the worker.
            targets[-1].run(bench.programs["mqload"], [])
        cells = rounds(bench, [], targets)
    found = compare(row, f"one node, {LOAD}, JSON", cells, "Transform", "Webhook", TRANSFORM_LIMIT)
    for name in bench.before:
        found.remark += f"; beside {name}: {compare(row, name, cells, 'Transform', name, 1).remark}"
    return found


def bad_targets(bench: Bench, row: str) -> list[Result]:
    """Each webhook has a node of its own, so that memory is known for each."""
    bench.drop_all_but()
    with contextlib.ExitStack() as stack:
        targets = []
        for mode in (HEALTHY, *BAD_MODES):
            server, node = stack.enter_context(contextlib.closing(Webhook())), stack.enter_context(Mainstay(bench.programs))
            server.start()
            if mode != HEALTHY:
                server.mode = mode
            integrate(node, server, "--batch-size", "1000", "--batch-cutoff", "100ms")
            targets.append(Target(mode, node, node.options()))
        cells = rounds(bench, ["publish", "--n", "100", "--rate", str(RATE), "--secs", str(bench.secs)], targets)
    results = []
    for mode, words in BAD_MODES.items():
        pair, ratio = {name: cells[name] for name in (mode, HEALTHY)}, ratios(cells, P99, mode, HEALTHY)
        remarks = [f"{name} {cell.median(P99):,.0f} us, at most {max(cell.values('rss_peak_mb')):.0f} MB"
                   for name, cell in pair.items() if cell.results]
        remarks += ["range {:.3f} to {:.3f}".format(*ratio[1:])] if ratio else []
        results.append(Result(row, f"p99 of PUBACK at {RATE:,}/s: a webhook that {words} / a healthy one", ratio and ratio[0],
                              LATENCY_LIMIT, lost=sum(cell.lost for cell in pair.values()), noise=noise_of(pair),
                              remark="; ".join(remarks), errors=faults(pair), data={"cells": raw(pair)}))
    return results


def integrate(node: Mainstay, server: Server, *flags: str) -> str:
    source = ["--name", "bench", "--broker-id", node.manifest["broker"]["id"]]
    return node.cluster.iot("integration", "create", *source, *server.flags(), *flags)["id"]


def foreign_seconds() -> float:
    """CPU time of all that this process has not started, since an arbitrary moment. That excludes the target's server."""
    own = cpu_seconds(descendants(os.getpid())) + sum(os.times()[:4])
    return time.monotonic() * os.cpu_count() - idle_seconds() - own
