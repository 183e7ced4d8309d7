"""The rows of what data groups gain: the load of `scale-group` on 3 nodes with one log, and on 9 without and with data groups.

The consumer is a shared subscription or a Kafka integration. Starting nine nodes takes longer than a run, so several rounds
share a cluster.
"""

import contextlib
import math
import time
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from integrations.servers.kafka import Kafka
from support import admin
from support.polling import until

from . import data_groups, scaling
from .bench import Bench, Result, faults, noise_of, raw
from .brokers import Broker, Mainstay
from .costs import IDLE
from .integrations import DRAIN_SECONDS, integrate
from .load import Cell, Patience, run_once, run_quiet
from .machine import Failed, say
from .rotation import Load, LoadTarget, Run, wait_preallocated, warm_up
from .scaling import BYTES, CPU, GROUP_PUBLISHERS, GROUP_TICK_MS, PAYLOAD


class Layout(NamedTuple):
    name: str
    nodes: int
    groups: int


THREE, NINE, GROUPS = Layout("3 nodes", 3, 0), Layout("9 nodes", 9, 0), Layout("9 nodes, 3 data groups", 9, 3)
ROWS = {"scale-partitioned": "a shared group", "scale-partitioned-kafka": "a Kafka integration"}
ROUNDS_PER_CLUSTER = 8
# No limit depends on nine nodes with one log, so they have fewer rounds.
NINE_ROUNDS = 3

RECORDS, BACKLOG, LOG, METADATA = "busiest_records", "busiest_backlog_bytes", "busiest_log_bytes", "metadata_percent"
# By key: name, unit, and the least gain from `THREE` to `GROUPS`.
GAINS = {
    RECORDS: ("records applied", "records", 2.8),
    BACKLOG: ("backlog on disk", "B", 2.8),
    LOG: ("log bytes", "B", 2.6),
    BYTES: ("bytes sent", "B", 2.4),
    CPU: ("CPU", "us", 1.5),
}
METADATA_PERCENT = 2
RECORDS_METRIC, LOG_METRIC = "mainstay_spool_records_applied_total", "mainstay_log_appended_bytes_total"

# Fixes client IDs and topics, and so each key's partition. It is as long as a token that mqload chooses.
TOKEN = "65a1b2c3d4e5f6"
# Per partition. The last, open chunk has no file; of about 33 chunks that is at most 3%.
BACKLOG_MESSAGES = 432_000
# Per partition, for the same 15 MB as `warm_up`.
WARM_UP_MESSAGES, WARM_UP_PAYLOAD = 3_600, 4_096


class Consumer:
    """A shared subscription with one persistent member on each node."""

    def __init__(self, broker: Mainstay) -> None:
        self.broker = broker

    def scenario(self) -> list[str]:
        return scaling.members(len(self.broker.pids))

    def backlog(self) -> int:
        return round(admin.number_of(self.broker.cluster.nodes[0], "mainstay_group_backlog_messages"))

    def pause(self) -> None:
        """Members are online only during `scenario`."""


class KafkaConsumer(Consumer):
    def __init__(self, broker: Mainstay, kafka: Kafka) -> None:
        super().__init__(broker)
        self.id = integrate(broker, kafka, "--mqtt-topic", f"b/{TOKEN}/#")

    def scenario(self) -> list[str]:
        return ["publish", "--tls"]

    def backlog(self) -> int:
        return int(self.broker.cluster.apis[0].get(f"/mainstay/v1/integrations/{self.id}/status").get("backlogMessages", 0))

    def pause(self) -> None:
        self.broker.cluster.iot("integration", "pause", "--id", self.id)


def partitioned(bench: Bench, row: str) -> list[Result]:
    bench.drop_all_but()
    cells = {layout: Cell() for layout in (THREE, NINE, GROUPS)}
    with contextlib.ExitStack() as stack:
        kafka = stack.enter_context(contextlib.closing(Kafka())) if row.endswith("kafka") else None
        if kafka:
            kafka.start()
        for done in range(0, bench.rounds, ROUNDS_PER_CLUSTER):
            for layout in (GROUPS, THREE) if done else cells:
                say(f"  {time.strftime('%H:%M:%S')} from round {done + 1}, {layout.name}")
                end = min(bench.rounds, NINE_ROUNDS if layout == NINE else done + ROUNDS_PER_CLUSTER)
                try:
                    measure(bench, layout, kafka, range(done, end), cells[layout])
                except (Failed, AssertionError) as error:
                    cells[layout].errors.append(str(error))
    return report(row, cells)


def measure(bench: Bench, layout: Layout, kafka: Kafka | None, rounds: range, cell: Cell) -> None:
    mqload = bench.programs["mqload"]
    with Mainstay(bench.programs, layout.nodes, data_groups=layout.groups) as broker:
        consumer = prepare(bench, broker, layout, kafka)
        metrics = ",".join(node["admin"] for node in broker.cluster.nodes)
        # Lingering lets the bytes and counters include the last burst's deliveries and progress.
        scenario = [*consumer.scenario(), *scaling.group_messages(layout.nodes, bench.secs), "--tick", str(GROUP_TICK_MS),
                    "--run", TOKEN, "--drain", "20", "--linger", "0.5", "--bytes",
                    "--metrics", metrics, "--counters", f"{RECORDS_METRIC},{LOG_METRIC}"]
        broker.settle()
        idle = generate(mqload, broker, IDLE[layout.nodes].scenario(2 * bench.secs))
        target = LoadTarget(layout.name, broker, Load("group", layout.nodes, lambda _: scenario, busiest, 0), {"idle": idle})
        # Kafka's own CPU time would count as noise.
        patience = Patience(math.inf, bench.patience.retries) if kafka else bench.patience
        for _ in rounds:
            run_quiet(mqload, scenario, target, cell, patience)
            wait_consumed(consumer)
        if rounds.start == 0 and cell.results:
            cell.results[-1][BACKLOG] = backlog_on_disk(mqload, consumer, layout)
        broker.kill()


