"""A leader with little CPU still renews the leases of many nodes during a storm of connects."""

import pytest
from storm import WAIT, fleet_of, measured, undisturbed

from support.cluster import Cluster
from support.cores import quota

NODES, DEVICES = 9, 15_000


@pytest.fixture
def cluster():
    with Cluster(NODES, default_timing=True) as cluster:
        yield cluster
        assert not cluster.panics()


@pytest.mark.long
@pytest.mark.parametrize("cores", [0.25, 0.07, 0.05])
def test_a_slow_leader_renews_every_lease(cluster, broker, cores):
    leader = cluster.nodes[cluster.wait_leader()]
    with (
        fleet_of(broker, DEVICES) as fleet,
        undisturbed(cluster, fleet),
        quota([leader["pid"]], cores),
        measured("connects with a slow leader", fleet),
    ):
        fleet.reconnect(WAIT)
