"""What the tests of data groups share: the status of the groups, a partitioned backlog, and the nodes' directories."""

import contextlib
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from integration import WAIT
from disks import small_disk
from source import Broker
from support.client import Mqtt
from support.cluster import Cluster
from support.polling import until

PARTITIONED = {"mainstay-spools": "partitioned"}
# They are all but certain to reach both groups.
KEYS = 20
FILTER = "$share/workers/t/#"
# What `mainstay dev` keeps in a node's directory beside its data.
SETTINGS = {"mainstay.toml", "peer.crt", "peer.key", "server.crt", "server.key"}
SERVER_UNAVAILABLE = 3
MIB = 2**20
RESERVE = 64 * MIB


@contextlib.contextmanager
def two_groups(nodes: int, data: Path, small_disks: tuple[int, ...] = ()) -> Iterator[Cluster]:
    """Group 1 is on n0 to n2, and group 2 on n3 to n5. The nodes in `small_disks` have 512 MiB."""
    with contextlib.ExitStack() as stack:
        for node in small_disks:
            stack.enter_context(small_disk(data / f"n{node}", 512 * MIB))
        settings = {"MAINSTAY_LIMITS_MIN_FREE_DISK_BYTES": str(RESERVE), "MAINSTAY_DRAIN_DELAY_SECONDS": "0"}
        cluster = Cluster(nodes, data_groups=2, default_timing=True, data=data, environment=os.environ | settings)
        stack.enter_context(cluster)
        wait_for_hosts(cluster, "012", "345")
        wait_for_groups(cluster, ["available"] * 2)
        yield cluster
        assert not cluster.panics()


def groups(cluster: Cluster, field: str) -> list[Any]:
    return [group[field] for group in cluster.status()["data_groups"]]


def wait_for_groups(cluster: Cluster, states: list[str]) -> None:
    until(lambda: f"the groups are {states}: {cluster.status()}", lambda: groups(cluster, "state") == states, WAIT, 0.2)


def hosts(cluster: Cluster) -> list[str]:
    """The numbers of each group's nodes, such as "012", with "?" for a replica that is not up."""
    def shown(replica: dict[str, Any]) -> str:
        return str(replica["node"][1:] if replica["state"] == "up" else "?")

    return ["".join(map(shown, replicas)) for replicas in groups(cluster, "replicas")]


def wait_for_hosts(cluster: Cluster, *expected: str, seconds: float = WAIT) -> None:
    until(lambda: f"the groups are on {expected}: {cluster.status()}", lambda: hosts(cluster) == list(expected), seconds, 0.2)


def wait_for_warning(cluster: Cluster, text: str) -> None:
    def warnings() -> str:
        return "\n".join(cluster.status()["warnings"])

    until(lambda: f"a warning has {text!r}: {warnings()}", lambda: text in warnings(), WAIT, 0.2)


def wait_until_serving(cluster: Cluster, node: int) -> None:
    """A node that waits for a replica serves clients, but is not ready."""
    def serves() -> bool:
        with contextlib.suppress(OSError):
            client = Mqtt(cluster.nodes[node], "probe", "nobody", "wrong")
            client.drop()
            return client.code not in (None, SERVER_UNAVAILABLE)
        return False

    until(f"n{node} serves", serves, WAIT, 0.2)


def leave_worker(broker: Broker) -> None:
    worker = broker.client("worker", clean=False)
    assert worker.subscribe(FILTER) == [1]
    worker.disconnect()


def publish_by_all_keys(broker: Broker) -> list[Mqtt]:
    clients = [broker.client(f"key-{key}", node=key % min(3, broker.cluster.count)) for key in range(KEYS)]
    for key, client in enumerate(clients):
        client.publish(f"t/{key}", b"%d" % key)
    return clients


def shared_backlog(broker: Broker) -> int:
    (group,) = broker.cluster.iot("group", "list", "--broker", broker.id)
    return int(group.get("backlog_messages", 0))


def directory(cluster: Cluster, node: int) -> Path:
    return cluster.data / f"n{node}"


def empty(cluster: Cluster, node: int) -> None:
    for path in directory(cluster, node).iterdir():
        if path.is_dir():
            shutil.rmtree(path)
        elif path.name not in SETTINGS:
            path.unlink()


def fill(cluster: Cluster, node: int, free: int) -> Path:
    path = directory(cluster, node) / "unrelated"
    with path.open("wb", buffering=0) as file:
        # The node writes meanwhile, so the last bytes are taken piece by piece.
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(path).free - max(free, 8 * MIB))
        file.seek(0, os.SEEK_END)
        with contextlib.suppress(OSError):
            while shutil.disk_usage(path).free > free:
                file.write(bytes(2**16))
    return path
