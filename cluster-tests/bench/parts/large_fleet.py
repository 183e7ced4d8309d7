"""The rows of 135,000 connected devices on nine nodes, whose leader is killed, beside the same run at a tenth of the size.

Each device has its own certificate, a persistent session, a subscription and a will, and publishes to a shared subscription.
"""

import collections
import contextlib
import json
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from support import admin
from support.polling import Timeout, until

from . import data_groups
from .bench import Bench, Result, raw
from .brokers import Mainstay
from .fleet import run
from .fleet_events import MEMBER, OBSERVER, Events
from .lists import scaled
from .load import Cell
from .machine import Failed, cpu_seconds, say
from .small import memory_mb

# The data groups of each row.
ROWS = {"large-fleet": 0, "large-fleet-groups": 3}
# With one node down, the others then stay below a limit of 20,000 open files.
DEVICES, NODES = 135_000, 9
GENERATORS, CONCURRENCY = 9, 32
PAYLOAD, PERIOD_SECONDS = 256, 60
PUBLISH_SECONDS = 15
# The allocator returns freed memory within this time.
MEMORY_SECONDS = 12
STEP_SECONDS, DRAIN_SECONDS = 900, 60
# Longer than the back end waits for a repeated or late will.
QUIET_SECONDS = 3
FULL, TENTH = "Mainstay", "a tenth"
MEMORY, CONNECT_CPU = "fleet_memory_b", "fleet_connect_us"
GROWTH_LIMIT = 1.3

Profile = Mapping[str, object]


class Clients:
    """Several processes of `mqload devices`, since the limit on open files is per process."""

    def __init__(self, mqload: Path, broker: Mainstay, stack: contextlib.ExitStack) -> None:
        self.mqload, self.broker, self.stack = mqload, broker, stack
        self.events = Events()
        self.generators: list[subprocess.Popen[str]] = []
        self.readers: list[Callable[[], str]] = []
        self.partial_lines: dict[int, str] = collections.defaultdict(str)

    def start(self, profiles: Sequence[Profile]) -> None:
        number = len(self.generators)
        clients, events = (self.broker.folder / f"{name}-{number}" for name in ("clients", "events"))
        clients.write_text("".join(json.dumps(profile) + "\n" for profile in profiles))
        # One source address has too few ports.
        command = [self.mqload, "devices", "--clients", clients, "--addr", ",".join(self.broker.tls_addresses),
                   "--src", f"127.0.0.{2 + number}", "--concurrency", CONCURRENCY, "--size", PAYLOAD,
                   "--period", PERIOD_SECONDS, "--keepalive", 3600]
        with events.open("w") as output:
            generator = subprocess.Popen(list(map(str, command)), stdin=subprocess.PIPE, stdout=output, text=True)
        self.generators.append(self.stack.enter_context(generator))
        self.stack.callback(generator.kill)
        self.readers.append(self.stack.enter_context(events.open()).read)

    def command(self, line: str) -> None:
        for generator in self.generators:
            print(line, file=generator.stdin, flush=True)

    def read(self) -> Events:
        for number, (generator, reader) in enumerate(zip(self.generators, self.readers, strict=True)):
            if generator.poll() is not None:
                raise Failed(f"mqload devices exited with status {generator.returncode}")
            *lines, self.partial_lines[number] = (self.partial_lines[number] + reader()).split("\n")
            for line in lines:
                self.events.add(line)
        return self.events

    def wait(self, what: str, condition: Callable[[Events], bool], seconds: float = STEP_SECONDS) -> None:
        def state() -> str:
            reasons = collections.Counter([*self.events.lost.values(), *self.events.failed.values()])
            return f"{what}; {len(self.events.online):,} are online, closed: {reasons.most_common(3)}\n{self.broker.tail()}"

        until(state, lambda: condition(self.read()), seconds, 0.2)


class Meter:
    """The time and each node's CPU time since it was created."""

    def __init__(self, pids: Sequence[int]) -> None:
        self.begun, self.before = time.monotonic(), {pid: cpu_seconds([pid]) for pid in pids}

    def seconds(self) -> float:
        return time.monotonic() - self.begun

    def cpu_us(self) -> list[float]:
        return [(cpu_seconds([pid]) - before) * 1e6 for pid, before in self.before.items()]


