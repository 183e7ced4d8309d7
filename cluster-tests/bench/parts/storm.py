"""The row of a reconnect storm: a fleet connects and is cut, on Mainstay and on its peers. Mainstay then loses its leader."""

import contextlib
import functools
import signal
import time
from collections.abc import Callable, Mapping, Sequence

from support import admin
from support.cores import server_core
from support.devices import Firmware, Fleet
from support.packets import Login
from support.polling import Timeout

from . import nats
from .bench import Bench, Result, summarize
from .brokers import Broker, Mainstay
from .lists import scaled
from .load import Cell
from .machine import Failed, cpu_seconds, say

# Mosquitto holds them in one process, which may open 20,000 files.
DEVICES = 15_000
ROUNDS = 3
# A broker that needs longer for a step gets no further one, and if that is the first connect, no further round.
STEP_SECONDS = 60
# How many devices connect at once in each step; `None` is all. The paced step fits Mosquitto's listen backlog of 100.
STEPS = {"connect": None, "cut": None, "paced": 64}

Figures = dict[str, float]


def storm(bench: Bench, row: str) -> Result:
    bench.drop_all_but()
    brokers: dict[str, Callable[[], Broker]] = {
        name: functools.partial(Mainstay, programs, nodes=3) for name, programs in bench.builds.items()}
    if bench.has_peers:
        if not nats.program():
            raise Failed("nats-server 2.10 or later is not on PATH")
        brokers |= {**bench.peer_starts(), "nats-server": nats.PEERS["nats-server"]}
    cells, count = {name: Cell() for name in brokers}, scaled(DEVICES)
    for _ in range(min(ROUNDS, bench.rounds)):
        for name, start in list(brokers.items()):
            figures = measure(start, count)
            say(f"  {name}: " + ", ".join(f"{key} {value:,.1f}" for key, value in figures.items()))
            cells[name].results.append(figures)
            if figures["connect_online"] < count:
                del brokers[name]
    ours = cells["Mainstay"]
    ours.lost = sum(count - int(run.get("failover_online", 0)) for run in ours.results)
    return summarize(row, f"{count:,} devices are back after a cut, brokers on one core", cells, "cut_s", "s", {
        "connect_online": "{:,.0f} online", "connect_s": "in {:.1f} s", "cut_s": "cut {:.1f} s",
        "cut_attempts": "{:.1f} attempts each", "paced_s": "paced {:.1f} s", "failover_s": "failover {:.1f} s"})


def measure(start: Callable[[], Broker], count: int) -> Figures:
    with contextlib.ExitStack() as stack:
        with server_core():
            broker = stack.enter_context(start())
        stack.callback(broker.kill)
        login = Login(*broker.login[1::2]) if broker.login else None
        fleet = stack.enter_context(Fleet(count, broker.addresses, Firmware(lambda _: login)))
        figures: Figures = {"devices": count}
        for name, concurrency in STEPS.items():
            figures |= step(name, fleet, broker.pids, count, functools.partial(fleet.reconnect, STEP_SECONDS, concurrency))
            if figures[f"{name}_online"] < count:
                return figures
            broker.settle()
        return figures | failover(broker, fleet) if isinstance(broker, Mainstay) else figures


def failover(broker: Mainstay, fleet: Fleet) -> Mapping[str, float]:
    leader = broker.cluster.wait_leader()
    moved = sum(admin.counted(broker.cluster.nodes[leader], "mainstay_connections", "listener").values())
    lost = fleet.counts()["lost"]
    fleet.avoid(broker.addresses[leader])

    def kill_and_wait() -> None:
        broker.cluster.end_node(leader, signal.SIGKILL)
        fleet.wait_for("lost", lost + moved, STEP_SECONDS)
        fleet.wait_for("online", len(fleet.names), STEP_SECONDS)

    return step("failover", fleet, [pid for node, pid in enumerate(broker.pids) if node != leader], moved, kill_and_wait)


def step(name: str, fleet: Fleet, pids: Sequence[int], connecting: int, run: Callable[[], None]) -> Figures:
    """Attempts, and the CPU time of the busiest process, are per connecting device."""
    begun, before, cpu = time.monotonic(), fleet.counts(), {pid: cpu_seconds([pid]) for pid in pids}
    with contextlib.suppress(Timeout):
        run()
    counts = fleet.counts()
    return {
        f"{name}_s": time.monotonic() - begun,
        f"{name}_online": counts["online"],
        f"{name}_refusals": counts["refusals"] - before["refusals"],
        f"{name}_attempts": (counts["attempts"] - before["attempts"]) / connecting,
        f"{name}_us": max(cpu_seconds([pid]) - used for pid, used in cpu.items()) * 1e6 / connecting,
    }
