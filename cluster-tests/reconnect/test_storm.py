"""A fleet reconnects all at once, gets a broadcast and survives a restart, on three nodes that share one core.

Run with `-s` to see the times. The long form has 45,000 devices and the default timeouts; DEVICES sets another number.
"""

import contextlib
import os
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from devices import Fleet

from support import admin
from support.client import Client
from support.cluster import LONG, Cluster, time_limit
from support.spaces import Space

DEVICES = int(os.environ.get("DEVICES", 45_000 if LONG else 4_500))
WAIT = 300


def pin(pid, core):
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(ProcessLookupError):
            os.sched_setaffinity(int(task.name), {core})


def pin_nodes(cluster):
    for node in cluster.nodes:
        pin(node["pid"], min(os.sched_getaffinity(0)))


@pytest.fixture(scope="module")
def broker():
    with Cluster(3) as cluster, Space(cluster) as space:
        pin_nodes(cluster)
        yield space
        assert not cluster.panics()


@pytest.fixture(scope="module")
def fleet(broker):
    with Fleet(DEVICES, [node["mqtt"] for node in broker.cluster.nodes], broker.own) as fleet:
        for process in fleet.processes:
            pin(process.pid, max(os.sched_getaffinity(0)))
        with measured("the first connect", fleet):
            fleet.reconnect(WAIT)
        yield fleet


@contextlib.contextmanager
def measured(what, fleet):
    before, start = fleet.counts(), time.monotonic()
    yield
    print(f"\n{what}: {time.monotonic() - start:.1f} s, {dict(fleet.counts() - before)}")


@contextlib.contextmanager
def undisturbed(broker, fleet, max_wait):
    """A bystander on each node sends itself ten messages a second through its persistent session."""
    def leader_changes():
        return [admin.counted(node, "mainstay_raft_leader_changes_total", "group_kind") for node in broker.cluster.nodes]

    def longest_wait(client, topic):
        longest = 0
        while is_running:
            start = time.monotonic()
            client.publish(topic, b"ping")
            client.message()
            longest = max(longest, time.monotonic() - start)
            time.sleep(0.1)
        client.disconnect()
        return longest

    is_running, waits, changes, lost = True, [], leader_changes(), fleet.counts()["lost"]
    with ThreadPoolExecutor(3) as pool:
        try:
            for node in broker.cluster.nodes:
                name, client = f"bystander-{node['name']}", Client(node["mqtt"], broker.own, seconds=WAIT)
                client.connect(name, clean=False)
                client.subscribe(name)
                waits.append(pool.submit(longest_wait, client, name))
            yield
        finally:
            is_running = False
    longest = max(wait.result() for wait in waits)
    print(f"a bystander waited {longest:.2f} s")
    assert fleet.counts()["lost"] == lost and leader_changes() == changes
    assert not any(admin.counted(node, "mainstay_fences_total", "cause") for node in broker.cluster.nodes)
    assert longest < time_limit(max_wait)


def assert_all_online(broker, fleet):
    reader = Client(broker.cluster.nodes[0]["mqtt"], broker.own, seconds=WAIT)
    reader.connect("reader")
    reader.subscribe("status/#", qos=0)
    statuses = [reader.message() for _ in fleet.names]
    reader.disconnect()
    assert [status.topic for status in statuses if status.payload != b"online"] == []


@pytest.mark.parametrize("concurrency", [300, None], ids=["300 at once", "all at once"])
def test_every_connection_is_cut(broker, fleet, concurrency):
    with undisturbed(broker, fleet, 2), measured(f"the cut, {concurrency or 'all'} at once", fleet):
        fleet.reconnect(WAIT, concurrency)
    assert_all_online(broker, fleet)


def test_twenty_messages_to_all_devices(broker, fleet):
    sender, received = broker.client(broker.own), fleet.counts()["received"]
    with undisturbed(broker, fleet, WAIT), measured("the broadcast", fleet):
        for number in range(20):
            sender.publish("all", b"command %d" % number, wait=False)
        fleet.wait_for("received", received + 20 * DEVICES, WAIT)


def test_no_device_is_disconnected_twice_after_all_nodes_are_killed(broker, fleet):
    lost = fleet.counts()["lost"]
    with measured("the restart", fleet):
        broker.cluster.kill()
        fleet.wait_for("lost", lost + DEVICES, WAIT)
        with measured("the start of the nodes", fleet):
            broker.cluster.start()
        pin_nodes(broker.cluster)
        fleet.wait_for("online", DEVICES, WAIT)
    assert fleet.counts()["lost"] == lost + DEVICES
    assert_all_online(broker, fleet)