def large_fleet(bench: Bench, row: str) -> list[Result]:
    bench.drop_all_but()
    devices = scaled(DEVICES)
    cells = {name: measure(bench, count, ROWS[row]) for name, count in ((TENTH, max(1, devices // 10)), (FULL, devices))}
    return report(row, cells)


def report(row: str, cells: Mapping[str, Cell]) -> list[Result]:
    tenth, full = cells[TENTH].results[0], cells[FULL].results[0]
    remark = (f"{full['wills']:,} wills, {full['messages']:,} messages, {full['repeats']:,} repeats; "
              f"the killed leader's devices were back in {full['relogin_s']:.0f} s, after {full['failed_connects']:,} failed "
              f"connects; the leader used {full['leader_connect_us']:,.0f} us per connect and {full['leader_us']:,.0f} us "
              f"per message; at most {full['peak_mb']:,.0f} MB on a node")
    lost = sum(cell.lost for cell in cells.values())
    errors = [f"{cell.results[0]['devices']:,} devices: {error}" for cell in cells.values() for error in cell.errors]
    return [
        Result(row, f"{full['devices']:,} devices on {NODES} nodes, leader killed: violations", lost, 0, unit="", lost=lost,
               remark=remark, errors=errors, data={"cells": raw(cells)}),
        *(Result(f"{row} {what}", f"The same: {what} of all nodes / at a tenth of the size", full[key] / tenth[key],
                 GROWTH_LIMIT, is_enforced=key == MEMORY, remark=f"{full[key]:,.0f} and {tenth[key]:,.0f} {unit}")
          for key, what, unit in ((MEMORY, "memory per connection", "B"), (CONNECT_CPU, "CPU per connect", "us"))),
    ]


def measure(bench: Bench, count: int, groups: int) -> Cell:
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-", dir=memory_directory(count))))
        progress(f"making {count:,} certificates")
        run(bench.programs["fleet"], "make", folder / "export", "--registries", 1, "--brokers", 0, "--aliases", 0,
            "--devices", count, "--keys", count, "--secrets", folder)
        broker = stack.enter_context(Mainstay(bench.programs, NODES, data_groups=groups))
        clients = Clients(bench.programs["mqload"], broker, stack)
        stack.callback(broker.kill)
        figures, violations = FleetRun(broker, clients, folder, groups).measure()
    cell = Cell()
    cell.results.append(figures)
    cell.lost, cell.errors = sum(violations.values()), list(violations)
    return cell


def memory_directory(devices: int) -> Path | None:
    """A tmpfs with space for three small files per device, which take a minute to remove from a disk."""
    path = Path("/dev/shm")
    return path if path.is_dir() and shutil.disk_usage(path).free > devices * 4 * 4096 else None


class FleetRun:
    def __init__(self, broker: Mainstay, clients: Clients, folder: Path, groups: int) -> None:
        self.broker, self.clients, self.folder, self.groups = broker, clients, folder, groups
        self.registry = json.loads((folder / "export/registries.json").read_text())[0]["id"]
        self.devices = [device["id"] for device in json.loads((folder / f"export/devices-{self.registry}.json").read_text())]
        # Also one member on each node, and the observer.
        self.connections = len(self.devices) + NODES + 1

    def measure(self) -> tuple[dict[str, float], dict[str, int]]:
        """The figures, and the count of each violation."""
        empty = self.memory()
        self.import_devices()
        leader = self.leader()
        self.start_back_end(leader)
        imported = self.memory()
        figures = self.connect(leader)
        connected = self.memory()
        progress(f"{(connected - imported) / len(self.devices):,.0f} B of the nodes' memory each")
        figures |= self.publish(leader)
        if self.leader() != leader:
            raise Failed(f"the leader changed without a fault: {self.broker.tail()}")
        peak = memory_mb(self.broker.pids[leader], "VmHWM")
        figures |= self.kill(leader)
        violations = self.drain(leader)
        events, count = self.clients.events, len(self.devices)
        return {
            **figures, "devices": count, MEMORY: (connected - imported) / count,
            "device_b": (imported - empty) / count / NODES, "session_b": (connected - imported) / count / NODES,
            "peak_mb": max(peak, *(memory_mb(pid, "VmHWM") for node, pid in enumerate(self.broker.pids) if node != leader)),
            "wills": len(events.group_wills), "messages": len(events.acknowledged), "failed_connects": len(events.failed),
            "repeats": events.delivered.total() - len(events.delivered),
        }, violations

    def leader(self) -> int:
        leader: int | None = self.broker.cluster.leader()
        if leader is None:
            raise Failed("the cluster has no leader")
        return leader

    def memory(self) -> float:
        """The anonymous memory of all nodes, in bytes."""
        self.broker.settle()
        time.sleep(MEMORY_SECONDS)
        return sum(memory_mb(pid, "RssAnon") for pid in self.broker.pids) * 1e6

    def import_devices(self) -> None:
        progress("importing")
        cluster = self.broker.cluster
        run(self.broker.program, "import", self.folder / "export", "--endpoint", cluster.nodes[0]["api"],
            "--token", cluster.token, "--ca", cluster.ca)
        if self.groups:
            data_groups.opt_in(self.broker, "registry", self.registry)

    def start_back_end(self, leader: int) -> None:
        login = {"secrets": str(self.folder / self.registry)}
        members = [{**login, "id": f"{MEMBER}{node}", "home": node, "filter": "$share/ingest/$devices/+/events/#"}
                   for node in range(NODES)]
        observer = {**login, "id": OBSERVER, "home": (leader + 1) % NODES, "filter": "$devices/+/events/will", "clean": True}
        self.clients.start([*members, observer])
        self.clients.wait("the back end subscribes", lambda events: len(events.subscribed) == NODES + 1, DRAIN_SECONDS)
        if self.groups:
            data_groups.wait_partitioned(self.broker, self.groups)

    def connect(self, leader: int) -> dict[str, float]:
        """A connect includes the TLS handshake and the SUBSCRIBE."""
        progress("connecting")
        profiles = [{"id": device, "secrets": str(self.folder / device), "home": number // GENERATORS % NODES,
                     "filter": f"$devices/{device}/commands", "topic": f"$devices/{device}/events",
                     "will_topic": f"$devices/{device}/events/will"} for number, device in enumerate(self.devices)]
        meter = Meter(self.broker.pids)
        for first in range(GENERATORS):
            self.clients.start(profiles[first::GENERATORS])
        self.clients.wait("all devices subscribe", lambda events: len(events.subscribed) == self.connections)
        cpu, count = meter.cpu_us(), len(self.devices)
        progress(f"connected in {meter.seconds():.0f} s, with {sum(cpu) / count:,.0f} us of the nodes' CPU each")
        return {CONNECT_CPU: sum(cpu) / count, "leader_connect_us": cpu[leader] / count, "connect_s": meter.seconds()}

    def publish(self, leader: int) -> dict[str, float]:
        progress("publishing")
        meter = Meter(self.broker.pids)
        self.clients.command("publish")
        self.clients.wait("messages are acknowledged",
                          lambda events: meter.seconds() > PUBLISH_SECONDS and bool(events.acknowledged))
        return {"leader_us": meter.cpu_us()[leader] / len(self.clients.events.acknowledged)}

    def kill(self, leader: int) -> dict[str, float]:
        progress("killing the leader")
        events, begun = self.clients.events, time.monotonic()
        doomed = {connection for connection in events.online if events.node_of[connection] == leader}
        self.broker.cluster.end_node(leader, signal.SIGKILL)
        # Any further lost connection is a violation, and may be the start of an overload that does not end.
        self.clients.wait("its devices reconnect", lambda _: bool(events.lost.keys() - doomed)
                          or (doomed <= events.lost.keys() and len(events.online) == self.connections))
        if others := events.lost.keys() - doomed:
            raise Failed(f"{len(others):,} clients of surviving nodes were disconnected: {self.broker.tail()}")
        return {"relogin_s": time.monotonic() - begun}

    def drain(self, killed: int) -> dict[str, int]:
        progress("draining")
        self.clients.command("stop")
        self.clients.wait("every message is acknowledged", lambda events: events.stopped == len(self.clients.generators)
                          and len(events.acknowledged) == events.published, DRAIN_SECONDS)
        survivor = self.broker.cluster.nodes[(killed + 1) % NODES]
        # What is still missing then is reported as a violation.
        with contextlib.suppress(Timeout):
            self.clients.wait("all arrives", lambda events: not events.violations(killed)
                              and not admin.number_of(survivor, "mainstay_group_backlog_messages"), DRAIN_SECONDS)
        time.sleep(QUIET_SECONDS)
        events = self.clients.read()
        found = {f"{len(cases):,} {what}, such as {min(cases)}": len(cases) for what, cases in events.violations(killed).items()}
        if found:
            say(self.broker.tail())
        return found


def progress(text: str) -> None:
    say(f"  {time.strftime('%H:%M:%S')} {text}")
