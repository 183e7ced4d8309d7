"""The row `stream`: CPU per message that a stream stores, beside a shared subscription whose member is offline."""

import contextlib

from support.client import Client
from support.packets import Login

from .bench import Bench, Result
from .brokers import Mainstay
from .integrations import WholeRun
from .load import rounds
from .machine import Failed
from .mqtt5 import compare

PUBLISHERS, WINDOW, SIZE, MESSAGES = 16, 256, 200, 500_000
SPOOL_BYTES = 16 * 1024**3
LIMITS = {f"MAINSTAY_LIMITS_{name}_BYTES": str(SPOOL_BYTES) for name in ("SPOOL", "SPACE_SPOOL", "CLUSTER_SPOOL")}
STREAM, GROUP = "stream", "group"


def beside_group(bench: Bench, row: str) -> list[Result]:
    bench.drop_all_but()
    load = ["--qos", "1", "--n", str(PUBLISHERS), "--window", str(WINDOW), "--warmup", "0", "--topic", "telemetry/{i}",
            "--messages", str(MESSAGES // PUBLISHERS)]
    with contextlib.ExitStack() as stack:
        targets = []
        for name in STREAM, GROUP:
            node = stack.enter_context(Mainstay(bench.programs, variables=LIMITS))
            (add_stream if name == STREAM else add_group)(node)
            targets.append(WholeRun(name, node, ["publish", "--size", str(SIZE)]))
        cells = rounds(bench, load, targets)
    title = f"one node, QoS 1, {SIZE} B, {PUBLISHERS} publishers, window {WINDOW}"
    return [compare(row, title, cells, STREAM, GROUP, 1.0)]


def add_stream(node: Mainstay) -> None:
    stream = {"name": "history", "mqttTopics": ["#"], "maxBytes": SPOOL_BYTES}
    node.cluster.apis[0].good("POST", f"/mainstay/v1/spaces/{node.manifest['broker']['id']}/streams", stream)


def add_group(node: Mainstay) -> None:
    own = node.manifest["broker"]
    member = Client(node.addresses[0], Login(own["id"], own["password"]))
    member.connect("member", clean=False)
    if (codes := member.subscribe("$share/workers/#")) != [1]:
        raise Failed(f"the shared subscription was refused: {codes}")
    member.disconnect()
