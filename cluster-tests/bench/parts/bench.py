"""What all rows share: programs, rounds, seconds, the brokers that stay up, and the form of a result.

`run` makes one `Bench`, calls each row with it, and closes it, which ends every broker.
"""
import contextlib
import dataclasses
import functools
import subprocess

from .brokers import FlashMQ, Mainstay, Mosquitto, Other, Relay
from .load import noise


@dataclasses.dataclass
class Result:
    """One line of a table. `figure` is what the bound is for; None: it could not be measured."""

    row: str
    title: str
    figure: float | None
    bound: float | None
    unit: str = "times"
    # The figure must not be below the bound, in place of above it.
    is_least: bool = False
    # Whether --check fails on a missed bound: only for counts, bytes and memory. Times, and ratios of times, depend on the machine.
    is_enforced: bool = False
    lost: int = 0
    noise: tuple = (0.0, 0.0)
    # What else the row says, as text by column or as one remark; and everything, for the JSON file.
    columns: dict = dataclasses.field(default_factory=dict)
    remark: str = ""
    errors: list = dataclasses.field(default_factory=list)
    data: dict = dataclasses.field(default_factory=dict)

    def is_out(self):
        if self.figure is None or self.bound is None:
            return False
        return self.figure < self.bound if self.is_least else self.figure > self.bound

    def fails(self, checks_bounds):
        return bool(self.lost) or self.figure is None or checks_bounds and self.is_enforced and self.is_out()

    def side(self):
        """How a figure that is out lies to its bound."""
        return "below" if self.is_least else "above"


class Bench:
    """The state of one run; brokers that several rows use are started when first asked for."""

    def __init__(self, programs, rounds, secs, patience, before=(), others=(), has_peers=True, has_relay=True,
                 mosquitto=None, flashmq=None):
        self.programs, self.rounds, self.secs, self.patience = programs, rounds, secs, patience
        # Earlier builds of the broker, to be measured beside this one; each is known by its file's name.
        self.before = {path.name: {"mainstay": path} for path in before}
        self.other_programs = others
        self.mosquitto_program, self.flashmq_program = mosquitto, flashmq
        # Whether the single-node peers and the relay are measured.
        self.has_peers, self.has_relay = has_peers, has_relay
        self.stack = contextlib.ExitStack()
        self.kept = {}
        # Set by `run`, for the rows that need fresh clusters.
        self.rotation = None

    @property
    def builds(self):
        """The programs of this build and of each earlier one, by name."""
        return {"Mainstay": self.programs, **self.before}

    def version(self, build):
        words = subprocess.run([self.builds[build]["mainstay"], "--version"], capture_output=True, text=True).stdout.split()
        return words[1] if len(words) > 1 else None

    def keep(self, name, make):
        if name not in self.kept:
            self.kept[name] = self.stack.enter_context(make())
        return self.kept[name]

    def drop(self, name):
        """Ends a kept broker, so that rows that follow have the machine alone."""
        if name in self.kept:
            self.kept.pop(name).__exit__(None, None, None)

    def drop_all_but(self, *names):
        for name in set(self.kept) - set(names):
            self.drop(name)

    def peer_starts(self, inflight=20, **settings):
        """By name, a function that starts Mosquitto with the settings of a `Peer`, and one for FlashMQ if it was given."""
        starts = {Mosquitto.name: functools.partial(Mosquitto, self.mosquitto_program, inflight=inflight, **settings)}
        if self.flashmq_program:
            starts[FlashMQ.name] = functools.partial(FlashMQ, self.flashmq_program, **settings)
        return starts

    @contextlib.contextmanager
    def fresh_peers(self, **settings):
        with contextlib.ExitStack() as stack:
            yield [stack.enter_context(start()) for start in self.peer_starts(**settings).values()]

    @property
    def peers(self):
        """The single-node peers with their default settings, by name; none with --no-peers."""
        return {name: self.keep(name, start) for name, start in self.peer_starts().items()} if self.has_peers else {}

    @property
    def relay(self):
        return self.keep("relay", lambda: Relay(self.programs))

    @property
    def single(self):
        return self.keep("single", lambda: Mainstay(self.programs))

    @property
    def earlier(self):
        """One node of each earlier build, by its name."""
        return {name: self.keep(name, lambda: Mainstay(programs)) for name, programs in self.before.items()}

    @property
    def others(self):
        """The brokers that BENCH_BROKERS names."""
        return [self.keep(path, lambda: Other(path)) for path in self.other_programs]

    @property
    def cluster(self):
        return self.keep("cluster", lambda: Mainstay(self.programs, nodes=3))

    @property
    def earlier_clusters(self):
        """Three nodes of each earlier build, by its name."""
        return {name: self.keep(("cluster", name), lambda: Mainstay(programs, nodes=3))
                for name, programs in self.before.items()}

    @property
    def cluster_names(self):
        """The names under which clusters are kept."""
        return ["cluster", *(("cluster", name) for name in self.before)]

    def close(self):
        self.stack.close()


def summarize(row, title, cells, key, unit, formats):
    """This build's median of `key`; the remark has each broker's medians of the keys of `formats`."""
    words = [f"{name} " + ", ".join(text.format(cell.median(of)) for of, text in formats.items() if cell.values(of))
             for name, cell in cells.items() if cell.results]
    return Result(row, title, cells["Mainstay"].median(key), None, unit, lost=sum(cell.lost for cell in cells.values()),
                  noise=noise_of(cells), remark="; ".join(words), errors=faults(cells), data={"cells": raw(cells)})


def noise_of(cells):
    """Foreign CPU in cores over all kept runs: median and maximum."""
    values = sorted(noise(result) for cell in cells.values() for result in cell.results)
    return (values[len(values) // 2], values[-1]) if values else (0.0, 0.0)


def faults(cells):
    """Everything that must not be overlooked: errors, repeats, wrong order, connections lost."""
    found = []
    for name, cell in cells.items():
        found += [f"{name}: {error}" for error in sorted(set(cell.errors))]
        for key in ("dup", "out_of_order", "conn_lost", "window_resets", "wrong_properties", "corrupt"):
            if cell.total(key):
                found.append(f"{name}: {key} {cell.total(key)}")
    return found


def raw(cells):
    """The cells for the JSON file."""
    return {name: {"lost": cell.lost, "attempts": cell.attempts, "discarded": cell.discarded, "errors": cell.errors,
                   "results": cell.results}
            for name, cell in cells.items()}
