"""A large backlog of a shared subscription survives every operation on a cluster, in bounded memory and linear time.

    MAINSTAY_BIN=... backlog.py [--long]

One node takes the backlog while the group's member is offline, and is killed. A second node joins and is recovered as the only
survivor. Its backup is restored into a new cluster, which another node joins. Chunk files are damaged there, and nine workers
drain the group. Each step works on the result of the one before, so the workers' count of messages checks all of them.

The short form has 160,000 messages. `--long` runs 1 and 10 million and compares their times.
MQLOAD names a build of the load generator; without it, cargo builds one.
"""

import argparse
import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from bench.parts.machine import build_generator  # noqa: E402
from support import admin  # noqa: E402
from support.cluster import binary  # noqa: E402
from support.memory import MB, PeakMemory, anonymous_bytes  # noqa: E402
from support.polling import until  # noqa: E402
from support.ports import free_port  # noqa: E402
from support.processes import Argument, ProcessGroup  # noqa: E402

SHORT, LONG = [160_000], [1_000_000, 10_000_000]
PAYLOAD, PUBLISHERS, WORKERS = 200, 16, 9
FILTER = "$share/workers/telemetry/#"
BROKER, PASSWORD = "arebacklogbroker0000", "Backlog-password-1"
NAMES = ["n0", "n1", "n2", "n3"]
BACKLOG, FETCHED = "mainstay_group_backlog_messages", "mainstay_spool_chunks_fetched_total"

MAX_GROWTH_BYTES = 200 * MB
MAX_RESTART_DELAY = 5.0
# Ten times the messages may take about ten times as long. Single runs differ by 30 %, and elections and polling add seconds.
MAX_RATIO, ALLOWANCE = 13, 2.0
STEP_SECONDS = 300
SPOOL_LIMIT = 16 * 1024**3
# Two nodes hold the backlog at a time, each with up to 1 GiB of Raft log, beside a backup and the reserve of free space.
DISK_BYTES_PER_MESSAGE, DISK_BYTES = 900, 1_000 * MB


def say(text: str) -> None:
    print(f"backlog: {text}", flush=True)


class Node:
    """The configuration and data directory of a node. It bootstraps a cluster unless it has a `seed` to join."""

    process: subprocess.Popen[bytes]

    def __init__(self, directory: Path, name: str, seed: "Node | None" = None) -> None:
        self.name, self.data, self.config = name, directory / name, directory / f"{name}.toml"
        self.mqtt, self.peer, self.admin = (f"127.0.0.1:{free_port()}" for _ in range(3))
        seed = seed or self
        self.config.write_text(f"""
            node = {{ name = "{name}", data = "{self.data}" }}
            listeners.mqtt.addresses = ["{self.mqtt}"]
            admin.addresses = ["{self.admin}"]
            [cluster]
            listen = ["{self.peer}"]
            advertise = "{self.peer}"
            seeds = ["{seed.name}={seed.peer}"]
            ca_file = "{directory}/certs/peer/ca.crt"
            certificate_file = "{directory}/certs/peer/tls.crt"
            key_file = "{directory}/certs/peer/tls.key"
            [limits]
            spool_bytes = {SPOOL_LIMIT}
            space_spool_bytes = {SPOOL_LIMIT}
            cluster_spool_bytes = {SPOOL_LIMIT}
        """)

    def is_ready(self) -> bool:
        assert self.process.poll() is None, f"{self.name} exited with status {self.process.returncode}"
        return admin.is_ready(vars(self))

    def metric(self, name: str) -> float:
        return admin.number_of(vars(self), name)

    def wait_backlog(self, messages: int) -> None:
        until(lambda: f"{self.name} has a backlog of {messages:,}, not {self.metric(BACKLOG):,.0f}",
              lambda: self.metric(BACKLOG) == messages, 30)

    def chunk_files(self) -> list[Path]:
        return sorted(self.data.glob("spools/*.chunk"))

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def destroy(self) -> None:
        self.kill()
        shutil.rmtree(self.data)


