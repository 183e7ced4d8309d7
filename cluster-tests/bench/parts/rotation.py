"""Measures loads on fresh clusters, one cluster at a time.

Idle clusters use enough CPU to disturb each other, and starting one takes about as long as a run. So each round starts
a cluster for each size and build, runs the loads of all selected rows on it, and kills it.
"""

import dataclasses
import functools
import time
from collections.abc import Callable, Mapping
from typing import Any

from support.polling import until

from .bench import Bench, Result
from .brokers import Broker, Mainstay
from .load import Cell, Target, run_once, run_quiet
from .machine import Failed, disk_bytes, say

# The JSON line of one run of mqload.
Run = dict[str, Any]
# The runs of one load, by broker name.
Cells = dict[str, Cell]
# Other brokers take part in this many rounds: they start slowly, and no limit depends on them.
PEER_ROUNDS = 3
# 15 MB in all: a new log then has its first full-size segment, and writes no zeros during the next 35 MB.
WARM_UP = ["pubsub", "--qos", "1", "--n", "18", "--sub-no-clean", "--size", "60000", "--messages", "14", "--window", "1",
           "--warmup", "0", "--drain", "20"]


@dataclasses.dataclass(frozen=True)
class Load:
    """A scenario with its clients spread over all nodes."""

    name: str
    nodes: int
    # mqload's arguments, for the value of --secs.
    scenario: Callable[[float], list[str]]
    # Computes further fields of a run from it, the broker, and the earlier runs on that broker by load name.
    derive: Callable[[Run, Broker, Mapping[str, Run]], Run]
    # Loads run in ascending order, so that a heavy one leaves no work behind for a light one.
    weight: int
    # Versions of Mainstay that cannot run it.
    skips: tuple[str, ...] = ()


@dataclasses.dataclass(frozen=True)
class Row:
    loads: tuple[Load, ...]
    # Gets the cells of each load.
    report: Callable[[Bench, str, list[Cells]], list[Result]]
    # Other brokers that run the same loads.
    peers: Mapping[str, Callable[[], Broker]] = dataclasses.field(default_factory=dict)
    # How many builds take part, counting this one; by default all.
    builds: int | None = None


class Rotation:
    """Measures all selected rows when the first is reported."""

    def __init__(self, rows: Mapping[str, Row]) -> None:
        self.rows = rows
        self.cells: dict[Load, Cells] = {}

    def report(self, bench: Bench, name: str) -> list[Result]:
        if not self.cells:
            self.measure(bench)
        row = self.rows[name]
        brokers = [*bench.builds, *row.peers]
        return row.report(bench, name, [{of: cell for of, cell in self.cells[load].items() if of in brokers}
                                        for load in row.loads])

    def measure(self, bench: Bench) -> None:
        bench.drop_all_but()
        starts: dict[tuple[int, str], Callable[[], Broker]] = {}
        for row in self.rows.values():
            for load in row.loads:
                builds = {name: functools.partial(Mainstay, programs, load.nodes)
                          for name, programs in list(bench.builds.items())[:row.builds] if bench.version(name) not in load.skips}
                for name, start in {**builds, **row.peers}.items():
                    starts[load.nodes, name] = start
                    self.cells.setdefault(load, {})[name] = Cell()
        order = sorted(starts, key=lambda cluster: cluster[0])
        for number in range(bench.rounds):
            for nodes, name in order if number % 2 == 0 else order[::-1]:
                if number >= PEER_ROUNDS and name not in bench.builds:
                    continue
                say(f"  {time.strftime('%H:%M:%S')} round {number + 1}, {nodes} nodes of {name}")
                cells = {load: cells[name] for load, cells in self.cells.items() if load.nodes == nodes and name in cells}
                try:
                    with starts[nodes, name]() as broker:
                        run_loads(bench, name, broker, cells)
                        broker.kill()
                except (Failed, AssertionError) as error:
                    for cell in cells.values():
                        cell.errors.append(str(error))


def run_loads(bench: Bench, name: str, broker: Broker, cells: Mapping[Load, Cell]) -> None:
    earlier: dict[str, Run] = {}
    broker.settle()
    if isinstance(broker, Mainstay):
        warm_up(bench, broker)
    for load in sorted(cells, key=lambda load: load.weight):
        cell, count = cells[load], len(cells[load].results)
        run_quiet(bench.programs["mqload"], load.scenario(bench.secs), LoadTarget(name, broker, load, earlier), cell,
                  bench.patience)
        if len(cell.results) > count:
            earlier[load.name] = cell.results[-1]


def warm_up(bench: Bench, broker: Mainstay) -> None:
    """Grows the log, and has every node hash the password."""
    run, error = run_once(bench.programs["mqload"], WARM_UP, ["--addr", ",".join(broker.addresses), *broker.options()[2:]])
    if error or run["lost"]:
        raise Failed(f"warm-up: {error or 'messages were lost'}")
    wait_preallocated(broker)


def wait_preallocated(broker: Mainstay) -> None:
    until("the next log segments are preallocated", lambda: not any(broker.data.glob("n*/**/*.filling")), 60, 0.05)


class LoadTarget(Target):
    """Connects to all nodes, and adds the fields that the load derives to each run."""

    def __init__(self, name: str, broker: Broker, load: Load, earlier: Mapping[str, Run]) -> None:
        super().__init__(name, broker, broker.options()[2:])
        self.load, self.earlier = load, earlier

    def run(self, mqload: str, scenario: list[str]) -> tuple[Run | None, str | None]:
        addresses = self.broker.tls_addresses if "--tls" in scenario else self.broker.addresses
        before = disk_bytes(self.broker.folder)
        run, error = run_once(mqload, scenario, ["--addr", ",".join(addresses), *self.options])
        if error:
            return None, error
        if before is not None:
            run["disk_bytes"] = disk_bytes(self.broker.folder) - before
        return {**run, **self.load.derive(run, self.broker, self.earlier)}, None
