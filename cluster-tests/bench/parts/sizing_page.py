"""The marked blocks of the sizing page: the example fleets, and the calculation of one of them."""

import math
from collections.abc import Sequence

from . import sizing
from .markdown import table
from .record import Record, number
from .sizing import Fleet, Recovery


def blocks(record: Record) -> dict[str, str]:
    fleets = {name: Fleet(record, *size) for name, size in sizing.FLEETS.items()}
    example = fleets["100,000"]
    return {"examples": examples(list(fleets.values())), "cpu": cpu(example), "recovery": recovery(example),
            "memory": memory(example)}


def examples(fleets: Sequence[Fleet]) -> str:
    def times(title: str, events: Sequence[Recovery]) -> list[list[object]]:
        return [
            [title, *(event.seconds() for event in events)],
            ["The same with an RSA 2048 server certificate", *(event.seconds(sizing.RSA_US) for event in events)],
            ["The same with ECDSA and slow devices", *(event.seconds_with_slow_devices() for event in events)],
        ]

    return table(["devices", *sizing.FLEETS], [
        ["Cores per node", *(fleet.cores() for fleet in fleets)],
        ["Memory limit per node, GB", *(math.ceil(fleet.memory_limit_gb()) for fleet in fleets)],
        *times("Seconds for a failed node's devices to log in again", [fleet.failover() for fleet in fleets]),
        *times("Seconds for all devices to log in again", [fleet.storm() for fleet in fleets]),
    ])


def cpu(fleet: Fleet) -> str:
    return table(["work", "calculation", "cores"], [
        *([title, f"{number(us)} µs x {rate:,.0f} per second", f"{us * rate / 1e6:.2f}"]
          for title, (us, rate) in fleet.cpu_items().items()),
        ["Sum", "", f"{fleet.busy_cores():.2f}"],
    ], labels=2)


def recovery(fleet: Fleet) -> str:
    return table(["event", "calculation for the busiest node", "seconds"], [
        [title,
         f"{event.devices:,} devices x ({number(event.login_us)} µs + {number(event.handshake_us)} µs / {event.nodes} nodes)",
         f"**{event.seconds()}**"]
        for title, event in (("A node fails", fleet.failover()), ("A load balancer restarts", fleet.storm()))
    ], labels=2)


def memory(fleet: Fleet) -> str:
    return table(["item", "calculation", "MB"], [
        ["An empty node", "", sizing.BASE_MB],
        *([title, f"{count:,} x {number(kib)} KiB", f"{count * kib * 1024 / 1e6:,.0f}"]
          for title, (count, kib) in fleet.memory_items().items()),
        ["One group", "32 MiB for all spools, and 20 MiB while it drains a backlog", sizing.GROUP_MB],
        ["Sum", "", f"{fleet.contents_mb():,.0f}"],
        ["With headroom and buffers", f"2 x the sum + {sizing.BUFFER_MB} MB", f"{fleet.memory_gb() * 1000:,.0f}"],
        ["Memory limit", f"{sizing.LIMIT_MARGIN} x that", f"**{fleet.memory_limit_gb() * 1000:,.0f}**"],
    ], labels=2)
