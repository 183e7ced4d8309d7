"""The brokers that all scripts share, and the sentinel messages that show that one has passed on what it was sent."""

import asyncio
import contextlib
import itertools
import os
import shutil
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

from support import packets
from support.cluster import START_SECONDS, Cluster
from support.packets import PUBLISH, SUBACK, Login, Message
from support.polling import until
from support.ports import free_port
from support.processes import ProcessGroup

from .connection import Address, Connection
from .script import WINDOW

# The target "defaults" keeps the default send windows.
NODES = {"one": 1, "three": 3, "defaults": 1}
# Load must not cause a failover, in the long form either.
SETTINGS = {"MAINSTAY_TIMING_SCALE": "5"}
# Its window also limits what a client may send, so it has to cover any burst.
MOSQUITTO_SETTINGS = """
max_inflight_messages 10000
max_queued_messages 10000
allow_anonymous true
set_tcp_nodelay true
log_type error
"""
SENTINEL_SECONDS = 120


class Target:
    def __init__(self, name: str, addresses: list[Address], login: Login | None = None) -> None:
        self.name, self.addresses, self.login = name, addresses, login
        self.is_mosquitto = name == "mosquitto"
        self.namespaces = itertools.count()
        self.connections: list[Connection] = []
        self.next_round: asyncio.Task[None] | None = None
        self.lock, self.arrivals = asyncio.Lock(), asyncio.Queue[int]()

    def address(self, node: int) -> Address:
        return self.addresses[node % len(self.addresses)]

    def namespace(self) -> str:
        """All have one length, so that a cut after some bytes falls on the same place in each run."""
        return f"r{next(self.namespaces):07}"

    async def flush(self) -> None:
        """Waits for a sentinel from each node to each node, both by the links and by the log. Concurrent callers share them."""
        if not self.is_mosquitto:
            self.next_round = self.next_round or asyncio.create_task(self.exchange_sentinels())
            await self.next_round

    async def exchange_sentinels(self) -> None:
        async with self.lock, asyncio.timeout(SENTINEL_SECONDS):
            self.next_round = None
            if not self.connections:
                await self.connect()
            for connection in self.connections:
                connection.send(packets.publish("sentinel/link", "x") + packets.publish("sentinel/log", "x", 1, retain=True))
            # Each node gets two sentinels from each, and one PUBACK.
            for _ in range(len(self.connections) * (2 * len(self.connections) + 1)):
                await self.arrivals.get()

    async def connect(self) -> None:
        for node, address in enumerate(self.addresses):
            self.connections.append(Connection(address, self.handle_packet, lambda: None))
            subscribe = packets.subscribe(1, ("sentinel/#", 0))
            self.connections[-1].send(packets.connect(f"sentinel-{node}", self.login, keep_alive=0) + subscribe)
            while await self.arrivals.get() != SUBACK:
                pass

    def handle_packet(self, first: int, body: bytes) -> None:
        if first & 0xF0 != PUBLISH or not Message.read(first, body).retain:
            self.arrivals.put_nowait(first)


@contextlib.contextmanager
def mosquitto() -> Iterator[Target]:
    program = shutil.which("mosquitto", path=f"{os.environ['PATH']}:/usr/sbin")
    assert program, "Mosquitto is not installed"
    address = "127.0.0.1", free_port()

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(address) == 0

    with tempfile.TemporaryDirectory(prefix="mosquitto-") as folder, ProcessGroup(Path(folder, "output")) as processes:
        config = Path(folder, "mosquitto.conf")
        config.write_text(f"listener {address[1]} {address[0]}\n{MOSQUITTO_SETTINGS}")
        processes.spawn([program, "-c", config])
        until(lambda: f"Mosquitto listens: {processes.output()}", is_listening, START_SECONDS)
        yield Target("mosquitto", [address])


@contextlib.contextmanager
def mainstay(name: str, program: str | None) -> Iterator[Target]:
    window = {} if name == "defaults" else {"MAINSTAY_LIMITS_SEND_WINDOW": str(WINDOW)}
    with Cluster(NODES[name], program=program, environment={**os.environ, **SETTINGS, **window}) as cluster:
        broker = cluster.dev["broker"]
        # A member keeps a skipped message or an incomplete batch for as long as its script runs.
        code, _, error = cluster.run("broker", "add-labels", broker["id"], "--labels", "mainstay-group-ack-timeout=1h")
        assert code == 0, error
        addresses = [(host, int(port)) for host, port in (node["mqtt"].rsplit(":", 1) for node in cluster.nodes)]
        yield Target(name, addresses, Login(broker["id"], broker["password"]))
        assert not cluster.panics(), cluster.panics()
