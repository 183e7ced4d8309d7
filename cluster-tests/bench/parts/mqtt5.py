"""The rows of MQTT 5: CPU per delivered message beside 3.1.1 on the same node, and beside the peers."""

from .bench import Bench, Result
from .brokers import BULK_BUFFER, FlashMQ
from .load import Cell, Target, rounds
from .traffic import PEERS, QOS1, result

# Each row has the load of this row of 3.1.1.
VERSIONS = {"v5-q0": "q0", "v5-q1": "q1", "v5-fanout": "fanout"}
MQTT5 = ["--mqtt", "5"]
# mqload's options, and the limit of the ratio to 3.1.1.
VARIANTS = {"MQTT 5": (MQTT5, 1.1), "MQTT 5 with three properties": ([*MQTT5, "--properties"], 1.3)}
BASE = "3.1.1"
MOSQUITTO_LIMIT = 0.13


def versions(bench: Bench, row: str) -> list[Result]:
    title, scenario, _, _ = PEERS[VERSIONS[row]]
    node = bench.single
    targets = [Target(BASE, node, node.options())]
    targets += [Target(name, node, [*node.options(), *options]) for name, (options, _) in VARIANTS.items()]
    cells = rounds(bench, [*scenario, "--secs", str(bench.secs)], targets)
    return [compare(row, title, cells, name, BASE, limit) for name, (_, limit) in VARIANTS.items()]


def beside_mosquitto(bench: Bench, row: str) -> Result:
    # Mosquitto's default Receive Maximum of 20 would shrink the publishers' window of 64.
    with bench.fresh_peers(inflight=64, buffer=BULK_BUFFER) as peers:
        targets = [Target(broker.name, broker, broker.options()) for broker in (*peers, bench.single)]
        cells = rounds(bench, [*QOS1, *MQTT5, "--secs", str(bench.secs)], targets)
    return compare(row, f"MQTT 5, {PEERS['q1'][0]}", cells, "Mainstay", "mosquitto", MOSQUITTO_LIMIT)


def compare(row: str, title: str, cells: dict[str, Cell], over: str, under: str, limit: float) -> Result:
    """The result keeps the cells of `over` and `under`, and FlashMQ's beside them."""
    kept = {name: cells[name] for name in (over, under, FlashMQ.name) if name in cells}
    found = result(row, f"{title}: {over} / {under}", kept, over, under, limit)
    if found.data["range"]:
        found.remark += "; range {:.3f} to {:.3f}".format(*found.data["range"])
    return found
