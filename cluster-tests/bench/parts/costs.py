"""The rows of what a cluster costs: when idle, at low rates of durable messages, on disk, and for the leader of nine."""

import functools
from collections.abc import Mapping

from .bench import Bench, Result, summarize
from .brokers import Broker
from .durable import SCENARIO, WINDOW
from .load import warmup
from .machine import Failed
from .rotation import Cells, Load, Row, Run
from .traffic import COST, against_earlier, puback_against_earlier

SESSIONS, PAYLOAD, RATE, LOW_RATE = 30, 256, 1_000, 100
DURABLE = ["--qos", "1", "--n", str(SESSIONS), "--size", str(PAYLOAD), "--sub-no-clean"]
# For each second of --secs; 32 at a time on each node.
CONNECTS_PER_SECOND = 3_000
DISK, LEADER, WAKEUPS = "disk_bytes_per_message", "leader_us", "broker_wakeups_per_dlv"


def leader_us(run: Run, broker: Broker) -> float:
    leader = broker.cluster.leader()
    if leader is None:
        raise Failed("the cluster has no leader")
    return run["node_cpu_us"][leader]


def idle_cost(run: Run, broker: Broker, _: Mapping[str, Run]) -> Run:
    leader = leader_us(run, broker) / run["secs"]
    others = (sum(run["node_cpu_us"]) / run["secs"] - leader) / (len(broker.pids) - 1)
    return {"leader_ms_per_s": leader / 1000, "other_ms_per_s": others / 1000}


def disk_cost(run: Run, broker: Broker, _: Mapping[str, Run]) -> Run:
    return {DISK: run["disk_bytes"] / len(broker.pids) / max(1, run["sent"])} if "disk_bytes" in run else {}


def message_cost(run: Run, broker: Broker, _: Mapping[str, Run]) -> Run:
    return {LEADER: leader_us(run, broker) / max(1, run["dlv_per_s"] * run["secs"])}


def connect_cost(run: Run, broker: Broker, _: Mapping[str, Run]) -> Run:
    return {LEADER: leader_us(run, broker) / max(1, run["connected"])}


def timed(secs: float, times: int = 1) -> list[str]:
    return [*warmup(secs), "--secs", str(secs * times)]


# Some loads run twice as long, to cover several periods of the slower timers, or several windows on nine nodes.
IDLE = {nodes: Load("idle", nodes, lambda secs: ["idle", "--bytes", "--secs", str(2 * secs)], idle_cost, 0)
        for nodes in (3, 6, 9)}
SLOW = Load("slow", 3, lambda secs: ["rate", *DURABLE, "--rate", str(LOW_RATE), *timed(secs, 2)], disk_cost, 1)
PACED = Load("paced", 3, lambda secs: ["rate", *DURABLE, "--rate", str(RATE), *timed(secs, 2)], disk_cost, 2)
BULK = Load("bulk", 3, lambda secs: ["pubsub", *DURABLE, "--window", str(WINDOW), *timed(secs)], disk_cost, 9)
MESSAGES = Load("messages", 9, lambda secs: [*SCENARIO, "--window", str(WINDOW), *timed(secs, 2)], message_cost, 9)
CONNECTS = Load("connects", 9, lambda secs: ["connect", "--disconnect", "--hold", "0", "--concurrency", "288",
                                             "--n", str(min(9_000, round(CONNECTS_PER_SECOND * secs)))], connect_cost, 8)


def paced(rate: int, bench: Bench, row: str, loads: list[Cells]) -> list[Result]:
    [cells] = loads
    title = f"CPU per durable message, sum of three nodes, {rate:,}/s of {PAYLOAD} B to {SESSIONS} sessions"
    found = summarize(row, title, cells, COST, "us",
                      {COST: "{:,.0f} us", WAKEUPS: "{:.1f} wake-ups", "puback_p50_us": "PUBACK p50 {:,.0f} us",
                       "lat_p50_us": "delivery p50 {:,.0f} us"})
    wakeups = against_earlier(bench, f"{row} wake-ups", cells, WAKEUPS, unit="wake-ups")
    return [found, *against_earlier(bench, row, cells, COST), *wakeups, *puback_against_earlier(bench, row, cells)]


def disk(bench: Bench, row: str, loads: list[Cells]) -> list[Result]:
    found = []
    for pace, cells in zip((f"at {RATE:,}/s", "in bulk"), loads, strict=True):
        title = f"bytes that each of three nodes writes to disk per durable message of {PAYLOAD} B, {pace}"
        found.append(summarize(f"{row} {pace}", title, cells, DISK, "B", {DISK: "{:,.0f} B", "dlv_per_s": "{:,.0f}/s"}))
        found += against_earlier(bench, f"{row} {pace}", cells, DISK, unit="B")
    return found


def idle(bench: Bench, row: str, loads: list[Cells]) -> list[Result]:
    [cells] = loads
    found = summarize(row, f"CPU of the idle leader of {row[-1]} nodes", cells, "leader_ms_per_s", "ms/s",
                      {"leader_ms_per_s": "leader {:.1f} ms/s", "other_ms_per_s": "each other node {:.1f} ms/s"})
    return [found, *against_earlier(bench, row, cells, "leader_ms_per_s", unit="ms/s")]


def leader(bench: Bench, row: str, loads: list[Cells]) -> list[Result]:
    [cells] = loads
    work = "durable message" if row == "leader9-durable" else "connect and disconnect"
    found = summarize(row, f"CPU of the saturated leader of nine per {work}", cells, LEADER, "us",
                      {LEADER: "leader {:.1f} us", COST: "all nodes {:.1f} us", "broker_us_per_conn": "all nodes {:,.0f} us",
                       "dlv_per_s": "{:,.0f}/s", "conns_per_s": "{:,.0f}/s"})
    return [found, *against_earlier(bench, row, cells, LEADER)]


ROWS = {
    "durable-low-rate": Row((SLOW,), functools.partial(paced, LOW_RATE)),
    "durable-rate": Row((PACED,), functools.partial(paced, RATE)),
    "disk": Row((PACED, BULK), disk),
    "idle3": Row((IDLE[3],), idle),
    "idle9": Row((IDLE[9],), idle),
    "leader9-durable": Row((MESSAGES,), leader),
    "leader9-connect": Row((CONNECTS,), leader),
}