def prepare(bench: Bench, broker: Mainstay, layout: Layout, kafka: Kafka | None) -> Consumer:
    """Creates the spool in its final layout, and grows every log."""
    mqload = bench.programs["mqload"]
    warm_up(bench, broker)
    if layout.groups:
        data_groups.opt_in(broker, "broker", broker.manifest["broker"]["id"])
    consumer = KafkaConsumer(broker, kafka) if kafka else Consumer(broker)
    if layout.groups:
        generate(mqload, broker, [*consumer.scenario(), *bulk(layout, 1, PAYLOAD)])
        data_groups.wait_partitioned(broker, layout.groups)
    generate(mqload, broker, [*consumer.scenario(), *bulk(layout, WARM_UP_MESSAGES, WARM_UP_PAYLOAD)])
    wait_consumed(consumer)
    wait_preallocated(broker)
    return consumer


def bulk(layout: Layout, per_partition: int, payload: int) -> list[str]:
    """The measured publishers, as fast as they can."""
    publishers = GROUP_PUBLISHERS * layout.nodes
    each = math.ceil(per_partition * max(1, layout.groups) / publishers)
    return ["--qos", "1", "--size", str(payload), "--n", str(publishers), "--topic", scaling.TOPIC, "--run", TOKEN,
            "--messages", str(each), "--window", "8", "--warmup", "0", "--drain", "20", "--concurrency", "512"]


def generate(mqload: Path, broker: Mainstay, scenario: list[str]) -> Run:
    result, error = run_once(mqload, scenario, ["--addr", ",".join(broker.tls_addresses), *broker.options()[2:]])
    if error or result.get("lost") or result.get("conn_lost"):
        raise Failed(f"{scenario[0]}: {error or 'messages or connections were lost'}")
    return dict(result)


def wait_consumed(consumer: Consumer) -> None:
    until("the backlog is empty", lambda: not consumer.backlog(), DRAIN_SECONDS, 0.1)


def backlog_on_disk(mqload: Path, consumer: Consumer, layout: Layout) -> float:
    """The bytes of the new chunk files on the node that has the most, per message that waits."""
    broker = consumer.broker
    consumer.pause()
    old = set(broker.data.glob("n*/**/spools/*.chunk"))
    sent = int(generate(mqload, broker, ["publish", "--tls", *bulk(layout, BACKLOG_MESSAGES, PAYLOAD)])["sent"])
    until(lambda: f"{sent:,} messages wait, not {consumer.backlog():,}", lambda: consumer.backlog() == sent, DRAIN_SECONDS, 0.2)
    broker.settle()
    new = (set(broker.data.glob(f"n{node}/**/spools/*.chunk")) - old for node in range(layout.nodes))
    return max(sum(int(file.stat().st_size) for file in files) for files in new) / sent


def busiest(run: Run, broker: Broker, earlier: Mapping[str, Run]) -> Run:
    return scaling.busiest(GROUP_TICK_MS, run, broker, earlier) | counted(run)


def counted(run: Run) -> Run:
    """The figures from the nodes' counters; none from a build without them."""
    nodes = run["node_counters"]
    records = [node.get(RECORDS_METRIC, 0) for node in nodes]
    metadata, data = ([node.get(f'{LOG_METRIC}{{log="{log}"}}', 0) for node in nodes] for log in ("metadata", "data"))
    found = {
        RECORDS: max(records) / run["sent"],
        LOG: max(map(sum, zip(metadata, data, strict=True))) / run["sent"],
    }
    share = {METADATA: 100 * sum(metadata) / sum(data)} if any(data) else {}
    return {key: value for key, value in found.items() if value} | share


def report(row: str, cells: Mapping[Layout, Cell]) -> list[Result]:
    named = {layout.name: cell for layout, cell in cells.items()}
    found = [Result(f"{row} {name}", f"{ROWS[row]}: gain in {name} of the busiest node with data groups",
                    scaling.gain(cells[THREE], cells[GROUPS], key), least, is_least=True, is_enforced=key != CPU,
                    noise=noise_of(named),
                    remark=scaling.describe("3 nodes, 9 nodes, 9 with data groups:", list(cells.values()), key, unit))
             for key, (name, unit, least) in GAINS.items()]
    found[0].lost = sum(cell.lost for cell in cells.values())
    found[0].errors, found[0].data = faults(named), {"cells": raw(named)}
    outages = sum(len(cell.errors) + cell.total("conn_lost") for cell in cells.values())
    return [
        *found,
        Result(f"{row} metadata", f"{ROWS[row]}: metadata log bytes / data log bytes", cells[GROUPS].median(METADATA),
               METADATA_PERCENT, unit="%", is_enforced=True),
        Result(f"{row} outages", f"{ROWS[row]}: failed runs and lost connections", outages, 0, unit="", is_enforced=True),
    ]
