"""During a storm of connects, a leader with little CPU still renews the leases of many nodes, or is replaced in time."""

import re

import pytest
from storm import WAIT, fleet_of, measured, retained, undisturbed

from support import admin
from support.client import Client
from support.cluster import Cluster
from support.cores import quota
from support.polling import until
from support.spaces import unique

NODES, DEVICES = 9, 15_000
EVENTS = re.compile(r'^.*"(?:WARN|ERROR|leadership)".*', re.MULTILINE)


@pytest.fixture
def cluster():
    with Cluster(NODES, default_timing=True) as cluster:
        yield cluster
        assert not cluster.panics()


@pytest.mark.long
def test_a_slow_leader_renews_every_lease(cluster, broker):
    leader = cluster.nodes[cluster.wait_leader()]
    with (
        fleet_of(broker, DEVICES) as fleet,
        undisturbed(cluster, fleet),
        quota([leader["pid"]], 0.25),
        measured("connects with a slow leader", fleet),
    ):
        fleet.reconnect(WAIT)


@pytest.mark.long
@pytest.mark.parametrize("cores", [0.07, 0.05])
def test_a_starved_leader_costs_no_other_node_its_lease(cluster, broker, cores):
    """The starved node cannot apply the log in time, so it may lose its own lease."""
    starved = cluster.wait_leader()
    leader = cluster.nodes[starved]
    others = [node for node in cluster.nodes if node is not leader]
    bystanders = [Client(node["mqtt"], broker.own, seconds=WAIT) for node in others]
    for client in bystanders:
        client.connect(unique("bystander"), keep_alive=0)
        client.subscribe("bystanders")

    with fleet_of(broker, DEVICES) as fleet:
        with quota([leader["pid"]], cores), measured("connects with a starved leader", fleet):
            fleet.reconnect(WAIT)
        fences = {node["name"]: admin.counted(node, "mainstay_fences_total", "cause") for node in others}
        assert not any(fences.values()), "\n".join([str(fences), *sorted(EVENTS.findall(cluster.output()))])
        bystanders[0].publish("bystanders", b"still here")
        assert [client.message().payload for client in bystanders] == [b"still here"] * len(others)
        cluster.wait_ready(starved, 60)
        until("every status is online", lambda: set(retained(broker, "status/#", DEVICES)) == {b"online"}, 60, 1)
