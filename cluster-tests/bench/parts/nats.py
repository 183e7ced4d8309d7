"""The row of durable messages on three nodes, beside a cluster of nats-server with three replicas."""

import functools
import shutil
from collections.abc import Sequence

from support import packets
from support.client import Client, Closed
from support.ports import free_port

from .bench import Bench, Result, summarize
from .brokers import Broker
from .costs import BULK, PACED, PAYLOAD, RATE, SESSIONS
from .machine import Failed
from .rotation import Cells, Row
from .traffic import COST

NODES = 3
# Each MQTT subscription at QoS 1 is a consumer, and by default a stream allows 1,000 of them.
CONFIG = """\
server_name: n{index}
listen: 127.0.0.1:{port}
jetstream {{ store_dir: n{index}, limits {{ default_max_consumers: -1 }}, {sync} }}
cluster {{ name: bench, listen: 127.0.0.1:{route}, routes: [{routes}] }}
mqtt {{ listen: "{mqtt}", stream_replicas: {nodes} }}
"""


def program() -> str | None:
    return shutil.which("nats-server")


class Nats(Broker):
    """Three nodes with JetStream on disk and an MQTT listener each, without a login."""

    name = "nats-server"

    def __init__(self, sync: str) -> None:
        super().__init__()
        try:
            self.addresses = [f"127.0.0.1:{free_port()}" for _ in range(NODES)]
            self.launch([free_port() for _ in range(NODES)], sync)
            for address in self.addresses:
                self.wait_until(functools.partial(accepts_session, address))
        except BaseException:
            self.__exit__()
            raise

    def launch(self, route_ports: Sequence[int], sync: str) -> None:
        routes = ", ".join(f'"nats://127.0.0.1:{port}"' for port in route_ports)
        for index, (mqtt, route) in enumerate(zip(self.addresses, route_ports, strict=True)):
            config = self.folder / f"n{index}.conf"
            config.write_text(CONFIG.format(index=index, port=free_port(), sync=sync, route=route, routes=routes, mqtt=mqtt,
                                            nodes=NODES))
            self.process = self.group.spawn([str(program()), "--config", config], cwd=self.folder)
            self.pids.append(self.process.pid)


def accepts_session(address: str) -> bool:
    """The first CONNECT creates the streams, and fails until JetStream has a leader."""
    try:
        client = Client(address, seconds=2)
        with client.socket:
            client.connect("bench-ready")
            client.send(packets.subscribe(1, ("ready", 1)))
            return client.expect_id(packets.SUBACK, 1) == b"\x01"
    except (OSError, Closed, AssertionError):
        return False


PEERS = {"nats-server": functools.partial(Nats, ""),
         "nats-server, sync always": functools.partial(Nats, "sync_interval: always")}


def report(bench: Bench, row: str, loads: list[Cells]) -> list[Result]:
    if not program():
        raise Failed("nats-server 2.10 or later is not on PATH")
    found = []
    for pace, cells in zip((f"at {RATE:,}/s", "in bulk"), loads, strict=True):
        title = f"CPU per durable message, sum of three nodes, {PAYLOAD} B to {SESSIONS} sessions, {pace}"
        result = summarize(f"{row} {pace}", title, cells, COST, "us",
                           {COST: "{:,.0f} us", "dlv_per_s": "{:,.0f}/s", "lat_p50_us": "p50 {:,.0f} us"})
        # An overloaded peer may still hold messages when the run ends; that is no failure of this build.
        result.lost = sum(cells[name].lost for name in bench.builds)
        result.errors += [f"{name}: {cells[name].lost} messages not delivered" for name in PEERS if cells[name].lost]
        found.append(result)
    return found


ROWS = {"nats": Row((PACED, BULK), report, PEERS if program() else {})}