class Run:
    """All steps with one number of messages. Limits that were exceeded are collected in `failures`, so that a run completes."""

    def __init__(self, directory: Path, processes: ProcessGroup, mqload: Path, messages: int) -> None:
        self.directory, self.processes, self.mqload, self.messages = directory, processes, mqload, messages
        self.seconds: dict[str, float] = {}
        self.failures: list[str] = []
        # The nodes and commands whose memory counts, and that of a node without a backlog.
        self.watched: list[subprocess.Popen[Any]] = []
        self.empty_bytes = 0

    def run(self) -> None:
        self.command("config", "certs", "--out", self.directory / "certs", "--names", ",".join(NAMES))
        first = Node(self.directory, NAMES[0])
        self.fill_and_restart(first)
        survivor = self.join("join", NAMES[1], first)
        first.destroy()
        self.recover(survivor)
        backup = self.back_up(survivor)
        survivor.destroy()
        restored = self.restore(backup, NAMES[2])
        self.damage_and_drain(restored, self.join("join after restore", NAMES[3], restored))
        assert "panicked" not in self.processes.output(), "a node panicked"

    def fill_and_restart(self, node: Node) -> None:
        self.start(node)
        seed = self.directory / "seed.toml"
        seed.write_text(f'[[broker]]\nid = "{BROKER}"\nname = "backlog"\npassword = "{PASSWORD}"\n')
        self.command("node", "seed", "--data", node.data, "--file", seed)
        node.kill()
        begun = time.monotonic()
        self.start(node)
        empty_restart = time.monotonic() - begun
        made = self.load("make", [node], "--n", "1", "--filter", FILTER, "--client-id", "worker-{i}")
        assert made["done"] == 1, f"the member did not subscribe: {made}"
        self.empty_bytes = anonymous_bytes(node.process.pid)
        say(f"without a backlog: restart {empty_restart:.1f} s, memory {self.empty_bytes / MB:.0f} MB")

        with self.step("fill"):
            given = self.load("give", [node], *self.load_size(), "--topic", "telemetry/{k}", "--window", "256")
        assert given["acked"] == self.messages, f"not all messages were acknowledged: {given}"
        node.wait_backlog(self.messages)
        node.kill()
        with self.step("restart"):
            self.start(node)
        node.wait_backlog(self.messages)
        if (delay := self.seconds["restart"] - empty_restart) > MAX_RESTART_DELAY:
            self.failures.append(f"a restart with {self.messages:,} messages takes {delay:.1f} s longer than without")

    def join(self, step: str, name: str, member: Node) -> Node:
        node = Node(self.directory, name, member)
        with self.step(step):
            self.start(node)
            node.wait_backlog(self.messages)
        return node

    def recover(self, node: Node) -> None:
        node.kill()
        with self.step("recover"):
            self.command("cluster", "recover", "--yes", "--data", node.data, "--config", node.config)
            self.start(node)
        node.wait_backlog(self.messages)

    def back_up(self, node: Node) -> Path:
        backup = self.directory / "backlog.backup"
        with self.step("create backup"):
            self.command("backup", "create", backup, "--data", node.data)
        with self.step("verify backup"):
            summary = json.loads(self.command("backup", "verify", backup, "--format", "json"))
        assert (summary["groups"], summary["spooled_messages"]) == (1, self.messages), summary
        return backup

    def restore(self, backup: Path, name: str) -> Node:
        node = Node(self.directory, name)
        with self.step("restore"):
            self.command("backup", "restore", backup, "--data", node.data)
            self.start(node)
        node.wait_backlog(self.messages)
        return node

    def damage_and_drain(self, *nodes: Node) -> None:
        # Either node may become the consumer, so each loses two chunks that the other one has.
        for index, node in enumerate(nodes):
            files = node.chunk_files()
            assert len(files) >= 2 * len(nodes), f"{node.name} has only {len(files)} chunk files"
            corrupted, deleted = files[2 * index : 2 * index + 2]
            data = bytearray(corrupted.read_bytes())
            data[len(data) // 2] ^= 1
            corrupted.write_bytes(data)
            deleted.unlink()
        before = sum(node.metric(FETCHED) for node in nodes)
        with self.step("drain"):
            drained = self.load("drain", list(nodes), *self.load_size(), "--sub-topic", FILTER, "--members", str(WORKERS),
                                "--client-id", "worker-{i}", "--sub-no-clean")
        assert not any(drained[key] for key in ("lost", "dup", "corrupt", "out_of_order", "conn_lost")), drained
        fetched = sum(node.metric(FETCHED) for node in nodes) - before
        assert fetched >= 2, f"{fetched:.0f} damaged chunks were fetched from a peer"
        say(f"the workers received {' + '.join(f'{share:,}' for share in drained['shares'])} messages")
        with self.step("delete files"):
            until(lambda: f"chunk files are deleted; left: {[len(node.chunk_files()) for node in nodes]}",
                  lambda: not any(node.chunk_files() for node in nodes), 60, 0.1)
        for node in nodes:
            node.wait_backlog(0)

    @contextlib.contextmanager
    def step(self, name: str) -> Iterator[None]:
        """Measures the time, and the most memory that any one node or command has meanwhile."""
        with PeakMemory(lambda: [one.pid for one in self.watched if one.returncode is None]) as peak:
            begun = time.monotonic()
            yield
            self.seconds[name] = time.monotonic() - begun
        growth = peak.bytes - self.empty_bytes
        say(f"{name:<18} {self.seconds[name]:6.1f} s, peak memory {growth / MB:+4.0f} MB")
        if growth >= MAX_GROWTH_BYTES:
            self.failures.append(f"{name} with {self.messages:,} messages: memory grows by {growth / MB:.0f} MB")

    def start(self, node: Node) -> None:
        node.process = self.processes.spawn([binary(), "serve", "--config", node.config])
        self.watched.append(node.process)
        until(f"{node.name} is ready", node.is_ready, STEP_SECONDS, 0.05)

    def command(self, *arguments: Argument) -> str:
        process = self.processes.pipe([binary(), *arguments])
        self.watched.append(process)
        return output_of(process)

    def load(self, scenario: str, nodes: list[Node], *options: str) -> Any:
        return json.loads(output_of(self.processes.pipe([
            self.mqload, scenario, "--addr", ",".join(node.mqtt for node in nodes), "--user", BROKER, "--password", PASSWORD,
            *options,
        ])))

    def load_size(self) -> list[str]:
        return ["--n", str(PUBLISHERS), "--messages", str(self.messages // PUBLISHERS), "--size", str(PAYLOAD)]


def output_of(process: subprocess.Popen[str]) -> str:
    out, error = process.communicate(timeout=STEP_SECONDS)
    assert process.returncode == 0, f"{process.args!r}: exit code {process.returncode}: {out}{error}"
    return out


def measure(mqload: Path, messages: int) -> Run:
    say(f"{messages:,} messages of {PAYLOAD} bytes")
    with tempfile.TemporaryDirectory(prefix="backlog-") as directory, ProcessGroup(Path(directory, "log")) as processes:
        run = Run(Path(directory), processes, mqload, messages)
        try:
            run.run()
        except BaseException:
            say(f"the nodes' log ends:\n{processes.output()[-6_000:]}")
            raise
        finally:
            # Nothing needs a drain.
            for process in run.watched:
                process.kill()
    return run


def compare(small: Run, large: Run) -> Iterator[str]:
    """Prints the ratios of the times, and yields those that are too high."""
    for name, seconds in large.seconds.items():
        line = f"{name}: {small.seconds[name]:.1f} s and {seconds:.1f} s, {seconds / small.seconds[name]:.1f} times as long"
        say(line)
        if seconds > MAX_RATIO * small.seconds[name] + ALLOWANCE:
            yield line


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--long", action="store_true", help="1 and 10 million messages")
    sizes = LONG if parser.parse_args().long else SHORT
    # An exception, so that the data directories are removed.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    needed, free = DISK_BYTES + DISK_BYTES_PER_MESSAGE * max(sizes), shutil.disk_usage(tempfile.gettempdir()).free
    if free < needed:
        say(f"{tempfile.gettempdir()} has {free / MB:,.0f} MB free and needs {needed / MB:,.0f}; TMPDIR selects another disk")
        return 1
    mqload = Path(os.environ.get("MQLOAD") or build_generator() / "mqload").absolute()
    runs = [measure(mqload, messages) for messages in sizes]
    failures = [failure for run in runs for failure in run.failures]
    if len(runs) > 1:
        failures += compare(*runs)
    for failure in failures:
        say(f"FAILED: {failure}")
    return int(bool(failures))


if __name__ == "__main__":
    sys.exit(main())
