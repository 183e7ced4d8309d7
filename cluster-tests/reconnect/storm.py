"""Three nodes on one core, and the check that load costs them no lease, leader or established connection."""

import contextlib
import os
import re
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from support import admin
from support.client import Client
from support.cluster import LONG, Cluster, time_limit
from support.cores import server_core
from support.devices import Firmware, Fleet
from support.spaces import Space, unique

DEVICES = int(os.environ.get("DEVICES", "45000" if LONG else "3000"))
WAIT = 600 if LONG else 300


@dataclass
class Timing:
    seconds: float = 0


@contextlib.contextmanager
def small_cluster(data_groups: int = 0, **settings: str) -> Iterator[Cluster]:
    """`settings` are environment variables of the nodes. Each data group needs three nodes of its own."""
    nodes = 3 * max(1, data_groups)
    with contextlib.ExitStack() as stack:
        with server_core():
            cluster = stack.enter_context(Cluster(nodes, data_groups=data_groups, environment={**os.environ, **settings}))
        try:
            yield cluster
        except BaseException:
            print(*re.findall(r'^.*"(?:WARN|ERROR|leadership)".*', cluster.output(), re.MULTILINE)[-60:], sep="\n")
            raise
        assert not cluster.panics()


def fleet_of(space: Space, count: int = DEVICES, firmware: Firmware | None = None) -> Fleet:
    """By default all devices share the login of the space."""
    return Fleet(count, [node["mqtt"] for node in space.cluster.nodes], firmware or Firmware(lambda _: space.own))


@contextlib.contextmanager
def measured(what: str, fleet: Fleet | None = None) -> Iterator[Timing]:
    before, start, timing = fleet.counts() if fleet else None, time.monotonic(), Timing()
    yield timing
    timing.seconds = time.monotonic() - start
    print(f"\n{what}: {timing.seconds:.1f} s", dict(fleet.counts() - before) if fleet and before is not None else "")


@contextlib.contextmanager
def undisturbed(cluster: Cluster, fleet: Fleet | None = None, max_wait: float = WAIT) -> Iterator[None]:
    """A bystander on each node sends itself ten messages a second through its persistent session. `fleet` loses no connection."""
    def leader_changes() -> list[dict[str, int]]:
        return [admin.counted(node, "mainstay_raft_leader_changes_total", "group_kind") for node in cluster.nodes]

    def longest_wait(client: Client, topic: str) -> float:
        longest = 0.0
        while not done.wait(0.1):
            start = time.monotonic()
            client.publish(topic, b"ping")
            client.message()
            longest = max(longest, time.monotonic() - start)
        client.disconnect()
        return longest

    done, waits, space = threading.Event(), [], Space(cluster)
    changes, lost = leader_changes(), fleet and fleet.counts()["lost"]
    with ThreadPoolExecutor(len(cluster.nodes)) as pool:
        try:
            for node in cluster.nodes:
                name, client = unique("bystander"), Client(node["mqtt"], space.own, seconds=WAIT)
                client.connect(name, clean=False)
                client.subscribe(name)
                waits.append(pool.submit(longest_wait, client, name))
            yield
        finally:
            done.set()
    longest = max(wait.result() for wait in waits)
    print(f"a bystander waited {longest:.2f} s")
    assert (fleet and fleet.counts()["lost"]) == lost, "devices were disconnected"
    assert leader_changes() == changes, "there was an election"
    assert not any(admin.counted(node, "mainstay_fences_total", "cause") for node in cluster.nodes)
    assert longest < time_limit(max_wait)


def retained(space: Space, topic_filter: str, count: int) -> list[bytes]:
    reader = Client(space.cluster.nodes[0]["mqtt"], space.own, seconds=WAIT)
    reader.connect(unique("reader"))
    reader.subscribe(topic_filter, qos=0)
    payloads = [reader.message().payload for _ in range(count)]
    reader.disconnect()
    return payloads


def assert_all_online(space: Space, fleet: Fleet) -> None:
    assert set(retained(space, "status/#", len(fleet.names))) == {b"online"}


def connect_and_cut(space: Space, fleet: Fleet) -> None:
    for what in ("the first connect", "the cut"):
        with undisturbed(space.cluster, fleet), measured(what, fleet):
            fleet.reconnect(WAIT)
    assert_all_online(space, fleet)


def broadcast(space: Space, fleet: Fleet) -> None:
    sender, received = space.client(space.own), fleet.counts()["received"]
    with undisturbed(space.cluster, fleet), measured("the broadcast", fleet):
        for number in range(20):
            sender.publish("all", b"command %d" % number, wait=False)
        fleet.wait_for("received", received + 20 * len(fleet.names), WAIT)
