"""The rows of shared subscriptions: CPU per message of a group, beside one persistent session and beside the peers."""

from .bench import Bench, Result
from .brokers import BULK_BUFFER, Broker
from .load import Cell, Target, rounds
from .mqtt5 import compare

MEMBERS, PUBLISHERS, WINDOW = 9, 10, 64
LOAD = f"QoS 1, 64 B, {PUBLISHERS} publishers, window {WINDOW}"
GROUP, SESSION = f"group of {MEMBERS}", "one persistent session"
SESSION_LIMIT, MOSQUITTO_LIMIT = 1.0, 0.5


def beside_session(bench: Bench, row: str, broker: Broker) -> Result:
    """Publishers and members are spread over all nodes; the session is on the first. All subscribers are persistent."""
    options = ["--addr", ",".join(broker.addresses), *broker.options()[2:], "--sub-no-clean"]
    alone = ["--members", "1", "--sub-topic", "b/{run}/+"]
    cells = measure(bench, [Target(SESSION, broker, [*options, *alone]), Target(GROUP, broker, options)])
    nodes = "one node" if len(broker.addresses) == 1 else f"{len(broker.addresses)} nodes"
    found = compare(row, f"{nodes}, {LOAD}", cells, GROUP, SESSION, SESSION_LIMIT)
    found.remark += shares(GROUP, cells[GROUP])
    return found


def beside_mosquitto(bench: Bench, row: str) -> Result:
    with bench.fresh_peers(inflight=WINDOW, buffer=BULK_BUFFER) as peers:
        cells = measure(bench, [Target(broker.name, broker, broker.options()) for broker in (*peers, bench.single)])
    found = compare(row, f"{GROUP}, {LOAD}", cells, "Mainstay", "mosquitto", MOSQUITTO_LIMIT)
    found.remark += "".join(shares(name, cell) for name, cell in cells.items())
    return found


def measure(bench: Bench, targets: list[Target]) -> dict[str, Cell]:
    return rounds(bench, ["group", "--qos", "1", "--n", str(PUBLISHERS), "--window", str(WINDOW), "--secs", str(bench.secs)],
                  targets)


def shares(name: str, cell: Cell) -> str:
    """Each member's percentage of the deliveries in all rounds."""
    counts = [sum(member) for member in zip(*(result["shares"] for result in cell.results), strict=True)]
    if not any(counts):
        return ""
    return f"; shares ({name}) " + " ".join(f"{100 * count / sum(counts):.1f}" for count in counts) + " %"
