"""The rows of how much more 6 and 9 nodes carry than 3, estimated on one machine.

Each node gets the same load, in bursts at fixed ticks, far below saturation. The gain is how much less the busiest node
spends per unit of the whole cluster's work.
"""

import functools
from collections.abc import Callable, Mapping

from .bench import Bench, Result, faults, noise_of, raw
from .brokers import Broker
from .costs import IDLE, timed
from .load import Cell
from .rotation import Cells, Load, Row, Run

SIZES = (3, 6, 9)
# Nine nodes on two cores need longer for a burst that they all store.
TICK_MS, GROUP_TICK_MS = 200, 500
# Per node. Multiples of 40 divide evenly among 2, 5 and 8 other nodes.
LIVE_PUBLISHERS, GROUP_PUBLISHERS, CONNECTS = 120, 240, 5
# Per publisher and tick. With one message, the load is too close to the idle level, and the generator's pace sets the batch size.
LIVE_BURST = 8
PAYLOAD = 256
# Padded numbers keep the topics equally long on all cluster sizes.
TOPIC = "b/{run}/{k}/{iiiiiii}"
CPU, BYTES = "busiest_us", "busiest_bytes"
# The least gain from 3 to 9 nodes.
LIMITS = {("scale-live", CPU): 2.2, ("scale-live", BYTES): 2.9, ("scale-group", CPU): 1.4}
TITLES = {"scale-live": "live QoS 1", "scale-group": "a shared group", "scale-tls": "TLS connects"}


def messages(publishers: int, burst: int, tick_ms: int, secs: float) -> list[str]:
    return ["--qos", "1", "--size", str(PAYLOAD), "--n", str(publishers), "--rate", str(publishers * burst * 1000 // tick_ms),
            "--topic", TOPIC, "--concurrency", "512", *timed(secs, 2)]


def live(nodes: int, secs: float) -> list[str]:
    return ["fanin", "--subs", str(nodes), "--sub-topic", "b/{run}/{i}/+",
            *messages(LIVE_PUBLISHERS * nodes, LIVE_BURST, TICK_MS, secs)]


def group(nodes: int, secs: float) -> list[str]:
    return [*members(nodes), *group_messages(nodes, secs)]


def members(nodes: int) -> list[str]:
    return ["group", "--tls", "--members", str(nodes), "--sub-no-clean", "--sub-topic", "$share/{run}/b/{run}/#"]


def group_messages(nodes: int, secs: float) -> list[str]:
    return messages(GROUP_PUBLISHERS * nodes, 1, GROUP_TICK_MS, secs)


def tls(nodes: int, secs: float) -> list[str]:
    rate = CONNECTS * nodes * 1000 // TICK_MS
    return ["connect", "--tls", "--hold", "0", "--rate", str(rate), "--n", str(max(1, round(2 * secs)) * rate)]


def busiest(tick_ms: int, run: Run, _: Broker, earlier: Mapping[str, Run]) -> Run:
    """CPU and bytes above the idle level, per message or connect, of the node that has the most."""
    if run["scenario"] == "connect":
        p99_ms, measured, total = run["connect_p99_ms"], run["connected"], run["connected"]
    else:
        p99_ms, measured, total = run["lat_p99_us"] / 1000, run["dlv_per_s"] * run["secs"], run["sent"]
    # Overload enlarges batches, which would look like a gain.
    if p99_ms > tick_ms or not measured:
        return {"is_overloaded": True}
    if "idle" not in earlier:
        return {}
    idle = earlier["idle"]

    def most(key: str, secs: str) -> float:
        return max(used - base * run[secs] / idle[secs] for used, base in zip(run[key], idle[key], strict=True))

    return {CPU: most("node_cpu_us", "secs") / measured, BYTES: most("node_socket_bytes", "bytes_secs") / total, "p99_ms": p99_ms}


def gain(three: Cell, more: Cell, key: str) -> float | None:
    before, after = three.median(key), more.median(key)
    return before / after if before and after else None


def describe(name: str, by_size: list[Cell], key: str, unit: str) -> str:
    costs = ", ".join("-" if cell.median(key) is None else f"{cell.median(key):,.2f}" for cell in by_size)
    gains = " and ".join(f"{value:.2f}" if (value := gain(by_size[0], cell, key)) else "-" for cell in by_size[1:])
    discarded = [cell.discarded for cell in by_size]
    return f"{name} {costs} {unit}, gains {gains}" + (f", discarded runs {discarded}" if any(discarded) else "")


def report(bench: Bench, row: str, loads: list[Cells]) -> list[Result]:
    by_build = {name: [cells[name] for cells in loads[:len(SIZES)]] for name in loads[0]}
    every = {f"{name}, {nodes} nodes": cell for name, cells in by_build.items() for nodes, cell in zip(SIZES, cells, strict=True)}
    ours = by_build["Mainstay"]
    found = [Result(f"{row} {what}", f"{TITLES[row]}: gain in {what} of the busiest node from 3 to 9 nodes",
                    gain(ours[0], ours[-1], key), LIMITS.get((row, key)), is_least=True, is_enforced=key != CPU,
                    noise=noise_of(every),
                    remark="3, 6 and 9 nodes: " + "; ".join(describe(name, cells, key, unit) for name, cells in by_build.items()))
             for key, what, unit in ((CPU, "CPU", "us"), (BYTES, "bytes", "B"))]
    found[0].lost = sum(cell.lost for cell in every.values())
    found[0].errors, found[0].data = faults(every), {"cells": raw(every)}
    return found


def on_all_sizes(scenario: Callable[[int, float], list[str]], tick_ms: int, weight: int, skips: tuple[str, ...] = ()) -> Row:
    def load(nodes: int) -> Load:
        return Load(scenario.__name__, nodes, lambda secs: [*scenario(nodes, secs), "--tick", str(tick_ms), "--bytes"],
                    functools.partial(busiest, tick_ms), weight, skips)

    # A gain compares a build with itself, so a second earlier build would only cost time.
    return Row((*map(load, SIZES), *(IDLE[nodes] for nodes in SIZES)), report, builds=2)


ROWS = {
    "scale-live": on_all_sizes(live, TICK_MS, 3),
    "scale-group": on_all_sizes(group, GROUP_TICK_MS, 4, skips=("0.2.0",)),
    "scale-tls": on_all_sizes(tls, TICK_MS, 2),
}
