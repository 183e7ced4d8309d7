"""The row of a small installation: memory, idle wake-ups and disk writes of one node with 50 clients."""

import contextlib
import functools
import os
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from support.client import Client
from support.packets import Login
from support.ports import free_port

from .bench import Bench, Result, summarize
from .brokers import Broker
from .load import Cell
from .machine import Failed, cpu_seconds, disk_bytes

CLIENTS = 50
SECONDS = 30
RATE = 10
PAYLOAD = b"x" * 200
ROUNDS = 3
LOGIN = Login("home", "Small-password-01")
# By key: title, limit and unit.
FIGURES = {
    "anonymous_mb": ("anonymous memory", 15, "MB"),
    "wakeups_per_s": ("idle wake-ups", 30, "/s"),
    "disk_kb_per_message": ("written per retained message", 6, "kB"),
}


class Served(Broker):
    """`mainstay serve` with one user and no API port, as the quick start has it."""

    name = "Mainstay"

    def __init__(self, program: Path) -> None:
        super().__init__()
        self.addresses = [f"127.0.0.1:{free_port()}"]
        self.start([program, "serve", "--data", "data", "--set", f"listeners.mqtt.addresses={self.addresses[0]}",
                    "--set", f"admin.addresses=127.0.0.1:{free_port()}"])
        add = [str(program), "user", "add", str(LOGIN.user), "--password", str(LOGIN.password), "--data", "data"]
        self.wait_until(lambda: subprocess.run(add, cwd=self.folder, capture_output=True, check=False).returncode == 0)


def small(bench: Bench, row: str) -> list[Result]:
    bench.drop_all_but()
    brokers: dict[str, Callable[[], Broker]] = bench.peer_starts(persists=True) if bench.has_peers else {}
    brokers |= {name: functools.partial(Served, programs["mainstay"]) for name, programs in bench.builds.items()}
    cells = {name: Cell() for name in brokers}
    for _ in range(min(bench.rounds, ROUNDS)):
        for name, start in brokers.items():
            with start() as broker:
                measure(broker, cells[name])
    results = [summarize(row, f"One node with {CLIENTS} clients: CPU under load", cells, "cpu_ms_per_s", "ms/s",
                         {"cpu_ms_per_s": "{:.1f} ms/s", "resident_mb": "{:.0f} MB resident"})]
    for key, (title, limit, unit) in FIGURES.items():
        remark = "; ".join(f"{name} {cell.median(key):.1f}" for name, cell in cells.items() if cell.values(key))
        results.append(Result(f"{row} {title}", f"The same: {title}", cells["Mainstay"].median(key), limit, unit,
                              is_enforced=True, remark=remark))
    return results


def measure(broker: Broker, cell: Cell) -> None:
    (pid,) = broker.pids
    with contextlib.ExitStack() as stack:
        clients = [Client(broker.addresses[0], LOGIN) for _ in range(CLIENTS)]
        for number, client in enumerate(clients):
            stack.callback(client.drop)
            client.connect(f"sensor-{number}", keep_alive=600)
        clients[0].subscribe("home/#", qos=0)
        broker.settle()
        before = wakeups(pid)
        time.sleep(SECONDS)
        idle = sum(count - before.get(thread, 0) for thread, count in wakeups(pid).items()) / SECONDS
        idle_memory = memory_mb(pid, "RssAnon")

        # Otherwise the counter includes what the setup has left in the page cache.
        os.sync()
        written, cpu = disk_bytes(broker.folder), cpu_seconds([pid])
        publish(clients)
        cpu = cpu_seconds([pid]) - cpu
        os.sync()
        if written is None:
            raise Failed(f"{broker.folder} is not on a block device; set TMPDIR")
        written = disk_bytes(broker.folder) - written
        clients[0].ping()
        cell.lost += SECONDS * RATE - len(clients[0].inbox)
        cell.results.append({
            "anonymous_mb": max(idle_memory, memory_mb(pid, "RssAnon")),
            "resident_mb": memory_mb(pid, "VmRSS"),
            "wakeups_per_s": idle,
            "cpu_ms_per_s": cpu * 1000 / SECONDS,
            "disk_kb_per_message": written / 1000 / (SECONDS * RATE),
        })


def publish(clients: Sequence[Client]) -> None:
    start = time.monotonic()
    for count in range(SECONDS * RATE):
        number = count % CLIENTS
        clients[number].publish(f"home/sensor-{number}/state", PAYLOAD, qos=0, retain=True)
        time.sleep(max(0, start + (count + 1) / RATE - time.monotonic()))


def wakeups(pid: int) -> dict[str, int]:
    """How often each thread has been scheduled."""
    found = {}
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):
            found[thread.name] = int((thread / "schedstat").read_text().split()[2])
    return found


def memory_mb(pid: int, field: str) -> float:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{field}:")) * 1024 / 1e6
